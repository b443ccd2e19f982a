//! The rules for variables: values that admins set for all templates.

use std::collections::BTreeSet;

use knot_api::{MAX_VARIABLE_LEN, SetVariable};
use knot_core::{
    id::Id,
    model::Variable,
    replica::{Committed, Doc},
    secrets::SecretLocation,
};
use knot_server_state::{
    access::{
        Caller,
        permissions::{self, Action},
    },
    app::{App, seal::seal_if_changed},
    names,
    problem::{Code, Problem},
};
use uuid::Uuid;

/// Maximum number of zones per variable.
const MAX_ZONES: usize = 50;

/// Sets a variable, for all zones or for some.
pub async fn set(
    app: &App,
    caller: &Caller,
    name: String,
    wanted: SetVariable,
) -> Result<Committed<Variable>, Problem> {
    permissions::check(caller, Action::Variables)?;
    check_name(&name).map_err(|problem| problem.of_field("name"))?;
    if wanted.value.as_ref().is_some_and(|value| value.len() > MAX_VARIABLE_LEN) {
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
    let id_of = |incarnation| Variable::id_of(&name, &zones, incarnation);
    let id = names::natural_id(&app.replica, id_of);
    let stored = app.replica.get(id);
    names::check_exists("variable", &name, wanted.exists, stored.is_some())?;
    let sealed = stored.as_ref().and_then(|variable| variable.secret.clone());
    let is_secret = wanted.secret.unwrap_or(sealed.is_some());
    let text = match (wanted.value, stored.filter(|_| wanted.exists == Some(true))) {
        (Some(text), _) => Some(text),
        (None, Some(_)) if is_secret == sealed.is_some() => None,
        (None, Some(stored)) if is_secret => Some(stored.value.clone()),
        (None, _) => {
            let detail = format!("the value of {name} is missing: enter it");
            return Err(Problem::new(Code::MalformedRequest, detail).of_field("value"));
        }
    };
    let content = match text {
        Some(text) if is_secret => {
            let location = SecretLocation { doc: id.into(), field: "secret" };
            Some((String::new(), Some(seal_if_changed(app, location, &text, sealed)?)))
        }
        text => text.map(|text| (text, None)),
    };
    let committed = app
        .put::<Variable, _>(id, caller.author(), move |edit| {
            edit.set(Variable::name, name);
            if let Some((value, secret)) = content {
                edit.set(Variable::value, value);
                edit.set(Variable::secret, secret);
            }
            if let Some(description) = wanted.description {
                edit.set(Variable::description, description);
            }
            for zone in &zones {
                edit.insert(Variable::zones, zone);
            }
            Ok(())
        })
        .await?;
    tracing::info!(variable = %committed.id, user = %caller.user, "variable set");
    Ok(committed)
}

/// Deletes a variable.
pub async fn delete(app: &App, caller: &Caller, key: &str) -> Result<Id<Variable>, Problem> {
    permissions::check(caller, Action::Variables)?;
    let variable = find(app, key)?;
    names::check_certain("variable", key)?;
    app.replica.delete(variable.id(), caller.author()).await?;
    tracing::info!(variable = %variable.id(), user = %caller.user, "variable deleted");
    Ok(variable.id())
}

fn find(app: &App, key: &str) -> Result<Doc<Variable>, Problem> {
    if let Ok(id) = Uuid::parse_str(key) {
        let found = app.replica.get(Id::from_uuid(id));
        return found.ok_or_else(|| Problem::not_found("variable", key));
    }
    let mut named = app.replica.list::<Variable>();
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
