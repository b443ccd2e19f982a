//! Lists deleted spaces, templates and users, and undeletes them.

use axum::{Json, extract::State, response::Response};
use knot_api::{DeletedList, Undeleted};
use knot_core::replica::CausalityToken;
use knot_server_http::http::{causality::WithToken, extract::PathParam, list::ListQuery};
use knot_server_rules::undo::bin::{self, Bin, Done};
use knot_server_state::{access::Caller, app::App, problem::Problem, table::Table};

type Answer = Result<WithToken<Json<Undeleted>>, Problem>;

/// Lists the deleted spaces, templates and users that the caller can undelete.
#[utoipa::path(get, path = "/deleted", tag = "spaces", responses((status = 200, body = DeletedList)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let bin = Bin::new(&app, &caller);
    let mut deleted = Table::read(&app, |table| match bin.offered(table) {
        None => {
            let rows = table.rows_from(&query.position(), |field| query.condition(field));
            query.enough::<DeletedList>(rows.map(|row| bin.show(row)))
        }
        Some(rows) => rows.into_iter().map(|row| bin.show(row)).collect(),
    });
    if query.is_plain() {
        deleted.sort_by(|a, b| (&a.kind, &a.id).cmp(&(&b.kind, &b.id)));
    }
    query.answer(&caller, &DeletedList { deleted }, &CausalityToken::new())
}

/// Undeletes a space under a new id. It is stopped, and has the newest files that are left.
///
/// Fails with `still_deleting` until the home has stopped the deleted space and backed it up.
#[utoipa::path(
    post, path = "/spaces/{space}/undelete", tag = "spaces", responses((status = 200, body = Undeleted)),
    params(("space" = String, Path, description = "The name or id of the deleted space."))
)]
pub(super) async fn space(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Answer {
    Ok(answer(&caller, bin::undelete_space(&app, &caller, &key).await?))
}

/// Undeletes a template under a new id. Requires the permission `templates`.
#[utoipa::path(
    post, path = "/templates/{template}/undelete", tag = "templates", responses((status = 200, body = Undeleted)),
    params(("template" = String, Path, description = "The name or id of the deleted template."))
)]
pub(super) async fn template(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Answer {
    Ok(answer(&caller, bin::undelete_template(&app, &caller, &key).await?))
}

/// Undeletes a user under a new id, as disabled. Requires the permission `users`, and all permissions of
/// the user.
#[utoipa::path(
    post, path = "/users/{user}/undelete", tag = "users", responses((status = 200, body = Undeleted)),
    params(("user" = String, Path, description = "The name or id of the deleted user."))
)]
pub(super) async fn user(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Answer {
    Ok(answer(&caller, bin::undelete_user(&app, &caller, &key).await?))
}

fn answer(caller: &Caller, (undeleted, token): Done) -> WithToken<Json<Undeleted>> {
    caller.answer(Json(undeleted), &token)
}
