//! Live entries: typed values that no node stores, and that end with their node or their guard.
//!
//! Each member owns the entries that it sets, and sends them to the members that it is linked to. These pass them on
//! to their observers. A lost message is repaired. If a link ends, both members drop each other's entries after their
//! [grace period](LiveValue::GRACE), until it returns. So an entry is not a lock: several members can use one key, and
//! readers see an entry of each.
//!
//! The [tutorial](crate::tutorial#live-entries) has an example.
//!
//! Readers may skip values, but always get the last one, and keys arrive in any order. A member
//! that has just started may lack some entries. Give members that you add to the type
//! `#[serde(default)]`. A version leaves out the entries that it cannot read, and counts them in
//! `unreadable`. A guard's `update` after `remove` sets the entry again.

mod entries;
mod updates;
mod value;

use std::{fmt, marker::PhantomData, ops::Deref};

pub use entries::LiveEntries;
pub use updates::{LiveUpdate, LiveUpdates};
#[cfg(feature = "net")]
pub(crate) use value::kind;
pub use value::{LiveEntry, LiveValue};
pub(crate) use value::{encode, subject};

use crate::replica::{EditError, LiveWriter, Replica};

/// The live entries of a type on a member. It also has the methods of [`LiveEntries`].
#[derive(Debug)]
pub struct Live<T>(LiveEntries<T>);

impl Replica {
    /// Returns the [live entries](crate::live) of a type.
    pub fn live<T: LiveValue>(&self) -> Live<T> {
        Live(LiveEntries::new(self.clone()))
    }
}

impl<T: LiveValue> Live<T> {
    /// Sets this node's entry with a key, until the guard is dropped. This node shows it at once.
    ///
    /// If several guards have one key, only the one that has written last ends the entry.
    ///
    /// # Errors
    /// The value cannot be encoded, or takes more than 64 KiB with its key. Or the node has stopped or was removed.
    pub fn set(&self, key: impl Into<String>, value: &T) -> Result<LiveGuard<T>, EditError> {
        let writer = self.0.replica.live_writer();
        let mut guard = LiveGuard { writer, key: key.into(), write: None, value: PhantomData };
        guard.update(value)?;
        Ok(guard)
    }

    /// Ends this node's entry with a key, if there is one.
    pub fn remove(&self, key: &str) {
        self.0.replica.live_writer().end(subject::<T>(key), None);
    }
}

impl<T> Clone for Live<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Deref for Live<T> {
    type Target = LiveEntries<T>;

    fn deref(&self) -> &LiveEntries<T> {
        &self.0
    }
}

/// Ends a live entry when it is dropped. It does not keep its node running.
#[must_use = "the entry ends when its guard is dropped: store the guard, or call `keep`"]
pub struct LiveGuard<T: LiveValue> {
    writer: LiveWriter,
    key: String,
    /// The number of this guard's last write.
    write: Option<u64>,
    value: PhantomData<fn(T)>,
}

impl<T: LiveValue> LiveGuard<T> {
    /// Sets the entry again.
    ///
    /// # Errors
    /// The same as for [`Live::set`]. The entry is then unchanged.
    pub fn update(&mut self, value: &T) -> Result<(), EditError> {
        self.write = Some(self.writer.set(subject::<T>(&self.key), encode(&self.key, value)?)?);
        Ok(())
    }

    /// Lets the entry stay until its node stops, or until [`Live::remove`] ends it.
    pub fn keep(mut self) {
        self.write = None;
    }
}

impl<T: LiveValue> Drop for LiveGuard<T> {
    fn drop(&mut self) {
        if self.write.is_some() {
            self.writer.end(subject::<T>(&self.key), self.write);
        }
    }
}

impl<T: LiveValue> fmt::Debug for LiveGuard<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LiveGuard").field("key", &self.key).finish_non_exhaustive()
    }
}
