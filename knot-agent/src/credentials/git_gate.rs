//! Passes git's connections to the git gate of a server, which adds the owner's token.
//!
//! The agent decides nothing here, so root gains nothing by replacing it.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use knot_protocol::agent::credentials::Wanted;
use tokio::{
    io::{AsyncWriteExt as _, BufReader, copy, copy_buf, sink},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::asking::{Asker, Granted};

/// Environment variable that is 1 in a space whose git uses the gate.
pub(crate) const VARIABLE: &str = "KNOT_GIT_GATE";
/// Size of the buffer for each direction, in bytes.
const BUFFER_SIZE: usize = 64 << 10;
/// How long git may take to read a refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Listens on a free port. Only confined spaces use the gate, and each has a loopback interface of its own.
pub(super) fn listen() -> io::Result<TcpListener> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    TcpListener::from_std(listener)
}

/// Returns how the addresses of a repository begin, with or without `.git`, and what replaces that part.
pub(super) fn rewrite(url: &str, gate: SocketAddr) -> (&str, String) {
    let stem = url.strip_suffix(".git").unwrap_or(url);
    (stem, format!("http://{gate}/{}", stem.replacen("://", "/", 1)))
}

/// Connects git to the first server that accepts the space.
pub(super) async fn serve(mut git: TcpStream, asker: &Asker) -> io::Result<()> {
    let Granted { mut send, receive, session: _session, .. } =
        match asker.open(Wanted::GitGate {}).await {
            Ok(granted) => granted,
            Err(why) => return timeout(REFUSAL_TIMEOUT, refuse(git, &why)).await?,
        };
    git.set_nodelay(true)?;
    let (reader, mut writer) = git.split();
    let forth = async {
        let mut reader = BufReader::with_capacity(BUFFER_SIZE, reader);
        // A server can respond before it has read all of a request, and git must get that response.
        let _ = copy_buf(&mut reader, &mut send).await;
        let _ = send.finish();
        copy(&mut reader, &mut sink()).await
    };
    let back = async {
        copy_buf(&mut BufReader::with_capacity(BUFFER_SIZE, receive), &mut writer).await?;
        writer.shutdown().await
    };
    tokio::try_join!(forth, back).map(drop)
}

async fn refuse(mut git: TcpStream, why: &str) -> io::Result<()> {
    let head = "HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nConnection: close";
    git.readable().await?;
    git.write_all(format!("{head}\r\n\r\nknot: {why}\n").as_bytes()).await?;
    git.shutdown().await?;
    // Closing with unread data would reset the connection, and the message could be lost.
    copy(&mut git, &mut sink()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_of_a_repository_lead_to_the_gate() {
        let (stem, gate) = ("https://git.example/app", "http://127.0.0.1:7/https/git.example/app");
        for url in [stem, "https://git.example/app.git"] {
            assert_eq!(rewrite(url, ([127, 0, 0, 1], 7).into()), (stem, gate.to_owned()));
        }
    }
}
