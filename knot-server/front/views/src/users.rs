//! Users, without their credentials.

pub mod credentials;

use knot_api::User;
use knot_core::{model, replica::Doc};
use knot_server_rules::accounts::groups;
use knot_server_rules::accounts::users::is_invited;
use knot_server_state::{access::rights, app::App, auth::roles::role_names};

/// Returns a user in the API's form.
pub fn to_api(app: &App, user: &Doc<model::User>) -> User {
    let (permissions, groups) = rights(&app.replica, user);
    let mut groups: Vec<_> =
        groups.into_iter().filter_map(|group| app.replica.get(group)).collect();
    groups.sort_by(|a, b| a.name.cmp(&b.name));
    let time_zone = match user.time_zone.as_str() {
        "" => "UTC".to_owned(),
        zone => zone.to_owned(),
    };
    User {
        id: user.id().to_string(),
        name: user.name.clone(),
        roles: role_names(&app.replica, &user.roles),
        groups: groups.iter().map(|group| group.name.clone()).collect(),
        permissions: permissions.iter().map(|one| one.as_str().to_owned()).collect(),
        disabled: user.disabled.values().next().cloned(),
        time_zone,
        provider: groups::provider_name(app, user.provider),
        invited: is_invited(&app.replica, user),
        reset: is_invited(&app.replica, user) && user.takeover_count() > 0,
        git_name: user.author_name(),
        git_email: user.author_email(),
        dotfiles: user.valid_dotfiles().map(str::to_owned),
    }
}
