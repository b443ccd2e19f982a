//! Serves observers: read-only replicas of chosen kinds, which are not members.
//!
//! An observer that falls out of the queue of changes is disconnected, and compares its items again.

mod feed;
mod grant;
mod refusal;
mod session;
mod ticket;

use std::sync::{Arc, OnceLock};

use feed::Feed;
pub use grant::{GrantError, ObserverGrant};
use knot_protocol::net::families::canonical;
use quinn::Connection;
pub(crate) use refusal::Refusal;
use session::{Condition, Session};
pub use ticket::{ObserverTicket, ParseObserverTicketError};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use super::{keys::KeyFingerprint, scheduler::Scheduler};
use crate::{id::Id, replica::Replica};

/// ALPN protocol name of an observer's connection.
pub(crate) const ALPN: &[u8] = b"knot-observer/1";

/// Maximum number of observers that one server serves. Others go to another member.
pub const MAX_OBSERVERS: usize = 1_024;

/// The observers of this server; clones share them.
#[derive(Clone)]
pub(super) struct Observers {
    replica: Replica,
    scheduler: Scheduler,
    stop: CancellationToken,
    places: Arc<Semaphore>,
    condition: watch::Sender<Condition>,
    /// Created for the first observer.
    feed: Arc<OnceLock<Feed>>,
}

impl Observers {
    pub(super) fn new(replica: Replica, scheduler: Scheduler, stop: CancellationToken) -> Self {
        let places = Arc::new(Semaphore::new(MAX_OBSERVERS));
        let condition = watch::Sender::new(Ok(None));
        Self { replica, scheduler, stop, places, condition, feed: Arc::default() }
    }

    /// Returns the number of connected observers.
    pub(super) fn connected(&self) -> usize {
        MAX_OBSERVERS - self.places.available_permits()
    }

    /// Sets the condition for current and later sessions.
    pub(super) fn set_condition(&self, condition: Condition) {
        self.condition.send_if_modified(|known| std::mem::replace(known, condition) != *known);
    }

    /// Serves an observer until its connection ends or it loses its right.
    pub(super) async fn serve(
        &self,
        connection: &Connection,
        grant: Id<ObserverGrant>,
        key: KeyFingerprint,
    ) {
        let Err(refusal) = self.run(connection, grant, key).await;
        tracing::debug!(from = %canonical(connection.remote_address()), %grant, %refusal, "observer left");
        refusal.close(connection);
    }

    async fn run(
        &self,
        connection: &Connection,
        grant: Id<ObserverGrant>,
        key: KeyFingerprint,
    ) -> Result<!, Refusal> {
        let Self { replica, scheduler, stop, .. } = self;
        let _place = self.places.try_acquire().map_err(|_| {
            Refusal::Unavailable(format!("the member already serves {MAX_OBSERVERS} observers"))
        })?;
        let mut condition = self.condition.subscribe();
        condition.borrow().clone()?;
        let feed = self.feed.get_or_init(|| Feed::start(replica, scheduler, stop.clone()));
        let (changes, mut grants) = (feed.changes.subscribe(), feed.grants.subscribe());
        let (session, access) =
            Session::accept(replica, condition.clone(), connection, grant, key).await?;
        feed.patch(&access.kinds);
        let _subscribed = session.needs_sums.then(|| feed.old_observers.subscribe());
        let withdrawn = async {
            loop {
                access.check(replica)?;
                condition.borrow_and_update().clone()?;
                let changed = tokio::select! {
                    biased;
                    changed = grants.changed() => changed,
                    changed = condition.changed() => changed,
                };
                changed.map_err(|_| Refusal::broken())?;
            }
        };
        tokio::select! {
            biased;
            ended = withdrawn => ended,
            // Returns when the connection ends, or when the observer opens a second stream.
            _ = connection.accept_bi() => Err(Refusal::broken()),
            ended = session.run(changes) => ended,
        }
    }
}
