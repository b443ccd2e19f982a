//! The attendant: a small process in each service.
//!
//! If the service shares an address, the attendant only names its sockets; see the module `sharers`.
//!
//! Otherwise it accepts connections only from its space. Each begins with a port as `u16`. The attendant connects to that port on
//! loopback, confirms with one byte, and then relays.
//!
//! Port 0 begins the one control connection. Each request there is a line with host names, each `NAME:ADDRESS` or a `NAME` to
//! withdraw, or `?` to leave out the sockets on loopback.
//! `@` asks only for the service's own sockets, and `@SOCKET` for those of a sharer.
//! The response lists the sockets that listen: their number as `u16`, and for each the inode as `u64` and the port.
//! That connection ends with the service, before an engine can give its address to another container.
//!
//! If a user kills the attendant, the service loses its names until it restarts.

use std::{
    ffi::OsString,
    fs,
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    os::fd::AsFd as _,
    process::ExitCode,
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
    detached::detach,
    hosts,
    listeners::{self, LOOPBACK},
    name_server,
    neighbours::{CONTROL, HELD_BY, WITHOUT_LOOPBACK},
    sharers,
};

/// The first argument that starts an attendant, and prints its port. The address of the space follows, and then the
/// argument of [`hosts::ADD_HOSTS`].
pub const ARGUMENT: &str = "--attend";
/// The first argument that starts the attendant of a service that shares an address. The name of its socket follows.
pub const SHARER: &str = "--attend-sharer";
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
        // First, because the service's program begins as soon as it has its names.
        if name_server::is_wanted() {
            name_server::start_apart();
        }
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

/// Carries out [`SHARER`]. Without a name, this process is the attendant, and stdin is its socket.
pub fn run_in_sharer(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return ExitCode::FAILURE;
    };
    if let Some(name) = arguments.next() {
        runtime.block_on(wait_for_boot());
        let bound = sharers::bind(&name.to_string_lossy());
        if let Err(error) = bound.and_then(|socket| detach(&[SHARER], socket.into())) {
            writeln!(io::stderr(), "knot-agent: cannot attend the service: {error}").ok();
            return ExitCode::FAILURE;
        }
    } else if let Ok(socket) = io::stdin().as_fd().try_clone_to_owned() {
        runtime.block_on(sharers::serve(socket.into(), listeners::held_here)).ok();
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
    detach(&[ARGUMENT, &space.to_string()], listener.into()).map(|()| port)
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
        let response = respond(&line, own_port).await?;
        stream.get_mut().write_all(&response).await?;
    }
}

async fn respond(request: &str, own_port: u16) -> io::Result<Vec<u8>> {
    let mut sockets = listeners::sockets();
    sockets.retain(|(_, at)| at.port() != own_port && !listeners::may_be_of_engine(*at));
    if request.trim() == WITHOUT_LOOPBACK {
        sockets.retain(|(_, at)| !at.ip().is_loopback());
    } else if let Some(sharer) = request.trim().strip_prefix(HELD_BY) {
        let held =
            if sharer.is_empty() { listeners::held_here() } else { sharers::ask(sharer).await };
        sockets.retain(|(inode, _)| held.contains(inode));
    } else {
        hosts::apply(request).ok();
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
        let port = program.local_addr().unwrap().port();
        let announced = json!({"services": [service], "routes": {"1": ["web", port]}});
        let all = Neighbours::start(serde_json::from_value(announced).unwrap());
        assert!(!all.ports_at(space).await.unwrap().contains(&port));
        let mut stream = all.connect(port).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), at);
        program.accept().await.unwrap().0.write_u8(7).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 7);
        let _renumbered = all.connect(1).await.unwrap();
        program.accept().await.unwrap();
        assert!(all.connect(at.port()).await.is_none());
    }

    /// Returns a listening socket, and its inode.
    fn listen() -> (TcpListener, u64) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let inode = rustix::fs::fstat(&listener).unwrap().st_ino;
        (listener, inode)
    }

    /// Starts the attendant of a sharer that holds one socket, and returns the name of its own.
    fn sharer(inode: u64) -> String {
        let name = format!("knot-test/{}", rand::random::<u64>());
        tokio::spawn(sharers::serve(sharers::bind(&name).unwrap(), move || vec![inode]));
        name
    }

    #[tokio::test]
    async fn each_socket_at_a_shared_address_belongs_to_the_service_that_holds_it() {
        let [(own, _), (_db, db), (_pool, pool), (_mail, mail)] = [(); 4].map(|()| listen());
        let port = own.local_addr().unwrap().port();
        tokio::spawn(serve(own, Ipv4Addr::LOCALHOST.into()));
        let announced = json!({
            "services": [{"name": "db", "address": "127.0.0.1", "attendant": port}],
            "sharers": {
                "": {"ended": "knot-test/none", "mail": sharer(mail)},
                "db": {"pool": sharer(pool)},
            },
        });
        let all = Neighbours::start(serde_json::from_value(announced).unwrap());
        for (first, inode, expected) in [("", mail, "mail"), ("db", db, "db"), ("db", pool, "pool")]
        {
            // On a busy machine, an attendant may be late.
            let mut found = None;
            for _ in 0..100 {
                found = all.holders(first).await.remove(&inode);
                if found.as_deref() == Some(expected) {
                    break;
                }
            }
            assert_eq!(found.as_deref(), Some(expected));
        }
        assert!(!all.holders("").await.contains_key(&db));
        assert!(all.holders("alone").await.is_empty());
    }
}
