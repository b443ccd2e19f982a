//! The frame of every page: who is signed in, and what the navigation offers.

use knot_core::model::DesiredState;

use crate::{
    access::{
        App, Caller, Lookup,
        permissions::{Permission, role_names},
    },
    api::{spaces::views::SpaceViews, types},
    notifications::banner,
    pages::{Allowed, Chrome, RunningSpace, Viewer},
};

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
    Viewer {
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
    let mut spaces = lookup.spaces_of(caller);
    spaces.retain(|space| space.owner() == caller.user && space.desired == DesiredState::Running);
    let mut running: Vec<_> = spaces
        .iter()
        .map(|space| views.show(space))
        .filter(|space| space.observed == types::Observed::Running && has_terminal(space))
        .map(|types::Space { id, name, template, .. }| RunningSpace { id, name, template })
        .collect();
    running.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    running.truncate(MAX_RUNNING);
    running
}

/// Returns whether the template of a space allows terminals.
pub(super) fn has_terminal(space: &types::Space) -> bool {
    space.disabled_features.iter().all(|feature| feature != "terminal")
}
