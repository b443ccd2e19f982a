//! How the server calls its own program as the [launcher](super::launcher).

/// The first argument that selects this mode. The name of the instance follows. Later versions of
/// the server find running spaces by it, so it must not change.
pub const ARGUMENT: &str = "launch-space";

/// The path of the calling program, even if its file was deleted or replaced.
pub const THIS_PROGRAM: &str = "/proc/self/exe";

/// The beginning of an error message. The cause follows.
pub(super) const FAILED: &str = "knot: cannot start the space: ";
