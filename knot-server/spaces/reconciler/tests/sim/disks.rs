//! Files that a test puts on the disks of keepers.

use std::fs::{self, File};

use knot_backups::keepers::repository_name;
use knot_core::model::KeeperSettings;
use sha2::{Digest as _, Sha256};

use crate::{
    story::NAMES,
    world::{SERVERS, World},
};

/// The size to which a keeper must be limited, so that [`World::fill_disk`] fills it.
pub(crate) const KEEPER_SIZE: u64 = 1 << 30;

impl World {
    /// Gives each repository on a keeper a placeholder for its key file, unless it has that. Only `restic` reads the
    /// file, and a home needs half a CPU second to write a real one.
    pub(crate) fn omit_key_files(&self, keys: &KeeperSettings) {
        let name = hex::encode(Sha256::digest([]));
        let pairs = SERVERS.into_iter().flat_map(|home| SERVERS.map(|keeper| (home, keeper)));
        for (home, keeper) in pairs.filter(|(home, keeper)| home != keeper) {
            for key in keys.keys.keys() {
                let repository =
                    repository_name(self.id(home), Default::default(), self.id(keeper), key);
                let directory = self.data(keeper).join(format!("kept/volumes/{repository}/keys"));
                // The keeper may be removing the repository right now.
                fs::create_dir_all(&directory)
                    .and_then(|()| File::create(directory.join(&name)))
                    .ok();
            }
        }
    }

    /// Fills the disks of a server's engine and of its keeper, or frees them.
    pub(crate) async fn fill_disk(&mut self, server: usize, is_full: bool, is_running: bool) {
        let state = if is_full { "is full" } else { "has room" };
        self.story.add(format_args!("the disk of {} {state}", NAMES[server]));
        self.engines[server].faults.lock().is_full = is_full;
        let kept = self.data(server).join("kept");
        fs::create_dir_all(&kept).unwrap();
        File::create(kept.join("ballast"))
            .unwrap()
            .set_len(KEEPER_SIZE * u64::from(is_full))
            .unwrap();
        // A keeper measures its directory at its start, and whenever it prunes.
        if is_running {
            let via = self.via.replace(server);
            self.repositories().prune_inherited().await.unwrap();
            self.via = via;
        }
    }
}
