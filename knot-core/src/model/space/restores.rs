//! The marks that restores leave in a space. A share that is concurrent with a restore was made for other files.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::Space;
use crate::{generation::Generation, id::Id, model::User, schema::Edit};

/// Returns the key of an entry in `checked_shares`.
pub(super) fn key(mark: Uuid, guest: Id<User>) -> String {
    format!("{mark}/{guest}")
}

impl Space {
    /// Marks that a space gets earlier files, which the `checked` [shares](Space::numbered_shares) may have. The owner
    /// has seen them once `generation` or a later one has run.
    ///
    /// The mark replaces those that the server holds, so their number stays small.
    pub fn mark_restore(
        edit: &mut Edit<'_, Self>,
        generation: Generation,
        checked: &BTreeMap<Id<User>, u64>,
    ) {
        let (mark, generation) = (Uuid::new_v4(), generation.max(edit.last_restore()));
        edit.retain_keys(Self::restores, |_| false);
        edit.retain_keys(Self::checked_shares, |_| false);
        edit.put(Self::restores, &mark, generation);
        for (guest, number) in checked {
            if !edit.has_missed_restore(*guest) {
                edit.put(Self::checked_shares, &key(mark, *guest), *number);
            }
        }
    }

    /// Returns the marks of the restores.
    pub fn restore_marks(&self) -> Vec<Uuid> {
        self.restores.keys().copied().collect()
    }

    /// Returns the first generation that has the files of all marked restores; the default one if there are none.
    pub fn last_restore(&self) -> Generation {
        self.restores.values().copied().max().unwrap_or_default()
    }

    /// Returns whether the share with a user and a restore were made without knowing of each other. Such a share does
    /// not count until it is repeated.
    pub fn has_missed_restore(&self, guest: Id<User>) -> bool {
        let number = self.share_number(guest);
        self.restores
            .keys()
            .any(|mark| self.checked_shares.get(&key(*mark, guest)) != Some(&number))
    }
}
