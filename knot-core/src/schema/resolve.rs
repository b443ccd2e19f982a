//! Turns the changes to counters and lists into values of keys.

use super::{Fields, Puts, Unstorable, Writer, counter, list};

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
        for (name, wanted) in intents.lists {
            self.values.extend(list::arrange(fields, name, wanted, writer)?);
        }
        Ok(self)
    }
}
