//! Serves observers: read-only replicas of chosen kinds, which are not members.
//!
//! An observer that falls out of the queue of changes is disconnected, and compares its items again.

mod condition;
mod feed;
mod grant;
mod refusal;
mod session;
mod ticket;

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
    time::Duration,
};

use condition::Condition;
use feed::Feed;
pub use grant::{GrantError, ObserverGrant};
use knot_protocol::net::families::canonical;
use quinn::Connection;
pub(crate) use refusal::Refusal;
use session::Session;
pub use ticket::{ObserverTicket, ParseObserverTicketError};
use tokio::{
    sync::{Semaphore, watch},
    time::sleep,
};

use super::{keys::KeyFingerprint, shared::Shared};
use crate::id::Id;

/// ALPN protocol name of an observer's connection.
pub(crate) const ALPN: &[u8] = b"knot-observer/1";

/// Maximum number of observers that one server serves. Others go to another member.
pub const MAX_OBSERVERS: usize = 1_024;
/// How often to check the server's status. Some of its parts change with time alone.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);

/// The observers of this server; clones share them.
#[derive(Clone)]
pub(super) struct Observers {
    places: Arc<Semaphore>,
    condition: watch::Sender<Condition>,
    /// Created for the first observer.
    feed: Arc<OnceLock<Feed>>,
}

impl Observers {
    pub(super) fn new() -> Self {
        let places = Arc::new(Semaphore::new(MAX_OBSERVERS));
        Self { places, condition: watch::Sender::new(Ok(None)), feed: Arc::default() }
    }

    /// Returns the number of connected observers.
    pub(super) fn connected(&self) -> usize {
        MAX_OBSERVERS - self.places.available_permits()
    }
}

/// Tells the sessions of each change of the server's condition.
pub(super) async fn follow_status(shared: Shared) {
    loop {
        sleep(STATUS_INTERVAL).await;
        if shared.observers.connected() > 0 {
            check_status(&shared);
        }
    }
}

fn check_status(shared: &Shared) {
    shared.observers.condition.send_if_modified(|known| {
        let before = std::mem::replace(known, condition::of(shared));
        before != *known
    });
}

/// Serves an observer until its connection ends or it loses its right.
pub(super) async fn serve(
    shared: &Shared,
    connection: &Connection,
    grant: Id<ObserverGrant>,
    key: KeyFingerprint,
) {
    let Err(refusal) = run(shared, connection, grant, key).await;
    tracing::debug!(from = %canonical(connection.remote_address()), %grant, %refusal, "observer left");
    refusal.close(connection);
}

async fn run(
    shared: &Shared,
    connection: &Connection,
    grant: Id<ObserverGrant>,
    key: KeyFingerprint,
) -> Result<Infallible, Refusal> {
    let Shared { replica, observers, scheduler, stop, .. } = shared;
    let _place = observers.places.try_acquire().map_err(|_| {
        Refusal::Unavailable(format!("the member already serves {MAX_OBSERVERS} observers"))
    })?;
    check_status(shared);
    let mut condition = observers.condition.subscribe();
    condition.borrow().clone()?;
    let feed = observers.feed.get_or_init(|| Feed::start(replica, scheduler, stop.clone()));
    let (changes, mut grants) = (feed.changes.subscribe(), feed.grants.subscribe());
    let (session, access) =
        Session::accept(replica, condition.clone(), connection, grant, key).await?;
    if session.takes_patches {
        feed.patch(&access.kinds);
    }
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
