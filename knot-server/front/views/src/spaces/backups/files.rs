//! The files in a backup of a space.

use futures_util::TryStreamExt as _;
use knot_api::{BackupDirectory, BackupEntry, BackupVersion};
use knot_backups::volumes::{Reader, catalogue};
use knot_core::{
    agent::files::{Entry, Kind},
    clock::Timestamp,
    model::SnapshotRef,
};
use knot_server_rules::spaces::backups::{
    Readable,
    put_back::{MAX_COMPARED, read_today},
    refusal,
};
use knot_server_state::{access::Caller, app::App, problem::Problem};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::line_diff::diff;

/// Maximum number of entries in a response.
const PAGE_SIZE: usize = 1_000;

/// Selects a file or a page of a directory.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct FileQuery {
    /// A path of the space, such as `src/main.rs` or `/etc/motd`, or one of the backup, such as `volumes/data`. Names are
    /// escaped as listings show them.
    #[serde(default)]
    pub path: String,
    /// For a directory: the number of entries to skip.
    #[serde(default)]
    pub offset: usize,
}

/// Returns a page of a directory in a backup.
pub async fn directory(
    app: &App,
    found: &Readable,
    reader: &Reader,
    offset: usize,
) -> Result<BackupDirectory, Problem> {
    let all = reader.list(&found.path).await.map_err(|error| found.problem(app, &error))?;
    let next = Some(offset.saturating_add(PAGE_SIZE)).filter(|next| *next < all.len());
    let entries = all.iter().skip(offset).take(PAGE_SIZE).map(show).collect();
    Ok(BackupDirectory { backup: found.id.clone(), entries, next })
}

/// Returns the versions of a path in the backups that the caller can open: in `all`, or else up to the found one.
/// The request must have a slot, and may have `opened` that backup.
pub async fn versions(
    app: &App,
    caller: &Caller,
    found: &Readable,
    all: bool,
    opened: Option<Reader>,
) -> Result<Vec<BackupVersion>, Problem> {
    let Readable { space, snapshot, path, .. } = found;
    let listed = catalogue::of_space(&app.replica, space.id()).into_iter();
    let listed = listed.skip_while(|one| !all && one.reference != snapshot.reference);
    let usable = Vec::from_iter(listed.filter(|one| refusal(app, caller, space, one).is_none()));
    let references = usable.iter().map(|one| one.reference.clone()).collect();
    let versions = app.backups.versions(references, path, opened).await;
    found.confirm(app, caller).await?;
    let versions = versions.map_err(|error| found.problem(app, &error))?.into_iter();
    let version = |(reference, entry): (SnapshotRef, Entry)| {
        let time = usable.iter().find(|one| one.reference == reference)?.time.to_string();
        Some(BackupVersion { backup: reference.id, time, entry: show(&entry) })
    };
    Ok(versions.filter_map(version).collect())
}

/// Returns the unified diff from today's version of a file to that of a backup, or why there is none.
pub async fn changes(app: &App, found: &Readable, reader: Reader) -> Result<String, String> {
    let failed = |error| found.problem(app, &error).detail;
    let (size, content) = reader.file(&found.path).await.map_err(failed)?;
    if size > MAX_COMPARED as u64 {
        return Err("the file is too large".to_owned());
    }
    let text = |bytes| {
        let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
        text.ok_or("the file is not a text in UTF-8")
    };
    let earlier = text(content.try_collect::<Vec<_>>().await.map_err(failed)?.concat())?;
    let today = text(read_today(app, found).await?)?;
    let changes = diff(&today, &earlier);
    if changes.is_empty() && today != earlier {
        return Err("only the ends of its lines differ".to_owned());
    }
    Ok(changes)
}

/// Returns an entry in the API's form.
pub fn show(entry: &Entry) -> BackupEntry {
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

/// Returns a path as listings show it.
pub fn escape(name: &[u8]) -> String {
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
