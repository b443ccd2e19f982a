//! Lets one process at a time use a data directory, whichever database it has.

use std::{
    fs::{File, TryLockError},
    path::Path,
};

use knot_core::store;

use super::OpenError;

/// The lock on a data directory. It is released on drop, and when the process ends.
#[derive(Debug)]
pub struct Lock(File);

impl Lock {
    /// Locks a directory, without waiting.
    ///
    /// # Errors
    /// Another process has the lock, or the directory cannot be opened.
    pub fn take(dir: &Path) -> Result<Self, OpenError> {
        let file = File::open(dir).map_err(OpenError::file(dir))?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => {
                Err(store::Error::InUse(format!("of {}", dir.display())).into())
            }
            Err(TryLockError::Error(error)) => Err(OpenError::file(dir)(error)),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child that is being started shares the file.
        self.0.unlock().ok();
    }
}
