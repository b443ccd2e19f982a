//! The HTTP API, version 1, under `/api/v1`, with a module for each resource.
//!
//! Handlers only read and write the replica. To start or stop a space, they write its desired
//! state, and its home acts on it. [`access`](knot_server_state::access) identifies callers and decides who may do
//! what. [`knot_server_views`] builds the responses.

mod account;
pub mod activity;
mod authorities;
mod bridge;
pub mod certificates;
mod cluster_backups;
pub mod download;
mod editor;
pub mod events;
pub mod exec;
mod files;
pub(crate) mod groups;
pub mod health;
mod host_policy;
mod keys;
pub(crate) mod limits;
mod notifications;
pub(crate) mod offers;
pub(crate) mod ports;
pub(crate) mod providers;
pub(crate) mod roles;
pub(crate) mod secrets;
pub(crate) mod servers;
pub(crate) mod sign_in;
pub(crate) mod spaces;
pub(crate) mod templates;
pub(crate) mod terminals;
pub(crate) mod undelete;
pub(crate) mod users;
pub(crate) mod variables;
pub(crate) mod volumes;
mod websocket;
mod write_policy;

use axum::{Router, http::header, routing::get};
use knot_server_http::http::list;
use knot_server_state::{
    app::App,
    auth::cookies::SESSION_COOKIE,
    problem::{Code, Problem},
};
use knot_server_views::spaces::diagnostics::LogKind;
use utoipa::{
    Modify, OpenApi,
    openapi::{
        ContentBuilder, Ref, ResponseBuilder,
        security::{ApiKey, ApiKeyValue, Http, HttpAuthScheme, SecurityScheme},
    },
};
use utoipa_axum::{
    router::{OpenApiRouter, UtoipaMethodRouter},
    routes,
};

pub use health::unavailable;

/// Returns the routes under `/api/v1`.
pub fn endpoints() -> Router<App> {
    let (api, description) = described();
    let text = description.to_pretty_json().unwrap_or_default();
    let description = get(async move || ([(header::CONTENT_TYPE, "application/json")], text));
    api.route("/api/v1/openapi.json", description)
        .route("/api/v1/{*path}", axum::routing::any(no_such_path))
        .method_not_allowed_fallback(no_such_method)
}

/// Responds to paths that do not exist.
async fn no_such_path() -> Problem {
    Problem::new(Code::NotFound, "no such path: see /api/v1/openapi.json")
}

/// Responds to methods that a path does not support.
async fn no_such_method() -> Problem {
    Problem::new(
        Code::MethodNotAllowed,
        "this path does not support this method: see /api/v1/openapi.json",
    )
}

/// Returns the OpenAPI description of the API; `docs/src/openapi.json` is a copy of it.
pub fn openapi() -> utoipa::openapi::OpenApi {
    described().1
}

#[derive(OpenApi)]
#[openapi(
    info(title = "knot", description = "Development environments on a team's own machines."),
    components(schemas(
        knot_api::Problem, knot_api::Clashes,
        knot_api::exec::Open, knot_api::exec::ClientMessage, knot_api::exec::ServerMessage,
        knot_api::terminals::View, knot_api::terminals::ClientMessage, knot_api::terminals::ServerMessage,
        knot_api::SpaceDeleted, knot_api::TemplateDeleted, LogKind
    )),
    security(("token" = []), ("session" = [])),
    modifiers(&Common)
)]
struct Described;

/// Adds the security schemes to the description.
struct Common;

impl Modify for Common {
    fn modify(&self, openapi: &mut utoipa::openapi::OpenApi) {
        let components = openapi.components.get_or_insert_default();
        components
            .add_security_scheme("token", SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
        components.add_security_scheme(
            "session",
            SecurityScheme::ApiKey(ApiKey::Cookie(ApiKeyValue::new(SESSION_COOKIE))),
        );
    }
}

/// Collects routes under `/api/v1`. With axum's `nest`, each request would get a new URI.
struct Versioned(OpenApiRouter<App>);

impl Versioned {
    fn routes(self, (schemas, mut paths, handlers): UtoipaMethodRouter<App>) -> Self {
        let all = std::mem::take(&mut paths.paths).into_iter();
        paths.paths = all.map(|(path, item)| (format!("/api/v1{path}"), item)).collect();
        Self(self.0.routes((schemas, paths, handlers)))
    }
}

fn described() -> (Router<App>, utoipa::openapi::OpenApi) {
    let Versioned(api) = Versioned(OpenApiRouter::new())
        .routes(routes!(sign_in::sign_in))
        .routes(routes!(sign_in::code::enter))
        .routes(routes!(sign_in::command::approve))
        .routes(routes!(sign_in::command::redeem))
        .routes(routes!(sign_in::passkey::begin))
        .routes(routes!(sign_in::passkey::finish))
        .routes(routes!(sign_in::sign_out))
        .routes(routes!(account::password::accept))
        .routes(routes!(sign_in::me, sign_in::edit_me))
        .routes(routes!(account::list))
        .routes(routes!(account::end_session))
        .routes(routes!(account::sign_out_everywhere))
        .routes(routes!(account::create_token))
        .routes(routes!(account::delete_token))
        .routes(routes!(account::confinement))
        .routes(routes!(account::password::change))
        .routes(routes!(account::passkeys::begin))
        .routes(routes!(account::passkeys::add))
        .routes(routes!(account::passkeys::remove))
        .routes(routes!(account::second_factor::set_up))
        .routes(routes!(account::second_factor::remove))
        .routes(routes!(account::second_factor::renew_codes))
        .routes(routes!(secrets::list, secrets::add))
        .routes(routes!(secrets::edit, secrets::delete))
        .routes(routes!(secrets::list_of_template, secrets::add_to_template))
        .routes(routes!(secrets::edit_of_template, secrets::delete_of_template))
        .routes(routes!(secrets::get_consent, secrets::give_consent, secrets::withdraw_consent))
        .routes(routes!(activity::list))
        .routes(routes!(notifications::list))
        .routes(routes!(notifications::set, notifications::delete))
        .routes(routes!(notifications::test))
        .routes(routes!(notifications::notify, notifications::clear))
        .routes(routes!(limits::mine))
        .routes(routes!(offers::list))
        .routes(routes!(keys::list, keys::add))
        .routes(routes!(keys::remove))
        .routes(routes!(keys::ssh))
        .routes(routes!(authorities::list, authorities::add))
        .routes(routes!(authorities::remove))
        .routes(routes!(users::list, users::create))
        .routes(routes!(users::get, users::edit, users::delete::delete))
        .routes(routes!(users::status::disable))
        .routes(routes!(users::status::enable))
        .routes(routes!(users::status::sign_out))
        .routes(routes!(users::reset::reset))
        .routes(routes!(users::credentials::list))
        .routes(routes!(users::credentials::end_session))
        .routes(routes!(users::credentials::delete_token))
        .routes(routes!(users::credentials::remove_key))
        .routes(routes!(users::credentials::remove_passkey))
        .routes(routes!(providers::list, providers::add))
        .routes(routes!(providers::edit, providers::delete))
        .routes(routes!(providers::users::add))
        .routes(routes!(providers::users::link, providers::users::unlink))
        .routes(routes!(providers::tokens::add))
        .routes(routes!(providers::tokens::delete))
        .routes(routes!(roles::list))
        .routes(routes!(roles::set, roles::delete))
        .routes(routes!(roles::require_second_factor))
        .routes(routes!(templates::list, templates::apply, templates::edit::create))
        .routes(routes!(templates::get, templates::edit::edit, templates::delete))
        .routes(routes!(templates::edit::resolve))
        .routes(routes!(templates::check::check))
        .routes(routes!(templates::file))
        .routes(routes!(templates::schema))
        .routes(routes!(templates::revisions::list))
        .routes(routes!(templates::revisions::difference))
        .routes(routes!(templates::revisions::revert))
        .routes(routes!(templates::revisions::retire))
        .routes(routes!(templates::outgoing::allow, templates::outgoing::deny))
        .routes(routes!(undelete::list))
        .routes(routes!(undelete::space))
        .routes(routes!(undelete::template))
        .routes(routes!(undelete::user))
        .routes(routes!(users::delete::erase))
        .routes(routes!(variables::list))
        .routes(routes!(variables::set, variables::delete))
        .routes(routes!(groups::list, groups::create))
        .routes(routes!(groups::delete))
        .routes(routes!(groups::add, groups::remove))
        .routes(routes!(groups::grant, groups::revoke))
        .routes(routes!(limits::default, limits::edit_default))
        .routes(routes!(limits::of_group, limits::edit_group))
        .routes(routes!(limits::of_user, limits::edit_user))
        .routes(routes!(editor::get, editor::fetch, editor::upload, editor::remove))
        .routes(routes!(host_policy::get))
        .routes(routes!(host_policy::allow, host_policy::deny))
        .routes(routes!(spaces::list, spaces::create))
        .routes(routes!(spaces::get, spaces::delete, spaces::edit::edit))
        .routes(routes!(spaces::start))
        .routes(routes!(spaces::stop))
        .routes(routes!(spaces::restart))
        .routes(routes!(spaces::rebuild))
        .routes(routes!(spaces::stops::postpone))
        .routes(routes!(spaces::stops::work))
        .routes(routes!(spaces::lifetime::extend))
        .routes(routes!(spaces::lifetime::take_over))
        .routes(routes!(spaces::copy))
        .routes(routes!(spaces::backups::list, spaces::backups::request))
        .routes(routes!(spaces::backups::restore))
        .routes(routes!(spaces::backups::files::list))
        .routes(routes!(spaces::backups::files::download))
        .routes(routes!(spaces::diagnostics::logs))
        .routes(routes!(spaces::diagnostics::generations))
        .routes(routes!(spaces::diagnostics::usage))
        .routes(routes!(spaces::diagnostics::launch))
        .routes(routes!(spaces::edit::share))
        .routes(routes!(spaces::edit::unshare))
        .routes(routes!(offers::offer))
        .routes(routes!(offers::withdraw))
        .routes(routes!(offers::accept))
        .routes(routes!(offers::decline))
        .routes(routes!(spaces::rehome::move_to))
        .routes(routes!(spaces::recover::preview_recovery, spaces::recover::recover))
        .routes(routes!(spaces::recover::preview_recoveries, spaces::recover::recover_all))
        .routes(routes!(spaces::recover::preview_node_recovery, spaces::recover::recover_node))
        .routes(routes!(spaces::copies::restore))
        .routes(routes!(spaces::copies::dismiss))
        .routes(routes!(spaces::parameters::set))
        .routes(routes!(spaces::resolve::resolve))
        .routes(routes!(exec::exec))
        .routes(routes!(files::files))
        .routes(routes!(ports::list))
        .routes(routes!(ports::share, ports::unshare))
        .routes(routes!(ports::connect))
        .routes(routes!(ports::datagrams))
        .routes(routes!(ports::forward, ports::unforward))
        .routes(routes!(terminals::list))
        .routes(routes!(terminals::view, terminals::edit, terminals::end))
        .routes(routes!(volumes::list, volumes::create))
        .routes(routes!(volumes::edit, volumes::delete))
        .routes(routes!(volumes::attach::attach))
        .routes(routes!(volumes::attach::detach))
        .routes(routes!(volumes::discard))
        .routes(routes!(volumes::reattach::reattach))
        .routes(routes!(cluster_backups::get, cluster_backups::request))
        .routes(routes!(cluster_backups::schedule))
        .routes(routes!(cluster_backups::drill))
        .routes(routes!(servers::list))
        .routes(routes!(servers::invite))
        .routes(routes!(servers::delete))
        .routes(routes!(write_policy::get, write_policy::set))
        .routes(routes!(events::events));
    let (router, mut openapi) =
        OpenApiRouter::with_openapi(Described::openapi()).merge(api).split_for_parts();
    let problem = ContentBuilder::new().schema(Some(Ref::from_schema_name("Problem"))).build();
    let problem = ResponseBuilder::new()
        .description(
            "The request failed: `code` identifies the reason, `detail` explains it and says what \
             to do.",
        )
        .content("application/problem+json", problem)
        .build();
    for (path, item) in &mut openapi.paths.paths {
        let operations = [
            ("get", &mut item.get),
            ("put", &mut item.put),
            ("post", &mut item.post),
            ("patch", &mut item.patch),
            ("delete", &mut item.delete),
        ];
        for (method, operation) in operations {
            let Some(operation) = operation else { continue };
            operation.operation_id = Some(operation_id(method, path));
            operation.responses.responses.insert("default".to_owned(), problem.clone().into());
        }
    }
    list::describe(&mut openapi);
    knot_api::compat::describe(&mut openapi);
    (router, openapi)
}

/// Returns a unique name for a route, such as `post_spaces_space_start`. Many handlers share a name.
fn operation_id(method: &str, path: &str) -> String {
    let words = path.trim_start_matches("/api/v1").split(|c: char| !c.is_ascii_alphanumeric());
    words.filter(|word| !word.is_empty()).fold(method.to_owned(), |id, word| id + "_" + word)
}
