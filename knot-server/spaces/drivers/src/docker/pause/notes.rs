//! Remembers which containers the driver has paused. An engine does not tell them from those that an admin has paused.

use std::{collections::BTreeSet, fs, io, path::PathBuf};

use parking_lot::Mutex;
use tokio::task::spawn_blocking;

/// The ids of containers, each from before its pause until after its end.
#[derive(Default)]
pub(super) struct Notes {
    ids: Mutex<BTreeSet<String>>,
    /// Has an empty file for each id, for the next server.
    directory: Option<PathBuf>,
    /// Whether the files must survive a power cut.
    are_durable: bool,
}

impl Notes {
    /// Reads the notes of an earlier server.
    pub(super) fn open(directory: PathBuf, are_durable: bool) -> Self {
        let files = fs::read_dir(&directory).into_iter().flatten().flatten();
        let ids = files.filter_map(|file| file.file_name().into_string().ok()).collect();
        Self { ids: Mutex::new(ids), directory: Some(directory), are_durable }
    }

    pub(super) fn all(&self) -> BTreeSet<String> {
        self.ids.lock().clone()
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.ids.lock().contains(id)
    }

    /// Returns whether the note is new.
    pub(super) async fn add(&self, id: &str) -> io::Result<bool> {
        if let Some(directory) = self.directory.clone() {
            let (path, is_durable) = (directory.join(id), self.are_durable);
            let written = spawn_blocking(move || {
                fs::create_dir_all(directory)?;
                if is_durable { knot_core::file::replace(&path, b"") } else { fs::write(path, b"") }
            });
            written.await??;
        }
        Ok(self.ids.lock().insert(id.to_owned()))
    }

    pub(super) async fn remove(&self, id: &str) {
        self.ids.lock().remove(id);
        if let Some(directory) = &self.directory
            && let Err(error) = tokio::fs::remove_file(directory.join(id)).await
        {
            tracing::warn!(container = id, %error, "removing the note of a pause failed");
        }
    }
}
