//! Reads, writes and lists single paths of a space, in memory. Each operation can be repeated.

use knot_protocol::sftp::{FileKind, Name, OpenFlags};

use super::{
    copy_path::RemotePath,
    error::Error,
    files::{Files, with_mode},
    stream,
};
use crate::{client::Client, failure::Failure};

/// Access to the files of a space.
pub(crate) struct Remote(Files);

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
    pub(crate) async fn open(client: &Client, space: &str) -> Result<Self, Failure> {
        let (stream, _) = stream::open(client, space, stream::Reach::Running).await?;
        Files::new(stream).await.map(Self).map_err(failure)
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

    /// Replaces the content of a file, or creates it with its directories.
    pub(crate) async fn write(&mut self, path: &str, mut content: &[u8]) -> Result<(), Failure> {
        let found = self.0.find(&remote(path)).await.map_err(failure)?;
        if found.is_some_and(|found| found.kind() != Some(FileKind::File)) {
            return Err(not_a_file(path));
        }
        let files = &mut self.0;
        let written = async {
            let parents = path.match_indices('/').filter_map(|(at, _)| path.get(..at));
            for parent in parents.filter(|parent| found.is_none() && !parent.is_empty()).map(remote)
            {
                if files.find(&parent).await?.is_none() {
                    files.create_directory(&parent).await?;
                    files.set(&parent, with_mode(0o755)).await?;
                }
            }
            let file = files
                .open(&remote(path), OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::TRUNCATE)
                .await?;
            if found.is_none() {
                files.set(&remote(path), with_mode(0o644)).await?;
            }
            let next = |length: u32| {
                Ok(content
                    .split_off(..content.len().min(length as usize))
                    .unwrap_or_default()
                    .to_vec())
            };
            let written = files.write(&file, 0, next).await;
            files.close(file, written).await
        };
        written.await.map_err(failure)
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
