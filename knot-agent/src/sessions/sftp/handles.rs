//! The files and directories that an SFTP client has opened, and their content.

use std::{fs::File, os::unix::fs::FileExt as _};

use bytes::Bytes;
use knot_protocol::sftp::{Code, MAX_DATA, Name, Response};
use rustix::{
    fs::{AtFlags, Dir, fstat, statat},
    io::{Errno, pread},
};
use tokio_util::sync::CancellationToken;

use super::{accounts::Accounts, attributes, longname, status::Failed};

/// Maximum number of open files and directories. All sessions share the agent's file descriptors.
pub(super) const MAX_HANDLES: u32 = 256;
/// Number of names in one response to a directory listing.
const NAMES_PER_RESPONSE: usize = 100;

/// The open files and directories of one client. A handle is a position in this list.
#[derive(Default)]
pub(super) struct Handles(Vec<Option<Open>>);

pub(super) enum Open {
    File(OpenFile),
    Directory(Dir),
}

pub(super) struct OpenFile {
    pub(super) file: File,
    pub(super) appends: bool,
}

impl Handles {
    /// Calls `open` if a handle is free, and returns that handle.
    pub(super) fn add(
        &mut self,
        open: impl FnOnce() -> Result<Open, Errno>,
    ) -> Result<Response, Failed> {
        self.0.resize_with(MAX_HANDLES as usize, || None);
        let Some((slot, number)) = self.0.iter_mut().zip(0_u32..).find(|(slot, _)| slot.is_none())
        else {
            let message = format!("{MAX_HANDLES} files are open: close some");
            return Err(Failed::new(Code::FAILURE, message));
        };
        *slot = Some(open()?);
        Ok(Response::Handle { handle: Bytes::copy_from_slice(&number.to_be_bytes()) })
    }

    pub(super) fn close(&mut self, handle: &[u8]) -> Result<(), Errno> {
        self.0.get_mut(position(handle)).and_then(Option::take).map(drop).ok_or(Errno::BADF)
    }

    pub(super) fn file(&self, handle: &[u8]) -> Result<&OpenFile, Failed> {
        match self.0.get(position(handle)) {
            Some(Some(Open::File(file))) => Ok(file),
            _ => Err(Failed::new(Code::FAILURE, "the handle is not that of an open file")),
        }
    }

    /// Returns the next entries of a directory.
    pub(super) fn list(&mut self, handle: &[u8]) -> Result<Response, Failed> {
        let Some(Some(Open::Directory(directory))) = self.0.get_mut(position(handle)) else {
            return Err(Failed::new(Code::FAILURE, "the handle is not that of an open directory"));
        };
        let (mut names, mut accounts) = (Vec::new(), None);
        while names.len() < NAMES_PER_RESPONSE
            && let Some(entry) = directory.read().transpose()?
        {
            let name = entry.file_name().to_bytes();
            let stat = match statat(directory.fd()?, name, AtFlags::SYMLINK_NOFOLLOW) {
                Ok(stat) => stat,
                // The entry was removed just now.
                Err(Errno::NOENT) => continue,
                // The directory cannot be entered. Without this failure, it would look empty.
                Err(error) if name == b"." => return Err(error.into()),
                // One broken mount must not hide the other entries.
                Err(_) => {
                    let name = Bytes::copy_from_slice(name);
                    names.push(Name { line: name.clone(), name, attributes: Default::default() });
                    continue;
                }
            };
            let (users, groups) =
                accounts.get_or_insert_with(|| (Accounts::users(), Accounts::groups()));
            names.push(Name {
                name: Bytes::copy_from_slice(name),
                line: longname::line(name, &stat, users, groups),
                attributes: attributes::of(&stat),
            });
        }
        if names.is_empty() { Err(Failed::end()) } else { Ok(Response::Names { names }) }
    }
}

fn position(handle: &[u8]) -> usize {
    handle.try_into().map_or(usize::MAX, |number| u32::from_be_bytes(number) as usize)
}

impl OpenFile {
    /// Returns up to `length` bytes; none at the end of the file.
    pub(super) fn read(&self, offset: u64, length: u64) -> Result<Vec<u8>, Errno> {
        let mut data = vec![0; length.min(MAX_DATA.into()) as usize];
        let count = pread(&self.file, &mut *data, offset)?;
        data.truncate(count);
        Ok(data)
    }

    pub(super) fn write(&self, offset: u64, data: &[u8]) -> Result<(), Failed> {
        if self.appends {
            return Ok(std::io::Write::write_all(&mut &self.file, data)?);
        }
        Ok(self.file.write_all_at(data, offset)?)
    }

    /// Copies `length` bytes to another file, or all if it is 0. Stops when the session has ended,
    /// because a device can be endless.
    pub(super) fn copy(
        &self,
        (offset, length): (u64, u64),
        (to, to_offset): (&Self, u64),
        ended: &CancellationToken,
    ) -> Result<(), Failed> {
        let (source, target) = (fstat(&self.file)?, fstat(&to.file)?);
        if (source.st_dev, source.st_ino) == (target.st_dev, target.st_ino) {
            return Err(Failed::new(Code::FAILURE, "source and target are the same file"));
        }
        let (mut done, limit) = (0, if length == 0 { u64::MAX } else { length });
        while done < limit && !ended.is_cancelled() {
            let data = self.read(offset.saturating_add(done), limit - done)?;
            if data.is_empty() {
                return if length == 0 { Ok(()) } else { Err(Failed::end()) };
            }
            to.write(to_offset.saturating_add(done), &data)?;
            done += data.len() as u64;
        }
        Ok(())
    }
}
