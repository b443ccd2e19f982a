//! Turns the changes to counters and lists into values of keys.

use super::{
    Fields, Puts, Scalar, Unstorable, Writer, counter, incarnation,
    intents::ItemEdit,
    item_keys::{StoredItems, with_id},
    list,
};

impl Puts {
    /// Returns the same edit with values only, as `writer` makes it on a document with these fields.
    pub(crate) fn resolve(
        mut self,
        fields: &Fields,
        writer: &mut Writer,
    ) -> Result<Self, Unstorable> {
        let intents = std::mem::take(&mut self.intents);
        if let Some((key, reason)) = intents.refusal {
            return Err(Unstorable::new(key, reason));
        }
        let writer = if intents.is_seed { &mut Writer::shared() } else { writer };
        self.forced.extend(intents.revoked);
        for entry in intents.removals {
            if self.values.get(&entry) != Some(&Scalar::Null) {
                return Err(Unstorable::new(
                    entry,
                    "an edit cannot both revoke and create an entry; use two edits",
                ));
            }
            self.values.extend([incarnation::removal(fields, &entry, writer)]);
        }
        let mut resets = Vec::new();
        for (name, count) in intents.counts {
            resets.push(counter::reset(fields, name, count)?);
        }
        for (name, values) in intents.new_lists {
            if intents.lists.contains_key(name) {
                return Err(Unstorable::new(name, "an edit cannot both reset and change a list"));
            }
            resets.extend(list::reset(fields, name, values)?);
        }
        self.forced.extend(resets.iter().map(|(key, _)| key.clone()));
        self.values.extend(resets);
        for (name, amount) in intents.additions.into_iter().filter(|(_, amount)| *amount != 0) {
            let (key, total) = counter::add(fields, name, amount, writer)?;
            self.values.insert(key, total);
        }
        for (name, text) in intents.texts {
            self.values.extend(text.resolve(fields, name, intents.is_seed, writer));
        }
        for (name, changed) in intents.entries {
            let items = StoredItems::new(fields, name);
            for (id, edit) in changed {
                let stored = items.get(&id, intents.is_seed || !edit.ignores_runs);
                let Self { values, forced, .. } =
                    edit.into_puts(stored, intents.is_seed, writer)?;
                self.forced.extend(forced.iter().map(|key| with_id(key, &id)));
                self.values.extend(values.into_iter().map(|(key, new)| (with_id(&key, &id), new)));
            }
        }
        for (name, mut wanted) in intents.lists {
            let items = StoredItems::new(fields, name);
            let is_filled = intents.filled.contains(name);
            for item in wanted.iter_mut().filter(|item| !item.members.is_empty()) {
                let has_runs = intents.is_seed || !item.members.ignores_runs;
                let stored = item.id.as_deref().and_then(|id| items.get(id, has_runs));
                let edit = std::mem::take(&mut item.members);
                let Self { values, forced, .. } =
                    edit.into_puts(stored, intents.is_seed || is_filled, writer)?;
                if let Some(id) = &item.id {
                    self.forced.extend(forced.iter().map(|key| with_id(key, id)));
                }
                item.members.values = values;
            }
            self.values.extend(match (intents.is_seed, is_filled) {
                (true, _) => list::seed(name, wanted)?,
                (false, true) => list::fill(fields, name, &wanted)?,
                (false, false) => list::arrange(fields, name, wanted, writer)?,
            });
        }
        if let Some(twins) = intents.twins {
            twins.keep_first(fields, &mut self.values);
        }
        Ok(self)
    }
}

impl ItemEdit {
    /// Returns the values that `writer` gives an item with these members.
    pub(super) fn resolve(
        self,
        members: Option<&Fields>,
        is_seed: bool,
        writer: &mut Writer,
    ) -> Result<Fields, Unstorable> {
        Ok(self.into_puts(members, is_seed, writer)?.values)
    }

    /// Like [`ItemEdit::resolve`], with the keys that its resets force.
    fn into_puts(
        self,
        members: Option<&Fields>,
        is_seed: bool,
        writer: &mut Writer,
    ) -> Result<Puts, Unstorable> {
        let mut puts = Puts { intents: self.intents, ..Puts::from(self.values) };
        puts.intents.is_seed = is_seed;
        puts.resolve(members.unwrap_or(&Fields::new()), writer)
    }
}
