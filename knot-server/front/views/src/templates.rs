//! Templates, and their files.

pub mod revisions;

use knot_api::{InvalidField, InvalidMerge, Template, TemplateParameter};
use knot_core::{model, names::Names, replica::Doc};
use knot_server_rules::templates::deleted_groups;
use knot_server_state::{
    access::lookup::template_names, app::App, display::conflicts, problem::Problem,
};
use knot_templates::template_file;

/// Returns the names of the groups that may use a template; `None` if all users may.
fn group_names(app: &App, template: &model::Template) -> Option<Vec<String>> {
    let names = template.groups.iter().filter_map(|group| app.replica.get(*group));
    let mut names: Vec<_> = names.map(|group| group.name.clone()).collect();
    names.sort();
    template.everybody.is_none().then_some(names)
}

/// Returns a template as a file, with its display name.
pub fn source(app: &App, template: &Doc<model::Template>) -> Result<String, Problem> {
    let name = template_names(app).1.of(template.id().uuid()).unwrap_or_default().to_owned();
    let renamed = model::Template { name, ..(**template).clone() };
    template_file::write(&renamed, group_names(app, template)).map_err(|error| {
        tracing::error!(template = %template.id(), %error, "exporting a template failed");
        Problem::internal()
    })
}

/// Returns a template in the API's form.
pub fn show(app: &App, doc: &Doc<model::Template>, names: &Names<()>) -> Template {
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
        allow_docker: doc.allow_docker,
        outgoing: doc.limits_outgoing().then(|| doc.outgoing.iter().cloned().collect()),
        max_ttl: doc.max_ttl,
        delete_after: doc.delete_after,
        persists_all: doc.persist == model::Persist::All,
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
