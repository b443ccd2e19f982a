//! The SFTP server of a helper, for a space that does not run. It checks and translates the paths of each request
//! for the ordinary server. It creates no links, and renames only files.

#[cfg(test)]
mod tests;
mod view;

use std::{
    collections::{BTreeMap, HashMap},
    ffi::OsStr,
    fs, io,
    os::unix::{
        ffi::{OsStrExt as _, OsStringExt as _},
        fs::{MetadataExt as _, lchown},
    },
    path::{Path, PathBuf},
    thread,
};

use bytes::Bytes;
use knot_protocol::{
    agent::{
        Answer, Refusal,
        rescue::{Layout, Rights},
        system::BOOT_PATH,
    },
    sftp::{
        Attributes, Code, LIMITS, Name, OpenFlags, POSIX_RENAME, Request, Response, Rest, pack,
        read_packet,
    },
    wire::{self, MAX_AGENT_FRAME, read_frame, write_frame},
};
use rustix::{
    io::Errno,
    process::{Uid, geteuid},
    thread::set_thread_res_uid,
};
use tokio::{io::AsyncWriteExt as _, runtime::Handle, sync::oneshot};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::view::View;
use super::{
    attributes,
    files::{Files, one_name},
    handles::MAX_HANDLES,
    server,
    status::{Failed, success},
};
use crate::{
    files::Trees,
    stream::{Receiver, Sender},
    user,
};

/// The paths of a system that each start clears. They may have secrets of a former owner.
const DISCARDED: [&str; 3] = ["/run", "/tmp", BOOT_PATH];
/// The mode of a directory that only leads to a volume.
const WAY_MODE: u32 = 0o040_755;

/// Serves one session with these trees.
pub(crate) async fn serve(
    trees: &Trees,
    mut send: Sender,
    mut receive: Receiver,
) -> Result<(), wire::Error> {
    let Some(layout) = read_frame::<_, Layout>(&mut receive, MAX_AGENT_FRAME).await? else {
        return Ok(());
    };
    let directories = trees.directories();
    let session = async move {
        let mut rescue = match directories.and_then(|all| Rescue::new(&layout, &all)) {
            Ok(rescue) => rescue,
            Err(error) => {
                let why = format!("cannot open the files: {error}; try again, or ask an admin");
                let refused = Answer::Refused { refusal: Refusal::Failed, why };
                return write_frame(&mut send, &refused, MAX_AGENT_FRAME).await;
            }
        };
        write_frame(&mut send, &Answer::Ready, MAX_AGENT_FRAME).await?;
        while let Ok(Ok((id, request))) = read_packet(&mut receive).await.map(Request::decode) {
            send.write_all(&server::answer(|request| rescue.answer(request), id, request)).await?;
            send.flush().await?;
        }
        Ok(send.finish()?)
    };
    // A thread of its own, since it blocks on the disk and may give up its rights.
    let (runtime, (done, ended)) = (Handle::current(), oneshot::channel());
    thread::Builder::new().spawn(move || done.send(runtime.block_on(session)).ok())?;
    ended.await.map_err(io::Error::other)?
}

struct Rescue {
    files: Files,
    view: View,
    rights: Rights,
    /// The helper's directories in which root reads for a user.
    readable: Vec<PathBuf>,
    /// The open directories, by their handles. These are longer than the handles of files.
    listings: HashMap<Bytes, Listing>,
    listings_opened: u64,
}

struct Listing {
    path: PathBuf,
    /// The entries that lead to volumes, until they are sent.
    fixed: Vec<Name>,
    /// The handle of the directory, if the helper has it.
    inner: Option<Bytes>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    Read,
    Write,
    Remove,
}

impl Rescue {
    /// Gives the calling thread the rights of the layout.
    fn new(layout: &Layout, directories: &BTreeMap<Uuid, PathBuf>) -> io::Result<Self> {
        let (view, rights) = (View::new(layout, directories), layout.rights);
        let files = Files::new(Path::new("/"), CancellationToken::new())?;
        let readable = layout.readable.iter().filter_map(|tree| directories.get(tree).cloned());
        let readable = Vec::from_iter(readable);
        if let Rights::User(uid, gid) = rights {
            // With readable trees, the user changes for each request. The highest id is invalid, and fails here.
            let uid = if readable.is_empty() || uid == u32::MAX { uid } else { 0 };
            user::become_ids(&format!("{uid},{gid},{gid}"))?;
        }
        Ok(Self { files, view, rights, readable, listings: HashMap::new(), listings_opened: 0 })
    }

    fn answer(&mut self, request: Request) -> Result<Response, Failed> {
        if let (Rights::User(uid, _), false) = (self.rights, self.readable.is_empty()) {
            set_thread_res_uid(None, Uid::ROOT, None)?;
            if !self.only_reads_readable(&request) {
                set_thread_res_uid(None, Uid::from_raw(uid), None)?;
            }
        }
        self.carry_out(request)
    }

    /// Returns whether a request changes nothing, and its path is in a readable tree once all links are resolved.
    fn only_reads_readable(&self, request: &Request) -> bool {
        let path = match request {
            Request::Open { path, flags, .. } if *flags == OpenFlags::READ => {
                self.view.resolve(path).ok()
            }
            Request::Realpath { path } | Request::Stat { path } | Request::Opendir { path } => {
                self.view.resolve(path).ok()
            }
            Request::Lstat { path } | Request::Readlink { path } => self.view.entry(path).ok(),
            Request::Readdir { handle } => self.listings.get(handle).map(|one| one.path.clone()),
            _ => None,
        };
        let real = path.and_then(|path| self.view.real(&path).ok());
        real.is_some_and(|real| self.readable.iter().any(|top| real.starts_with(top)))
    }

    fn carry_out(&mut self, request: Request) -> Result<Response, Failed> {
        let view = &self.view;
        let translated = match request {
            Request::Init => {
                let extensions = [POSIX_RENAME, "1", LIMITS, "1"].map(Bytes::from);
                return Ok(Response::Version { extensions: Rest(pack(extensions)) });
            }
            Request::Realpath { path } => return Ok(one_name(bytes(view.resolve(&path)?))),
            Request::Stat { path } => {
                return Ok(Response::Attributes { attributes: self.stat(&view.resolve(&path)?)? });
            }
            Request::Lstat { path } => {
                return Ok(Response::Attributes { attributes: self.stat(&view.entry(&path)?)? });
            }
            Request::Opendir { path } => return self.open_directory(&path),
            Request::Readdir { handle } => return self.list(&handle),
            Request::Close { handle } => match self.listings.remove(&handle).map(|one| one.inner) {
                Some(None) => return Ok(success()),
                inner => Request::Close { handle: inner.flatten().unwrap_or(handle) },
            },
            Request::Open { path, flags, attributes } => {
                let purpose = if flags == OpenFlags::READ { Use::Read } else { Use::Write };
                let real = self.locate(&view.resolve(&path)?, purpose)?;
                let (path, attributes) = (bytes(real.clone()), harmless(attributes));
                let open = Request::Open { path, flags, attributes };
                if !has_file(&real)? {
                    return self.create(open, &real);
                }
                open
            }
            Request::Mkdir { path, attributes } => {
                let real = self.locate(&view.entry(&path)?, Use::Write)?;
                return self
                    .create(Request::Mkdir { path: bytes(real.clone()), attributes }, &real);
            }
            Request::Setstat { path, attributes } => {
                let path = bytes(self.locate(&view.resolve(&path)?, Use::Write)?);
                Request::Setstat { path, attributes: harmless(attributes) }
            }
            Request::PosixRename { from, to } => {
                let from = self.locate(&view.entry(&from)?, Use::Write)?;
                let to = self.locate(&view.entry(&to)?, Use::Write)?;
                if has_file(&from)? && has_file(&to)? {
                    copy_owner(&to, &from)?;
                }
                Request::PosixRename { from: bytes(from), to: bytes(to) }
            }
            Request::Remove { path } => {
                Request::Remove { path: bytes(self.locate(&view.entry(&path)?, Use::Remove)?) }
            }
            Request::Rmdir { path } => {
                Request::Rmdir { path: bytes(self.locate(&view.entry(&path)?, Use::Remove)?) }
            }
            Request::Readlink { path } => {
                Request::Readlink { path: bytes(self.locate(&view.entry(&path)?, Use::Read)?) }
            }
            Request::Limits
            | Request::Read { .. }
            | Request::Write { .. }
            | Request::Fstat { .. }
            | Request::Fsync { .. } => request,
            _ => return Err(Errno::NOSYS.into()),
        };
        self.files.answer(translated)
    }

    /// Returns the helper's path for a resolved one, if it may be used for this purpose.
    fn locate(&self, path: &Path, purpose: Use) -> Result<PathBuf, Failed> {
        let is_in_system = self.view.is_in_system(path);
        let is_discarded = is_in_system && DISCARDED.iter().any(|top| path.starts_with(top));
        let why = match self.view.real(path) {
            _ if purpose == Use::Remove && self.view.is_fixed(path) => {
                "it is a volume, or leads to one"
            }
            Err(_) => "a stop keeps no files there; choose a path in a volume",
            Ok(_) if is_discarded && purpose != Use::Remove => {
                "the next start discards it, so you can only delete it"
            }
            Ok(_) if is_in_system && purpose != Use::Read && self.rights == Rights::Volumes => {
                "the system is read-only while its image is missing; choose a path in a volume"
            }
            Ok(real) => return Ok(real),
        };
        Err(Failed::new(Code::FAILURE, why))
    }

    fn stat(&self, path: &Path) -> Result<Attributes, Errno> {
        match self.view.real(path).and_then(rustix::fs::lstat) {
            Err(Errno::NOENT | Errno::NOTDIR) if self.view.is_fixed(path) => {
                Ok(Attributes { mode: Some(WAY_MODE), ..Attributes::default() })
            }
            found => Ok(attributes::of(&found?)),
        }
    }

    /// Carries out a request that creates an entry, which gets the owner of its directory.
    fn create(&mut self, request: Request, real: &Path) -> Result<Response, Failed> {
        let response = self.files.answer(request)?;
        copy_owner(real.parent().unwrap_or(real), real)?;
        Ok(response)
    }

    fn open_directory(&mut self, path: &[u8]) -> Result<Response, Failed> {
        if self.listings.len() >= MAX_HANDLES as usize {
            return Err(Errno::MFILE.into());
        }
        let path = self.view.resolve(path)?;
        let describe = |name: &OsStr| {
            let attributes = self.stat(&path.join(name)).unwrap_or_default();
            Name { name: bytes(name.into()), line: bytes(name.into()), attributes }
        };
        let fixed = Vec::from_iter(self.view.fixed_names(&path).into_iter().map(describe));
        let (real, mut inner) = (self.view.real(&path), None);
        if (fixed.is_empty() || real.as_ref().is_ok_and(|real| real.is_dir()))
            && let Response::Handle { handle } =
                self.files.answer(Request::Opendir { path: bytes(real?) })?
        {
            inner = Some(handle);
        }
        self.listings_opened += 1;
        let handle = Bytes::copy_from_slice(&self.listings_opened.to_be_bytes());
        self.listings.insert(handle.clone(), Listing { path, fixed, inner });
        Ok(Response::Handle { handle })
    }

    fn list(&mut self, handle: &Bytes) -> Result<Response, Failed> {
        let listing = self.listings.get_mut(handle).ok_or(Errno::BADF)?;
        let (mut names, fixed) =
            (std::mem::take(&mut listing.fixed), self.view.fixed_names(&listing.path));
        while names.is_empty() {
            let handle = listing.inner.clone().ok_or_else(Failed::end)?;
            match self.files.answer(Request::Readdir { handle })? {
                Response::Names { names: found } => names = found,
                other => return Ok(other),
            }
            names.retain(|one| !fixed.contains(OsStr::from_bytes(&one.name)));
        }
        Ok(Response::Names { names })
    }
}

/// Returns whether a regular file is at a path. Fails for any other entry, such as a device.
fn has_file(real: &Path) -> Result<bool, Failed> {
    match fs::symlink_metadata(real) {
        Ok(found) if found.is_file() => Ok(true),
        Ok(_) => Err(Failed::new(Code::FAILURE, "it is not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Keeps root from leaving files that the space's user cannot change.
fn copy_owner(from: &Path, to: &Path) -> io::Result<()> {
    let model = fs::symlink_metadata(from)?;
    if geteuid().is_root() { lchown(to, Some(model.uid()), Some(model.gid())) } else { Ok(()) }
}

/// Keeps only the times and the plain permissions.
fn harmless(Attributes { mode, times, .. }: Attributes) -> Attributes {
    Attributes { mode: mode.map(|mode| mode & 0o1777), times, ..Attributes::default() }
}

fn bytes(path: PathBuf) -> Bytes {
    path.into_os_string().into_vec().into()
}
