//! Operations on the disk of an engine, for the files that no agent sees.

use futures_util::future::BoxFuture;
use uuid::Uuid;

use super::{Error, HomeDirectory};

/// Measures what an engine stores, and removes archived home directories. Sizes are in bytes, as `du` counts them.
/// A measurement keeps nothing from being used or removed.
pub trait Disk: Send + Sync {
    /// Returns how full the disk is; `None` if that is unknown, or if it is the disk of the data directory.
    ///
    /// # Errors
    /// The engine fails.
    fn capacity(&self) -> BoxFuture<'_, Result<Option<Capacity>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns the size of a volume, or of a system without its base image; 0 if it does not exist.
    ///
    /// # Errors
    /// The engine fails.
    fn size_of_volume(&self, volume: Uuid) -> BoxFuture<'_, Result<u64, Error>>;

    /// Returns whether a system has layers that release 0.2.0 has committed. They keep replaced and deleted files.
    ///
    /// # Errors
    /// The engine fails.
    fn has_layers(&self, _system: Uuid) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async { Ok(false) })
    }

    /// Returns all home directories, each with the id of its space.
    ///
    /// # Errors
    /// The directories cannot be listed.
    fn all_homes(&self) -> BoxFuture<'_, Result<Vec<(Uuid, HomeDirectory)>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns the size of a home directory; 0 if it does not exist.
    ///
    /// # Errors
    /// The measurement was interrupted.
    fn size_of_home(&self, _home: HomeDirectory) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(async { Ok(0) })
    }

    /// Gives the home directory of a deleted space to the undeleted one, unless that has its own. Does nothing if the
    /// directory does not exist.
    ///
    /// # Errors
    /// The directory cannot be renamed.
    fn pass_home(&self, _from: Uuid, _to: Uuid) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Removes the archived home directory with this name, if it exists.
    ///
    /// # Errors
    /// A file cannot be removed.
    fn remove_archived_home(&self, _name: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }
}

/// The used and the free part of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Capacity {
    /// The bytes in use.
    pub used: u64,
    /// The bytes that ordinary users can still fill.
    pub free: u64,
}

impl Capacity {
    /// Creates a capacity from numbers of bytes.
    pub fn new(used: u64, free: u64) -> Self {
        Self { used, free }
    }
}
