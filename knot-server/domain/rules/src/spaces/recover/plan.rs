//! Chooses the new home and the files of spaces that are recovered.

use std::collections::HashMap;

use knot_api::{RecoverSpace, Recovery, size};
use knot_backups::volumes::{catalogue, gaps};
use knot_core::{
    clock::Timestamp,
    id::{Id, ServerId},
    model::{
        DesiredState, Placement, ServerStatus, Snapshot, Source, Space, SpaceStatus, Stage,
        Template,
    },
    replica::Doc,
    schema::Edit,
};
use knot_reconciler::{
    engines::share_engine,
    last_backup,
    placement::{Candidate, rank, reservation},
    tally::Tally,
};
use knot_server_state::{
    access::{Caller, check_isolation, lookup::user_name},
    app::{
        App, Reachability,
        cluster::{self, server_name},
    },
    problem::{Code, Problem},
};

use super::{already_there, stored_data};
use crate::spaces::{place, start::template_deleted};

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
}

impl Plan {
    /// Writes the recovery, unless the space has got another placement since it was planned.
    pub(crate) fn apply(self, edit: &mut Edit<'_, Space>) {
        if edit.placement != self.from {
            return;
        }
        let placement = edit.next_placement(self.to);
        edit.set(Space::placement, placement);
        match self.files {
            Files::Kept => {}
            Files::Copy(moved, _) => Space::replace_volumes(edit, moved, Source::Copy),
            Files::Backup(snapshot) => {
                Space::replace_volumes(edit, placement, Source::Snapshot(snapshot.reference))
            }
            Files::Empty(_) => edit.set(Space::volumes_reset_at, placement),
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
    caller: &'a Caller,
    request: &'a RecoverSpace,
    scope: Scope,
    /// The reachable servers.
    servers: Vec<Candidate>,
}

impl<'a> Planner<'a> {
    pub(crate) fn new(
        app: &'a App,
        caller: &'a Caller,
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

    pub(crate) fn plan(&mut self, space: &Doc<Space>) -> Result<Plan, Problem> {
        let template =
            self.app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
        let memory = memory(self.app, space.template, space.desired);
        let to = self.home(space, &place::needs_of(space, &template), memory)?;
        let files = self.files(space, &template, to)?;
        if let Some(home) = self.servers.iter_mut().find(|one| one.server == to) {
            home.reserved = home.reserved.saturating_add(memory);
        }
        Ok(Plan { space: space.id(), from: space.placement, to, files })
    }

    /// Chooses the new home. Servers that have the newest files come first.
    fn home(
        &self,
        space: &Doc<Space>,
        template: &Template,
        memory: u64,
    ) -> Result<ServerId, Problem> {
        let Self { app, caller, request, scope, .. } = *self;
        let from = space.placement.server;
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
                return check_isolation(app, caller, space.template, to).map(|()| to);
            }
            Some(to) => vec![to],
            None => place::candidates(app, template),
        };
        let mut fitting = self.servers.clone();
        fitting.retain(|one| {
            let fits = one.capacity.saturating_sub(one.reserved) >= memory;
            allowed.contains(&one.server)
                && if one.server == from { may_stay } else { fits }
                && check_isolation(app, caller, space.template, one.server).is_ok()
        });
        rank(space.id().uuid(), &mut fitting);
        let lacks_files = |to: &ServerId| {
            !self.shares_engine(space, template, *to) && self.copy(space, *to).is_none()
        };
        fitting.iter().map(|one| one.server).min_by_key(lacks_files).ok_or_else(|| {
            let detail = format!(
                "no server for platform {} has {} of free memory: stop this space or others, or add a server",
                template.platform, size(memory)
            );
            place::too_old(app, template).unwrap_or_else(|| Problem::new(Code::NoEngine, detail))
        })
    }

    fn files(
        &self,
        space: &Doc<Space>,
        template: &Template,
        to: ServerId,
    ) -> Result<Files, Problem> {
        if let Some(id) = &self.request.snapshot {
            return self.named_backup(space, id);
        }
        let data = stored_data(self.app, space, template).join(", ");
        if space.pending_fill().is_none()
            && (data.is_empty() || self.shares_engine(space, template, to))
        {
            return Ok(Files::Kept);
        }
        let backup = || last_backup(&self.app.replica, space).map(Box::new).map(Files::Backup);
        match (self.copy(space, to).or_else(backup), self.request.volumes, self.scope) {
            (Some(files), None, _) | (Some(files), _, Scope::Server) => Ok(files),
            (_, Some(_), _) => Ok(Files::Empty(data)),
            (None, None, _) => Err(Problem::new(
                Code::VolumesNotMovable,
                format!(
                    "{} has no backup of {data}: wait for its home, or allow new, empty volumes",
                    space.name
                ),
            )),
        }
    }

    fn named_backup(&self, space: &Doc<Space>, id: &str) -> Result<Files, Problem> {
        let own = catalogue::of_space(&self.app.replica, space.id()).into_iter();
        let mut found = own.filter(|snapshot| snapshot.reference.id.starts_with(id));
        match (found.next(), found.next()) {
            (Some(snapshot), None) => Ok(Files::Backup(Box::new(snapshot))),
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
        Ok(Files::Kept) => {
            (None, None, "keeps any volumes; files outside them are lost".to_owned())
        }
        Ok(Files::Empty(data)) => {
            (None, None, format!("gets empty volumes; the files of {data} are lost"))
        }
        Ok(Files::Copy(_, time)) => (
            None,
            Some(*time),
            "gets the copy from its unfinished move; later changes are lost".to_owned(),
        ),
        Ok(Files::Backup(snapshot)) => {
            let mut message =
                format!("gets a backup of {}; later changes are lost", size(snapshot.bytes()));
            let all = catalogue::of_space(&app.replica, snapshot.space);
            if let Some(problem) = snapshot.problems.first() {
                let effect = gaps::describe(snapshot, &all);
                message.push_str(&format!(", and the backup is incomplete: {problem}; {effect}"));
            }
            message.extend(gaps::passed_over(snapshot, &all).map(|why| format!("; {why}")));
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
