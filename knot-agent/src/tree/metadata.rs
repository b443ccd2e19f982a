//! Owners, permissions, times and extended attributes of files.

use std::{fs::File, io, os::fd::AsRawFd as _};

use bytes::Bytes;
use knot_protocol::agent::files::{Entry, FileTime};
use rustix::{
    fs::{
        AtFlags, Gid, Mode, Timespec, Timestamps, Uid, XattrFlags, chownat, fchmod, fgetxattr,
        flistxattr, fremovexattr, fsetxattr, futimens, getxattr, listxattr, utimensat,
    },
    io::Errno,
    process::geteuid,
};

/// Maximum size of all extended attributes of an entry, in bytes. The entry must fit in one frame.
const MAX_ATTRIBUTES: usize = 64 << 10;
/// The label that the host gives to files. It is wrong on other hosts.
const HOST_LABEL: &[u8] = b"security.selinux";

/// Returns what a call writes into a buffer. Nearly all files need only a small one.
fn fetch(call: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> Result<Bytes, Errno> {
    let with = |buffer: &mut [u8]| {
        let length = call(buffer)?;
        Ok(Bytes::copy_from_slice(buffer.get(..length).unwrap_or_default()))
    };
    match with(&mut [0; 256]) {
        Err(Errno::RANGE) => with(&mut vec![0; MAX_ATTRIBUTES]),
        result => result,
    }
}

fn attribute_names(list: impl Fn(&mut [u8]) -> Result<usize, Errno>) -> io::Result<Vec<Bytes>> {
    let list = match fetch(list) {
        // The file system has no attributes, or `/proc` is not mounted.
        Err(Errno::NOTSUP | Errno::NOENT) => Bytes::new(),
        list => list?,
    };
    let names = list.split(|byte| *byte == 0).filter(|name| !matches!(*name, b"" | HOST_LABEL));
    Ok(names.map(Bytes::copy_from_slice).collect())
}

/// Returns the extended attributes of a file or directory, sorted by name.
pub(crate) fn attributes(file: &File) -> io::Result<Vec<(Bytes, Bytes)>> {
    let names = attribute_names(|list| flistxattr(file, list))?;
    with_values(names, |name, value| fgetxattr(file, name, value))
}

/// Like [`attributes`], for a handle that was opened with `O_PATH`.
pub(crate) fn attributes_behind(handle: &File) -> io::Result<Vec<(Bytes, Bytes)>> {
    let path = &*format!("/proc/self/fd/{}", handle.as_raw_fd());
    let names = attribute_names(|list| listxattr(path, list))?;
    with_values(names, |name, value| getxattr(path, name, value))
}

fn with_values(
    names: Vec<Bytes>,
    get: impl Fn(&[u8], &mut [u8]) -> Result<usize, Errno>,
) -> io::Result<Vec<(Bytes, Bytes)>> {
    let (mut attributes, mut size) = (Vec::new(), 0);
    for name in names {
        let value = match fetch(|value| get(&name, value)) {
            // It was removed just now.
            Err(Errno::NODATA) => continue,
            value => value?,
        };
        size += name.len() + value.len();
        if size > MAX_ATTRIBUTES {
            return Err(io::Error::other("the extended attributes exceed 64 KiB"));
        }
        attributes.push((name, value));
    }
    attributes.sort();
    Ok(attributes)
}

/// Removes the extended attributes of a directory. New files would inherit its access control list.
pub(crate) fn clear_attributes(directory: &File) -> io::Result<()> {
    for name in attribute_names(|list| flistxattr(directory, list))? {
        // The attributes that the agent cannot remove are the host's own.
        fremovexattr(directory, &*name).ok();
    }
    Ok(())
}

/// Gives an open file the metadata of `entry`. If one part fails, it still sets the others.
pub(crate) fn apply(file: &File, entry: &Entry) -> io::Result<()> {
    // A change of the owner clears set-user-id and capabilities, so it comes first.
    let mut result = set_owner(file, b"", entry);
    // An access control list (`system.`) can take away the right to set a `user.` attribute.
    for (name, value) in entry.attributes.iter().rev() {
        result = result.and(fsetxattr(file, &**name, value, XattrFlags::empty()));
    }
    result = result.and(fchmod(file, Mode::from_raw_mode(entry.mode)));
    Ok(result.and(futimens(file, &times(entry)))?)
}

/// Gives a symbolic link the owner and the time of `entry`.
pub(crate) fn apply_to_link(directory: &File, name: &[u8], entry: &Entry) -> io::Result<()> {
    let timed = utimensat(directory, name, &times(entry), AtFlags::SYMLINK_NOFOLLOW);
    Ok(set_owner(directory, name, entry).and(timed)?)
}

/// Sets the owner if the agent is root. Otherwise the space has only one user, who owns everything.
fn set_owner(at: &File, name: &[u8], entry: &Entry) -> Result<(), Errno> {
    if !geteuid().is_root() {
        return Ok(());
    }
    let (user, group) = (Uid::from_raw_unchecked(entry.user), Gid::from_raw_unchecked(entry.group));
    chownat(at, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW | AtFlags::EMPTY_PATH)
}

fn times(entry: &Entry) -> Timestamps {
    let FileTime(seconds, nanoseconds) = entry.modified;
    let time = Timespec { tv_sec: seconds, tv_nsec: nanoseconds.into() };
    Timestamps { last_access: time, last_modification: time }
}
