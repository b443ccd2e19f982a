//! Templates, from which spaces are created. Users write and read them as files.

mod check;
mod edit;
mod outgoing;
mod revisions;

use axum::{
    Json,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use knot_api::{AppliedTemplate, Template, Templates};
use knot_core::{model, names::Purpose, replica::CausalityToken};
use knot_server_http::{
    html::icon_names,
    http::{
        body::Yaml,
        causality::{WithToken, document_token, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
};
use knot_server_rules::templates::{self, Written};
use knot_server_state::{
    access::{
        Caller,
        lookup::{find_template_of, template_names},
        permissions,
    },
    app::App,
    problem::Problem,
};
use knot_server_views::templates::{show, source};
use knot_templates::template_file;

use crate::api::endpoint::handlers;

handlers! {
    mod check, edit, outgoing, revisions;

    /// Lists the templates that the caller may use.
    LIST_TEMPLATES => list { responses((status = 200, body = Templates)) }

    /// Creates or updates a template from a template file. Requires admin rights.
    ///
    /// The file describes the complete template: fields that it leaves out are emptied. It is refused if
    /// that would lift a limit on access, which takes words such as `groups: all` or `outgoing: any`.
    APPLY_TEMPLATE => apply {
        request_body(content = Object, content_type = "application/yaml"),
        responses((status = 200, body = AppliedTemplate)),
    }

    /// Returns the JSON Schema of template files, for editors.
    GET_TEMPLATE_SCHEMA => schema {
        security(()),
        responses((status = 200, content_type = "application/schema+json", body = Object)),
    }

    /// Returns a template.
    GET_TEMPLATE => get { responses((status = 200, body = Template)) }

    /// Exports a template as a file.
    ///
    /// Applying the file produces the same template.
    GET_TEMPLATE_FILE => file {
        responses((status = 200, content_type = "text/yaml", body = Object)),
    }

    /// Deletes a template that no space uses. Requires admin rights.
    DELETE_TEMPLATE => delete { responses((status = 204)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let mut templates = all(&app, &caller);
    templates.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    let token = recent::<model::Template>(&app.replica, |_| true);
    query.answer(&caller, &Templates { templates }, &token)
}

async fn apply(
    State(app): State<App>,
    caller: Caller,
    Yaml(text): Yaml,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied(&app, &caller, templates::apply(&app, &caller, &text).await?)
}

async fn schema() -> impl IntoResponse {
    let schema = template_file::schema(&Vec::from_iter(icon_names()));
    let text = serde_json::to_string_pretty(&schema).unwrap_or_default();
    ([(header::CONTENT_TYPE, "application/schema+json")], text + "\n")
}

async fn get(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<Template>>, Problem> {
    let template = find_template_of(&app, &caller, &key, Purpose::Reading)?;
    let mut shown = show(&app, &template, &template_names(&app).1);
    templates::texts::propose(&app, &template, &mut shown.conflicts).await;
    Ok(caller.answer(Json(shown), &document_token(&template)))
}

async fn file(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<impl IntoResponse>, Problem> {
    let template = find_template_of(&app, &caller, &key, Purpose::Reading)?;
    let text = source(&app, &template)?;
    let kind = [(header::CONTENT_TYPE, "text/yaml; charset=utf-8")];
    Ok(caller.answer((kind, text), &document_token(&template)))
}

async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let template = templates::delete(&app, &caller, &key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(template.into())))
}

/// Returns the templates that a caller may use.
pub(super) fn all(app: &App, caller: &Caller) -> Vec<Template> {
    let (templates, names) = template_names(app);
    let allowed = templates.iter().filter(|template| permissions::may_use(caller, template));
    allowed.map(|template| show(app, template, &names)).collect()
}

/// Returns the response to a write, with the template's new state.
fn applied(
    app: &App,
    caller: &Caller,
    written: Written,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied_with(app, caller, written, Vec::new())
}

fn applied_with(
    app: &App,
    caller: &Caller,
    Written { committed, outcome }: Written,
    warnings: Vec<String>,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    let template = find_template_of(app, caller, &committed.id.to_string(), Purpose::Reading)?;
    let token: CausalityToken = document_token(&template);
    let template = show(app, &template, &template_names(app).1);
    Ok(caller.answer(Json(AppliedTemplate { template, outcome, warnings }), &token))
}
