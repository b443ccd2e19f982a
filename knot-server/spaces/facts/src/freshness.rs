//! Tracks whether this server's database may be stale.
//!
//! After a restore from a backup or a machine snapshot, engines have run generations that the
//! database does not know, and the database holds desired states that users have changed since. A
//! server that detects this waits until it has caught up with a peer once, or until an operator
//! confirms that there is no peer.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Once},
    time::Duration,
};

use knot_core::{
    file,
    id::Id,
    model::{Server, Space},
    net::{CatchUpError, Net},
    replica::{Doc, Replica},
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::disk::blocking;

/// Name of the marker file that a restore leaves in the data directory.
const RESTORED_MARKER: &str = "restored";
/// Name of the marker file that a rebuild leaves if no peer can supply what was lost.
const INCOMPLETE_MARKER: &str = "incomplete";
/// Name of the marker file that stays after a restore until all spaces are compared with the engines.
const UNSURVEYED_MARKER: &str = "unsurveyed";

const MARKERS: [(&str, Freshness); 2] =
    [(RESTORED_MARKER, Freshness::Restored), (INCOMPLETE_MARKER, Freshness::Incomplete)];
/// How long to wait to catch up with one peer before trying the next.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait before trying the peers again, if no link changes.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long after its start a server may wait for a peer before it starts spaces and admits users.
/// While the server was down, a space may have moved, or a user may have left. If no peer responds in
/// time, the server continues anyway.
const STARTUP_GRACE: Duration = Duration::from_secs(5);

/// How up to date the database is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The database was restored: the server acts on no engine.
    Restored,
    /// The database was rebuilt with losses, and there is no peer. The server acts on no engine, but
    /// admits users.
    Incomplete,
    /// The server has not caught up with a peer since this process started. It acts on what it
    /// knows, and waits if an engine knows more.
    Unchecked,
    /// The server has caught up with a peer since then, or an operator confirmed that there is
    /// none.
    Current,
}

impl Freshness {
    /// Returns whether the server may act on its engines.
    pub fn may_act(self) -> bool {
        matches!(self, Self::Unchecked | Self::Current)
    }
}

/// The spaces that a restored server has not compared with its engines yet.
#[derive(Debug, PartialEq, Eq)]
pub enum Unsurveyed {
    /// All spaces.
    All,
    /// Only these spaces.
    Only(BTreeSet<Id<Space>>),
}

/// The [`Freshness`] of a server's database; clones share it.
#[derive(Clone, Debug)]
pub struct DataFreshness {
    freshness: Arc<watch::Sender<Freshness>>,
    /// What this server has not compared with its engines yet.
    pub unsurveyed: Arc<watch::Sender<Unsurveyed>>,
    directory: PathBuf,
    started: Instant,
}

impl DataFreshness {
    /// Reads the freshness of the database in a data directory.
    pub fn new(directory: &Path) -> Self {
        let marked = MARKERS.into_iter().find(|(name, _)| directory.join(name).exists());
        let freshness =
            watch::Sender::new(marked.map_or(Freshness::Unchecked, |(_, marked)| marked));
        Self {
            freshness: Arc::new(freshness),
            unsurveyed: Arc::new(watch::Sender::new(
                match directory.join(UNSURVEYED_MARKER).exists() {
                    true => Unsurveyed::All,
                    false => Unsurveyed::Only(BTreeSet::new()),
                },
            )),
            directory: directory.to_owned(),
            started: Instant::now(),
        }
    }

    /// Returns the current freshness.
    pub fn now(&self) -> Freshness {
        *self.freshness.borrow()
    }

    /// Marks the database as current: it has caught up with a peer, or an operator confirmed that there is no
    /// peer.
    ///
    /// # Errors
    /// The marker file cannot be removed. The database still counts as current until the server
    /// stops.
    pub fn confirm(&self) -> io::Result<()> {
        self.freshness.send_replace(Freshness::Current);
        let remove = |name: &str| blocking(|| file::remove(&self.directory.join(name)));
        MARKERS.into_iter().try_for_each(|(name, _)| remove(name))
    }

    /// Marks the database as [`Freshness::Incomplete`], unless it already counts as restored.
    ///
    /// # Errors
    /// The marker file cannot be written.
    pub fn mark_incomplete(&self) -> io::Result<()> {
        if self.now() != Freshness::Restored {
            self.freshness.send_replace(Freshness::Incomplete);
        }
        blocking(|| file::replace(&self.directory.join(INCOMPLETE_MARKER), &[]))
    }

    /// Returns the freshness for one space. It stays restored until the server knows whether its
    /// engine still has the space's files: a start would create empty ones.
    pub fn of(&self, space: Id<Space>) -> Freshness {
        let now = self.now();
        match &*self.unsurveyed.borrow() {
            Unsurveyed::Only(spaces) if !spaces.contains(&space) => now,
            _ if now.may_act() => Freshness::Restored,
            _ => now,
        }
    }

    /// Sets the spaces that are not compared with their engines yet.
    pub fn set_unsurveyed(&self, spaces: BTreeSet<Id<Space>>) {
        if spaces.is_empty()
            && let Err(error) = blocking(|| file::remove(&self.directory.join(UNSURVEYED_MARKER)))
        {
            tracing::warn!(%error, "marker not removed: the next run compares all spaces again");
        }
        let spaces = Unsurveyed::Only(spaces);
        if *self.unsurveyed.borrow() != spaces {
            self.unsurveyed.send_replace(spaces);
            // This wakes the workers.
            self.freshness.send_modify(|_| ());
        }
    }

    /// Follows the changes of the freshness.
    pub fn watch(&self) -> watch::Receiver<Freshness> {
        self.freshness.subscribe()
    }

    /// Returns whether [`Self::wait_for_peer`] has something to wait for.
    pub fn awaits_peer(&self, replica: &Replica) -> bool {
        self.awaits_peer_within(replica, STARTUP_GRACE)
    }

    fn awaits_peer_within(&self, replica: &Replica, limit: Duration) -> bool {
        Instant::now() < self.started + limit && !self.is_certain(replica)
    }

    /// Returns whether this server has caught up with a peer since its start, or has none.
    pub fn is_certain(&self, replica: &Replica) -> bool {
        let me = Id::from_uuid(replica.me().0);
        let is_peer = |server: &Doc<Server>| server.id() != me && server.key.is_some();
        self.now() == Freshness::Current || !replica.list::<Server>().iter().any(is_peer)
    }

    /// Waits until [`Self::is_certain`] holds.
    pub async fn until_certain(&self, replica: &Replica) {
        let mut freshness = self.watch();
        while !self.is_certain(replica) {
            // The last peer may also be removed.
            tokio::time::timeout(RETRY_INTERVAL, freshness.changed()).await.ok();
        }
    }

    /// Waits until the database is current. Returns at once if this server has no peers, and at the
    /// latest five seconds after the server's start.
    pub async fn wait_for_peer(&self, replica: &Replica) {
        self.wait_for_peer_within(replica, STARTUP_GRACE).await;
    }

    /// Like [`Self::wait_for_peer`], until `limit` after the server's start.
    pub async fn wait_for_peer_within(&self, replica: &Replica, limit: Duration) {
        if self.awaits_peer_within(replica, limit) {
            let mut freshness = self.watch();
            let current = freshness.wait_for(|freshness| *freshness == Freshness::Current);
            tokio::time::timeout_at(self.started + limit, current).await.ok();
        }
    }

    /// Marks the database as current once this server has caught up with a peer.
    pub async fn follow_peers(self, net: Net, stop: CancellationToken) {
        let warning = Once::new();
        let mut links = net.links().watch();
        while self.now() != Freshness::Current {
            let reach = links.borrow_and_update().clone();
            let linked = reach.into_iter().filter(|(_, reach)| reach.linked).map(|(peer, _)| peer);
            for peer in linked {
                let caught_up = net.catch_up(peer, CATCH_UP_TIMEOUT);
                match stop.run_until_cancelled(caught_up).await {
                    None => return,
                    Some(Err(error @ CatchUpError::Restored)) => {
                        warning
                            .call_once(|| tracing::warn!(%peer, %error, "data is not current yet"));
                    }
                    Some(Err(_)) => {}
                    Some(Ok(())) => {
                        if let Err(error) = self.confirm() {
                            tracing::warn!(
                                %error,
                                directory = %self.directory.display(),
                                "restore marker not removed: delete the file"
                            );
                        }
                        return;
                    }
                }
            }
            tokio::select! {
                () = stop.cancelled() => return,
                _ = links.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL) => {}
            }
        }
    }
}

/// Marks a data directory as restored. Its server acts on no engine until it has caught up with a
/// peer, or an operator confirms that there is none. It then recovers the spaces that its engines
/// no longer have.
///
/// # Errors
/// The marker file cannot be written.
pub fn mark_restored(directory: &Path) -> io::Result<()> {
    file::replace(&directory.join(UNSURVEYED_MARKER), &[])?;
    file::replace(&directory.join(RESTORED_MARKER), &[])
}
