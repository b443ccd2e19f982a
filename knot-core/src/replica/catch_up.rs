//! Catches up with what a client has seen, and waits only for changes that can arrive.
//!
//! If the holder of a change is unreachable, the replica remembers that its linked peers lack the
//! change until a link comes up. An unknown holder counts as unreachable if any member is.
//! Otherwise the replica waits, and the change is lost if no peer has it by then. A holder that is
//! wrongly declared down causes one response with older data.

use std::time::Duration;

use tokio::{
    sync::oneshot,
    time::{Instant, timeout, timeout_at},
};

use super::{
    Absence, LONGEST_WAIT, Replica, Seen, Sight,
    core::{Input, Progress, Sought},
    ids,
    seen::{Entry, Holder},
};
use crate::{
    clock::Timestamp,
    id::{ChangeHash, DocId, ServerId},
    model::Server,
};

/// The first and the longest pause between two checks of answers and reachability.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(50));
/// How long after its bound a wait ends if the replica itself does not respond.
const GRACE: Duration = Duration::from_secs(1);

/// Changes of a document that a client has seen, and that this server does not hold.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Missing {
    /// The document.
    pub doc: DocId,
    /// Its heads; only [`ChangeHash::TOMBSTONE`] for a deletion.
    pub heads: Vec<ChangeHash>,
    /// Whether the client has written them.
    pub sight: Sight,
    /// Why they are not here.
    pub absence: Absence,
    /// The server that held them. If that is unknown, the members that are unreachable.
    pub holders: Vec<ServerId>,
}

/// What this server knows about the holder of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Reachable,
    Unreachable,
    /// It was removed from the cluster, or it is this server.
    Gone,
    /// It is unknown, and all members are reachable.
    Unknown,
}

/// The servers of the cluster at one moment.
struct Servers {
    me: ServerId,
    reachable: Vec<ServerId>,
    unreachable: Vec<ServerId>,
    removed: Vec<ServerId>,
}

impl Servers {
    /// Returns the standing of a holder, and the servers that it may be.
    fn find(&self, holder: Option<Holder>) -> (Standing, Vec<ServerId>) {
        let is_holder = |server: &&ServerId| Some(Holder::from(**server)) == holder;
        let among = |servers: &[ServerId]| servers.iter().find(is_holder).copied();
        if let Some(server) = among(&self.unreachable) {
            (Standing::Unreachable, vec![server])
        } else if let Some(server) = among(&self.reachable) {
            (Standing::Reachable, vec![server])
        } else if let Some(server) = among(&self.removed) {
            (Standing::Gone, vec![server])
        } else if !self.unreachable.is_empty() {
            (Standing::Unreachable, self.unreachable.clone())
        } else if let Some(me) = among(&[self.me]) {
            (Standing::Gone, vec![me])
        } else {
            (Standing::Unknown, Vec::new())
        }
    }
}

/// Returns why to give up on changes that this server lacks, or `None` to wait.
fn verdict(standing: Standing, progress: Progress, is_late: bool) -> Option<Absence> {
    match (standing, progress) {
        (Standing::Gone, Progress::Denied { .. })
        | (Standing::Reachable, Progress::Denied { by_holder: true }) => Some(Absence::Lost),
        (Standing::Unknown, Progress::Denied { .. }) if is_late => Some(Absence::Lost),
        (
            Standing::Unreachable | Standing::Gone,
            Progress::Denied { .. } | Progress::Unanswered,
        ) => Some(Absence::Unreachable),
        (_, Progress::NotStored) => Some(Absence::Slow),
        (Standing::Unreachable, Progress::Asking) if is_late => Some(Absence::Unreachable),
        _ => is_late.then_some(Absence::Slow),
    }
}

impl Replica {
    /// Fetches what a client has seen from other servers, and returns what is still missing.
    ///
    /// While the holder of an entry is reachable, this waits for up to `bound`. Otherwise it only
    /// asks the linked peers, and remembers if they lack the entry too. Missing entries stay in
    /// `seen`, unless they are older than an hour.
    pub async fn catch_up(
        &self,
        seen: &mut Seen,
        is_reachable: impl Fn(ServerId) -> bool,
        bound: Duration,
    ) -> Vec<Missing> {
        for entry in &mut seen.0 {
            let is_shown = self.shows(entry.edit.doc, &entry.edit.heads);
            entry.absence = (!is_shown).then_some(Absence::Slow);
        }
        let open: Vec<_> = seen.0.iter_mut().filter(|entry| entry.absence.is_some()).collect();
        if !open.is_empty() {
            let deadline = Instant::now() + bound.min(LONGEST_WAIT);
            // Boxed, so that callers who lack nothing need no room for it.
            let settled = Box::pin(self.settle(open, &is_reachable, deadline));
            timeout_at(deadline + GRACE, settled).await.ok();
        }
        seen.remove_expired(Timestamp::now());
        let (mut servers, mut missing) = (None, Vec::new());
        for Entry { edit, holder, sight, absence, .. } in &mut seen.0 {
            let Some(absence) = *absence else {
                holder.get_or_insert(self.me.into());
                continue;
            };
            let servers = servers.get_or_insert_with(|| self.servers(&is_reachable));
            let (doc, heads, (_, holders)) = (edit.doc, edit.heads.clone(), servers.find(*holder));
            missing.push(Missing { doc, heads, sight: *sight, absence, holders });
        }
        missing
    }

    /// Searches for entries until each is held or given up, and sets its absence accordingly.
    async fn settle(
        &self,
        mut open: Vec<&mut Entry>,
        is_reachable: &impl Fn(ServerId) -> bool,
        deadline: Instant,
    ) {
        let mut changes = self.watch(&open.iter().map(|one| one.edit.doc.kind).collect::<Vec<_>>());
        let (began, mut pause) = (self.began.elapsed(), PAUSES.0);
        loop {
            let servers = self.servers(is_reachable);
            let found: Vec<_> = open.iter().map(|entry| servers.find(entry.holder)).collect();
            let sought = open.iter().zip(&found).map(|(entry, (standing, holders))| Sought {
                edit: entry.edit.clone(),
                holder: holders.first().copied().filter(|_| *standing == Standing::Reachable),
                since: (*standing != Standing::Unreachable).then_some(began),
            });
            let sought = sought.collect();
            let Some(progress) = self.search(sought).await else { return };
            let (is_late, mut results) = (Instant::now() >= deadline, found.iter().zip(progress));
            open.retain_mut(|entry| {
                let Some(((standing, _), progress)) = results.next() else { return false };
                if progress == Progress::Held {
                    entry.absence = None;
                    return false;
                }
                let verdict = verdict(*standing, progress, is_late);
                entry.absence = verdict.or(entry.absence);
                verdict.is_none()
            });
            if open.is_empty() {
                return;
            }
            timeout(pause, changes.next()).await.ok();
            while changes.try_next().is_some() {}
            pause = (2 * pause).min(PAUSES.1);
        }
    }

    /// Returns the progress of each search, or `None` if the replica has been stopped.
    async fn search(&self, sought: Vec<Sought>) -> Option<Vec<Progress>> {
        let (reply, response) = oneshot::channel();
        let reply = Box::new(move |progress| drop(reply.send(progress)));
        self.send(Input::Search { sought, reply }).await.ok()?;
        response.await.ok()
    }

    fn servers(&self, is_reachable: &impl Fn(ServerId) -> bool) -> Servers {
        let members = self.list::<Server>().into_iter().filter(|server| server.key.is_some());
        let others = members.map(|server| ServerId(server.id().uuid())).filter(|id| *id != self.me);
        let (reachable, unreachable) = others.partition(|server| is_reachable(*server));
        let removed = self.shown.read(|index| {
            index.deleted.range(ids::<Server>()).map(|(doc, _)| ServerId(doc.uuid)).collect()
        });
        Servers { me: self.me, reachable, unreachable, removed }
    }
}
