//! Resets and seeds at the end of a path.

use std::{collections::BTreeMap, sync::OnceLock};

use super::{Hop, ItemPath, Path, Route, Selector};
use crate::schema::{
    Edit, Entity, FieldValue, Fields, List, Map, MapKey, Members, Nested, Puts, Resettable,
    Unstorable, View, incarnation,
    intents::ItemEdit,
    item_keys::{current_id, split, with_id},
    list::{positions, value_key},
    reset::reset_entry,
    shape::{UNREADABLE_KEY, check_key},
    structs::{create_entry, prefix},
    value::{edited, entries},
};

const NO_ITEM: &str =
    "this node lacks an item on that path: it was removed, or has not arrived yet";
const NO_KEYS: &str =
    "the list has no keys; declare one with `[Key(member)]`, or name the item by its id";
const NEW_KEY: &str = "a reset cannot change the key of an item; keep the key, or use an edit";

/// Writes to a document, or to an item as if it were one.
type Write<'a, E> = &'a mut dyn FnMut(&mut Edit<'_, E>) -> Result<(), Unstorable>;

impl Hop {
    /// Returns the ids of the items that the hop names. `items` has the members of all items.
    fn ids(
        &self,
        fields: &Fields,
        items: &BTreeMap<&str, Fields>,
    ) -> Result<Vec<String>, Unstorable> {
        let in_list = |is_named: &dyn Fn(&str) -> bool| {
            let all = positions(fields, self.name).into_iter().map(|(id, _)| id);
            all.filter(|id| is_named(id)).map(str::to_owned).collect()
        };
        Ok(match (self.by, &self.key) {
            (Selector::MapKey, _) => Vec::from_iter(current_id(fields, self.name, &self.text)),
            (Selector::Id, _) => in_list(&|id| id == self.text),
            (Selector::ListKey, Some(key)) => in_list(&|id| {
                key.text(items.get(id).and_then(|members| members.get(&key.name))) == self.text
            }),
            (Selector::ListKey, None) => return Err(Unstorable::new(self.name, NO_KEYS)),
        })
    }

    /// Fails if an edit of an item changes its key, which another item may have.
    fn check_key_stays<E: Entity>(&self, item: &Edit<'_, E>) -> Result<(), Unstorable> {
        let Some(key) = &self.key else { return Ok(()) };
        match item.puts.get(&key.name) {
            Some(new) if key.text(Some(new)) != key.text(item.stored(&key.name)) => {
                Err(Unstorable::new(self.name, NEW_KEY))
            }
            _ => Ok(()),
        }
    }
}

impl<E, K: MapKey, T> ItemPath<Map<E, K, T>> {
    /// Returns the key of the entry, if its type can read it again.
    fn key(&self) -> Result<&str, Unstorable> {
        let key = self.hop.text.as_str();
        K::from_key(key)
            .map(|_| key)
            .ok_or_else(|| Unstorable::new(self.to_string(), UNREADABLE_KEY))
    }
}

impl<E: Entity> Edit<'_, E> {
    /// Makes this edit the seed of an entry, unless the map has ever had or lost that key, or is missing itself.
    /// Returns whether it did.
    ///
    /// So a seed never follows an edit of its entry: it overwrites none, and readers prefer each of them. All seeds
    /// create the first entry of the key, which has the same id on every server.
    pub(crate) fn seed_entry<K: MapKey, S: Members>(
        &mut self,
        entry: &ItemPath<Map<E, K, Nested<S>>>,
        fill: impl FnOnce(&mut S),
    ) -> Result<bool, Unstorable> {
        let (name, key) = (entry.hop.name, entry.key()?);
        let [empty, mut filled] = [(); 2].map(|()| S::read(prefix(name), &Fields::new()));
        fill(&mut filled);
        let mut is_new = false;
        self.enter(&entry.outer.hops, &mut |edit| {
            if incarnation::is_used(edit.fields(), name, key) {
                return Ok(());
            }
            is_new = true;
            let id = create_entry::<E>(edit.fields(), name, key, &mut edit.puts);
            edit.in_item(name, &id, None, |item| empty.write(prefix(name), &filled, item))
        })?;
        self.intents.is_seed = is_new;
        Ok(is_new)
    }

    /// Lets `write` edit each item at the end of a route. Fails if there is none.
    pub(super) fn follow(&mut self, route: &Route, write: Write<'_, E>) -> Result<(), Unstorable> {
        let is_found = self.enter(&route.hops, write)?;
        is_found.then_some(()).ok_or_else(|| Unstorable::new(route.place.to_string(), NO_ITEM))
    }

    /// Lets `write` edit each item that the hops lead to. Returns whether there is one.
    fn enter(&mut self, hops: &[Hop], write: Write<'_, E>) -> Result<bool, Unstorable> {
        let Some((hop, inner)) = hops.split_first() else { return write(self).map(|()| true) };
        let (items, mut is_found) = (split(self.fields(), hop.name), false);
        for id in hop.ids(self.fields(), &items)? {
            self.in_item(hop.name, &id, items.get(id.as_str()), |item| {
                is_found |= item.enter(inner, write)?;
                hop.check_key_stays(item)
            })?;
        }
        Ok(is_found)
    }

    /// Lets `write` edit an item with these stored members, after the earlier writes of this edit to it.
    fn in_item(
        &mut self,
        name: &'static str,
        id: &str,
        members: Option<&Fields>,
        write: impl FnOnce(&mut Edit<'_, E>) -> Result<(), Unstorable>,
    ) -> Result<(), Unstorable> {
        let view = View { fields: members.cloned().unwrap_or_default(), ..View::default() };
        let document = OnceLock::new();
        let mut item = Edit::new(&document, Some(&view));
        if let Some(earlier) = self.intents.of_item(name, id) {
            ItemEdit { values: item.puts, intents: item.intents } = earlier.clone();
            item.intents.may_be_stale = false;
        }
        write(&mut item)?;
        let Puts { values, forced, intents } = item.into_puts();
        let edit = ItemEdit { values, intents };
        if !edit.is_empty() {
            self.forced.extend(forced.iter().map(|key| with_id(key, id)));
            self.intents.changed.insert(name);
            if let Some(earlier) = self.intents.of_item(name, id) {
                *earlier = ItemEdit::default();
            }
            let changed = self.intents.entries.entry(name).or_default();
            changed.retain(|(other, _)| other != id);
            changed.push((id.to_owned(), edit));
        }
        Ok(())
    }

    /// Resets an entry of a map of structs, and creates it if it is missing. `items` has the members of all entries.
    fn reset_struct<S: Members>(
        &mut self,
        name: &'static str,
        key: &str,
        items: &BTreeMap<&str, Fields>,
        value: &S,
    ) -> Result<(), Unstorable> {
        // An edit that removes an entry and creates it again fails when it is resolved.
        let is_removed = self.intents.removals.contains(&format!("{name}/{key}"));
        let id = current_id(self.fields(), name, key).filter(|_| !is_removed);
        let id = id.unwrap_or_else(|| create_entry::<E>(self.fields(), name, key, &mut self.puts));
        self.in_item(name, &id, items.get(id.as_str()), |item| {
            value.reset_members(prefix(name), item)
        })
    }
}

impl<E: Entity, F: Resettable<E, Value: Clone>> Resettable<E> for Path<F> {
    type Value = F::Value;

    fn reset(&self, value: F::Value, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        edit.follow(&self.route, &mut |item| self.field.reset(value.clone(), item))
    }
}

impl<E: Entity, K: MapKey, T: FieldValue> Resettable<E> for ItemPath<Map<E, K, T>> {
    type Value = T;

    fn reset(&self, value: T, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        let key = format!("{}/{}", self.hop.name, self.key()?);
        edit.follow(&self.outer, &mut |edit| reset_entry(key.clone(), &value, edit))
    }
}

impl<E: Entity, K: MapKey, S: Members> Resettable<E> for ItemPath<Map<E, K, Nested<S>>> {
    type Value = S;

    fn reset(&self, value: S, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        let (name, key) = (self.hop.name, self.key()?);
        edit.follow(&self.outer, &mut |edit| {
            edit.reset_struct(name, key, &split(edit.fields(), name), &value)
        })
    }
}

impl<E: Entity, K: MapKey, S: Members> Resettable<E> for Map<E, K, Nested<S>> {
    type Value = BTreeMap<K, S>;

    fn reset(&self, all: BTreeMap<K, S>, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        all.keys().try_for_each(|key| check_key(self.name, key).map(drop))?;
        let all = BTreeMap::from_iter(all.iter().map(|(key, value)| (key.to_key(), value)));
        let (name, fields) = (self.name, edit.fields());
        for (key, _) in entries(fields, name).filter(|(key, _)| !all.contains_key(*key)) {
            edit.revoke_key(format!("{name}/{key}"));
        }
        let items = split(fields, name);
        all.into_iter().try_for_each(|(key, value)| edit.reset_struct(name, &key, &items, value))
    }
}

impl<E: Entity, T: FieldValue> Resettable<E> for ItemPath<List<E, T>> {
    type Value = T;

    fn reset(&self, value: T, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        let refused = |why| Unstorable::new(self.to_string(), why);
        let value = edited(&value, None).map_err(refused)?;
        edit.follow(&self.outer, &mut |edit| {
            let mut ids = self.hop.ids(edit.fields(), &BTreeMap::new())?;
            let id = ids.pop().ok_or_else(|| refused(NO_ITEM))?;
            edit.force_key(value_key(self.hop.name, &id), value.clone());
            Ok(())
        })
    }
}

impl<E: Entity, S: Members> Resettable<E> for ItemPath<List<E, Nested<S>>> {
    type Value = S;

    fn reset(&self, value: S, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        edit.follow(&self.route(), &mut |item| value.reset_members(prefix(self.hop.name), item))
    }
}
