//! The user or the template that holds a secret.

use knot_core::{
    id::Id,
    model::{Secret, Template, User},
    replica::{Doc, Replica},
};

/// The user or the template that a secret belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A user.
    User(Id<User>),
    /// A template, whose secrets are deploy keys.
    Template(Id<Template>),
}

impl Holder {
    /// Returns the holder of a secret.
    pub fn of(secret: &Secret) -> Option<Self> {
        secret.owner.map(Self::User).or(secret.template.map(Self::Template))
    }

    /// Returns the holder's secrets, including void ones.
    pub fn secrets(self, replica: &Replica) -> Vec<Doc<Secret>> {
        let by_holder = replica.shared_index(|secret: &Doc<Secret>| Self::of(secret));
        by_holder.key(self).take(usize::MAX).docs
    }
}
