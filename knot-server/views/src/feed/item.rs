//! A space with its view, as events and lists show it.

use std::sync::Arc;

use knot_core::{
    agent::Report,
    clock::Timestamp,
    model::{Space, SpaceStatus},
    net::AgentPresence,
    replica::Doc,
};
use knot_server_state::app::App;

/// The precision of a space's last use, in milliseconds. Spaces that are in use keep their order.
const USE_PRECISION: i64 = 10_000;

/// A space with what lists filter and sort by.
pub struct SpaceItem {
    /// The document, as it was read for the view. It decides who may see the view.
    pub doc: Doc<Space>,
    pub view: Arc<knot_api::Space>,
    /// Its last use, if that differs from the start of its state.
    used: Option<String>,
}

impl SpaceItem {
    pub fn new(app: &App, doc: Doc<Space>, view: Arc<knot_api::Space>) -> Self {
        let used = last_use(app, &doc, &view).map(|time| time.to_string());
        Self { doc, view, used }
    }

    /// Returns when the space was last used, in RFC 3339 format.
    pub fn used(&self) -> &str {
        self.used.as_ref().or(self.view.since.as_ref()).unwrap_or(&self.view.created)
    }

    /// Returns the texts that a search looks at.
    pub fn texts(&self) -> [&str; 3] {
        [&self.view.name, &self.view.owner, &self.view.template]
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
pub fn report(app: &App, space: &Doc<Space>) -> Option<Report> {
    let agents = app.replica.presence::<AgentPresence>(space.id()).into_iter();
    agents.max_by_key(|(_, agent)| (agent.generation, agent.report.is_some()))?.1.report
}
