//! The files that recoveries have left behind.
//!
//! A move or a restore replaces files with their home's knowledge. A recovery does not, so the old home may have
//! newer work. So may the new home, if a concurrent placement wins.
//!
//! Release 0.2.0 records no recoveries. So a space that it has recovered gets no notice of newer work.

use super::{Fill, Placement, Source, Space};
use crate::schema::Edit;

impl Space {
    /// Like [`Space::replace_volumes`], for a recovery. Without a `source`, the new volumes are empty.
    pub fn recover_volumes(
        edit: &mut Edit<'_, Self>,
        placement: Placement,
        source: Option<Source>,
    ) {
        let mut keys = vec![edit.volumes_reset_at.to_string(), placement.to_string()];
        if edit.pending_fill().is_some() {
            // The space never got the files of the previous recovery.
            let unused = edit.recoveries.iter().filter(|(_, fill)| **fill == edit.fill);
            keys.extend(unused.map(|(key, _)| key.clone()));
        }
        let fill = Fill { placement, source: source.clone().unwrap_or_default() };
        for key in keys {
            edit.put(Self::recoveries, &key, fill.clone());
        }
        edit.set(Self::volumes_reset_at, placement);
        if source.is_some() {
            edit.set(Self::fill, fill);
        }
    }

    /// Gives a space the volumes that are named after `placement`. The previous ones do not count as left behind.
    pub fn reset_volumes(edit: &mut Edit<'_, Self>, placement: Placement) {
        let previous = edit.volumes_reset_at.to_string();
        if edit.recoveries.contains_key(&previous) {
            edit.remove_entry(Self::recoveries, &previous);
            // The recovery may still lose against the other side of a partition.
            edit.put(
                Self::recoveries,
                &placement.to_string(),
                Fill { placement, ..Fill::default() },
            );
        }
        edit.set(Self::volumes_reset_at, placement);
    }

    /// Returns the recovery that has left behind the files that a server last used in a term.
    pub fn recovery_after(&self, used: Placement) -> Option<&Fill> {
        let concerns = |(key, fill): &(&String, &Fill)| {
            key.parse().is_ok_and(|volumes: Placement| {
                let is_replaced = volumes.term <= used.term && used < fill.placement;
                used != self.volumes_reset_at && (is_replaced || used == volumes)
            })
        };
        let fills = self.recoveries.iter().filter(concerns).map(|(_, fill)| fill);
        fills.max_by_key(|fill| fill.placement)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::id::ServerId;

    fn at(term: u64, server: u128) -> Placement {
        Placement { term, server: ServerId(Uuid::from_u128(server)) }
    }

    #[test]
    fn only_the_old_home_and_the_losers_are_left_behind() {
        // A move to 2. Then 3 and 4 recover the space, and 4 moves it to 5.
        let entries = [(at(2, 2), at(3, 4)), (at(3, 3), at(3, 3)), (at(4, 5), at(4, 5))];
        let entries = entries
            .map(|(key, placement)| (key.to_string(), Fill { placement, ..Fill::default() }));
        let mut space =
            Space { recoveries: entries.into(), volumes_reset_at: at(4, 5), ..Space::default() };
        for (used, expected) in [
            (at(1, 1), None),
            (at(2, 2), Some(at(3, 4))),
            (at(3, 3), Some(at(3, 4))),
            (at(3, 4), None),
            (at(4, 5), None),
        ] {
            assert_eq!(space.recovery_after(used).map(|fill| fill.placement), expected, "{used}");
        }
        // The old home has restored backups during the partition, and so has the largest placement.
        space.volumes_reset_at = at(5, 2);
        assert!(space.recovery_after(at(4, 5)).is_some());
    }
}
