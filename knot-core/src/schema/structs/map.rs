//! Maps of structs.
//!
//! Each creation of a key takes the key's next number. So servers that create a key at once write the same entry, and
//! an entry that is created again has none of the earlier members.

use std::collections::BTreeMap;

use super::{change_once, edit_item, inspect_item, read_item};
use crate::schema::{
    Edit, Elements, Entity, Fields, Inspect, Map, MapKey, Members, MergeRule, Nested, Scalar,
    Shape, Unstorable, Writer,
    inspect::{of_key, take_all},
    item_keys::{entry_id, keys_of, split},
    knowledge::{Knowledge, UNREADABLE_ENTRY},
    layout::{self, Form, Layout, Part},
    shape::{UNORDERED_RULES, check_emptied, check_key},
    value::entries,
};

/// Returns the id of an entry, given the value of `name/<key>`.
fn id_of(key: &str, stored: Option<&Scalar>) -> Option<String> {
    match stored {
        Some(Scalar::Int(number)) => Some(entry_id(key, *number)),
        _ => None,
    }
}

/// Adds the writes that create an entry to `puts`, and returns its id.
fn create(fields: &Fields, name: &str, key: &str, puts: &mut Fields) -> String {
    // The highest number outlasts its entry, so it is stored under a hash of the key.
    let highest = format!("{name}@#/{}", Writer::derived(&key).id());
    let number = match fields.get(&highest) {
        Some(Scalar::Int(last)) => last.saturating_add(1),
        _ => 1,
    };
    puts.extend([highest, format!("{name}/{key}")].map(|key| (key, Scalar::Int(number))));
    entry_id(key, number)
}

impl<E: Entity, K: MapKey, S: Members> Shape<E> for Map<E, K, Nested<S>> {
    type Value = BTreeMap<K, S>;
    const RULES: &'static [MergeRule] = UNORDERED_RULES;

    fn read(&self, fields: &Fields) -> BTreeMap<K, S> {
        let items = split(fields, self.name);
        let entry = |(key, stored): (&str, &Scalar)| {
            let members = items.get(id_of(key, Some(stored))?.as_str());
            Some((K::from_key(key)?, read_item::<S>(self.name, members)))
        };
        entries(fields, self.name).filter_map(entry).collect()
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
        let (items, transfers) = (split(fields, name), &mut edit.intents.transfers);
        let (mut puts, mut changed) = (Fields::new(), Vec::new());
        for key in before.keys().filter(|key| !after.contains_key(key)) {
            let entry = self.key_of(key);
            let Some(id) = id_of(&key.to_key(), fields.get(&entry)) else { continue };
            let allowed = match inspect_item::<S>(name, items.get(id.as_str())) {
                Knowledge::Unreadable => Err(UNREADABLE_ENTRY),
                knowledge => transfers.remove(knowledge),
            };
            allowed.map_err(|why| Unstorable::new(&entry, why))?;
            let gone = keys_of(&items, &id).into_iter().chain([entry]);
            puts.extend(gone.map(|key| (key, Scalar::Null)));
        }
        for (key, item) in after {
            let (entry, text) = (check_key(self, key)?, key.to_key());
            let refused = |why| Unstorable::new(&entry, why);
            let id = match fields.get(&entry) {
                None => {
                    transfers.insert().map_err(refused)?;
                    create(fields, name, &text, &mut puts)
                }
                stored => id_of(&text, stored).ok_or_else(|| refused(UNREADABLE_ENTRY))?,
            };
            let stored = items.get(id.as_str());
            let members = edit_item::<E, S>(name, stored, before.get(key), item, transfers)?;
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
}

impl<E, K: MapKey, S: Members> Inspect<E> for Map<E, K, Nested<S>> {
    type Value = S;

    fn take(&self, fields: &mut Fields) -> Knowledge {
        let items = split(fields, self.name);
        let entry = |(key, stored): (&str, &Scalar)| match id_of(key, Some(stored)) {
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
