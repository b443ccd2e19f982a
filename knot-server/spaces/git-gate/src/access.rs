//! Decides what a space may do with a repository now, from this server's replica.
//!
//! A confined token names one git token for each repository. The gate uses its current value, and no other secret
//! takes the place of a deleted one. The same limits apply after a restart, a move or a copy of the space.

use std::cmp::Reverse;

use knot_core::{
    agent::credentials,
    id::Id,
    model::{Secret, SecretKind, Space, Template, User},
    replica::{Doc, Replica},
    secrets::Keyring,
};
use knot_facts::secrets::{self, Holder, Reach, admit_to_gate, is_void};
use knot_input::repository::{Prefix, Url};
use knot_rights::may_use_template;

/// The right to use one repository.
pub(super) struct Access {
    /// The address as the owner has named it.
    pub(super) url: Url,
    pub(super) login: credentials::Token,
    pub(super) template: Doc<Template>,
    /// The branches that the space may push to, or why there are none.
    pub(super) branches: Result<Vec<String>, &'static str>,
}

/// Returns a user's git tokens for a repository, the best first.
pub fn tokens_for(replica: &Replica, user: Id<User>, url: &Url) -> Vec<Doc<Secret>> {
    let mut tokens = Holder::User(user).secrets(replica);
    tokens.retain(|secret| {
        secret.secret_kind == Some(SecretKind::Token)
            && !is_void(replica, secret)
            && secrets::specificity(secret, url).is_some()
    });
    tokens.sort_by_cached_key(|secret| Reverse((secrets::specificity(secret, url), secret.id())));
    tokens
}

/// Returns how closely a template names a repository: 0 for `*`, and `None` if it does not allow it.
pub fn specificity(template: &Template, url: &Url) -> Option<usize> {
    let prefixes = template.repositories.iter().filter_map(|prefix| Prefix::parse(prefix).ok());
    prefixes.filter(|prefix| prefix.covers(url)).map(|prefix| prefix.specificity()).max()
}

impl Access {
    pub(super) fn of(keyring: &Keyring, space: Id<Space>, wanted: &Url) -> Result<Self, String> {
        let replica = keyring.replica();
        let (space, token) = admit_to_gate(replica, space)?;
        let mut named =
            token.repositories.iter().filter_map(|(url, id)| Some((Url::parse(url).ok()?, *id)));
        let (url, secret) = named.find(|(url, _)| url.same_repository(wanted)).ok_or_else(|| {
            format!("this space may not use {wanted}: its owner can allow that with `knot token create --repo`")
        })?;
        let template = template_for(replica, &space, token.user, &url)?;
        let secret =
            tokens_for(replica, token.user, &url).into_iter().find(|one| one.id() == secret);
        let secret = secret.ok_or_else(|| {
            format!("the git token for {url} is gone: the owner must add one, and repeat `knot token create`")
        })?;
        let branches = if Reach::of_owner(&space) != Reach::Always {
            let why = "a space of a pull request or a commit can only fetch its own repository: create one from a branch";
            secrets::url_of(&space).filter(|own| own.same_repository(&url)).ok_or(why)?;
            Err(why)
        } else if token.push.is_empty() {
            Err(
                "this space may not push: its owner can allow branches with `knot token create --push`",
            )
        } else {
            Ok(token.push.iter().cloned().collect())
        };
        Ok(Self { url, login: login(keyring, &secret)?, template, branches })
    }

    /// Returns the right of a review to read a repository. It is never for a request of the space.
    ///
    /// `user` is the one whose confined token has used the repository, if any. While she owns the space, her review does
    /// not depend on that token.
    pub(super) fn of_review(
        keyring: &Keyring,
        space: &Doc<Space>,
        url: &Url,
        user: Option<Id<User>>,
    ) -> Result<Self, String> {
        match Self::of(keyring, space.id(), url) {
            Err(_) if user == Some(space.owner()) => Self::of_owner(keyring, space, url),
            // The gate's reasons are advice for git in the space, and would not help here.
            Err(_) if user.is_some() => {
                Err("the space has changed its owner since the push; check with `knot space fetch`"
                    .to_owned())
            }
            access => access,
        }
    }

    fn of_owner(keyring: &Keyring, space: &Space, url: &Url) -> Result<Self, String> {
        let (replica, owner) = (keyring.replica(), space.owner());
        if replica.get(owner).is_none_or(|user| !user.disabled.is_empty()) {
            return Err(
                "the owner is disabled, so knot uses no git token of that account".to_owned()
            );
        }
        let template = template_for(replica, space, owner, url)?;
        let secret = tokens_for(replica, owner, url).into_iter().next().ok_or_else(|| {
            format!("the owner has no git token for {url}: add one with `knot secret add`")
        })?;
        let branches = Err("a review does not push");
        Ok(Self { url: url.clone(), login: login(keyring, &secret)?, template, branches })
    }
}

fn template_for(
    replica: &Replica,
    space: &Space,
    user: Id<User>,
    url: &Url,
) -> Result<Doc<Template>, String> {
    let template = replica.get(space.template).filter(|template| {
        may_use_template(replica, user, template) && specificity(template, url).is_some()
    });
    template.ok_or_else(|| {
        format!("the template of this space does not allow {url}: ask an admin to check its `repositories` and `groups`")
    })
}

fn login(keyring: &Keyring, secret: &Doc<Secret>) -> Result<credentials::Token, &'static str> {
    let password =
        secrets::open(keyring, secret).and_then(|value| value.expose_text().map(str::to_owned));
    let password = password.ok_or("this server cannot open the git token: try again")?;
    Ok(credentials::Token { name: secret.name.clone(), user: secret.login.clone(), password })
}
