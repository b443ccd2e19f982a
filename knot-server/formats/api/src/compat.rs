//! Deprecated names of the HTTP API: those of release `0fe145f`, which its clients still use.
//!
//! New code needs none of this. `docs/src/upgrading.md` lists the names.

mod description;
mod fields;
mod terminals;

pub use self::{description::describe, terminals::Dialect};

/// The old name of [`CAUSALITY_HEADER`](crate::CAUSALITY_HEADER).
///
/// The first release's `knot` sends it only once it has stored a causality token. Until then, its `space transfer`
/// reports a new owner, although it has only made an offer.
pub const OLD_CAUSALITY_HEADER: &str = "knot-token";

/// A deprecated name, and the one that replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renamed {
    /// The deprecated name.
    pub old: &'static str,
    /// The current name.
    pub new: &'static str,
}

const fn renamed(old: &'static str, new: &'static str) -> Renamed {
    Renamed { old, new }
}

/// The list of generations: the last segment of its path, and also the field with its items.
pub const STARTS: Renamed = renamed("starts", "generations");

/// Routes whose last segment was renamed, each with the path before that segment.
pub const ROUTES: [(&str, Renamed); 4] = [
    ("/api/v1/spaces/{space}", renamed("launch", "agent-command")),
    ("/api/v1/spaces/{space}", STARTS),
    ("/api/v1/templates/{template}", renamed("difference", "diff")),
    ("/api/v1/volumes/{volume}", renamed("adopt", "reattach")),
];

/// Codes of problems.
pub const CODES: [Renamed; 10] = [
    renamed("not_signed_in", "unauthenticated"),
    renamed("wrong_credentials", "invalid_credentials"),
    renamed("too_slow", "request_timeout"),
    renamed("home_answers", "home_reachable"),
    renamed("volumes_stay", "volumes_not_movable"),
    renamed("is_this_server", "cannot_remove_self"),
    renamed("no_agent", "agent_unreachable"),
    renamed("no_answer", "upstream_failed"),
    renamed("removed", "server_removed"),
    renamed("not_written", "storage_failed"),
];
