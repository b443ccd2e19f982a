//! The attendant: a small process in each service that has an address of its own.
//!
//! It accepts connections only from its space. Each begins with a port as `u16`. The attendant connects to that port on
//! loopback, confirms with one byte, and then relays.
//!
//! Port 0 begins the one control connection. Each request there is a line with the host names to withdraw, or `?` to leave
//! out the sockets on loopback.
//! The response lists the sockets that listen: their number as `u16`, and for each the inode as `u64` and the port.
//! That connection ends with the service, before an engine can give its address to another container.
//!
//! If a user kills the attendant, the service loses its names until it restarts.

use std::{
    env,
    ffi::OsString,
    fs,
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::process::CommandExt as _,
    },
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use knot_protocol::agent::system::BOOT_PATH;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    hosts,
    listeners::{self, LOOPBACK},
    neighbours::{CONTROL, WITHOUT_LOOPBACK},
};

/// The first argument that starts an attendant, and prints its port. The address of the space follows, and then the
/// argument of [`hosts::ADD_HOSTS`].
pub const ARGUMENT: &str = "--attend";
/// Maximum length of a request, in bytes.
const MAX_REQUEST: u64 = 64 << 10;
/// Maximum number of relayed connections. Each has two of the usual 1,024 file descriptors. Further ones wait
/// to be accepted.
const MAX_RELAYS: usize = 480;
/// How long a connection may take to name its port.
const GREETING_LIMIT: Duration = Duration::from_secs(120);
/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long the boot of a system may take to write its host names.
const BOOT_LIMIT: Duration = Duration::from_secs(10);
/// How often to check for that.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Starts an attendant. With only the address of the space, this process is the attendant, and stdin is its socket.
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let arguments: Vec<_> = arguments.filter_map(|one| one.into_string().ok()).collect();
    let Some(Ok(space)) = arguments.first().map(|first| first.parse::<IpAddr>()) else {
        return ExitCode::FAILURE;
    };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return ExitCode::FAILURE;
    };
    if let [_, names] = arguments.as_slice() {
        runtime.block_on(wait_for_boot());
        let started = hosts::add(names).and_then(|()| start(space));
        if let Err(error) = started.and_then(|port| writeln!(io::stdout(), "{port}")) {
            writeln!(io::stderr(), "knot-agent: cannot attend the service: {error}").ok();
            return ExitCode::FAILURE;
        }
    } else if let Ok(socket) = io::stdin().as_fd().try_clone_to_owned() {
        // Its parent is the service's first process, and PostgreSQL restarts if any child fails.
        runtime.block_on(serve(socket.into(), space)).ok();
    }
    ExitCode::SUCCESS
}

/// Waits for the boot of a system, which would otherwise overwrite the addresses with older ones.
async fn wait_for_boot() {
    let booted = async {
        while fs::metadata(BOOT_PATH).is_ok_and(|file| file.len() > 0) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(BOOT_LIMIT, booted).await.ok();
}

fn start(space: IpAddr) -> io::Result<u16> {
    let any: IpAddr =
        if space.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let listener = TcpListener::bind((any, 0))?;
    let port = listener.local_addr()?.port();
    let mut command = Command::new(env::current_exe()?);
    command.arg(ARGUMENT).arg(space.to_string()).env_clear().current_dir("/").process_group(0);
    command.stdin(OwnedFd::from(listener)).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().map(|_| port)
}

/// Serves the space until the control connection ends.
async fn serve(listener: TcpListener, space: IpAddr) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let own_port = listener.local_addr()?.port();
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let (sender, control) = mpsc::channel::<TcpStream>(1);
    tokio::select! {
        () = accept(listener, space, sender) => Ok(()),
        ended = report(control, own_port) => ended,
    }
}

async fn accept(
    listener: tokio::net::TcpListener,
    space: IpAddr,
    control: mpsc::Sender<TcpStream>,
) {
    let mut relays = JoinSet::<io::Result<()>>::new();
    loop {
        if relays.len() >= MAX_RELAYS {
            relays.join_next().await;
        }
        let Ok((stream, peer)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while relays.try_join_next().is_some() {}
        if peer.ip() == space {
            relays.spawn(relay(stream, control.clone()));
        }
    }
}

async fn relay(mut stream: TcpStream, control: mpsc::Sender<TcpStream>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let port = timeout(GREETING_LIMIT, stream.read_u16()).await??;
    if port == CONTROL {
        control.try_send(stream).ok();
        return Ok(());
    }
    let addresses = LOOPBACK.map(|host| SocketAddr::new(host, port));
    let mut program = TcpStream::connect(addresses.as_slice()).await?;
    program.set_nodelay(true)?;
    stream.write_u8(1).await?;
    tokio::io::copy_bidirectional(&mut stream, &mut program).await.map(drop)
}

async fn report(mut control: mpsc::Receiver<TcpStream>, own_port: u16) -> io::Result<()> {
    let Some(mut stream) = control.recv().await.map(BufReader::new) else { return Ok(()) };
    drop(control);
    loop {
        let mut line = String::new();
        if (&mut stream).take(MAX_REQUEST).read_line(&mut line).await? == 0 {
            return Ok(());
        }
        let response = respond(&line, own_port)?;
        stream.get_mut().write_all(&response).await?;
    }
}

fn respond(request: &str, own_port: u16) -> io::Result<Vec<u8>> {
    let mut sockets = listeners::sockets();
    sockets.retain(|(_, at)| at.port() != own_port && !listeners::may_be_of_engine(*at));
    if request.trim() == WITHOUT_LOOPBACK {
        sockets.retain(|(_, at)| !at.ip().is_loopback());
    } else {
        hosts::withdraw(&Vec::from_iter(request.split_whitespace().map(str::to_owned))).ok();
    }
    let count = u16::try_from(sockets.len()).map_err(io::Error::other)?;
    let mut response = count.to_be_bytes().to_vec();
    for (inode, address) in sockets {
        response.extend(inode.to_be_bytes().into_iter().chain(address.port().to_be_bytes()));
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::neighbours::Neighbours;

    #[tokio::test]
    async fn an_attendant_reports_and_relays_a_port_on_loopback() {
        let space = IpAddr::from(Ipv4Addr::LOCALHOST);
        let own = TcpListener::bind((space, 0)).unwrap();
        let program = tokio::net::TcpListener::bind((space, 0)).await.unwrap();
        let at = own.local_addr().unwrap();
        tokio::spawn(serve(own, space));
        let service = json!({"name": "web", "address": "127.0.0.1", "attendant": at.port()});
        let all =
            Neighbours::start(serde_json::from_value(json!({"services": [service]})).unwrap());
        let port = program.local_addr().unwrap().port();
        assert!(!all.ports_at(space).await.unwrap().contains(&port));
        let mut stream = all.connect(port).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), at);
        program.accept().await.unwrap().0.write_u8(7).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 7);
        assert!(all.connect(at.port()).await.is_none());
    }
}
