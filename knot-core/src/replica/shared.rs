//! Values that all handles of a replica share, such as indexes. So a function that has only a handle
//! can use them.

use std::{
    any::{Any, TypeId},
    collections::BTreeMap,
    marker::PhantomData,
    sync::Arc,
};

use parking_lot::RwLock;

use super::{Doc, Index, Replica};
use crate::schema::Entity;

/// The shared values, by their types.
#[derive(Default)]
pub(super) struct Values(RwLock<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>);

/// The index whose keys the function `F` returns.
struct IndexOf<F, E, K>(Index<E, K>, PhantomData<fn(F)>);

impl Replica {
    /// Returns the replica's one value of type `T`. The first call creates it; if several run at the same
    /// time, one of their values is kept.
    ///
    /// The value is dropped with the last handle, so it must not contain one.
    pub fn shared<T: Any + Send + Sync>(&self, create: impl FnOnce() -> T) -> Arc<T> {
        let known = self.values.0.read().get(&TypeId::of::<T>()).cloned();
        if let Some(value) = known.and_then(|value| value.downcast().ok()) {
            return value;
        }
        // Without the lock, because `create` may need other values.
        let new = Arc::new(create());
        let mut values = self.values.0.write();
        let kept = values.entry(TypeId::of::<T>()).or_insert_with(|| Arc::clone(&new) as _);
        Arc::clone(kept).downcast().unwrap_or(new)
    }

    /// Like [`Replica::index`], but all calls with the same function return the same index. So `keys`
    /// must be the name of a function, or a closure that captures nothing.
    pub fn shared_index<E, K, I, F>(&self, keys: F) -> Index<E, K>
    where
        E: Entity,
        K: Ord + Clone + Send + Sync + 'static,
        I: IntoIterator<Item = K>,
        F: Fn(&Doc<E>) -> I + Send + Sync + 'static,
    {
        const { assert!(size_of::<F>() == 0, "`keys` must not capture anything") };
        self.shared(|| IndexOf::<F, E, K>(self.index(keys), PhantomData)).0.clone()
    }
}
