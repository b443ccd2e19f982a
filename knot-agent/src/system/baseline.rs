//! The entries that a system had before its first start.
//!
//! The file has a record for each directory: its path, and then the name and the fingerprint of each entry. Paths
//! and names end in a zero byte, and an empty name ends the record.

use std::{
    collections::{BTreeMap, HashMap},
    fs::File,
    io::{self, BufWriter, Write},
};

use bytes::Bytes;
use knot_protocol::agent::{files::MAX_DEPTH, system::NEW_PATH};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, fchmod, mkdirat, statat, unlinkat};

use super::{TEMPORARY, below_root, is_foreign, parts, read_file, remove};
use crate::tree::{directory, read::join};

/// The path of the file below the root.
pub(super) const PATH: &[u8] = b".knot/baseline";
/// Maximum size of the file that is read, in bytes. That is enough for five million entries.
const MAX_LEN: u64 = 192 << 20;

/// The entries of one directory, with their fingerprints.
pub(super) type Listing<'a> = BTreeMap<&'a [u8], u64>;

/// The records, by the path of their directory.
#[derive(Default)]
pub(super) struct Baseline(HashMap<Bytes, Bytes>);

/// Returns a number that any write to an entry changes, because no program can set the time of an inode's change.
pub(super) fn fingerprint(found: &Stat) -> u64 {
    let parts: [i128; 5] = [
        found.st_ctime.into(),
        found.st_ctime_nsec.into(),
        found.st_mtime.into(),
        found.st_size.into(),
        found.st_mode.into(),
    ];
    // FNV-1a. The result is stored, so the function can never change.
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    parts.into_iter().flat_map(i128::to_le_bytes).fold(0xcbf2_9ce4_8422_2325, mix)
}

impl Baseline {
    /// Notes the current entries.
    pub(super) fn write(root: &File) -> io::Result<()> {
        // The directory may exist.
        mkdirat(root, ".knot", Mode::from_raw_mode(0o755)).ok();
        remove(root, PATH)?;
        let file = directory::open(root, PATH, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?;
        // An agent that is not root measures the changes too.
        fchmod(&file, Mode::from_raw_mode(0o644))?;
        let mut file = BufWriter::new(file);
        write_records(root, b"", 0, &mut file)?;
        file.into_inner()?.sync_all()
    }

    /// Notes the entries of a system that has never started.
    pub(super) fn begin(root: &File) {
        // The mark goes first: a later baseline would hide changes.
        if unlinkat(root, below_root(NEW_PATH), AtFlags::empty()).is_ok()
            && let Err(error) = Self::write(root)
        {
            eprintln!("knot-agent: files of the image will count as changes: {error}");
        }
    }

    /// Returns whether it can tell the changes in a directory from the image. It cannot if a mount was there.
    pub(super) fn has_seen(&self, directory: &[u8]) -> bool {
        let mut path = Bytes::new();
        for name in parts(directory) {
            if !self.listing(&path).contains_key(name) {
                break;
            }
            path = join(&path, name);
        }
        self.0.contains_key(&path)
    }

    /// Reads the complete records of a system.
    pub(super) fn read(root: &File) -> Self {
        let (all, mut records) = (Bytes::from(read_file(root, PATH, MAX_LEN)), HashMap::new());
        let mut rest = &all[..];
        while let Some(path) = take_name(&mut rest) {
            let record = rest;
            while take_entry(&mut rest).is_some() {}
            let Some(after) = rest.strip_prefix(b"\0") else { break };
            records.insert(all.slice_ref(path), all.slice_ref(record));
            rest = after;
        }
        Self(records)
    }

    /// Returns the entries that a directory had.
    pub(super) fn listing(&self, path: &[u8]) -> Listing<'_> {
        let mut record = self.0.get(path).map_or(&[][..], |record| record);
        std::iter::from_fn(|| take_entry(&mut record)).collect()
    }
}

fn take_name<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (name, rest) = bytes.split_at_checked(bytes.iter().position(|byte| *byte == 0)?)?;
    *bytes = rest.get(1..)?;
    Some(name)
}

/// Takes nothing at the end of a record.
fn take_entry<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], u64)> {
    let mut rest = *bytes;
    let name = take_name(&mut rest).filter(|name| !name.is_empty())?;
    let (fingerprint, rest) = rest.split_first_chunk()?;
    *bytes = rest;
    Some((name, u64::from_le_bytes(*fingerprint)))
}

fn write_records(at: &File, path: &[u8], depth: usize, to: &mut impl Write) -> io::Result<()> {
    let (mut record, mut inner) = ([path, b"\0"].concat(), Vec::new());
    for name in directory::names(at)? {
        let path = join(path, &name);
        // Each home writes the files of knot, so they always belong to the tree.
        let is_own = path == ".knot";
        if is_own || (is_foreign(&path) && !TEMPORARY.contains(&&*path)) {
            continue;
        }
        let Ok(found) = statat(at, &*name, AtFlags::SYMLINK_NOFOLLOW) else { continue };
        record.extend(name.iter().copied().chain([0]).chain(fingerprint(&found).to_le_bytes()));
        if FileType::from_raw_mode(found.st_mode).is_dir() && depth < MAX_DEPTH {
            inner.push((name, path));
        }
    }
    record.push(0);
    to.write_all(&record)?;
    for (name, path) in inner {
        // It may be a mount.
        if let Ok(at) = directory::open(at, &name, OFlags::DIRECTORY) {
            write_records(&at, &path, depth + 1, to)?;
        }
    }
    Ok(())
}
