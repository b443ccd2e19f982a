//! `knot ssh-dial`: connects OpenSSH's client to the first of several gateways that responds.
//!
//! The program passes the open socket to the client (`ProxyUseFdpass`) and exits before the first
//! byte is read. So no process stands between client and gateway.

use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    os::fd::AsFd,
    time::Duration,
};

use clap::Args;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use tokio::net::TcpStream;

use super::{client::cause, context::Context, failure::Failure, silent::SilentServers};

/// Time after which the next gateway is tried, too: the Connection Attempt Delay of RFC 8305.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Time limit for connecting to a gateway and receiving its identification string.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Beginning of every SSH server's identification string (RFC 4253, section 4.2).
const IDENTIFICATION_PREFIX: &[u8] = b"SSH-";

#[derive(Debug, Args)]
pub(crate) struct Dial {
    /// SSH gateways, in order of preference
    #[arg(required = true, value_name = "HOST:PORT")]
    gateways: Vec<String>,
}

/// Connects to a gateway, and passes the socket to the program that reads stdout.
pub(crate) async fn run(context: &Context, options: Dial) -> Result<(), Failure> {
    let silent = SilentServers::new(context.config_dir.clone());
    let stream = connect_to_first(options.gateways, &silent).await.map_err(|failures| {
        Failure::unreachable(format!("no SSH gateway responds: {}", failures.join("; ")))
    })?;
    hand_over(stream).map_err(|error| {
        Failure::local(format!(
            "cannot pass the connection to ssh: {}; use this command only as `ProxyCommand` in ssh's configuration, \
             with `ProxyUseFdpass yes`",
            cause(&error)
        ))
    })
}

/// Returns a connection to the first gateway that responds, or each gateway's error. Gateways that
/// a later one has overtaken are tried last next time.
async fn connect_to_first(
    mut gateways: Vec<String>,
    silent: &SilentServers,
) -> Result<TcpStream, Vec<String>> {
    silent.put_last(&mut gateways);
    let mut unanswered: Vec<_> = gateways.iter().collect();
    let mut rest = gateways.iter();
    let mut attempts = FuturesUnordered::new();
    let mut failures = Vec::new();
    loop {
        match rest.next() {
            Some(next) => attempts.push(async move { (next, connect(next).await) }),
            None if attempts.is_empty() => return Err(failures),
            None => {}
        }
        tokio::select! {
            Some((gateway, ended)) = attempts.next() => match ended {
                Ok(stream) => {
                    unanswered.truncate(unanswered.iter().position(|one| *one == gateway).unwrap_or(0));
                    silent.remember(&unanswered);
                    silent.forget(gateway);
                    return Ok(stream);
                }
                Err(failure) => {
                    unanswered.retain(|one| *one != gateway);
                    failures.push(failure);
                }
            },
            () = tokio::time::sleep(CONNECTION_ATTEMPT_DELAY), if !rest.as_slice().is_empty() => {}
        }
    }
}

/// Connects to a gateway, and waits for its identification string without reading it: a machine
/// that hangs accepts connections, too.
async fn connect(gateway: &str) -> Result<TcpStream, String> {
    let attempt = async {
        let stream = TcpStream::connect(gateway).await?;
        let mut prefix = [0; IDENTIFICATION_PREFIX.len()];
        let length = stream.peek(&mut prefix).await?;
        match prefix.get(..length) {
            Some([]) => Err(io::Error::other("connection closed")),
            Some(received) if IDENTIFICATION_PREFIX.starts_with(received) => Ok(stream),
            _ => Err(io::Error::other("not an SSH server")),
        }
    };
    match tokio::time::timeout(CONNECT_TIMEOUT, attempt).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => Err(format!("{gateway}: {}", cause(&error))),
        Err(_) => Err(format!("{gateway}: no response within {} s", CONNECT_TIMEOUT.as_secs())),
    }
}

fn hand_over(stream: TcpStream) -> io::Result<()> {
    let stream = stream.into_std()?;
    stream.set_nonblocking(false)?;
    let sockets = [stream.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&sockets));
    // A descriptor can only be sent along with at least one byte. Rust programs ignore SIGPIPE.
    let sent =
        sendmsg(rustix::stdio::stdout(), &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    if sent == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt as _, net::TcpListener};

    use super::*;

    /// Starts a listener that sends a text to each client, and keeps the connection open.
    async fn listener(text: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let mut connections = Vec::new();
            while let Ok((mut stream, _)) = listener.accept().await {
                stream.write_all(text.as_bytes()).await.unwrap();
                connections.push(stream);
            }
        });
        address
    }

    async fn unused_address() -> String {
        TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string()
    }

    #[tokio::test]
    async fn the_first_ssh_server_is_used_and_its_identification_is_not_read() {
        let (silent, other) = (listener("").await, listener("HTTP/1.1 200 OK").await);
        let good = listener("SSH-2.0-x\r\n").await;
        let mut gateways = vec![unused_address().await, silent.clone(), other, good.clone()];
        let memory = SilentServers::new(None);
        let stream = connect_to_first(gateways.clone(), &memory).await.unwrap();
        memory.put_last(&mut gateways);
        assert_eq!(gateways.last(), Some(&silent));
        assert_eq!(stream.peer_addr().unwrap().to_string(), good);
        let mut received = [0; 11];
        tokio::io::AsyncReadExt::read_exact(&mut { stream }, &mut received).await.unwrap();
        assert_eq!(&received, b"SSH-2.0-x\r\n");
    }

    #[tokio::test]
    async fn the_error_of_each_gateway_is_reported() {
        let (unused, other) = (unused_address().await, listener("HTTP").await);
        let gateways = vec![unused.clone(), other.clone()];
        let failures = connect_to_first(gateways, &SilentServers::new(None)).await.unwrap_err();
        assert!(failures[0].starts_with(&unused), "{failures:?}");
        assert_eq!(failures[1], format!("{other}: not an SSH server"));
    }
}
