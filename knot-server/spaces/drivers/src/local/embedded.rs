//! Reads bytes that are embedded in this program from its file. Read from memory, the 9 MB of the agent
//! would stay resident in the server.

use std::{
    fs::{self, File},
    io::{Read, Seek as _, SeekFrom},
    os::unix::fs::MetadataExt as _,
};

use super::invocation::THIS_PROGRAM;

/// Returns a reader of these bytes, which must not have changed since the program was loaded.
pub(super) fn reader(bytes: &[u8]) -> Box<dyn Read + '_> {
    match in_program(bytes) {
        Some(file) => Box::new(file.take(bytes.len() as u64)),
        None => Box::new(bytes),
    }
}

/// Opens the program at the position of these bytes, if they are a part of it.
fn in_program(bytes: &[u8]) -> Option<File> {
    let mut program = File::open(THIS_PROGRAM).ok()?;
    let own_inode = program.metadata().ok()?.ino();
    let address = bytes.as_ptr().addr() as u64;
    let position = |mapping: &str| {
        let fields = Vec::from_iter(mapping.split(' ').take(5));
        let [range, "r--p" | "r-xp", offset, _, inode] = fields[..] else { return None };
        let (start, end) = range.split_once('-')?;
        let [start, end, offset] =
            [start, end, offset].map(|hex| u64::from_str_radix(hex, 16).ok());
        let is_inside = inode.parse() == Ok(own_inode) && address + bytes.len() as u64 <= end?;
        is_inside.then_some(offset? + address.checked_sub(start?)?)
    };
    let position = fs::read_to_string("/proc/self/maps").ok()?.lines().find_map(position)?;
    program.seek(SeekFrom::Start(position)).ok()?;
    Some(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embedded_bytes_come_from_the_file_and_others_from_memory() {
        let (embedded, allocated) = ("a part of the program", "a copy".to_owned());
        for (text, is_embedded) in [(embedded, true), (&allocated, false)] {
            assert_eq!(in_program(text.as_bytes()).is_some(), is_embedded);
            assert_eq!(std::io::read_to_string(reader(text.as_bytes())).unwrap(), text);
        }
    }
}
