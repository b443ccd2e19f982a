//! Collects what pages show of a space, in addition to the API's view.

use std::sync::Arc;

use knot_core::{
    agent::Report,
    clock::Timestamp,
    model::{PortAccess, Server, Space, SpaceStatus, Template},
    net::AgentPresence,
    replica::Doc,
};
use serde::{Deserialize, Serialize};

use super::{Gauge, Load, SpaceRights, SpaceRow, SshTarget};
use crate::{
    access::{
        Caller,
        permissions::{self, SpaceAction},
    },
    api::events::feed::Feed,
    app::{App, cluster::server_id},
};

/// The precision of a space's last use, in milliseconds. Spaces that are in use keep their order.
const USE_PRECISION: i64 = 10_000;

/// A space with what lists filter and sort by. It is cheap enough to create for all spaces.
pub(super) struct ListedSpace {
    doc: Doc<Space>,
    pub(super) view: Arc<knot_api::Space>,
    /// The narrowest scope that contains it.
    pub(super) scope: Scope,
    /// Its last use, if that differs from the start of its state.
    used: Option<String>,
}

impl ListedSpace {
    /// Returns all spaces that the caller may see.
    pub(super) async fn all(app: &App, feed: &Feed, caller: &Caller) -> Vec<Self> {
        let spaces = feed.spaces(app, caller).await.into_iter();
        spaces.map(|(doc, view)| Self::new(app, caller, doc, view)).collect()
    }

    pub(super) fn new(
        app: &App,
        caller: &Caller,
        doc: Doc<Space>,
        view: Arc<knot_api::Space>,
    ) -> Self {
        let scope = match caller.user {
            user if doc.owner() == user => Scope::Mine,
            user if doc.is_shared_with(user) => Scope::Shared,
            _ => Scope::All,
        };
        let used = last_use(app, &doc, &view).map(|time| time.to_string());
        Self { doc, view, scope, used }
    }

    /// Returns when the space was last used, in RFC 3339 format.
    pub(super) fn used(&self) -> &str {
        self.used.as_ref().or(self.view.since.as_ref()).unwrap_or(&self.view.created)
    }

    /// Returns the texts that a search looks at.
    pub(super) fn texts(&self) -> [&str; 3] {
        [&self.view.name, &self.view.owner, &self.view.template]
    }

    pub(super) fn row(&self, app: &App, caller: &Caller) -> SpaceRow {
        let Self { doc, view, .. } = self;
        let may = rights(caller, doc);
        let template = app.replica.get(doc.template);
        let template = template.as_deref();
        let home = app.replica.get(server_id(doc.placement.server));
        let is_public = |port: &String| doc.access_to_port(port) == PortAccess::Public;
        SpaceRow {
            view: Arc::clone(view),
            may,
            zone: home.map(|home| named_zone(&home)).unwrap_or_default(),
            used: self.used().to_owned(),
            load: report(app, doc).map(|Report { usage, .. }| Load {
                cpu: Gauge { used: usage.millicpus, limit: template.and_then(|one| one.millicpus) },
                memory: Gauge { used: usage.memory, limit: template.and_then(|one| one.memory) },
                disk: usage.disk,
            }),
            ssh: template.filter(|_| may.enter).and_then(|template| self.ssh(app, template)),
            has_public_port: doc.port_access.keys().any(is_public),
        }
    }

    fn ssh(&self, app: &App, template: &Template) -> Option<SshTarget> {
        let gateway = app.replica.get(server_id(app.replica.me()))?;
        let (host, port) = gateway.ssh.rsplit_once(':')?;
        // Editors cannot parse the `+` in `OWNER+SPACE`.
        let login = if self.scope == Scope::Mine { &self.view.name } else { &self.view.id };
        // Only containers have their volumes at the declared paths.
        let has_one_volume = template.volumes.len() == 1 && !template.image.is_empty();
        let directory = template.volumes.values().next().filter(|_| has_one_volume);
        (!template.disabled_features.contains("ssh")).then_some(SshTarget {
            login: login.clone(),
            host: host.to_owned(),
            port: port.parse().ok()?,
            directory: directory.map_or("/", String::as_str).to_owned(),
        })
    }
}

/// Returns a server's zone, or an empty string if its name tells nothing.
pub(super) fn named_zone(server: &Server) -> String {
    if is_zone_named(&server.zone, &server.name) { server.zone.clone() } else { String::new() }
}

/// Returns whether an operator has named a server's zone.
pub(super) fn is_zone_named(zone: &str, server: &str) -> bool {
    zone != server && zone != "default"
}

fn rights(caller: &Caller, space: &Doc<Space>) -> SpaceRights {
    let may = |action| permissions::may(caller, space, action);
    SpaceRights {
        enter: may(SpaceAction::Enter),
        run: may(SpaceAction::Run),
        edit: may(SpaceAction::Edit),
        share: may(SpaceAction::Share),
        relocate: may(SpaceAction::Relocate),
        delete: may(SpaceAction::Delete),
    }
}

fn last_use(app: &App, space: &Doc<Space>, view: &knot_api::Space) -> Option<Timestamp> {
    if let Some(report) = view.route.as_ref().and_then(|_| report(app, space)) {
        let idle = i64::try_from(report.idle).ok()?.saturating_mul(1000);
        let time = Timestamp::now().0.saturating_sub(idle);
        return Some(Timestamp(time - time % USE_PRECISION).max(space.created));
    }
    // The view then has the start of the outage instead.
    (!view.home_reachable).then(|| {
        let status: Option<SpaceStatus> = app.replica.record(space.id(), space.placement.server);
        status.map_or(space.created, |status| status.since)
    })
}

/// Returns what the space's newest agent has last reported to any server.
pub(super) fn report(app: &App, space: &Doc<Space>) -> Option<Report> {
    let agents = app.replica.presence::<AgentPresence>(space.id()).into_iter();
    agents.max_by_key(|(_, agent)| (agent.generation, agent.report.is_some()))?.1.report
}

/// The group of spaces that a list shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// The user's own.
    Mine,
    /// Those that are shared with the user.
    Shared,
    /// All that the user may see.
    #[default]
    All,
}
