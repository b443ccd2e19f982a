//! Dials all addresses of a name: for links, probes, joins and observers.

use std::{future::poll_fn, io, net::SocketAddr, task::Poll, time::Duration};

use quinn::{ClientConfig, Connection, ConnectionError, Endpoint};
use tokio::time::timeout;

use super::{
    liveness::CONNECT_TIMEOUT,
    lookup::{no_address, resolve},
    tls,
};

/// The head start of each address over the next one, as in RFC 8305.
const HEAD_START: Duration = Duration::from_millis(250);

/// The expected member is not at an address.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unreached {
    #[error("the address does not resolve ({0}): expected HOST:PORT")]
    Resolve(#[from] io::Error),
    #[error("cannot dial the address from this server's socket: {0}")]
    Connect(#[from] quinn::ConnectError),
    #[error(
        "no reply over UDP from {} in {} s: check that the server runs, and that UDP reaches it there",
        any_of(.0), CONNECT_TIMEOUT.as_secs()
    )]
    NoReply(Vec<SocketAddr>),
    #[error("the program there is not a known member of this cluster ({0}): check the address")]
    Stranger(#[from] ConnectionError),
    #[error("{0}")]
    Tls(#[from] tls::Error),
}

impl Unreached {
    /// Returns how far the attempt has come.
    fn progress(&self) -> u8 {
        match self {
            Self::Resolve(_) | Self::Connect(_) | Self::Tls(_) => 0,
            Self::NoReply(_) => 1,
            Self::Stranger(_) => 2,
        }
    }
}

/// Resolves `HOST:PORT`, and connects to the first of its addresses whose server `config` accepts.
pub(crate) async fn dial(
    endpoint: &Endpoint,
    config: &ClientConfig,
    address: &str,
) -> Result<Connection, Unreached> {
    let addresses = resolve(address).await?;
    Ok(dial_any(endpoint, config, &addresses, CONNECT_TIMEOUT).await?.1)
}

/// Like [`dial`], for resolved addresses. Each has `patience` to respond. Also returns the one that has.
pub(super) async fn dial_any(
    endpoint: &Endpoint,
    config: &ClientConfig,
    addresses: &[SocketAddr],
    patience: Duration,
) -> Result<(SocketAddr, Connection), Unreached> {
    let attempt = |address: SocketAddr| {
        let connecting = endpoint.connect_with(config.clone(), address, "knot");
        async move {
            let connecting = connecting?;
            let connected = timeout(patience, connecting).await;
            Ok::<_, Unreached>((
                address,
                connected.map_err(|_| Unreached::NoReply(vec![address]))??,
            ))
        }
    };
    race(addresses, attempt).await
}

/// Returns the first success, or else the failure that has come furthest. An attempt begins when another one has
/// failed, or after the head start.
async fn race<T, F: Future<Output = Result<T, Unreached>>>(
    mut addresses: &[SocketAddr],
    attempt: impl Fn(SocketAddr) -> F,
) -> Result<T, Unreached> {
    let (mut open, mut failure) = (Vec::new(), Unreached::Resolve(no_address()));
    loop {
        if let Some((next, rest)) = addresses.split_first() {
            open.push(Box::pin(attempt(*next)));
            addresses = rest;
        }
        if open.is_empty() {
            return Err(failure);
        }
        let ended = poll_fn(|context| {
            for (place, one) in open.iter_mut().enumerate() {
                if let Poll::Ready(outcome) = one.as_mut().poll(context) {
                    return Poll::Ready((place, outcome));
                }
            }
            Poll::Pending
        });
        let Ok((place, outcome)) = timeout(HEAD_START, ended).await else { continue };
        drop(open.remove(place));
        match (outcome, &mut failure) {
            (Ok(connected), _) => return Ok(connected),
            (Err(Unreached::NoReply(more)), Unreached::NoReply(silent)) => silent.extend(more),
            (Err(error), furthest) if error.progress() >= furthest.progress() => *furthest = error,
            (Err(_), _) => {}
        }
    }
}

fn any_of(addresses: &[SocketAddr]) -> String {
    Vec::from_iter(addresses.iter().map(ToString::to_string)).join(" or ")
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use super::*;
    use knot_protocol::net::{KeyPair, tls::Accept};

    const MEMBER: u16 = 1;
    const STRANGER: u16 = 2;
    const SILENT: u16 = 3;
    const OTHER_FAMILY: u16 = 4;

    async fn pretend(address: SocketAddr) -> Result<u16, Unreached> {
        match address.port() {
            MEMBER => Ok(MEMBER),
            STRANGER => Err(ConnectionError::Reset.into()),
            SILENT => std::future::pending().await,
            _ => Err(quinn::ConnectError::InvalidRemoteAddress(address).into()),
        }
    }

    async fn race_of(ports: &[u16]) -> Result<u16, Unreached> {
        let all = ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port)));
        race(&Vec::from_iter(all), pretend).await
    }

    #[tokio::test(start_paused = true)]
    async fn the_member_is_found_at_any_place_among_the_addresses() {
        let mut ports = [MEMBER, STRANGER, SILENT, OTHER_FAMILY];
        for _ in 0..ports.len() {
            assert_eq!(race_of(&ports).await.unwrap(), MEMBER);
            ports.rotate_left(1);
        }
        let failed = race_of(&[OTHER_FAMILY, STRANGER, OTHER_FAMILY]).await;
        assert!(matches!(failed, Err(Unreached::Stranger(_))));
        assert!(matches!(race_of(&[]).await, Err(Unreached::Resolve(_))));
    }

    #[tokio::test]
    async fn an_ipv4_socket_passes_over_an_ipv6_address() {
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let v4 = silent.local_addr().unwrap();
        let v6 = SocketAddr::from((Ipv6Addr::LOCALHOST, v4.port()));
        let key = KeyPair::generate().unwrap();
        let accept = Accept::Known(std::sync::Arc::new(|_| tls::KeyStatus::Unknown));
        let chain = vec![key.self_signed("test").unwrap()];
        let config = tls::client_config(&key, chain, accept, b"test").unwrap();
        let endpoint = Endpoint::client(SocketAddr::new(v4.ip(), 0)).unwrap();
        let dialled = dial_any(&endpoint, &config, &[v6, v4], Duration::ZERO).await;
        assert!(matches!(dialled, Err(Unreached::NoReply(tried)) if tried == [v4]));
    }
}
