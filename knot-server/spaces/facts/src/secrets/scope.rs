//! Decides which secrets a space may use: by their scopes, their bases, and its owner's consent.

use std::{cmp::Reverse, collections::BTreeSet};

use knot_core::{
    id::Id,
    model::{Secret, Space, Template, Token, User},
    replica::{Doc, Replica},
};
use knot_input::repository::{self, Prefix, Url};
use knot_rights::{grants_hold, may_use_template, principal::token_of};

use crate::{guests::has_lapsed_consent, holder::Holder};

/// When a space may use a secret whose scope it is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// At any time.
    Always,
    /// Only to clone its repository.
    ForClone,
    /// Not until its owner consents.
    Never,
}

impl Reach {
    /// Returns when a space may use a secret of its owner or its template.
    pub fn of(replica: &Replica, space: &Space, secret: &Secret) -> Self {
        match Self::of_owner(space) {
            Self::Always if awaits_trust(replica, space, secret) => Self::ForClone,
            reach if secret.owner.is_some() || reach == Self::Always => reach,
            // All users of a template may use its deploy keys, but a stranger's code may not.
            _ if has_foreign_ref(space) => Self::ForClone,
            _ => Self::Always,
        }
    }

    /// Returns when a space may use its owner's secrets.
    pub fn of_owner(space: &Space) -> Self {
        match space.valid_consent() {
            // The token's list takes the place of the consent: see `of_space`.
            _ if space.confined_to.is_some() && has_foreign_ref(space) => Self::ForClone,
            _ if space.confined_to.is_some() => Self::Always,
            Some(consent) if consent.clone_only => Self::ForClone,
            Some(_) => Self::Always,
            None => Self::Never,
        }
    }
}

/// Returns whether a space has a repository that is unknown to a secret, and that its owner has not consented to. The
/// list of a confined token needs no consent.
pub fn awaits_trust(replica: &Replica, space: &Space, secret: &Secret) -> bool {
    space.confined_to.is_none()
        && space.repository.as_ref().is_some_and(|one| one.url != space.trusted_repository)
        && url_of(space).is_some_and(|url| is_unknown_to(replica, secret, space.template, &url))
}

/// Returns whether only `*` connects a user's secret with a repository, which may thus be any stranger's.
///
/// A prefix in the scope of any of the user's secrets makes a repository known, and so does one of a deploy key. If the
/// secret is for the template, a prefix in the template's `repositories` does too.
pub fn is_unknown_to(
    replica: &Replica,
    secret: &Secret,
    template: Id<Template>,
    url: &Url,
) -> bool {
    let Some(owner) = secret.owner else { return false };
    let is_listed = secret.templates.contains(&template)
        && replica
            .get(template)
            .is_some_and(|one| longest_prefix(&one.repositories, url).is_some());
    let names_it = |secret: &Secret| specificity(secret, url).is_some();
    !is_listed
        && !names_it(secret)
        && !in_scope(replica, owner, template, Some(url)).iter().any(|other| names_it(other))
}

fn has_foreign_ref(space: &Space) -> bool {
    let reference = space.repository.as_ref().and_then(|one| one.reference.as_deref());
    reference.is_some_and(repository::is_foreign)
}

/// Returns whether a secret has no value, or a reset of its owner's credentials has ended it.
pub fn is_void(replica: &Replica, secret: &Secret) -> bool {
    let has_ended =
        |owner| replica.get::<User>(owner).is_none_or(|user| user.basis() != secret.basis);
    secret.value.is_empty() || secret.owner.is_some_and(has_ended)
}

/// Returns the secrets whose scope covers a space of this user, template and repository, whatever its
/// consent is. Only users of a template get its deploy keys. The user's own come first, and then those with the longest prefix.
pub fn in_scope(
    replica: &Replica,
    user: Id<User>,
    template: Id<Template>,
    url: Option<&Url>,
) -> Vec<Doc<Secret>> {
    if replica.get(user).is_none_or(|user| !user.disabled.is_empty()) {
        return Vec::new();
    }
    let fit = |secret: &Secret| url.and_then(|url| specificity(secret, url));
    let mut secrets = Holder::User(user).secrets(replica);
    if replica.get(template).is_some_and(|template| may_use_template(replica, user, &template)) {
        secrets.extend(Holder::Template(template).secrets(replica));
    }
    secrets.retain(|secret| covers(secret, template, url) && !is_void(replica, secret));
    secrets
        .sort_by_cached_key(|secret| (secret.owner.is_none(), Reverse((fit(secret), secret.id()))));
    secrets
}

/// Like [`in_scope`], for a space that exists. A confined one gets only those of its owner that its token lists,
/// and none while it is shared.
pub(super) fn of_space(replica: &Replica, space: &Space) -> Vec<Doc<Secret>> {
    let mut secrets = in_scope(replica, space.owner(), space.template, url_of(space).as_ref());
    if !grants_hold(replica, space) || has_lapsed_consent(replica, space) {
        secrets.retain(|secret| secret.owner.is_none());
    }
    if space.confined_to.is_some() {
        let token = token_of(replica, space).filter(|_| space.shared_with().next().is_none());
        let is_listed = |secret: &Doc<Secret>| {
            token.as_ref().is_some_and(|token| token.secrets.contains(&secret.id()))
        };
        secrets.retain(|secret| secret.owner.is_none() || is_listed(secret));
    }
    secrets
}

/// Returns a space and its confined token.
///
/// # Errors
/// The space may not use the git gate at all.
pub fn admit_to_gate(
    replica: &Replica,
    space: Id<Space>,
) -> Result<(Doc<Space>, Doc<Token>), &'static str> {
    let space = replica.get(space).ok_or("this space was deleted")?;
    if space.confined_to.is_none() {
        return Err(
            "this space was taken over, so the git gate no longer serves it: restart it with `knot space restart`; git gets the owner's token only after `knot space consent`",
        );
    }
    let may_lend = grants_hold(replica, &space) && space.shared_with().next().is_none();
    let token = token_of(replica, &space).filter(|_| may_lend).ok_or(
        "the confined token of this space is no longer valid: its owner can continue with `knot space take-over`",
    )?;
    Ok((space, token))
}

/// Returns the secrets whose values may be in the files of a space, whatever its rights are now. They include void and
/// deleted secrets, and those that its token has listed.
pub(crate) fn ever_given(replica: &Replica, space: &Space) -> Vec<Doc<Secret>> {
    let holders = [Holder::User(space.owner()), Holder::Template(space.template)];
    let mut secrets = replica.all_deleted::<Secret>();
    secrets.retain(|secret| Holder::of(secret).is_some_and(|holder| holders.contains(&holder)));
    secrets.extend(holders.iter().flat_map(|holder| holder.secrets(replica)));
    let token = space.confined_to.and_then(|id| replica.get(id).or_else(|| replica.deleted(id)));
    let url = url_of(space);
    secrets.retain(|secret| {
        covers(secret, space.template, url.as_ref())
            || token.as_ref().is_some_and(|token| token.secrets.contains(&secret.id()))
    });
    secrets
}

fn covers(secret: &Secret, template: Id<Template>, url: Option<&Url>) -> bool {
    secret.repositories.contains("*")
        || secret.templates.contains(&template)
        || url.is_some_and(|url| specificity(secret, url).is_some())
}

/// Returns the address of a space's repository.
pub fn url_of(space: &Space) -> Option<Url> {
    Url::parse(&space.repository.as_ref()?.url).ok()
}

/// Returns the length of the longest prefix in a secret's scope that covers an address. `*` is no
/// such prefix.
pub fn specificity(secret: &Secret, url: &Url) -> Option<usize> {
    longest_prefix(&secret.repositories, url)
}

fn longest_prefix(prefixes: &BTreeSet<String>, url: &Url) -> Option<usize> {
    let prefixes = prefixes.iter().filter_map(|prefix| Prefix::parse(prefix).ok());
    let covering = prefixes.filter(|prefix| prefix.covers(url));
    covering.map(|prefix| prefix.specificity()).filter(|length| *length > 0).max()
}
