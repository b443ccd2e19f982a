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
