//! Tells the sessions of a forwarded SSH agent from those of other forwards.
//!
//! Each connection to a listener is a session of its own, which names only the listener's id, and may pass through any
//! server. So that id carries the kind: it is a UUID of version 8 for an SSH agent, and of version 4 otherwise.

use knot_protocol::agent::{Open, Target};
use uuid::{Builder, Uuid, Version};

/// Returns the id for a new socket that leads to the client's SSH agent.
pub(super) fn new_listener() -> Uuid {
    Builder::from_bytes(Uuid::new_v4().into_bytes()).with_version(Version::Custom).into_uuid()
}

/// Returns whether a session lets the programs of a space use the client's SSH agent.
#[must_use]
pub fn leads_to_agent(open: &Open) -> bool {
    match open {
        Open::Listen { at: Target::Unix(path), .. } => path.is_empty(),
        Open::Accept { listener, .. } => listener.get_version() == Some(Version::Custom),
        _ => false,
    }
}
