//! The review of a confined space: who may read its [journal](knot_facts::journal), and how requests get there.
//!
//! The unit of a review is a branch that the space has pushed through the git gate. The review of a
//! copy, a restored backup or an undeleted space includes the original's entries, for as long as
//! these exist. A take-over ends the journal, but the review still works.
//!
//! Only a running space can compute a diff, and a review starts none. So the server that has passed a push on asks for
//! the diffs of its branches at once, and the journal keeps them before git gets its response. That costs the git host
//! no request: the push has listed the target's commit, and the space fetches nothing. The journal also keeps the newer
//! diffs that a review gets. A review always asks the git host, and says if a kept diff is for another target.

mod diff;
mod entries;
mod file_changes;
mod kept;
mod output;
mod proposals;
mod pushes;
mod recorder;
mod terminal_end;

use std::collections::{BTreeMap, HashSet};

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use knot_api::review::{Review, ReviewChanges};
use knot_backups::volumes::catalogue;
use knot_core::{
    clock::Timestamp,
    id::{Id, ServerId},
    model::{Server, Space},
    names::Purpose,
    replica::Doc,
    schema::Entity as _,
};
use knot_facts::{
    journal::{Journals, Kind, Line, review_mask},
    mask::Mask,
    secrets::git::Accepted,
};
use knot_server_monitoring::activity::notes::note_entry;
use knot_server_state::{
    access::{
        Caller, Lookup,
        permissions::{self, SpaceAction},
    },
    app::{App, Reachability, cluster::members},
    auth::roles::Permission,
    problem::{Code, Problem},
};
use uuid::Uuid;

pub use self::recorder::Recorder;
use self::{
    diff::Asker,
    kept::Kept,
    proposals::{Plan, is_commit},
};
use crate::undo::bin::Bin;

/// Maximum number of spaces in one review: the space itself, and those that it was copied, restored or undeleted from.
const MAX_SOURCES: usize = 4;
/// Maximum number of spaces that compute diffs at once for this server to keep.
const MAX_KEEPING: usize = 8;

/// Returns a space that the caller may review. It may be a deleted one.
pub fn find(app: &App, caller: &Caller, key: &str) -> Result<Doc<Space>, Problem> {
    let space = match Lookup::new(app).find(caller, key, Purpose::Reading) {
        Err(problem) if problem.code == Code::NotFound => Bin::new(app, caller)
            .space(key)
            .map_err(|other| if other.code == Code::NotFound { problem } else { other })?,
        found => found?,
    };
    permissions::check_space(caller, &space, &space.name, SpaceAction::Enter)?;
    if space.owner() != caller.user {
        note_entry(space.id(), &space.name);
    }
    Ok(space)
}

/// Collects the journal of a space from all servers, asks the git hosts for its branches, and the space for their diffs.
/// [`find`] returns the space.
pub async fn read(app: &App, caller: &Caller, space: &Doc<Space>, with_diff: bool) -> Review {
    let (began, sources) = (Timestamp::now(), sources(app, space));
    let (mut lines, unreachable) = collect(app, &sources).await;
    // Guests and later owners get the files, but not what another user's token has sent.
    let reads_all = caller.may(Permission::SeeSpaces) && caller.may(Permission::EnterSpaces);
    let count = lines.len();
    lines.retain(|line| {
        reads_all || line.owner == caller.user || matches!(line.kind, Kind::Base | Kind::Gap)
    });
    let has_withheld = lines.len() < count;
    let mask = review_mask(app.keys.keyring(), space).await;
    for line in &mut lines {
        line.text = mask.text(&line.text);
    }
    let pushed = pushes::by_repository(&lines);
    for line in &mut lines {
        line.detail = mask.text(&line.detail);
    }
    let kept = Kept::of(&lines);
    let mut review = entries::arrange(lines);
    review.has_withheld = has_withheld;
    (review.name, review.unreachable) = (space.name.clone(), unreachable);
    review.removed = removed_servers(app, &sources);
    review.has_gaps |= sources.len() > MAX_SOURCES;
    let has_checkout = with_diff && (space.confined_to.is_some() || review.base.is_some());
    let plan = Plan::new(app, space, &pushed, has_checkout, &mask).await;
    if !with_diff {
        review.branches = plan.branches;
        return review;
    }
    let asker = Asker::new(app, Some(caller), space, &mask).await;
    // The right to a kept diff is that to a new one.
    let kept = if asker.is_admitted() { kept } else { Kept::of(&[]) };
    let since = since_start(&asker, space, review.base.clone());
    let (found, renewed) = tokio::join!(since, plan.compare(&asker, &kept, &mask, &mut review));
    (review.diff, review.diff_problem) = found;
    // Any other caller sees only a part of the owner's branches.
    if let Some((journals, diffs)) = app.journals.get().zip(renewed)
        && (reads_all || caller.user == space.owner())
    {
        store(journals, space, began, diffs);
    }
    review
}

/// Keeps the diffs of the branches of each push through this server, until the future is dropped.
#[doc(hidden)]
pub async fn keep_diffs(app: App, journals: Journals) {
    let mut running = FuturesUnordered::new();
    loop {
        tokio::select! {
            (space, accepted) = journals.pushes().take(), if running.len() < MAX_KEEPING => {
                let (app, journals) = (&app, &journals);
                running.push(async move {
                    keep(app, journals, space, &accepted).await;
                    space
                });
            }
            Some(space) = running.next() => journals.pushes().finish(space),
        }
    }
}

/// Asks a confined space for the diffs of the branches that it has just pushed, and adds them to those that this server
/// keeps. `accepted` has the pushes by repository.
async fn keep(
    app: &App,
    journals: &Journals,
    id: Id<Space>,
    accepted: &BTreeMap<String, Accepted>,
) {
    let Some(space) = app.replica.get(id) else { return };
    let began = Timestamp::now();
    let (mut lines, _) = collect(app, &sources(app, &space)).await;
    lines.retain(|line| line.owner == space.owner());
    let mask = review_mask(app.keys.keyring(), &space).await;
    for line in &mut lines {
        line.text = mask.text(&line.text);
    }
    let pushed = pushes::by_repository(&lines);
    drop(lines);
    let asker = Asker::new(app, None, &space, &mask).await;
    let plan = Plan::of_pushes(app, &space, accepted, &pushed, &asker, &mask).await;
    let answers = plan.ask_without_hosts(&asker).await;
    // The other servers keep their own diffs.
    let Ok(mut own) = journals.read(id).await else { return };
    own.retain(|line| line.owner == space.owner());
    let diffs = Kept::of(&own).with_pushes(&plan.branches, answers, &pushed, Timestamp::now());
    store(journals, &space, began, diffs);
}

/// Replaces the diffs that this server keeps. If their computation `began` before that of the stored ones, it may
/// have missed a push, and the stored ones stay.
fn store(journals: &Journals, space: &Doc<Space>, began: Timestamp, diffs: String) {
    let mut line = Line::default().with_diffs(diffs);
    (line.id, line.at, line.owner) = (Uuid::new_v4(), began, space.owner());
    journals.add(space.id(), line);
}

/// Returns the lines of all servers by time, and the names of the servers that have not sent theirs.
async fn collect(app: &App, sources: &[(Id<Space>, Timestamp)]) -> (Vec<Line>, Vec<String>) {
    let servers = members(app);
    let mut parts = Vec::new();
    for server in &servers {
        parts.push(part(app, ServerId(server.id().uuid()), sources));
    }
    let parts = join_all(parts).await;
    let (mut lines, mut unreachable) = (Vec::new(), Vec::new());
    for (server, part) in servers.iter().zip(parts) {
        match part {
            Some(part) => lines.extend(part),
            None => unreachable.push(server.name.clone()),
        }
    }
    // A line arrives from the server that wrote it, and from each holder of a copy.
    let mut seen = HashSet::new();
    lines.retain(|line| seen.insert(line.clone()));
    drop(seen);
    lines.sort_by_key(|line| line.at);
    (lines, unreachable)
}

/// Returns the diff of the files against the starting commit, and the reason why it is missing or incomplete.
async fn since_start(
    asker: &Asker<'_>,
    space: &Space,
    base: Option<String>,
) -> (Option<String>, Option<String>) {
    let Some(base) = base.filter(|base| is_commit(base)) else {
        let why = if space.confined_to.is_some() && space.repository.is_some() {
            "no starting commit is known: the clone is incomplete, or no server that stores the commit has answered; use `knot space fetch`"
        } else {
            "no starting commit is known: only a confined space with a repository has one"
        };
        return (None, Some(why.to_owned()));
    };
    let changes = asker.ask(vec!["since".to_owned(), base]).await;
    let left_out = Some(changes.notes.join(" ")).filter(|notes| !notes.is_empty());
    (changes.diff, changes.problem.or(left_out))
}

/// Returns the spaces whose work is in the files of a space, each with the time up to which that holds.
fn sources(app: &App, space: &Doc<Space>) -> Vec<(Id<Space>, Timestamp)> {
    let all = std::iter::successors(Some((space.id(), Timestamp(i64::MAX))), |&(id, until)| {
        let space = app.replica.get(id).or_else(|| app.replica.deleted(id))?;
        let original = || Some((catalogue::origin(&app.replica, &space)?, space.created));
        space.predecessor().map(|deleted| (deleted, until)).or_else(original)
    });
    all.take(MAX_SOURCES + 1).collect()
}

/// Returns the names of the servers that were removed after the work began.
fn removed_servers(app: &App, sources: &[(Id<Space>, Timestamp)]) -> Vec<String> {
    let replica = &app.replica;
    let spaces =
        sources.iter().filter_map(|&(id, _)| replica.get(id).or_else(|| replica.deleted(id)));
    let began = spaces.map(|space| space.created).min();
    let mut names = Vec::new();
    for removal in replica.tombstones(Server::KIND) {
        let server = replica.deleted(Id::<Server>::from_uuid(removal.doc.uuid));
        let has_joined = server.is_none_or(|server| server.key.is_some());
        if has_joined && began.is_some_and(|began| began <= removal.deleted_at) {
            let name = replica.name_of(removal.doc).unwrap_or_else(|| removal.doc.uuid.to_string());
            names.push(name);
        }
    }
    names
}

/// Returns the lines of one server and its copies of others, if it sends all its own.
async fn part(
    app: &App,
    server: ServerId,
    sources: &[(Id<Space>, Timestamp)],
) -> Option<Vec<Line>> {
    let mut all = Vec::new();
    for &(space, until) in sources.iter().take(MAX_SOURCES) {
        let mut lines = match app.reachability(server) {
            _ if server == app.replica.me() => {
                let journals = app.journals.get()?;
                let mut lines = journals.read(space).await.ok()?;
                lines.append(&mut journals.read_copies(space).await);
                lines
            }
            Reachability::Reachable => app.cluster.journal(server, space).await?,
            Reachability::Unreachable { .. } => return None,
        };
        lines.retain(|line| line.at <= until || matches!(line.kind, Kind::End | Kind::Gap));
        all.append(&mut lines);
    }
    Some(all)
}
