//! Questions about the set-up of a cluster. Older servers do not know them.

use serde::{Deserialize, Serialize};

use crate::config::Host;

/// A line that a client can send in the place of a [`Request`](super::Request).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SetUpQuestion {
    /// Which steps are left to do?
    Checklist,
    /// Which users have not chosen a password yet?
    InvitedUsers,
    /// Which line adds a server with this token?
    JoinLine { token: String, host: Option<Host> },
}
