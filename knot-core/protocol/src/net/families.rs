//! IPv4 and IPv6: sockets that serve both, and which of them a socket or a machine can use.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket},
};

use socket2::{Domain, Socket, Type};

/// Returns `IPv4` or `IPv6`.
pub fn name(address: SocketAddr) -> &'static str {
    if canonical(address).is_ipv4() { "IPv4" } else { "IPv6" }
}

/// Turns `::ffff:a.b.c.d`, as a socket for both families reports it, into the IPv4 address.
pub fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

/// Returns whether a socket that is bound to `listen` has the family of `other`.
pub fn includes(listen: SocketAddr, other: SocketAddr) -> bool {
    listen.ip() == Ipv6Addr::UNSPECIFIED
        || canonical(listen).is_ipv4() == canonical(other).is_ipv4()
}

/// Returns whether this machine has a route to an address. It sends nothing.
pub fn has_route(to: SocketAddr) -> bool {
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    UdpSocket::bind((any, 0)).and_then(|socket| socket.connect(to)).is_ok()
}

/// Opens a non-blocking TCP listener. `[::]` stands for all addresses of both families.
///
/// # Errors
/// The address cannot be bound.
pub fn tcp_listener(address: SocketAddr, backlog: u16) -> io::Result<TcpListener> {
    let (socket, address) = open(address, |domain| Socket::new(domain, Type::STREAM, None))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog.into())?;
    Ok(socket.into())
}

/// Returns a socket, and the address to bind it to. `[::]` includes IPv4 whatever the system's default is, and
/// becomes `0.0.0.0` if the system has no IPv6.
pub(super) fn open(
    address: SocketAddr,
    create: impl Fn(Domain) -> io::Result<Socket>,
) -> io::Result<(Socket, SocketAddr)> {
    match create(Domain::for_address(address)) {
        Err(_) if address.ip() == Ipv6Addr::UNSPECIFIED => {
            Ok((create(Domain::IPV4)?, (Ipv4Addr::UNSPECIFIED, address.port()).into()))
        }
        Ok(socket) if address.is_ipv6() => socket.set_only_v6(false).map(|()| (socket, address)),
        created => Ok((created?, address)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_listener_for_all_addresses_accepts_both_families() {
        let listener = tcp_listener(at("[::]:0"), 8).unwrap();
        listener.set_nonblocking(false).unwrap();
        let port = listener.local_addr().unwrap().port();
        let both = ["127.0.0.1", "[::1]"].map(|host| at(&format!("{host}:{port}")));
        for to in both.into_iter().filter(|to| to.is_ipv4() || has_route(*to)) {
            let client = TcpStream::connect(to).unwrap();
            assert_eq!(canonical(listener.accept().unwrap().1), client.local_addr().unwrap());
        }
    }

    #[test]
    fn without_ipv6_only_the_wildcard_becomes_ipv4() {
        let create = |domain: Domain| match domain == Domain::IPV4 {
            true => Socket::new(domain, Type::DGRAM, None),
            false => Err(io::ErrorKind::Unsupported.into()),
        };
        assert_eq!(open(at("[::]:7"), create).unwrap().1, at("0.0.0.0:7"));
        assert!(open(at("[::1]:7"), create).is_err());
    }

    #[test]
    fn a_link_local_address_keeps_its_interface() {
        assert_eq!(canonical(at("[fe80::1%2]:7")), at("[fe80::1%2]:7"));
    }
}
