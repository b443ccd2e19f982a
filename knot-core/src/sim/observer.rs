//! A simulated observer. It compares its items with a member's by the rules of a real one, without their messages.

use std::{cmp::Ordering, collections::BTreeSet};

use super::Failure;
use crate::{
    id::Kind,
    replica::{Comparison, Core, Observed, Replica},
    schema::{Schema, View},
    sync::observing::{Item, Key, Patch, Summary},
};

pub(super) struct Observer {
    observed: Observed,
    kinds: BTreeSet<Kind>,
    /// The index of the server that it follows.
    pub(super) member: usize,
}

/// The differences between an observer and a member.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// The member's items that the observer needs.
    pub(super) news: Vec<Item>,
    /// The items whose version on the observer is unknown to the member.
    pub(super) awaited: Vec<Key>,
}

impl Observer {
    pub(super) fn new(schema: Schema, member: usize) -> Self {
        let kinds = schema.declarations().map(|(kind, ..)| kind).collect();
        Self { observed: Observed::new(schema), kinds, member }
    }

    pub(super) fn replica(&self) -> &Replica {
        self.observed.replica()
    }

    /// Returns `None` if the member refuses the observer, because it lacks one of its merge rules.
    pub(super) fn compare(&self, member: &Replica, core: &mut Core) -> Option<Differences> {
        member.schema().has_rules_of(self.replica().schema()).then_some(())?;
        let keys = |replica: &Replica| replica.keys_after(&self.kinds, None, usize::MAX);
        let mut differences = Differences::default();
        for key in BTreeSet::from_iter([keys(member), keys(self.replica())].concat()) {
            let version = self.replica().version(key);
            let order = match version.as_ref().map(|version| member.compare_versions(key, version))
            {
                Some(Comparison::Decided(order)) => order,
                Some(Comparison::GreaterIfHeld(doc, heads)) if !core.has_changes(doc, heads) => {
                    Ordering::Less
                }
                Some(Comparison::GreaterIfHeld(..)) | None => Ordering::Greater,
            };
            match order {
                Ordering::Greater => differences.news.extend(member.item(key)),
                Ordering::Less => differences.awaited.push(key),
                Ordering::Equal => {}
            }
        }
        Some(differences)
    }

    /// Checks that the patch from each document that the observer holds leads to the member's view.
    pub(super) fn check_patches(&self, news: &[Item]) -> Result<(), Failure> {
        for item in news {
            if let Item::Document { doc, heads, view } = item
                && let Some(Item::Document { heads: base, view: held, .. }) =
                    self.replica().item(item.key())
            {
                let (mut patched, mut summary) = (View::clone(&held), Summary::of(&held.fields));
                let patch = Patch::between(*doc, (&base, &held), (heads, view), None, &mut summary);
                patch.apply(&mut patched);
                if patched != **view || !patch.leads_to(&patched.fields) {
                    let message = format!("a patch of {doc} gives {patched:#?}, not {view:#?}");
                    return Err(Failure::new(message));
                }
            }
        }
        Ok(())
    }

    pub(super) fn show(&self, items: Vec<Item>, forgotten: &[Key]) {
        self.observed.show(items, forgotten);
    }
}
