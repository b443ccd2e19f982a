//! Passes a query on to other name servers, unchanged and by the transport on which it came.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use hickory_resolver::proto::op::{Message, ResponseCode};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    task::JoinSet,
    time::timeout,
};

/// Maximum size of a message over UDP, in bytes. Programs announce 4,096 at most.
pub(super) const MAX_DATAGRAM: usize = 4_096;
/// How long to wait for a server before also asking the next one.
const HEAD_START: Duration = Duration::from_secs(1);
/// How long a server may take. C libraries wait as long by default.
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// Returns the first answer that is neither a failure nor a refusal. Like C libraries, it prefers earlier servers.
pub(super) async fn ask(
    servers: &[SocketAddr],
    query: &[u8],
    transport: Transport,
) -> Option<Vec<u8>> {
    let mut asked = JoinSet::new();
    for &server in servers {
        let query = query.to_vec();
        asked.spawn(async move {
            let answer = timeout(RESPONSE_LIMIT, ask_one(server, &query, transport)).await;
            answer.ok()?.ok().filter(|answer| !is_failure(answer))
        });
        if let Ok(Some(answer)) = timeout(HEAD_START, first_answer(&mut asked)).await {
            return Some(answer);
        }
    }
    first_answer(&mut asked).await
}

async fn first_answer(asked: &mut JoinSet<Option<Vec<u8>>>) -> Option<Vec<u8>> {
    loop {
        if let Ok(Some(answer)) = asked.join_next().await? {
            return Some(answer);
        }
    }
}

/// The program judges an answer that the library cannot read.
fn is_failure(answer: &[u8]) -> bool {
    Message::from_vec(answer).is_ok_and(|answer| {
        matches!(answer.metadata.response_code, ResponseCode::ServFail | ResponseCode::Refused)
    })
}

async fn ask_one(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if let Transport::Tcp = transport {
        let mut stream = TcpStream::connect(server).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream).await;
    }
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut answer = Vec::with_capacity(MAX_DATAGRAM);
    socket.recv_buf(&mut answer).await.map(|_| answer)
}

/// Reads a message after its length.
pub(super) async fn read_message(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

pub(super) async fn write_message(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}
