//! An observer's SQLite database: one row for each item, and one for its ticket and the members.
//!
//! A large document is followed by its patches, until they would be larger than the document.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error as StdError,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Row, params, types::Value};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest as _, Sha256};

use super::status::Error;
use crate::{
    id::{Kind, ServerId},
    net::ObserverTicket,
    record::Record,
    store::sqlite::{Rewrite, error_code, run_statements},
    sync::observing::{Item, Key, Members, Patch, Patches, Rules},
    wire,
};

const FILE_NAME: &str = "observer.db";

const SETUP: &str = "
    PRAGMA locking_mode = EXCLUSIVE;
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    PRAGMA fullfsync = ON;
    PRAGMA cache_size = -512;
    PRAGMA secure_delete = ON;
    PRAGMA temp_store = MEMORY;
    BEGIN EXCLUSIVE;
    CREATE TABLE IF NOT EXISTS items (key BLOB PRIMARY KEY, body BLOB NOT NULL, sum BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS state (row INTEGER PRIMARY KEY, body BLOB NOT NULL, sum BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS patches (
        key BLOB, total INTEGER, body BLOB NOT NULL, sum BLOB NOT NULL, PRIMARY KEY (key, total)
    ) WITHOUT ROWID;
    COMMIT;
    PRAGMA wal_checkpoint(TRUNCATE);
";

/// Patches end with the row that they follow.
const TRIGGERS: &str = "
    CREATE TRIGGER IF NOT EXISTS item_written AFTER INSERT ON items
        BEGIN DELETE FROM patches WHERE key = new.key; END;
    CREATE TRIGGER IF NOT EXISTS item_removed AFTER DELETE ON items
        BEGIN DELETE FROM patches WHERE key = old.key; END;
";

/// Adds a row of patches if the document has at least `?4` bytes, and is larger than all its patches.
const APPEND: &str = "
    INSERT INTO patches (key, total, body, sum)
    SELECT key, earlier + length(?2), ?2, ?3
    FROM items, (SELECT coalesce(max(total), 0) AS earlier FROM patches WHERE key = ?1)
    WHERE key = ?1 AND length(body) >= max(?4, earlier + length(?2))
";

/// The size in bytes below which a document is always written whole, because that costs no more than a patch.
const MIN_PATCHED_LEN: u32 = 16 << 10;

type Failure = Box<dyn StdError + Send + Sync>;

/// An observer's stored state, apart from its items.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) ticket: ObserverTicket,
    /// Whether no member has accepted this ticket yet. Until then, the observer accepts any server
    /// whose certificate the ticket's CA has signed.
    pub(super) is_new_ticket: bool,
    pub(super) members: Members,
    /// The kinds that the observer has received completely, with the rules that merged their views.
    pub(super) complete: BTreeMap<Kind, Rules>,
    /// The members that have sent the items: the last one that lacked none of them, and all since.
    #[serde(default)]
    pub(super) sources: BTreeSet<ServerId>,
}

#[derive(Debug)]
pub(super) struct Database {
    path: PathBuf,
    connection: Connection,
    rewrite: Rewrite,
}

impl Drop for Database {
    fn drop(&mut self) {
        self.rewrite.run(&self.connection, true);
    }
}

impl Database {
    /// Returns whether a directory contains an observer's database.
    pub(super) fn exists(directory: &Path) -> bool {
        directory.join(FILE_NAME).exists()
    }

    /// Opens or creates the database in a directory, and locks it.
    pub(super) fn open(directory: &Path) -> Result<Self, Error> {
        let path = directory.join(FILE_NAME);
        let connect = || -> Result<Self, Failure> {
            if !path.exists() {
                fs::create_dir_all(directory)?;
                let mut options = File::options();
                // It contains the ticket. SQLite gives its log the same mode.
                #[cfg(unix)]
                std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
                options.append(true).create(true).open(&path)?;
            }
            let connection = Connection::open(&path)?;
            connection.busy_timeout(Duration::ZERO)?;
            run_statements(&connection, SETUP)?;
            connection.execute_batch(TRIGGERS)?;
            Ok(Self { path: path.clone(), rewrite: Rewrite::read(&connection)?, connection })
        };
        match connect() {
            Ok(database) => Ok(database),
            Err(source) => match source.downcast_ref().and_then(error_code) {
                Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => {
                    Err(Error::InUse(directory.to_owned()))
                }
                _ => Err(Error::Database { path, source }),
            },
        }
    }

    /// Returns the stored state, if there is one.
    pub(super) fn state(&self) -> Result<Option<State>, Error> {
        let row =
            self.connection.query_row("SELECT body, sum FROM state", [], |row| Ok(decode(row)));
        let row = row.optional().map_err(|error| self.failed(error.into()))?;
        row.map(|state| state.ok_or_else(|| self.failed("wrong checksum".into()))).transpose()
    }

    /// Passes on each intact item. Returns whether all items are intact.
    pub(super) fn items(&self, mut each: impl FnMut(Item)) -> Result<bool, Error> {
        let mut read = || -> Result<bool, Failure> {
            let mut query = self.connection.prepare("SELECT rowid, key, body, sum FROM items")?;
            let (mut rows, mut damaged) = (query.query([])?, Vec::new());
            while let Some(row) = rows.next()? {
                match self.patched(row)? {
                    Some(item) => each(item),
                    None => damaged.push(row.get::<_, i64>(0)?),
                }
            }
            for row in &damaged {
                self.connection.execute("DELETE FROM items WHERE rowid = ?1", [row])?;
            }
            Ok(damaged.is_empty())
        };
        read().map_err(|source| self.failed(source))
    }

    /// Returns the item of a row after its patches; `None` if the row or one of the patches is damaged.
    fn patched(&self, row: &Row<'_>) -> Result<Option<Item>, Failure> {
        let Some(mut item) = decode(row) else { return Ok(None) };
        let Item::Document { heads, view, .. } = &mut item else { return Ok(Some(item)) };
        let select = "SELECT body, sum FROM patches WHERE key = ?1 ORDER BY total";
        let mut query = self.connection.prepare_cached(select)?;
        let mut rows = query.query([row.get::<_, Value>("key")?])?;
        while let Some(row) = rows.next()? {
            let Some(patches) = decode::<Vec<Patch>>(row) else { return Ok(None) };
            for patch in patches {
                if patch.base != *heads {
                    return Ok(None);
                }
                patch.apply(Arc::make_mut(view));
                *heads = patch.heads;
            }
        }
        Ok(Some(item))
    }

    /// Writes and removes items, and replaces the state, in one durable commit.
    pub(super) fn commit(
        &mut self,
        (items, patches): (&[Item], &Patches),
        forgotten: &[Key],
        state: Option<&State>,
    ) -> Result<(), Error> {
        let mut write = || -> Result<(), Failure> {
            let tx = self.connection.transaction()?;
            for item in items {
                let key = wire::encode(&item.key())?;
                if let Some(body) = patches.get(&item.key()).map(wire::encode).transpose()? {
                    let values = params![key, body, checksum(&body), MIN_PATCHED_LEN];
                    if tx.prepare_cached(APPEND)?.execute(values)? > 0 {
                        continue;
                    }
                }
                let body = wire::encode(item)?;
                tx.prepare_cached("REPLACE INTO items (key, body, sum) VALUES (?1, ?2, ?3)")?
                    .execute(params![key, body, checksum(&body)])?;
            }
            for key in forgotten {
                tx.prepare_cached("DELETE FROM items WHERE key = ?1")?
                    .execute([wire::encode(key)?])?;
            }
            if let Some(body) = state.map(wire::encode).transpose()? {
                let replace = "REPLACE INTO state (row, body, sum) VALUES (1, ?1, ?2)";
                tx.execute(replace, params![body, checksum(&body)])?;
            }
            // An observer cannot tell an erasure from a deletion.
            let removes = |item: &Item| {
                matches!(item, Item::Deleted(_) | Item::Record(Record { value: None, .. }))
            };
            let erases = !forgotten.is_empty() || items.iter().any(removes);
            if erases {
                self.rewrite.request(&tx)?;
            }
            tx.commit()?;
            self.rewrite.run(&self.connection, false);
            if erases {
                // The log still has the content.
                run_statements(&self.connection, "PRAGMA wal_checkpoint(TRUNCATE)")?;
            }
            Ok(())
        };
        write().map_err(|source| self.failed(source))
    }

    fn failed(&self, source: Failure) -> Error {
        Error::Database { path: self.path.clone(), source }
    }
}

/// Decodes the body of a row. Returns `None` if the row is damaged.
fn decode<T: DeserializeOwned>(row: &Row<'_>) -> Option<T> {
    let (body, sum): (Vec<u8>, Vec<u8>) = (row.get("body").ok()?, row.get("sum").ok()?);
    (checksum(&body) == sum).then(|| wire::decode(&body).ok())?
}

fn checksum(body: &[u8]) -> Vec<u8> {
    Sha256::digest(body).into_iter().take(8).collect()
}
