//! Merges and resolves the concurrent values of a key.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::{At, Collection, Outcome, Purpose, Saving, Target, write::hash};
use crate::{
    error::Error,
    id::DocId,
    replica::Doc,
    schema::{Editable, Entity, Field},
};

/// The number of proposals whose values a replica remembers.
const MAX_PROPOSALS: usize = 1_024;

/// The hashes of the values that the last proposal for each key has covered, oldest first. [`Collection::resolve`] has no other
/// way to know them.
#[derive(Default)]
struct Proposals(Mutex<VecDeque<(DocId, String, Vec<u64>)>>);

impl Proposals {
    fn get(&self, doc: DocId, key: &str) -> Option<Vec<u64>> {
        let all = self.0.lock();
        all.iter().find(|one| one.0 == doc && one.1 == key).map(|one| one.2.clone())
    }

    fn set(&self, doc: DocId, key: &str, values: Vec<u64>) {
        let mut all = self.0.lock();
        all.retain(|one| one.0 != doc || one.1 != key);
        if !values.is_empty() {
            if all.len() == MAX_PROPOSALS {
                all.pop_front();
            }
            all.push_back((doc, key.to_owned(), values));
        }
    }
}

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
        let purpose = Purpose::Resolve { seen: Some(values(seen, &key)), key };
        Saving::new(self.write(Target::Existing(seen.into()), purpose, change))
    }

    /// Like [`Collection::resolve_seen`], for the values that the last [proposal](Collection::propose) for the key
    /// has covered. Without a proposal, it overwrites all values.
    ///
    /// # Errors
    /// The key has no conflict, another value has arrived since the proposal, or the edit fails.
    #[deprecated(note = "use `resolve_seen`, which never discards a value that you have not read")]
    pub fn resolve<O: Outcome>(
        &self,
        at: impl Into<At<E>>,
        key: impl Into<String>,
        change: impl FnOnce(&mut E) -> O + Send + 'static,
    ) -> Saving<'_, E, O::Value, O::Error> {
        let (at, key) = (at.into(), key.into());
        Saving::new(async move {
            let proposals = self.replica().shared(Proposals::default);
            let doc = self.find(&at)?.into();
            let purpose = Purpose::Resolve { key: key.clone(), seen: proposals.get(doc, &key) };
            let saved = self.write(Target::Existing(at), purpose, change).await?;
            proposals.set(doc, &key, Vec::new());
            Ok(saved)
        })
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
        let covered = self.get(id).map(|doc| values(&doc, field.key())).unwrap_or_default();
        self.replica().shared(Proposals::default).set(id.into(), field.key(), covered);
        Ok(self.replica().propose(id, field).await?)
    }
}

/// Returns the hashes of the concurrent values of a key, if it has several.
fn values<E: Entity>(doc: &Doc<E>, key: &str) -> Vec<u64> {
    let conflict = doc.conflicts().filter(|(other, _)| *other == key).flat_map(|(_, all)| all);
    conflict.map(|one| hash(&one.value)).collect()
}
