//! A small file in the data directory, from which the next run learns whether the database has lost
//! commits. Each database has its own file.
//!
//! The server notes its last commit there every second, and when it stops.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use knot_core::wire;
use serde::{Deserialize, Serialize};

use crate::{database::Database, rows::checksum, session::Stamp, url::StoreUrl};

const EXTENSION: &str = "note";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Note {
    /// The identity of the database server.
    identity: String,
    process: u64,
    head: Stamp,
    /// Whether the process acknowledged no commit after `head`.
    is_final: bool,
}

impl Note {
    fn read(path: &Path) -> Option<Self> {
        wire::decode(&fs::read(path).ok()?).ok()
    }

    /// Returns whether the database has every commit that the note's process acknowledged.
    fn vouches_for(&self, database: &Database) -> bool {
        let head = database.head();
        let is_ahead = head.process == self.process && head.number > self.head.number;
        // After a crash the note is behind, and only the same database server must have the rest.
        (head == self.head || is_ahead) && (self.is_final || self.identity == database.identity())
    }
}

/// The file with the note about one database.
#[derive(Debug)]
pub(crate) struct NoteFile {
    dir: PathBuf,
    path: PathBuf,
    written: Option<Note>,
}

impl NoteFile {
    pub(crate) fn new(dir: &Path, url: &StoreUrl) -> Self {
        let name = format!("store-{:016x}.{EXTENSION}", checksum(&[url.location().as_bytes()]));
        Self { dir: dir.to_owned(), path: dir.join(name), written: None }
    }

    /// Returns whether the database may lack commits that an earlier run acknowledged.
    pub(crate) fn may_be_stale(&self, database: &Database) -> bool {
        // A new URL may name a known database, for example with one more host.
        let paths = if self.path.exists() { vec![self.path.clone()] } else { self.all_paths() };
        if paths.is_empty() {
            return database.head() != Stamp::default();
        }
        !paths.iter().filter_map(|path| Note::read(path)).any(|note| note.vouches_for(database))
    }

    fn all_paths(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let paths = entries.map(|entry| entry.path());
        paths.filter(|path| path.extension().is_some_and(|found| found == EXTENSION)).collect()
    }

    /// Replaces the note of the previous run. This must succeed before the first commit.
    pub(crate) fn begin(&mut self, database: &Database) -> Result<(), String> {
        if self.written.is_some() {
            return Ok(());
        }
        self.write(database, false)
            .map_err(|error| format!("cannot write {}: {error}", self.path.display()))
    }

    /// Updates the note of this run, if it has one. A note that is behind is still true, so a
    /// failure is only logged.
    pub(crate) fn update(&mut self, database: &Database, is_final: bool) {
        if self.written.is_some()
            && let Err(error) = self.write(database, is_final)
        {
            tracing::debug!(path = %self.path.display(), %error, "cannot update the note");
        }
    }

    fn write(&mut self, database: &Database, is_final: bool) -> io::Result<()> {
        let identity = database.identity().to_owned();
        let note = Note { identity, process: database.process(), head: database.head(), is_final };
        if self.written.as_ref() == Some(&note) {
            return Ok(());
        }
        let temporary = self.path.with_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&wire::encode(&note).map_err(io::Error::other)?)?;
        file.sync_all()?;
        fs::rename(&temporary, &self.path)?;
        File::open(&self.dir)?.sync_all()?;
        self.written = Some(note);
        Ok(())
    }
}
