//! `knot ssh-dial`: connects OpenSSH's client to the first of several gateways that responds.
//!
//! The program passes the open socket to the client (`ProxyUseFdpass`) and exits before the first
//! byte is read. So no process stands between client and gateway.

use std::{
    fmt::Display,
    io::{self, IoSlice},
    mem::MaybeUninit,
    net::SocketAddr,
    os::fd::AsFd,
    time::Duration,
};

use clap::Args;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use tokio::{
    net::{TcpStream, lookup_host},
    time::{sleep, timeout},
};

use super::{client::cause, context::Context, failure::Failure, silent::SilentServers};

/// Time after which the next gateway is tried, too: the Connection Attempt Delay of RFC 8305.
const CONNECTION_ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Time limit for connecting to a gateway and receiving its identification string.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Beginning of every SSH server's identification string (RFC 4253, section 4.2).
const IDENTIFICATION_PREFIX: &[u8] = b"SSH-";

/// End of the identification string of a gateway that reaches less than half of its cluster.
const CUT_OFF_SUFFIX: &[u8] = b" knot cut-off\r\n";

/// Maximum length of an identification string.
const MAX_IDENTIFICATION_LEN: usize = 255;

/// How long the remaining gateways may take, if one that is cut off has responded.
const LAST_CHANCE: Duration = Duration::from_millis(750);

/// A connection to a gateway, from which nothing has been read.
struct Greeted {
    stream: TcpStream,
    is_cut_off: bool,
}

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
    // Servers that share a name are listed once each.
    gateways.dedup();
    silent.put_last(&mut gateways);
    Ok(race(gateways, silent, |gateway| connect_to_name(gateway, silent)).await?.stream)
}

/// Connects to one of the gateways behind the DNS records of a name.
async fn connect_to_name(gateway: String, silent: &SilentServers) -> Result<Greeted, String> {
    let attempt = async {
        let mut records: Vec<_> =
            lookup_host(gateway.as_str()).await.map_err(|error| cause(&error))?.collect();
        silent.put_last(&mut records);
        let connect = |record| async move { connect(record).await.map_err(|error| cause(&error)) };
        race(records, silent, connect).await.map_err(|mut failures| {
            failures.dedup();
            failures.join(", ")
        })
    };
    let late = |_| Err(format!("no response within {} s", CONNECT_TIMEOUT.as_secs()));
    timeout(CONNECT_TIMEOUT, attempt)
        .await
        .unwrap_or_else(late)
        .map_err(|why| format!("{gateway}: {why}"))
}

/// Tries one candidate after the other, without waiting for a slow one. Returns a gateway that is
/// cut off only if no other responds.
async fn race<T: Clone + Display + PartialEq, F: Future<Output = Result<Greeted, String>>>(
    candidates: Vec<T>,
    silent: &SilentServers,
    connect: impl Fn(T) -> F,
) -> Result<Greeted, Vec<String>> {
    let mut unanswered: Vec<_> = candidates.iter().collect();
    let mut rest = candidates.iter();
    let mut attempts = FuturesUnordered::new();
    let (mut failures, mut last_resort) = (Vec::new(), None::<Greeted>);
    loop {
        match rest.next() {
            Some(next) => {
                let attempt = connect(next.clone());
                attempts.push(async move { (next, attempt.await) });
            }
            None if attempts.is_empty() => return last_resort.ok_or(failures),
            None => {}
        }
        let has_more = !rest.as_slice().is_empty();
        let (candidate, ended) = tokio::select! {
            Some(ended) = attempts.next() => ended,
            () = sleep(CONNECTION_ATTEMPT_DELAY), if has_more => continue,
            () = sleep(LAST_CHANCE), if !has_more && last_resort.is_some() => return last_resort.ok_or(failures),
        };
        match ended {
            Ok(greeted) if greeted.is_cut_off => last_resort = last_resort.or(Some(greeted)),
            Ok(greeted) => {
                unanswered
                    .truncate(unanswered.iter().position(|one| *one == candidate).unwrap_or(0));
                silent.remember(&unanswered);
                silent.forget(candidate);
                return Ok(greeted);
            }
            Err(failure) => failures.push(failure),
        }
        unanswered.retain(|one| *one != candidate);
    }
}

/// Connects to a gateway, and waits for its identification string without reading it: a machine
/// that hangs accepts connections, too.
async fn connect(gateway: SocketAddr) -> io::Result<Greeted> {
    let stream = TcpStream::connect(gateway).await?;
    let mut buffer = [0; MAX_IDENTIFICATION_LEN];
    let length = stream.peek(&mut buffer).await?;
    let mut lines = buffer.get(..length).unwrap_or_default().split_inclusive(|byte| *byte == b'\n');
    match lines.next() {
        None => Err(io::Error::other("connection closed")),
        Some(line)
            if line.starts_with(IDENTIFICATION_PREFIX)
                || IDENTIFICATION_PREFIX.starts_with(line) =>
        {
            Ok(Greeted { stream, is_cut_off: line.ends_with(CUT_OFF_SUFFIX) })
        }
        Some(_) => Err(io::Error::other("not an SSH server")),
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
    async fn a_gateway_that_is_cut_off_is_the_last_resort() {
        let cut_off = listener("SSH-2.0-OpenSSH_9.2 knot cut-off\r\n").await;
        let good = listener("SSH-2.0-OpenSSH_9.2 knot\r\n").await;
        for (other, expected) in [
            (good.clone(), &good),
            (unused_address().await, &cut_off),
            (listener("").await, &cut_off),
        ] {
            let stream = connect_to_first(vec![cut_off.clone(), other], &SilentServers::new(None))
                .await
                .unwrap();
            assert_eq!(stream.peer_addr().unwrap().to_string(), *expected);
        }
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
