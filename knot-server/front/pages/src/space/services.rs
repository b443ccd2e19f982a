//! The services of a space: their section on the overview, and the page with the log of one.

use axum::{extract::State, response::Response};
use knot_api::{Observed, Service, ServiceState, ports::Ports};
use knot_server_http::http::extract::{PathParam, QueryParams};
use knot_server_state::{access::permissions::SpaceAction, app::App};
use knot_server_views::{
    spaces::diagnostics::{self, LogKind, LogQuery, ServiceLogOptions},
    terminals::service_page,
};

use super::{SpaceVisit, promptly, show_log};

/// A service, with the controls that the user has for it now.
pub(super) struct ServiceRow {
    pub(super) name: String,
    pub(super) state: &'static str,
    pub(super) tone: &'static str,
    pub(super) icon: &'static str,
    /// Why the home has not done all that the last restart has asked for.
    pub(super) refusal: Option<String>,
    /// The files that the last restart has discarded.
    pub(super) loss: Option<String>,
    pub(super) ports: Vec<ServicePort>,
    /// The path of the page with a terminal.
    pub(super) terminal: Option<String>,
    pub(super) may_restart: bool,
    /// The names of the volumes that the user may empty; empty for none.
    pub(super) volumes: String,
    pub(super) emptying_restarts_space: bool,
}

/// A port that a service listens on.
pub(super) struct ServicePort {
    /// Its number inside the service.
    pub(super) number: u16,
    pub(super) link: Option<String>,
}

pub(super) fn rows(visit: &SpaceVisit, ports: &Ports) -> Vec<ServiceRow> {
    let row = &visit.row;
    let show = |service: &Service| {
        // The record of an unreachable home may be out of date.
        let is_known = row.home_reachable || service.state == ServiceState::Stopped;
        let current = if is_known { service.state } else { ServiceState::Unknown };
        let (state, tone, icon, may_run) = match current {
            ServiceState::Stopped => ("Stopped", "stopped", "stopped", false),
            ServiceState::Starting => ("Starting", "starting", "starting", true),
            ServiceState::Running => ("Running", "running", "ok", true),
            ServiceState::Restarting => ("Restarting", "starting", "starting", false),
            ServiceState::Finished => ("Finished", "stopped", "check", false),
            ServiceState::KeepsEnding => ("Keeps ending", "warning", "warning", true),
            // It may have failed only its health check.
            ServiceState::Failed => ("Failed", "failed", "failed", true),
            _ => ("Unknown", "unreachable", "unreachable", false),
        };
        let may_restart = row.may.run
            && row.observed != Observed::Provisioning
            && !matches!(current, ServiceState::Stopped | ServiceState::Unknown);
        let may_empty = may_restart && visit.may(SpaceAction::Volumes);
        let mut own = Vec::new();
        for port in ports.ports.iter().filter(|port| port.service.as_ref() == Some(&service.name)) {
            let number = port.service_port.unwrap_or(port.number);
            own.push(ServicePort { number, link: port.link().map(str::to_owned) });
        }
        ServiceRow {
            name: service.name.clone(),
            state,
            tone,
            icon,
            refusal: service.refusal.clone(),
            loss: service.loss.clone(),
            ports: own,
            terminal: (may_run && row.has_terminal()).then(|| service_page(&row.id, &service.name)),
            may_restart,
            volumes: if may_empty { service.volumes.join(", ") } else { String::new() },
            emptying_restarts_space: service.emptying_restarts_space,
        }
    };
    let services = row.setup.as_ref().map(|setup| setup.service_states.as_slice());
    services.unwrap_or_default().iter().map(show).collect()
}

/// `/spaces/{id}/services/{service}/logs`: the tab *Logs* with the log of a service.
pub(crate) async fn log(
    State(app): State<App>,
    mut visit: SpaceVisit,
    PathParam((_, service)): PathParam<(String, String)>,
    QueryParams(LogQuery { generation, .. }): QueryParams<LogQuery>,
) -> Response {
    let wanted = ServiceLogOptions { generation: generation.clone(), follow: false };
    let read = async {
        let reply = diagnostics::query_service_log(&app, &visit.space, &service, &wanted).await?;
        diagnostics::text_of(reply).await
    };
    let (log, starts) =
        tokio::join!(promptly(read), promptly(diagnostics::generations_of(&app, &visit.space)));
    visit.setup.logged_service = service;
    let query = LogQuery { generation, kind: LogKind::Container, follow: false };
    show_log(&app, visit, query, log, starts.unwrap_or_default()).await
}
