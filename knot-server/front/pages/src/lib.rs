//! The web pages, each with its data and its handler. They show the same data as the API.
//!
//! The server renders complete pages. The small modules in `web/static` add what HTML cannot do:
//! live updates, buttons that call the API, and the terminal. All text for users is in
//! `web/templates`. askama escapes all values; never turn that off.
//!
//! # Adding a page
//!
//! 1. Data, handler and markup: add a file with the page's struct and its handler to
//!    `knot-server/front/pages/src`, its route to `router.rs` there, and its HTML to
//!    `knot-server/front/web/templates`.
//! 2. Live updates: give the parts that can change an id and `data-renew`. The page then fetches
//!    itself after each event, so scripts render nothing. List new scripts in
//!    `knot-server/front/http/src/html/assets.rs`.
//! 3. Tests: add its path to `knot-server/tests/integration/web/every_page.rs`. Run that slow test
//!    with `KNOT_PAGES=all`, and look at the page in `target/tmp/screenshots`.

#![forbid(unsafe_code)]

mod account;
mod activity;
mod browser;
mod chrome;
mod cluster_backups;
mod command_sign_in;
mod conflicts;
mod deleted;
mod editor;
mod error;
mod failover;
mod forms;
mod frame;
mod groups;
mod host_policy;
mod invitation;
mod listing;
mod manual;
mod markdown;
mod new_space;
mod palette;
mod people;
mod providers;
mod recovery;
mod repository;
mod roles;
mod router;
mod rows;
mod search;
mod second_factor;
mod secrets;
mod servers;
mod shown_port;
pub mod sign_in;
mod space;
mod space_row;
mod spaces;
mod ssh_target;
mod starts;
mod templates;
mod terminal;
mod users;
mod variables;
mod visitor;
mod volumes;
mod write_policy;

// For the templates.
use knot_server_http::html::static_url;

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
pub use router::router;
pub use rows::Scope;
pub(crate) use search::Search;
pub use second_factor::{QrImage, SecondFactorPage};
pub use servers::{ServerPage, ServersPage};
pub use sign_in::{SignInCodePage, SignInPage};
pub use space::{
    BackupContent, BackupPart, BackupsTab, Dependency, LogsTab, MoveTargets, OpenedBackup,
    OverviewTab, SettingsTab, SharingTab, SpacePage, StartProgress, Tab,
};
pub use space_row::{Gauge, Load, SpaceRights, SpaceRow};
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
