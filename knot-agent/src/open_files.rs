//! Raises the agent's soft limit of open files, which is 1,024 on many engines.
//!
//! Programs get the earlier limit back, as under `docker exec`: those that use `select` fail with a higher one.

use std::sync::OnceLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Number of open files that is enough for all sessions, connections and terminals.
const NEEDED: u64 = 1 << 16;

static EARLIER: OnceLock<u64> = OnceLock::new();

/// Raises the limit as far as the agent needs, and as the hard limit allows.
pub(crate) fn raise() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.map_or(NEEDED, |maximum| maximum.min(NEEDED));
    if let Some(earlier) = current.filter(|current| *current < wanted) {
        EARLIER.get_or_init(|| earlier);
        set(wanted);
    }
}

/// Returns the limit for programs, unless it is the agent's.
pub(crate) fn of_programs() -> Option<u64> {
    EARLIER.get().copied()
}

/// Sets the soft limit of this process. A sandbox may forbid that.
pub(crate) fn set(limit: u64) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(limit), maximum });
}
