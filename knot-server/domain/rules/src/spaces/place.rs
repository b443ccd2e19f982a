//! Chooses the home of a space.

use std::collections::BTreeSet;

use knot_backups::keepers;
use knot_core::{
    id::{Id, ServerId},
    model::{self, Placement, Server, ServerStatus, Template},
    replica::Doc,
};
use knot_reconciler::placement::{self, Candidate, reservation};
use knot_server_monitoring::health::Vitals;
use knot_server_state::{
    access::{Caller, Lookup, check_isolation, lookup::find_server},
    app::{App, Reachability},
    problem::{Code, Problem},
};

/// The need of a space whose files come from a keeper. Servers show this feature by their record as a keeper.
pub(super) const KEEPERS: &str = "keepers";

/// A space that needs a home.
pub(crate) struct NewSpace<'a> {
    pub(crate) app: &'a App,
    pub(crate) caller: &'a Caller,
    pub(crate) id: Id<model::Space>,
    pub(crate) template: &'a Doc<Template>,
    /// The result of [`needs_of`].
    pub(crate) needed: &'a Template,
}

impl NewSpace<'_> {
    /// Chooses a reachable server with much free memory.
    pub(crate) fn place(&self, lookup: &Lookup<'_>) -> Result<Placement, Problem> {
        let available = self.available(self.candidates(lookup));
        let home = placement::choose(
            self.id.uuid(),
            reservation(Some(self.template)),
            self.app.replica.me(),
            available,
        );
        Ok(Placement { term: 1, server: home.ok_or_else(|| no_engine(self.app, self.needed))? })
    }

    /// Chooses a reachable server for a request with an idempotency key. The choice does not depend on
    /// which server receives the request.
    pub(crate) fn place_by_key(&self, lookup: &Lookup<'_>) -> Result<Placement, Problem> {
        let available = self.available(self.candidates(lookup));
        let home =
            placement::choose_by_key(self.id.uuid(), reservation(Some(self.template)), available);
        Ok(Placement { term: 1, server: home.ok_or_else(|| no_engine(self.app, self.needed))? })
    }

    fn candidates(&self, lookup: &Lookup<'_>) -> Vec<Candidate> {
        let Self { app, caller, template, needed, .. } = *self;
        let isolates =
            |server: &ServerId| check_isolation(app, caller, template.id(), *server).is_ok();
        let candidate = |server: ServerId| {
            let status = app.replica.shared_record::<ServerStatus>(server.document(), server);
            Candidate {
                server,
                capacity: status.map(|status| status.memory).unwrap_or_default(),
                reserved: lookup.reserved(server),
            }
        };
        prefer(candidates(app, needed), isolates).into_iter().map(candidate).collect()
    }

    /// Returns the reachable candidates; only the healthy ones if there are any.
    fn available(&self, mut candidates: Vec<Candidate>) -> Vec<Candidate> {
        candidates.retain(|one| self.reaches(one.server));
        prefer(candidates, |one| {
            Vitals::of(&self.app.replica, one.server).is_some_and(|vitals| vitals.is_healthy())
        })
    }

    fn reaches(&self, server: ServerId) -> bool {
        self.app.reachability(server) == Reachability::Reachable
    }
}

/// Returns the items that are preferred, or all if none is.
fn prefer<T>(items: Vec<T>, is_preferred: impl Fn(&T) -> bool) -> Vec<T> {
    let (preferred, others): (Vec<_>, _) = items.into_iter().partition(is_preferred);
    if preferred.is_empty() { others } else { preferred }
}

/// Returns the server that a caller has named, if it can be the home.
pub(crate) fn check_home(app: &App, key: &str, template: &Template) -> Result<ServerId, Problem> {
    let server = find_server(app, key)?;
    let id = ServerId(server.id().uuid());
    if app.reachability(id) != Reachability::Reachable {
        return Err(Problem::new(
            Code::HomeUnreachable,
            format!("server {} is unreachable: choose another one", server.name),
        ));
    }
    if !candidates(app, template).contains(&id) {
        return Err(Problem::new(
            Code::NoEngine,
            format!(
                "server {} has no engine for platform {}, is outside the template's zones, or too \
                 old for it: choose another one, or start the engine there",
                server.name, template.platform
            ),
        ));
    }
    Ok(id)
}

/// Returns the servers that can run a template: they are in its zones, have the features that it
/// needs, and report an engine for its platform.
pub fn candidates(app: &App, template: &Template) -> Vec<ServerId> {
    let servers = app.replica.list::<Server>();
    let candidates = servers.iter().filter_map(|server| {
        let id = ServerId(server.id().uuid());
        let status = app.replica.shared_record::<ServerStatus>(server.id(), id)?;
        let has_engine = status.platforms.contains(&template.platform);
        let is_new_enough = template
            .needs
            .difference(&status.features)
            .all(|need| need == KEEPERS && keepers::status(&app.replica, id).is_some());
        (has_engine && is_new_enough && template.allows_zone(&server.zone)).then_some(id)
    });
    candidates.collect()
}

/// Returns a template with all features that a new home of its space needs. The template may have stopped
/// allowing repositories since the space was created.
pub(super) fn needs_of(space: &model::Space, template: &Template) -> Template {
    let mut needed = template.clone();
    let awaits_keeper = match space.pending_fill() {
        Some(model::Source::Snapshot(snapshot)) => keepers::keeper_of(snapshot).is_some(),
        _ => false,
    };
    let features = [
        (KEEPERS, awaits_keeper),
        ("confined", space.confined_to.is_some()),
        ("repositories", space.repository.is_some()),
        ("ttl", space.time_to_live().is_some()),
    ];
    needed.needs.extend(
        features.into_iter().filter(|(_, is_needed)| *is_needed).map(|(name, _)| name.to_owned()),
    );
    needed
}

/// Returns the problem for a template whose engine only servers have that are too old for it.
pub(super) fn too_old(app: &App, template: &Template) -> Option<Problem> {
    let reachable = |template: &Template| {
        let mut servers = candidates(app, template).into_iter();
        servers.any(|server| app.reachability(server) == Reachability::Reachable)
    };
    let plain = Template { needs: BTreeSet::new(), ..template.clone() };
    (!reachable(template) && reachable(&plain)).then(|| {
        let needs = Vec::from_iter(template.needs.iter().map(String::as_str)).join(", ");
        let detail = format!(
            "the reachable servers with platform {} are too old for this space, which needs {needs}: \
             ask an admin to upgrade one",
            template.platform
        );
        Problem::new(Code::NoEngine, detail)
    })
}

fn no_engine(app: &App, template: &Template) -> Problem {
    if let Some(problem) = too_old(app, template) {
        return problem;
    }
    let zones: Vec<_> = template.zones.iter().map(String::as_str).collect();
    let zones = match zones.is_empty() {
        true => String::new(),
        false => format!(" in the template's zones ({})", zones.join(", ")),
    };
    let platform = &template.platform;
    Problem::new(
        Code::NoEngine,
        format!(
            "no reachable server{zones} has an engine for platform {platform}: start the engine on \
             a server, or change the template's platform; GET /api/v1/servers lists the platforms \
             of each server"
        ),
    )
}
