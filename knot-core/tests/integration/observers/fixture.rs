//! A simulated cluster with observers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::Path,
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use knot_core::{
    id::ServerId,
    net::{
        KeyPair, ObserverGrant, ObserverGrants, ObserverTicket, Socket,
        tls::{self, Accept},
    },
    observer::{ObserverBuilder, Status},
    prelude::*,
    schema::Schema,
    sim::quic::{Cluster, NetworkConditions, Storage},
    wire,
};
use quinn::{Connection, ConnectionError, Endpoint, RecvStream, SendStream, TokioRuntime};
use tokio::time::{sleep, timeout};

entity! {
    pub(super) struct Flag("flag") {
        level: Field<u64>,
        note: Field<String>,
        users: Set<String> [RemovalWins],
    }
}

entity! { pub(super) struct Salary("salary") { amount: Field<u64> } }

/// A live entry with a grace period.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Instance;

impl LiveValue for Instance {
    const KIND: &'static str = "instance";
    const GRACE: Duration = Duration::from_secs(8);
}

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// Virtual time, so it costs nothing.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);
/// The number of the observers' machine in partitions.
pub(super) const OBSERVER: usize = 3;

pub(super) fn schema() -> Schema {
    Schema::new().with::<Flag>().with::<Salary>().with::<ObserverGrant>()
}

pub(super) struct Site(pub(super) Cluster);

impl Site {
    pub(super) async fn new(members: usize) -> Self {
        Self::with(schema(), vec![Storage::Memory; members]).await
    }

    pub(super) async fn with(schema: Schema, storages: Vec<Storage>) -> Self {
        Self(Cluster::start(1, NetworkConditions::default(), schema, storages).await.unwrap())
    }

    pub(super) fn flags(&self, at: usize) -> Collection<Flag> {
        self.0.replica(at).unwrap().all()
    }

    pub(super) fn grants(&self, at: usize) -> ObserverGrants {
        self.0.net(at).unwrap().observers()
    }

    pub(super) async fn set(&self, at: usize, key: &str, level: u64) {
        self.flags(at).upsert(key, move |flag| flag.level = level).await.unwrap();
    }

    pub(super) async fn settle(&self) {
        self.0.settle(PATIENCE).await.unwrap();
    }

    pub(super) fn partition(&self, groups: &[&[usize]]) {
        self.0.network().partition(OBSERVER + 1, groups);
    }

    /// Cuts a member of three off from the other two. The observers reach all of them.
    pub(super) fn cut_off(&self, at: usize) {
        self.0.network().partition(OBSERVER, &[&[(at + 1) % 3, (at + 2) % 3]]);
    }

    pub(super) fn instances(&self, at: usize) -> Live<Instance> {
        self.0.replica(at).unwrap().live()
    }

    /// Returns the index of a member.
    pub(super) fn index(&self, member: ServerId) -> usize {
        (0..self.0.len()).find(|at| self.0.id(*at) == Some(member)).unwrap()
    }

    /// Returns the members that have an instance, in ascending order.
    pub(super) fn owners(&self, instances: &LiveEntries<Instance>) -> Vec<usize> {
        let owners = instances.list().into_iter().map(|entry| self.index(entry.owner));
        BTreeSet::from_iter(owners).into_iter().collect()
    }

    /// Waits until all members are linked, and returns a new observer of flags and instances, with its member.
    pub(super) async fn follow(&self, port: u16) -> (Observer, usize) {
        let invited = self.0.net(0).unwrap().invite_observer().of::<Flag>().of_live::<Instance>();
        let ticket = invited.await.unwrap();
        self.settle().await;
        let links = |at| self.0.net(at).unwrap().links().linked().len();
        assert!(eventually(|| (0..self.0.len()).all(|at| links(at) == self.0.len() - 1)).await);
        let builder = Observer::in_memory().with::<Flag>().with_live::<Instance>();
        let observer = self.place(builder, port).join(&ticket).await.unwrap();
        let Status::Current(member) = observer.status() else { panic!("{}", observer.status()) };
        (observer, self.index(member))
    }

    /// Returns the number of bytes that were sent to the observer with a port.
    pub(super) fn received(&self, port: u16) -> usize {
        let datagrams = self.0.network().trace().datagrams.into_iter();
        datagrams.filter(|sent| sent.to == address(port)).map(|sent| sent.bytes).sum()
    }

    /// Returns a ticket for flags that all members know.
    pub(super) async fn invite(&self) -> ObserverTicket {
        let ticket = self.0.net(0).unwrap().invite_observer().of::<Flag>().await.unwrap();
        self.settle().await;
        ticket
    }

    /// Puts an observer on the network, with this port.
    pub(super) fn place(&self, builder: ObserverBuilder, port: u16) -> ObserverBuilder {
        let socket = self.0.network().socket(OBSERVER, address(port));
        builder.socket(Socket::Other { socket, seed: [port.to_le_bytes()[0]; 32] })
    }

    pub(super) async fn observe(&self, directory: &Path, ticket: &ObserverTicket) -> Observer {
        let builder = self.place(Observer::at(directory).with::<Flag>(), 1);
        builder.join(&ticket.to_string()).await.unwrap()
    }

    /// Dials the first member with a ticket's key, but without an observer.
    pub(super) async fn dial(
        &self,
        ticket: &ObserverTicket,
        protocol: &[u8],
        port: u16,
    ) -> Result<Connection, ConnectionError> {
        let socket = self.0.network().socket(OBSERVER, address(port));
        let runtime = Arc::new(TokioRuntime);
        let endpoint = Endpoint::new_with_abstract_socket(tls::endpoint(), None, socket, runtime);
        dial(&endpoint.unwrap(), self.0.address(0).unwrap(), ticket, protocol).await
    }

    /// Sends the frames of an empty observer of 0.4.0 that asks for flags.
    pub(super) async fn ask_for_flags(
        &self,
        ticket: &ObserverTicket,
        port: u16,
    ) -> (Connection, SendStream, RecvStream) {
        #[derive(serde::Serialize)]
        struct Hello {
            kinds: BTreeMap<&'static str, BTreeMap<String, String>>,
            patches: bool,
        }
        #[derive(serde::Serialize)]
        struct Page {
            held: [u8; 0],
            is_last: bool,
        }
        let connection = self.dial(ticket, b"knot-observer/1", port).await.unwrap();
        let (mut send, receive) = connection.open_bi().await.unwrap();
        let hello = Hello { kinds: [("flag", BTreeMap::new())].into(), patches: true };
        wire::write_frame(&mut send, &hello, 1_000).await.unwrap();
        wire::write_frame(&mut send, &Page { held: [], is_last: true }, 1_000).await.unwrap();
        (connection, send, receive)
    }
}

pub(super) fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([10, 99, 0, 1], port))
}

pub(super) async fn dial(
    endpoint: &Endpoint,
    member: SocketAddr,
    ticket: &ObserverTicket,
    protocol: &[u8],
) -> Result<Connection, ConnectionError> {
    #[derive(serde::Deserialize)]
    struct Parts {
        authority: [u8; 32],
        secret: [u8; 32],
    }
    let text = ticket.to_string();
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.split_once('.').unwrap().1).unwrap();
    let Parts { authority, secret } = wire::decode(&bytes).unwrap();
    let key = KeyPair::from_seed(&secret).unwrap();
    let chain = vec![key.self_signed("observer").unwrap()];
    let config = tls::client_config(&key, chain, Accept::SignedBy(authority), protocol).unwrap();
    endpoint.connect_with(config, member, "knot").unwrap().await
}

/// Returns the level of each flag that an observer shows.
pub(super) fn levels(observer: &Observer) -> BTreeMap<String, u64> {
    let flags = observer.all::<Flag>().list();
    flags.iter().map(|flag| (flag.natural_key().unwrap().to_owned(), flag.level)).collect()
}

pub(super) fn expected(levels: &[(&str, u64)]) -> BTreeMap<String, u64> {
    levels.iter().map(|(key, level)| ((*key).to_owned(), *level)).collect()
}

pub(super) async fn shows(observer: &Observer, wanted: &[(&str, u64)]) {
    let shown = eventually(|| levels(observer) == expected(wanted)).await;
    assert!(shown, "{:?}, {}", levels(observer), observer.status());
}

pub(super) async fn eventually(holds: impl Fn() -> bool) -> bool {
    let polls = async {
        while !holds() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, polls).await.is_ok()
}

pub(super) async fn reaches(observer: &Observer, wanted: impl Fn(&Status) -> bool) -> Status {
    let mut status = observer.watch_status();
    let reached = timeout(PATIENCE, status.wait_for(wanted)).await;
    reached.unwrap_or_else(|_| panic!("still {}", observer.status())).unwrap().clone()
}

/// Returns the updates that a watch has ready, each as key and level; a deletion has no level.
pub(super) async fn drain(updates: &mut Updates<Flag>) -> Vec<(String, Option<u64>)> {
    let mut all = Vec::new();
    while let Ok(update) = timeout(Duration::from_millis(1), updates.next()).await {
        let (Update::Changed(flag) | Update::Deleted(flag)) = &update;
        let level = matches!(update, Update::Changed(_)).then_some(flag.level);
        all.push((flag.natural_key().unwrap().to_owned(), level));
    }
    all.sort();
    all
}
