//! A private directory into which a restore or a drill reads the backups.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use knot_backups::cuts::{
    Source,
    read::{Report, read_into},
};
use knot_core::{
    id::ServerId,
    model,
    replica::{Replica, Service},
    store::sqlite::SqliteStore,
};
use uuid::Uuid;

use super::{Error, Progress};
use crate::{
    config::{Config, Flags},
    data::{DATABASE, Lock, make_private},
};

/// A data directory that is deleted on drop.
pub struct Scratch {
    /// The default configuration, with this directory. It names nothing of the real cluster.
    pub config: Config,
    outer: PathBuf,
    _lock: Lock,
}

impl Scratch {
    /// Creates the directory, and deletes what an interrupted attempt has left in it.
    pub fn create(outer: &Path) -> Result<Self, Error> {
        let data = outer.join("data");
        let create = |dir| make_private(dir).map_err(Error::file(dir));
        create(outer)?;
        let lock = Lock::take(outer)?;
        if data.exists() {
            fs::remove_dir_all(&data).map_err(Error::file(&data))?;
        }
        create(&data)?;
        let flags =
            Flags { data: Some(data), name: Some("scratch".to_owned()), ..Flags::default() };
        Ok(Self { config: Config::load(&flags)?, outer: outer.to_owned(), _lock: lock })
    }

    /// Deletes what a killed process has left, unless another one uses the directory.
    pub fn clear(outer: &Path) -> io::Result<()> {
        // A process that has only just created the directory has not locked it yet.
        if !outer.join("data").exists() {
            return Ok(());
        }
        Lock::take(outer).map_or(Ok(()), |_lock| fs::remove_dir_all(outer))
    }

    /// Reads the backups into the database. Returns the report, and what `inspect` finds in the data.
    pub async fn fill<T>(
        &self,
        source: &Source,
        progress: Progress<'_>,
        inspect: impl FnOnce(&Replica) -> T,
    ) -> Result<(Report, T), Error> {
        let store = Box::new(SqliteStore::open(&self.config.data.join(DATABASE))?);
        // Under a server's own id, the replica would publish that server's records as new ones.
        let (service, replica) = Service::start(ServerId(Uuid::nil()), model::schema(), store)?;
        progress("Reading the backups");
        let mut count = |done, total| progress(&format!("Read {done} of {total} objects"));
        let read = read_into(&replica, source, &mut count).await;
        let read = read.map(|report| (report, inspect(&replica)));
        service.stop().await;
        Ok(read?)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.outer) {
            tracing::warn!(%error, dir = %self.outer.display(), "scratch directory not deleted: delete it");
        }
    }
}
