//! Merges and resolves the concurrent values of a key.

use super::{At, Collection, Outcome, Purpose, Saving, Target, write::hash};
use crate::{
    error::Error,
    replica::Doc,
    schema::{Editable, Entity, Field},
};

impl<E: Editable> Collection<E> {
    /// Like [`Collection::edit`], and resolves the conflict of one key, even if the closure keeps its value.
    /// [`Doc::conflicts`] names such keys. The edit decides only between the values that `seen` shows.
    ///
    /// # Errors
    /// The key has no conflict, another value has arrived since ([`Error::UnseenValue`]), or the edit fails.
    pub fn resolve_seen<O: Outcome>(
        &self,
        seen: &Doc<E>,
        key: impl Into<String>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Saving<'_, E, O::Value, O::Error> {
        let key = key.into();
        let purpose = Purpose::Resolve { seen: values(seen, &key), key };
        Saving::new(self.write(Target::Existing(seen.into()), purpose, change))
    }

    /// Returns the concurrent values of a text, merged by line; see
    /// [`Replica::propose`](crate::replica::Replica::propose). To accept the result, write it with
    /// [`Collection::resolve_seen`], and pass the document as you have read it before this call.
    ///
    /// # Errors
    /// There is no such document, or its history cannot be read.
    pub async fn propose(
        &self,
        at: impl Into<At<E>>,
        field: Field<E, String>,
    ) -> Result<Option<String>, Error> {
        let id = self.find(&at.into())?;
        Ok(self.replica().propose(id, field).await?)
    }
}

/// Returns the hashes of the concurrent values of a key, if it has several.
fn values<E: Entity>(doc: &Doc<E>, key: &str) -> Vec<u64> {
    let conflict = doc.conflicts().filter(|(other, _)| *other == key).flat_map(|(_, all)| all);
    conflict.map(|one| hash(&one.value)).collect()
}
