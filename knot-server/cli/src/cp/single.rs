//! Reads, writes and lists single paths of a space, in memory. Each operation can be repeated.

use knot_protocol::sftp::{Attributes, FileKind, Name, OpenFlags};

use super::{
    copy_path::RemotePath,
    error::Error,
    files::{Files, Handle, with_mode},
    part::Stamp,
    stream,
};
use crate::{access, client::Client, failure::Failure};

/// Access to the files of a space.
pub(crate) struct Remote(Files);

/// Why a file was not replaced.
enum NotReplaced {
    /// The content cannot be written.
    Content(Error),
    /// No other file can take its place: for example, it is a mount, or its directory is read-only.
    Entry(Error),
}

impl From<Error> for NotReplaced {
    fn from(error: Error) -> Self {
        Self::Entry(error)
    }
}

fn with_size(size: u64) -> Attributes {
    Attributes { size: Some(size), ..Attributes::default() }
}

fn remote(path: &str) -> RemotePath {
    RemotePath::new(path.as_bytes().to_vec())
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Lost(_) => Failure::unreachable("lost the connection to the space"),
        error => error.into(),
    }
}

fn not_a_file(path: &str) -> Failure {
    Failure::operation(format!("{path} is a directory or a special file: name a regular one"))
}

impl Remote {
    /// Connects to a space for one operation. If the server closes the connection, the failure names its reason.
    pub(crate) async fn with<T>(
        client: &Client,
        space: &str,
        operation: impl AsyncFnOnce(&mut Self) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (stream, connection) =
            stream::open_plain(client, space, stream::Reach::Running).await?;
        let result = match Files::new(stream).await {
            Ok(files) => operation(&mut Self(files)).await,
            Err(error) => Err(failure(error)),
        };
        match (result, connection.carrier.reason()) {
            (Err(lost), Some(reason)) if lost.is_transient() => {
                access::check(client, space, Some(reason.as_str())).await?;
                Err(lost.with_hint("unreachable", &reason))
            }
            (result, _) => result,
        }
    }

    /// Whether a path leads to a file that can be executed.
    pub(crate) async fn is_program(&mut self, path: &str) -> Result<bool, Failure> {
        let mode = self.0.find(&remote(path)).await.map_err(failure)?.and_then(|found| found.mode);
        Ok(mode.is_some_and(|mode| FileKind::of(mode) == FileKind::File && mode & 0o001 != 0))
    }

    /// Returns at most `limit` bytes of a file from an offset on, and its size.
    pub(crate) async fn read(
        &mut self,
        path: &str,
        offset: u64,
        limit: usize,
    ) -> Result<(Vec<u8>, u64), Failure> {
        let found = self.0.stat(&remote(path)).await.map_err(failure)?;
        if found.kind() != Some(FileKind::File) {
            return Err(not_a_file(path));
        }
        let (file, mut bytes) =
            (self.0.open(&remote(path), OpenFlags::READ).await.map_err(failure)?, Vec::new());
        while bytes.len() < limit {
            let at = offset.saturating_add(bytes.len() as u64);
            match self.0.read_at(&file, at, limit - bytes.len()).await.map_err(failure)? {
                end if end.is_empty() => break,
                part => bytes.extend(part),
            }
        }
        Ok((bytes, found.size.unwrap_or(0)))
    }

    /// Replaces a file, or creates it with its directories. It keeps its owner and mode, and a symbolic link is followed.
    pub(crate) async fn write(&mut self, path: &str, content: &[u8]) -> Result<(), Failure> {
        let found = self.0.find(&remote(path)).await.map_err(failure)?;
        if path.ends_with('/') || found.is_some_and(|found| found.kind() != Some(FileKind::File)) {
            return Err(not_a_file(path));
        }
        let (written, state) = match (self.replace(path, found, content).await, found) {
            (Err(NotReplaced::Entry(Error::Entry(_))), Some(old)) => {
                (self.overwrite(&remote(path), old, content).await, "read it before you continue")
            }
            (Err(NotReplaced::Entry(error) | NotReplaced::Content(error)), _) => {
                (Err(error), "it is unchanged")
            }
            (Ok(()), _) => return Ok(()),
        };
        written.map_err(|error| match error {
            Error::Entry(why) => {
                Failure::operation(format!("cannot write {path} ({why}); {state}"))
            }
            error => failure(error),
        })
    }

    /// Writes a partial file next to the target, and renames it.
    async fn replace(
        &mut self,
        path: &str,
        old: Option<Attributes>,
        content: &[u8],
    ) -> Result<(), NotReplaced> {
        let target = self.prepare(path, old).await.map_err(NotReplaced::Content)?;
        let stamp = Stamp::of(&with_size(content.len() as u64));
        let part = target.with_name(&stamp.part_name(target.name().unwrap_or_default(), |_| false));
        let replaced: Result<(), NotReplaced> = async {
            // An interrupted attempt has left it.
            if self.0.entry(&part).await?.is_some() {
                self.0.remove(&part).await?;
            }
            let how = OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::EXCLUSIVE;
            let file = self.0.open(&part, how).await?;
            self.fill(file, 0, content).await.map_err(NotReplaced::Content)?;
            let Attributes { owner, mode, .. } = old.unwrap_or_default();
            if owner.is_some() && self.0.stat(&part).await?.owner != owner {
                self.0.set(&part, Attributes { owner, ..Attributes::default() }).await?;
            }
            self.0.set(&part, with_mode(mode.unwrap_or(0o644) & 0o7777)).await?;
            self.0.rename(&part, &target).await.map_err(NotReplaced::Entry)
        }
        .await;
        if let Err(NotReplaced::Entry(Error::Entry(_)) | NotReplaced::Content(Error::Entry(_))) =
            &replaced
        {
            self.0.remove(&part).await.ok();
        }
        replaced
    }

    /// Refuses a read-only file, and creates the directories of a new one. Returns its path behind a link.
    async fn prepare(&mut self, path: &str, old: Option<Attributes>) -> Result<RemotePath, Error> {
        let (files, target) = (&mut self.0, remote(path));
        // A rename would ignore that the file is read-only.
        if old.and_then(|old| old.mode).is_some_and(|mode| mode & 0o200 == 0) {
            let file = files.open(&target, OpenFlags::WRITE).await?;
            files.close(file, Ok(())).await?;
        }
        let parents = path.match_indices('/').filter_map(|(at, _)| path.get(..at));
        for parent in parents.filter(|parent| old.is_none() && !parent.is_empty()).map(remote) {
            if files.find(&parent).await?.is_none() {
                files.create_directory(&parent).await?;
                files.set(&parent, with_mode(0o755)).await?;
            }
        }
        let kind = files.entry(&target).await?.and_then(|entry| entry.kind());
        if kind == Some(FileKind::Link) { files.resolve(&target).await } else { Ok(target) }
    }

    /// Writes into a file that cannot be replaced. The file grows first, so that a full disk leaves the old content.
    async fn overwrite(
        &mut self,
        path: &RemotePath,
        old: Attributes,
        content: &[u8],
    ) -> Result<(), Error> {
        let (old_size, size) = (old.size.ok_or_else(Error::invalid)?, content.len() as u64);
        let shared = usize::try_from(old_size).unwrap_or(usize::MAX).min(content.len());
        let (head, growth) = content.split_at(shared);
        let file = self.0.open(path, OpenFlags::WRITE).await?;
        let grown = self.fill(file, old_size, growth).await;
        if matches!(grown, Err(Error::Entry(_))) {
            self.0.set(path, with_size(old_size)).await.ok();
        }
        grown?;
        let file = self.0.open(path, OpenFlags::WRITE).await?;
        self.fill(file, 0, head).await?;
        if size < old_size { self.0.set(path, with_size(size)).await } else { Ok(()) }
    }

    /// Writes bytes from an offset on, and closes the file.
    async fn fill(&mut self, file: Handle, offset: u64, mut content: &[u8]) -> Result<(), Error> {
        let next = |length: u32| {
            Ok(content.split_off(..content.len().min(length as usize)).unwrap_or_default().to_vec())
        };
        let written = self.0.write(&file, offset, next).await;
        self.0.close(file, written).await
    }

    /// Returns the entries of a directory. It stops reading once it has more than `limit`.
    pub(crate) async fn list(&mut self, path: &str, limit: usize) -> Result<Vec<Name>, Failure> {
        let (directory, mut all) =
            (self.0.open_directory(&remote(path)).await.map_err(failure)?, Vec::new());
        // Two of them are `.` and `..`.
        while all.len() <= limit + 2 {
            match self.0.list(&directory).await.map_err(failure)? {
                end if end.is_empty() => break,
                names => all.extend(names),
            }
        }
        all.retain(|entry| !matches!(&*entry.name, b"." | b".."));
        Ok(all)
    }
}
