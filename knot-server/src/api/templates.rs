//! Templates, from which spaces are created. Users write and read them as files.

pub(crate) mod check;
mod diff;
pub(super) mod edit;
pub(crate) mod revisions;
mod write;

use std::collections::BTreeSet;

use axum::{
    Json,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use knot_api::{
    AppliedTemplate, ApplyOutcome, InvalidField, InvalidMerge, Template, TemplateParameter,
    Templates,
};
use knot_core::{
    id::Id,
    model::{self, Group, Space, Variable},
    names::{LookupError, Names, Purpose},
    replica::{CausalityToken, Committed, Doc},
    schema::Edit,
    secrets::{Sealed, SecretLocation},
};
use knot_spaces::{host_policy, render, rules::Violation};
use uuid::Uuid;

use self::write::put;
use crate::{
    access::{
        Caller, check_author,
        lookup::{find_template_of, template_names},
        permissions::{self, Action},
    },
    app::{App, seal::seal_if_changed},
    display::conflicts,
    http::{
        body::Yaml,
        causality::{WithToken, document_token, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
    names::lookup_problem,
    problem::{Code, Problem},
    template_file::{self, Password},
};

/// How many spaces an error message names at most.
const MAX_NAMED_SPACES: usize = 5;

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
    permissions::check(&caller, Action::WriteTemplate)?;
    let mut parsed = parse_as(&app, &caller, &text).await?;
    // Held until the write is done, so that no group is deleted in the meantime.
    let _guard = app.names.lock().await;
    complete(&app, &mut parsed)?;
    let (templates, names) = template_names(&app);
    let before = match names.find(&(), &parsed.template.name, Purpose::Writing) {
        Ok(id) => templates.iter().find(|template| template.id().uuid() == id),
        Err(LookupError::NotFound(_)) => None,
        Err(error) => return Err(lookup_problem("template", &error)),
    };
    store(&app, &caller, before, parsed).await
}

/// Parses a file that the caller wants to save.
async fn parse_as(
    app: &App,
    caller: &Caller,
    text: &str,
) -> Result<template_file::ParsedFile, Problem> {
    let parsed = template_file::parse(text)?;
    check_author(app, caller, &parsed.template)?;
    check_job(app, &parsed).await?;
    Ok(parsed)
}

/// Checks a file against other documents, and fills in the ids of its groups.
fn complete(app: &App, parsed: &mut template_file::ParsedFile) -> Result<(), Problem> {
    let (groups, unknown) = group_ids(app, &parsed.groups);
    parsed.template.groups = groups;
    parsed.check(violations_here(app, &parsed.template).into_iter().chain(unknown).collect())
}

/// Makes a template equal to a file, or creates one.
async fn store(
    app: &App,
    caller: &Caller,
    before: Option<&Doc<model::Template>>,
    parsed: template_file::ParsedFile,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    let template_file::ParsedFile { template: mut wanted, password, .. } = parsed;
    let id = before.map_or_else(|| Id::from_uuid(Uuid::now_v7()), Doc::id);
    let stored = before.and_then(|before| before.registry_password.clone());
    wanted.registry_password = sealed(app, id, password, stored)?;
    let author = caller.author();
    let write = move |edit: &mut Edit<'_, model::Template>| {
        put(edit, wanted);
        Ok(())
    };
    let committed: Committed<model::Template> = match before {
        Some(before) => app.replica.edit(before.id(), author, write).await?,
        None => app.replica.put(id, author, write).await?,
    };
    let outcome = outcome(before, &committed);
    tracing::info!(template = %committed.id, ?outcome, user = %caller.user, "template applied");
    applied(app, caller, &committed, outcome)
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
    let shown = show(&app, &template, &template_names(&app).1);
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
    permissions::check(&caller, Action::DeleteTemplate)?;
    // Held until the deletion is done, so that no space of the template is created in the meantime.
    let _guard = app.names.lock().await;
    let template = find_template_of(&app, &caller, &key, Purpose::Writing)?;
    let mut spaces = app.replica.list::<Space>();
    spaces.retain(|space| space.template == template.id());
    if !spaces.is_empty() {
        let some: Vec<_> =
            spaces.iter().take(MAX_NAMED_SPACES).map(|space| space.name.as_str()).collect();
        let rest = spaces.len().saturating_sub(MAX_NAMED_SPACES);
        let rest = if rest > 0 { format!(" and {rest} more") } else { String::new() };
        return Err(Problem::new(
            Code::TemplateInUse,
            format!("the template is in use: delete its spaces first: {}{rest}", some.join(", ")),
        ));
    }
    app.replica.delete(template.id(), caller.author()).await?;
    tracing::info!(template = %template.id(), user = %caller.user, "template deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(template.id().into())))
}

/// Returns the templates that a caller may use.
pub(super) fn all(app: &App, caller: &Caller) -> Vec<Template> {
    let (templates, names) = template_names(app);
    let allowed =
        templates.iter().filter(|template| permissions::may_use_template(caller, template));
    allowed.map(|template| show(app, template, &names)).collect()
}

/// Returns whether a write created or changed the template.
fn outcome(
    before: Option<&Doc<model::Template>>,
    committed: &Committed<model::Template>,
) -> ApplyOutcome {
    match before {
        None => ApplyOutcome::Created,
        Some(before) if before.heads() == committed.heads => ApplyOutcome::Unchanged,
        Some(_) => ApplyOutcome::Changed,
    }
}

/// Returns the response to a write, with the template's new state.
fn applied(
    app: &App,
    caller: &Caller,
    committed: &Committed<model::Template>,
    outcome: ApplyOutcome,
) -> Result<WithToken<Json<AppliedTemplate>>, Problem> {
    let template = find_template_of(app, caller, &committed.id.to_string(), Purpose::Reading)?;
    let token: CausalityToken = document_token(&template);
    let template = show(app, &template, &template_names(app).1);
    Ok(caller.answer(Json(AppliedTemplate { template, outcome }), &token))
}

/// Returns the violations that depend on other documents: variables that do not exist, and what the
/// host policy does not allow. Adds those that only new files are checked for.
fn violations_here(app: &App, template: &model::Template) -> Vec<Violation> {
    let mut violations = unknown_variables(app, template);
    let policy = host_policy::current(&app.replica);
    violations.extend(host_policy::violations_when_saved(&policy, template));
    violations.extend(render::violation_when_saved(template));
    violations
}

/// Returns a violation for each variable that a template refers to and that does not exist.
fn unknown_variables(app: &App, template: &model::Template) -> Vec<Violation> {
    let existing: BTreeSet<_> =
        app.replica.list::<Variable>().iter().map(|variable| variable.name.clone()).collect();
    let unknown =
        render::variables(template).into_iter().filter(|(name, _)| !existing.contains(name));
    let violation = |(name, field): (String, String)| {
        let message = format!(
            "the variable `.var.{name}` does not exist: create it with `knot variable set {name}`"
        );
        Violation { field, message }
    };
    unknown.map(violation).collect()
}

/// Returns the ids of the groups with these names, and a violation for each one that does not exist.
fn group_ids(app: &App, names: &[String]) -> (BTreeSet<Id<Group>>, Vec<Violation>) {
    let groups = app.replica.list::<Group>();
    let (mut ids, mut violations) = (BTreeSet::new(), Vec::new());
    for name in names {
        match groups.iter().find(|group| group.name == *name) {
            Some(group) => drop(ids.insert(group.id())),
            None => violations.push(Violation {
                field: format!("groups/{name}"),
                message: format!(
                    "the group {name} does not exist: create it with `knot group create {name}`"
                ),
            }),
        }
    }
    (ids, violations)
}

/// Returns the names of the groups that may use a template; `None` if all users may.
fn group_names(app: &App, template: &model::Template) -> Option<Vec<String>> {
    let names = template.groups.iter().filter_map(|group| app.replica.get(*group));
    let mut names: Vec<_> = names.map(|group| group.name.clone()).collect();
    names.sort();
    template.everybody.is_none().then_some(names)
}

/// Returns the names of deleted groups that a template is still restricted to.
fn deleted_groups(app: &App, template: &model::Template) -> Vec<String> {
    let deleted = template.groups.iter().filter(|group| app.replica.get(**group).is_none());
    let name = |group: &Id<Group>| match app.replica.deleted(*group) {
        Some(group) => group.name.clone(),
        None => group.to_string(),
    };
    deleted.map(name).collect()
}

/// Lets the engine validate the file's job specification, if there is one.
async fn check_job(app: &App, parsed: &template_file::ParsedFile) -> Result<(), Problem> {
    let template = &parsed.template;
    // With expressions, the job is only complete at a start.
    if !template.job.is_empty()
        && !template.job.contains("${{")
        && let Ok(platform) = template.platform.parse()
        && let Err(why) = app.cluster.check_job(platform, &template.job).await
    {
        parsed.check(vec![Violation { field: "job".to_owned(), message: why }])?;
    }
    Ok(())
}

/// Returns the registry password to store. If the file does not change the password, the stored
/// value stays as it is.
fn sealed(
    app: &App,
    id: Id<model::Template>,
    password: Option<Password>,
    stored: Option<Sealed>,
) -> Result<Option<Sealed>, Problem> {
    let location = SecretLocation { doc: id.into(), field: "registry_password" };
    match (password, stored) {
        (None, _) => Ok(None),
        (Some(Password::Unchanged), Some(stored)) => Ok(Some(stored)),
        (Some(Password::Unchanged), None) => Err(Problem::new(
            Code::InvalidTemplate,
            "in `registry`: `sealed` keeps the stored password, but none is stored: enter the \
             password",
        )),
        (Some(Password::Plain(plain)), stored) => {
            seal_if_changed(app, location, &plain, stored).map(Some)
        }
    }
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
