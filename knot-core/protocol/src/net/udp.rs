//! UDP sockets with buffers large enough for QUIC.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use socket2::{Socket, Type};

use super::families;

/// Size in bytes to request for each of the socket's two kernel buffers. Linux allocates 208 KiB by
/// default. Traffic at full speed overflows that, and QUIC then takes the loss for congestion.
const BUFFER_SIZE: usize = 4 << 20;

/// Binds a UDP socket for QUIC. If `address` is `[::]`, the socket accepts IPv4 too, or only IPv4 on a system
/// without IPv6.
///
/// # Errors
/// The address cannot be bound.
pub fn udp(address: SocketAddr) -> io::Result<UdpSocket> {
    let (socket, address) =
        families::open(address, |domain| Socket::new(domain, Type::DGRAM, None))?;
    // Linux silently allocates less than this, up to `net.core.rmem_max` and `wmem_max`. Other systems refuse.
    socket.set_recv_buffer_size(BUFFER_SIZE).ok();
    socket.set_send_buffer_size(BUFFER_SIZE).ok();
    socket.bind(&address.into())?;
    Ok(socket.into())
}

/// Opens a UDP socket to dial servers from: dual-stack, or IPv4 only if this machine has no IPv6.
///
/// # Errors
/// Neither can be opened.
pub fn dial_socket() -> io::Result<UdpSocket> {
    let dual_stack = SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0));
    udp(dual_stack).or_else(|_| udp(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))))
}
