//! The task that runs the membership protocol (SWIM): it passes datagrams between the protocol and
//! the links, and verifies that a peer is unreachable after its link is lost.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    links::PeerLinks,
    peer::{self, Open},
};
use crate::{
    id::ServerId,
    membership::{self, Input, Membership, Output},
    replica::Replica,
};

/// How long to wait after a link is lost, before the peer is declared down. In this time, the link
/// can be restored, or another server can report that it reaches the peer.
const RECHECK_TIMEOUT: Duration = Duration::from_millis(400);
/// Time limit for the check that another server requests. It is shorter, so that the reply arrives
/// in time.
const CHECK_TIMEOUT: Duration = Duration::from_millis(250);
/// Maximum number of queued events. When the queue is full, further datagrams are dropped.
const EVENT_QUEUE_CAPACITY: usize = 1_024;

pub(super) enum Event {
    Linked {
        peer: ServerId,
        run: u64,
    },
    Lost {
        peer: ServerId,
        run: u64,
        stops: bool,
    },
    Members(BTreeSet<ServerId>),
    Packet {
        from: ServerId,
        packet: Bytes,
    },
    /// Asks for the linked run of each peer.
    #[cfg(feature = "sim")]
    Runs(tokio::sync::oneshot::Sender<std::collections::BTreeMap<ServerId, u64>>),
}

/// Handle to the membership task; clones share it.
#[derive(Clone, Debug)]
pub(super) struct Swim(mpsc::Sender<Event>);

impl Swim {
    /// Creates a handle, and the queue that [`run`] reads.
    pub(super) fn new() -> (Self, mpsc::Receiver<Event>) {
        let (sender, events) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        (Self(sender), events)
    }

    /// Reports a new link to this run of a peer.
    pub(super) async fn linked(&self, peer: ServerId, run: u64) {
        self.0.send(Event::Linked { peer, run }).await.ok();
    }

    /// Reports that the link to this run of a peer is lost. `stops` says whether the peer announced
    /// its shutdown.
    pub(super) async fn lost(&self, peer: ServerId, run: u64, stops: bool) {
        self.0.send(Event::Lost { peer, run, stops }).await.ok();
    }

    /// Sets the other members of the cluster.
    pub(super) async fn set_members(&self, servers: BTreeSet<ServerId>) {
        self.0.send(Event::Members(servers)).await.ok();
    }

    /// Returns the linked run of each peer, as the protocol knows it.
    #[cfg(feature = "sim")]
    pub(super) async fn runs(&self) -> std::collections::BTreeMap<ServerId, u64> {
        let (reply, runs) = tokio::sync::oneshot::channel();
        self.0.send(Event::Runs(reply)).await.ok();
        runs.await.unwrap_or_default()
    }

    /// Passes on a packet from a peer. Drops it if the queue is full.
    pub(super) fn offer(&self, from: ServerId, packet: Bytes) {
        self.0.try_send(Event::Packet { from, packet }).ok();
    }
}

/// The parts of the network that the membership task uses.
pub(super) struct SwimTask {
    pub(super) me: ServerId,
    /// Number of this server's run.
    pub(super) run: u64,
    pub(super) seed: u64,
    pub(super) replica: Replica,
    pub(super) links: PeerLinks,
    pub(super) stop: CancellationToken,
}

/// Runs the membership protocol until the network stops.
pub(super) async fn run(task: SwimTask, mut events: mpsc::Receiver<Event>) {
    let mut rng = StdRng::seed_from_u64(task.seed);
    let mut seed = [0; 32];
    rng.fill_bytes(&mut seed);
    let mut membership = Membership::new(task.me, task.run, seed);
    let began = Instant::now();
    let mut rechecks = JoinSet::new();
    loop {
        let deadline = membership.deadline().map(|at| began + at);
        let due = async {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let outputs = tokio::select! {
            biased;
            () = task.stop.cancelled() => return,
            () = due => membership.handle(began.elapsed(), Input::Due),
            Some(Some(input)) = next_recheck(&mut rechecks) => {
                membership.handle(began.elapsed(), input)
            }
            event = events.recv() => match event {
                Some(event) => {
                    handle_event(&task, &mut membership, &mut rechecks, began.elapsed(), event)
                }
                None => return,
            }
        };
        outputs.into_iter().for_each(|output| apply(&task, output));
    }
}

fn handle_event(
    task: &SwimTask,
    membership: &mut Membership,
    rechecks: &mut JoinSet<Option<Input>>,
    now: Duration,
    event: Event,
) -> Vec<Output> {
    let input = match event {
        Event::Packet { from, packet } => {
            return membership.receive(now, from, &packet).unwrap_or_else(|error| {
                tracing::debug!(peer = %from, %error, "invalid SWIM packet dropped");
                Vec::new()
            });
        }
        #[cfg(feature = "sim")]
        Event::Runs(reply) => {
            reply.send(membership.linked().clone()).ok();
            return Vec::new();
        }
        Event::Linked { peer, run } => Input::Linked { peer, run },
        Event::Members(servers) => Input::Members(servers),
        // The link is already restored, and [`Event::Linked`] reports that.
        Event::Lost { peer, .. } if task.links.connection(peer).is_some() => return Vec::new(),
        Event::Lost { peer, run, stops } => {
            let mut outputs = membership.handle(now, Input::Lost(peer));
            if stops {
                outputs.extend(membership.handle(now, Input::Unreachable { peer, run }));
            } else {
                let random = task.seed.wrapping_add(u64::from(now.subsec_nanos()));
                rechecks.spawn(recheck(task.links.clone(), peer, run, random));
            }
            return outputs;
        }
    };
    membership.handle(now, input)
}

/// Waits for the next recheck to end. Never returns if there is none.
async fn next_recheck(rechecks: &mut JoinSet<Option<Input>>) -> Option<Option<Input>> {
    match rechecks.join_next().await {
        Some(ended) => Some(ended.ok().flatten()),
        None => std::future::pending().await,
    }
}

fn apply(task: &SwimTask, output: Output) {
    match output {
        Output::Send(to, packet) => {
            let Some(connection) = task.links.connection(to) else { return };
            let datagram = membership::encode(task.replica.root().into(), &packet);
            if let Err(error) = connection.send_datagram(datagram) {
                tracing::debug!(peer = %to, %error, "failed to send a datagram");
            }
        }
        Output::Up(server) => {
            tracing::info!(%server, "server is reachable");
            task.links.set_up(server, true);
        }
        Output::Down(server) => {
            tracing::info!(%server, "server is unreachable");
            task.links.set_up(server, false);
        }
    }
}

/// Checks whether a peer is reachable after its link was lost. The dialling task tries to reconnect
/// at the same time.
async fn recheck(links: PeerLinks, peer: ServerId, run: u64, random: u64) -> Option<Input> {
    let linked = links.wait_for(peer, true);
    let reached_by_another = async {
        if !reached_from_another(&links, peer, random).await {
            std::future::pending::<()>().await;
        }
    };
    let found = async {
        tokio::select! {
            biased;
            () = linked => (),
            () = reached_by_another => (),
        }
    };
    timeout(RECHECK_TIMEOUT, found).await.is_err().then_some(Input::Unreachable { peer, run })
}

/// Asks a random other server whether it can reach a peer.
async fn reached_from_another(links: &PeerLinks, peer: ServerId, random: u64) -> bool {
    let others = links.others(peer);
    let count = u64::try_from(others.len().max(1)).unwrap_or(u64::MAX);
    let chosen = usize::try_from(random % count).unwrap_or_default();
    let Some(other) = others.get(chosen) else { return false };
    peer::query(&other.connection, &Open::Reach { server: peer }).await.unwrap_or(false)
}

/// Returns whether a server responds over its link.
pub(super) async fn reaches(links: &PeerLinks, server: ServerId) -> bool {
    let Some(connection) = links.connection(server) else { return false };
    peer::responds(&connection, CHECK_TIMEOUT).await
}
