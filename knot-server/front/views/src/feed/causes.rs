//! Finds the spaces whose views show something of other documents.

use std::collections::BTreeSet;

use knot_core::{
    id::{Id, ServerId},
    model::{Space, Template, User},
};
use knot_facts::indexes::Among;

/// Documents that have changed in a way that the views of spaces may show.
///
/// If the view of a space shows something of another document, add it here. Otherwise, open pages
/// keep showing the old state.
#[derive(Debug, Default)]
pub(super) struct Causes {
    /// Users with another name.
    pub(super) users: BTreeSet<Id<User>>,
    pub(super) templates: BTreeSet<Id<Template>>,
    /// Servers that have published another record about themselves.
    pub(super) homes: BTreeSet<ServerId>,
    /// Spaces with another display name.
    pub(super) spaces: BTreeSet<Id<Space>>,
}

impl Causes {
    /// Returns the groups of spaces whose views may show one of the changes.
    pub(super) fn groups(&self) -> impl Iterator<Item = Among> {
        let of_user = |user: &Id<User>| {
            [Among::Owner(*user), Among::SharedWith(*user), Among::OfferedTo(*user)]
        };
        // Conflicts name the authors of their values.
        let with_authors = (!self.users.is_empty()).then_some(Among::Conflicted);
        let of_users = self.users.iter().flat_map(of_user).chain(with_authors);
        of_users
            .chain(self.templates.iter().copied().map(Among::Template))
            .chain(self.homes.iter().copied().map(Among::Home))
            .chain(self.spaces.iter().copied().map(Among::ForwardingTo))
    }
}
