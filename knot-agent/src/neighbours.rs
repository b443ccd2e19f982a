//! The services that have addresses of their own. Users open their ports as those of the space.
//!
//! The agent keeps a connection to the `attendant` of each. When that ends, the service's names reach nothing.

mod current;
mod names;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use knot_protocol::agent::workspace::MAX_PORT_OWNERS;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    sync::{Notify, mpsc, oneshot},
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use self::{
    current::Current,
    names::{Changes, Names},
};
use crate::{
    port_numbers::{Destination, PortNumbers},
    sharers,
};

/// The port with which the control connection to an attendant begins.
pub(crate) const CONTROL: u16 = 0;
/// The request for only those sockets that other containers reach. It is not a host name.
pub(crate) const WITHOUT_LOOPBACK: &str = "?";
/// The beginning of the request for only those sockets that one service holds.
pub(crate) const HELD_BY: &str = "@";
/// How long the attendants may take to list their ports. A backup pauses services.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long to look for the next run of a service that has ended. Later, the agent finds it within seconds.
const RESTART_LIMIT: Duration = Duration::from_secs(30);
/// How often to look for it.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of requests that wait for one attendant.
const MAX_REQUESTS: usize = 16;

/// The neighbours of this space, once the home has announced them.
pub(crate) static OF_SPACE: Current = Current::new();
/// Signals that [`Neighbours::port_owners`] may have changed.
pub(crate) static LOOKED: Notify = Notify::const_new();

/// The inodes and ports of listening sockets.
type Sockets = Vec<(u64, u16)>;
/// The words of a request to an attendant, and the receiver of the response.
type Request = (Vec<String>, oneshot::Sender<Sockets>);
/// The service that declares each port, by the first service at its address; that is empty for the space's address.
type Declared = BTreeMap<String, BTreeMap<u16, String>>;
/// The socket of each sharer's attendant, by the first service at its address, and then by its name.
type Sharers = BTreeMap<String, BTreeMap<String, String>>;

/// The home's announcement.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Neighbourhood {
    services: Vec<Neighbour>,
    /// The service that each declared port belongs to; empty for the space.
    owners: BTreeMap<u16, String>,
    /// The numbers that lead to a port with another number, or to another service than its owner.
    routes: BTreeMap<u16, Destination>,
    declared: Declared,
    sharers: Sharers,
    /// The host names of services that have failed. A neighbour's names include those that share its address.
    withdrawn: BTreeSet<String>,
}

/// A socket on which a service listens.
pub(crate) struct Socket {
    pub(crate) inode: u64,
    pub(crate) destination: Destination,
    /// The number that leads to it.
    pub(crate) number: u16,
}

/// One run of a service.
#[derive(Clone, PartialEq, Deserialize)]
struct Neighbour {
    name: String,
    address: IpAddr,
    /// All host names with this address.
    #[serde(default)]
    names: Vec<String>,
    /// The port of its attendant.
    attendant: Option<u16>,
}

impl Neighbour {
    /// Connects through the attendant, so that the program sees a client on loopback.
    async fn relay(&self, port: u16) -> Option<TcpStream> {
        let mut stream = TcpStream::connect((self.address, self.attendant?)).await.ok()?;
        stream.write_u16(port).await.ok()?;
        stream.read_u8().await.ok()?;
        Some(stream)
    }

    /// Keeps the connection to the attendant, and the names of this run up to date.
    async fn follow(self, names: Names, requests: mpsc::Receiver<Request>, is_restart: bool) {
        let restore = || {
            if is_restart {
                names.restore(&self);
            }
        };
        let Some(port) = self.attendant else {
            restore();
            return;
        };
        let attended = async {
            let stream = TcpStream::connect((self.address, port)).await?;
            restore();
            converse(stream, requests, names.changes()).await
        };
        if let Err(error) = attended.await {
            tracing::debug!(name = %self.name, %error, "a service has ended");
        }
        // The home may have announced the next run already.
        OF_SPACE.get();
        names.withdraw(&self);
        let replaced = async {
            while names.is_announced(&self) {
                sleep(POLL_INTERVAL).await;
                OF_SPACE.get();
            }
        };
        timeout(RESTART_LIMIT, replaced).await.ok();
    }
}

/// The services with addresses of their own, in the order of their start.
pub(crate) struct Neighbours {
    services: Vec<(Neighbour, mpsc::Sender<Request>)>,
    names: Names,
    numbers: Mutex<PortNumbers>,
    declared: Declared,
    sharers: Sharers,
}

impl Neighbours {
    #[cfg(test)]
    pub(crate) fn start(announced: Neighbourhood) -> Arc<Self> {
        Self::succeed(None, announced)
    }

    /// Connects to new attendants in the background. An attendant ends with its connection, so the others keep theirs.
    fn succeed(before: Option<&Self>, announced: Neighbourhood) -> Arc<Self> {
        let Neighbourhood { services, owners, routes, declared, sharers, withdrawn } = announced;
        let names = before.map_or_else(Names::new, |all| all.names.clone());
        names.announce(services.clone(), withdrawn);
        let mut linked = Vec::new();
        for service in services {
            let known = before.and_then(|all| all.services.iter().find(|(one, _)| *one == service));
            if let Some(known) = known {
                linked.push(known.clone());
            } else {
                let (sender, requests) = mpsc::channel::<Request>(MAX_REQUESTS);
                linked.push((service.clone(), sender));
                tokio::spawn(service.follow(names.clone(), requests, before.is_some()));
            }
        }
        let numbers = match before {
            Some(all) => all.numbers.lock().clone(),
            None => PortNumbers::new(owners, routes),
        };
        Arc::new(Self { services: linked, names, numbers: Mutex::new(numbers), declared, sharers })
    }

    /// Returns the service that declares a port at the address of `first`, which is empty for the space.
    pub(crate) fn declarer(&self, first: &str, port: u16) -> Option<String> {
        self.declared.get(first)?.get(&port).cloned()
    }

    /// Returns the service that holds each socket at the address of `first`, by its inode, if services share that.
    pub(crate) async fn holders(&self, first: &str) -> BTreeMap<u64, String> {
        let (mut asked, mut found) = (JoinSet::<(String, Vec<u64>)>::new(), BTreeMap::new());
        let Some(others) = self.sharers.get(first) else { return found };
        let others = others.clone().into_iter();
        if first.is_empty() {
            for (name, socket) in others {
                asked.spawn(async move { (name, sharers::ask(&socket).await) });
            }
        } else if let Some((_, requests)) = self.services.iter().find(|(one, _)| one.name == first)
        {
            for (name, socket) in others.chain([(first.to_owned(), String::new())]) {
                let (sender, response) = oneshot::channel::<Sockets>();
                requests.try_send((vec![format!("{HELD_BY}{socket}")], sender)).ok();
                asked.spawn(async move {
                    let sockets = timeout(2 * sharers::PATIENCE, response).await;
                    let sockets = sockets.ok().and_then(Result::ok).unwrap_or_default();
                    (name, Vec::from_iter(sockets.into_iter().map(|(inode, _)| inode)))
                });
            }
        }
        let mut responses = asked.join_all().await;
        // If several hold one socket, the result must not depend on who responds first.
        responses.sort_by_key(|(name, _)| (name != first, name.clone()));
        for (name, inodes) in responses {
            found.extend(inodes.into_iter().map(|inode| (inode, name.clone())));
        }
        found
    }

    /// Returns the sockets of all services. Programs at the address of the space hold the `taken` numbers.
    pub(crate) async fn sockets(&self, taken: &BTreeSet<u16>) -> Vec<Socket> {
        let (deadline, mut asked, mut found) = (Instant::now() + PATIENCE, Vec::new(), Vec::new());
        for (service, requests) in &self.services {
            let (sender, response) = oneshot::channel();
            requests.try_send((Vec::new(), sender)).ok();
            asked.push((service, response));
        }
        for (Neighbour { name, .. }, response) in asked {
            let Ok(Ok(sockets)) = timeout_at(deadline, response).await else { continue };
            for (inode, port) in sockets {
                let destination = (name.clone(), port);
                let number = self.numbers.lock().assign(&destination, taken);
                found.extend(number.map(|number| Socket { inode, destination, number }));
            }
        }
        LOOKED.notify_one();
        found
    }

    /// Returns the service to which this agent has given each undeclared port.
    pub(crate) fn port_owners(&self) -> BTreeMap<u16, String> {
        let numbers = self.numbers.lock();
        let lowest = numbers.claimed.iter().take(MAX_PORT_OWNERS);
        lowest.map(|(port, service)| (*port, service.clone())).collect()
    }

    /// Returns the ports that listen on the address of a service; `None` if no attendant runs there. It waits while
    /// the service is paused.
    pub(crate) async fn ports_at(&self, address: IpAddr) -> Option<Vec<u16>> {
        let (_, requests) = self.services.iter().find(|(one, _)| one.address == address)?;
        let (sender, response) = oneshot::channel();
        requests.send((vec![WITHOUT_LOOPBACK.to_owned()], sender)).await.ok()?;
        Some(response.await.ok()?.into_iter().map(|(_, port)| port).collect())
    }

    /// Connects to the port that a number leads to.
    pub(crate) async fn connect(&self, number: u16) -> Option<TcpStream> {
        let (service, port) = self.owner_of(number).await?;
        match service.relay(port).await {
            None => TcpStream::connect((service.address, port)).await.ok(),
            relayed => relayed,
        }
    }

    /// Connects to a port on the loopback of the service with this host name.
    pub(crate) async fn connect_by_name(&self, host: &str, port: u16) -> Option<TcpStream> {
        let (service, _) = self.services.iter().find(|(one, requests)| {
            !requests.is_closed() && one.names.iter().any(|name| name.eq_ignore_ascii_case(host))
        })?;
        service.relay(port).await
    }

    /// Names each service that listens on this port, but has another number for it in the space.
    pub(crate) async fn advice(&self, port: u16) -> String {
        let mut others = self.sockets(&BTreeSet::new()).await;
        others.retain(|one| one.destination.1 == port && one.number != port);
        let advice =
            |one: &Socket| format!("; {}:{port} is port {}", one.destination.0, one.number);
        BTreeSet::from_iter(others.iter().map(advice)).into_iter().collect()
    }

    /// Returns the running service that a number leads to, and the port inside it.
    async fn owner_of(&self, number: u16) -> Option<(&Neighbour, u16)> {
        let is_known = self.numbers.lock().destination(number).is_some();
        if !is_known {
            for socket in self.sockets(&BTreeSet::new()).await {
                self.numbers.lock().recall(number, &socket.destination);
            }
        }
        let (owner, port) = self.numbers.lock().destination(number)?;
        let (service, requests) = self.services.iter().find(|(one, _)| one.name == owner)?;
        (service.attendant.is_none() || !requests.is_closed()).then_some((service, port))
    }
}

/// Passes requests and changes of names to an attendant, until its service ends.
async fn converse(
    mut stream: TcpStream,
    mut requests: mpsc::Receiver<Request>,
    mut changes: Changes,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.write_u16(CONTROL).await?;
    loop {
        let request = tokio::select! {
            request = requests.recv() => request,
            words = changes.wait() => words.map(|words| (words, oneshot::channel().0)),
            // It sends nothing unasked.
            _ = stream.read_u8() => None,
        };
        let Some((words, response)) = request else { return Ok(()) };
        let line = words.join(" ") + "\n";
        stream.write_all(line.as_bytes()).await?;
        let (count, mut sockets) = (stream.read_u16().await?, Sockets::new());
        for _ in 0..count {
            sockets.push((stream.read_u64().await?, stream.read_u16().await?));
        }
        response.send(sockets).ok();
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt as _, BufReader},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn a_port_leads_to_its_owner_and_to_nothing_once_that_has_ended() {
        let attendant = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = attendant.local_addr().unwrap();
        let announced = serde_json::json!({
            "services": [
                {"name": "test-db", "address": "127.0.0.2"},
                {"name": "db", "address": "127.0.0.1", "attendant": at.port()},
            ],
            "owners": {"5432": "db", "3000": ""},
        });
        let all = Neighbours::start(serde_json::from_value(announced).unwrap());
        let connection = attendant.accept().await.unwrap();
        assert_eq!(all.owner_of(5432).await.unwrap().0.name, "db");
        assert!(all.owner_of(3000).await.is_none());
        drop(connection);
        all.services[1].1.closed().await;
        assert!(all.owner_of(5432).await.is_none());
    }

    #[tokio::test]
    async fn a_restarted_service_gets_a_new_connection_and_the_others_keep_theirs() {
        let bind = || TcpListener::bind("127.0.0.1:0");
        let (web, old, new) = (bind().await.unwrap(), bind().await.unwrap(), bind().await.unwrap());
        let announced = |db: &TcpListener| {
            let service = |name: &str, attendant: &TcpListener| {
                let port = attendant.local_addr().unwrap().port();
                serde_json::json!({"name": name, "address": "127.0.0.1", "attendant": port})
            };
            let services = [service("web", &web), service("db", db)];
            let all = serde_json::json!({"services": services, "owners": {"5432": "db"}});
            serde_json::from_value::<Neighbourhood>(all).unwrap()
        };
        let before = Neighbours::start(announced(&old));
        drop(old.accept().await.unwrap());
        before.services[1].1.closed().await;
        let after = Neighbours::succeed(Some(&before), announced(&new));
        let _connection = new.accept().await.unwrap();
        assert_eq!(after.owner_of(5432).await.unwrap().0.name, "db");
        assert!(after.services[0].1.same_channel(&before.services[0].1));
    }

    #[tokio::test]
    async fn the_other_services_get_a_withdrawn_name_back_after_a_restart() {
        let bind = || TcpListener::bind("127.0.0.1:0");
        let (web, old, new) = (bind().await.unwrap(), bind().await.unwrap(), bind().await.unwrap());
        let announced = |db: &TcpListener| {
            let services = [("web", &web), ("db", db)].map(|(name, attendant)| {
                let port = attendant.local_addr().unwrap().port();
                serde_json::json!({"name": name, "address": "127.0.0.1", "names": [name], "attendant": port})
            });
            serde_json::from_value::<Neighbourhood>(serde_json::json!({"services": services}))
                .unwrap()
        };
        let before = Neighbours::start(announced(&old));
        let mut control = web.accept().await.unwrap().0;
        assert_eq!(control.read_u16().await.unwrap(), CONTROL);
        let mut lines = BufReader::new(control).lines();
        drop(old.accept().await.unwrap());
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "db");
        lines.get_mut().get_mut().write_u16(0).await.unwrap();
        let _after = Neighbours::succeed(Some(&before), announced(&new));
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "db:127.0.0.1");
    }
}
