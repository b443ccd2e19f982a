//! Tells the keys that a version declares from those of other versions.
//!
//! Merge rules are in the program, not in the data. So a version that writes a key which it does not declare could
//! restore a revoked right.

use std::collections::BTreeSet;

use super::{
    MergeRule, Schema, View,
    counter::counter_of,
    item_keys::is_left_over,
    layout::{Form, Layout},
    runs,
    unseen::is_unseen,
};
use crate::id::Kind;

/// The key under which an undeleted document of any type can name the deleted one.
pub(crate) const PREDECESSOR: &str = "undeleted_from";

/// An operation depends on the merge rule of a key that this version does not declare. Nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this version does not know the merge rule of `{key}`: use a version that declares or retires that field"
)]
#[non_exhaustive]
pub struct UnknownRule {
    /// The key.
    pub key: String,
}

impl Schema {
    /// Returns the merge rule of a key, if it is certain. That includes the keys of retired fields.
    ///
    /// # Errors
    /// The schema does not declare the kind, or the key's field.
    pub fn known_rule(&self, kind: Kind, key: &str) -> Result<MergeRule, UnknownRule> {
        let name = key.split_once('/').map_or(key, |(name, _)| name);
        let names = self.kinds.get(&kind).map(|kind| kind.names.as_ref());
        let is_known = names.is_some_and(|names| names.is_none_or(|names| names.contains(name)));
        match self.rule(kind, key) {
            MergeRule::Register if !is_known => Err(UnknownRule { key: key.to_owned() }),
            rule => Ok(rule),
        }
    }

    /// Checks that all versions read the values of this view. Rules differ only for a key with concurrent values.
    pub(crate) fn check_rules(&self, kind: Kind, view: &View) -> Result<(), UnknownRule> {
        let can_have_rule = |key: &&String| {
            counter_of(key).is_none()
                && key.as_str() != PREDECESSOR
                && !is_unseen(key)
                && !is_left_over(&view.fields, key)
        };
        let mut contested = view.conflicts.keys().filter(can_have_rule);
        contested.try_for_each(|key| self.known_rule(kind, key).map(drop))
    }
}

/// Returns the keys of these fields, each up to its first `/`.
pub(super) fn names(fields: &[Layout]) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for Layout { key, form } in fields {
        let (suffixes, separator, members): (&[&str], &str, &[Layout]) = match form {
            Form::Field(..) | Form::Set(..) | Form::Map(..) => (&[""], "", &[]),
            Form::Counter => (&["+"], "", &[]),
            Form::Text => (&[runs::TEXT_MARK], "", &[]),
            Form::List(..) => (&["", "@"], "", &[]),
            Form::Nested(members) => (&[], ".", members.as_slice()),
            Form::StructList(members) => (&["", "@"], "@.", members.as_slice()),
            Form::StructMap(_, members) => (&["", "@", "@#"], "@.", members.as_slice()),
        };
        all.extend(suffixes.iter().map(|suffix| format!("{key}{suffix}")));
        all.extend(names(members).iter().map(|member| format!("{key}{separator}{member}")));
    }
    all
}
