//! The routes of the pages and their static files.

use axum::{
    Router,
    extract::{Request, State},
    handler::Handler,
    middleware::{self, Next},
    response::Response,
    routing::{self, MethodRouter},
};
use futures_util::future::BoxFuture;
use knot_api::routes::outside;
use knot_server_http::{
    html::{asset_set, foreign_asset, security_headers, static_router},
    http::erased::Erased,
};
use knot_server_rules::accounts::providers::CALLBACK;
use knot_server_state::app::App;

use super::{
    account, activity, cluster_backups, command_sign_in, deleted, editor,
    error::not_found,
    failover, groups, host_policy, invitation, manual, new_space, palette, providers, recovery,
    roles, second_factor, secrets, servers,
    sign_in::{openid, sign_in, sign_in_code},
    space, spaces, templates, terminal, users, variables, volumes, write_policy,
};

/// Returns the routes of the pages and their static files.
pub fn router(app: &App) -> Router<App> {
    Router::new()
        .route("/", get(spaces::page))
        .route("/search", get(palette::options))
        .route("/sign-in", get(sign_in))
        .route("/sign-in/code", get(sign_in_code))
        .route("/sign-in/command", get(command_sign_in::page))
        .route("/sign-in/with/{provider}", get(openid::begin))
        .route(CALLBACK, get(openid::callback))
        .route(failover::PATH, get(failover::probe).post(failover::arrive))
        .route("/failover/ticket", get(failover::ticket))
        .route("/invitation", get(invitation::page))
        .route("/account", get(account::page))
        .route("/account/second-factor", get(second_factor::page))
        .route("/account/secrets", get(secrets::page))
        .route("/spaces/new", get(new_space::page))
        .route("/spaces/{space}", get(space::overview::page))
        .route("/spaces/{space}/logs", get(space::logs))
        .route("/spaces/{space}/services/{service}/logs", get(space::services::log))
        .route("/spaces/{space}/review", get(space::review::page))
        .route("/spaces/{space}/activity", get(space::activity))
        .route("/spaces/{space}/sharing", get(space::settings::sharing))
        .route("/spaces/{space}/settings", get(space::settings::page))
        .route("/spaces/{space}/backups", get(space::backups::list))
        .route(outside::BACKUP_PAGE.path, get(space::backups::one))
        .route("/spaces/{space}/terminal", get(terminal::page))
        .route("/spaces/{space}/services/{service}/terminal", get(terminal::in_service))
        .route("/templates", get(templates::list))
        .route("/templates/new", get(templates::new))
        .route("/templates/{template}", get(templates::about::page))
        .route("/templates/{template}/file", get(templates::file))
        .route("/templates/{template}/spaces", get(templates::spaces::page))
        .route("/templates/{template}/secrets", get(templates::deploy_keys::page))
        .route("/templates/{template}/history", get(templates::history::page))
        .route("/manual", get(manual::contents))
        .route("/manual/{*name}", get(manual::page))
        .route("/deleted", get(deleted::page))
        .route("/volumes", get(volumes::page))
        .route("/servers/{server}/recover", get(recovery::page))
        .route("/backups", get(cluster_backups::show))
        .route("/servers", get(servers::list))
        .route("/servers/{server}", get(servers::one))
        .route("/write-policy", get(write_policy::page))
        .route("/editor", get(editor::page))
        .route("/host-policy", get(host_policy::page))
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

fn get<T>(page: impl Handler<T, App, Future = BoxFuture<'static, Response>>) -> MethodRouter<App> {
    routing::get(Erased::new(page))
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
        // `loading.js` appends the number of its attempt.
        && let Some(set) = set.split('-').next()
        && set != asset_set()
        && let Some(content) = app.cluster.asset(set, name).await
    {
        return foreign_asset(name, content);
    }
    next.run(request).await
}
