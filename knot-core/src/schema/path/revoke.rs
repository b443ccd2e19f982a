//! Revokes an element of a set or a map, at any depth.

use super::{Path, Route, Selector};
use crate::schema::{Edit, Entity, Map, MapKey, Set, Unstorable, value::element_key};

/// A field with one key for each element: a [`Set`], a [`Map`], or a [`Path`] to one.
pub trait Elements<E> {
    /// The elements of the set, or the keys of the map.
    type Key;
    /// Returns the key under which an element is stored. For a path, it lacks the ids of the items.
    fn key_of(&self, element: &Self::Key) -> String;
    /// Returns the items around the field.
    #[doc(hidden)]
    fn route(&self) -> Route {
        Route::default()
    }
}

impl<E, K: MapKey> Elements<E> for Set<E, K> {
    type Key = K;

    fn key_of(&self, element: &K) -> String {
        element_key(self.name, element)
    }
}

impl<E, K: MapKey, T> Elements<E> for Map<E, K, T> {
    type Key = K;

    fn key_of(&self, element: &K) -> String {
        element_key(self.name, element)
    }
}

impl<E, F: Elements<E>> Elements<E> for Path<F> {
    type Key = F::Key;

    fn key_of(&self, element: &F::Key) -> String {
        self.field.key_of(element)
    }

    fn route(&self) -> Route {
        self.route.clone()
    }
}

impl<E: Entity> Edit<'_, E> {
    /// Removes an element from a set or a map, even if it has not arrived on this server. Under
    /// [`RemovalWins`](crate::schema::MergeRule::RemovalWins), the removal then beats a concurrent addition.
    ///
    /// The edit fails if this server lacks an item of a list on the [path](Path) to the field.
    pub fn revoke<S: Elements<E>>(&mut self, field: S, element: &S::Key) {
        if let Err(refusal) = self.revoke_in(&field.route(), &field.key_of(element)) {
            self.intents.refusal = Some((refusal.key, refusal.reason));
        }
    }

    /// Removes an element or an entry at the end of a route, even if it has not arrived.
    pub(crate) fn revoke_in(&mut self, route: &Route, key: &str) -> Result<(), Unstorable> {
        let mut route = route.clone();
        for hop in route.hops.iter_mut().filter(|hop| matches!(hop.by, Selector::MapKey)) {
            hop.by = Selector::AwaitedKey;
        }
        self.follow(&route, &mut |edit| {
            edit.revoke_key(key.to_owned());
            Ok(())
        })
    }
}
