//! The pages of one space.

pub(super) mod overview;
pub(super) mod settings;

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{FromRequestParts, State},
    http::request::Parts,
    response::{IntoResponse as _, Response},
};
use knot_core::{model::Space, names::Purpose, replica::Doc};
use serde::Deserialize;

use super::{Visitor, activity, conflict, rows::ListedSpace};
use crate::{
    access::{
        App, Code, Lookup, Problem,
        permissions::{self, SpaceAction},
    },
    api::{
        activity::Query,
        caller::{PathParam, QueryParams},
        causality::document_token,
        spaces::{
            backups::{self, files::FileQuery},
            diagnostics::{self, LogKind, LogQuery},
            views::SpaceViews,
        },
        terminals,
    },
    pages::{BackupsTab, LogsTab, SpacePage, SpaceRow, Tab, html},
};

/// How long a page waits for a home or an agent. It shows what is missing after its next refresh.
const PART_TIMEOUT: Duration = Duration::from_secs(2);

/// A visit to a page of the space that the path names.
pub(super) struct SpaceVisit {
    visitor: Visitor,
    space: Doc<Space>,
    row: SpaceRow,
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
                let view = Arc::new(SpaceViews::new(app, &lookup).show(&space));
                let row = ListedSpace::new(app, caller, space.clone(), view).row(app, caller);
                Ok(Self { visitor, space, row })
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
        let Self { visitor: Visitor { caller, chrome }, space, row } = self;
        // For other users, a look at the terminals would be an entry into the space, which is logged.
        let is_user = space.owner() == caller.user || space.is_shared_with(caller.user);
        let terminals = match is_user && row.has_terminal() {
            true => promptly(terminals::of_space(app, &space)).await.unwrap_or_default(),
            false => Vec::new(),
        };
        let conflicts = row.conflicts.iter().cloned().map(conflict).collect();
        let page = html(&SpacePage { chrome, space: row, conflicts, terminals, tab });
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
    let tab = LogsTab {
        kind: match query.kind {
            LogKind::Provision => "provision",
            LogKind::Container => "container",
        },
        chosen: query.generation,
        earlier: starts.into_iter().flatten().skip(1).map(|start| start.generation).collect(),
        log: log.map_err(|problem| problem.detail),
    };
    visit.show(&app, Ok(Tab::Logs(tab))).await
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

pub(super) async fn backups(State(app): State<App>, visit: SpaceVisit) -> Response {
    let tab = backups_tab(&app, &visit);
    visit.show(&app, Ok(Tab::Backups(tab))).await
}

pub(super) async fn backup(
    State(app): State<App>,
    visit: SpaceVisit,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(query): QueryParams<FileQuery>,
) -> Response {
    let read = backups::files::directory(&app, &visit.visitor.caller, &key, &backup, &query).await;
    let tab = read.map(|(_, directory)| BackupsTab {
        directory: Some((query.path, directory)),
        ..backups_tab(&app, &visit)
    });
    visit.show(&app, tab.map(Tab::Backups)).await
}

fn backups_tab(app: &App, visit: &SpaceVisit) -> BackupsTab {
    let list = backups::show(app, &visit.visitor.caller, &visit.space);
    BackupsTab { list, may_replace: visit.may(SpaceAction::Volumes), directory: None }
}
