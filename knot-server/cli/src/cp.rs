//! `knot cp`: copies files to and from a space, over SFTP.
//!
//! A file is written next to its target and renamed once it is complete. The temporary name
//! contains a hash over the name, length and modification time of the source. So an interrupted
//! copy resumes if the source is unchanged by these, and starts over otherwise. A file that already
//! exists with the same length and modification time is skipped.

mod copy_path;
mod download;
mod sftp;
mod upload;

use std::time::Duration;

use clap::Args;
use knot_api::counted;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use self::copy_path::CopyPath;
use self::sftp::Files;
use super::context::Context;
use super::ensure_running::open_when_running;
use super::failure::Failure;
use super::progress::Progress;
use super::text::clean;

/// Size of the copy buffer, in bytes.
const BUFFER_LEN: usize = 256 * 1024;

/// Minimum time between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct Cp {
    /// Local path, or SPACE:PATH; a path in a space is relative to the home directory unless it
    /// begins with /
    source: String,
    /// Local path, or SPACE:PATH
    target: String,
    /// Copy a directory and its content
    #[arg(long, short)]
    recursive: bool,
}

/// Progress and statistics of a copy.
#[derive(Debug)]
struct Copied {
    progress: Progress,
    last_report: Instant,
    files: u64,
    bytes: u64,
    unchanged: u64,
    resumed: u64,
}

/// Length and modification time. Files with equal stamps count as unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    size: u64,
    /// Modification time in seconds since 1970, the precision of SFTP.
    modified: u32,
}

/// Copies files between this machine and a space.
pub(crate) async fn run(context: &Context, options: Cp) -> Result<(), Failure> {
    let Cp { source, target, recursive } = options;
    let mut copied = Copied::new(Progress::new(&source, context.shows_progress()));
    match (CopyPath::parse(&source), CopyPath::parse(&target)) {
        (CopyPath::Local(from), CopyPath::Remote { space, path }) => {
            let files = open(context, &space).await?;
            upload::copy(&files, &from, &path, recursive, &mut copied).await?;
        }
        (CopyPath::Remote { space, path }, CopyPath::Local(to)) => {
            let files = open(context, &space).await?;
            download::copy(&files, &path, &to, recursive, &mut copied).await?;
        }
        (CopyPath::Local(_), CopyPath::Local(_)) => {
            return Err(Failure::usage("both paths are local: write one of them as SPACE:PATH"));
        }
        (CopyPath::Remote { .. }, CopyPath::Remote { .. }) => {
            return Err(Failure::usage("both paths are in spaces: copy to this machine first"));
        }
    }
    let Copied { files, bytes, unchanged, resumed, progress, .. } = copied;
    drop(progress);
    let result =
        json!({ "files": files, "bytes": bytes, "unchanged": unchanged, "resumed": resumed });
    context.output.show(&result, |_| {
        let mut text = format!("Copied {}, {}", counted(files, "file"), counted(bytes, "byte"));
        if resumed > 0 {
            text.push_str(&format!("; resumed {resumed}"));
        }
        if unchanged > 0 {
            text.push_str(&format!("; skipped {unchanged} unchanged"));
        }
        text + "\n"
    })
}

async fn open(context: &Context, space: &str) -> Result<Files, Failure> {
    let client = context.client()?;
    open_when_running(context, &client, space, async || Files::open(&client, space).await).await
}

impl Copied {
    fn new(progress: Progress) -> Self {
        let last_report = Instant::now();
        Self { progress, last_report, files: 0, bytes: 0, unchanged: 0, resumed: 0 }
    }

    /// Reports the progress of a file, if the last report was long enough ago.
    fn report_progress(&mut self, name: &str, done: u64, size: u64) {
        if self.last_report.elapsed() >= PROGRESS_INTERVAL {
            let percent = done.saturating_mul(100).checked_div(size).unwrap_or(100);
            self.progress.report(&format!("{name}: {percent} % of {size} bytes"));
            self.last_report = Instant::now();
        }
    }

    /// Prints that something is skipped.
    fn skip(&self, name: &str) {
        eprintln!("knot: skipped {}: not a file or directory", clean(name));
    }
}

impl FileStamp {
    /// Returns the temporary name of a file until it is complete.
    fn part_name(self, name: &str) -> String {
        let identity = format!("{name}\0{}\0{}", self.size, self.modified);
        let hash = Sha256::digest(identity);
        let hash: String = hash.iter().take(6).map(|byte| format!("{byte:02x}")).collect();
        // File systems limit the length of names.
        let name: String = name.chars().take(60).collect();
        format!(".{name}.{hash}.knot-part")
    }
}

/// Copies the remaining bytes of a file, up to the length that the source had.
async fn copy_remaining(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    (name, offset, source): (&str, u64, FileStamp),
    copied: &mut Copied,
) -> Result<(), Failure> {
    let failed = |error: std::io::Error| {
        Failure::operation(format!(
            "cannot finish copying {name}: {error}; repeat the command to resume"
        ))
    };
    let (mut buffer, mut done) = (vec![0; BUFFER_LEN], offset);
    loop {
        let count = from.read(&mut buffer).await.map_err(failed)?;
        let chunk = buffer.get(..count).unwrap_or_default();
        if chunk.is_empty() {
            break;
        }
        to.write_all(chunk).await.map_err(failed)?;
        done += chunk.len() as u64;
        copied.bytes += chunk.len() as u64;
        if done > source.size {
            break;
        }
        copied.report_progress(name, done, source.size);
    }
    to.shutdown().await.map_err(failed)?;
    if done == source.size {
        return Ok(());
    }
    Err(Failure::operation(format!("{name} changed while it was copied; repeat the command")))
}
