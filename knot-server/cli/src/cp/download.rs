//! Copies from a space to this machine.

use std::fs::{FileTimes, OpenOptions, Permissions};
use std::io::SeekFrom;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use russh_sftp::protocol::FileAttributes;
use tokio::io::AsyncSeekExt;

use super::copy_path::join_path;
use super::sftp::{Files, failed, stamp};
use super::{Copied, FileStamp, copy_remaining};
use crate::failure::Failure;

/// Copies a file or directory to a path, or into it if it is a directory.
pub(super) async fn copy(
    files: &Files,
    from: &str,
    to: &Path,
    recursive: bool,
    copied: &mut Copied,
) -> Result<(), Failure> {
    let attributes = files.session.metadata(from).await.map_err(|error| failed(from, &error))?;
    // The name is the one that the user typed. The space could choose any name for a link's target.
    let to = match Path::new(from).file_name() {
        _ if !to.is_dir() => to.to_owned(),
        Some(name) => to.join(name),
        None if to.as_os_str().as_encoded_bytes().ends_with(b"/.") => to.to_owned(),
        None => {
            return Err(Failure::usage(format!(
                "`{from}` gives the copy no name: name a new directory as the target, or write \
                 {} to copy into the existing one",
                to.join(".").display()
            )));
        }
    };
    if !attributes.is_dir() {
        return copy_file(files, from, &attributes, &to, copied).await;
    }
    if !recursive {
        return Err(Failure::usage(format!("{from} is a directory: add -r to copy it")));
    }
    let mut pending = vec![(from.to_owned(), attributes, to)];
    let mut copied_dirs = Vec::new();
    while let Some((from, attributes, to)) = pending.pop() {
        if !to.is_dir() {
            std::fs::create_dir(&to).map_err(|error| local(&to, &error))?;
        }
        let entries = files.session.read_dir(&from).await;
        for entry in entries.map_err(|error| failed(&from, &error))? {
            let (name, inner) = (entry.file_name(), entry.metadata());
            // Do not trust names from a space: they could point outside the target.
            if !is_name(&name) {
                copied.skip(&name);
                continue;
            }
            let (path, target) = (join_path(&from, &name), to.join(&name));
            if inner.is_dir() {
                pending.push((path, inner, target));
            } else if inner.is_regular() {
                copy_file(files, &path, &inner, &target, copied).await?;
            } else {
                copied.skip(&path);
            }
        }
        copied_dirs.push((to, attributes));
    }
    for (path, attributes) in copied_dirs.iter().rev() {
        let directory = std::fs::File::open(path).map_err(|error| local(path, &error))?;
        set_attributes(&directory, attributes).map_err(|error| local(path, &error))?;
    }
    Ok(())
}

async fn copy_file(
    files: &Files,
    from: &str,
    attributes: &FileAttributes,
    to: &Path,
    copied: &mut Copied,
) -> Result<(), Failure> {
    let source = stamp(attributes);
    if local_stamp(to).is_some_and(|existing| existing == source) {
        copied.unchanged += 1;
        return Ok(());
    }
    let name = to.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let part: PathBuf = to.with_file_name(source.part_name(&name));
    let offset = local_stamp(&part).map(|part| part.size).filter(|size| *size <= source.size);
    let offset = offset.unwrap_or_default();
    copied.resumed += u64::from(offset > 0);
    let opened =
        OpenOptions::new().write(true).create(true).truncate(offset == 0).mode(0o600).open(&part);
    let opened = opened.map_err(|error| local(&part, &error))?;
    let mut target = tokio::fs::File::from_std(opened);
    let mut remote = files.session.open(from).await.map_err(|error| failed(from, &error))?;
    if offset > 0 {
        target.seek(SeekFrom::Start(offset)).await.map_err(|error| local(&part, &error))?;
        remote.seek(SeekFrom::Start(offset)).await.map_err(|error| local(&part, &error))?;
    }
    copy_remaining(remote, &mut target, (from, offset, source), copied).await?;
    let now = files.session.metadata(from).await.map_err(|error| failed(from, &error))?;
    if stamp(&now) != source {
        let message = format!("{from} changed while it was copied; repeat the command");
        return Err(Failure::operation(message));
    }
    let target = target.into_std().await;
    set_attributes(&target, attributes)
        .and_then(|()| std::fs::rename(&part, to))
        .map_err(|error| local(to, &error))?;
    copied.files += 1;
    Ok(())
}

/// Returns length and modification time of a local file; `None` if there is none.
fn local_stamp(path: &Path) -> Option<FileStamp> {
    let attributes = std::fs::metadata(path).ok().filter(|attributes| attributes.is_file())?;
    let modified = attributes.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs();
    Some(FileStamp { size: attributes.len(), modified: u32::try_from(modified).ok()? })
}

/// Gives a file or directory the permissions and times of its source, without the set-user-ID and
/// set-group-ID bits: a file from a space must not run as another user.
fn set_attributes(file: &std::fs::File, attributes: &FileAttributes) -> std::io::Result<()> {
    if let Some(mode) = attributes.permissions {
        file.set_permissions(Permissions::from_mode(mode & 0o777))?;
    }
    let time = |seconds: u32| UNIX_EPOCH + Duration::from_secs(seconds.into());
    let mut times = FileTimes::new();
    if let Some(accessed) = attributes.atime {
        times = times.set_accessed(time(accessed));
    }
    if let Some(modified) = attributes.mtime {
        times = times.set_modified(time(modified));
    }
    file.set_times(times)
}

/// Whether a name is a plain file name, and so cannot leave its directory.
fn is_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(['/', '\0'])
}

fn local(path: &Path, error: &std::io::Error) -> Failure {
    Failure::local(format!("cannot access {}: {error}", path.display()))
}
