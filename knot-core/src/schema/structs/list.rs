//! Lists of structs.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    change_once, check_assignments, content, edit_item, edit_stored, follow_item, inspect_item,
    is_same, read_item,
};
use crate::schema::{
    Changes, Edit, Entity, Field, Fields, Inspect, ItemId, Items, List, Members, MergeRule, Nested,
    Scalar, Shape, Unstorable, Writer,
    counter::counter_of,
    inspect::take_all,
    intents::{ItemEdit, Wanted},
    item_keys::{StoredItems, split, split_without_runs},
    knowledge::{Knowledge, Transfers},
    layout::{Form, Layout, Part},
    list::{guard, is_unchanged, keyed, positions, read_with, reset_items},
    value::UNREADABLE,
};

impl<E, S> List<E, Nested<S>> {
    /// Gives the list the key of its declaration.
    #[doc(hidden)]
    #[must_use]
    pub const fn with_key<T>(mut self, member: Field<S, T>) -> Self {
        self.key = Some(member.key());
        self
    }
}

impl<E: Entity, S: Members> Shape<E> for List<E, Nested<S>> {
    type Value = Items<S>;
    const RULES: &'static [MergeRule] = &[];

    fn read(&self, fields: &Fields) -> Items<S> {
        let items = split(fields, self.name);
        read_with(fields, self.name, |id| read_item(self.name, items.get(id)))
    }

    fn follow(&self, earlier: &Items<S>, fields: &Fields, changes: &Changes<'_>) -> Items<S> {
        let items = split_without_runs(fields, self.name);
        let earlier = BTreeMap::from_iter(earlier.stored().map(|(id, item)| (id.as_str(), item)));
        read_with(fields, self.name, |id| {
            follow_item(self.name, earlier.get(id).copied(), items.get(id), &changes.inside(id))
        })
    }

    fn write(
        &self,
        before: &Items<S>,
        after: &Items<S>,
        edit: &mut Edit<'_, E>,
    ) -> Result<(), Unstorable> {
        let wanted = match self.key {
            Some(member) => by_key(self.name, member, before, after, edit)?,
            None => by_value(self.name, before, after, edit)?,
        };
        if !is_unchanged(before, &wanted) {
            change_once(edit, self.name)?;
            let kept = wanted.iter().filter(|item| item.id.is_some()).count();
            edit.intents.needs_runs |= kept < before.len() || after.fills(before);
            edit.intents.lists.insert(self.name, wanted);
            edit.intents.filled.extend(after.fills(before).then_some(self.name));
        }
        Ok(())
    }
}

/// Compares two states of a list whose items have `member` as their key.
fn by_key<E: Entity, S: Members>(
    name: &'static str,
    member: &str,
    before: &Items<S>,
    after: &Items<S>,
    edit: &mut Edit<'_, E>,
) -> Result<Vec<Wanted>, Unstorable> {
    let items = StoredItems::new(edit.fields(), name);
    let same = |id: &ItemId, old: &S, new: &S| {
        is_same::<E, S>(name, items.get(id.as_str(), false), old, new)
    };
    let origins = keyed::origins(before, after, |item| item.scalar(member), same)
        .map_err(|why| Unstorable::new(name, why))?;
    let earlier = BTreeSet::from_iter(before.stored().map(|(id, _)| id.as_str()));
    let (mut removed, mut wanted) = (earlier.clone(), Vec::new());
    for ((slot, item), origin) in after.slots().zip(origins) {
        let (id, old) = origin.map(|(id, old)| (id.as_str(), old)).unzip();
        if let Some(id) = id {
            removed.remove(id);
        }
        let is_in_place = slot.id.as_ref().is_some_and(|id| earlier.contains(id.as_str()));
        let may_be_stale = edit.intents.may_be_stale || !is_in_place;
        let members = edit_stored(&items, id, (old, item), may_be_stale, edit)?;
        wanted.push(Wanted { id: id.map(str::to_owned), value: None, moved: slot.moved, members });
    }
    if removed
        .iter()
        .any(|id| inspect_item::<S>(name, items.get(id, true)) == Knowledge::Unreadable)
    {
        return Err(Unstorable::new(name, UNREADABLE));
    }
    Ok(wanted)
}

/// Compares two states of a list without keys. Fails if the edit may separate items from their unknown members.
fn by_value<E: Entity, S: Members>(
    name: &'static str,
    before: &Items<S>,
    after: &Items<S>,
    edit: &mut Edit<'_, E>,
) -> Result<Vec<Wanted>, Unstorable> {
    let (items, may_be_stale) = (StoredItems::new(edit.fields(), name), edit.intents.may_be_stale);
    let key = |item: &S| {
        let mut members = content::<E, S>(name, item).ok()?;
        members.retain(|key, _| !may_be_stale || counter_of(key).is_none());
        Some(members)
    };
    let (origins, mut wanted) = (after.origins(before, key), Vec::new());
    for ((slot, item), origin) in after.slots().zip(&origins) {
        let (id, old) = origin.map(|(id, old)| (id.as_str(), old)).unzip();
        let members = edit_stored(&items, id, (old, item), may_be_stale, edit)?;
        wanted.push(Wanted { id: id.map(str::to_owned), value: None, moved: slot.moved, members });
    }
    // A change of one item, among items that all stay in their places, can separate nothing.
    let changed = wanted.iter().filter(|item| !item.members.is_empty()).count();
    let is_in_place = after.slots().map(|(slot, _)| slot).eq(before.slots().map(|(slot, _)| slot));
    if is_unchanged(before, &wanted) || (is_in_place && changed == 1) {
        return Ok(wanted);
    }
    let (items, transfers) = (items.whole(), &mut edit.intents.transfers);
    let (mut judged, mut incomparable) = (Vec::new(), Vec::new());
    for (((slot, item), origin), Wanted { members, .. }) in after.slots().zip(&origins).zip(&wanted)
    {
        let (id, old) = origin.map(|(id, old)| (id.as_str(), old)).unzip();
        let stored = id.and_then(|id| items.get(id));
        // An addition moves nothing, so the guards do not see it.
        let same = old.filter(|old| members.is_empty() || is_same::<E, S>(name, stored, old, item));
        judged.push((slot, same.unwrap_or(item)));
        let changed = old.filter(|old| same.is_none() && key(old).is_none());
        incomparable.extend(changed.map(|old| (stored, old, item)));
    }
    check_swaps::<E, S>(name, &incomparable)?;
    let knowledge = |id: &str| inspect_item::<S>(name, items.get(id));
    guard::check(before, &judged, &origins, key, knowledge, transfers)
        .map_err(|why| Unstorable::new(name, why))?;
    let outcomes = guard::outcomes(before, &judged, &origins).into_iter();
    check_assignments::<E, S>(
        name,
        &Vec::from_iter(outcomes.map(|(id, old, new)| (items.get(id), old, new))),
    )?;
    Ok(wanted)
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
                edit_item::<E, S>(name, stored, Some(old), new, false, &mut Transfers::default());
            if difference.is_ok_and(|difference| difference.is_empty()) {
                let reason =
                    "this edit swaps items with variants of another version; use `move_item`";
                return Err(Unstorable::new(name, reason));
            }
        }
    }
    Ok(())
}

/// Resets a list without keys: it replaces all items.
pub(in crate::schema) fn replace_items<E: Entity, S: Members>(
    name: &'static str,
    items: &[S],
    edit: &mut Edit<'_, E>,
) -> Result<(), Unstorable> {
    let contents = items.iter().map(|item| content::<E, S>(name, item));
    let contents = contents.collect::<Result<Vec<_>, _>>()?;
    let writer = Writer::derived(&contents);
    let item = |values: Fields| Wanted { members: ItemEdit::from(values), ..Wanted::default() };
    let wanted = Vec::from_iter(contents.into_iter().map(item));
    change_once(edit, name)?;
    for (key, value) in reset_items(edit.fields(), name, &wanted, &writer)? {
        edit.force_key(key, value);
    }
    Ok(())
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
        let mut members = S::layout();
        if let Some(Layout { key, form: Form::Field(codec) }) =
            members.iter_mut().find(|member| Some(member.key) == self.key)
        {
            codec.default = read_item::<S>(self.name, None).scalar(key).unwrap_or(Scalar::Null);
            codec.is_key = true;
        }
        Layout { key: self.name, form: Form::StructList(members) }
    }
}
