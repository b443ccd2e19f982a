//! Templates, from which spaces are created. Users write and read them as files.

pub(crate) mod check;
mod diff;
pub(super) mod edit;
pub(crate) mod revisions;

use axum::{
    Json,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use knot_api::{
    AppliedTemplate, InvalidField, InvalidMerge, Template, TemplateParameter, Templates,
};
use knot_core::{
    model,
    names::{Names, Purpose},
    replica::{CausalityToken, Doc},
};

use crate::{
    access::{
        Caller,
        lookup::{find_template_of, template_names},
        permissions,
    },
    app::App,
    display::conflicts,
    http::{
        body::Yaml,
        causality::{WithToken, document_token, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
    problem::Problem,
    template_file,
    templates::{self, Written, deleted_groups},
};

/// Lists the templates that the caller may use.
#[utoipa::path(
    get, path = "/templates", tag = "templates", responses((status = 200, body = Templates))
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let mut templates = all(&app, &caller);
    templates.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    let token = recent::<model::Template>(&app.replica, |_| true);
    query.answer(&caller, &Templates { templates }, &token)
}

/// Creates or updates a template from a template file. Requires admin rights.
///
/// The file describes the complete template: fields that it leaves out are emptied.
#[utoipa::path(
    put, path = "/templates", tag = "templates",
    request_body(content = Object, content_type = "application/yaml"),
    responses((status = 200, body = AppliedTemplate))
)]
pub(super) async fn apply(
    State(app): State<App>,
    caller: Caller,
    Yaml(text): Yaml,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    applied(&app, &caller, templates::apply(&app, &caller, &text).await?)
}

/// Returns the JSON Schema of template files, for editors.
#[utoipa::path(
    get, path = "/templates/schema.json", tag = "templates", security(()),
    responses((status = 200, content_type = "application/schema+json", body = Object))
)]
pub(super) async fn schema() -> impl IntoResponse {
    let text = serde_json::to_string_pretty(&template_file::schema()).unwrap_or_default();
    ([(header::CONTENT_TYPE, "application/schema+json")], text + "\n")
}

/// Returns a template.
#[utoipa::path(
    get, path = "/templates/{template}", tag = "templates", responses((status = 200, body = Template)),
    params(("template" = String, Path, description = "The template's name or id."))
)]
pub(super) async fn get(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<Template>>, Problem> {
    let template = find_template_of(&app, &caller, &key, Purpose::Reading)?;
    let mut shown = show(&app, &template, &template_names(&app).1);
    templates::texts::propose(&app, &template, &mut shown.conflicts).await;
    Ok(caller.answer(Json(shown), &document_token(&template)))
}

/// Exports a template as a file.
///
/// Applying the file produces the same template.
#[utoipa::path(
    get, path = "/templates/{template}/file", tag = "templates",
    responses((status = 200, content_type = "text/yaml", body = Object)),
    params(("template" = String, Path, description = "The template's name or id."))
)]
pub(super) async fn file(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<impl IntoResponse>, Problem> {
    let template = find_template_of(&app, &caller, &key, Purpose::Reading)?;
    let text = source(&app, &template)?;
    let kind = [(header::CONTENT_TYPE, "text/yaml; charset=utf-8")];
    Ok(caller.answer((kind, text), &document_token(&template)))
}

/// Deletes a template that no space uses. Requires admin rights.
#[utoipa::path(
    delete, path = "/templates/{template}", tag = "templates", responses((status = 204)),
    params(("template" = String, Path, description = "The template's name or id."))
)]
pub(super) async fn delete(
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
    let allowed =
        templates.iter().filter(|template| permissions::may_use_template(caller, template));
    allowed.map(|template| show(app, template, &names)).collect()
}

/// Returns the response to a write, with the template's new state.
fn applied(
    app: &App,
    caller: &Caller,
    Written { committed, outcome }: Written,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    let template = find_template_of(app, caller, &committed.id.to_string(), Purpose::Reading)?;
    let token: CausalityToken = document_token(&template);
    let template = show(app, &template, &template_names(app).1);
    Ok(caller.answer(Json(AppliedTemplate { template, outcome }), &token))
}

/// Returns the names of the groups that may use a template; `None` if all users may.
fn group_names(app: &App, template: &model::Template) -> Option<Vec<String>> {
    let names = template.groups.iter().filter_map(|group| app.replica.get(*group));
    let mut names: Vec<_> = names.map(|group| group.name.clone()).collect();
    names.sort();
    template.everybody.is_none().then_some(names)
}

/// Returns a template as a file, with its display name.
pub(crate) fn source(app: &App, template: &Doc<model::Template>) -> Result<String, Problem> {
    let name = template_names(app).1.of(template.id().uuid()).unwrap_or_default().to_owned();
    let renamed = model::Template { name, ..(**template).clone() };
    template_file::write(&renamed, group_names(app, template)).map_err(|error| {
        tracing::error!(template = %template.id(), %error, "exporting a template failed");
        Problem::internal()
    })
}

/// Returns a template in the API's form.
pub(crate) fn show(app: &App, doc: &Doc<model::Template>, names: &Names<()>) -> Template {
    let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let validation = app.validations.of(doc);
    let invalid = (!validation.violations.is_empty()).then(|| InvalidMerge {
        problems: validation
            .violations
            .iter()
            .map(|violation| InvalidField {
                field: violation.field.clone(),
                message: violation.message.clone(),
            })
            .collect(),
        used: validation.fallback.map(|hash| hash.to_string()),
    });
    let parameter = |(name, parameter): (String, model::Parameter)| TemplateParameter {
        name,
        kind: parameter.kind.to_string(),
        description: parameter.description,
        default: parameter.default,
        choices: parameter.choices,
        pattern: Some(parameter.pattern).filter(|pattern| !pattern.is_empty()),
        min: parameter.min,
        max: parameter.max,
        required: parameter.required,
    };
    Template {
        id: doc.id().to_string(),
        name: names.of(doc.id().uuid()).unwrap_or_default().to_owned(),
        description: doc.description.clone(),
        icon: doc.icon.clone(),
        readme: doc.readme.clone(),
        retired: doc.retired,
        platform: doc.platform.clone(),
        image: doc.image.clone(),
        command: doc.command.clone(),
        environment: doc.environment.clone(),
        volumes: doc.volumes.clone(),
        network: non_empty(&doc.network),
        memory: doc.memory,
        cpus: doc.millicpus.map(template_file::cpus),
        repositories: doc.repositories.iter().cloned().collect(),
        devcontainer: doc.devcontainer,
        services: doc
            .declared_services()
            .into_iter()
            .map(|(name, one)| (name, one.image))
            .collect(),
        runtime: non_empty(&doc.runtime),
        privileged: doc.privileged,
        parameters: doc.declared().into_iter().map(parameter).collect(),
        everybody: doc.everybody == Some(true),
        groups: group_names(app, doc).unwrap_or_default(),
        deleted_groups: deleted_groups(app, doc),
        zones: doc.zones.iter().cloned().collect(),
        file: template_file::json(doc, group_names(app, doc)),
        config_hash: validation.config_hash.clone().unwrap_or_default(),
        heads: doc.heads().iter().map(ToString::to_string).collect(),
        invalid,
        conflicts: conflicts(app, doc),
    }
}
