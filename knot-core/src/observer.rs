//! Observers: read-only replicas of chosen types, for programs that read a cluster's data.
//!
//! An observer is not a member. It dials one member at a time, and receives the current state of
//! documents and their records, but no history. It holds no key of the cluster, cannot write, and
//! never counts as a copy of an edit. It stores what it has received, so it starts without the
//! cluster. It shows an older state than before only if the edits are lost with a removed member.
//!
//! ```
//! use knot_core::prelude::*;
//!
//! entity! { struct Flag("flag") { on: Field<bool> } }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Error> {
//! # let directory = tempfile::tempdir().unwrap();
//! # let (data, cache) = (directory.path().join("data"), directory.path().join("cache"));
//! let node = Node::at(data).with::<Flag>().listen("127.0.0.1:0").create().await?;
//! node.all::<Flag>().upsert("dark", |flag| flag.on = true).await?;
//! let ticket = node.invite_observer().of::<Flag>().await?;
//!
//! // In another program:
//! let observer = Observer::at(cache).with::<Flag>().join(&ticket).await?;
//! assert!(observer.all::<Flag>().get("dark").is_some_and(|flag| flag.on));
//! assert!(observer.status().is_connected());
//!
//! node.observers().revoke(ticket.grant()).await?;
//! # observer.stop().await;
//! # node.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Limits
//!
//! - A ticket grants whole kinds: all their documents, with all fields and records.
//! - A member serves at most [`MAX_OBSERVERS`](crate::net::MAX_OBSERVERS) observers, and no document
//!   larger than 64 MiB.
//! - A member must declare each type with at least the merge rules that the observer declares. So
//!   upgrade the members first.
//! - An observer dials from any free UDP port, unless you pass it a socket.
//! - An observer needs a new ticket if all members that it knows have left, moved or changed their
//!   keys while it was away.
//! - Documents arrive in any order, and states that were replaced quickly may be skipped.
//! - A member that is linked to any other one does not count as [cut off](Status::MemberCutOff), even on the smaller
//!   side of a partition.
//! - A member serves a revoked ticket until it learns of the revocation.
//! - An observer receives the keys that an edit has changed. It receives whole documents if these are shorter, or if they
//!   have changed while it was not connected.

mod builder;
mod database;
mod dial;
mod follow;
mod holdings;
mod listing;
mod round;
mod status;

use std::time::Duration;

pub use builder::ObserverBuilder;
use serde::de::DeserializeOwned;
pub use status::{Error, Status};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
    time::timeout,
};

use crate::{
    collection::Documents,
    id::{DocId, ServerId},
    live::{LiveEntries, LiveValue},
    replica::Replica,
    schema::Entity,
};

/// A read-only replica of chosen types; see the [module](self).
///
/// Start one with [`Observer::at`]. It follows the cluster until it is stopped, or until it and all
/// its [`Documents`] are dropped.
#[derive(Debug)]
pub struct Observer {
    replica: Replica,
    status: watch::Receiver<Status>,
    /// Requests to start over. `None`, or closing the channel, stops the task.
    restarts: mpsc::Sender<Option<oneshot::Sender<()>>>,
    task: JoinHandle<()>,
}

impl Observer {
    /// Returns the documents of a type, to read, watch and index them.
    pub fn all<E: Entity>(&self) -> Documents<E> {
        Documents::new(self.replica.clone())
    }

    /// Returns the live entries of a type that [`ObserverBuilder::with_live`] has named. They stay while the observer
    /// moves to another member, and end once it has tried all members without success, but not before their
    /// [grace period](LiveValue::GRACE) is over. A member that stops cleanly takes its own entries along.
    pub fn live<T: LiveValue>(&self) -> LiveEntries<T> {
        LiveEntries::new(self.replica.clone())
    }

    /// Returns the latest record of each server about a document; see [`Replica::all_records`].
    pub fn records<T: DeserializeOwned>(&self, subject: impl Into<DocId>) -> Vec<(ServerId, T)> {
        self.replica.all_records(subject)
    }

    /// Returns the state of the connection.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Watches the state of the connection.
    pub fn watch_status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Waits until the status is [`Status::Current`].
    ///
    /// # Errors
    /// That did not happen within `bound`, for example because each member is cut off. Or the ticket was revoked.
    pub async fn wait_until_current(&self, bound: Duration) -> Result<(), Error> {
        let mut status = self.watch_status();
        let is_final = |status: &Status| matches!(status, Status::Current(_) | Status::Revoked);
        timeout(bound, status.wait_for(is_final)).await.ok();
        match self.status() {
            Status::Current(_) => Ok(()),
            status => Err(Error::NotCurrent(status)),
        }
    }

    /// Accepts the state of the next member that serves it, even if it is older than the observer's.
    /// Call this on [`Status::ClusterBehind`] if the cluster was restored from a backup.
    ///
    /// Returns at once. The old data stays readable until it is replaced; watches and indexes follow.
    /// Watches report the documents that the cluster has lost as deleted.
    pub async fn start_over(&self) {
        let (begun, has_begun) = oneshot::channel();
        if self.restarts.send(Some(begun)).await.is_ok() {
            has_begun.await.ok();
        }
    }

    /// Closes the connection, and releases the directory.
    pub async fn stop(self) {
        self.restarts.send(None).await.ok();
        self.task.await.ok();
    }
}
