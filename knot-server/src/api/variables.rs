//! Variables: values that admins set for all templates.

use std::collections::BTreeSet;

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{MAX_VARIABLE_LEN, SetVariable, Variable, Variables};
use knot_core::{id::Id, model, replica::Doc, secrets::SecretLocation};
use uuid::Uuid;

use crate::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::{App, seal::seal_if_changed},
    display::{SEALED, conflicts},
    http::{
        body::Body,
        causality::{WithToken, document_token, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
    names,
    problem::{Code, Problem},
};

/// Maximum number of zones per variable.
const MAX_ZONES: usize = 50;

/// Lists all variables. Requires admin rights.
#[utoipa::path(
    get, path = "/variables", tag = "variables", responses((status = 200, body = Variables))
)]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    permissions::check(&caller, Action::Variables)?;
    let variables = all(&app);
    let token = recent::<model::Variable>(&app.replica, |_| true);
    query.answer(&caller, &Variables { variables }, &token)
}

/// Returns all variables, sorted by name and zones.
pub(crate) fn all(app: &App) -> Vec<Variable> {
    let variables = app.replica.list::<model::Variable>();
    let mut variables: Vec<_> = variables.iter().map(|variable| show(app, variable)).collect();
    variables.sort_by(|a, b| (&a.name, &a.zones, &a.id).cmp(&(&b.name, &b.zones, &b.id)));
    variables
}

/// Sets a variable, for all zones or for some. Requires admin rights.
///
/// Running spaces keep the old value until their next start.
#[utoipa::path(
    put, path = "/variables/{variable}", tag = "variables", request_body = SetVariable,
    responses((status = 200, body = Variable)),
    params(("variable" = String, Path, description = "The variable's name."))
)]
pub(super) async fn set(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<SetVariable>,
) -> Result<WithToken<Json<Variable>>, Problem> {
    permissions::check(&caller, Action::Variables)?;
    check_name(&name).map_err(|problem| problem.of_field("name"))?;
    if wanted.value.len() > MAX_VARIABLE_LEN {
        return Err(Problem::new(
            Code::TooLarge,
            format!("the value of {name} is too long: send at most {MAX_VARIABLE_LEN} bytes"),
        ));
    }
    let zones: BTreeSet<String> = wanted.zones.into_iter().collect();
    if zones.len() > MAX_ZONES || zones.iter().any(|zone| zone.is_empty() || zone.starts_with('!'))
    {
        return Err(Problem::new(
            Code::MalformedRequest,
            format!("invalid zones: expected at most {MAX_ZONES} names, without `!`"),
        )
        .of_field("zones"));
    }
    let _guard = app.names.lock().await;
    let id_of = |incarnation| model::Variable::id_of(&name, &zones, incarnation);
    let id = names::natural_id(&app.replica, id_of);
    let secret = match wanted.secret {
        false => None,
        true => {
            let location = SecretLocation { doc: id.into(), field: "secret" };
            let stored = app.replica.get(id).and_then(|variable| variable.secret.clone());
            Some(seal_if_changed(&app, location, &wanted.value, stored)?)
        }
    };
    let value = if wanted.secret { String::new() } else { wanted.value };
    let committed = app
        .replica
        .put::<model::Variable, _>(id, caller.author(), move |edit| {
            edit.set(model::Variable::name, name);
            edit.set(model::Variable::value, value);
            edit.set(model::Variable::secret, secret);
            if let Some(description) = wanted.description {
                edit.set(model::Variable::description, description);
            }
            for zone in &zones {
                edit.insert(model::Variable::zones, zone);
            }
            Ok(())
        })
        .await?;
    tracing::info!(variable = %committed.id, user = %caller.user, "variable set");
    let variable = app.replica.get(committed.id).ok_or_else(Problem::internal)?;
    Ok(caller.answer(Json(show(&app, &variable)), &document_token(&variable)))
}

/// Deletes a variable. Requires admin rights.
///
/// Spaces whose template uses the variable can no longer start.
#[utoipa::path(
    delete, path = "/variables/{variable}", tag = "variables", responses((status = 204)),
    params(("variable" = String, Path, description = "The variable's id, or its name if unique."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    permissions::check(&caller, Action::Variables)?;
    let variable = find(&app, &key)?;
    app.replica.delete(variable.id(), caller.author()).await?;
    tracing::info!(variable = %variable.id(), user = %caller.user, "variable deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(variable.id().into())))
}

fn find(app: &App, key: &str) -> Result<Doc<model::Variable>, Problem> {
    if let Ok(id) = Uuid::parse_str(key) {
        let found = app.replica.get(Id::from_uuid(id));
        return found.ok_or_else(|| Problem::not_found("variable", key));
    }
    let mut named = app.replica.list::<model::Variable>();
    named.retain(|variable| variable.name == key);
    match (named.len(), named.pop()) {
        (1, Some(variable)) => Ok(variable),
        (_, None) => Err(Problem::not_found("variable", key)),
        (count, Some(_)) => Err(Problem::new(
            Code::AmbiguousName,
            format!(
                "{count} variables have the name {key}, for different zones: use the id from the \
                 list"
            ),
        )),
    }
}

fn check_name(name: &str) -> Result<(), Problem> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '_';
    if name.len() <= 63
        && name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(allowed)
    {
        return Ok(());
    }
    let name: String = name.chars().take(80).collect();
    Err(Problem::new(
        Code::InvalidName,
        format!(
            "invalid variable name `{name}`: expected up to 63 letters, digits and _, beginning \
             with a letter"
        ),
    ))
}

fn show(app: &App, doc: &Doc<model::Variable>) -> Variable {
    let secret = doc.secret.is_some();
    let mut conflicts = conflicts(app, doc);
    // Two partitions may have set the variable, one of them as a secret. Hide both values.
    for conflict in &mut conflicts {
        if secret && conflict.field == "value" {
            conflict.values.iter_mut().for_each(|value| value.value = SEALED.into());
        }
    }
    Variable {
        id: doc.id().to_string(),
        name: doc.name.clone(),
        description: doc.description.clone(),
        zones: doc.zones.iter().cloned().collect(),
        secret,
        value: (!secret).then(|| doc.value.clone()),
        conflicts,
    }
}
