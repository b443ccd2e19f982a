//! Rules for sending a failed request to another server.

use std::error::Error;
use std::io;

use reqwest::Request;

use super::super::address::Address;
use super::super::failure::{Exit, Failure};
use knot_api::{IDEMPOTENCY_KEY, routes};

/// The code of a server that is no longer a member of its cluster.
pub(super) const REMOVED: &str = "server_removed";

/// Codes with which a server rejects a request without processing it.
const NOT_PROCESSED: [&str; 4] = ["draining", "rebuilding", "not_writable", REMOVED];

/// Hint for a change whose outcome is unknown.
const IN_DOUBT: &str =
    "the change may or may not have been made: check that before you repeat the command";

/// What is known about a request that has failed at one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It never reached the server, or the server rejected it without processing it.
    NotProcessed,
    /// The server works, but cannot serve this request. Another one may, and that is safe.
    Declined,
    /// It was sent, and then the server or the connection failed.
    Lost,
    /// It was sent, and the server may still be working on it.
    Overdue,
    /// The user must see the failure: it is the server's answer, or an invalid certificate.
    Final,
}

impl Fate {
    /// Returns the fate of a request without a response.
    pub(super) fn of_error(error: &reqwest::Error) -> Self {
        match (error.is_connect(), error.is_timeout()) {
            (true, _) if is_tls(error) => Self::Final,
            (true, _) => Self::NotProcessed,
            (false, true) => Self::Overdue,
            (false, false) => Self::Lost,
        }
    }

    /// Returns the fate of a request whose response is an error, or incomplete.
    pub(super) fn of_response(failure: &Failure) -> Self {
        if NOT_PROCESSED.iter().any(|code| failure.has_code(code)) {
            Self::NotProcessed
        } else if failure.has_code("clock_wrong") {
            Self::Declined
        } else if failure.exit() == Exit::Unreachable {
            Self::Lost
        } else {
            Self::Final
        }
    }

    /// Whether to send the request to another server.
    pub(super) fn allows_failover(self, request: &Request) -> bool {
        matches!(self, Self::NotProcessed | Self::Declined)
            || self == Self::Lost && is_repeatable(request)
    }

    /// Whether the request may have changed something.
    pub(super) fn leaves_doubt(self, request: &Request) -> bool {
        matches!(self, Self::Lost | Self::Overdue) && !request.method().is_safe()
    }

    /// Returns how much a failure tells the user. If all servers fail, the highest is reported.
    pub(super) fn weight(self, request: &Request) -> u8 {
        if self.leaves_doubt(request) { 2 } else { u8::from(self == Self::Declined) }
    }

    /// Adds to a failure that the request may have changed something, if that is so.
    pub(super) fn explain(self, request: &Request, failure: Failure) -> Failure {
        if self.leaves_doubt(request) {
            failure.with_hint("unreachable", IN_DOUBT)
        } else {
            failure
        }
    }
}

/// A requirement of a request that one server has not met, and another one may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// A link to the home of the request's space.
    Home,
    /// The ability to process requests.
    Readiness,
    /// The changes in the request's causality token.
    Changes,
}

impl Need {
    /// Returns the need after a failure that allows failover; `None` if no server has responded.
    pub(super) fn after(request: &Request, failure: &Failure) -> Option<Self> {
        match Fate::of_response(failure) {
            Fate::NotProcessed | Fate::Declined => Some(Self::Readiness),
            _ => may_be_cut_off(request, failure).then_some(Self::Home),
        }
    }
}

/// Returns a copy of the request for another server. The client sends no body that cannot be
/// copied.
pub(super) fn readdressed(request: &Request, from: &Address, to: &Address) -> Option<Request> {
    let mut copy = request.try_clone()?;
    *copy.url_mut() = from.rebase(request.url(), to)?;
    Some(copy)
}

/// Whether a request can safely be processed twice: it changes nothing, or has an idempotency key.
pub(super) fn is_repeatable(request: &Request) -> bool {
    request.method().is_safe() || request.headers().contains_key(IDEMPOTENCY_KEY)
}

/// Whether a request may have failed for lack of a link to a space's home, and has begun nothing.
/// Opening a WebSocket is a read: a command begins only with the first message.
/// So commands, terminals, `cp`, `port-forward`, logs, backups, copies, moves and `mcp` try the other servers.
pub(super) fn may_be_cut_off(request: &Request, failure: &Failure) -> bool {
    match failure.code() {
        // The agent may have received a change before its stream broke.
        "agent_unreachable" => request.method().is_safe(),
        // Servers check this before they write. But a space must not be recovered onto a server that is cut off.
        "home_unreachable" => {
            routes::RECOVER_SPACE.route.path.rsplit('/').next()
                != request.url().path().rsplit('/').next()
        }
        _ => false,
    }
}

/// Whether an error shows that the server's machine is up: it has refused or closed the connection.
pub(super) fn comes_from_the_server(error: &reqwest::Error) -> bool {
    let mut kinds =
        causes(error).filter_map(|cause| Some(cause.downcast_ref::<io::Error>()?.kind()));
    let is_refused = kinds.any(|kind| kind == io::ErrorKind::ConnectionRefused);
    is_refused || is_tls(error) || !error.is_connect() && !error.is_timeout()
}

fn is_tls(error: &reqwest::Error) -> bool {
    causes(error).any(|cause| {
        let io = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        cause.is::<rustls::Error>() || io.is_some_and(|inner| inner.is::<rustls::Error>())
    })
}

fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &(dyn Error + 'static)), |&cause| cause.source())
}

#[cfg(test)]
mod tests {
    use reqwest::Method;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refused_recovery_stays_with_its_server() {
        let raw = json!({"type": "about:blank", "title": "No", "status": 409, "code": "home_unreachable", "detail": ""});
        let problem = serde_json::from_value(raw.clone()).unwrap();
        let failure = Failure::refused(&problem, raw, None);
        for (action, expected) in [("backups", true), ("move", true), ("recover", false)] {
            let url = format!("https://a/api/v1/spaces/dev/{action}");
            assert_eq!(
                may_be_cut_off(&Request::new(Method::POST, url.parse().unwrap()), &failure),
                expected,
                "{action}"
            );
        }
    }
}
