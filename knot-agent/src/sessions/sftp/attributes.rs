//! Reads and changes the attributes of files, in the form that SFTP has for them.
//!
//! Like OpenSSH, a change tries each attribute even if another one fails, and reports the last
//! failure.

use std::os::fd::AsFd;

use knot_protocol::sftp::{Attributes, FileKind, Response, Rest, pack};
use rustix::{
    fs::{
        AtFlags, Gid, Mode, OFlags, Stat, StatVfsMountFlags, Timespec, Timestamps, Uid, chmodat,
        chownat, fchmod, fchown, fstatvfs, ftruncate, futimens, openat, statat, utimensat,
    },
    io::{Errno, Result},
};

/// Returns the attributes in the result of `stat`. Times keep their lowest 32 bits.
pub(super) fn of(stat: &Stat) -> Attributes {
    Attributes {
        size: Some(stat.st_size.unsigned_abs()),
        owner: Some((stat.st_uid, stat.st_gid)),
        mode: Some(stat.st_mode),
        times: Some((stat.st_atime as u32, stat.st_mtime as u32)),
    }
}

/// Returns the permissions in a mode.
pub(super) fn permissions(mode: u32) -> Mode {
    Mode::from_raw_mode(mode & 0o7777)
}

/// Changes the attributes of a path. The flags say whether to follow a link.
pub(super) fn set(home: impl AsFd, path: &[u8], new: Attributes, flags: AtFlags) -> Result<()> {
    let follows = !flags.contains(AtFlags::SYMLINK_NOFOLLOW);
    if !follows && new.size.is_some() {
        return Err(Errno::INVAL);
    }
    let truncate = |size| {
        let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        ftruncate(openat(&home, path, flags, Mode::empty())?, size)
    };
    let chmod = |mode| match FileKind::of(statat(&home, path, flags)?.st_mode) {
        FileKind::Link => Err(Errno::OPNOTSUPP),
        _ => chmodat(&home, path, permissions(mode), AtFlags::empty()),
    };
    last_failure([
        new.size.map(truncate),
        new.mode.map(chmod),
        new.times.map(|new| utimensat(&home, path, &times(new), flags)),
        new.owner.map(owner).map(|(user, group)| chownat(&home, path, user, group, flags)),
    ])
}

/// Changes the attributes of an open file.
pub(super) fn set_open(file: impl AsFd, new: Attributes) -> Result<()> {
    last_failure([
        new.size.map(|size| ftruncate(&file, size)),
        new.mode.map(|mode| fchmod(&file, permissions(mode))),
        new.times.map(|new| futimens(&file, &times(new))),
        new.owner.map(owner).map(|(user, group)| fchown(&file, user, group)),
    ])
}

/// Returns the size and the usage of the file system that contains a file.
pub(super) fn file_system(file: impl AsFd) -> Result<Response> {
    let found = fstatvfs(file)?;
    let flags = u64::from(found.f_flag.contains(StatVfsMountFlags::RDONLY))
        | u64::from(found.f_flag.contains(StatVfsMountFlags::NOSUID)) << 1;
    let numbers = [
        found.f_bsize,
        found.f_frsize,
        found.f_blocks,
        found.f_bfree,
        found.f_bavail,
        found.f_files,
        found.f_ffree,
        found.f_favail,
        found.f_fsid,
        flags,
        found.f_namemax,
    ];
    Ok(Response::Extended { values: Rest(pack(numbers)) })
}

fn last_failure(results: [Option<Result<()>>; 4]) -> Result<()> {
    results.into_iter().rev().flatten().collect()
}

fn times((accessed, modified): (u32, u32)) -> Timestamps {
    let at = |seconds: u32| Timespec { tv_sec: i64::from(seconds), tv_nsec: 0 };
    Timestamps { last_access: at(accessed), last_modification: at(modified) }
}

/// Converts the ids of an owner. The largest number leaves an id unchanged.
fn owner((user, group): (u32, u32)) -> (Option<Uid>, Option<Gid>) {
    let changed = |id| (id != u32::MAX).then_some(id);
    (changed(user).map(Uid::from_raw), changed(group).map(Gid::from_raw))
}
