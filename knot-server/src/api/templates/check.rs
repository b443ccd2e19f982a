//! The check of a template file, for editors.

use axum::{Json, extract::State};
use knot_api::{CheckTemplate, TemplateCheck};
use knot_core::replica::CausalityToken;

use crate::{
    access::Caller,
    app::App,
    http::{body::Body, causality::WithToken},
    problem::Problem,
    templates::check,
};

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
