//! The activity log.

use askama::Template;
use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use jiff::{civil::Date, tz::TimeZone};
use knot_api::{Activity, ActivityEntry, ActivityObject, ActivityOutcome, SentencePart};
use knot_core::{
    clock::Timestamp,
    model::{self, Space, User},
    replica::{CausalityToken, Doc},
};
use knot_server_http::{
    html::{html, in_query},
    http::extract::QueryParams,
};
use knot_server_rules::undo::bin::Bin;
use knot_server_state::{
    access::{Caller, permissions::may_see},
    app::App,
    auth::roles::Permission,
    problem::Problem,
};
use knot_server_views::activity::{Query, read, read_about};

use super::{Chrome, FieldRow, ListedConflict, conflicts, templates::field, visitor::Visitor};

/// `/activity`: who did what, newest first.
#[derive(Template)]
#[template(path = "activity.html")]
pub struct ActivityPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The first conflicts of templates and spaces.
    pub conflicts: Vec<ListedConflict>,
    /// The entries of each day, with its name.
    pub days: Vec<(String, Vec<ActivityRow>)>,
    /// The name of the user whose requests are shown; empty for all.
    pub user: String,
    /// The name of the object that is shown; empty for all.
    pub object: String,
    /// Whether only refused requests are shown.
    pub refused: bool,
    /// The query of the next page; empty on the last one.
    pub older: String,
    /// Names of servers whose newest entries may be missing.
    pub unreachable: Vec<String>,
}

/// An entry of the log.
#[derive(Clone, Debug, Default)]
pub struct ActivityRow {
    /// When it happened.
    pub time: String,
    /// The user's name; empty if unknown.
    pub user: String,
    /// A sentence that says what happened. Its first part is the subject. Each part has the path of
    /// the page that it names, which is empty if there is none.
    pub sentence: Vec<(String, String)>,
    /// What the sentence does not say about the outcome; empty if nothing.
    pub outcome: String,
    /// The client's address; empty if unknown.
    pub address: String,
    /// The name of the server that received the request.
    pub server: String,
    /// The fields that it changed.
    pub fields: Vec<FieldRow>,
    /// The path of the request that undoes a deletion, if the user may send it.
    pub undelete: Option<String>,
}

pub(super) async fn page(
    State(app): State<App>,
    visitor: Visitor,
    QueryParams(query): QueryParams<Query>,
) -> Response {
    // The form sends empty fields too.
    let given = |value: Option<String>| value.filter(|value| !value.is_empty());
    let (user, object, refused) = (given(query.user), given(query.object), query.refused);
    let (shown_user, shown_object) = (user.clone(), object.clone());
    let query =
        Query { user, object, refused, before: query.before, fields: true, ..Query::default() };
    let activity = match read(&app, &visitor.caller, query).await {
        Ok(activity) => activity,
        Err(problem) => return visitor.show_problem(problem),
    };
    let Activity { entries, older, unreachable, .. } = activity;
    let (user, object) = (shown_user.unwrap_or_default(), shown_object.unwrap_or_default());
    let older = older.map(|older| {
        let (user, object) = (in_query(&user), in_query(&object));
        format!("user={user}&object={object}&refused={refused}&before={older}")
    });
    let days = by_day(&app, &visitor.caller, entries);
    let older = older.unwrap_or_default();
    let Visitor { caller, chrome } = visitor;
    let conflicts = conflicts::first(&app, &caller).await;
    let page =
        html(&ActivityPage { chrome, conflicts, days, user, object, refused, older, unreachable });
    caller.answer(page, &CausalityToken::new()).into_response()
}

/// Returns the entries about a space that the caller may see.
pub(super) async fn of_space(
    app: &App,
    caller: &Caller,
    space: &Doc<Space>,
    query: Query,
) -> Result<ActivityTab, Problem> {
    let Activity { entries, older, .. } = read_about(app, caller, space.id(), query).await?;
    Ok(ActivityTab { days: by_day(app, caller, entries), older })
}

fn by_day(
    app: &App,
    caller: &Caller,
    entries: Vec<ActivityEntry>,
) -> Vec<(String, Vec<ActivityRow>)> {
    let mut days: Vec<(String, Vec<ActivityRow>)> = Vec::new();
    let bin = Bin::new(app, caller);
    let zone = app.replica.get(caller.user).and_then(|user| TimeZone::get(&user.time_zone).ok());
    let zone = zone.unwrap_or(TimeZone::UTC);
    let date = |time: jiff::Timestamp| zone.to_datetime(time).date();
    let today = date(jiff::Timestamp::from_millisecond(Timestamp::now().0).unwrap_or_default());
    for entry in entries {
        let day = day_name(date(entry.time.parse().unwrap_or_default()), today);
        let row = row(app, caller, &bin, entry);
        match days.last_mut() {
            Some((last, rows)) if *last == day => rows.push(row),
            _ => days.push((day, vec![row])),
        }
    }
    days
}

fn day_name(day: Date, today: Date) -> String {
    match (today - day).get_days() {
        0 => "Today".to_owned(),
        1 => "Yesterday".to_owned(),
        _ => day.strftime("%A, %-d %B %Y").to_string(),
    }
}

fn row(app: &App, caller: &Caller, bin: &Bin<'_>, entry: ActivityEntry) -> ActivityRow {
    let part = |part: &SentencePart<'_>| match part {
        SentencePart::Words(_) => (part.to_string(), String::new()),
        SentencePart::Object(object) => {
            (part.to_string(), path(app, caller, object).unwrap_or_default())
        }
    };
    ActivityRow {
        undelete: bin.path_for(&entry),
        sentence: entry.sentence().iter().map(part).collect(),
        user: entry.user.as_ref().map(|user| user.label().to_owned()).unwrap_or_default(),
        outcome: match entry.outcome {
            ActivityOutcome::Refused if entry.count > 1 => format!("{} requests", entry.count),
            ActivityOutcome::Unclear => "outcome unclear".to_owned(),
            ActivityOutcome::Done | ActivityOutcome::Refused => String::new(),
        },
        server: entry.server.label().to_owned(),
        fields: entry.objects.into_iter().flat_map(|object| object.fields).map(field).collect(),
        time: entry.time,
        address: entry.address,
    }
}

/// Returns the path of an object's page, if the caller can open it.
fn path(app: &App, caller: &Caller, object: &ActivityObject) -> Option<String> {
    match &*object.kind {
        "space" | "original" | "target" => {
            let space = app.replica.get::<Space>(object.id.parse().ok()?)?;
            may_see(caller, &space).then(|| format!("/spaces/{}", space.id()))
        }
        "template" if caller.may(Permission::Templates) => {
            let template = app.replica.get::<model::Template>(object.id.parse().ok()?)?;
            Some(format!("/templates/{}", template.id()))
        }
        "user" | "recipient" if caller.may(Permission::Users) => {
            let user = app.replica.get::<User>(object.id.parse().ok()?)?;
            Some(format!("/users/{}", user.id()))
        }
        _ => None,
    }
}

/// The entries of the activity log that concern a space.
#[derive(Clone, Debug, Default)]
pub struct ActivityTab {
    /// The entries of each day, with its date.
    pub days: Vec<(String, Vec<ActivityRow>)>,
    /// The position of the next page; `None` on the last one.
    pub older: Option<String>,
}

#[cfg(test)]
mod tests {
    use jiff::civil::date;

    use super::*;

    #[test]
    fn only_the_last_two_days_have_no_date() {
        let names = [date(2027, 1, 1), date(2026, 12, 31), date(2026, 12, 1)]
            .map(|day| day_name(day, date(2027, 1, 1)));
        assert_eq!(names, ["Today", "Yesterday", "Tuesday, 1 December 2026"]);
    }
}
