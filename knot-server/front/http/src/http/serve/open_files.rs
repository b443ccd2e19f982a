//! The number of files that this process may have open. Each connection is one of them.

use rustix::process::{Resource, getrlimit, setrlimit};

/// The limit to set, if the system allows it. Many systems allow only 1,024 open files unless a
/// process asks for more. This is enough for two full listeners and everything else; some programs
/// in local spaces, which inherit the limit, become slow if it is much higher.
const WANTED: u64 = 32_768;

/// Raises the limit to [`WANTED`], or as far as possible.
pub(super) fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.map_or(WANTED, |maximum| maximum.min(WANTED));
    if limit.current.is_none_or(|current| current >= wanted) {
        return;
    }
    limit.current = Some(wanted);
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(wanted, %error, "cannot raise the limit on open files: set it yourself");
    }
}
