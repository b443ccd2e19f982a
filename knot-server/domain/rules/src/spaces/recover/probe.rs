//! Opens the backup of a recovery first: a space must not give up its home for files that cannot be read.

use std::collections::HashMap;

use knot_backups::{
    keepers::keeper_of,
    volumes::{self, catalogue},
};
use knot_core::{
    model::{SnapshotRef, Space},
    replica::Doc,
};
use knot_server_state::{
    access::Caller,
    app::{App, cluster::server_name},
    problem::{Code, Problem},
};

use super::{offers, plan::Plan};
use crate::spaces::{backups, keeper_reach};

/// Checks the backups of one request.
pub(super) struct Probe<'a> {
    app: &'a App,
    caller: &'a Caller,
    /// Whether users have accepted an offer, so that no earlier backup may stand in.
    is_exact: bool,
    /// The results by repository. Each is opened once, and one that fails is not asked again.
    opened: HashMap<String, Result<(), Problem>>,
}

impl<'a> Probe<'a> {
    pub(super) fn new(app: &'a App, caller: &'a Caller, is_exact: bool) -> Self {
        Self { app, caller, is_exact, opened: HashMap::new() }
    }

    /// Returns an error if the new home would not find the backup of a plan.
    pub(super) async fn check(&mut self, space: &Doc<Space>, plan: &Plan) -> Result<(), Problem> {
        let Some(snapshot) = plan.backup().map(|one| &one.reference) else { return Ok(()) };
        if self.finds(snapshot).await? {
            return Ok(());
        }
        if self.is_exact {
            return Err(offers::withdrawn(space));
        }
        // The new home makes the same choice, and tells the users.
        for earlier in catalogue::substitutes(&self.app.replica, snapshot) {
            let is_usable = keeper_reach::check(self.app, &earlier.reference).is_ok();
            if is_usable && self.finds(&earlier.reference).await? {
                return Ok(());
            }
        }
        let remedy = match keeper_of(snapshot) {
            Some(_) => "wait for the home",
            None => "ask an admin whether all servers share the store",
        };
        let detail = format!(
            "{} was not recovered: {} does not have its backup {:.8}; {remedy}, or choose another backup",
            space.name,
            self.place_of(snapshot),
            snapshot.id
        );
        Err(Problem::new(Code::UpstreamFailed, detail))
    }

    /// Returns whether a snapshot exists. Fails if its repository does not open.
    async fn finds(&mut self, snapshot: &SnapshotRef) -> Result<bool, Problem> {
        let is_open = self.opened.get(&snapshot.repository).cloned().transpose()?.is_some();
        // A request to a store for each of thousands of spaces would take minutes.
        if is_open && keeper_of(snapshot).is_none() {
            return Ok(true);
        }
        let opened = match self.app.backups.has(snapshot).await {
            Ok(has) if is_open || !has => return Ok(has),
            Ok(_) => Box::pin(backups::open(self.app, self.caller, snapshot)).await.map(drop),
            Err(error) => Err(self.unreadable(snapshot, &error)),
        };
        self.opened.insert(snapshot.repository.clone(), opened.clone());
        opened.map(|()| true)
    }

    fn unreadable(&self, snapshot: &SnapshotRef, error: &volumes::Error) -> Problem {
        tracing::error!(%snapshot, %error, "looking for a backup failed");
        let detail = format!(
            "cannot read the backup from {}: try again, or ask an admin to check the server's log",
            self.place_of(snapshot)
        );
        Problem::new(Code::UpstreamFailed, detail)
    }

    fn place_of(&self, snapshot: &SnapshotRef) -> String {
        keeper_of(snapshot)
            .map_or_else(|| "the backup store".to_owned(), |keeper| server_name(self.app, keeper))
    }
}
