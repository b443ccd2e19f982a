//! The web pages: the data that each page shows, which handlers fill in, and its response.
//!
//! The server renders complete pages. The small modules in `web/static` add what HTML cannot do:
//! live updates, buttons that call the API, and the terminal. All text for users is in
//! `web/templates`. askama escapes all values; never turn that off.

mod account;
mod activity;
mod arrival;
mod assets;
mod browser;
mod chrome;
mod cluster_backups;
mod conflicts;
mod deleted;
mod error;
mod forms;
mod headers;
mod icons;
mod invitation;
mod listing;
mod local_path;
mod markdown;
mod new_space;
mod palette;
mod people;
mod providers;
mod recovery;
mod search;
mod second_factor;
mod servers;
mod sign_in;
mod space;
mod space_row;
mod spaces;
mod ssh_target;
mod status;
mod templates;
mod terminal;
mod users;
mod variables;
mod volumes;

use askama::Template;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};

pub use account::AccountPage;
pub use activity::{ActivityPage, ActivityRow};
pub use arrival::ArrivalPage;
pub(crate) use assets::{asset, asset_set, foreign_asset};
pub use assets::{static_router, static_url};
pub use chrome::{Allowed, Chrome, RunningSpace, Viewer};
pub use cluster_backups::{ClusterBackupsPage, PointKind, PointRow};
pub use conflicts::{Conflict, ConflictingValue, ListedConflict};
pub use deleted::DeletedPage;
pub use error::ErrorPage;
pub use forms::{Input, ParameterField, ServerChoice};
pub(crate) use headers::allow_requests_to;
pub use headers::security_headers;
pub(crate) use icons::icon_names;
pub use invitation::InvitationPage;
pub use listing::{Listing, ListingQuery};
pub use local_path::LocalPath;
pub use markdown::Markdown;
pub use new_space::{ChosenTemplate, NewSpacePage, TemplateChoice};
pub use palette::{Effect, Palette, PaletteOption};
pub use providers::ProvidersPage;
pub use recovery::RecoveryPage;
pub(crate) use search::Search;
pub use second_factor::{QrImage, SecondFactorPage};
pub use servers::{ServerPage, ServersPage};
pub use sign_in::{SignInCodePage, SignInPage};
pub use space::{
    ActivityTab, BackupsTab, Dependency, LogsTab, MoveTargets, OverviewTab, SettingsTab,
    SharingTab, SpacePage, StartProgress, Tab,
};
pub use space_row::{Gauge, Load, SpaceRights, SpaceRow};
pub(crate) use space_row::{effective_state, state_label};
pub(crate) use spaces::PAGE_LEN;
pub use spaces::{Column, Outage, Scope, SpaceCounts, SpaceQuery, SpacesPage};
pub use ssh_target::SshTarget;
pub use templates::{
    FieldRow, HistoryPage, Invalid, RevisionRow, SavedTemplate, StartersPage, TemplateFilePage,
    TemplatePage, TemplateRow, TemplateSpace, TemplateSpacesPage, TemplatesPage,
};
pub use terminal::TerminalPage;
pub use users::{
    GroupPage, GroupRow, GroupsPage, RoleChoice, RoleRow, RolesPage, SignInProtection, UserCounts,
    UserPage, UserRow, UsersPage,
};
pub use variables::{VariableRow, VariablesPage};
pub use volumes::{VolumeActions, VolumeLocation, VolumeRow, VolumesPage};

/// Renders a page as a response with status 200.
pub fn html(page: &impl Template) -> Response {
    html_with_status(StatusCode::OK, page)
}

/// Renders a page as a response. Browsers must not cache it, because it shows one user's data and
/// is soon out of date.
pub fn html_with_status(status: StatusCode, page: &impl Template) -> Response {
    match page.render() {
        Ok(body) => {
            let no_store = (header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            (status, [no_store], Html(body)).into_response()
        }
        Err(error) => {
            tracing::error!(%error, "cannot render page");
            (
                StatusCode::INTERNAL_SERVER_ERROR,
                "This page could not be rendered. The server's log shows the cause.\n",
            )
                .into_response()
        }
    }
}
