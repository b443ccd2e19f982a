//! Finds the TCP ports on which the space's programs listen. It looks only when asked.
//!
//! It never connects to them, because some programs accept only one connection. It learns their protocols from the
//! connections of users.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    os::unix::fs::MetadataExt as _,
    sync::Arc,
    thread,
};

use knot_protocol::agent::query::{Listener, MAX_LISTENERS, is_known_without_http};
use parking_lot::Mutex;
use rustix::{
    process::{Gid, Uid, geteuid, getpid},
    thread::{set_thread_res_gid, set_thread_res_uid},
};
use tokio::task::spawn_blocking;

use crate::{
    neighbours::{self, Neighbours, Socket},
    processes,
};

/// The programs that a browser has no use for.
const WITHOUT_HTTP: &str = "dlv gdbserver lldb-server mariadbd memcached mongod mysqld nc nc.openbsd \
    nc.traditional ncat netcat postgres rdbg redis-server socat sshd valkey-server";
/// The beginning of a response of HTTP/1.
const HTTP: &[u8] = b"HTTP/";
/// The addresses of `localhost`.
pub(crate) const LOOPBACK: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// The ports of a space.
#[derive(Debug)]
pub(crate) struct Listeners {
    /// The listening sockets so far, by their inodes.
    sockets: Arc<Mutex<HashMap<u64, Option<Listener>>>>,
    /// The service that holds each socket at a shared address, by its inode, once an attendant has reported that.
    holders: Mutex<HashMap<u64, String>>,
    /// Whether sockets of unknown programs belong to the space. In the network of a container, they are its services.
    /// In that of a local space, they are knot's.
    owns_network: bool,
}

impl Listeners {
    pub(crate) fn new(has_host_network: bool) -> Self {
        let owns_network = !has_host_network && is_in_container();
        Self { sockets: Arc::default(), holders: Mutex::default(), owns_network }
    }

    /// Returns the listeners, sorted by port.
    pub(crate) async fn list(&self) -> Vec<Listener> {
        let known: BTreeSet<_> = self.sockets.lock().keys().copied().collect();
        let (sockets, owners) = spawn_blocking(move || look(&known)).await.unwrap_or_default();
        let services = neighbours::OF_SPACE.get();
        self.list_among(services.as_deref(), sockets, owners).await
    }

    /// Returns the listeners on these sockets of the space's address, and those of services at other addresses.
    async fn list_among(
        &self,
        services: Option<&Neighbours>,
        sockets: BTreeMap<u64, SocketAddr>,
        mut owners: HashMap<u64, Owner>,
    ) -> Vec<Listener> {
        let mut apart = HashMap::<u64, Socket>::new();
        if let Some(services) = services {
            let taken = BTreeSet::from_iter(sockets.values().map(SocketAddr::port));
            apart.extend(services.sockets(&taken).await.into_iter().map(|one| (one.inode, one)));
            let is_unnamed = |inode: u64| match self.sockets.lock().get(&inode) {
                Some(Some(known)) => known.program.is_empty() || known.service.is_some(),
                Some(None) => !self.owns_network,
                None => !owners.contains_key(&inode),
            };
            let mut places = Vec::new();
            for (inode, address) in &sockets {
                if !may_be_of_engine(*address) && is_unnamed(*inode) {
                    places.push((*inode, String::new()));
                }
            }
            places.extend(apart.values().map(|one| (one.inode, one.destination.0.clone())));
            self.find_holders(services, places).await;
        }
        let declarer = |first: &str, port: u16| services?.declarer(first, port);
        let (mut all, mut holders) = (self.sockets.lock(), self.holders.lock());
        let listens = |inode: &u64| sockets.contains_key(inode) || apart.contains_key(inode);
        all.retain(|inode, _| listens(inode));
        holders.retain(|inode, _| listens(inode));
        for (inode, address) in sockets {
            let found = all
                .entry(inode)
                .or_insert_with(|| describe(address, owners.remove(&inode), self.owns_network));
            if let Some(service) = holders.get(&inode) {
                let listener = found.get_or_insert_default();
                listener.port = address.port();
                set_service(listener, service.clone(), address.port());
            } else if let Some(listener) = found.as_mut().filter(|one| one.program.is_empty())
                && let Some(service) = declarer("", address.port())
            {
                set_service(listener, service, address.port());
            }
        }
        for Socket { inode, destination: (first, port), number } in apart.into_values() {
            let listener = all.entry(inode).or_default().get_or_insert_default();
            listener.port = number;
            let service = holders.get(&inode).cloned().or_else(|| declarer(&first, port));
            set_service(listener, service.unwrap_or(first), port);
        }
        let by_port: BTreeMap<_, _> =
            all.values().flatten().map(|one| (one.port, one.clone())).collect();
        by_port.into_values().take(MAX_LISTENERS).map(with_default_protocol).collect()
    }

    /// Asks who holds these sockets, unless that is known. Each has the first service at its address.
    ///
    /// An attendant may be paused, or lack the right to inspect a process. The declaration of the port then decides.
    async fn find_holders(&self, services: &Neighbours, mut places: Vec<(u64, String)>) {
        places.retain(|(inode, _)| !self.holders.lock().contains_key(inode));
        let addresses: BTreeSet<String> = places.iter().map(|(_, first)| first.clone()).collect();
        for first in addresses {
            let mut found = services.holders(&first).await;
            found.retain(|inode, _| places.contains(&(*inode, first.clone())));
            self.holders.lock().extend(found);
        }
    }

    /// Returns the address of a listener of the space that `localhost` does not reach.
    pub(crate) async fn other_address(&self, port: u16) -> Option<SocketAddr> {
        let mut found = spawn_blocking(sockets).await.ok()?;
        found.retain(|(_, at)| {
            at.port() == port && !at.ip().is_unspecified() && !LOOPBACK.contains(&at.ip())
        });
        if found.iter().any(|(inode, _)| !self.sockets.lock().contains_key(inode)) {
            self.list().await;
        }
        let all = self.sockets.lock();
        found
            .into_iter()
            .find(|(inode, _)| matches!(all.get(inode), Some(Some(_))))
            .map(|(_, at)| at)
    }

    /// Returns a function that learns the protocol of a port from the bytes that it sends on one connection.
    pub(crate) fn observer(&self, port: u16) -> impl FnMut(&[u8]) + Send + use<> {
        let (all, mut first) = (Arc::clone(&self.sockets), Vec::<u8>::new());
        move |bytes: &[u8]| {
            let missing = HTTP.len() - first.len();
            first.extend(bytes.iter().take(missing));
            if missing == 0 || first.len() < HTTP.len() {
                return;
            }
            for listener in all.lock().values_mut().flatten().filter(|one| one.port == port) {
                // A web server may speak other protocols too.
                listener.speaks_http = Some(first == HTTP || listener.speaks_http == Some(true));
            }
        }
    }
}

/// The process that has a socket.
enum Owner {
    Agent,
    Program(String),
}

/// Returns `None` for a socket that users must not see.
/// In a shared network, as with `network: host`, they see only programs that the agent can see.
fn describe(address: SocketAddr, owner: Option<Owner>, owns_network: bool) -> Option<Listener> {
    let mut listener = Listener::default();
    listener.port = address.port();
    listener.program = match owner {
        Some(Owner::Program(name)) => name,
        None if owns_network && !may_be_of_engine(address) => String::new(),
        None | Some(Owner::Agent) => return None,
    };
    Some(listener)
}

/// Names the service of a listener. It also counts as the program.
fn set_service(listener: &mut Listener, service: String, port: u16) {
    listener.program.clone_from(&service);
    (listener.service, listener.service_port) = (Some(service), Some(port));
}

/// Presumes HTTP for an unknown program that has sent nothing yet. Otherwise servers would offer no link to it.
fn with_default_protocol(mut listener: Listener) -> Listener {
    let is_known = WITHOUT_HTTP.split(' ').any(|name| name == listener.program)
        || is_known_without_http(listener.service_port.unwrap_or(listener.port));
    listener.speaks_http = listener.speaks_http.or(Some(!is_known));
    listener
}

/// Returns whether a socket has an unusual loopback address, as Docker's name server does.
pub(crate) fn may_be_of_engine(address: SocketAddr) -> bool {
    address.ip().is_loopback() && !LOOPBACK.contains(&address.ip())
}

fn is_in_container() -> bool {
    processes::is_init() && std::path::Path::new("/.knot/agent").exists()
}

/// Returns the inodes and addresses of the listening sockets in this network namespace.
pub(crate) fn sockets() -> Vec<(u64, SocketAddr)> {
    let tables = ["tcp", "tcp6"]
        .map(|name| fs::read_to_string(format!("/proc/self/net/{name}")).unwrap_or_default());
    let all = tables.iter().flat_map(|table| table.lines()).filter_map(parse);
    all.take(16 * MAX_LISTENERS).collect()
}

/// Returns the inodes of the listening sockets that the processes of this container hold.
pub(crate) fn held_here() -> Vec<u64> {
    let mut held = BTreeSet::new();
    for file in fs::read_dir("/proc").into_iter().flatten().flatten() {
        if let Ok(id) = file.file_name().to_string_lossy().parse::<u32>() {
            held.extend(sockets_of(&format!("/proc/{id}")));
        }
    }
    sockets().into_iter().map(|(inode, _)| inode).filter(|inode| held.contains(inode)).collect()
}

/// Returns the listening sockets, and the owners of those that are not `known`.
fn look(known: &BTreeSet<u64>) -> (BTreeMap<u64, SocketAddr>, HashMap<u64, Owner>) {
    let sockets: BTreeMap<_, _> = sockets().into_iter().collect();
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
        let [own, dns] =
            ["172.18.0.2:8000", "127.0.0.11:40001"].map(|at| at.parse::<SocketAddr>().unwrap());
        assert!(describe(own, None, true).is_some());
        assert!(describe(own, None, false).is_none());
        assert!(describe(dns, None, true).is_none());
        assert!(describe(own, Some(Owner::Program("node".to_owned())), false).is_some());
    }

    #[tokio::test]
    async fn a_port_has_the_service_that_holds_it_or_else_the_one_that_declares_it() {
        let name = format!("knot-test/{}", rand::random::<u64>());
        let attendant = crate::sharers::bind(&name).unwrap();
        tokio::spawn(crate::sharers::serve(attendant, || vec![1, 2]));
        let announced = serde_json::json!({
            "declared": {"": {"80": "web", "443": "web"}},
            "sharers": {"": {"mail": name}},
        });
        let services = Neighbours::start(serde_json::from_value(announced).unwrap());
        let at = |port: u16| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
        let sockets = BTreeMap::from([(1, at(25)), (2, at(80)), (3, at(443)), (4, at(3000))]);
        // In the host's network, an unknown socket may be anyone's.
        for (owns_network, expected) in [
            (true, vec!["25 mail", "80 mail", "443 web", "3000 -"]),
            (false, vec!["25 mail", "80 mail"]),
        ] {
            let all = Listeners { owns_network, ..Listeners::new(true) };
            let mut listed = Vec::new();
            // On a busy machine, the attendant may be late.
            for _ in 0..100 {
                listed = all.list_among(Some(&*services), sockets.clone(), HashMap::new()).await;
                if !all.holders.lock().is_empty() {
                    break;
                }
            }
            let show =
                |one: &Listener| format!("{} {}", one.port, one.service.as_deref().unwrap_or("-"));
            assert_eq!(Vec::from_iter(listed.iter().map(show)), expected);
        }
    }

    #[test]
    fn the_first_bytes_of_a_connection_show_the_protocol() {
        let all = Listeners::new(true);
        all.sockets.lock().insert(1, describe((Ipv4Addr::LOCALHOST, 80).into(), None, true));
        let after = |chunks: &[&str]| {
            let mut observe = all.observer(80);
            chunks.iter().for_each(|chunk| observe(chunk.as_bytes()));
            all.sockets.lock()[&1].as_ref().unwrap().speaks_http
        };
        assert_eq!(after(&[""]), None);
        assert_eq!(after(&["+hello", "HTTP/"]), Some(false));
        assert_eq!(after(&["HT", "TP/1.1 200"]), Some(true));
        assert_eq!(after(&["+hello"]), Some(true));
    }

    #[test]
    fn only_listeners_count() {
        let port = |local: &str, state: &str| {
            let line = format!(
                "0: {local} 00000000:0000 {state} 00000000:00000000 00:00000000 00000000 0 0 77 1"
            );
            parse(&line).map(|(inode, address)| format!("{inode} {address}"))
        };
        assert_eq!(port("00000000:1F40", "0A").unwrap(), "77 0.0.0.0:8000");
        assert_eq!(port("00000000000000000000000001000000:0050", "0A").unwrap(), "77 [::1]:80");
        assert_eq!(port("0000000000000000FFFF00000100007F:0050", "0A").unwrap(), "77 127.0.0.1:80");
        assert_eq!(port("0100007F:1F40", "01"), None);
    }
}
