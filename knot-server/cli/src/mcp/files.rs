//! The tools that read, write, edit and list files.

use knot_protocol::sftp::{FileKind, Name};
use serde_json::{Value, json};

use super::{
    call::{Answer, Call, IMAGE, with},
    content::{self, MAX_FILE, MAX_IMAGE},
};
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

/// Returns at most `limit` bytes of the file from an offset on, and its size.
async fn load(call: &Call<'_>, offset: u64, limit: usize) -> Result<(Vec<u8>, u64), Failure> {
    let read = async || {
        let path = path(call).await?;
        Remote::with(call.client, call.space(), async |files: &mut Remote| {
            files.read(&path, offset, limit).await
        })
        .await
    };
    call.enter(read).await
}

/// Returns the complete file. `advice` says what to do if it has more than `limit` bytes.
async fn load_all(call: &Call<'_>, limit: usize, advice: &str) -> Result<Vec<u8>, Failure> {
    let (bytes, _) = load(call, 0, limit + 1).await?;
    if bytes.len() > limit {
        let mebibytes = limit >> 20;
        return Err(Failure::operation(format!(
            "the file has more than {mebibytes} MiB: {advice}"
        )));
    }
    Ok(bytes)
}

/// Writes a new file and renames it, so a failure leaves the old content. Other hard links keep the
/// old content too. A file that cannot be replaced, such as a mount, is written in place.
async fn store(call: &Call<'_>, text: &str) -> Result<(), Failure> {
    let write = async || {
        let path = path(call).await?;
        Remote::with(call.client, call.space(), async |files: &mut Remote| {
            files.write(&path, text.as_bytes()).await
        })
        .await
    };
    call.enter(write).await
}

pub(super) async fn read(call: &Call<'_>) -> Answer {
    let [offset, line, lines] = ["offset", "line", "lines"].map(|name| call.arguments.number(name));
    let (offset, by_lines) = (offset.unwrap_or(0), line.or(lines).is_some());
    if by_lines && offset > 0 {
        return Err(Failure::usage("`offset` counts bytes: use `line` for the first line"));
    }
    let (bytes, size) = load(call, offset, MAX_READ).await?;
    if let Some(media_type) = content::image_type(&bytes).filter(|_| offset == 0) {
        let bytes = load_all(call, MAX_IMAGE, "scale the image down with run_command").await?;
        let answer = json!({ "media_type": media_type, "size": bytes.len(), "cut": false });
        return Ok(with(answer, [(IMAGE, content::image(media_type, &bytes))]));
    }
    let is_cut = bytes.len() == MAX_READ && offset + bytes.len() as u64 != size;
    if !by_lines {
        return text(bytes, offset, size, is_cut);
    }
    let file = if is_cut {
        load_all(call, MAX_FILE, "use `offset`, or run_command").await?
    } else {
        bytes
    };
    let found = content::lines(&file, line.unwrap_or(1), lines.unwrap_or(u64::MAX), MAX_READ);
    let (start, end) = (found.bytes.start, found.bytes.end.min(found.bytes.start + MAX_READ));
    let part = file.get(start..end).unwrap_or_default().to_vec();
    let answer = text(part, start as u64, file.len() as u64, end < file.len())?;
    // Only `next_offset` leads to the rest of a very long line.
    let next_line = found.next.filter(|_| end == found.bytes.end);
    Ok(with(answer, [("next_line", json!(next_line)), ("total_lines", json!(found.total))]))
}

/// Returns the answer for a part of a text file.
fn text(mut bytes: Vec<u8>, offset: u64, size: u64, is_cut: bool) -> Answer {
    // The next call returns a character that this one would split.
    if let Some(split) =
        str::from_utf8(&bytes).err().filter(|error| is_cut && error.error_len().is_none())
    {
        bytes.truncate(split.valid_up_to());
    }
    let next_offset = is_cut.then(|| offset + bytes.len() as u64);
    let content = String::from_utf8(bytes).map_err(|_| {
        Failure::operation("this part of the file is not UTF-8: examine it with run_command, for example with `od` or `iconv`")
    })?;
    Ok(json!({ "content": content, "size": size, "cut": is_cut, "next_offset": next_offset }))
}

pub(super) async fn write(call: &Call<'_>) -> Answer {
    let Some(_turn) = call.cancel.run_until_cancelled(call.session.writing.lock()).await else {
        return Ok(json!({}));
    };
    let content = call.arguments.text("content");
    store(call, content).await?;
    Ok(json!({ "size": content.len() }))
}

/// Replaces a piece of text. After a lost connection it repeats only the write, so it never replaces twice.
pub(super) async fn edit(call: &Call<'_>) -> Answer {
    let Some(_turn) = call.cancel.run_until_cancelled(call.session.writing.lock()).await else {
        return Ok(json!({}));
    };
    let before = String::from_utf8(load_all(call, MAX_FILE, "edit it with run_command").await?)
        .map_err(|_| Failure::operation("the file is not UTF-8: edit it with run_command"))?;
    let [old, new] = ["old_text", "new_text"].map(|name| call.arguments.text(name));
    let edited = content::replace(&before, old, new, call.arguments.switch("replace_all"))?;
    store(call, &edited.text).await?;
    Ok(
        json!({ "replacements": edited.replacements, "line": edited.line, "size": edited.text.len() }),
    )
}

pub(super) async fn list(call: &Call<'_>) -> Answer {
    let list = async || {
        let path = path(call).await?;
        Remote::with(call.client, call.space(), async |files: &mut Remote| {
            files.list(&path, MAX_ENTRIES).await
        })
        .await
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
