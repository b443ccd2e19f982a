//! The rules for the secrets of users, and for the deploy keys of templates. [`knot_facts::secrets`]
//! decides which of them a space gets.

pub mod consent;
pub mod ssh_agent;
mod values;

use std::collections::BTreeSet;

use knot_api::{AddSecret, EditSecret};
use knot_core::{
    id::Id,
    model::{Basis, Secret, SecretKind, Template, User},
    names::Purpose,
    replica::{Batch, Doc, Replica},
    secrets::{Sealed, SshKey},
};
use knot_facts::secrets::{Holder, MAX_VARIABLES_SIZE, in_scope, is_unknown_to, is_void};
use knot_input::repository::{self, Prefix, Url};
use knot_server_state::{
    access::{
        Caller, check_acts_in_spaces,
        lookup::{find_template_of, own_account},
        permissions::{self, Action},
    },
    app::{App, seal::seal_if_changed},
    display::conflicts,
    names,
    problem::{Code, Problem},
};
use uuid::Uuid;

use self::values::{Scope, invalid};
use crate::merge;

/// Maximum number of secrets of a user or a template.
const MAX_SECRETS: usize = 100;

/// The secrets of one user or template, which a caller may change.
#[derive(Clone, Copy)]
pub struct Vault<'a> {
    app: &'a App,
    caller: &'a Caller,
    holder: Holder,
    /// The basis of new secrets.
    basis: Basis,
}

impl<'a> Vault<'a> {
    /// Returns the deploy keys of a template, or without one the caller's own secrets.
    pub fn open(app: &'a App, caller: &'a Caller, template: Option<&str>) -> Result<Self, Problem> {
        let (holder, basis) = match template {
            None => (Holder::User(caller.user), own_account(app, caller)?.basis()),
            Some(key) => {
                permissions::check(caller, Action::WriteTemplate)?;
                let template = find_template_of(app, caller, key, Purpose::Writing)?;
                (Holder::Template(template.id()), Basis::default())
            }
        };
        Ok(Self { app, caller, holder, basis })
    }

    /// Adds a secret.
    pub async fn add(self, wanted: AddSecret) -> Result<Doc<Secret>, Problem> {
        let Self { app, caller, .. } = self;
        let _guard = app.names.lock().await;
        let mut batch = Batch::new(caller.author());
        let id = self.add_to(wanted, &mut batch)?;
        app.replica.commit_large(batch).await?;
        tracing::info!(secret = %id, user = %caller.user, "secret added");
        app.replica.get(id).ok_or_else(Problem::internal)
    }

    fn add_to(self, wanted: AddSecret, batch: &mut Batch) -> Result<Id<Secret>, Problem> {
        let Self { app, caller, holder, basis } = self;
        self.check_use("add a secret")?;
        let kind = SecretKind::from_name(wanted.kind.as_str()).ok_or_else(Problem::internal)?;
        let name = values::name(kind, &wanted.name)?;
        let login = values::login(kind, &wanted.user.unwrap_or_default())?;
        let scope = Scope::parse(app, caller, kind, &wanted.scope, None)?;
        let (replaced, others): (Vec<_>, Vec<_>) =
            holder.secrets(&app.replica).into_iter().partition(|other| other.name == name);
        if replaced.iter().any(|other| !is_void(&app.replica, other)) {
            let detail = format!("a secret named {name} exists: change it, or choose another name");
            return Err(Problem::new(Code::NameTaken, detail).of_field("name"));
        }
        if others.len() >= MAX_SECRETS {
            let detail = format!("the limit of {MAX_SECRETS} secrets is reached: delete one first");
            return Err(Problem::new(Code::InvalidValue, detail));
        }
        let id = Id::from_uuid(Uuid::now_v7());
        let text = wanted.value.unwrap_or_default();
        let (value, public_key) = match kind {
            SecretKind::SshKey if text.is_empty() => {
                SshKey::generate(app.keys.keyring(), Secret::location(id))
                    .map_err(|error| Problem::new(Code::Busy, error.to_string()))?
            }
            _ => (self.seal(id, kind, &name, &text)?, String::new()),
        };
        replaced.iter().for_each(|other| batch.delete(other.id()));
        batch.put(id, move |edit| {
            edit.set(Secret::name, name);
            edit.set(Secret::secret_kind, Some(kind));
            match holder {
                Holder::User(user) => edit.set(Secret::owner, Some(user)),
                Holder::Template(template) => edit.set(Secret::template, Some(template)),
            }
            edit.set_sparse(Secret::basis, basis);
            edit.set_sparse(Secret::login, login);
            edit.set(Secret::value, value);
            edit.set_sparse(Secret::public_key, public_key);
            scope.write(edit);
            Ok(())
        });
        Ok(id)
    }

    /// Changes the user name, the value or the scope of a secret.
    pub async fn edit(self, key: &str, wanted: EditSecret) -> Result<Doc<Secret>, Problem> {
        let Self { app, caller, .. } = self;
        self.check_use("change a secret")?;
        let secret = self.find(key)?;
        let id = secret.id();
        let kind = secret.secret_kind.filter(|_| !is_void(&app.replica, &secret));
        let kind = kind.ok_or_else(|| {
            let detail = format!("the secret {} is void: add it again", secret.name);
            Problem::new(Code::InvalidValue, detail)
        })?;
        let login = wanted.user.map(|user| values::login(kind, &user)).transpose()?;
        let value =
            wanted.value.map(|text| self.seal(id, kind, &secret.name, &text)).transpose()?;
        let before = wanted.scope_before.map(BTreeSet::from_iter);
        let scope = wanted.scope.map(|scope| {
            let now = BTreeSet::from_iter(show(app, &secret).into_iter().flat_map(|one| one.scope));
            let scope = merge::list::merged(&now, before.as_ref(), BTreeSet::from_iter(scope));
            Scope::parse(app, caller, kind, &Vec::from_iter(scope), Some(&secret))
        });
        let scope = scope.transpose()?;
        let edit = app.edit(id, caller.author(), move |edit| {
            if let Some(login) = login {
                edit.set(Secret::login, login);
            }
            if let Some(value) = value {
                edit.set(Secret::value, value);
            }
            if let Some(scope) = scope {
                scope.write(edit);
            }
            Ok(())
        });
        edit.await?;
        tracing::info!(secret = %id, user = %caller.user, "secret changed");
        app.replica.get(id).ok_or_else(|| Problem::not_found("secret", key))
    }

    /// Deletes a secret.
    pub async fn delete(self, key: &str) -> Result<Id<Secret>, Problem> {
        let id = self.find(key)?.id();
        names::check_certain("secret", key)?;
        self.app.replica.delete(id, self.caller.author()).await?;
        tracing::info!(secret = %id, user = %self.caller.user, "secret deleted");
        Ok(id)
    }

    /// A variable such as `BASH_ENV` runs code in the user's spaces, and a scope decides who gets a value.
    fn check_use(self, what: &str) -> Result<(), Problem> {
        match self.holder {
            Holder::User(_) => check_acts_in_spaces(self.app, self.caller, what),
            Holder::Template(_) => Ok(()),
        }
    }

    fn find(self, key: &str) -> Result<Doc<Secret>, Problem> {
        find(self.app, self.holder, key)
    }

    /// Checks a value as a user has pasted it, and seals it.
    fn seal(
        self,
        id: Id<Secret>,
        kind: SecretKind,
        name: &str,
        text: &str,
    ) -> Result<Sealed, Problem> {
        let Self { app, holder, .. } = self;
        let value = values::value(kind, text)?;
        if kind == SecretKind::Variable {
            let mut others = holder.secrets(&app.replica);
            others.retain(|other| other.secret_kind == Some(kind) && other.name != name);
            let size = |other: &Doc<Secret>| {
                let opened = app.keys.keyring().open(Secret::location(other.id()), &other.value);
                other.name.len() + opened.map_or(0, |value| value.expose().len())
            };
            if others.iter().map(size).sum::<usize>() + name.len() + value.len()
                > MAX_VARIABLES_SIZE
            {
                let why =
                    format!("all variables may have {MAX_VARIABLES_SIZE} bytes; delete one first");
                return Err(invalid("value", &why));
            }
        }
        let stored = app.replica.get(id).map(|secret| secret.value.clone());
        seal_if_changed(app, Secret::location(id), &value, stored)
    }
}

/// The place of a user's token for exactly one repository.
#[derive(Clone, Debug)]
pub struct TokenSlot {
    /// The secret whose value a new token replaces.
    pub existing: Option<Id<Secret>>,
    /// The user name that goes with that secret; may be empty.
    pub user: String,
    /// A free name, for a new secret.
    pub name: String,
    /// The scope that covers only this repository.
    pub scope: String,
}

/// Returns the place of a user's token for one repository. Checks no permission.
pub fn token_slot(app: &App, user: Id<User>, url: &Url) -> TokenSlot {
    let scope = Prefix::from(url.clone()).to_string();
    let mut others = Holder::User(user).secrets(&app.replica);
    others.retain(|other| !is_void(&app.replica, other));
    let earlier = others.iter().find(|other| {
        other.secret_kind == Some(SecretKind::Token)
            && other.templates.is_empty()
            && other.repositories.iter().eq([&scope])
    });
    let stem = format!("git-{:.60}", url.name());
    let numbered = (2..=MAX_SECRETS + 1).map(|number| format!("{stem}-{number}"));
    let mut names = [stem.clone()].into_iter().chain(numbered);
    let name =
        names.find(|name| others.iter().all(|other| other.name != *name)).unwrap_or_default();
    TokenSlot {
        existing: earlier.map(|secret| secret.id()),
        user: earlier.map(|secret| secret.login.clone()).unwrap_or_default(),
        name,
        scope,
    }
}

/// Lets a batch add a token of the caller for one repository, or replace the one that it has.
pub(crate) fn add_token(
    app: &App,
    caller: &Caller,
    url: &Url,
    user: &str,
    token: &str,
    batch: &mut Batch,
) -> Result<(), Problem> {
    let of_token = |problem: Problem| problem.of_field("token");
    let vault = Vault::open(app, caller, None)?;
    let TokenSlot { existing, name, scope, .. } = token_slot(app, caller.user, url);
    if let Some(earlier) = existing {
        let login = values::login(SecretKind::Token, user).map_err(of_token)?;
        let value = vault.seal(earlier, SecretKind::Token, "", token).map_err(of_token)?;
        batch.edit(earlier, move |edit| {
            edit.set_sparse(Secret::login, login);
            edit.set(Secret::value, value);
            Ok(())
        });
        return Ok(());
    }
    let (user, value, scope) = (Some(user.to_owned()), Some(token.to_owned()), vec![scope]);
    let wanted = AddSecret { name, kind: knot_api::SecretKind::Token, user, value, scope };
    vault.add_to(wanted, batch).map(drop).map_err(of_token)
}

/// Lets a batch delete all secrets of a user or a template.
pub(crate) fn delete_all(replica: &Replica, holder: Holder, batch: &mut Batch) {
    holder.secrets(replica).iter().for_each(|secret| batch.delete(secret.id()));
}

/// Lets a batch keep a user's secrets valid after a reset with this mark.
pub(crate) fn keep_after(replica: &Replica, user: &Doc<User>, mark: &str, batch: &mut Batch) {
    let (before, after) = (user.basis(), Basis::with(&user.resets, mark));
    for secret in Holder::User(user.id()).secrets(replica).iter().filter(|one| one.basis == before)
    {
        batch.edit(secret.id(), move |edit| {
            edit.set(Secret::basis, after);
            Ok(())
        });
    }
}

/// Returns the secrets of a user or a template, sorted by name. Checks no permission.
pub fn list(app: &App, holder: Holder) -> Vec<knot_api::Secret> {
    let mut secrets = holder.secrets(&app.replica);
    secrets.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
    secrets.iter().filter_map(|secret| show(app, secret)).collect()
}

/// Returns the secrets that a user's new space would get. With a pull request, a bare commit or an unknown
/// repository, these are only those for its clone.
pub fn preview(
    app: &App,
    user: Id<User>,
    template: Id<Template>,
    url: Option<&Url>,
    reference: Option<&str>,
) -> Vec<knot_api::Secret> {
    let mut secrets = in_scope(&app.replica, user, template, url);
    secrets.retain(|one| {
        let is_for_clone = reference.is_some_and(repository::is_foreign)
            || url.is_some_and(|url| is_unknown_to(&app.replica, one, template, url));
        !is_for_clone || matches!(one.secret_kind, Some(SecretKind::Token | SecretKind::SshKey))
    });
    secrets.iter().filter_map(|secret| show(app, secret)).collect()
}

/// Returns a secret in the API's form; `None` if only a newer version knows its kind.
pub fn show(app: &App, secret: &Doc<Secret>) -> Option<knot_api::Secret> {
    let name_of =
        |id: Id<Template>| app.replica.name_of(id.into()).unwrap_or_else(|| id.to_string());
    let templates = secret.templates.iter().map(|id| format!("template:{}", name_of(*id)));
    Some(knot_api::Secret {
        id: secret.id().to_string(),
        name: secret.name.clone(),
        kind: secret.secret_kind?.as_str().parse().ok()?,
        user: Some(secret.login.clone()).filter(|user| !user.is_empty()),
        scope: secret.repositories.iter().cloned().chain(templates).collect(),
        public_key: (!secret.public_key.is_empty())
            .then(|| format!("{} knot:{}", secret.public_key, secret.name)),
        template: secret.template.map(name_of),
        void: is_void(&app.replica, secret),
        conflicts: conflicts(app, secret),
        effects: Vec::new(),
    })
}

/// Returns the secret of a holder that a name or id refers to.
pub(crate) fn find(app: &App, holder: Holder, key: &str) -> Result<Doc<Secret>, Problem> {
    let mut found = holder.secrets(&app.replica);
    found.retain(|secret| secret.name == key || key.parse() == Ok(secret.id()));
    match found.as_slice() {
        [] => Err(Problem::not_found("secret", key)),
        [secret] => Ok(secret.clone()),
        _ => {
            let ids: Vec<_> = found.iter().map(|secret| secret.id().to_string()).collect();
            let detail = format!("several secrets are named {key}: use {}", ids.join(" or "));
            Err(Problem::new(Code::AmbiguousName, detail))
        }
    }
}
