//! Seeds: documents and entries that every node can create, and that count once.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use super::{At, Collection, Saved};
use crate::{
    error::Error,
    id::{ChangeHash, Id},
    replica::{Committed, EditError, keys},
    schema::{Editable, ItemPath, Map, MapKey, Members, Nested, Scalar},
};

impl<E: Editable> Collection<E> {
    /// Creates the document with a natural key, unless this node has it or knows of its deletion. Every node can do that
    /// at each start: seeds with equal values are one and the same change, also with counters and lists. An edit beats any
    /// seed, also a late one with other values.
    ///
    /// **A deletion beats all seeds of the key, permanently.** The call then succeeds, and returns the deletion. Only
    /// `upsert` or `undelete` gives the key a document again.
    ///
    /// The history shows a seed without an author and a time.
    ///
    /// Only in a `[LargestWins]` field does a larger seed beat an edit. Different seeds merge, so
    /// keep a seed the same in all versions, and set new members with an edit:
    ///
    /// - A seed stores no defaults. If one leaves `admin` at `false` and another sets it, it is
    ///   `true`, without a conflict. Two different values conflict only if neither is the default.
    /// - Items of a list that differ in any member are different items. If you seed `[a, b]` and
    ///   remove `a`, a late seed that sets a new member in both adds both again.
    ///
    /// Different seeds of a list keep the items of each, and equal items once.
    /// Seeds of a counter never add up: one of them counts, together with all additions.
    ///
    /// # Errors
    /// The change cannot be stored.
    pub async fn seed(
        &self,
        key: impl Into<String>,
        fill: impl FnOnce(&mut E) + Send + 'static,
    ) -> Result<Saved<E>, Error> {
        let key = key.into();
        let id = self.replica().id_for_seed::<E>(&key);
        let seed = self.replica().put(id, self.author, |edit| {
            if edit.make_seed() {
                edit.set_key(keys::KEY.to_owned(), Scalar::Text(key));
                edit.update(fill)?;
            }
            Ok(())
        });
        Ok(Saved::new((), or_deletion(id, seed.await)?))
    }

    /// Creates an entry of a map of structs, such as `Flag::tenants.at("acme")`, unless this node knows that the map has
    /// had that key. Every node can do that at any time, and the seeds merge as those of [`Collection::seed`] do: if three
    /// nodes seed a quota of 100 and one rule, the entry has 100 and one rule.
    ///
    /// [`Saved::value`] says whether this call has created the entry. It does nothing if the document was deleted, or if
    /// this node lacks an item around the map.
    ///
    /// **A removal or revocation of the key beats all its seeds, permanently.** To create the entry again on every node,
    /// [`reset`](Collection::reset) it. An ordinary edit that creates the key concurrently writes the same entry, so its
    /// counts and items add to those of the seed.
    ///
    /// The history shows the seed of each node, without an author and a time.
    ///
    /// # Errors
    /// This node has never known the document, or the change cannot be stored.
    pub async fn seed_entry<K: MapKey + 'static, S: Members + 'static>(
        &self,
        at: impl Into<At<E>>,
        entry: ItemPath<Map<E, K, Nested<S>>>,
        fill: impl FnOnce(&mut S) + Send + 'static,
    ) -> Result<Saved<E, bool>, Error> {
        let at = at.into();
        let (id, is_new) = (self.find_last(&at)?, Arc::new(AtomicBool::new(false)));
        let outcome = Arc::clone(&is_new);
        let seed = self.replica().edit(id, self.author, move |edit| {
            outcome.store(edit.seed_entry(&entry, fill)?, Relaxed);
            Ok(())
        });
        let committed = or_deletion(id, seed.await).map_err(|error| at.explain(error))?;
        Ok(Saved::new(is_new.load(Relaxed), committed))
    }
}

/// Lets the seed of a deleted document succeed, because a program must still start.
fn or_deletion<E>(
    id: Id<E>,
    seeded: Result<Committed<E>, EditError>,
) -> Result<Committed<E>, EditError> {
    match seeded {
        Err(EditError::Deleted(_)) => Ok(Committed { id, heads: vec![ChangeHash::TOMBSTONE] }),
        seeded => seeded,
    }
}
