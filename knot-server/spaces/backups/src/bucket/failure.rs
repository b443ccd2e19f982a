//! Finds the cause of a failed request, and its remedy.

use std::{error::Error, fmt, io, iter::successors};

use knot_core::with_causes;
use knot_input::outbound::advice_on_authority;
use object_store::client::HttpError;

use super::route::ProxyFailure;

/// Maximum number of characters that a message quotes from the store.
const MAX_QUOTED: usize = 300;
/// The three clouds give credentials to their machines at these paths.
const METADATA_PATHS: [&str; 4] =
    ["/latest/api/token", "/latest/meta-data/", "/computeMetadata/", "/metadata/identity/"];

/// The beginning of a message about a failure of the backup store.
pub(super) const UNUSABLE: &str = "cannot use the backup store";
const WRONG_ADDRESS: &str = "check the name of the bucket and the option `endpoint`";
const WRONG_REGION: &str = "set the option `region` to the region of the bucket";
const FULL: &str = "free space in the store, or raise its quota";

/// What a client can do about a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The object of this name does not exist.
    Missing(String),
    /// The object of this name exists already.
    Exists(String),
    /// The store throttles, or has a temporary fault.
    Busy,
    /// No complete reply has arrived.
    Unreachable,
    /// The store lacks a feature that the request needs.
    Unsupported,
    /// The credentials lack a permission.
    Denied,
    /// Anything else that an operator must mend.
    Other,
}

/// A failed request. It prints as `why; what to do`, without times or request ids, so that a lasting
/// fault keeps its message.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) cause: Cause,
    why: String,
    remedy: String,
    is_of_keeper: bool,
}

/// The error of a keeper, which knows its own remedy.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(crate) struct Explained {
    pub(crate) why: String,
    pub(crate) remedy: &'static str,
    pub(crate) is_unreachable: bool,
}

impl Failure {
    pub(super) fn new(cause: Cause, why: &str, remedy: &str) -> Self {
        let why = why.chars().take(MAX_QUOTED).map(|one| if one.is_control() { ' ' } else { one });
        Self { cause, why: why.collect(), remedy: remedy.to_owned(), is_of_keeper: false }
    }

    /// Returns the message for users. The failure of a keeper names that keeper itself.
    pub(super) fn message(&self) -> String {
        if self.is_of_keeper { self.to_string() } else { format!("{UNUSABLE}: {self}") }
    }

    /// Explains a reply with an error status. All three kinds of store send the same XML.
    pub(super) fn of_reply(status: u16, body: &str) -> Self {
        let code = between(body, "<Code>", "</Code>").unwrap_or_default();
        let message = between(body, "<Message>", "</Message>").and_then(|text| text.lines().next());
        let refuses_condition = body.to_ascii_lowercase().contains("if-none-match");
        let (cause, remedy) = match (status, code) {
            (_, "NoSuchBucket" | "ContainerNotFound") => {
                (Cause::Other, "create the bucket, or correct its name")
            }
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "AuthenticationFailed")
            | (_, "ExpiredToken" | "InvalidToken")
            | (401, _) => (Cause::Other, "correct the credentials in the store's options"),
            (_, "RequestTimeTooSkewed") => (Cause::Other, "set the clock of this machine"),
            (_, "AuthorizationHeaderMalformed") | (301, _) => (Cause::Other, WRONG_REGION),
            _ if status == 507 || code.contains("Quota") => (Cause::Other, FULL),
            _ if status == 501
                || code == "NotImplemented"
                || (status == 400 && refuses_condition) =>
            {
                (Cause::Unsupported, "use a store that supports this request")
            }
            (403, _) => (
                Cause::Denied,
                "check the credentials, and allow them to list, read and write objects",
            ),
            (408 | 429 | 500.., _) | (_, "RequestTimeout") => {
                (Cause::Busy, "the store is overloaded or failing, so try again later")
            }
            _ => (Cause::Other, WRONG_ADDRESS),
        };
        let reply = format!("it replied {status} {code}");
        let quoted = message.map(|text| format!(" ({})", text.trim_end_matches('.')));
        Self::new(cause, &format!("{}{}", reply.trim_end(), quoted.unwrap_or_default()), remedy)
    }

    /// Explains an error of the library. It does not export the type that has the status of a reply,
    /// so this reads the message.
    pub(super) fn of_error(error: &(dyn Error + 'static)) -> Self {
        let text = with_causes(error);
        let chain = || successors(Some(error), |&error| error.source());
        if let Some(known) = chain().find_map(<dyn Error>::downcast_ref::<Explained>) {
            let cause = if known.is_unreachable { Cause::Unreachable } else { Cause::Other };
            return Self { is_of_keeper: true, ..Self::new(cause, &known.why, known.remedy) };
        }
        if let Some(known) = chain().find_map(<dyn Error>::downcast_ref::<ProxyFailure>) {
            let cause =
                advice_on_authority(&known.why).map_or(Cause::Unreachable, |_| Cause::Other);
            return Self::new(cause, &known.why, &known.remedy);
        }
        let root = chain().last().map(ToString::to_string).unwrap_or_default();
        let url = between(&text, "Error performing ", " in ").unwrap_or_default();
        let reply = text.split_once("status code: ").map(|(_, reply)| reply);
        let status = reply.and_then(|reply| reply.get(..3)?.parse().ok());
        if METADATA_PATHS.iter().any(|path| url.contains(path)) {
            let why = "it has no credentials, and this machine has no role that provides them";
            Self::new(Cause::Other, why, "add the credentials to the store's options")
        } else if let Some((status, body)) = status.zip(reply) {
            Self::of_reply(status, body)
        } else if text.contains("redirect without LOCATION") {
            Self::new(Cause::Other, "it redirects to another region", WRONG_REGION)
        } else if chain().any(<dyn Error>::is::<HttpError>) {
            Self::of_connection(&text, &root)
        } else {
            let remedy = match chain().find_map(<dyn Error>::downcast_ref).map(io::Error::kind) {
                Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => FULL,
                Some(_) => {
                    "check that the directory is mounted, and that the server may write to it"
                }
                None => "check the store's address and options",
            };
            Self::new(Cause::Other, &text, remedy)
        }
    }

    fn of_connection(text: &str, root: &str) -> Self {
        let remedy = if text.contains("scheme is not allowed") {
            let remedy = "use https://, or add the option `allow_http=true`";
            return Self::new(Cause::Other, "its endpoint has no TLS", remedy);
        } else if let Some(advice) = advice_on_authority(text) {
            advice
        } else if text.contains("certificate") {
            "give it a valid certificate for the host name in the option `endpoint`"
        } else if text.contains("corrupt message") {
            "if it has no TLS, use http:// and the option `allow_http=true`"
        } else {
            let remedy = "check that it runs, the option `endpoint`, and the network";
            return Self::new(Cause::Unreachable, &format!("it does not respond ({root})"), remedy);
        };
        Self::new(Cause::Other, &format!("TLS failed ({root})"), remedy)
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        use object_store::Error::{
            AlreadyExists, InvalidPath, NotFound, NotImplemented, UnknownConfigurationKey,
        };
        let failure = Self::of_error(&error);
        let lacks_bucket =
            ["NoSuchBucket", "ContainerNotFound"].map(|one| failure.why.contains(one));
        match error {
            NotFound { path, .. } if !lacks_bucket.contains(&true) => {
                Self { cause: Cause::Missing(path), ..failure }
            }
            AlreadyExists { path, .. } => Self { cause: Cause::Exists(path), ..failure },
            NotImplemented { .. } => Self { cause: Cause::Unsupported, ..failure },
            InvalidPath { .. } => Self {
                remedy: "delete that object with the store's own tools".to_owned(),
                ..failure
            },
            UnknownConfigurationKey { key, .. } => {
                let remedy = "check its spelling, such as `endpoint`, `region` or `access_key_id`";
                Self::new(Cause::Other, &format!("it has no option `{key}`"), remedy)
            }
            _ => failure,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.why, self.remedy)
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_temporary_faults_count_as_busy() {
        for (status, code, cause, remedy) in [
            (503, "SlowDown", Cause::Busy, "try again"),
            (429, "", Cause::Busy, "try again"),
            (400, "RequestTimeout", Cause::Busy, "try again"),
            (507, "XMinioStorageFull", Cause::Other, "free space"),
            (501, "NotImplemented", Cause::Unsupported, "supports"),
            (403, "AccessDenied", Cause::Denied, "allow them"),
            (403, "RequestTimeTooSkewed", Cause::Other, "clock"),
            (400, "AuthorizationHeaderMalformed", Cause::Other, "`region`"),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>No\x1b.</Message></Error>");
            let failure = Failure::of_reply(status, &body);
            let text = failure.to_string();
            assert_eq!(failure.cause, cause);
            assert!(text.contains(&format!("{code} (No );")) && text.contains(remedy), "{text}");
        }
    }
}
