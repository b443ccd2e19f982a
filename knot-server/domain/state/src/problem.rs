//! Problems: the errors of the API, as RFC 9457 defines them.
//!
//! Handlers return [`Problem`]. Programs use its code; the detail tells users what happened and
//! what to do. Reasons that only matter to the operator, such as a database error, go to the log.

use axum::{
    Json,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use knot_core::replica::EditError;
use knot_templates::template_file::{InvalidFile, SourceLocation};
use serde::Serialize;

use crate::lag;

macro_rules! codes {
    ($( $(#[doc = $doc:literal])+ $code:ident = $name:literal, $status:ident, $title:literal; )+) => {
        /// The kind of a problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Code { $( $(#[doc = $doc])+ $code ),+ }

        impl Code {
            const ALL: &[Self] = &[$( Self::$code ),+];

            /// Returns the stable name that programs use.
            pub const fn as_str(self) -> &'static str {
                match self { $( Self::$code => $name ),+ }
            }

            /// Returns the HTTP status.
            pub const fn status(self) -> StatusCode {
                match self { $( Self::$code => StatusCode::$status ),+ }
            }

            /// Returns a short summary for users.
            pub const fn title(self) -> &'static str {
                match self { $( Self::$code => $title ),+ }
            }

            /// Returns when a server sends it.
            pub fn meaning(self) -> &'static str {
                let text = match self { $( Self::$code => concat!($($doc),+) ),+ };
                text.trim()
            }
        }
    };
}

codes! {
    /// The server cannot parse the request.
    MalformedRequest = "malformed_request", BAD_REQUEST, "Malformed request";
    /// There is no valid session or token.
    Unauthenticated = "unauthenticated", UNAUTHORIZED, "Not signed in";
    /// The name, the password or the code is wrong.
    InvalidCredentials = "invalid_credentials", UNAUTHORIZED, "Wrong name, password or code";
    /// The password is right, but the user also needs a second factor. Repeat the request with a
    /// `code`.
    SecondFactorRequired = "second_factor_required", UNAUTHORIZED, "A code is required";
    /// The password link has expired, was used, or was replaced.
    InvalidLink = "invalid_link", UNAUTHORIZED, "The link does not work";
    /// The caller lacks the permission.
    Forbidden = "forbidden", FORBIDDEN, "Not allowed";
    /// The space's template does not allow this port, or disables ports.
    PortClosed = "port_closed", FORBIDDEN, "The port is closed";
    /// A page of another origin sent the request.
    CrossOrigin = "cross_origin", FORBIDDEN, "The request comes from another site";
    /// The resource does not exist, or the caller may not see it.
    NotFound = "not_found", NOT_FOUND, "Not found";
    /// The path does not support this method.
    MethodNotAllowed = "method_not_allowed", METHOD_NOT_ALLOWED, "Method not allowed";
    /// The request body did not arrive in time.
    RequestTimeout = "request_timeout", REQUEST_TIMEOUT, "The request timed out";
    /// Several resources have this name.
    AmbiguousName = "ambiguous_name", CONFLICT, "The name is ambiguous";
    /// Another user has changed the same field since the caller read it.
    Clash = "clash", CONFLICT, "Another user changed the same field";
    /// The name is in use.
    NameTaken = "name_taken", CONFLICT, "The name is taken";
    /// Another user has added this SSH key.
    KeyTaken = "key_taken", CONFLICT, "Another user has this key";
    /// There are spaces of this template.
    TemplateInUse = "template_in_use", CONFLICT, "The template is in use";
    /// The space's template was deleted.
    TemplateDeleted = "template_deleted", CONFLICT, "The template was deleted";
    /// The template is retired and allows no new spaces.
    TemplateRetired = "template_retired", CONFLICT, "The template is retired";
    /// The user owns spaces or volumes, and the request names no new owner.
    UserInUse = "user_in_use", CONFLICT, "The user owns spaces";
    /// The home is still stopping or backing up the deleted space. Undelete it afterwards.
    StillDeleting = "still_deleting", CONFLICT, "The space is still being deleted";
    /// The files were set aside, and their backup is not written yet. Repeat the request afterwards.
    BackupPending = "backup_pending", CONFLICT, "The backup is not written yet";
    /// A template is restricted to this group.
    GroupInUse = "group_in_use", CONFLICT, "The group is in use";
    /// No reachable server has the engine.
    NoEngine = "no_engine", CONFLICT, "No server has the engine";
    /// The server that must carry out the request is unreachable.
    HomeUnreachable = "home_unreachable", CONFLICT, "The server is unreachable";
    /// The caller asked to recover a space, but its home or its node still responds.
    HomeReachable = "home_reachable", CONFLICT, "The space's home is reachable";
    /// The space has files but no backup, and the recovery does not allow empty volumes.
    VolumesNotMovable = "volumes_not_movable", CONFLICT, "The volumes cannot be moved";
    /// The user's spaces would use more than a limit allows.
    QuotaExceeded = "quota_exceeded", CONFLICT, "A limit is reached";
    /// A space that this one depends on is stopped.
    DependencyStopped = "dependency_stopped", CONFLICT, "A space that it depends on is stopped";
    /// The volume's state does not allow this, for example because it is attached or belongs to a
    /// template.
    VolumeInUse = "volume_in_use", CONFLICT, "The volume is in use";
    /// The engine or the server does not support this.
    NotSupported = "not_supported", CONFLICT, "Not supported";
    /// The space is not running.
    NotRunning = "not_running", CONFLICT, "The space is not running";
    /// The server is still the home of spaces or volumes.
    ServerInUse = "server_in_use", CONFLICT, "The server has spaces, or files that no other server has";
    /// A server cannot remove itself.
    CannotRemoveSelf = "cannot_remove_self", CONFLICT, "A server cannot remove itself";
    /// The resource was changed after the version in `if-match`.
    ChangedMeanwhile = "changed_meanwhile", PRECONDITION_FAILED, "Changed in the meantime";
    /// The request is too large.
    TooLarge = "too_large", PAYLOAD_TOO_LARGE, "The request is too large";
    /// The body has the wrong content type.
    UnsupportedType = "unsupported_type", UNSUPPORTED_MEDIA_TYPE, "Unsupported content type";
    /// The name is not valid.
    InvalidName = "invalid_name", UNPROCESSABLE_ENTITY, "Invalid name";
    /// The value of a field is not valid.
    InvalidValue = "invalid_value", UNPROCESSABLE_ENTITY, "Invalid value";
    /// The template file is not valid.
    InvalidTemplate = "invalid_template", UNPROCESSABLE_ENTITY, "Invalid template file";
    /// A parameter of the space's template is missing or not valid.
    InvalidParameter = "invalid_parameter", UNPROCESSABLE_ENTITY, "Invalid parameter";
    /// The path accepts only WebSockets.
    WebSocketOnly = "websocket_only", UPGRADE_REQUIRED, "WebSocket required";
    /// Too many sign-ins failed. Wait for the time in `Retry-After`.
    TooManyAttempts = "too_many_attempts", TOO_MANY_REQUESTS, "Too many failed sign-ins";
    /// The server failed.
    Internal = "internal", INTERNAL_SERVER_ERROR, "The server failed";
    /// The space's agent, or its home, is unreachable from this server.
    AgentUnreachable = "agent_unreachable", BAD_GATEWAY, "The space is unreachable";
    /// No program listens on the port.
    NotListening = "not_listening", BAD_GATEWAY, "Nothing listens on the port";
    /// The program on the port or the identity provider did not respond, or uses another protocol.
    UpstreamFailed = "upstream_failed", BAD_GATEWAY, "No valid response";
    /// The space is starting. Retry after the time in `Retry-After`.
    Starting = "starting", SERVICE_UNAVAILABLE, "The space is starting";
    /// The server's clock differs from that of another one, so it cannot check a one-time code.
    /// Use another server.
    ClockWrong = "clock_wrong", SERVICE_UNAVAILABLE, "The server's clock is wrong";
    /// This server does not hold the data that the caller has already seen, or cannot check the
    /// credential. It has not processed the request.
    Behind = "behind", SERVICE_UNAVAILABLE, "This server is behind";
    /// The server is overloaded.
    Busy = "busy", SERVICE_UNAVAILABLE, "The server is busy";
    /// The server is rebuilding its database, and has not processed the request.
    Rebuilding = "rebuilding", SERVICE_UNAVAILABLE, "The server is not ready";
    /// The server is stopping.
    Draining = "draining", SERVICE_UNAVAILABLE, "The server is stopping";
    /// The server was removed from its cluster.
    ServerRemoved = "server_removed", SERVICE_UNAVAILABLE, "The server was removed from its \
                                                            cluster";
    /// The server has a full disk or a failing database, and has not processed the request.
    /// Send it to another server.
    NotWritable = "not_writable", SERVICE_UNAVAILABLE, "The server cannot save changes";
    /// The database failed. The change may or may not have been saved.
    StorageFailed = "storage_failed", SERVICE_UNAVAILABLE, "Saving failed";
}

/// Returns every code, by status and name. The OpenAPI description and `docs/src/errors.md` are
/// generated from them.
pub fn all_codes() -> Vec<Code> {
    let mut all = Code::ALL.to_vec();
    all.sort_by_key(|code| (code.status(), code.as_str()));
    all
}

/// A failed request, as handlers return it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The kind of problem.
    pub code: Code,
    /// What happened here, and what to do.
    pub detail: String,
    /// The location of the error in an uploaded file.
    pub location: Option<SourceLocation>,
    /// The invalid field of a JSON body, such as `parameters/size`.
    pub field: Option<String>,
    /// The number of seconds after which the client should retry.
    pub retry_after: Option<u64>,
    /// The fields that another user has changed too.
    pub clashes: Option<Box<knot_api::Clashes>>,
    /// The resource that was not found.
    pub unknown: Option<Box<knot_api::UnknownResource>>,
}

impl Problem {
    /// Creates a problem. `detail` says what happened and what to do.
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            code,
            detail: detail.into(),
            location: None,
            field: None,
            retry_after: None,
            clashes: None,
            unknown: None,
        }
    }

    /// Names the invalid field of the body, so that forms show the problem next to it.
    pub fn of_field(self, field: impl Into<String>) -> Self {
        Self { field: Some(field.into()), ..self }
    }

    /// Returns the problem for a resource that does not exist or that the caller may not see.
    ///
    /// If the resource could be among changes that the caller has seen and this server lacks, the
    /// problem is [`Code::Behind`].
    pub fn not_found(what: &str, key: &str) -> Self {
        let key: String = key.chars().take(80).collect();
        if let Some(mark) = lag::affecting(what, &key) {
            return Self::behind(format!(
                "this server knows no such {what}, but changes that you have seen {}: try again, \
                 or use another server",
                mark.whereabouts()
            ));
        }
        let detail = format!("there is no {what} `{key}`, or you may not see it: check the list");
        let unknown = Box::new(knot_api::UnknownResource { resource: what.to_owned(), key });
        Self { unknown: Some(unknown), ..Self::new(Code::NotFound, detail) }
    }

    /// Returns the problem for a request that needs data that this server lacks.
    pub fn behind(detail: impl Into<String>) -> Self {
        Self { retry_after: Some(1), ..Self::new(Code::Behind, detail) }
    }

    /// Returns the problem for a failure of this server. Log the reason before calling this.
    pub fn internal() -> Self {
        Self::new(
            Code::Internal,
            "this server failed, and nothing was changed: try again; if it keeps failing, see its \
             log",
        )
    }

    /// Returns the problem for a change that a stall has interrupted.
    pub fn stalled() -> Self {
        Self::new(
            Code::StorageFailed,
            "this server waits for its database, so the change may or may not be saved: check that, then use \
             another server",
        )
    }

    fn body(&self) -> knot_api::Problem {
        knot_api::Problem {
            kind: "about:blank".to_owned(),
            title: self.code.title().to_owned(),
            status: self.code.status().as_u16(),
            code: self.code.as_str().to_owned(),
            detail: self.detail.clone(),
        }
    }
}

/// The JSON body: the members of RFC 9457, and knot's own.
#[derive(Serialize)]
struct Body<'a> {
    #[serde(flatten)]
    problem: knot_api::Problem,
    #[serde(flatten)]
    location: Option<&'a SourceLocation>,
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<&'a str>,
    #[serde(flatten)]
    clashes: Option<&'a knot_api::Clashes>,
    #[serde(flatten)]
    unknown: Option<&'a knot_api::UnknownResource>,
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        // The location already contains a field.
        let field = self.field.as_deref().filter(|_| self.location.is_none());
        let (location, clashes) = (self.location.as_ref(), self.clashes.as_deref());
        let unknown = self.unknown.as_deref();
        let body = Json(Body { problem: self.body(), location, field, clashes, unknown });
        let mut response = (self.code.status(), body).into_response();
        response.extensions_mut().insert(self.code);
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(seconds) = self.retry_after {
            headers.insert(header::RETRY_AFTER, seconds.into());
        }
        if self.code.status() == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

impl From<EditError> for Problem {
    fn from(error: EditError) -> Self {
        match error {
            EditError::Unknown(_) | EditError::Deleted(_) => {
                Self::new(Code::NotFound, "it was deleted in the meantime, so it cannot be changed")
            }
            EditError::Outdated(_) => Self::new(Code::Clash, error.to_string()),
            EditError::Refused(why) => Self::new(Code::MalformedRequest, why),
            EditError::Edit(error @ knot_core::doc::EditError::TooLarge { .. }) => {
                Self::new(Code::TooLarge, error.to_string())
            }
            EditError::Commit(error) => {
                // The replica logs this too, at a limited rate.
                tracing::debug!(error = &error as &dyn std::error::Error, "write failed");
                Self::new(
                    Code::StorageFailed,
                    "this server's database failed, so the change may or may not have been saved: \
                     check that, then try again or use another server",
                )
            }
            error => {
                tracing::error!(error = &error as &dyn std::error::Error, "edit failed");
                Self::internal()
            }
        }
    }
}

impl From<InvalidFile> for Problem {
    fn from(InvalidFile { detail, location, .. }: InvalidFile) -> Self {
        Self { location, ..Self::new(Code::InvalidTemplate, detail) }
    }
}
