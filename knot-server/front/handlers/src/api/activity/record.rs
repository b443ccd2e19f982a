//! Records requests in the activity log. Every request passes here, so no handler has to do it.

use std::{net::IpAddr, sync::Arc};

use axum::{
    extract::{FromRequestParts as _, MatchedPath, RawPathParams, Request},
    http::{Method, StatusCode},
    response::Response,
};
use knot_api::{
    ActivityOutcome,
    routes::{self, Action, ActionKind},
};
use knot_core::{
    net::Origin,
    replica::{Memo, Writes},
};
use knot_server_http::steps::Next;
use knot_server_monitoring::{
    activity::{
        notes::{Notes, with_notes},
        request,
    },
    metrics::METRICS,
};
use knot_server_state::{access::admission::ClientAddress, app::App, problem::Code};
use parking_lot::Mutex;
use tokio::runtime::Handle;

/// Maximum length of a name from the path, in characters.
const MAX_NAME_LEN: usize = 100;

/// Runs a request. Records it before the response leaves, if it changed something, signed a user in,
/// entered another user's space or was refused.
pub async fn record(app: &App, request: Request, next: impl Next) -> Response {
    let (mut parts, body) = request.into_parts();
    let Ok(ClientAddress(address)) = ClientAddress::from_request_parts(&mut parts, app).await;
    let parameters = RawPathParams::from_request_parts(&mut parts, app).await.ok();
    let (method, route) = (parts.method.clone(), parts.extensions.get::<MatchedPath>().cloned());
    let action =
        route.as_ref().and_then(|route| routes::find(method.as_str(), route.as_str())?.action);
    let target = Target { method, route, action, parameters, address };
    let (signs_in, writes) = (target.is(ActionKind::SignIn), target.writes());
    let notes = Arc::<Mutex<Notes>>::default();
    let mut write = writes.then(|| Write::begin(app, target.request(), &notes));
    let handled = std::pin::pin!(next.run(Request::from_parts(parts, body)));
    let handled = with_notes(Arc::clone(&notes), handled);
    let response = match write.as_ref().and_then(|write| write.memo.as_ref()) {
        Some(memo) => {
            let (response, written) = Writes::of(memo.scope(handled)).await;
            notes.lock().written = written.token();
            response
        }
        None => handled.await,
    };
    let memo = write.as_mut().and_then(|write| write.memo.take());
    let Some(outcome) = outcome(&response, &notes.lock(), writes, signs_in) else {
        return response;
    };
    if signs_in {
        let result = if outcome == ActivityOutcome::Refused { "refused" } else { "ok" };
        METRICS.sign_ins.add([result], 1);
    }
    let notes = notes.lock().clone();
    let request =
        write.as_ref().map_or_else(|| target.request(), |write| Arc::clone(&write.request));
    let entry = request.entry(&app.replica, notes.clone(), outcome);
    match memo {
        Some(memo) => app.activity.record_with(entry, &notes, memo).await,
        None => app.activity.record(entry).await,
    }
    response
}

/// What a request asks for, and from where. Most requests get no entry, so nothing is copied yet.
struct Target {
    method: Method,
    route: Option<MatchedPath>,
    action: Option<Action>,
    parameters: Option<RawPathParams>,
    address: Option<IpAddr>,
}

impl Target {
    fn is(&self, kind: ActionKind) -> bool {
        self.action.is_some_and(|action| action.kind == kind)
    }

    /// Returns the name of the action. Most pages and lists have none, and get their route instead.
    fn name(&self) -> String {
        let route = self.route.as_ref().map_or("", MatchedPath::as_str);
        let route = route.strip_prefix(routes::PREFIX).unwrap_or(route);
        self.action
            .map_or_else(|| format!("{} {route}", self.method), |action| action.name.to_owned())
    }

    /// Returns whether the request may change something.
    fn writes(&self) -> bool {
        !self.method.is_safe() && !self.is(ActionKind::Read)
    }

    fn request(&self) -> Arc<request::Request> {
        let parameters = self.parameters.iter().flatten().map(|(name, value)| {
            (name.to_owned(), value.chars().take(MAX_NAME_LEN).collect::<String>())
        });
        Arc::new(request::Request {
            action: self.name(),
            writes: self.writes(),
            parameters: parameters.collect(),
            address: self.address.map(|one| one.to_canonical().to_string()).unwrap_or_default(),
            id: Origin::current().request,
        })
    }
}

/// Returns what to record about a response, if anything.
///
/// A request has no entry if it fails because the caller may not know that an object exists.
fn outcome(
    response: &Response,
    notes: &Notes,
    writes: bool,
    signs_in: bool,
) -> Option<ActivityOutcome> {
    // Without a user, a request changes nothing: nobody can fill the log anonymously.
    let changes = writes && notes.user.is_some();
    match response.status() {
        StatusCode::FORBIDDEN => Some(ActivityOutcome::Refused),
        // The password was right, and the client asks for the code now.
        _ if response.extensions().get() == Some(&Code::SecondFactorRequired) => None,
        StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS if signs_in => {
            Some(ActivityOutcome::Refused)
        }
        StatusCode::INTERNAL_SERVER_ERROR if changes => Some(ActivityOutcome::Unclear),
        status if status.is_client_error() || status.is_server_error() => None,
        _ => (changes || signs_in || notes.entered.is_some()).then_some(ActivityOutcome::Done),
    }
}

/// A request that may change something.
struct Write {
    app: App,
    request: Arc<request::Request>,
    notes: Arc<Mutex<Notes>>,
    /// `None` once there is a response.
    memo: Option<Memo>,
}

impl Write {
    fn begin(app: &App, request: Arc<request::Request>, notes: &Arc<Mutex<Notes>>) -> Self {
        let memo = Some(Arc::clone(&request).memo(Arc::clone(notes)));
        Self { app: app.clone(), request, notes: Arc::clone(notes), memo }
    }
}

/// A client can close its connection before the response, which ends the handler. Its changes remain.
impl Drop for Write {
    fn drop(&mut self) {
        let Some(memo) = self.memo.take() else { return };
        let written = memo.stored().map(|stored| stored.writes).unwrap_or_default();
        let notes = Notes { written, ..self.notes.lock().clone() };
        if notes.user.is_some()
            && let Ok(runtime) = Handle::try_current()
        {
            let entry =
                self.request.entry(&self.app.replica, notes.clone(), ActivityOutcome::Unclear);
            let log = self.app.activity.clone();
            runtime.spawn(async move { log.record_with(entry, &notes, memo).await });
        }
    }
}
