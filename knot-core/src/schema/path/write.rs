//! Resets and seeds at the end of a path, and resets of the maps and lists that paths lead through.

use std::{collections::BTreeMap, sync::OnceLock};

use super::{Hop, ItemPath, Path, Route, Selector};
use crate::schema::{
    Edit, Entity, FieldValue, Fields, List, Map, MapKey, Members, Nested, Puts, Resettable, Scalar,
    Unstorable, View, Writer,
    incarnation::{self, early_revocation},
    intents::{ItemEdit, Wanted},
    item_keys::{current_id, split, with_id},
    list::{arrange, keyed::check_unique, keyed_id, positions, value_key},
    reset::reset_entry,
    shape::{UNREADABLE_KEY, check_key},
    structs::{applied, change_once, create_entry, prefix, read_item, replace_items},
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
    fn ids<E: Entity>(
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
            (Selector::AwaitedKey, _) => {
                let next = || create_entry::<E>(fields, self.name, &self.text, &mut Fields::new());
                vec![current_id(fields, self.name, &self.text).unwrap_or_else(next)]
            }
            (Selector::Id, _) => in_list(&|id| id == self.text),
            (Selector::ListKey, Some(key)) => in_list(&|id| {
                key.text(items.get(id).and_then(|members| members.get(&key.name))) == self.text
            }),
            (Selector::ListKey, None) => return Err(Unstorable::new(self.name, NO_KEYS)),
        })
    }

    /// Fails if an edit of an item changes its key, which another item may have.
    fn check_key_stays(&self, before: Option<&Fields>, puts: &Fields) -> Result<(), Unstorable> {
        let Some(key) = &self.key else { return Ok(()) };
        let old = before.and_then(|members| members.get(&key.name));
        match puts.get(&key.name) {
            Some(new) if key.text(Some(new)) != key.text(old) => {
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
            edit.in_item(name, &id, None, |item| empty.write(prefix(name), &filled, item))?;
            let fields = edit.fields();
            if let Some(seed) = edit.intents.of_item(name, &id) {
                seed.omit(&|key| fields.contains_key(&early_revocation(name, &id, key)));
            }
            Ok(())
        })?;
        self.intents.is_seed = is_new;
        Ok(is_new)
    }

    /// Returns the values of all keys after the earlier resets and revocations of this edit.
    fn so_far(&self) -> Fields {
        let mut puts = self.puts.clone();
        for (id, item) in self.intents.entries.values().flatten() {
            puts.extend(item.values.iter().map(|(key, new)| (with_id(key, id), new.clone())));
        }
        applied(self.fields(), &puts)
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
        let now = self.so_far();
        let current = split(&now, hop.name);
        let is_early = matches!(hop.by, Selector::AwaitedKey)
            && !incarnation::is_used(&now, hop.name, &hop.text);
        for id in hop.ids::<E>(&now, &current)? {
            let mut marks = Vec::new();
            self.in_item(hop.name, &id, items.get(id.as_str()), |item| {
                is_found |= item.enter(inner, write)?;
                let revoked = item.forced.iter().filter(|_| is_early);
                marks.extend(
                    revoked.map(|key| (early_revocation(hop.name, &id, key), Scalar::Int(1))),
                );
                hop.check_key_stays(current.get(id.as_str()), &item.puts)
            })?;
            self.puts.extend(marks);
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
            ItemEdit { values: item.puts, intents: item.intents, .. } = earlier.clone();
            item.intents.may_be_stale = false;
        }
        write(&mut item)?;
        let Puts { values, forced, intents } = item.into_puts();
        let edit = ItemEdit { values, intents, ignores_runs: false };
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

    /// Resets a list whose items have `member` as their key, like a map: an item whose key stays is reset in place.
    fn reset_by_key<S: Members>(
        &mut self,
        name: &'static str,
        member: &str,
        values: &[S],
    ) -> Result<(), Unstorable> {
        let keys = Vec::from_iter(values.iter().map(|value| value.scalar(member)));
        check_unique(keys.iter()).map_err(|why| Unstorable::new(name, why))?;
        // A reset builds on earlier resets and paths, but cannot see an `update` of the list.
        if !self.intents.lists.contains_key(name) {
            self.intents.changed.remove(name);
        }
        change_once(self, name)?;
        let (now, stored) = (self.so_far(), split(self.fields(), name));
        let (current, mut ids) = (split(&now, name), BTreeMap::<Option<Scalar>, &str>::new());
        for (id, _) in positions(&now, name) {
            ids.entry(read_item::<S>(name, current.get(id)).scalar(member)).or_insert(id);
        }
        let mut wanted = Vec::new();
        for (key, value) in keys.iter().zip(values) {
            let id = match ids.get(key) {
                Some(id) => (*id).to_owned(),
                None => keyed_id(&now, name, key.as_ref(), &mut self.puts),
            };
            self.in_item(name, &id, stored.get(id.as_str()), |item| {
                value.reset_members(prefix(name), item)
            })?;
            wanted.push(Wanted { id: Some(id), ..Wanted::default() });
        }
        if let Some(changed) = self.intents.entries.get_mut(name) {
            changed.retain(|(id, _)| wanted.iter().any(|item| item.id.as_ref() == Some(id)));
        }
        self.puts.extend(arrange(&now, name, wanted, &mut Writer::derived(&keys))?);
        Ok(())
    }
}

impl<E: Entity, S: Members> Resettable<E> for List<E, Nested<S>> {
    type Value = Vec<S>;

    fn reset(&self, items: Vec<S>, edit: &mut Edit<'_, E>) -> Result<(), Unstorable> {
        match self.key {
            Some(member) => edit.reset_by_key(self.name, member, &items),
            None => replace_items(self.name, &items, edit),
        }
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
        for (key, _) in entries(&edit.so_far(), name).filter(|(key, _)| !all.contains_key(*key)) {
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
            let mut ids = self.hop.ids::<E>(edit.fields(), &BTreeMap::new())?;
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
