//! The frame of every page: who is signed in, and what the navigation offers.

use knot_core::{id::ServerId, model::DesiredState};

use crate::{
    access::{
        App, Caller, Lookup, Reachability, passkeys,
        permissions::{Permission, may_see, role_names},
    },
    api::{providers, servers, spaces::views::SpaceViews, types},
    notifications::banner,
    pages::{Allowed, Chrome, RunningSpace, Viewer, effective_state},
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
    let servers = servers::all(app);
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
    let mut spaces = lookup.owned_by(caller.user);
    spaces.retain(|space| may_see(caller, space) && space.desired == DesiredState::Running);
    let mut running: Vec<_> = spaces
        .iter()
        .map(|space| views.show(space))
        .filter(|space| {
            (space.enterable || effective_state(space) == types::Observed::Running)
                && has_terminal(space)
        })
        .map(|types::Space { id, name, template, template_icon, .. }| RunningSpace {
            id,
            name,
            template,
            template_icon,
        })
        .collect();
    running.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    running.truncate(MAX_RUNNING);
    running
}

/// Returns whether the template of a space allows terminals.
fn has_terminal(space: &types::Space) -> bool {
    space.disabled_features.iter().all(|feature| feature != "terminal")
}
