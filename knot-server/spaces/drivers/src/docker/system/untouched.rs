//! Finds out whether the changes of a system have any file of its users.
//!
//! Each start writes a few files, so no system that has run equals its image. Directories do not count: one changes with
//! each of these files, and with each mount point. A deletion counts, because the tree has a file for it.

use std::{
    io,
    path::{Path, PathBuf},
};

use knot_core::agent::profile;
use uuid::Uuid;

use crate::docker::{
    Docker, empty,
    engine::{Client, EngineResult},
    scratch::Scratch,
    volume,
};

/// Maximum size of the archive of an untouched system, in bytes. Each file takes about a kilobyte.
const MAX_SIZE: usize = 256 << 10;
/// The directory of the agent and its notes, and the files that it writes again at each start.
const OF_KNOT: [&str; 4] = [
    "/.knot",
    profile::FILE,
    "/etc/profile.d/zzz-knot-path.sh",
    "/etc/ssh/ssh_config.d/knot-gate.conf",
];
/// The home directory of a user who has none in the image.
const SPARE_HOME: &str = "/.knot/home";

impl Docker {
    /// Returns whether all files in a volume with the changes of a system are knot's own.
    pub(super) async fn is_untouched(&self, client: &Client, changes: Uuid) -> EngineResult<bool> {
        let name = volume::name(self.owner, changes);
        let (top, volumes) = (Scratch::path_of(&name), [name]);
        let scratch = self.scratch(client, &empty::ensure(client).await?, &volumes).await?;
        let archive = client.download(&scratch.name, &top, MAX_SIZE).await;
        scratch.remove(client).await;
        let Some(archive) = archive? else { return Ok(false) };
        Ok(has_only_own_files(&archive)?)
    }
}

/// Reads an archive whose top directory is the root of a system. Each system has a file of knot, so an archive without
/// one proves nothing.
fn has_only_own_files(archive: &[u8]) -> io::Result<bool> {
    let (mut archive, mut has_own) = (tar::Archive::new(archive), false);
    for entry in archive.entries()? {
        let entry = entry?;
        if entry.header().entry_type().is_dir() {
            continue;
        }
        let path = Path::new("/").join(PathBuf::from_iter(entry.path()?.components().skip(1)));
        if path.starts_with(SPARE_HOME) || !OF_KNOT.iter().any(|own| path.starts_with(own)) {
            return Ok(false);
        }
        has_own = true;
    }
    Ok(has_own)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A path that ends with a slash is a directory.
    fn archive_of(paths: &[&str]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for path in paths {
            let mut header = tar::Header::new_gnu();
            header.set_size(0);
            header.set_entry_type(match path.ends_with('/') {
                true => tar::EntryType::Directory,
                false => tar::EntryType::Regular,
            });
            builder.append_data(&mut header, format!("volume{path}"), io::empty()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn a_system_is_untouched_until_it_has_a_file_that_knot_has_not_written() {
        let started = ["/", "/.knot/", "/.knot/origin", "/.knot/starts", "/etc/", profile::FILE];
        assert!(has_only_own_files(&archive_of(&started)).unwrap());
        assert!(!has_only_own_files(&archive_of(&["/"])).unwrap());
        for of_user in
            ["/etc/profile.d/mine.sh", "/.knot/home/notes", "/.knotes", "/bin/.knot-deleted"]
        {
            let all = [&started[..], &[of_user]].concat();
            assert!(!has_only_own_files(&archive_of(&all)).unwrap(), "{of_user}");
        }
    }
}
