//! Carries out SFTP requests. Each is a few system calls, which may block on the disk.

use std::{
    io,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use knot_protocol::sftp::{
    Attributes, Code, MAX_DATA, MAX_PACKET, Name, OpenFlags, Request, Response, Rest, pack, unpack,
};
use rustix::{
    fs::{
        AtFlags, Dir, Mode, OFlags, Stat, fstat, fsync, linkat, mkdirat, openat, readlinkat,
        renameat, statat, symlinkat, unlinkat,
    },
    io::Errno,
};
use tokio_util::sync::CancellationToken;

use super::{
    accounts::Accounts,
    attributes::{self, permissions},
    handles::{Handles, MAX_HANDLES, Open, OpenFile},
    paths,
    status::{Failed, success},
};
use crate::{account::Account, tree::directory::rename_to_new_name};

const FOLLOW: AtFlags = AtFlags::empty();
const NOFOLLOW: AtFlags = AtFlags::SYMLINK_NOFOLLOW;

/// The files of the space, as one client sees them.
pub(super) struct Files {
    /// The directory in which relative paths begin.
    home: OwnedFd,
    home_path: PathBuf,
    handles: Handles,
    /// Cancelled when the session ends.
    ended: CancellationToken,
}

impl Files {
    pub(super) fn new(home: &Path, ended: CancellationToken) -> io::Result<Self> {
        let home_path = home.canonicalize()?;
        let home = rustix::fs::open(home, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { home, home_path, handles: Handles::default(), ended })
    }

    pub(super) fn answer(&mut self, request: Request) -> Result<Response, Failed> {
        let Self { home, home_path, handles, ended } = self;
        let home = &*home;
        match request {
            Request::Init => {
                let extensions = Request::EXTENSIONS.iter().flat_map(|pair| [pair.0, pair.1]);
                Ok(Response::Version { extensions: Rest(pack(extensions.map(Bytes::from))) })
            }
            Request::Limits => {
                let (data, handles) = (MAX_DATA.into(), MAX_HANDLES.into());
                Ok(Response::Extended {
                    values: Rest(pack([MAX_PACKET as u64, data, data, handles])),
                })
            }

            Request::Open { path, flags, attributes } => {
                handles.add(|| open(home, &path, flags, attributes))
            }
            Request::Opendir { path } => handles.add(|| {
                let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
                Dir::new(openat(home, &*path, flags, Mode::empty())?).map(Open::Directory)
            }),
            Request::Close { handle } => done(handles.close(&handle)),
            Request::Readdir { handle } => handles.list(&handle),
            Request::Read { handle, offset, length } => {
                match handles.file(&handle)?.read(offset, length.into())? {
                    data if data.is_empty() && length > 0 => Err(Failed::end()),
                    data => Ok(Response::Data { data: data.into() }),
                }
            }
            Request::Write { handle, offset, data } => {
                done(handles.file(&handle)?.write(offset, &data))
            }
            Request::CopyData { from, from_offset, length, to, to_offset } => {
                let to = (handles.file(&to)?, to_offset);
                done(handles.file(&from)?.copy((from_offset, length), to, ended))
            }
            Request::Fsync { handle } => {
                done(fsync(&handles.file(&handle).map_err(|_| Errno::BADF)?.file))
            }

            Request::Stat { path } => Ok(stat(&statat(home, &*path, FOLLOW)?)),
            Request::Lstat { path } => Ok(stat(&statat(home, &*path, NOFOLLOW)?)),
            Request::Fstat { handle } => Ok(stat(&fstat(&handles.file(&handle)?.file)?)),
            Request::Setstat { path, attributes } => {
                done(attributes::set(home, &path, attributes, FOLLOW))
            }
            Request::Lsetstat { path, attributes } => {
                done(attributes::set(home, &path, attributes, NOFOLLOW))
            }
            Request::Fsetstat { handle, attributes } => {
                done(attributes::set_open(&handles.file(&handle)?.file, attributes))
            }
            Request::Statvfs { path } => {
                let file = openat(home, &*path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
                Ok(attributes::file_system(file)?)
            }
            Request::Fstatvfs { handle } => {
                Ok(attributes::file_system(&handles.file(&handle)?.file)?)
            }

            Request::Mkdir { path, attributes } => {
                done(mkdirat(home, &*path, permissions(attributes.mode.unwrap_or(0o777))))
            }
            Request::Rmdir { path } => done(unlinkat(home, &*path, AtFlags::REMOVEDIR)),
            Request::Remove { path } => done(unlinkat(home, &*path, AtFlags::empty())),
            Request::Rename { from, to } => done(rename_to_new_name(home, &from, &to)),
            Request::PosixRename { from, to } => done(renameat(home, &*from, home, &*to)),
            Request::Symlink { target, path } => done(symlinkat(&*target, home, &*path)),
            Request::Hardlink { from, to } => {
                done(linkat(home, &*from, home, &*to, AtFlags::empty()))
            }

            Request::Readlink { path } => {
                Ok(one_name(readlinkat(home, &*path, Vec::new())?.into_bytes().into()))
            }
            Request::Realpath { path } => paths::resolve(home_path, &path).map(one_name),
            Request::ExpandPath { path } => paths::expand(home_path, &path).map(one_name),
            Request::HomeDirectory { user } => {
                let home = match &*user {
                    b"" => Some(Account::current().home.into()),
                    user => Accounts::users().home(user),
                };
                home.map(one_name).ok_or_else(|| Failed::new(Code::FAILURE, "no such user"))
            }
            Request::UsersAndGroups { users, groups } => {
                let lists =
                    [names(users, &Accounts::users())?, names(groups, &Accounts::groups())?];
                Ok(Response::Extended { values: Rest(pack(lists)) })
            }
        }
    }
}

fn done(result: Result<(), impl Into<Failed>>) -> Result<Response, Failed> {
    result.map(|()| success()).map_err(Into::into)
}

fn stat(stat: &Stat) -> Response {
    Response::Attributes { attributes: attributes::of(stat) }
}

pub(super) fn one_name(name: Bytes) -> Response {
    let name = Name { line: name.clone(), name, attributes: Attributes::default() };
    Response::Names { names: vec![name] }
}

/// Returns the names for a list of ids. An unknown id has an empty name.
fn names(ids: Bytes, accounts: &Accounts) -> Result<Bytes, Failed> {
    Ok(pack(unpack(ids)?.into_iter().map(|id| accounts.name(id).cloned().unwrap_or_default())))
}

fn open(home: &OwnedFd, path: &[u8], how: OpenFlags, new: Attributes) -> Result<Open, Errno> {
    let access = match (how.contains(OpenFlags::READ), how.contains(OpenFlags::WRITE)) {
        (true, true) => OFlags::RDWR,
        (false, true) => OFlags::WRONLY,
        (_, false) => OFlags::RDONLY,
    };
    // Without `NONBLOCK`, a FIFO would hold a thread of the agent until its other end is opened.
    let mut flags = access | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let appends = how.contains(OpenFlags::APPEND);
    flags.set(OFlags::APPEND, appends);
    flags.set(OFlags::CREATE, how.contains(OpenFlags::CREATE));
    flags.set(OFlags::TRUNC, how.contains(OpenFlags::TRUNCATE));
    flags.set(OFlags::EXCL, how.contains(OpenFlags::EXCLUSIVE));
    let file = openat(home, path, flags, permissions(new.mode.unwrap_or(0o666)))?.into();
    Ok(Open::File(OpenFile { file, appends }))
}
