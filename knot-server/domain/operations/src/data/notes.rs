//! Small JSON files next to the database, with what must outlive it.

use std::{fs, io, path::Path};

use knot_core::{clock::Timestamp, file, id::ServerId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::OpenError;

/// The content of a file in the data directory.
pub(super) trait Note: Serialize + DeserializeOwned {
    const FILE: &str;

    /// Reads the file, if it exists.
    fn read(dir: &Path) -> Result<Option<Self>, OpenError> {
        let path = dir.join(Self::FILE);
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).map_err(OpenError::file(&path)),
        }
    }

    fn write(&self, dir: &Path) -> Result<(), OpenError> {
        let path = dir.join(Self::FILE);
        let bytes = serde_json::to_vec_pretty(self).map_err(io::Error::from);
        bytes.and_then(|bytes| file::replace(&path, &bytes)).map_err(OpenError::file(&path))
    }
}

/// Facts about a server's earlier runs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Runs {
    /// The number of the last run. A new database continues above it.
    pub(super) last: u64,
    /// The id under which the server uses MySQL or Redis. It outlives `knot-server recover`.
    pub(super) database_owner: Option<ServerId>,
    pub(super) rebuilds: u64,
    /// When the server last found its database file damaged.
    pub(super) damaged: Option<Timestamp>,
}

impl Note for Runs {
    const FILE: &str = "runs.json";
}

impl Runs {
    pub(super) fn update(dir: &Path, change: impl FnOnce(&mut Self)) -> Result<Self, OpenError> {
        let mut runs = Self::read(dir)?.unwrap_or_default();
        change(&mut runs);
        runs.write(dir).map(|()| runs)
    }
}
