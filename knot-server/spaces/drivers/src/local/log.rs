//! The agent's output file. The server limits its size from outside, because the agent outlives it.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    path::Path,
};

use tracing::warn;

use super::with_path;

/// Maximum size of the file, in bytes. The file can exceed it between two checks.
const MAX_SIZE: u64 = 4 << 20;
/// Size to which a longer file is truncated, in bytes.
const TRIMMED_SIZE: usize = 1 << 20;

/// Returns the last bytes of a file; nothing if it does not exist.
pub(super) fn last(path: &Path, bytes: usize) -> io::Result<Vec<u8>> {
    let read = || {
        let mut file = match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            file => file?,
        };
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(bytes as u64)))?;
        let mut last = Vec::with_capacity(bytes.min(usize::try_from(length).unwrap_or(bytes)));
        file.take(bytes as u64).read_to_end(&mut last)?;
        Ok(last)
    };
    read().map_err(with_path(path))
}

/// Truncates a file that is too long to its last part. Output that is written at the same moment is
/// lost. The writer must append.
pub(super) fn trim(path: &Path) {
    let truncate = || {
        if !std::fs::metadata(path).is_ok_and(|file| file.len() > MAX_SIZE) {
            return Ok(());
        }
        let kept = last(path, TRIMMED_SIZE)?;
        let mut file = OpenOptions::new().append(true).open(path)?;
        file.set_len(0)?;
        file.write_all(&kept)
    };
    if let Err(failure) = truncate() {
        warn!(log = %path.display(), %failure, "truncating a log failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_file_keeps_its_end_and_its_writer_continues() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        assert!(last(&path, 10).unwrap().is_empty());
        let mut writer = OpenOptions::new().append(true).create(true).open(&path).unwrap();
        writer.write_all(&vec![b'a'; usize::try_from(MAX_SIZE).unwrap()]).unwrap();
        trim(&path);
        assert_eq!(writer.metadata().unwrap().len(), MAX_SIZE, "not yet too long");
        writer.write_all(b"end").unwrap();
        trim(&path);
        writer.write_all(b"+more").unwrap();
        assert_eq!(last(&path, 9).unwrap(), b"aend+more");
        assert_eq!(writer.metadata().unwrap().len(), TRIMMED_SIZE as u64 + 5);
    }
}
