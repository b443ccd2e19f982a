//! The tab *Backups* of a space.

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::{model::Space, names::Purpose, replica::Doc};

use super::{
    Visitor,
    spaces::{rights, row},
};
use crate::{
    access::{
        App, Lookup,
        permissions::{self, SpaceAction},
    },
    api::{
        caller::{PathParam, QueryParams},
        causality::document_token,
        spaces::{
            backups::{self, files::FileQuery},
            views::SpaceViews,
        },
        types::BackupDirectory,
    },
    pages::{SpaceBackupsPage, html},
};

pub(super) async fn list(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    let found = Lookup::new(&app).find(&visitor.caller, &key, Purpose::Reading);
    match found {
        Ok(space) => page(&app, visitor, &space, None),
        Err(problem) => visitor.show_problem(problem),
    }
}

pub(super) async fn directory(
    State(app): State<App>,
    visitor: Visitor,
    PathParam((key, backup)): PathParam<(String, String)>,
    QueryParams(query): QueryParams<FileQuery>,
) -> Response {
    match backups::files::directory(&app, &visitor.caller, &key, &backup, &query).await {
        Ok((space, directory)) => page(&app, visitor, &space, Some((query.path, directory))),
        Err(problem) => visitor.show_problem(problem),
    }
}

fn page(
    app: &App,
    Visitor { caller, chrome }: Visitor,
    space: &Doc<Space>,
    directory: Option<(String, BackupDirectory)>,
) -> Response {
    let shown = SpaceViews::new(app, &Lookup::new(app)).show(space);
    let page = SpaceBackupsPage {
        chrome,
        space: row(shown, rights(&caller, space)),
        list: backups::show(app, &caller, space),
        may_replace: permissions::may(&caller, space, SpaceAction::Volumes),
        directory,
    };
    caller.answer(html(&page), &document_token(space)).into_response()
}
