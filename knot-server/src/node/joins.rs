//! Decides which invitations admit a server, and records each join in the activity log.

use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use knot_api::{ActivityEntry, ActivityOutcome};
use knot_core::{clock::Timestamp, id::Id, model::Server, net::join::Gate, replica::Replica};
use knot_server_monitoring::activity::{Log, notes::document};
use knot_server_rules::cluster::invitations;

/// The gate of a running server.
pub(super) struct Joins {
    pub(super) replica: Replica,
    pub(super) activity: Log,
}

impl Gate for Joins {
    fn check(&self, invitation: Id<Server>, from: SocketAddr) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let checked = invitations::check(&self.replica, invitation, Timestamp::now()).await;
            if checked.is_err() {
                let objects = vec![document(&self.replica, "invitation", invitation.into())];
                let outcome = ActivityOutcome::Refused;
                self.activity.record(ActivityEntry { outcome, objects, ..entry(from) }).await;
            }
            checked
        })
    }

    fn admitted(&self, id: Id<Server>, from: SocketAddr) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let server = document(&self.replica, "server", id.into());
            let inviter = invitations::inviter(&self.replica, id).await;
            let inviter = inviter.map(|user| document(&self.replica, "user", user.into()));
            let objects = [server.clone()].into_iter().chain(inviter).collect();
            self.activity
                .record(ActivityEntry { user: Some(server), objects, ..entry(from) })
                .await;
        })
    }
}

fn entry(from: SocketAddr) -> ActivityEntry {
    ActivityEntry {
        action: "join-cluster".to_owned(),
        credential: "join-token".to_owned(),
        address: from.ip().to_canonical().to_string(),
        ..ActivityEntry::default()
    }
}

/// The gate of a server that is still joining. It can neither check an invitation nor record a join.
pub(super) struct Closed;

impl Gate for Closed {
    fn check(&self, _: Id<Server>, _: SocketAddr) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Err("that server is still joining: use another one".to_owned()) })
    }

    fn admitted(&self, _: Id<Server>, _: SocketAddr) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}
