//! The check of a template file, for editors.

use axum::{Json, extract::State};
use knot_api::{CheckTemplate, TemplateCheck};
use knot_core::replica::CausalityToken;
use knot_server_http::http::{body::Body, causality::WithToken};
use knot_server_rules::templates::check;
use knot_server_state::{access::Caller, app::App, problem::Problem};

/// Checks a template file without saving it. Requires the permission `templates`.
#[utoipa::path(
    post, path = "/template-checks", tag = "templates", request_body = CheckTemplate,
    responses((status = 200, body = TemplateCheck))
)]
pub(in crate::api) async fn check(
    State(app): State<App>,
    caller: Caller,
    Body(request): Body<CheckTemplate>,
) -> Result<WithToken<Json<TemplateCheck>>, Problem> {
    let checked = check::check(&app, &caller, request).await?;
    Ok(caller.answer(Json(checked), &CausalityToken::new()))
}
