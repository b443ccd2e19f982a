//! The activity log, as far as a caller may read it.

mod fields;
mod values;

use knot_api::{Activity, ActivityEntry, ActivityOutcome};
use knot_core::{
    id::{DocId, Id, ServerId},
    model::{Server, Space},
};
use knot_server_monitoring::activity::{Error, Filter, Page, Position};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::{App, Reachability},
    auth::roles::Permission,
    problem::{Code, Problem},
};
use serde::Deserialize;

/// The default and the maximum number of entries in a response.
const LIMITS: (usize, usize) = (50, 500);

/// The maximum with changed fields, which are read from the history of each document.
const MAX_WITH_FIELDS: usize = 50;

/// Selects a part of the log.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Query {
    /// Only requests of this user: a name or id.
    pub user: Option<String>,
    /// Only requests that concern this object: a name or id.
    pub object: Option<String>,
    /// Only this action.
    pub action: Option<String>,
    /// Only requests through this server: a name or id.
    pub server: Option<String>,
    /// Only refused requests.
    pub refused: bool,
    /// `older` of the previous page.
    pub before: Option<String>,
    /// `latest` of an earlier response.
    pub after: Option<String>,
    /// Maximum number of entries.
    pub limit: Option<usize>,
    /// Whether to include changed fields.
    pub fields: bool,
}

/// Returns the selected part of the log, if the caller may read it.
pub async fn read(app: &App, caller: &Caller, query: Query) -> Result<Activity, Problem> {
    permissions::check(caller, Action::ReadActivity)?;
    select(app, caller, query).await
}

/// Returns what users have done with a space that the caller may see. Addresses and refused
/// requests require the permission `activity`.
pub async fn read_about(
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
    let user = user.map(|name| {
        knot_server_state::names::users::stored_spelling(&app.replica, &name).unwrap_or(name)
    });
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
