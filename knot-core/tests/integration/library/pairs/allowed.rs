//! The documented limits of the narrow version. Every other edit must succeed, with the result of the wide version.

use super::{
    changes::{Change, Op, Place},
    declarations::Difference,
};

impl Difference {
    /// Returns whether the narrow version may refuse a change.
    pub(super) fn may_refuse(self, change: Change) -> bool {
        let Change { op, place, .. } = change;
        // Only a list without keys has to tell its items apart by their values.
        let is_ambiguous =
            place == Place::List && op != Op::Promote && (change.copies() || op == Op::Switch);
        match self {
            Self::AddField | Self::RetireField | Self::RenameField | Self::RetireMember => false,
            Self::AddMember => is_ambiguous,
            // The name for unknown variants cannot be stored.
            Self::AddVariant => is_ambiguous || change.gives_new_key() || change.resets_by_key(),
            Self::AddSerdeMember => is_ambiguous || (place == Place::Set && op != Op::Title),
            Self::AddSerdeVariant => !matches!(op, Op::Title | Op::Reset | Op::Revoke),
        }
    }

    /// Returns whether the narrow version may copy an item without the members that it lacks: it has retired them, or the
    /// copy gets a new key. A reset also drops the elements of a set that the version cannot read.
    pub(super) fn leaves_members(self, change: Change) -> bool {
        match self {
            Self::RetireMember => change.copies(),
            Self::AddVariant => change.gives_new_key() || change.resets_by_key(),
            Self::AddMember | Self::AddSerdeMember => change.gives_new_key(),
            _ => false,
        }
    }
}
