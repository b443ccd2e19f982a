//! Serves observers: read-only replicas of chosen kinds, which are not members.
//!
//! All observers of a server read one queue of changed subjects, each at its own position. An
//! observer that falls out of the queue is disconnected, and compares its items again.

mod grant;
mod refusal;
mod session;
mod ticket;

use std::{
    convert::Infallible,
    sync::{Arc, OnceLock},
};

pub use grant::{GrantError, ObserverGrant};
use knot_protocol::net::families::canonical;
use quinn::Connection;
pub(crate) use refusal::Refusal;
use session::Session;
pub use ticket::{ObserverTicket, ParseObserverTicketError};
use tokio::{
    sync::{Semaphore, broadcast, watch},
    task::coop::consume_budget,
};
use tokio_util::sync::CancellationToken;

use super::{keys::KeyFingerprint, scheduler::Scheduler};
use crate::{
    id::Id,
    replica::{Changed, Replica},
    schema::Entity as _,
};

/// ALPN protocol name of an observer's connection.
pub(crate) const ALPN: &[u8] = b"knot-observer/1";

/// Maximum number of observers that one server serves. Others go to another member.
pub const MAX_OBSERVERS: usize = 1_024;
/// Number of changes by which an observer may fall behind.
const QUEUE_LEN: usize = 16_384;

/// The observers of this server; clones share them.
#[derive(Clone)]
pub(super) struct Observers {
    replica: Replica,
    removed: watch::Receiver<bool>,
    scheduler: Scheduler,
    stop: CancellationToken,
    places: Arc<Semaphore>,
    /// Created for the first observer.
    feed: Arc<OnceLock<Feed>>,
}

#[derive(Clone)]
struct Feed {
    changes: broadcast::Sender<Changed>,
    /// Signals each change of a grant, also to sessions that wait for their observer.
    grants: watch::Sender<()>,
}

impl Observers {
    pub(super) fn new(
        replica: Replica,
        removed: watch::Receiver<bool>,
        scheduler: Scheduler,
        stop: CancellationToken,
    ) -> Self {
        let places = Arc::new(Semaphore::new(MAX_OBSERVERS));
        Self { replica, removed, scheduler, stop, places, feed: Arc::default() }
    }

    /// Returns the number of connected observers.
    pub(super) fn connected(&self) -> usize {
        MAX_OBSERVERS - self.places.available_permits()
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
    ) -> Result<Infallible, Refusal> {
        let _place = self.places.try_acquire().map_err(|_| {
            Refusal::Unavailable(format!("the member already serves {MAX_OBSERVERS} observers"))
        })?;
        if self.replica.is_rebuilding() {
            return Err(Refusal::Unavailable("the member is still catching up".to_owned()));
        }
        if self.replica.is_restored() {
            let reason = "the member was restored from a backup, and has not caught up yet";
            return Err(Refusal::Unavailable(reason.to_owned()));
        }
        let feed = self.feed.get_or_init(|| self.start_feed());
        let (changes, mut grants) = (feed.changes.subscribe(), feed.grants.subscribe());
        let (session, access) = Session::accept(&self.replica, connection, grant, key).await?;
        let withdrawn = async {
            loop {
                access.check(&self.replica)?;
                grants.changed().await.map_err(|_| Refusal::broken())?;
            }
        };
        let mut removed = self.removed.clone();
        tokio::select! {
            biased;
            _ = removed.wait_for(|removed| *removed) => {
                Err(Refusal::Unavailable("the server is no longer a member".to_owned()))
            }
            ended = withdrawn => ended,
            () = self.replica.store_fails() => {
                Err(Refusal::Unavailable("the member's database fails".to_owned()))
            }
            // Returns when the connection ends, or when the observer opens a second stream.
            _ = connection.accept_bi() => Err(Refusal::broken()),
            ended = session.run(changes) => ended,
        }
    }

    fn start_feed(&self) -> Feed {
        let feed =
            Feed { changes: broadcast::Sender::new(QUEUE_LEN), grants: watch::Sender::new(()) };
        let (mut watch, Feed { changes, grants }) = (self.replica.watch(&[]), feed.clone());
        let pass_on = self.stop.clone().run_until_cancelled_owned(async move {
            loop {
                let changed = watch.next().await;
                if matches!(changed, Changed::Document(doc) if doc.kind == ObserverGrant::KIND) {
                    grants.send_replace(());
                }
                // Fails only while there is no observer.
                changes.send(changed).ok();
                consume_budget().await;
            }
        });
        self.scheduler.spawn(async {
            pass_on.await;
        });
        feed
    }
}
