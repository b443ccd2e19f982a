//! Maps of structs.
//!
//! Servers that create a key after the same removals write the same entry; see `incarnation.rs`.

use std::collections::BTreeMap;

use super::{change_once, create_entry, edit_stored, follow_item, inspect_item, read_item};
use crate::schema::{
    Changes, Edit, Entity, Fields, Inspect, Map, MapKey, Members, MergeRule, Nested, Scalar, Shape,
    Unstorable, incarnation,
    inspect::{of_key, take_all},
    item_keys::{StoredItems, current_id, keys_of, split, split_without_runs},
    knowledge::{Knowledge, UNREADABLE_ENTRY},
    layout::{self, Form, Layout, Part},
    shape::{UNORDERED_RULES, check_emptied, check_key},
    value::{element_key, entries, inserted},
};

impl<E: Entity, K: MapKey, S: Members> Shape<E> for Map<E, K, Nested<S>> {
    type Value = BTreeMap<K, S>;
    const RULES: &'static [MergeRule] = UNORDERED_RULES;

    fn read(&self, fields: &Fields) -> BTreeMap<K, S> {
        let items = split(fields, self.name);
        let entry = |(key, _): (&str, &Scalar)| {
            let members = items.get(current_id(fields, self.name, key)?.as_str());
            Some((K::from_key(key)?, read_item::<S>(self.name, members)))
        };
        inserted(entries(fields, self.name).filter_map(entry))
    }

    fn follow(&self, earlier: &Self::Value, fields: &Fields, changes: &Changes<'_>) -> Self::Value {
        let (name, items) = (self.name, split_without_runs(fields, self.name));
        let entry = |(text, _): (&str, &Scalar)| {
            let (id, key) = (current_id(fields, name, text)?, K::from_key(text)?);
            let is_same = !incarnation::may_be_new(name, text, changes);
            let earlier = earlier.get(&key).filter(|_| is_same);
            Some((key, follow_item(name, earlier, items.get(id.as_str()), &changes.inside(&id))))
        };
        inserted(entries(fields, name).filter_map(entry))
    }

    fn write(
        &self,
        before: &BTreeMap<K, S>,
        after: &BTreeMap<K, S>,
        edit: &mut Edit<'_, E>,
    ) -> Result<(), Unstorable> {
        let (name, fields) = (self.name, edit.fields());
        if after.is_empty() && !before.is_empty() {
            check_emptied::<E, K>(fields, name)?;
        }
        let (items, may_be_stale) = (StoredItems::new(fields, name), edit.intents.may_be_stale);
        let (mut puts, mut changed) = (Fields::new(), Vec::new());
        for key in before.keys().filter(|key| !after.contains_key(key)) {
            let entry = element_key(name, key);
            let Some(id) = current_id(fields, name, &key.to_key()) else { continue };
            if inspect_item::<S>(name, items.get(&id, true)) == Knowledge::Unreadable {
                return Err(Unstorable::new(entry, UNREADABLE_ENTRY));
            }
            edit.intents.removals.insert(entry.clone());
            edit.intents.needs_runs = true;
            let gone = keys_of(items.whole(), &id).into_iter().chain([entry]);
            puts.extend(gone.map(|key| (key, Scalar::Null)));
        }
        for (key, item) in after {
            let (entry, text) = (check_key(self.name, key)?, key.to_key());
            let refused = |why| Unstorable::new(&entry, why);
            let id = match fields.get(&entry) {
                None => create_entry::<E>(fields, name, &text, &mut puts),
                Some(_) => {
                    current_id(fields, name, &text).ok_or_else(|| refused(UNREADABLE_ENTRY))?
                }
            };
            let members =
                edit_stored(&items, Some(&id), (before.get(key), item), may_be_stale, edit)?;
            if !members.is_empty() {
                changed.push((id, members));
            }
        }
        if !puts.is_empty() || !changed.is_empty() {
            change_once(edit, name)?;
            puts.into_iter().for_each(|(key, value)| edit.set_key(key, value));
            edit.intents.entries.insert(name, changed);
        }
        Ok(())
    }

    fn revoke(&self, key: &str, after: &Self::Value, edit: &mut Edit<'_, E>) {
        edit.intents.needs_runs = true;
        edit.revoke_unless(self.name, key, |key| after.contains_key(key));
    }
}

impl<E, K: MapKey, S: Members> Inspect<E> for Map<E, K, Nested<S>> {
    type Value = S;

    fn take(&self, fields: &mut Fields) -> Knowledge {
        let items = split(fields, self.name);
        let entry = |(key, _): (&str, &Scalar)| match current_id(fields, self.name, key) {
            Some(id) => inspect_item::<S>(self.name, items.get(id.as_str())),
            None => Knowledge::Unreadable,
        };
        let worst = entries(fields, self.name).map(entry).max().unwrap_or_default();
        take_all(fields, &format!("{}@", self.name), |_, _| Knowledge::Full);
        worst.max(take_all(fields, &format!("{}/", self.name), |key, _| of_key::<K>(key)))
    }
}

impl<E, K: MapKey, S: Members> Part for Map<E, K, Nested<S>> {
    const CANNOT_CONTAIN_ITSELF: () = S::CANNOT_CONTAIN_ITSELF;

    fn layout(&self) -> Layout {
        Layout { key: self.name, form: Form::StructMap(layout::key::<K>, S::layout()) }
    }
}
