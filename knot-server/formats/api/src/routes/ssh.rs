//! The route for an SSH connection that ends on the user's machine, and the messages of its WebSocket.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::entry::routes;

routes! {
    "spaces" {
        OPEN_SSH = Get "/spaces/{space}/ssh",
            action("enter-by-ssh", "enter space {space} of {owner} by SSH"),
            describe(&[("space", "The login name: the space's name, alternative name or id, or `USER+SPACE`.")]);
    }
}

/// A client's message about an SSH connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum SshRequest {
    /// Wait until the space can be entered, and start it if its template allows that.
    Enter {
        /// A number that the replies repeat.
        id: u64,
        /// Whether a user waits at a terminal.
        terminal: bool,
    },
}

/// A server's message about an SSH connection. Ignore unknown ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum SshEvent {
    /// The first message, if the login name refers to a space.
    Found {
        /// The id of the space.
        space: String,
    },
    /// The only message otherwise.
    NotFound {
        /// The explanation for the user.
        message: String,
    },
    /// The connection belongs to this generation of the space, and ends with it.
    Running {
        /// The generation, such as `1.3`.
        generation: String,
    },
    /// A request to enter has to wait.
    Progress {
        /// The number of the request.
        id: u64,
        /// What it waits for.
        message: String,
    },
    /// The last reply to a request to enter.
    Entered {
        /// The number of the request.
        id: u64,
        /// Why the space cannot be entered, if that is so.
        failure: Option<String>,
    },
    /// The generation is about to end.
    Ending {
        /// The notice for all sessions.
        message: String,
    },
    /// The last message: the generation has ended.
    Ended {
        /// What has happened to the space.
        message: String,
    },
    /// The last message: the user has lost access.
    Revoked {
        /// The cause.
        message: String,
    },
}
