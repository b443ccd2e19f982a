//! The secrets and settings that a space gets from its owner and its template.
//!
//! The home passes on variables at a start, and keeps registry logins to itself. Tokens and
//! signatures are [requested](answer) one at a time, from any server. The git gate, `knot-git-gate`, uses a
//! token without handing it out.

mod hosts;
mod lapses;
pub mod parameters;
mod repairs;
mod requests;
mod scope;

use std::{collections::BTreeMap, fmt};

use knot_core::{
    agent::workspace::GitSettings,
    model::{Secret, SecretKind, Space, Template, User},
    replica::Doc,
    secrets::{Keyring, Plaintext},
};
use knot_engine::RegistryAuth;
use knot_rights::principal::token_of;

pub(crate) use self::scope::ever_given;
pub use self::{
    hosts::SshHost,
    lapses::{end_lapsed_consent, end_lapsed_consents},
    repairs::{end_grants, remove_ended_consents},
    requests::{answer, answer_for, hosts_to_prove},
    scope::{
        Reach, admit_to_gate, awaits_trust, in_scope, is_unknown_to, is_void, specificity, url_of,
    },
};
pub use crate::holder::Holder;

/// Maximum size of all variables of a space together, in bytes. With more, it might not start.
pub const MAX_VARIABLES_SIZE: usize = 48 << 10;

/// What a space gets at a start. `Debug` shows no secret.
#[derive(Clone, Default)]
pub struct Grants {
    /// The environment variables.
    pub variables: BTreeMap<String, String>,
    /// Whether any of them is a secret of the owner, and not of the template.
    pub has_owners_variable: bool,
    /// The logins to registries, by host and port. They must not enter the space.
    pub registries: BTreeMap<String, RegistryAuth>,
    /// The settings for git.
    pub git: GitSettings,
    /// The address of the owner's dotfiles.
    pub dotfiles: Option<String>,
    /// Whether the space is in the scope of a token or an SSH key.
    pub has_credentials: bool,
}

impl fmt::Debug for Grants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grants").field("git", &self.git).finish_non_exhaustive()
    }
}

/// Returns what a space gets, by its owner's consent and the scopes of the secrets.
pub fn grants(keyring: &Keyring, space: &Doc<Space>, template: &Template) -> Grants {
    let replica = keyring.replica();
    let mut grants = Grants::default();
    let mut size = 0;
    for secret in scope::of_space(replica, space) {
        let is_granted = Reach::of(replica, space, &secret) == Reach::Always;
        let text = || Some(open(keyring, &secret)?.expose_text()?.to_owned());
        match secret.secret_kind {
            // A later consent must work without a restart.
            Some(SecretKind::Token | SecretKind::SshKey) => grants.has_credentials = true,
            Some(SecretKind::Variable) if is_granted => {
                let Some(value) = text() else { continue };
                size += secret.name.len() + value.len();
                if size > MAX_VARIABLES_SIZE {
                    tracing::warn!(space = %space.id(), secret = %secret.id(), "too many variables: one is left out");
                    continue;
                }
                grants.has_owners_variable |= secret.owner.is_some();
                grants.variables.entry(secret.name.clone()).or_insert(value);
            }
            Some(SecretKind::Registry) if is_granted => {
                let Some(password) = text() else { continue };
                let login = RegistryAuth { user: secret.login.clone(), password };
                grants.registries.entry(secret.name.clone()).or_insert(login);
            }
            _ => {}
        }
    }
    let owner = replica.get(space.owner());
    let owner: Option<&User> = owner.as_deref();
    let gets_dotfiles =
        space.confined_to.is_none() || token_of(replica, space).is_some_and(|token| token.dotfiles);
    grants.dotfiles =
        owner.and_then(User::valid_dotfiles).filter(|_| gets_dotfiles).map(str::to_owned);
    let gated: Vec<String> = token_of(replica, space)
        .map(|token| token.repositories.keys().cloned().collect())
        .unwrap_or_default();
    let mut name = owner.map(User::author_name).unwrap_or_default();
    // Commits name the confined token in their author. That proves nothing, because a program can set another author.
    if let Some(token) = *space.confined_to {
        let token = replica.name_of(token.into()).unwrap_or_else(|| "a confined token".to_owned());
        name = format!("{name} (via {token})");
    }
    grants.git = GitSettings {
        name,
        email: owner.map(User::author_email).unwrap_or_default(),
        known_hosts: template.known_hosts.clone(),
        has_credentials: grants.has_credentials
            || space.repository.is_some()
            || grants.dotfiles.is_some()
            || !gated.is_empty(),
        gated,
    };
    grants
}

/// Returns the values of the secrets of a kind that a space may use now.
pub fn granted_values(keyring: &Keyring, space: &Space, kind: SecretKind) -> Vec<String> {
    let mut secrets = scope::of_space(keyring.replica(), space);
    secrets.retain(|secret| {
        let reach = Reach::of(keyring.replica(), space, secret);
        secret.secret_kind == Some(kind)
            && (reach == Reach::Always || (reach, kind) == (Reach::ForClone, SecretKind::Token))
    });
    secrets.iter().filter_map(|one| Some(open(keyring, one)?.expose_text()?.to_owned())).collect()
}

/// Opens the value of a secret, and logs a failure.
pub fn open(keyring: &Keyring, secret: &Doc<Secret>) -> Option<Plaintext> {
    let opened = keyring.open(Secret::location(secret.id()), &secret.value);
    opened
        .inspect_err(|error| tracing::warn!(secret = %secret.id(), %error, "cannot use a secret"))
        .ok()
}
