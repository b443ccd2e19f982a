//! The files in a backup of a space.

use knot_api::{BackupDirectory, BackupEntry};
use knot_core::{
    agent::files::{Entry, Kind},
    clock::Timestamp,
    model::Space,
    replica::Doc,
};
use knot_server_rules::spaces::backups::{find_readable, open, problem};
use knot_server_state::{access::Caller, app::App, problem::Problem};
use serde::Deserialize;
use utoipa::IntoParams;

/// Maximum number of entries in a response.
const PAGE_SIZE: usize = 1_000;

/// Selects a file or a page of a directory.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct FileQuery {
    /// Names as listings show them, joined by `/`: `home/notes.txt`, `volumes/data`.
    #[serde(default)]
    pub path: String,
    /// For a directory: the number of entries to skip.
    #[serde(default)]
    offset: usize,
}

/// Returns a space, and a page of a directory in one of its backups.
pub async fn directory(
    app: &App,
    caller: &Caller,
    key: &str,
    backup: &str,
    query: &FileQuery,
) -> Result<(Doc<Space>, BackupDirectory), Problem> {
    let path = unescape(&query.path);
    let (space, snapshot) = find_readable(app, caller, key, backup, &path).await?;
    let (reader, _slot) = open(app, caller, &snapshot).await?;
    let all = reader.list(&path).await.map_err(|error| problem(app, &snapshot, &error))?;
    let next = Some(query.offset.saturating_add(PAGE_SIZE)).filter(|next| *next < all.len());
    let entries = all.iter().skip(query.offset).take(PAGE_SIZE).map(show).collect();
    Ok((space, BackupDirectory { backup: snapshot.id, entries, next }))
}

fn show(entry: &Entry) -> BackupEntry {
    let (kind, size, target) = match &entry.kind {
        Kind::Directory => ("directory", None, None),
        Kind::File { size } => ("file", Some(*size), None),
        Kind::Symlink { target } => ("symlink", None, Some(escape(target))),
        Kind::Fifo => ("fifo", None, None),
    };
    let seconds = entry.modified.0;
    let modified = (seconds != 0).then(|| Timestamp(seconds.saturating_mul(1_000)).to_string());
    BackupEntry { name: escape(&entry.path), kind: kind.to_owned(), size, target, modified }
}

fn escape(name: &[u8]) -> String {
    let hex = |byte: &u8| format!("\\x{byte:02x}");
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character == '\\' || character.is_control() {
                true => text.extend(character.to_string().as_bytes().iter().map(hex)),
                false => text.push(character),
            }
        }
        text.extend(chunk.invalid().iter().map(hex));
    }
    text
}

/// Returns the bytes of a path that a listing has shown.
pub fn unescape(path: &str) -> Vec<u8> {
    let mut parts = path.split("\\x");
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        match part.get(..2).and_then(|hex| u8::from_str_radix(hex, 16).ok()) {
            Some(byte) => bytes.extend([byte].into_iter().chain(part.bytes().skip(2))),
            None => bytes.extend("\\x".bytes().chain(part.bytes())),
        }
    }
    bytes
}
