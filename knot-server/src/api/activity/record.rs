//! Records requests in the activity log. Every request passes here, so no handler has to do it.

use std::{net::IpAddr, sync::Arc};

use axum::{
    extract::{FromRequestParts as _, MatchedPath, RawPathParams, Request, State},
    http::{StatusCode, request::Parts},
    middleware::Next,
    response::Response,
};
use knot_api::{ActivityEntry, ActivityObject, ActivityOutcome};
use knot_core::{
    id::{ChangeHash, DocId},
    model::User,
    net::Origin,
    replica::Replica,
    schema::Entity as _,
};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::actions;
use crate::{
    activity::notes::{self, Notes, add_owner, with_notes},
    app::App,
    http::extract::ClientAddress,
    metrics::METRICS,
    problem::Code,
};

/// Actions of users who have no credential yet.
const SIGN_INS: &[&str] = &["sign-in", "choose-password"];
/// Actions that change nothing, although their method allows it.
const READS: &[&str] = &["check-template"];
/// Maximum number of objects in an entry, without the owner of a space.
const MAX_OBJECTS: usize = 8;
/// Maximum length of a name from the path, in characters.
const MAX_NAME_LEN: usize = 100;

/// Runs a request. Records it before the response leaves, if it changed something, signed a user in,
/// entered another user's space or was refused.
pub(crate) async fn record(
    State(app): State<App>,
    ClientAddress(address): ClientAddress,
    request: Request,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    let mut recording = Recording::start(app, &mut parts, address).await;
    let notes = Arc::clone(&recording.notes);
    let response = with_notes(notes, next.run(Request::from_parts(parts, body))).await;
    recording.ended = true;
    let code = response.extensions().get::<Code>().copied();
    if let Some(outcome) = recording.outcome(response.status(), code) {
        if recording.signs_in() {
            METRICS
                .sign_ins
                .add([if outcome == ActivityOutcome::Refused { "refused" } else { "ok" }], 1);
        }
        recording.app.activity.record(recording.entry(outcome)).await;
    }
    response
}

/// A request that is being handled.
struct Recording {
    app: App,
    action: String,
    /// Whether the request may change something.
    writes: bool,
    /// The names and values in the path.
    parameters: Vec<(String, String)>,
    address: String,
    request: String,
    notes: Arc<Mutex<Notes>>,
    /// Whether there is a response.
    ended: bool,
}

impl Recording {
    async fn start(app: App, parts: &mut Parts, address: Option<IpAddr>) -> Self {
        let parameters = RawPathParams::from_request_parts(parts, &app).await;
        let parameters = parameters.iter().flatten().map(|(name, value)| {
            (name.to_owned(), value.chars().take(MAX_NAME_LEN).collect::<String>())
        });
        let route = parts.extensions.get::<MatchedPath>().map_or("", MatchedPath::as_str);
        let action = actions::name(parts.method.as_str(), route);
        Self {
            app,
            writes: !parts.method.is_safe() && !READS.contains(&&*action),
            action,
            parameters: parameters.collect(),
            address: address.map(|one| one.to_canonical().to_string()).unwrap_or_default(),
            request: Origin::current().request,
            notes: Arc::default(),
            ended: false,
        }
    }

    fn signs_in(&self) -> bool {
        SIGN_INS.contains(&&*self.action)
    }

    /// Returns what to record about a response, if anything.
    fn outcome(&self, status: StatusCode, code: Option<Code>) -> Option<ActivityOutcome> {
        let (by_user, enters) = {
            let notes = self.notes.lock();
            (notes.user.is_some(), notes.entered.is_some())
        };
        // Without a user, a request changes nothing: nobody can fill the log anonymously.
        let changes = self.writes && by_user;
        match status {
            StatusCode::FORBIDDEN => Some(ActivityOutcome::Refused),
            // The password was right, and the client asks for the code now.
            _ if code == Some(Code::SecondFactorRequired) => None,
            StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS if self.signs_in() => {
                Some(ActivityOutcome::Refused)
            }
            StatusCode::INTERNAL_SERVER_ERROR if changes => Some(ActivityOutcome::Unclear),
            _ if status.is_client_error() || status.is_server_error() => None,
            _ => (changes || self.signs_in() || enters).then_some(ActivityOutcome::Done),
        }
    }

    fn entry(&self, outcome: ActivityOutcome) -> ActivityEntry {
        let Notes { mut user, credential, shown, entered } = self.notes.lock().clone();
        let writes = self.writes && !self.signs_in();
        let object = |(doc, heads)| object(&self.app.replica, doc, heads, writes);
        let mut objects: Vec<_> = shown.entries().map(object).chain(entered).collect();
        if user.is_none() && self.signs_in() {
            user = objects.iter().find(|object| object.kind == User::KIND.as_str()).cloned();
        }
        for (kind, value) in &self.parameters {
            let is_same = |object: &ActivityObject| {
                object.kind == *kind || object.id == *value || object.name == *value
            };
            if !objects.iter().any(is_same) {
                objects.push(named(&self.app.replica, kind, value));
            }
        }
        // The response can show more documents than an entry has objects.
        let is_named = |object: &ActivityObject| {
            self.parameters.iter().any(|(_, value)| object.id == *value || object.name == *value)
        };
        objects.sort_by_key(|object| !is_named(object));
        objects.truncate(MAX_OBJECTS);
        let mut entry = ActivityEntry {
            action: self.action.clone(),
            outcome,
            user,
            credential: credential.to_owned(),
            objects,
            address: self.address.clone(),
            request: self.request.clone(),
            ..ActivityEntry::default()
        };
        add_owner(&self.app.replica, &mut entry);
        entry
    }
}

/// A client can close its connection before the response, which ends the handler. Its changes remain.
impl Drop for Recording {
    fn drop(&mut self) {
        if self.ended || !self.writes || self.notes.lock().user.is_none() {
            return;
        }
        let (log, entry) = (self.app.activity.clone(), self.entry(ActivityOutcome::Unclear));
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { log.record(entry).await });
        }
    }
}

fn object(replica: &Replica, doc: DocId, heads: &[ChangeHash], changed: bool) -> ActivityObject {
    let change = heads.first().filter(|head| changed && **head != ChangeHash::TOMBSTONE);
    ActivityObject {
        kind: doc.kind.to_string(),
        id: doc.uuid.to_string(),
        name: replica.name_of(doc).unwrap_or_default(),
        change: change.map(ChangeHash::to_string),
        fields: Vec::new(),
    }
}

/// Returns the object that a part of the path refers to, which can be its name or id.
fn named(replica: &Replica, kind: &str, value: &str) -> ActivityObject {
    let doc = format!("{kind}/{value}").parse::<DocId>().ok();
    match doc.and_then(|doc| Some((doc.uuid.to_string(), replica.name_of(doc)?))) {
        Some((id, name)) => notes::object(kind, id, &name),
        None => notes::object(kind, String::new(), value),
    }
}
