//! The frame around every page: the sidebar, and what it offers the signed-in user.

use knot_core::id::ServerId;
use knot_facts::indexes::Among;
use knot_server_monitoring::notifications::banner;
use knot_server_rules::accounts::{passkeys, providers};
use knot_server_state::{
    access::{Caller, Lookup},
    app::{App, Reachability, cluster},
    auth::roles::{Permission, role_names},
};
use knot_server_views::{spaces::SpaceViews, status::effective_state};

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

impl Allowed {
    /// Returns whether the user may do more than work in spaces. The sidebar then has the cluster's pages.
    pub(super) fn operates(self) -> bool {
        self.edit_templates || self.variables || self.users || self.activity || self.backups
    }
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

/// Maximum number of running spaces in the sidebar.
const MAX_RUNNING: usize = 6;

/// Returns the frame of a page: the user, if there is one, and the server's name.
pub(super) fn chrome(app: &App, caller: Option<&Caller>) -> Chrome {
    Chrome {
        user: caller.map(|caller| viewer(app, caller)),
        server: app.name.clone(),
        banner: banner(&app.replica),
    }
}

fn viewer(app: &App, caller: &Caller) -> Viewer {
    let user = app.replica.get(caller.user);
    let servers = cluster::members(app);
    let states = servers.iter().map(|server| app.reachability(ServerId(server.id().uuid())));
    Viewer {
        id: caller.user.to_string(),
        servers: servers.len(),
        servers_online: states.filter(|state| *state == Reachability::Reachable).count(),
        passkeys: passkeys::are_possible(app),
        providers: providers::for_sign_in(app),
        name: caller.name.clone(),
        roles: user.map(|user| role_names(&app.replica, &user.roles)).unwrap_or_default(),
        may: Allowed {
            create_spaces: caller.may(Permission::OwnSpaces),
            edit_templates: caller.may(Permission::Templates),
            variables: caller.may(Permission::Variables),
            users: caller.may(Permission::Users),
            backups: caller.may(Permission::Backups),
            activity: caller.may(Permission::Activity),
        },
        running: running(app, caller),
    }
}

/// Returns the caller's own spaces that run and have terminals, by name.
fn running(app: &App, caller: &Caller) -> Vec<RunningSpace> {
    let lookup = Lookup::new(app);
    let views = SpaceViews::new(app, &lookup);
    lookup
        .visible(caller, Among::Running(caller.user))
        .map(|space| views.show(&space))
        .filter(|space| {
            (space.enterable || effective_state(space) == knot_api::Observed::Running)
                && has_terminal(space)
        })
        .map(|knot_api::Space { id, name, template, template_icon, .. }| RunningSpace {
            id,
            name,
            template,
            template_icon,
        })
        .take(MAX_RUNNING)
        .collect()
}

/// Returns whether the template of a space allows terminals.
fn has_terminal(space: &knot_api::Space) -> bool {
    space.disabled_features.iter().all(|feature| feature != "terminal")
}
