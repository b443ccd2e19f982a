//! Finds the TCP ports on which the space's programs listen. It looks only when a server asks.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::unix::fs::MetadataExt as _,
    sync::Arc,
    thread,
    time::Duration,
};

use knot_protocol::agent::query::{Listener, MAX_LISTENERS, is_known_without_http};
use parking_lot::Mutex;
use rustix::{
    process::{Gid, Uid, geteuid, getpid},
    thread::{set_thread_res_gid, set_thread_res_uid},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::{JoinSet, spawn_blocking},
    time::timeout,
};

use crate::{neighbours, processes};

/// The programs that get no probe: databases, and tools that end after their first connection.
const WITHOUT_HTTP: &str = "dlv gdbserver lldb-server mariadbd memcached mongod mysqld nc nc.openbsd \
    nc.traditional ncat netcat postgres rdbg redis-server socat sshd valkey-server";
/// A request that every web server answers at once, without running a page.
const PROBE: &[u8] =
    b"OPTIONS * HTTP/1.1\r\nHost: localhost\r\nUser-Agent: knot-agent\r\nConnection: close\r\n\r\n";
/// How long a list waits for its probes. A later list has the results of slower ones.
const PROBE_PATIENCE: Duration = Duration::from_millis(300);
/// How long a program may take to answer. Some listen long before they are ready.
const PROBE_LIMIT: Duration = Duration::from_secs(120);

/// The ports of a space.
#[derive(Debug)]
pub(crate) struct Listeners {
    /// The listening sockets so far, by their inodes.
    sockets: Arc<Mutex<HashMap<u64, Option<Listener>>>>,
    /// Whether sockets of unknown programs belong to the space. In the network of a container, they are its services.
    /// In that of a local space, they are knot's.
    owns_network: bool,
}

impl Listeners {
    pub(crate) fn new(has_host_network: bool) -> Self {
        Self { sockets: Arc::default(), owns_network: !has_host_network && is_in_container() }
    }

    /// Returns the listeners, sorted by port.
    pub(crate) async fn list(&self) -> Vec<Listener> {
        let known: BTreeSet<_> = self.sockets.lock().keys().copied().collect();
        let (mut sockets, mut owners) =
            spawn_blocking(move || look(&known)).await.unwrap_or_default();
        if let Some(services) = neighbours::OF_SPACE.get() {
            for (inode, address, name) in services.sockets().await {
                if sockets.values().all(|own| own.port() != address.port()) {
                    sockets.insert(inode, address);
                    owners.insert(inode, Owner::Program(name));
                }
            }
        }
        let mut probes = JoinSet::new();
        {
            let mut all = self.sockets.lock();
            all.retain(|inode, _| sockets.contains_key(inode));
            for (inode, address) in sockets {
                all.entry(inode).or_insert_with(|| {
                    let listener =
                        describe(address.port(), owners.remove(&inode), self.owns_network)?;
                    if listener.speaks_http.is_none() {
                        probes.spawn(probe(Arc::clone(&self.sockets), inode, address));
                    }
                    Some(listener)
                });
            }
        }
        timeout(PROBE_PATIENCE, async { while probes.join_next().await.is_some() {} }).await.ok();
        probes.detach_all();
        let all = self.sockets.lock();
        let by_port: BTreeMap<_, _> =
            all.values().flatten().map(|one| (one.port, one.clone())).collect();
        by_port.into_values().take(MAX_LISTENERS).collect()
    }
}

/// The process that has a socket.
enum Owner {
    Agent,
    Program(String),
}

/// Returns `None` for a socket that users must not see.
fn describe(port: u16, owner: Option<Owner>, owns_network: bool) -> Option<Listener> {
    let mut listener = Listener::default();
    listener.port = port;
    listener.program = match owner {
        Some(Owner::Program(name)) => name,
        None if owns_network => String::new(),
        None | Some(Owner::Agent) => return None,
    };
    let is_known = WITHOUT_HTTP.split(' ').any(|name| name == listener.program);
    listener.speaks_http = (is_known || is_known_without_http(port)).then_some(false);
    Some(listener)
}

fn is_in_container() -> bool {
    processes::is_init() && std::path::Path::new("/.knot/agent").exists()
}

async fn probe(all: Arc<Mutex<HashMap<u64, Option<Listener>>>>, inode: u64, address: SocketAddr) {
    let ask = async {
        let mut stream = match neighbours::OF_SPACE.get() {
            Some(services) if !address.ip().is_loopback() => {
                services.connect(address.port()).await?
            }
            _ => TcpStream::connect(address).await.ok()?,
        };
        let mut reply = [0; 5];
        stream.write_all(PROBE).await.ok()?;
        stream.read_exact(&mut reply).await.ok().map(|_| reply)
    };
    let speaks_http = timeout(PROBE_LIMIT, ask).await == Ok(Some(*b"HTTP/"));
    if let Some(Some(listener)) = all.lock().get_mut(&inode) {
        listener.speaks_http = Some(speaks_http);
    }
}

/// Returns the inodes and addresses of the listening sockets in this network namespace.
pub(crate) fn sockets() -> Vec<(u64, SocketAddr)> {
    let tables = ["tcp", "tcp6"]
        .map(|name| fs::read_to_string(format!("/proc/self/net/{name}")).unwrap_or_default());
    let all = tables.iter().flat_map(|table| table.lines()).filter_map(parse);
    all.take(16 * MAX_LISTENERS).collect()
}

/// Returns the sockets that loopback reaches, and the owners of those that are not `known`.
fn look(known: &BTreeSet<u64>) -> (BTreeMap<u64, SocketAddr>, HashMap<u64, Owner>) {
    let sockets: BTreeMap<_, _> = sockets().into_iter().filter_map(on_loopback).collect();
    let mut owners = HashMap::new();
    if sockets.keys().all(|inode| known.contains(inode)) {
        return (sockets, owners);
    }
    for process in processes::of_space().unwrap_or_default() {
        let directory = format!("/proc/{}", process.id);
        for inode in sockets_of(&directory).into_iter().filter(|inode| sockets.contains_key(inode))
        {
            let owner = || {
                if process.id == getpid() {
                    Owner::Agent
                } else {
                    Owner::Program(name_of(&directory))
                }
            };
            owners.entry(inode).or_insert_with(owner);
        }
    }
    (sockets, owners)
}

/// Reads a line of `/proc/net/tcp`. Returns the inode and the address of a listener.
fn parse(line: &str) -> Option<(u64, SocketAddr)> {
    const LISTENS: &str = "0A";
    let fields: Vec<_> = line.split_ascii_whitespace().collect();
    let [_, local, _, LISTENS, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    let (host, port) = local.split_once(':')?;
    // The kernel prints each four bytes as a number of this machine.
    let word = |at| Some(u32::from_str_radix(host.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..host.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let host = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let host =
        host.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?.to_canonical();
    Some((inode.parse().ok()?, SocketAddr::new(host, u16::from_str_radix(port, 16).ok()?)))
}

/// Returns a socket with the loopback address that reaches it, if one does.
fn on_loopback((inode, address): (u64, SocketAddr)) -> Option<(u64, SocketAddr)> {
    let host = match address.ip() {
        host @ IpAddr::V6(Ipv6Addr::LOCALHOST) => host,
        // A container may lack `::1`, and still listen on `::`.
        host if host.is_unspecified() || host == Ipv4Addr::LOCALHOST => Ipv4Addr::LOCALHOST.into(),
        _ => return None,
    };
    Some((inode, SocketAddr::new(host, address.port())))
}

/// Returns the inodes of a process's sockets.
fn sockets_of(directory: &str) -> Vec<u64> {
    let read = || {
        let inode = |file: fs::DirEntry| {
            fs::read_link(file.path())
                .ok()?
                .to_str()?
                .strip_prefix("socket:[")?
                .strip_suffix(']')?
                .parse()
                .ok()
        };
        let files = fs::read_dir(format!("{directory}/fd")).into_iter().flatten().flatten();
        files.filter_map(inode).collect()
    };
    let owner =
        fs::metadata(directory).ok().filter(|owner| geteuid().is_root() && owner.uid() != 0);
    let Some(owner) = owner else { return read() };
    // Root in a container may read the files only of its own processes.
    let as_owner = || {
        set_thread_res_gid(None, Gid::from_raw(owner.gid()), None).ok()?;
        set_thread_res_uid(None, Uid::from_raw(owner.uid()), None).ok().map(|()| read())
    };
    thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, as_owner).ok()?.join().ok()?)
        .unwrap_or_default()
}

/// Returns the name under which a program was started. Its main thread may have another one.
fn name_of(directory: &str) -> String {
    let line = fs::read(format!("{directory}/cmdline")).unwrap_or_default();
    let line = String::from_utf8_lossy(&line);
    let first = line.split(['\0', ' ', ':']).next().unwrap_or_default();
    first.rsplit('/').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_of_an_unknown_program_counts_only_in_the_network_of_the_space() {
        assert!(describe(8_000, None, true).is_some());
        assert!(describe(8_000, None, false).is_none());
        assert!(describe(8_000, Some(Owner::Program("node".to_owned())), false).is_some());
    }

    #[test]
    fn only_listeners_that_loopback_reaches_count() {
        let port = |local: &str, state: &str| {
            let line = format!(
                "0: {local} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000 0 0 77 1"
            );
            parse(&line).and_then(on_loopback).map(|(inode, address)| format!("{inode} {address}"))
        };
        assert_eq!(port("00000000:1F40", "0A").unwrap(), "77 127.0.0.1:8000");
        assert_eq!(port("00000000000000000000000001000000:0050", "0A").unwrap(), "77 [::1]:80");
        assert_eq!(port("0000000000000000FFFF00000100007F:0050", "0A").unwrap(), "77 127.0.0.1:80");
        // A connection, and the name server of Docker.
        assert_eq!([port("0100007F:1F40", "01"), port("0B00007F:9C41", "0A")], [None, None]);
    }
}
