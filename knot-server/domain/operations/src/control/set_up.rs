//! Questions about the set-up of a cluster.

use knot_server_state::host::Host;
use serde::{Deserialize, Serialize};

/// A line that a client can send in the place of a [`Request`](super::Request).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SetUpQuestion {
    /// Which steps are left to do?
    Checklist,
    /// Which users have not chosen a password yet?
    InvitedUsers,
    /// Which line adds a server with this token?
    JoinLine {
        /// The join token.
        token: String,
        /// The new server's host, if the operator has named it.
        host: Option<Host>,
    },
}
