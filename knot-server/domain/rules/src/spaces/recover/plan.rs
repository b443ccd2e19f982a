//! Chooses the new home and the files of spaces that are recovered.

use std::collections::HashMap;

use knot_api::{RecoverSpace, Recovery, size};
use knot_backups::{
    keepers::keeper_of,
    volumes::{audience::is_present, catalogue, gaps},
};
use knot_core::{
    clock::Timestamp,
    id::{Id, ServerId},
    model::{DesiredState, Grant, Placement, Source, Space, Template},
    replica::Doc,
    schema::Edit,
};
use knot_facts::{
    backups::{incomplete, last_backup},
    placement::{Candidate, rank, reservation},
    servers::share_engine,
    tally::Tally,
};
use knot_records::{ServerStatus, Snapshot, SpaceStatus, Stage};
use knot_server_state::{
    access::{
        Caller, check_isolation,
        lookup::user_name,
        permissions::{self, SpaceAction},
    },
    app::{
        App, Reachability,
        cluster::{self, server_name},
    },
    problem::{Code, Problem},
};

use super::{already_there, stored_data, warnings, was_never_started};
use crate::{
    grants,
    spaces::{before_share, former_owners, keeper_reach, place, start::template_deleted},
};

/// The recovery of one space.
pub(crate) struct Plan {
    pub(crate) space: Id<Space>,
    pub(crate) to: ServerId,
    from: Placement,
    files: Files,
}

/// The files that a space has after its recovery.
enum Files {
    /// Its volumes, because the new home uses the same engine; or it has none.
    Kept,
    /// The complete copy from this unfinished move, made at this time.
    Copy(Placement, Timestamp),
    Backup(Box<Snapshot>),
    /// None. The string names the lost volumes.
    Empty(String),
    /// None, as far as this server knows: it has not seen the space start.
    New,
}

impl Plan {
    /// Returns the backup that the space gets, if any.
    pub(super) fn backup(&self) -> Option<&Snapshot> {
        match &self.files {
            Files::Backup(snapshot) => Some(snapshot),
            _ => None,
        }
    }

    /// Returns the time of the files, if they are from a backup or an unfinished move.
    pub(super) fn files_time(&self) -> Option<Timestamp> {
        match &self.files {
            Files::Copy(_, time) => Some(*time),
            _ => self.backup().map(|snapshot| snapshot.time),
        }
    }

    /// Returns whether the space gets new volumes because it was never seen to start.
    pub(super) fn is_first_start(&self) -> bool {
        matches!(self.files, Files::New)
    }

    /// Checks the caller's rights again, after a wait.
    pub(super) fn confirm(&self, app: &App, caller: &Caller) -> Result<(), Problem> {
        // The commit reports a deleted space.
        let Some(space) = app.replica.get(self.space) else { return Ok(()) };
        permissions::check_space(caller, &space, &space.name, SpaceAction::Relocate)?;
        self.backup().map_or(Ok(()), |snapshot| check_owner(app, Some(caller), &space, snapshot))
    }

    /// Writes the recovery, unless the space has got another placement since it was planned.
    pub(crate) fn apply(self, edit: &mut Edit<'_, Space>) {
        if edit.placement != self.from {
            return;
        }
        let placement = edit.next_placement(self.to);
        edit.set(Space::placement, placement);
        match self.files {
            Files::Kept => {}
            Files::Copy(moved, _) => Space::recover_volumes(edit, moved, Some(Source::Copy)),
            Files::Backup(snapshot) => {
                for guest in before_share::ended_by_recovery(self.space, edit, &snapshot) {
                    grants::end(edit, Grant::Share(guest));
                }
                if !is_present(self.space, edit, &snapshot) {
                    edit.set(Space::restore_term, placement.term);
                }
                Space::recover_volumes(edit, placement, Some(Source::Snapshot(snapshot.reference)))
            }
            // The old home may have started the space unseen.
            Files::Empty(_) | Files::New => Space::recover_volumes(edit, placement, None),
        }
    }
}

/// The subject of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Space,
    Server,
}

/// Plans recoveries one after the other, and counts the memory that they reserve.
pub(crate) struct Planner<'a> {
    app: &'a App,
    /// `None` if the plan is only shown to users who cannot request it.
    caller: Option<&'a Caller>,
    request: &'a RecoverSpace,
    scope: Scope,
    /// The reachable servers.
    servers: Vec<Candidate>,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(
        app: &'a App,
        caller: Option<&'a Caller>,
        request: &'a RecoverSpace,
        scope: Scope,
    ) -> Self {
        let mut reserved = HashMap::<_, u64>::new();
        Tally::read(&app.replica, |tally| {
            for (class, count) in tally.classes() {
                let all = memory(app, class.template, class.desired).saturating_mul(count as u64);
                let sum = reserved.entry(class.home).or_default();
                *sum = sum.saturating_add(all);
            }
        });
        let members = cluster::members(app).into_iter().map(|server| ServerId(server.id().uuid()));
        let reachable =
            members.filter(|server| app.reachability(*server) == Reachability::Reachable);
        let candidate = |server: ServerId| {
            let status = app.replica.record::<ServerStatus>(server.document(), server);
            let reserved = reserved.get(&server).copied().unwrap_or_default();
            Candidate { server, capacity: status.unwrap_or_default().memory, reserved }
        };
        let servers = reachable.map(candidate).collect();
        Self { app, caller, request, scope, servers }
    }

    /// Passes over servers that have not answered.
    pub(super) fn without(mut self, silent: &[ServerId]) -> Self {
        self.servers.retain(|one| !silent.contains(&one.server));
        self
    }

    pub(crate) fn plan(&mut self, space: &Doc<Space>) -> Result<Plan, Problem> {
        let template =
            self.app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
        let memory = memory(self.app, space.template, space.desired);
        let backup = match self.named() {
            Some(id) => Some(self.named_backup(space, id)?),
            None => self.newest_backup(space),
        };
        let to = self.home(space, &template, memory, backup.as_ref())?;
        let files = self.files(space, &template, to, backup)?;
        if let Files::Backup(snapshot) = &files {
            keeper_reach::check(self.app, &snapshot.reference)?;
            check_owner(self.app, self.caller, space, snapshot)?;
        }
        if let Some(home) = self.servers.iter_mut().find(|one| one.server == to) {
            home.reserved = home.reserved.saturating_add(memory);
        }
        Ok(Plan { space: space.id(), from: space.placement, to, files })
    }

    /// Chooses the new home. Servers that have the newest files come first, and then the keeper of the backup.
    fn home(
        &self,
        space: &Doc<Space>,
        template: &Template,
        memory: u64,
        backup: Option<&Snapshot>,
    ) -> Result<ServerId, Problem> {
        let Self { app, caller, request, scope, .. } = *self;
        let from = space.placement.server;
        let isolates = |to: ServerId| {
            caller.map_or(Ok(()), |caller| check_isolation(app, caller, space.template, to))
        };
        let may_stay = scope == Scope::Space
            && (space.pending_fill().is_some() || space.moving_to().is_some());
        let allowed = match request
            .server
            .as_ref()
            .map(|key| place::check_home(app, key, template))
            .transpose()?
        {
            Some(to) if to == from && !may_stay => return Err(already_there(app, space, to)),
            Some(to) if scope == Scope::Space => {
                return isolates(to).map(|()| to);
            }
            Some(to) => vec![to],
            None => place::candidates(&app.replica, template),
        };
        let mut fitting = self.servers.clone();
        fitting.retain(|one| {
            let fits = one.capacity.saturating_sub(one.reserved) >= memory;
            allowed.contains(&one.server)
                && if one.server == from { may_stay } else { fits }
                && isolates(one.server).is_ok()
        });
        rank(space.id().uuid(), &mut fitting);
        let backup = backup.map(|snapshot| &snapshot.reference);
        let drawbacks = |to: &ServerId| {
            let lacks_files =
                !self.shares_engine(space, template, *to) && self.copy(space, *to).is_none();
            (lacks_files, backup.and_then(keeper_of) != Some(*to))
        };
        fitting.iter().map(|one| one.server).min_by_key(drawbacks).ok_or_else(|| {
            let detail = format!(
                "no server for platform {} has {} of free memory: stop this space or others, or add a server",
                template.platform, size(memory)
            );
            place::too_old(app, template).unwrap_or_else(|| Problem::new(Code::NoEngine, detail))
        })
    }

    /// Chooses the newest files that still exist, unless the request names a backup. The complete copy
    /// from an unfinished move comes before the last backup, which may be incomplete.
    fn files(
        &self,
        space: &Doc<Space>,
        template: &Template,
        to: ServerId,
        backup: Option<Snapshot>,
    ) -> Result<Files, Problem> {
        let backup = match backup.map(Box::new).map(Files::Backup) {
            Some(files) if self.named().is_some() => return Ok(files),
            backup => backup,
        };
        let data = stored_data(self.app, space, template).join(", ");
        if space.pending_fill().is_none()
            && (data.is_empty() || self.shares_engine(space, template, to))
        {
            return Ok(Files::Kept);
        }
        match (self.copy(space, to).or(backup), self.request.volumes, self.scope) {
            (Some(files), None, _) | (Some(files), _, Scope::Server) => Ok(files),
            (_, Some(_), _) => Ok(Files::Empty(data)),
            // An offer that names a backup promises files.
            (None, None, _)
                if self.request.snapshot.is_none() && was_never_started(self.app, space) =>
            {
                Ok(Files::New)
            }
            (None, None, _) => Err(Problem::new(
                Code::VolumesNotMovable,
                format!(
                    "{} has no backup of {data}: wait for its home, or allow new, empty volumes",
                    space.name
                ),
            )),
        }
    }

    /// Returns the id of the backup that the request insists on. That of an offer is only a minimum.
    fn named(&self) -> Option<&str> {
        self.request.snapshot.as_deref().filter(|_| self.request.term.is_none())
    }

    /// Returns the newest backup that can be had now, or else the newest of all.
    fn newest_backup(&self, space: &Doc<Space>) -> Option<Snapshot> {
        let is_present =
            |one: &Snapshot| keeper_reach::absent_keeper(self.app, &one.reference).is_none();
        let last = last_backup(&self.app.replica, space)?;
        if is_present(&last) {
            return Some(last);
        }
        let all = catalogue::of_space(&self.app.replica, last.space);
        let other = gaps::alternatives(&last, &all).into_iter().find(|one| is_present(one));
        Some(other.cloned().unwrap_or(last))
    }

    fn named_backup(&self, space: &Doc<Space>, id: &str) -> Result<Snapshot, Problem> {
        let own = catalogue::of_space(&self.app.replica, space.id()).into_iter();
        let mut found = own.filter(|snapshot| snapshot.reference.id.starts_with(id));
        match (found.next(), found.next()) {
            (Some(snapshot), None) => Ok(snapshot),
            (Some(_), Some(_)) => Err(Problem::new(
                Code::AmbiguousName,
                format!("several backups begin with `{id}`: give more digits"),
            )),
            (None, _) => Err(Problem::not_found("backup", id)),
        }
    }

    fn shares_engine(&self, space: &Space, template: &Template, to: ServerId) -> bool {
        let from = space.placement.server;
        to == from || share_engine(&self.app.replica, &template.platform, from, to)
    }

    /// Returns the complete copy that a server has from the unfinished move of a space.
    fn copy(&self, space: &Doc<Space>, server: ServerId) -> Option<Files> {
        let placement = space.moving_to()?.placement;
        let status: SpaceStatus = self.app.replica.record(space.id(), server)?;
        let copy = status.files.incoming(placement).filter(|copy| copy.stage == Stage::Ready)?;
        Some(Files::Copy(placement, copy.updated))
    }
}

/// Returns an error if the caller may not give a former owner's backup to the current one, or is a guest who may
/// not have the backup.
fn check_owner(
    app: &App,
    caller: Option<&Caller>,
    space: &Doc<Space>,
    snapshot: &Snapshot,
) -> Result<(), Problem> {
    if !former_owners::is_withheld(&app.replica, caller, space, snapshot) {
        return caller.map_or(Ok(()), |caller| before_share::check_backup(caller, space, snapshot));
    }
    let detail = format!(
        "cannot recover {}: its backup can have files that a former owner has deleted; wait for its home, \
         or ask an admin to recover it",
        space.name
    );
    Err(Problem::new(Code::Forbidden, detail))
}

/// Returns the memory that a space needs now, in bytes. After a loss, none is kept for stopped spaces.
fn memory(app: &App, template: Id<Template>, desired: DesiredState) -> u64 {
    match desired {
        DesiredState::Running => reservation(app.replica.get(template).as_deref()),
        DesiredState::Stopped => 0,
    }
}

/// Returns a plan in the API's form, or the reason why there is none.
pub(crate) fn describe(app: &App, space: &Doc<Space>, plan: Result<&Plan, &Problem>) -> Recovery {
    let (snapshot, time, message) = match plan.map(|plan| &plan.files) {
        Err(problem) => (None, None, problem.detail.clone()),
        Ok(Files::Kept) => (None, None, "keeps the files that survive a stop".to_owned()),
        Ok(Files::Empty(data)) => {
            (None, None, format!("gets empty volumes; the files of {data} are lost"))
        }
        Ok(Files::New) => (None, None, "was never seen to start, and gets new volumes".to_owned()),
        Ok(Files::Copy(_, time)) => (
            None,
            Some(*time),
            "gets the copy from its unfinished move; later changes are lost".to_owned(),
        ),
        Ok(Files::Backup(snapshot)) => {
            let mut message =
                format!("gets a backup of {}; later changes are lost", size(snapshot.bytes()));
            if let Some(problem) = snapshot.problems.first() {
                let all = catalogue::of_space(&app.replica, snapshot.space);
                let effect = incomplete::effect(&app.replica, snapshot, &all);
                message.push_str(&format!(", and the backup is incomplete: {problem}; {effect}"));
            }
            message.extend(
                warnings::around(app, space, snapshot).iter().map(|why| format!("; {why}")),
            );
            (Some(snapshot.reference.id.clone()), Some(snapshot.time), message)
        }
    };
    Recovery {
        space: space.name.clone(),
        space_id: space.id().to_string(),
        owner: user_name(app, space.owner()),
        server: plan.ok().map(|plan| server_name(app, plan.to)),
        snapshot,
        files_time: time.map(|time| time.to_string()),
        message,
    }
}
