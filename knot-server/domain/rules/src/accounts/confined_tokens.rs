//! Checks the limits of a new confined token.

use std::collections::BTreeSet;

use knot_api::Confinement;
use knot_core::{
    id::Id,
    model::{Secret, Token},
    names::Purpose,
};
use knot_reconciler::{
    confinement,
    secrets::{Holder, is_void},
};
use knot_server_state::{
    access::{
        Caller,
        lookup::find_template_of,
        permissions::{self, Action},
    },
    app::App,
    problem::{Code, Problem},
};

use crate::spaces::lifetime;

/// Maximum number of templates of a token, and of secrets.
const MAX_ENTRIES: usize = 64;
/// The highest limit for the number of a token's spaces.
const MAX_SPACES: u64 = 10_000;

/// Returns the fields with the limits of a token that the caller creates.
pub(super) fn limits(app: &App, caller: &Caller, wanted: &Confinement) -> Result<Token, Problem> {
    permissions::check(caller, Action::CreateSpace)?;
    let invalid = |field: &str, why: String| {
        Problem::new(Code::InvalidValue, why).of_field(format!("confined/{field}"))
    };
    if !(1..=MAX_ENTRIES).contains(&wanted.templates.len()) {
        return Err(invalid(
            "templates",
            format!("a confined token needs templates: choose 1 to {MAX_ENTRIES}"),
        ));
    } else if wanted.secrets.len() > MAX_ENTRIES {
        return Err(invalid("secrets", format!("too many secrets: name at most {MAX_ENTRIES}")));
    } else if wanted.max_spaces.is_some_and(|count| !(1..=MAX_SPACES).contains(&count)) {
        return Err(invalid(
            "max_spaces",
            format!("invalid number of spaces: expected 1 to {MAX_SPACES}"),
        ));
    }
    wanted
        .ttl
        .map(lifetime::check_range)
        .transpose()
        .map_err(|problem| problem.of_field("confined/ttl"))?;
    let mut templates = BTreeSet::new();
    for key in &wanted.templates {
        let template = find_template_of(app, caller, key, Purpose::Using)?;
        confinement::obstacle(&template).map_or(Ok(()), |why| Err(invalid("templates", why)))?;
        templates.insert(template.id());
    }
    let secrets =
        wanted.secrets.iter().map(|key| find_secret(app, caller, key)).collect::<Result<_, _>>()?;
    let Confinement { max_spaces, ttl, dotfiles, .. } = *wanted;
    Ok(Token { templates, max_spaces, ttl, secrets, dotfiles, ..Token::default() })
}

fn find_secret(app: &App, caller: &Caller, key: &str) -> Result<Id<Secret>, Problem> {
    let secret = crate::secrets::find(app, Holder::User(caller.user), key)?;
    match is_void(&app.replica, &secret) {
        true => Err(Problem::new(
            Code::InvalidValue,
            format!("the secret {key} has no value: enter it again"),
        )),
        false => Ok(secret.id()),
    }
}
