//! The routes for servers, and for the cluster as a whole.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{entry::routes, route::Need};
use crate::{Channel, Channels, DrillResult, Server, Servers};

routes! {
    "servers" {
        LIST_SERVERS = Get "/servers" => Servers { servers: Server } by ["name", "id"],
            for_confined();
        INVITE_SERVER = Post "/servers/tokens", action("invite-server", "invite a server");
        LIST_SERVER_INVITATIONS = Get "/servers/tokens"
            => ServerInvitations { invitations: ServerInvitation } by ["name", "id"];
        REVOKE_SERVER_INVITATION = Delete "/servers/tokens/{invitation}",
            action("revoke-invitation", "revoke the invitation of server {invitation}"),
            describe(&[("invitation", "The invitation's name or id.")]);
        REMOVE_SERVER = Delete "/servers/{server}",
            action("remove-server", "remove server {server}");
        PREVIEW_RECOVERIES = Get "/servers/{server}/recover",
            describe(&[("server", "The lost server's name or id.")]);
        RECOVER_SPACES = Post "/servers/{server}/recover",
            action("recover-spaces", "recover the spaces of the lost server {server}"),
            describe(&[("server", "The lost server's name or id.")]);
        PREVIEW_NODE_RECOVERY = Get "/nodes/{node}/recover";
        RECOVER_NODE = Post "/nodes/{node}/recover",
            action("recover-node", "recover the spaces of node {node}");
        GET_WRITE_POLICY = Get "/write-policy";
        SET_WRITE_POLICY = Put "/write-policy", action("set-write-policy", "set the write policy");
    }

    "cluster-backups" {
        GET_CLUSTER_BACKUPS = Get "/backups";
        CHANGE_BACKUPS = Patch "/backups/schedule",
            action("change-backups", "change the settings of backups");
        BACK_UP_CLUSTER = Post "/backups",
            action("back-up-cluster", "request a backup of the cluster");
        REQUEST_DRILL = Post "/backups/drills", action("request-drill", "request a drill");
        GET_KEEPERS = Get "/keepers";
        SET_KEEPERS = Put "/keepers", action("set-keepers", "turn keepers on or off");
        DRILL_KEEPERS = Post "/keepers/drills", logged_as(REQUEST_DRILL.route);
    }

    "editor" {
        GET_EDITOR = Get "/editor";
        FETCH_EDITOR = Post "/editor", action("add-editor", "add a release of the editor");
        UPLOAD_EDITOR = Put "/editor", logged_as(FETCH_EDITOR.route);
        REMOVE_EDITOR = Delete "/editor", action("remove-editor", "remove the editor");
    }

    "notifications" {
        LIST_CHANNELS = Get "/channels" => Channels { channels: Channel } by ["name"];
        SET_CHANNEL = Put "/channels/{channel}", action("set-channel", "set channel {channel}");
        DELETE_CHANNEL = Delete "/channels/{channel}",
            action("delete-channel", "delete channel {channel}");
        TEST_CHANNEL = Post "/channels/{channel}/test",
            action("test-channel", "test channel {channel}"),
            needs(Need::Nothing);
        NOTIFY = Post "/banner", action("notify", "post a message to all users");
        CLEAR_BANNER = Delete "/banner", action("clear-banner", "clear the banner");
    }

    "activity" {
        LIST_ACTIVITY = Get "/activity";
    }

    "events" {
        FOLLOW_EVENTS = Get "/events", for_confined();
    }
}

/// The invitations of servers that were neither used nor revoked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServerInvitations {
    /// The invitations, sorted by name.
    pub invitations: Vec<ServerInvitation>,
}

/// An invitation of a server, without its token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ServerInvitation {
    /// The invitation's id, which becomes that of the server.
    pub id: String,
    /// The name or host of the invited server; empty if none was given.
    pub name: String,
    /// Whether its token admits a server.
    pub state: InvitationState,
    /// The name of the user who has created it; null for `knot-server token`, or if the user was erased.
    pub user: Option<String>,
    /// The name of the server on which `knot-server token` has created it.
    pub server: Option<String>,
    /// When its token expires.
    pub expires: String,
}

impl ServerInvitation {
    /// Returns the name, or the id if it has none.
    pub fn label(&self) -> &str {
        if self.name.is_empty() { &self.id } else { &self.name }
    }

    /// Returns who has created it, in words.
    pub fn inviter(&self) -> String {
        let operator = self.server.as_ref().map(|server| format!("an operator on {server}"));
        self.user.clone().or(operator).unwrap_or_else(|| "unknown".to_owned())
    }
}

/// Whether the token of an invitation admits a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum InvitationState {
    /// It does.
    #[default]
    Open,
    /// It is too old.
    Expired,
    /// Its user may no longer invite servers, or the server of its operator was removed.
    Void,
}

impl InvitationState {
    /// Returns the state as the API spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Expired => "expired",
            Self::Void => "void",
        }
    }
}

/// Turns keepers on or off.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SetKeepers {
    /// Whether a second server keeps the files of each space.
    pub enabled: bool,
}

/// The state of the copies that servers keep of each other's spaces.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct Keepers {
    /// Whether keepers are in use. Spaces and drills are listed only while they are on.
    pub mode: KeeperMode,
    /// While keepers are off: the size of the files that they would copy, in bytes.
    pub needed_bytes: Option<u64>,
    /// The number of spaces with a usable copy on a keeper.
    pub kept: u64,
    /// The number of other spaces with files.
    pub unkept_count: u64,
    /// The first 100 of these, problems first.
    pub unkept: Vec<UnkeptSpace>,
    /// The servers whose version can keep copies.
    pub servers: Vec<KeeperServer>,
    /// The last drill of each home.
    pub drills: Vec<DrillResult>,
    /// Whether a requested drill has not ended yet.
    pub drill_pending: bool,
}

/// Whether keepers are in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum KeeperMode {
    /// The cluster was upgraded, and keepers are off until an admin decides.
    #[default]
    Undecided,
    /// An admin has turned keepers off.
    Off,
    /// Keepers get the backups of spaces.
    On,
    /// The backup store gets them instead.
    Store,
}

/// A space whose second copy is missing, outdated or incomplete.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct UnkeptSpace {
    /// The space, as `OWNER/NAME`.
    pub space: String,
    /// The cause.
    pub why: String,
    /// False if that is intended, or if the first copy is under way.
    pub is_problem: bool,
}

/// A server as a keeper, according to its last report.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct KeeperServer {
    /// The server's name.
    pub name: String,
    /// The approximate size of its copies, in bytes.
    pub bytes: u64,
    /// The approximate room for further copies, in bytes.
    pub room: u64,
    /// Whether it refuses further copies.
    pub is_full: bool,
    /// Why it cannot store copies.
    pub failure: Option<String>,
}

impl KeeperServer {
    /// Returns the server's state in words.
    pub fn state(&self) -> &str {
        self.failure.as_deref().unwrap_or(if self.is_full { "full" } else { "has room" })
    }
}
