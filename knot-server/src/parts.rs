//! The public names of the server's parts.
//!
//! Other programs can rely on these names, and on no others of the crates `knot-server-*`.

/// Who may do what.
pub mod access {
    #[doc(hidden)]
    pub use crate::compat::access::*;
}

/// Accounts and their credentials.
pub mod accounts {
    /// Creates and changes users.
    pub mod users {
        pub use knot_server_rules::accounts::users::{
            ADMIN, Error, Reset, create, disable, enable, ensure_admin, find, reset, set_password,
            sign_out_everywhere,
        };
    }
}

/// The activity log.
pub mod activity {
    pub use knot_server_monitoring::activity::{DATABASE, Error, Log, LogQuery, LogReply, Peers};
}

/// The HTTP API.
pub mod api {
    pub use knot_server_handlers::api::openapi;

    #[doc(hidden)]
    pub use crate::compat::api::*;
}

/// The state of a server.
pub mod app {
    pub use knot_server_state::app::{
        AgentConnector, AgentReader, AgentWriter, App, ClusterControl, Inner, JoinTokenError,
        Parts, PortSettings, ReachError, Reachability, RestoreGate,
    };
}

/// Credentials, and how they are checked.
pub mod auth {
    pub use knot_server_state::auth::{
        Credential, Factors, Invitation, Keys, Network, NewToken, NoKey, ParseNetworkError,
        PasswordError, Passwords, Rejection, SESSION_LIFETIME, TokenError, create_token,
        end_session, read_session, read_token, sign_in_link, start_session,
    };
}

/// The state of the cluster's backups, for users.
pub mod backups {
    pub use knot_server_monitoring::backups::{describe, drill_result};
}

/// A server's configuration.
pub mod config {
    pub use knot_server_operations::config::{
        Config, DEFAULT_DATA_DIR, Error, FILE, Flags, NewConfig, QUIC_PORT, StoreLocation,
    };
    pub use knot_server_state::host::{Host, ParseHostError};

    /// The settings for HTTPS.
    pub mod https {
        pub use knot_server_operations::config::https::{Error, Files};
    }
}

/// The control socket, through which commands reach a running server.
pub mod control {
    pub use knot_server_operations::control::{
        AdminAccess, BackupReply, BackupRequest, Change, Changes, Connected, DataReply,
        DataRequest, Error, Handover, Import, Reply, Request, Reverted, Status, checklist, connect,
        invited_users, join_line, request,
    };
}

/// A server's data directory.
pub mod data {
    pub use knot_server_operations::data::{
        Lock, OpenError, load_identity, migrate, request_rebuild, run,
    };
}

/// The health of servers and of the cluster.
pub mod health {
    pub use knot_server_monitoring::health::{
        BackupHealth, Check, Contact, Disk, Fault, Finding, Health, Overview, Readiness,
        ServerOverview, Severity, Step, Vitals, Zone, span,
    };
}

/// What all HTML responses share.
pub mod html {
    pub use knot_server_http::html::{
        LocalPath, html, html_with_status, security_headers, static_router, static_url,
    };
}

/// The HTTP server.
pub mod http {
    pub use knot_server_http::http::serve;
}

/// HTTPS.
pub mod https {
    pub use knot_server_operations::https::Error;
}

/// Metrics for Prometheus.
pub mod metrics {
    pub use knot_server_monitoring::metrics::inventory;
}

/// Notifications about the cluster.
pub mod notifications {
    pub use knot_server_monitoring::notifications::heartbeat;
}

/// The web pages.
pub mod pages {
    pub use knot_server_pages::{
        AccountPage, ActivityPage, ActivityRow, ActivityTab, Allowed, ArrivalPage, BackupsTab,
        ChosenTemplate, Chrome, ClusterBackupsPage, Column, Conflict, ConflictingValue,
        DeletedPage, Dependency, Effect, ErrorPage, FieldRow, Gauge, GroupPage, GroupRow,
        GroupsPage, HistoryPage, Input, Invalid, InvitationPage, ListedConflict, Listing,
        ListingQuery, Load, LogsTab, Markdown, MoveTargets, NewSpacePage, Outage, OverviewTab,
        Palette, PaletteOption, ParameterField, PointKind, PointRow, ProvidersPage, QrImage,
        RecoveryPage, RevisionRow, RoleChoice, RoleRow, RolesPage, RunningSpace, SavedTemplate,
        Scope, SecondFactorPage, ServerChoice, ServerPage, ServersPage, SettingsTab, SharingTab,
        SignInCodePage, SignInPage, SignInProtection, SpaceCounts, SpacePage, SpaceQuery,
        SpaceRights, SpaceRow, SpacesPage, SshTarget, StartProgress, StartersPage, Tab,
        TemplateChoice, TemplateFilePage, TemplatePage, TemplateRow, TemplateSpace,
        TemplateSpacesPage, TemplatesPage, TerminalPage, UserCounts, UserPage, UserRow, UsersPage,
        VariableRow, VariablesPage, Viewer, VolumeActions, VolumeLocation, VolumeRow, VolumesPage,
    };

    #[doc(hidden)]
    pub use crate::compat::pages::*;
}

/// The proxy for the ports of spaces.
pub mod ports {
    pub use knot_server_http::ports::{apart, router};
}

/// Failed requests.
pub mod problem {
    pub use knot_server_state::problem::{Code, Problem};
    pub use knot_templates::template_file::SourceLocation;
}

/// Restores from backups.
pub mod recovery {
    pub use knot_server_operations::recovery::{
        Consent, Error, Operator, Options, Progress, Restored, lacking, merge, merge_with,
        open_backups, parse_time, restore, restore_with,
    };
}

/// The unit that runs a server under systemd.
pub mod systemd {
    pub use knot_server_operations::systemd::{Unit, start_command};
}

/// Logs and traces.
pub mod telemetry {
    pub use knot_server_monitoring::telemetry::{LogFormat, Telemetry};
}

/// Takes a cluster back to an earlier time.
pub mod undo {
    pub use knot_server_rules::undo::{Outcome, RewindOptions, Rewound, rewind};
}
