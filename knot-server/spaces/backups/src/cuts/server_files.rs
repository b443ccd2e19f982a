//! The files that make a machine a particular server: its identity and its configuration.

use std::{collections::BTreeMap, path::PathBuf};

use bytes::Bytes;
use knot_core::id::ServerId;
use serde::{Deserialize, Serialize};

use super::{Error, Source, Target, void};

/// The files of one server. They contain its private keys.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerFiles {
    /// The content of `identity`.
    pub identity: Bytes,
    /// The complete configuration, as TOML.
    pub config: String,
    /// The files that the configuration names, by their paths there.
    pub named: BTreeMap<String, Bytes>,
    /// Other files, by their paths within the data directory.
    pub state: BTreeMap<PathBuf, Bytes>,
}

/// A server's files, and the object that it has written them to.
pub struct StoredFiles {
    files: ServerFiles,
    pub(super) name: String,
    packed: Bytes,
}

impl StoredFiles {
    /// Returns whether these are still the server's files, and the object is intact. No drill with
    /// the servers' key could find that out.
    ///
    /// # Errors
    /// The store fails.
    pub async fn is_current(&self, target: &Target, files: &ServerFiles) -> Result<bool, Error> {
        match target.bucket.read(&self.name, self.packed.len() as u64).await.map_err(Error::from) {
            Err(error) if error.is_of_one_object() => Ok(false),
            stored => Ok(stored? == self.packed && *files == self.files),
        }
    }
}

impl ServerFiles {
    /// Stores the files as the server's newest ones.
    ///
    /// # Errors
    /// The store fails.
    pub async fn write(self, target: &Target, server: ServerId) -> Result<StoredFiles, Error> {
        let source = void::hide(target.source()).await?;
        let newest = versions(&source, server).await?.pop();
        let next = newest.map_or(0, |(number, _)| number.saturating_add(1));
        // A void name stays void, even if the store no longer has its object.
        let mut names = (next..=u64::MAX).map(|number| format!("server/{server}/{number}.age"));
        let name = names.find(|name| !source.bucket.hides(name));
        let name = name.ok_or_else(|| Error::Damaged(format!("server/{server}")))?;
        let packed = target.pack(&name, self.clone()).await?;
        target.bucket.create(&name, packed.clone()).await?;
        Ok(StoredFiles { files: self, name, packed })
    }

    /// Returns the newest files of a server that can be read.
    ///
    /// # Errors
    /// The store fails.
    pub async fn read(source: &Source, server: ServerId) -> Result<Option<Self>, Error> {
        for (_, name) in versions(source, server).await?.into_iter().rev() {
            if let Some(files) = source.read_valid(name).await? {
                return Ok(Some(files));
            }
        }
        Ok(None)
    }

    /// Returns whether the store has any files of a server.
    ///
    /// # Errors
    /// The store fails.
    pub async fn exist(source: &Source, server: ServerId) -> Result<bool, Error> {
        Ok(!versions(source, server).await?.is_empty())
    }
}

/// Returns the numbers and names of a server's objects, oldest first.
async fn versions(source: &Source, server: ServerId) -> Result<Vec<(u64, String)>, Error> {
    let mut objects = source.bucket.list(&format!("server/{server}")).await?;
    objects.retain(|object| !source.is_voided(object));
    let number = |name: &str| name.rsplit_once('/')?.1.strip_suffix(".age")?.parse().ok();
    let numbered = objects.into_iter().filter_map(|one| Some((number(&one.name)?, one.name)));
    let mut versions: Vec<_> = numbered.collect();
    versions.sort();
    Ok(versions)
}
