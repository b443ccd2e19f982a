//! The copies of the editor that a space can have: the one that its engine shares, or one of its own.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::OnceLock,
    time::{Duration, Instant},
};

use flate2::read::GzDecoder;
use knot_protocol::agent::query::{EDITOR_PATH, EDITOR_SLOTS, EditorState};
use tokio::task::spawn_blocking;
use tokio_util::io::SyncIoBridge;

use crate::{processes, stream::Receiver};

/// How long the home may take to fill the shared volume. The space then gets a copy of its own.
const SHARING_PATIENCE: Duration = Duration::from_secs(120);
/// The place of its own copy in a container whose agent is root. Backups leave it out.
const IN_CONTAINER: &str = "/.knot-editor-own";

#[derive(Debug)]
pub(super) struct Copies {
    own: PathBuf,
    first_miss: OnceLock<Instant>,
}

impl Copies {
    pub(super) fn new(scratch: &Path) -> Self {
        let is_root = processes::is_init() && rustix::process::geteuid().is_root();
        let own = if is_root { IN_CONTAINER.into() } else { scratch.join("release") };
        Self { own, first_miss: OnceLock::new() }
    }

    /// Returns the directory of the release with this checksum, or else how it comes.
    pub(super) fn find(&self, checksum: &str) -> Result<PathBuf, EditorState> {
        let shared = Path::new(EDITOR_PATH);
        let slots =
            EDITOR_SLOTS.map(|slot| shared.join(slot)).into_iter().chain([self.own.clone()]);
        let mut entries = slots
            .filter(|slot| slot.join(checksum).exists())
            .flat_map(fs::read_dir)
            .flatten()
            .flatten();
        if let Some(root) = entries.find(|entry| entry.path().join("lib/node").exists()) {
            return Ok(root.path());
        }
        // A saved image has the directory too.
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let is_shared = mounts.lines().any(|line| line.split(' ').nth(4) == Some(EDITOR_PATH));
        match is_shared && self.first_miss.get_or_init(Instant::now).elapsed() < SHARING_PATIENCE {
            true => Err(EditorState::Coming),
            false => Err(EditorState::Wanted(checksum.to_owned())),
        }
    }

    /// Replaces the space's own copy.
    pub(super) async fn unpack(&self, checksum: &str, archive: Receiver) -> io::Result<()> {
        let (own, marker, archive) =
            (self.own.clone(), self.own.join(checksum), SyncIoBridge::new(archive));
        let unpack = move || {
            fs::remove_dir_all(&own).ok();
            let mut archive = tar::Archive::new(GzDecoder::new(archive));
            let unpacked = archive
                .unpack(&own)
                .and_then(|()| io::copy(&mut archive.into_inner(), &mut io::sink()));
            unpacked
                .and_then(|_| fs::write(marker, ""))
                .inspect_err(|_| drop(fs::remove_dir_all(&own)))
        };
        spawn_blocking(unpack).await?
    }
}
