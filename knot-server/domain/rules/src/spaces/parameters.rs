//! Parameter values of spaces: validation, encryption of secrets, and updates.

use std::collections::BTreeMap;

use knot_api::SetParameters;
use knot_core::{
    id::Id,
    model::{Parameter, ParameterKind, Space, Template},
    replica::{Committed, Doc},
    secrets::SecretLocation,
};
use knot_facts::{
    current::{self, NoValidRevision},
    resolved_template,
    secrets::parameters::{CLEARED, usable},
};
use knot_server_state::{
    access::{Caller, permissions::SpaceAction},
    app::{App, seal::seal_if_changed},
    problem::{Code, Problem},
};
use knot_templates::template_file::{notation::is_sealed, parameter_value};

use super::{base_of, change_since, start::template_deleted, to_change};
use crate::merge::{Base, unreadable};

/// Sets parameters of a space, and merges the edit with those since its basis.
pub async fn set(
    app: &App,
    caller: &Caller,
    key: &str,
    mut wanted: SetParameters,
) -> Result<Committed<Space>, Problem> {
    let space = to_change(app, caller, key, SpaceAction::Parameters)?;
    let base = base_of(app, &space, &wanted.basis).await?;
    for (field, value) in base.iter().flat_map(Base::typed) {
        wanted.parameters.extend(entry(field, value));
    }
    // Reading the base may have waited for newer changes.
    let space = to_change(app, caller, &space.id().to_string(), SpaceAction::Parameters)?;
    let template: Doc<Template> =
        app.replica.get(space.template).ok_or_else(|| template_deleted(&space.name))?;
    let declared = template.declared();
    let stored = usable(&app.replica, &space).await.map_err(unreadable)?;
    let edited = wanted.parameters.into_iter().map(|(name, value)| {
        let value = match value {
            Some(value) => Some(validate_value(app, space.id(), &declared, &name, value, &stored)?),
            None => {
                // Values of parameters that the template no longer has can always be removed.
                declared.get(&name).map_or(Ok(()), |parameter| check_optional(&name, parameter))?;
                None
            }
        };
        Ok((name, value))
    });
    let edited: BTreeMap<_, _> = edited.collect::<Result<_, Problem>>()?;
    change_since(app, caller, &space, base, move |edit| {
        for (name, value) in edited {
            match value {
                Some(value) => edit.put(Space::parameters, &name, value),
                None => edit.remove_entry(Space::parameters, &name),
            }
        }
    })
    .await
}

/// Returns the entry of a request that sets a key of the space's document, if the key is a parameter.
pub(super) fn entry(key: &str, value: &str) -> Option<(String, Option<String>)> {
    let name = key.strip_prefix("parameters/")?;
    Some((name.to_owned(), (!value.is_empty()).then(|| value.to_owned())))
}

/// Validates the parameter values for a new space, and seals the secret ones. In a copy, cleared ones stay so.
pub(super) fn validate(
    app: &App,
    space: Id<Space>,
    template: &Template,
    values: BTreeMap<String, String>,
    is_copy: bool,
) -> Result<BTreeMap<String, String>, Problem> {
    let declared = template.declared();
    for (name, parameter) in declared.iter().filter(|(name, _)| !values.contains_key(*name)) {
        check_optional(name, parameter)?;
    }
    let stored = BTreeMap::new();
    let validated = values.into_iter().map(|(name, value)| {
        let is_secret = declared.get(&name).is_some_and(|one| one.kind == ParameterKind::Secret);
        if is_copy && is_secret && value == CLEARED {
            return Ok((name, value));
        }
        let value = validate_value(app, space, &declared, &name, value, &stored)?;
        Ok((name, value))
    });
    validated.collect()
}

/// Returns an error if a template allows no new spaces, because it is retired or invalid.
pub(super) async fn check_template(app: &App, template: &Doc<Template>) -> Result<(), Problem> {
    if template.retired {
        return Err(Problem::new(
            Code::TemplateRetired,
            format!(
                "the template {} is retired and allows no new spaces: choose another one",
                template.name
            ),
        ));
    }
    match current::current(&app.replica, template).await {
        Ok(_) => Ok(()),
        Err(NoValidRevision::NeverValid(violation)) => Err(Problem::new(
            Code::InvalidTemplate,
            format!(
                "no revision of the template is valid: {violation}; ask an admin to correct it"
            ),
        )),
        Err(NoValidRevision::History(error)) => {
            let error = &error as &dyn std::error::Error;
            tracing::error!(template = %template.id(), error, "reading a template's history failed");
            Err(Problem::internal())
        }
    }
}

/// Returns an error if a space must set this parameter.
fn check_optional(name: &str, parameter: &Parameter) -> Result<(), Problem> {
    if parameter.required && parameter.default.is_none() {
        let description = match parameter.description.as_str() {
            "" => String::new(),
            text => format!(" ({text})"),
        };
        let why = format!("missing parameter {name}{description}: set a value");
        return Err(invalid(name, why));
    }
    Ok(())
}

/// Validates a parameter value, and returns it as it must be stored: sealed if it is a secret.
fn validate_value(
    app: &App,
    space: Id<Space>,
    declared: &BTreeMap<String, Parameter>,
    name: &str,
    value: String,
    stored: &BTreeMap<String, String>,
) -> Result<String, Problem> {
    let parameter = declared.get(name).ok_or_else(|| {
        let all: Vec<_> = declared.keys().map(String::as_str).collect();
        let why = match all.is_empty() {
            true => format!("unknown parameter `{name}`: the template has no parameters"),
            false => format!("unknown parameter `{name}`: expected {}", all.join(", ")),
        };
        invalid(name, why)
    })?;
    let value = parameter_value(parameter.kind, &parameter.choices, value);
    resolved_template::accepts(parameter, &value)
        .map_err(|why| format!("invalid value of parameter {name}: {why}"))
        .map_err(|why| invalid(name, why))?;
    match parameter.kind {
        ParameterKind::Secret => {
            let field = format!("parameters/{name}");
            let location = SecretLocation { doc: space.into(), field: &field };
            let stored = stored.get(name).and_then(|stored| stored.parse().ok());
            Ok(seal_if_changed(app, location, &value, stored)?.to_string())
        }
        // Otherwise the API would show the value as a secret.
        _ if is_sealed(&value) => Err(invalid(
            name,
            format!("invalid value of parameter {name}: it has the format of a sealed secret"),
        )),
        _ => Ok(value),
    }
}

fn invalid(name: &str, why: String) -> Problem {
    Problem::new(Code::InvalidParameter, why).of_field(format!("parameters/{name}"))
}
