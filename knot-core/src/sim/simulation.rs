//! Simulated servers with their clocks, disks and links.

mod events;
mod faults;
mod observers;
mod requests;
mod settle;
mod versions;
mod watcher;

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};
use watcher::Watcher;

use super::{
    Failure, Indexed,
    disk::Disk,
    invariants::Loaded,
    live::LiveOracle,
    network::{InFlight, Links, Network, Pair, Traffic},
    observer::Observer,
    oracle::{Holdings, Oracle, Part, RequestNumber, RequestedEdit},
    tally::Answer,
    workload::Check,
};
use crate::{
    doc::LayerPolicy,
    id::{ChangeHash, DocId, ServerId},
    replica::{Core, CoreInput as Input, EditError, Replica},
    schema::Schema,
    store::memory::MemoryStore,
    sync::Message,
};

/// How often a replica receives the current time, as from its service.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a server probes another one. Each probe carries the server's root.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The wall-clock time at the start of a simulation, in milliseconds.
const BEGIN: i64 = 1_800_000_000_000;

/// The outcome of a request to a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// There is no reply: the server has not processed the request yet, or has crashed.
    Waiting,
    /// The server has acknowledged the request, which is durable there.
    Done,
    /// The request failed with this error.
    Failed(String),
}

/// A request to a server; [`Simulation::outcome`] returns its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId(RequestNumber);

/// A copy of a server's disk.
#[derive(Clone, Debug)]
pub struct Backup {
    image: MemoryStore,
    holdings: Holdings,
}

type Replies = Arc<Mutex<Vec<(RequestNumber, Result<Vec<ChangeHash>, EditError>)>>>;
/// Replies to requests to wait until other servers hold an edit.
type DurableReplies = Arc<Mutex<Vec<(RequestNumber, Result<(), String>)>>>;
/// What edits write, once the servers process them.
type Edits = Arc<Mutex<Vec<(RequestNumber, RequestedEdit)>>>;
/// The second action of a request, and the number of servers and the time for which the request waits.
type Fallback = (Option<Box<super::Action>>, Option<(usize, Duration)>);

enum Event {
    Tick { at: usize, incarnation: u64 },
    Wake { at: usize, incarnation: u64 },
    Step { at: usize, incarnation: u64 },
    Probe { at: usize, incarnation: u64 },
    Answer { at: usize, to: usize },
    Observe(usize),
    Connect(Pair),
    LearnUp { at: usize, peer: usize, epoch: u64 },
    LearnDown { at: usize, peer: usize, epoch: u64 },
    Arrive(InFlight),
}

struct Server {
    id: ServerId,
    schema: Arc<Schema>,
    disk: Disk,
    core: Option<Core>,
    /// Watches the core while it runs.
    watcher: Option<Watcher>,
    /// Rises with each start and crash. Events planned for an earlier incarnation are ignored.
    incarnation: u64,
    began: Duration,
    /// The error of the wall clock, in milliseconds.
    skew: i64,
    inbox: VecDeque<Input>,
    stepping: bool,
    /// When the server next receives the time, in addition to its ticks.
    wake: Option<Duration>,
    /// Published records that the server has not acknowledged yet.
    publishing: BTreeMap<RequestNumber, (DocId, Option<bytes::Bytes>)>,
    deleting: BTreeMap<RequestNumber, DocId>,
    fallbacks: BTreeMap<RequestNumber, Fallback>,
    batches: BTreeMap<RequestNumber, Vec<Part>>,
    /// Edits to be held by a number of servers, each within a time limit.
    durable: BTreeMap<RequestNumber, (DocId, usize, Duration)>,
}

/// Servers with virtual clocks, disks and links. Everything that happens follows from a seed.
pub struct Simulation {
    /// Whether any clock has ever been wrong.
    had_wrong_clock: bool,
    /// Whether any disk has ever been replaced by a copy.
    had_restore: bool,
    /// The earlier and the later version of the types, if servers switch between two.
    versions: Option<[Arc<Schema>; 2]>,
    observers: Vec<Observer>,
    rng: StdRng,
    now: Duration,
    events: BTreeMap<(Duration, u64), Event>,
    planned: u64,
    servers: Vec<Server>,
    layering: LayerPolicy,
    links: Links,
    oracle: Oracle,
    live: LiveOracle,
    replies: Replies,
    durable_replies: DurableReplies,
    edits: Edits,
    outcomes: BTreeMap<RequestNumber, Outcome>,
    /// Unlike an outcome, an answer does not depend on a wait for other servers.
    answers: BTreeMap<RequestNumber, Answer>,
    last_request: RequestNumber,
    violators: Vec<(usize, usize, String)>,
    /// Checks a server's replica after each of its steps.
    always: Check,
    indexed: Vec<Indexed>,
    loaded: Loaded,
    /// The number of linked peers up to which servers send updates to each of them.
    direct: Option<usize>,
}

impl std::fmt::Debug for Simulation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Simulation").field("now", &self.now).finish_non_exhaustive()
    }
}

impl Simulation {
    /// Returns a simulation of running servers that are all linked to each other.
    ///
    /// # Errors
    /// Fails if a server cannot be started.
    pub fn new(
        seed: u64,
        servers: usize,
        schema: Schema,
        network: Network,
    ) -> Result<Self, Failure> {
        Self::with_layering(seed, servers, schema, network, LayerPolicy::default())
    }

    /// Returns a simulation whose documents have layers of this size. Small layers give documents
    /// many of them.
    ///
    /// # Errors
    /// Fails if a server cannot be started.
    pub fn with_layering(
        seed: u64,
        servers: usize,
        schema: Schema,
        network: Network,
        layering: LayerPolicy,
    ) -> Result<Self, Failure> {
        let mut simulation = Self {
            oracle: Oracle::new(schema.clone(), servers),
            live: LiveOracle::default(),
            rng: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            events: BTreeMap::new(),
            planned: 0,
            had_wrong_clock: false,
            had_restore: false,
            versions: None,
            observers: Vec::new(),
            servers: Vec::new(),
            layering,
            links: Links::new(network),
            replies: Arc::default(),
            durable_replies: Arc::default(),
            edits: Arc::default(),
            outcomes: BTreeMap::new(),
            answers: BTreeMap::new(),
            last_request: 0,
            violators: Vec::new(),
            always: Arc::new(|_| Ok(())),
            indexed: Vec::new(),
            loaded: Loaded::default(),
            direct: None,
        };
        let schema = Arc::new(schema);
        for at in 0..servers {
            let id = ServerId(uuid::Builder::from_random_bytes(simulation.random()).into_uuid());
            simulation.servers.push(Server {
                id,
                schema: Arc::clone(&schema),
                disk: Disk::default(),
                core: None,
                watcher: None,
                incarnation: 0,
                began: Duration::ZERO,
                skew: 0,
                inbox: VecDeque::new(),
                stepping: false,
                wake: None,
                publishing: BTreeMap::new(),
                deleting: BTreeMap::new(),
                fallbacks: BTreeMap::new(),
                batches: BTreeMap::new(),
                durable: BTreeMap::new(),
            });
            simulation.start(at)?;
        }
        Ok(simulation)
    }

    /// Sets the number of linked peers up to which servers send updates to each of them. With more,
    /// updates spread along a tree.
    pub fn set_direct(&mut self, peers: usize) {
        self.direct = Some(peers);
        self.servers.iter_mut().filter_map(|server| server.core.as_mut()).for_each(|core| {
            core.set_direct(peers);
        });
    }

    /// Returns the number of servers.
    pub fn len(&self) -> usize {
        self.servers.len()
    }

    /// Returns whether there are no servers.
    pub fn is_empty(&self) -> bool {
        self.servers.is_empty()
    }

    /// Returns the virtual time since the start.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Returns the id of a server.
    pub fn id(&self, at: usize) -> Option<ServerId> {
        self.servers.get(at).map(|server| server.id)
    }

    /// Returns a read-only handle to a running server's replica. To write, use [`Simulation::ask`].
    pub fn replica(&self, at: usize) -> Option<Replica> {
        Some(self.servers.get(at)?.watcher.as_ref()?.replica().clone())
    }

    /// Sets a check that each server's replica must pass after every step.
    pub fn always(&mut self, invariant: fn(&Replica) -> Result<(), String>) {
        self.set_always(Arc::new(invariant));
    }

    pub(super) fn set_always(&mut self, invariant: Check) {
        self.always = invariant;
    }

    /// Lets each server keep an index of a type, and compares it with a scan after every step that
    /// has changed anything.
    pub fn check_index(&mut self, indexed: Indexed) {
        self.indexed.push(indexed);
        let watchers = self.servers.iter_mut().filter_map(|server| server.watcher.as_mut());
        watchers.for_each(|watcher| watcher.add_index(indexed));
    }

    /// Returns statistics of the messages sent so far.
    pub fn traffic(&self) -> &Traffic {
        &self.links.traffic
    }

    /// Returns the protocol violations that servers have detected: (detecting server, violating
    /// server, reason).
    pub fn violators(&self) -> &[(usize, usize, String)] {
        &self.violators
    }

    /// Returns whether two servers are running and hold exactly the same.
    pub fn are_equal(&self, a: usize, b: usize) -> bool {
        let root = |at: usize| Some(self.servers.get(at)?.core.as_ref()?.root());
        root(a).is_some() && root(a) == root(b)
    }

    /// Delivers a message to a server as if a peer had sent it.
    pub fn inject(&mut self, from: usize, to: usize, message: Message) {
        if let Some(from) = self.id(from) {
            self.enqueue(to, Input::Message(from, message));
        }
    }

    /// Runs the simulation for this long.
    ///
    /// # Errors
    /// Fails if something that must always hold was violated.
    pub fn run(&mut self, time: Duration) -> Result<(), Failure> {
        let until = self.now + time;
        while let Some(entry) = self.events.first_entry() {
            if entry.key().0 > until {
                break;
            }
            let ((at, _), event) = entry.remove_entry();
            self.now = self.now.max(at);
            self.handle_event(event).map_err(|failure| failure.at(self.now))?;
        }
        self.now = until;
        Ok(())
    }

    /// Advances the clock without running anything, as if all machines were suspended.
    pub fn advance(&mut self, time: Duration) {
        self.now += time;
    }

    /// Sets the error of a server's wall clock, in milliseconds.
    pub fn set_clock(&mut self, at: usize, skew: i64) {
        if let Some(server) = self.servers.get_mut(at) {
            server.skew = skew;
            self.had_wrong_clock |= skew != 0;
        }
    }

    fn plan(&mut self, after: Duration, event: Event) {
        self.planned += 1;
        self.events.insert((self.now + after, self.planned), event);
    }

    fn up_to(&mut self, time: Duration) -> Duration {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.rng.random_range(0..=micros))
    }

    fn wall(&self, at: usize) -> i64 {
        let skew = self.servers.get(at).map_or(0, |server| server.skew);
        let since = i64::try_from(self.now.as_millis()).unwrap_or(i64::MAX);
        BEGIN.saturating_add(since).saturating_add(skew)
    }

    fn random<const N: usize>(&mut self) -> [u8; N] {
        let mut bytes = [0; N];
        self.rng.fill_bytes(&mut bytes);
        bytes
    }
}

fn take<T>(list: &Mutex<Vec<T>>) -> Vec<T> {
    mem::take(&mut list.lock())
}
