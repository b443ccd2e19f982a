//! The frame around every page: the sidebar, and what it offers the signed-in user.

/// The frame of a page.
#[derive(Clone, Debug)]
pub struct Chrome {
    /// The signed-in user. Without one, the page has no navigation.
    pub user: Option<Viewer>,
    /// The name of the server that renders the page.
    pub server: String,
    /// The message of `knot notify`; empty for none.
    pub banner: String,
}

impl Chrome {
    /// Returns what the user may do; nothing if nobody is signed in.
    pub(super) fn may(&self) -> Allowed {
        self.user.as_ref().map(|user| user.may).unwrap_or_default()
    }
}

/// The signed-in user.
#[derive(Clone, Debug, Default)]
pub struct Viewer {
    /// The user's id.
    pub id: String,
    /// The user's name.
    pub name: String,
    /// The names of the user's roles.
    pub roles: Vec<String>,
    /// What the user may do.
    pub may: Allowed,
    /// The user's own spaces that run and have terminals.
    pub running: Vec<RunningSpace>,
    /// The number of servers in the cluster.
    pub servers: usize,
    /// How many of them this server can reach.
    pub servers_online: usize,
    /// Whether the user can sign in again with a passkey.
    pub passkeys: bool,
    /// The names of the identity providers that the user can sign in again with.
    pub providers: Vec<String>,
}

/// What a user may do, as far as it decides which pages and buttons there are. Spaces, volumes and
/// templates have rules of their own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowed {
    /// Create spaces.
    pub create_spaces: bool,
    /// Create and change templates.
    pub edit_templates: bool,
    /// See and change variables.
    pub variables: bool,
    /// See and change users, groups and roles.
    pub users: bool,
    /// Read the activity log.
    pub activity: bool,
    /// See and schedule the cluster's backups.
    pub backups: bool,
}

/// A running space in the sidebar.
#[derive(Clone, Debug)]
pub struct RunningSpace {
    /// The space's id.
    pub id: String,
    /// The space's name.
    pub name: String,
    /// The name of its template, which decides its colour.
    pub template: String,
    /// The name of its template's icon; may be empty.
    pub template_icon: String,
}
