//! The tools that read, write and list files.

use knot_protocol::sftp::{FileKind, Name};
use serde_json::{Value, json};

use super::call::{Answer, Call};
use crate::{cp::single::Remote, failure::Failure};

/// Maximum number of bytes that one call reads.
const MAX_READ: usize = 64 << 10;
/// Maximum number of entries that one call lists.
const MAX_ENTRIES: usize = 500;

/// Returns the argument `path` as the agent reads it. A relative one begins where commands do.
async fn path(call: &Call<'_>) -> Result<String, Failure> {
    let path = call.arguments.given("path").unwrap_or_else(|| ".".to_owned());
    if path == "~" || path.starts_with("~/") {
        return Ok(path.replacen('~', ".", 1));
    } else if path.starts_with('/') {
        return Ok(path);
    }
    let directory =
        call.read_space().await?.value.repository.and_then(|repository| repository.folder);
    Ok(format!("{}/{path}", directory.as_deref().unwrap_or(".")))
}

pub(super) async fn read(call: &Call<'_>) -> Answer {
    let offset = call.arguments.number("offset").unwrap_or(0);
    let read = async || {
        Remote::open(call.client, call.space())
            .await?
            .read(&path(call).await?, offset, MAX_READ)
            .await
    };
    let (mut bytes, size) = call.enter(read).await?;
    let is_cut = bytes.len() == MAX_READ && offset + bytes.len() as u64 != size;
    // The next call returns a character that this one would split.
    if let Some(split) =
        str::from_utf8(&bytes).err().filter(|error| is_cut && error.error_len().is_none())
    {
        bytes.truncate(split.valid_up_to());
    }
    let next_offset = is_cut.then(|| offset + bytes.len() as u64);
    let content = String::from_utf8(bytes).map_err(|_| {
        Failure::operation("this part of the file is not UTF-8: read it with run_command, for example through base64")
    })?;
    Ok(json!({ "content": content, "size": size, "cut": is_cut, "next_offset": next_offset }))
}

pub(super) async fn write(call: &Call<'_>) -> Answer {
    let content = call.arguments.text("content").as_bytes();
    call.enter(async || {
        Remote::open(call.client, call.space()).await?.write(&path(call).await?, content).await
    })
    .await?;
    Ok(json!({ "size": content.len() }))
}

pub(super) async fn list(call: &Call<'_>) -> Answer {
    let list = async || {
        Remote::open(call.client, call.space()).await?.list(&path(call).await?, MAX_ENTRIES).await
    };
    let mut names = call.enter(list).await?;
    names.sort_by(|a, b| a.name.cmp(&b.name));
    let entries: Vec<_> = names.iter().take(MAX_ENTRIES).map(show).collect();
    Ok(json!({ "entries": entries, "cut": names.len() > MAX_ENTRIES }))
}

fn show(entry: &Name) -> Value {
    let name = String::from_utf8_lossy(&entry.name);
    match entry.attributes.kind() {
        Some(FileKind::File) => {
            json!({ "name": name, "kind": "file", "size": entry.attributes.size })
        }
        Some(FileKind::Directory) => json!({ "name": name, "kind": "directory" }),
        Some(FileKind::Link) => json!({ "name": name, "kind": "link" }),
        _ => json!({ "name": name, "kind": "other" }),
    }
}
