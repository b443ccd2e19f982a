//! Migrates a database of an earlier release, through a chain of steps.
//!
//! A step reads one format, and writes a new file in a later one. That file replaces the database
//! only when it is complete. So a kill at any moment leaves a whole database in one of the two formats.

mod format_2;

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use rusqlite::{Connection, OptionalExtension as _};

use super::{connect, format_of, wal, write::Failure};
use crate::{file, id::ChangeHash, schema::Schema, store::Error};

/// The migration from one format to a later one.
struct Step {
    from: i64,
    /// Fills the empty file at the path.
    run: fn(&Connection, &Path, &Schema) -> Result<(), Failure>,
}

/// A step for each format that a release has written, except the current one.
const STEPS: [Step; 1] = [Step { from: 2, run: format_2::migrate }];

/// The table with the old and the new hash of each change that a step has rewritten.
const SUCCESSORS: &str =
    "CREATE TABLE successors (old BLOB PRIMARY KEY, new BLOB NOT NULL) WITHOUT ROWID";

/// Returns whether a step starts from this format.
pub(super) fn is_possible(format: i64) -> bool {
    STEPS.iter().any(|step| step.from == format)
}

/// Runs all steps that are due, and replaces `connection` by one to the migrated database. Keeps a
/// copy of the database from before each step next to it.
pub(super) fn run(connection: &mut Connection, path: &Path, schema: &Schema) -> Result<(), Error> {
    for step in &STEPS {
        if format_of(connection)? == step.from {
            // Not `Damaged`, whatever the cause: salvaging reads only the current format.
            let what = "migrating it, which has lost nothing; remove the cause, and start again";
            step.replace(connection, path, schema)
                .map_err(|source| Error::Failed { what, source })?;
            *connection = connect(path)?;
        }
    }
    Ok(())
}

impl Step {
    fn replace(&self, old: &Connection, path: &Path, schema: &Schema) -> Result<(), Failure> {
        let path = &path.canonicalize()?;
        let copy = with_suffix(path, &format!(".format-{}", self.from));
        tracing::info!(format = self.from, copy = %copy.display(), "migrating the database");
        let new = Scratch(with_suffix(path, ".migrating"));
        new.create_like(path)?;
        let name = new.0.to_str().ok_or("the path of the database is not valid UTF-8")?;
        old.execute("VACUUM INTO ?1", [name])?;
        new.move_to(&copy)?;

        new.create_like(path)?;
        (self.run)(old, &new.0, schema)?;
        // Removes the old log, which SQLite would otherwise apply to the new file.
        old.query_row("PRAGMA journal_mode = DELETE", [], |_| Ok(()))?;
        file::remove(&wal::path_of(path))?;
        new.move_to(path)?;
        tracing::info!("database migrated: delete the copy when you no longer need to go back");
        Ok(())
    }
}

/// Returns the hash that a migration has given to a change.
pub(super) fn successor(connection: &Connection, change: ChangeHash) -> Option<ChangeHash> {
    // Most databases were never migrated, and lack the table.
    let mut query = connection.prepare_cached("SELECT new FROM successors WHERE old = ?1").ok()?;
    query.query_row([change.0], |row| row.get(0)).optional().ok()?.map(ChangeHash)
}

/// A database that is being written. It is removed on drop, since it may have filled the disk.
struct Scratch(PathBuf);

impl Scratch {
    /// Creates an empty file with the mode of another one, in place of what a killed migration has left.
    fn create_like(&self, other: &Path) -> io::Result<()> {
        self.remove()?;
        let file = file::private().write(true).create_new(true).open(&self.0)?;
        file.set_permissions(fs::metadata(other)?.permissions())
    }

    fn move_to(&self, path: &Path) -> io::Result<()> {
        File::open(&self.0)?.sync_all()?;
        file::rename(&self.0, path)
    }

    fn remove(&self) -> io::Result<()> {
        ["", "-wal", "-journal"].iter().try_for_each(|end| file::remove(&with_suffix(&self.0, end)))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.remove().ok();
    }
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
