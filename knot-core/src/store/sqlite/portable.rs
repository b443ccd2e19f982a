//! Replaces the functions of rusqlite that not all of its accepted versions have, or that differ between them.

use rusqlite::{Connection, ErrorCode};

pub(crate) fn error_code(error: &rusqlite::Error) -> Option<ErrorCode> {
    match error {
        rusqlite::Error::SqliteFailure(failure, _) => Some(failure.code),
        _ => None,
    }
}

pub(super) fn has_table(connection: &Connection, name: &str) -> rusqlite::Result<bool> {
    connection
        .prepare("SELECT 1 FROM sqlite_schema WHERE type = 'table' AND name = ?1")?
        .exists([name])
}

/// Runs statements, and ignores their rows. Each `;` ends a statement.
///
/// Many pragmas return a row. Before rusqlite 0.35, `execute_batch` refuses those if any crate of the program enables the
/// feature `extra_check`, as `bundled-full` does.
pub(crate) fn run_statements(connection: &Connection, statements: &str) -> rusqlite::Result<()> {
    for statement in statements.split(';').map(str::trim).filter(|one| !one.is_empty()) {
        connection.prepare(statement)?.query([])?.next()?;
    }
    Ok(())
}
