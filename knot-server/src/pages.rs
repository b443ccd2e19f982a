//! The web pages, each with its data and its handler. They show the same data as the API.
//!
//! The server renders complete pages. The small modules in `web/static` add what HTML cannot do:
//! live updates, buttons that call the API, and the terminal. All text for users is in
//! `web/templates`. askama escapes all values; never turn that off.

mod account;
mod activity;
mod browser;
mod chrome;
mod cluster_backups;
mod conflicts;
mod deleted;
mod error;
mod failover;
mod forms;
mod groups;
mod invitation;
mod listing;
mod markdown;
mod new_space;
mod palette;
mod people;
mod providers;
mod recovery;
mod roles;
mod rows;
mod search;
mod second_factor;
mod servers;
pub(crate) mod sign_in;
mod space;
mod space_row;
mod spaces;
mod ssh_target;
mod starts;
mod status;
mod templates;
mod terminal;
mod users;
mod variables;
mod visitor;
mod volumes;

use axum::{
    Router,
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
    routing::get,
};

use self::{
    conflicts::conflict,
    error::not_found,
    sign_in::{openid, sign_in, sign_in_code},
};
use crate::{
    accounts,
    app::App,
    html::{asset_set, foreign_asset, security_headers, static_router},
};

pub use account::AccountPage;
pub use activity::{ActivityPage, ActivityRow, ActivityTab};
pub use chrome::{Allowed, Chrome, RunningSpace, Viewer};
pub use cluster_backups::{ClusterBackupsPage, PointKind, PointRow};
pub use conflicts::{Conflict, ConflictingValue, ListedConflict};
pub use deleted::DeletedPage;
pub use error::ErrorPage;
pub use failover::ArrivalPage;
pub use forms::{Input, ParameterField, ServerChoice};
pub use groups::{GroupPage, GroupRow, GroupsPage};
pub use invitation::InvitationPage;
pub use listing::{Listing, ListingQuery};
pub use markdown::Markdown;
pub use new_space::{ChosenTemplate, NewSpacePage, TemplateChoice};
pub use palette::{Effect, Palette, PaletteOption};
pub use providers::ProvidersPage;
pub use recovery::RecoveryPage;
pub use roles::{RoleRow, RolesPage};
pub use rows::Scope;
pub(crate) use search::Search;
pub use second_factor::{QrImage, SecondFactorPage};
pub use servers::{ServerPage, ServersPage};
pub use sign_in::{SignInCodePage, SignInPage};
pub use space::{
    BackupsTab, Dependency, LogsTab, MoveTargets, OverviewTab, SettingsTab, SharingTab, SpacePage,
    StartProgress, Tab,
};
pub use space_row::{Gauge, Load, SpaceRights, SpaceRow};
pub(crate) use space_row::{effective_state, state_label};
pub(crate) use spaces::PAGE_LEN;
pub use spaces::{Column, Outage, SpaceCounts, SpaceQuery, SpacesPage};
pub use ssh_target::SshTarget;
pub use templates::{
    FieldRow, Invalid, SavedTemplate, StartersPage, TemplateFilePage, TemplateRow, TemplatesPage,
    about::TemplatePage,
    history::{HistoryPage, RevisionRow},
    spaces::{TemplateSpace, TemplateSpacesPage},
};
pub use terminal::TerminalPage;
pub use users::{RoleChoice, SignInProtection, UserCounts, UserPage, UserRow, UsersPage};
pub use variables::{VariableRow, VariablesPage};
pub use volumes::{VolumeActions, VolumeLocation, VolumeRow, VolumesPage};

#[doc(hidden)]
pub use crate::compat::pages::*;

/// Returns the routes of the pages and their static files.
pub(crate) fn router(app: &App) -> Router<App> {
    Router::new()
        .route("/", get(spaces::page))
        .route("/search", get(palette::options))
        .route("/sign-in", get(sign_in))
        .route("/sign-in/code", get(sign_in_code))
        .route("/sign-in/with/{provider}", get(openid::begin))
        .route(accounts::providers::CALLBACK, get(openid::callback))
        .route(failover::PATH, get(failover::probe).post(failover::arrive))
        .route("/failover/ticket", get(failover::ticket))
        .route("/invitation", get(invitation::page))
        .route("/account", get(account::page))
        .route("/account/second-factor", get(second_factor::page))
        .route("/spaces/new", get(new_space::page))
        .route("/spaces/{space}", get(space::overview::page))
        .route("/spaces/{space}/logs", get(space::logs))
        .route("/spaces/{space}/activity", get(space::activity))
        .route("/spaces/{space}/sharing", get(space::settings::sharing))
        .route("/spaces/{space}/settings", get(space::settings::page))
        .route("/spaces/{space}/backups", get(space::backups))
        .route("/spaces/{space}/backups/{backup}", get(space::backup))
        .route("/spaces/{space}/terminal", get(terminal::page))
        .route("/templates", get(templates::list))
        .route("/templates/new", get(templates::new))
        .route("/templates/{template}", get(templates::about::page))
        .route("/templates/{template}/file", get(templates::file))
        .route("/templates/{template}/spaces", get(templates::spaces::page))
        .route("/templates/{template}/history", get(templates::history::page))
        .route("/deleted", get(deleted::page))
        .route("/volumes", get(volumes::page))
        .route("/servers/{server}/recover", get(recovery::page))
        .route("/backups", get(cluster_backups::show))
        .route("/servers", get(servers::list))
        .route("/servers/{server}", get(servers::one))
        .route("/variables", get(variables::variables))
        .route("/activity", get(activity::page))
        .route("/users", get(users::users))
        .route("/users/{user}", get(users::user))
        .route("/groups", get(groups::groups))
        .route("/groups/{group}", get(groups::group))
        .route("/roles", get(roles::roles))
        .route("/providers", get(providers::providers))
        .merge(
            static_router()
                .route_layer(middleware::from_fn_with_state(app.clone(), asset_of_other_release)),
        )
        .fallback(not_found)
        .layer(middleware::map_response(security_headers))
        .layer(middleware::from_fn_with_state(app.clone(), failover::allow_targets))
}

/// Fetches a static file from a peer if its address is that of another release. Behind a load
/// balancer, a page and its files come from different servers.
pub(crate) async fn asset_of_other_release(
    State(app): State<App>,
    request: Request,
    next: Next,
) -> Response {
    let uri = request.uri().clone();
    if let Some((set, name)) = uri.path().trim_start_matches("/static/").split_once('/')
        && set != asset_set()
        && let Some(content) = app.cluster.asset(set, name).await
    {
        return foreign_asset(name, content);
    }
    next.run(request).await
}
