//! The activity log: writing it for every request, and reading it.

mod actions;
mod fields;
mod record;
mod values;

use axum::{Json, extract::State};
use knot_api::{Activity, ActivityEntry, ActivityOutcome};
use knot_core::{
    id::{DocId, Id, ServerId},
    model::{Server, Space},
    replica::CausalityToken,
};
use serde::Deserialize;

use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    activity::{Error, Filter, Page, Position},
    app::{App, Reachability},
    auth::roles::Permission,
    http::{causality::WithToken, extract::QueryParams},
    problem::{Code, Problem},
};

pub(crate) use record::record;

/// The default and the maximum number of entries in a response.
const LIMITS: (usize, usize) = (50, 500);
/// The maximum with changed fields, which are read from the history of each document.
const MAX_WITH_FIELDS: usize = 50;

/// Selects a part of the log.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Query {
    pub(crate) user: Option<String>,
    pub(crate) object: Option<String>,
    pub(crate) action: Option<String>,
    pub(crate) server: Option<String>,
    pub(crate) refused: bool,
    pub(crate) before: Option<String>,
    pub(crate) after: Option<String>,
    pub(crate) limit: Option<usize>,
    pub(crate) fields: bool,
}

/// Lists the activity log, newest entries first. Requires the permission `activity`.
///
/// Every server has the entries of all servers that it can reach. To follow the log, repeat the
/// request with `after`, until it returns no entries and the same `latest`.
#[utoipa::path(
    get, path = "/activity", tag = "activity", responses((status = 200, body = Activity)),
    params(
        ("user" = Option<String>, Query, description = "Only requests of this user: a name or id."),
        ("object" = Option<String>, Query, description = "Only requests that concern this object: a \
                                                          name or id."),
        ("action" = Option<String>, Query, description = "Only this action, such as `start-space`."),
        ("server" = Option<String>, Query, description = "Only requests through this server: a name \
                                                          or id."),
        ("refused" = Option<bool>, Query, description = "Only refused requests."),
        ("before" = Option<String>, Query, description = "`older` of the previous page."),
        ("after" = Option<String>, Query, description = "`latest` of an earlier response: returns \
                                                         what has arrived since."),
        ("limit" = Option<usize>, Query, description = "Maximum number of entries: 50 by default, up \
                                                        to 500, or 50 with `fields`."),
        ("fields" = Option<bool>, Query, description = "Whether to include changed fields."),
    )
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    QueryParams(query): QueryParams<Query>,
) -> Result<WithToken<Json<Activity>>, Problem> {
    let activity = read(&app, &caller, query).await?;
    Ok(caller.answer(Json(activity), &CausalityToken::new()))
}

/// Returns the selected part of the log, if the caller may read it.
pub(crate) async fn read(app: &App, caller: &Caller, query: Query) -> Result<Activity, Problem> {
    permissions::check(caller, Action::ReadActivity)?;
    select(app, caller, query).await
}

/// Returns what users have done with a space that the caller may see. Addresses and refused
/// requests require the permission `activity`.
pub(crate) async fn read_about(
    app: &App,
    caller: &Caller,
    space: Id<Space>,
    query: Query,
) -> Result<Activity, Problem> {
    let id = space.to_string();
    let mut activity = select(app, caller, Query { object: Some(id.clone()), ..query }).await?;
    // The filter also matches names.
    activity.entries.retain(|entry| entry.objects.iter().any(|object| object.id == id));
    if !caller.may(Permission::Activity) {
        activity.entries.retain(|entry| entry.outcome == ActivityOutcome::Done);
        activity.entries.iter_mut().for_each(|entry| entry.address.clear());
    }
    Ok(activity)
}

async fn select(app: &App, caller: &Caller, query: Query) -> Result<Activity, Problem> {
    let Query { user, object, action, server, refused, before, after, limit, fields } = query;
    let user =
        user.map(|name| crate::names::users::stored_spelling(&app.replica, &name).unwrap_or(name));
    let action = action.as_deref().map(knot_input::keyword::normal);
    let filter = Filter::new(
        user.as_deref(),
        object.as_deref(),
        action.as_deref(),
        server.as_deref(),
        refused,
    );
    let max = if fields { MAX_WITH_FIELDS } else { LIMITS.1 };
    let limit = limit.unwrap_or(LIMITS.0).clamp(1, max);
    let page = match after {
        Some(cursor) => app.activity.after(filter, cursor, limit).await,
        None => {
            let before = before.map(|before| Position::from_text(&before)).transpose();
            app.activity.newest(filter, before.map_err(problem)?, limit).await
        }
    };
    let Page { mut entries, older, latest } = page.map_err(problem)?;
    add_names(app, &mut entries);
    if fields {
        fields::add(app, caller, &mut entries).await;
    }
    let unreachable = unreachable(app);
    Ok(Activity { entries, older: older.map(Position::to_text), latest, unreachable })
}

/// Names the objects whose name the server that wrote the entry did not know.
fn add_names(app: &App, entries: &mut [ActivityEntry]) {
    let objects = entries.iter_mut().flat_map(|entry| &mut entry.objects);
    for object in objects.filter(|object| object.name.is_empty()) {
        let doc = format!("{}/{}", object.kind, object.id).parse::<DocId>().ok();
        object.name = doc.and_then(|doc| app.replica.name_of(doc)).unwrap_or_default();
    }
}

fn problem(error: Error) -> Problem {
    match error {
        Error::Cursor(_) => Problem::new(Code::MalformedRequest, error.to_string()),
        error => {
            tracing::error!(%error, "cannot read the activity log");
            Problem::internal()
        }
    }
}

fn unreachable(app: &App) -> Vec<String> {
    let servers = app.replica.list::<Server>().into_iter().filter(|server| {
        let reachability = app.reachability(ServerId(server.id().uuid()));
        // Without a key, it is an invitation.
        server.key.is_some() && reachability != Reachability::Reachable
    });
    let mut names: Vec<_> = servers.map(|server| server.name.clone()).collect();
    names.sort();
    names
}
