//! Recovers the spaces of a lost server on other servers.
//!
//! A recovery raises the term immediately, since no home can do it. The old copy may run until the
//! old home learns of the new term.

mod offers;
mod plan;
mod probe;
mod warnings;

use knot_api::{RecoverSpace, Recoveries, Recovery};
use knot_core::{
    id::ServerId,
    model::{DesiredState, Fill, Server, Space, Template, Volume},
    replica::{Batch, CausalityToken, Committed, Doc},
};
use knot_engine::Platform;
use knot_facts::indexes::{Among, volumes_of};
use knot_records::SpaceStatus;
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::find_server,
        permissions::{self, SpaceAction},
    },
    app::{App, Reachability, cluster::server_name},
    problem::{Code, Problem},
};

pub use self::offers::{Offer, offer, offer_to_owner};
use self::{
    plan::{Plan, Planner, Scope},
    probe::Probe,
};
use super::{change, place, repository::implied_volumes, to_change};

pub(super) fn already_there(app: &App, space: &Doc<Space>, home: ServerId) -> Problem {
    let (name, home) = (Lookup::new(app).space_name(space), server_name(app, home));
    Problem::new(Code::InvalidValue, format!("{name} is already on {home}: choose another server"))
}

/// Returns descriptions of the data that a space has on its home's engine. Caches do not count.
pub(super) fn stored_data(app: &App, space: &Doc<Space>, template: &Template) -> Vec<String> {
    let volumes = volumes_of(&app.replica, space.id());
    let mut declared = template.volumes.clone();
    declared.extend(implied_volumes(app, space, template));
    declared.retain(|name, _| !volumes.iter().any(|volume| volume.cache && volume.name == *name));
    let others = volumes.iter().filter(|volume| {
        !(volume.cache || (volume.is_declared(volume.id()) && declared.contains_key(&volume.name)))
    });
    let names = declared.keys().chain(others.map(|volume| &volume.name));
    let home =
        (template.platform == Platform::Local.as_str()).then(|| "its home directory".to_owned());
    names.map(|name| format!("volume {name}")).chain(home).collect()
}

/// Returns whether no server has been seen to start a space, and it has no files from elsewhere.
fn was_never_started(app: &App, space: &Doc<Space>) -> bool {
    let statuses = app.replica.all_records::<SpaceStatus>(space.id());
    let has_older_files =
        |volume: &Doc<Volume>| volume.is_attached(volume.id()) || volume.reattach.is_some();
    space.fill == Fill::default()
        && statuses.iter().all(|(_, status)| status.files_term().is_none())
        && !volumes_of(&app.replica, space.id()).iter().any(has_older_files)
}

/// Returns what a recovery of a space would do.
pub fn preview(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    request: &RecoverSpace,
) -> Result<Recovery, Problem> {
    Ok(plan::describe(app, space, Ok(&plan_one(app, caller, space, request, &[])?)))
}

/// Gives a space a new home immediately.
pub async fn recover(
    app: &App,
    caller: &Caller,
    key: &str,
    request: &RecoverSpace,
) -> Result<Committed<Space>, Problem> {
    // Whether an earlier request has accepted the offer.
    let is_done = |space: &Doc<Space>| request.term.is_some_and(|term| term < space.placement.term);
    let (space, mut silent) = (to_change(app, caller, key, SpaceAction::Relocate)?, Vec::new());
    if !is_done(&space) {
        check_due(app, &space, request)?;
        silent = silent_homes(app, request).await;
    }
    let caller = &caller.after_wait(app)?;
    let space = to_change(app, caller, &space.id().to_string(), SpaceAction::Relocate)?;
    if is_done(&space) {
        return change(app, caller, &space, |_| ()).await;
    }
    let plan = plan_one(app, caller, &space, request, &silent)?;
    Probe::new(app, caller, request.term.is_some()).check(&space, &plan).await?;
    // The home may have returned while the backup was opened.
    check_due(app, &space, request)?;
    plan.confirm(app, &caller.after_wait(app)?)?;
    let (from, to) = (space.placement.server, plan.to);
    let committed = change(app, caller, &space, move |edit| plan.apply(edit)).await?;
    tracing::warn!(space = %space.id(), %from, %to, request.force, by = %caller.user,
        "space recovered; its old home may still be running it");
    Ok(committed)
}

/// Recovers all spaces of a lost server that the caller may move. The returned token covers the edits.
pub async fn recover_all(
    app: &App,
    caller: &Caller,
    key: &str,
    request: &RecoverSpace,
) -> Result<(Recoveries, CausalityToken), Problem> {
    let lost = find_lost(app, key, request)?;
    let silent = silent_homes(app, request).await;
    let caller = &caller.after_wait(app)?;
    let probe = Probe::new(app, caller, false);
    let (shown, plans) = plan_all(app, caller, lost, request, &silent, Some(probe)).await;
    check_lost(app, lost, request)?;
    let caller = &caller.after_wait(app)?;
    plans.iter().try_for_each(|plan| plan.confirm(app, caller))?;
    tracing::warn!(from = key, spaces = plans.len(), by = %caller.user, "recovering spaces");
    let mut batch = Batch::new(caller.author());
    for plan in plans {
        batch.edit(plan.space, move |edit| {
            plan.apply(edit);
            Ok(())
        });
    }
    Ok((shown, app.replica.commit_large(batch).await?.token()))
}

/// Returns what a recovery of all spaces of a lost server would do.
pub async fn preview_all(
    app: &App,
    caller: &Caller,
    lost: ServerId,
    request: &RecoverSpace,
) -> Recoveries {
    plan_all(app, caller, lost, request, &[], None).await.0
}

/// Returns the members that seem reachable, but do not answer. A server that the user has named is not asked.
///
/// This waits for slow servers too: one of them may have newer files than the others.
async fn silent_homes(app: &App, request: &RecoverSpace) -> Vec<ServerId> {
    match request.server {
        Some(_) => Vec::new(),
        None => place::silent_members(app).await,
    }
}

fn plan_one(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    request: &RecoverSpace,
    silent: &[ServerId],
) -> Result<Plan, Problem> {
    check_due(app, space, request)?;
    let plan =
        Planner::new(app, Some(caller), request, Scope::Space).without(silent).plan(space)?;
    if request.term.is_some() {
        offers::check_files(app, space, &plan, request.snapshot.as_deref())?;
    }
    Ok(plan)
}

/// Returns an error if a space needs no recovery.
fn check_due(app: &App, space: &Doc<Space>, request: &RecoverSpace) -> Result<(), Problem> {
    match request.term {
        Some(term) => offers::check_due(app, space, term),
        // A space that still waits for its files does not run, so users may choose again.
        None if space.pending_fill().is_some() => Ok(()),
        None => check_lost(app, space.placement.server, request),
    }
}

/// Plans the recovery of those spaces of a server that the caller may move, running ones first.
async fn plan_all(
    app: &App,
    caller: &Caller,
    lost: ServerId,
    request: &RecoverSpace,
    silent: &[ServerId],
    mut probe: Option<Probe<'_>>,
) -> (Recoveries, Vec<Plan>) {
    let mut spaces = Vec::from_iter(Lookup::new(app).visible(caller, Among::Home(lost)));
    spaces.retain(|space| permissions::may(caller, space, SpaceAction::Relocate));
    spaces.sort_by_cached_key(|space| (space.desired != DesiredState::Running, space.name.clone()));
    let mut planner = Planner::new(app, Some(caller), request, Scope::Server).without(silent);
    let (mut shown, mut plans) = (Recoveries::default(), Vec::new());
    for space in spaces {
        let plan = match (planner.plan(&space), &mut probe) {
            (Ok(plan), Some(probe)) => {
                let checked = probe.check(&space, &plan).await;
                checked.map(|()| plan)
            }
            (plan, _) => plan,
        };
        shown.spaces.push(plan::describe(app, &space, plan.as_ref()));
        plans.extend(plan);
        tokio::task::consume_budget().await;
    }
    (shown, plans)
}

/// Finds an unreachable member, or a server that was removed.
pub fn find_lost(app: &App, key: &str, request: &RecoverSpace) -> Result<ServerId, Problem> {
    if request.term.is_some() {
        let detail = "`term` applies to one space: leave it out";
        return Err(Problem::new(Code::InvalidValue, detail));
    }
    let server = find_server(app, key).or_else(|problem| {
        let mut removed = app.replica.all_deleted::<Server>().into_iter();
        removed.rfind(|one| one.name == key || one.id().to_string() == key).ok_or(problem)
    });
    let server = ServerId(server?.id().uuid());
    check_lost(app, server, request).map(|()| server)
}

fn check_lost(app: &App, home: ServerId, request: &RecoverSpace) -> Result<(), Problem> {
    if request.force || app.reachability(home) != Reachability::Reachable {
        return Ok(());
    }
    let detail = format!(
        "the home {} is reachable: use a move instead; with `force`, a space may run on both servers \
         for a while",
        server_name(app, home)
    );
    Err(Problem::new(Code::HomeReachable, detail))
}
