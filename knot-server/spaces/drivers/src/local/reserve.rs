//! Inodes that are set aside for helpers. A deletion needs a helper for the space's last backup, and must work on a
//! disk without inodes, through whichever server it was requested.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use knot_engine::Capacity;

use super::files::create_private_dir;

/// The place of the reserve in the data directory. Its empty files are numbered from 0, and the last one goes first.
const DIRECTORY: &str = "reserve/inodes";
/// Number of files in the reserve.
const FILES: u64 = 256;
/// Free inodes for one helper. With so few, the disk still counts as full, so the server accepts no other changes.
const FOR_HELPER: u64 = 48;
/// The reserve grows only while this many inodes are free.
const PLENTY: u64 = 4 * FILES;

/// Prepares a start: refills the reserve if inodes are plenty, and releases those that a helper lacks.
pub(super) fn adjust(data: &Path, is_helper: bool) {
    let Some(disk) = Capacity::of(data).filter(|disk| disk.inodes.total > 0) else { return };
    let directory = data.join(DIRECTORY);
    if disk.inodes.free >= PLENTY {
        if let Err(error) = refill(&directory) {
            tracing::warn!(%error, "cannot reserve inodes for helpers");
        }
    } else if is_helper {
        release(&directory, FOR_HELPER.saturating_sub(disk.inodes.free));
    }
}

fn refill(directory: &Path) -> io::Result<()> {
    if directory.join((FILES - 1).to_string()).exists() {
        return Ok(());
    }
    create_private_dir(directory)?;
    for number in 0..FILES {
        let path = directory.join(number.to_string());
        File::options().append(true).create(true).mode(0o600).open(path)?;
    }
    Ok(())
}

fn release(directory: &Path, mut count: u64) {
    for number in (0..FILES).rev() {
        if count == 0 {
            break;
        }
        count -= u64::from(fs::remove_file(directory.join(number.to_string())).is_ok());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_release_frees_further_inodes_until_a_refill() {
        let data = tempfile::tempdir().unwrap();
        let directory = data.path().join(DIRECTORY);
        let left = || fs::read_dir(&directory).unwrap().count() as u64;
        refill(&directory).unwrap();
        for (count, expected) in [(0, FILES), (48, FILES - 48), (2, FILES - 50), (FILES, 0)] {
            release(&directory, count);
            assert_eq!(left(), expected);
        }
        refill(&directory).unwrap();
        assert_eq!(left(), FILES);
    }
}
