//! Lists of structs.

use super::{change_once, check_assignments, content, edit_item, inspect_item, read_item};
use crate::schema::{
    Edit, Entity, Fields, Inspect, Items, List, Members, MergeRule, Nested, Resettable, Shape,
    Unstorable, Writer,
    inspect::take_all,
    intents::{ItemEdit, Wanted},
    item_keys::split,
    knowledge::{Knowledge, Transfers},
    layout::{Form, Layout, Part},
    list::{guard, is_unchanged, positions, read_with, reset_items},
};

impl<E: Entity, S: Members> Shape<E> for List<E, Nested<S>> {
    type Value = Items<S>;
    const RULES: &'static [MergeRule] = &[];

    fn read(&self, fields: &Fields) -> Items<S> {
        let items = split(fields, self.name);
        read_with(fields, self.name, |id| read_item(self.name, items.get(id)))
    }

    fn write(
        &self,
        before: &Items<S>,
        after: &Items<S>,
        edit: &mut Edit<'_, E>,
    ) -> Result<(), Unstorable> {
        let (name, items) = (self.name, split(edit.fields(), self.name));
        let key = |item: &S| content::<E, S>(name, item).ok();
        let (origins, transfers) = (after.origins(before, key), &mut edit.intents.transfers);
        let (mut wanted, mut keyless) = (Vec::new(), Vec::new());
        for ((slot, item), origin) in after.slots().zip(&origins) {
            let (id, old) = origin.map(|(id, old)| (id.as_str(), old)).unzip();
            let stored = id.and_then(|id| items.get(id));
            let members = edit_item::<E, S>(name, stored, old, item, transfers)?;
            let changed = old.filter(|old| !members.is_empty() && key(old).is_none());
            keyless.extend(changed.map(|old| (stored, old, item)));
            let id = id.map(str::to_owned);
            wanted.push(Wanted { id, value: None, moved: slot.moved, members });
        }
        if is_unchanged(before, &wanted) {
            return Ok(());
        }
        check_swaps::<E, S>(name, &keyless)?;
        let knowledge = |id: &str| inspect_item::<S>(name, items.get(id));
        guard::check([before, after], &origins, key, knowledge, transfers)
            .map_err(|why| Unstorable::new(name, why))?;
        let outcomes = guard::outcomes([before, after], &origins).into_iter();
        check_assignments::<E, S>(
            name,
            &Vec::from_iter(outcomes.map(|(id, old, new)| (items.get(id), old, new))),
        )?;
        change_once(edit, name)?;
        edit.intents.lists.insert(name, wanted);
        Ok(())
    }
}

/// Refuses to give an item the earlier value of another one. Each of the `changed` items has its stored members, and its
/// values before and after the edit.
///
/// This is for items with an unknown variant. They have no [`content`], so the guard cannot compare them.
fn check_swaps<E: Entity, S: Members>(
    name: &'static str,
    changed: &[(Option<&Fields>, &S, &S)],
) -> Result<(), Unstorable> {
    for &(stored, old, _) in changed {
        for &(.., new) in changed {
            let difference =
                edit_item::<E, S>(name, stored, Some(old), new, &mut Transfers::default());
            if difference.is_ok_and(|difference| difference.is_empty()) {
                let reason =
                    "this edit swaps items with variants of another version; use `move_item`";
                return Err(Unstorable::new(name, reason));
            }
        }
    }
    Ok(())
}

impl<E: Entity, S: Members> Resettable<E> for List<E, Nested<S>> {
    type Value = Vec<S>;

    fn reset(&self, items: Vec<S>, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        let contents = items.iter().map(|item| content::<E, S>(self.name, item));
        let contents = contents.collect::<Result<Vec<_>, _>>()?;
        let writer = Writer::derived(&contents);
        let item = |values: Fields| Wanted { members: ItemEdit::from(values), ..Wanted::default() };
        let wanted = Vec::from_iter(contents.into_iter().map(item));
        change_once(edit, self.name)?;
        for (key, value) in reset_items(edit.fields(), self.name, &wanted, &writer)? {
            edit.force_key(key, value);
        }
        Ok(())
    }
}

impl<E, S: Members> Inspect<E> for List<E, Nested<S>> {
    type Value = S;

    fn take(&self, fields: &mut Fields) -> Knowledge {
        let items = split(fields, self.name);
        let all = positions(fields, self.name).into_iter();
        let worst = all.map(|(id, _)| inspect_item::<S>(self.name, items.get(id))).max();
        take_all(fields, &format!("{}@", self.name), |_, _| Knowledge::Full);
        worst.unwrap_or_default()
    }
}

impl<E, S: Members> Part for List<E, Nested<S>> {
    const CANNOT_CONTAIN_ITSELF: () = S::CANNOT_CONTAIN_ITSELF;

    fn layout(&self) -> Layout {
        Layout { key: self.name, form: Form::StructList(S::layout()) }
    }
}
