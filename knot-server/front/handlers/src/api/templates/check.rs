//! The check of a template file, for editors.

use axum::{Json, extract::State};
use knot_api::{CheckTemplate, TemplateCheck};
use knot_core::replica::CausalityToken;
use knot_server_http::http::{body::Body, causality::WithToken};
use knot_server_rules::templates::check;
use knot_server_state::{access::Caller, app::App, problem::Problem};

use crate::api::endpoint::handlers;

handlers! {
    /// Checks a template file without saving it. Requires the permission `templates`.
    CHECK_TEMPLATE => check {
        request_body = CheckTemplate,
        responses((status = 200, body = TemplateCheck)),
    }
}

async fn check(
    State(app): State<App>,
    caller: Caller,
    Body(request): Body<CheckTemplate>,
) -> Result<WithToken<Json<TemplateCheck>>, Problem> {
    let checked = check::check(&app, &caller, request).await?;
    Ok(caller.answer(Json(checked), &CausalityToken::new()))
}
