//! The pages of a space: a header, and one of its tabs.

pub(super) mod backups;
mod chart;
mod log;
pub(super) mod overview;
mod problems;
pub(super) mod review;
pub(super) mod services;
pub(super) mod settings;
mod setup;
mod start;
mod unused_volumes;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use askama::Template;
use axum::{
    extract::{FromRequestParts, State},
    http::request::Parts,
    response::{IntoResponse as _, Response},
};
use knot_api::{
    GenerationLogs,
    ports::{Access, Ports},
    review::Review,
    terminals::Terminal,
};
use knot_core::{model::Space, names::Purpose, replica::Doc};
use knot_server_http::{
    html::html_with_values,
    http::{
        causality::document_token,
        extract::{PathParam, QueryParams},
    },
    ports::editor,
};
use knot_server_rules::spaces::{continuation, twins};
use knot_server_state::{
    access::{
        Lookup, may_enter,
        permissions::{self, SpaceAction},
    },
    app::App,
    problem::{Code, Problem},
};
use knot_server_views::{
    activity::Query,
    feed::item::SpaceItem,
    spaces::{
        SpaceViews,
        diagnostics::{self, LogKind, LogQuery},
        second_copy,
    },
    terminals,
};
use knot_templates::template_file::notation::SEALED;
use serde::Deserialize;

use self::{
    chart::Chart,
    problems::{Circumstances, Control},
    setup::SetupView,
    start::StepState,
};
use super::{
    ActivityRow, Chrome, Conflict, Markdown, ParameterField, ServerChoice, SpaceRow, VolumeRow,
    activity::{self, ActivityTab},
    conflicts::conflict,
    rows::ListedSpace,
    visitor::Visitor,
};

pub use backups::{BackupContent, BackupPart, BackupsTab, OpenedBackup};
pub use start::StartProgress;

/// `/spaces/{id}`, and the tabs below it.
#[derive(Template)]
#[template(path = "space.html")]
pub struct SpacePage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The space.
    pub space: SpaceRow,
    /// Its fields with conflicts.
    pub conflicts: Vec<Conflict>,
    /// Its open terminals.
    pub terminals: Vec<Terminal>,
    /// The content of the page below the header.
    pub tab: Tab,
}

/// What the pages of a space show of its template.
#[derive(Default)]
struct AboutTemplate {
    /// `None` if there is none, or if the user may not see the template.
    readme: Option<Markdown>,
}

impl SpacePage {
    /// Returns the name of the current tab.
    fn current(&self) -> &'static str {
        match self.tab {
            Tab::Overview(_) => "overview",
            Tab::Review(_) => "review",
            Tab::Logs(_) => "logs",
            Tab::Activity(_) => "activity",
            Tab::Backups(_) => "backups",
            Tab::Sharing(_) => "sharing",
            Tab::Settings(_) => "settings",
        }
    }

    /// Returns the names of the tabs that the user can open, and whether each is the current one.
    fn tabs(&self, work: Option<&review::HasWork>) -> Vec<(&'static str, bool)> {
        let (may, current) = (self.space.may, self.current());
        let has_work = self.space.confined_to.is_some() || work.is_some_and(|work| work.0);
        let all = [
            ("overview", true),
            ("review", current == "review" || (may.enter && has_work)),
            ("logs", true),
            ("activity", true),
            ("backups", true),
            ("sharing", may.share),
            ("settings", may.edit || may.relocate),
        ];
        all.into_iter()
            .filter_map(|(name, is_open)| is_open.then_some((name, name == current)))
            .collect()
    }

    fn audience(access: &Access) -> &'static str {
        match access {
            Access::Owner => "Users of this space",
            Access::SignedIn => "Everyone signed in",
            Access::Public => "Anyone with the link",
        }
    }
}

/// A tab of a space.
#[derive(Clone, Debug)]
pub enum Tab {
    /// What is open in the space, or how its start is going.
    Overview(OverviewTab),
    /// The work of a confined token.
    Review(Box<Review>),
    /// One of its logs.
    Logs(LogsTab),
    /// Its entries in the activity log.
    Activity(ActivityTab),
    /// Its backups, or the files in one of them.
    Backups(BackupsTab),
    /// The users of the space and of its ports.
    Sharing(SharingTab),
    /// Everything else that users can change.
    Settings(SettingsTab),
}

/// The first tab of a space.
#[derive(Clone, Debug, Default)]
pub struct OverviewTab {
    /// The start that is in progress or has failed. The tab then shows nothing else.
    pub start: Option<StartProgress>,
    /// Whether users start the agent by hand, and this user may see the command.
    pub by_hand: bool,
    /// The ports, and their URLs.
    pub ports: Ports,
    /// Whether the user has an SSH key.
    pub has_key: bool,
    /// The latest entries of the activity log.
    pub activity: Vec<ActivityRow>,
    /// CPU usage in each of the last minutes, in thousandths of a core.
    pub cpu: Vec<u64>,
    /// How long the space runs without being used.
    pub idle_timeout: Option<Duration>,
    /// The names of its volumes, without those that hold its systems.
    pub volumes: Vec<String>,
    /// The spaces that must be running before this one starts, as id and name.
    pub depends_on: Vec<(String, String)>,
}

/// A log of a space.
#[derive(Clone, Debug)]
pub struct LogsTab {
    /// The API's name for the kind of the log.
    pub kind: &'static str,
    /// The generation that the user has chosen; `None` for the latest.
    pub chosen: Option<String>,
    /// The earlier generations that have logs, newest first.
    pub earlier: Vec<String>,
    /// The generation and the text of the log, or why there is none.
    pub log: Result<(String, String), String>,
}

/// The users of a space and of its ports.
#[derive(Clone, Debug, Default)]
pub struct SharingTab {
    /// The HTML of the notices about the consent, and about the restart that guests wait for.
    pub consent: String,
    /// The users that it is shared with, as id and name.
    pub users: Vec<(String, String)>,
    /// The users who may accept the space as their own, as id and name.
    pub offered_to: Vec<(String, String)>,
    /// The ports.
    pub ports: Ports,
}

/// The settings of a space.
#[derive(Clone, Debug, Default)]
pub struct SettingsTab {
    /// The last author of each text field.
    pub writers: BTreeMap<&'static str, String>,
    /// All spaces that this one may depend on, including those that it does.
    pub dependencies: Vec<Dependency>,
    /// The template's parameters with the space's values.
    pub parameters: Vec<ParameterField>,
    /// The volumes.
    pub volumes: Vec<VolumeRow>,
    /// The servers that the space can move to; `None` if the user may not move it.
    pub placing: Option<MoveTargets>,
}

impl SettingsTab {
    fn writer(&self, field: &str) -> &str {
        self.writers.get(field).map_or("Another user", String::as_str)
    }
}

/// A possible dependency of a space.
#[derive(Clone, Debug)]
pub struct Dependency {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// Whether the space depends on it.
    pub chosen: bool,
}

/// The servers that a space can move to.
#[derive(Clone, Debug, Default)]
pub struct MoveTargets {
    /// The servers that could be the space's home, without the current one.
    pub servers: Vec<ServerChoice>,
    /// The outcome of a recovery with the newest files; `None` if it needs empty volumes or a server.
    pub recovery: Option<knot_api::Recovery>,
    /// The backups that a recovery can restore, newest first, as id and description.
    pub backups: Vec<(String, String)>,
}

/// How long a page waits for a home or an agent. It shows what is missing after its next refresh.
const PART_TIMEOUT: Duration = Duration::from_secs(2);

/// A visit to a page of the space that the path names.
pub(super) struct SpaceVisit {
    visitor: Visitor,
    space: Doc<Space>,
    row: SpaceRow,
    /// Empty, except on the overview and with the log of a service.
    setup: SetupView,
}

#[derive(Deserialize)]
struct SpacePath {
    space: String,
}

impl FromRequestParts<App> for SpaceVisit {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Response> {
        let visitor = Visitor::from_request_parts(parts, app).await?;
        let path = PathParam::<SpacePath>::from_request_parts(parts, app).await;
        let (lookup, caller) = (Lookup::new(app), &visitor.caller);
        match path.and_then(|PathParam(path)| lookup.find(caller, &path.space, Purpose::Reading)) {
            Ok(space) => {
                let view = Arc::new(knot_api::Space {
                    continuation: continuation::show(app, caller, &space),
                    other_copies: twins::show(app, Some(caller), &space),
                    files: second_copy::show(app, &space),
                    ..SpaceViews::new(app, &lookup).show(&space)
                });
                let row = ListedSpace::new(caller, SpaceItem::new(app, space.clone(), view))
                    .row(app, caller);
                Ok(Self { visitor, space, row, setup: SetupView::default() })
            }
            Err(problem) => Err(visitor.show_problem(problem)),
        }
    }
}

impl SpaceVisit {
    fn may(&self, action: SpaceAction) -> bool {
        permissions::may(&self.visitor.caller, &self.space, action)
    }

    async fn show(self, app: &App, tab: Result<Tab, Problem>) -> Response {
        let tab = match tab {
            Ok(tab) => tab,
            Err(problem) => return self.visitor.show_problem(problem),
        };
        let Self { visitor: Visitor { caller, chrome }, space, row, setup } = self;
        // For other users, a look at the terminals would be an entry into the space, which is logged.
        let is_user = space.owner() == caller.user || space.is_shared_with(caller.user);
        let terminals = match is_user && row.has_terminal() {
            true => promptly(terminals::of_space(app, &space)).await.unwrap_or_default(),
            false => Vec::new(),
        };
        let conflicts = row.conflicts.iter().cloned().map(conflict).collect();
        let about = app.replica.get(space.template).map(|template| AboutTemplate {
            readme: (!template.readme.is_empty()
                && permissions::may_use_template(&caller, &template))
            .then(|| Markdown(template.readme.clone())),
        });
        let page = SpacePage { chrome, space: row, conflicts, terminals, tab };
        let editor =
            if may_enter(app, &caller, &space) { editor::url(app, &space).await } else { None };
        let page = html_with_values(
            &page,
            &[
                ("template", &about.unwrap_or_default()),
                ("setup", &setup),
                ("editor", &editor),
                ("work", &review::HasWork::of(app, &space)),
                ("circumstances", &Circumstances::new(app, &caller, &space)),
                ("service", &setup.logged_service),
            ],
        );
        caller.answer(page, &document_token(&space)).into_response()
    }
}

async fn promptly<T>(part: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    let late = |_| Problem::new(Code::AgentUnreachable, "the space's home has not replied yet");
    tokio::time::timeout(PART_TIMEOUT, part).await.map_err(late)?
}

pub(super) async fn logs(
    State(app): State<App>,
    visit: SpaceVisit,
    QueryParams(query): QueryParams<LogQuery>,
) -> Response {
    let (log, starts) = tokio::join!(
        promptly(diagnostics::log_text(&app, &visit.space, &query)),
        promptly(diagnostics::generations_of(&app, &visit.space))
    );
    show_log(&app, visit, query, log, starts.unwrap_or_default()).await
}

async fn show_log(
    app: &App,
    visit: SpaceVisit,
    query: LogQuery,
    log: Result<(String, String), Problem>,
    starts: Vec<GenerationLogs>,
) -> Response {
    let tab = LogsTab {
        kind: match query.kind {
            LogKind::Provision => "provision",
            LogKind::Container => "container",
        },
        chosen: query.generation,
        earlier: starts.into_iter().skip(1).map(|start| start.generation).collect(),
        log: log.map_err(|problem| problem.detail),
    };
    visit.show(app, Ok(Tab::Logs(tab))).await
}

pub(super) async fn activity(
    State(app): State<App>,
    visit: SpaceVisit,
    QueryParams(Query { before, .. }): QueryParams<Query>,
) -> Response {
    let query = Query { before, fields: true, ..Query::default() };
    let tab = activity::of_space(&app, &visit.visitor.caller, &visit.space, query).await;
    visit.show(&app, tab.map(Tab::Activity)).await
}
