//! `knot rm`: deletes files in a space, also in one that cannot start.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use clap::Args;
use knot_api::counted;
use knot_protocol::sftp::{FileKind, MAX_PATH};
use serde_json::json;

use super::copy_path::{CopyPath, RemotePath};
use super::error::Error;
use super::files::Files;
use super::stream::{self, Reach};
use crate::byte_stream::ByteStream;
use crate::context::Context;
use crate::failure::Failure;
use crate::lasting::Lasting;
use crate::termination;

/// Maximum number of entries that one command deletes. A space could list new ones forever.
const MAX_ENTRIES: u64 = 10_000_000;
/// Maximum number of names that are taken from a directory at a time.
const MAX_BATCH: usize = 100;
/// Maximum number of names that wait, which is enough for 256 levels of directories.
const MAX_PENDING: usize = 256 * (MAX_BATCH + 1);
/// How many responses may have only `.` or `..`.
const MAX_EMPTY_BATCHES: usize = 2;

#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// SPACE:PATH; the path is relative to the home directory unless it begins with /
    path: OsString,
    /// Delete a directory and its content
    #[arg(long, short)]
    recursive: bool,
}

/// Deletes an entry. It follows no link, and stops at the first failure.
pub(crate) async fn run(context: &Context, Rm { path, recursive }: Rm) -> Result<(), Failure> {
    let CopyPath::Remote { space, path } = CopyPath::parse(&path) else {
        return Err(Failure::usage(
            "the path names no space: write SPACE:PATH to delete a file, or use `knot space delete` \
             to delete a space",
        ));
    };
    let mut path = path.bytes();
    while path.ends_with(b"/") {
        path.truncate(path.len() - 1);
    }
    if !path.rsplit(|byte| *byte == b'/').next().is_some_and(is_name) {
        return Err(Failure::usage("the path ends in no name: name the entry to delete"));
    }
    let lasting = Lasting::new(&context.client()?)?;
    let work = async {
        let (stream, connection) = stream::open(&lasting, &space, Reach::AlsoStopped).await?;
        let result = delete(stream, RemotePath::new(path), recursive).await;
        if matches!(result, Err(Error::Lost(_)))
            && let Some(cause) = connection.cause(lasting.client(), &space).await
        {
            return Err(Failure::operation(format!(
                "cannot finish the deletion: {cause}; once you can enter the space, repeat the command"
            )));
        }
        result.map_err(Failure::from)
    };
    let deleted = lasting.supervise(termination::SIGNALS, Box::pin(work)).await?;
    let text = format!("Deleted {}\n", counted(deleted, "file"));
    context.output.show(&json!({ "deleted": deleted }), |_| text.clone())
}

/// Returns the number of deleted entries.
async fn delete(stream: ByteStream, path: RemotePath, recursive: bool) -> Result<u64, Error> {
    let mut files = Files::new(stream).await?;
    let (mut pending, mut deleted) = (vec![path], 0);
    while let Some(path) = pending.pop() {
        let refuse =
            |why| Err(Error::Entry(Failure::operation(format!("cannot delete {path}: {why}"))));
        if deleted >= MAX_ENTRIES || pending.len() > MAX_PENDING || path.bytes().len() > MAX_PATH {
            return refuse("the directory is too large or too deep; delete its parts one by one");
        }
        match files.entry(&path).await?.map(|found| found.kind()) {
            None => return refuse("it does not exist"),
            Some(Some(FileKind::Directory)) if !recursive => {
                return refuse("it is a directory; add -r");
            }
            Some(Some(FileKind::Directory)) => {
                let inner = some_entries(&mut files, &path).await?;
                if !inner.is_empty() {
                    pending.push(path);
                    pending.extend(inner);
                    continue;
                }
                files.remove_directory(&path).await?;
            }
            Some(_) => files.remove(&path).await?,
        }
        deleted += 1;
    }
    Ok(deleted)
}

/// Returns the first entries of a directory; none if it is empty.
async fn some_entries(files: &mut Files, path: &RemotePath) -> Result<Vec<RemotePath>, Error> {
    let (handle, mut entries) = (files.open_directory(path).await?, Vec::new());
    for _ in 0..=MAX_EMPTY_BATCHES {
        let listed = files.list(&handle).await?;
        let names = listed.iter().filter(|one| is_name(&one.name)).take(MAX_BATCH);
        entries.extend(names.map(|one| path.join(OsStr::from_bytes(&one.name))));
        if listed.is_empty() || !entries.is_empty() {
            break;
        }
    }
    files.close(handle, Ok(entries)).await
}

fn is_name(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/')
}
