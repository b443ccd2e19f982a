//! Reads and writes the files of a container, which need not run. Engines transfer them as tar archives.

use std::io;

use bollard::query_parameters::{
    ContainerArchiveInfoOptionsBuilder, DownloadFromContainerOptionsBuilder,
    UploadToContainerOptionsBuilder,
};
use futures_util::TryStreamExt as _;
use knot_core::clock::Timestamp;

use super::{
    OPERATION_TIMEOUT, RESPONSE_TIMEOUT,
    failure::{is_status, with_timeout},
    flavour::Client,
    protocol::EngineResult,
};

/// Maximum size of the archive of a tree that counts as having only directories. Each takes at least
/// 512 bytes.
const MAX_SKELETON_SIZE: usize = 64 << 10;
/// Maximum size of a text file that is read.
const MAX_TEXT_SIZE: usize = 4 << 20;

/// The type of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Missing,
    Directory,
    /// A symbolic link, with the absolute path that it finally leads to.
    Link(String),
    Other,
}

/// The owner and the permissions of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Access {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mode: u32,
}

impl Access {
    /// Belongs to root; all others may read and execute.
    pub(super) const ROOT: Self = Self { uid: 0, gid: 0, mode: 0o755 };
}

/// A directory that contains nothing but a few other directories.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Skeleton {
    /// Podman does not reveal owners: it reports the container's user for all files.
    pub(super) access: Access,
    /// The relative paths of all directories in it.
    pub(super) directories: Vec<String>,
}

/// An entry of an archive to unpack.
pub(super) struct Entry<'a> {
    /// The path, relative to where the archive is unpacked.
    pub(super) path: &'a str,
    pub(super) access: Access,
    /// The content of a file; `None` for a directory.
    pub(super) content: Option<&'a [u8]>,
}

/// Returns the type of a path.
pub(super) async fn kind(client: &Client, container: &str, path: &str) -> EngineResult<Kind> {
    // The bits of Go's `FileMode`.
    const DIRECTORY: u32 = 1 << 31;
    const LINK: u32 = 1 << 27;
    let options = ContainerArchiveInfoOptionsBuilder::new().path(path).build();
    let request = client.api.get_container_archive_info(container, Some(options));
    match with_timeout(RESPONSE_TIMEOUT, request).await {
        Ok(found) if found.file_mode & LINK != 0 => Ok(Kind::Link(found.link_target)),
        Ok(found) if found.file_mode & DIRECTORY != 0 => Ok(Kind::Directory),
        Ok(_) => Ok(Kind::Other),
        Err(failure) if is_status(&failure, 404) => Ok(Kind::Missing),
        Err(failure) => Err(failure),
    }
}

/// Reads a directory; `None` if it contains a file, or many directories.
pub(super) async fn skeleton(
    client: &Client,
    container: &str,
    path: &str,
) -> EngineResult<Option<Skeleton>> {
    let Some(bytes) = download(client, container, path, MAX_SKELETON_SIZE).await? else {
        return Ok(None);
    };
    let mut archive = tar::Archive::new(bytes.as_slice());
    let (mut root, mut directories) = (None, Vec::new());
    for entry in archive.entries()? {
        let entry = entry?;
        let header = entry.header();
        if !header.entry_type().is_dir() {
            return Ok(None);
        }
        let name = String::from_utf8_lossy(&entry.path_bytes()).trim_matches('/').to_owned();
        let Some((prefix, _)) = &root else {
            let id = |id: u64| u32::try_from(id).map_err(io::Error::other);
            let (uid, gid) = (id(header.uid()?)?, id(header.gid()?)?);
            root = Some((format!("{name}/"), Access { uid, gid, mode: header.mode()? & 0o7777 }));
            continue;
        };
        directories.push(name.strip_prefix(prefix).unwrap_or(&name).to_owned());
    }
    Ok(root.map(|(_, access)| Skeleton { access, directories }))
}

/// Reads a text file. It is empty if it does not exist, or is too large.
pub(super) async fn text(client: &Client, container: &str, path: &str) -> EngineResult<String> {
    let path = match kind(client, container, path).await? {
        Kind::Link(target) => target,
        Kind::Other => path.to_owned(),
        Kind::Missing | Kind::Directory => return Ok(String::new()),
    };
    let bytes = download(client, container, &path, MAX_TEXT_SIZE).await?.unwrap_or_default();
    let mut content = Vec::new();
    if let Some(entry) = tar::Archive::new(bytes.as_slice()).entries()?.next() {
        io::copy(&mut io::Read::take(entry?, MAX_TEXT_SIZE as u64), &mut content)?;
    }
    Ok(String::from_utf8_lossy(&content).into_owned())
}

/// Returns the archive of a path; `None` if the path does not exist or the archive exceeds `max`
/// bytes.
pub(super) async fn download(
    client: &Client,
    container: &str,
    path: &str,
    max: usize,
) -> EngineResult<Option<Vec<u8>>> {
    let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
    let read = async {
        let mut chunks = Box::pin(client.api.download_from_container(container, Some(options)));
        let mut bytes = Vec::new();
        while let Some(chunk) = chunks.try_next().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > max {
                return Ok(None);
            }
        }
        Ok(Some(bytes))
    };
    match with_timeout(RESPONSE_TIMEOUT, read).await {
        Err(failure) if is_status(&failure, 404) => Ok(None),
        read => read,
    }
}

/// Creates files and directories below `path`. A directory that exists keeps its content, and gets
/// the entry's owner and permissions.
pub(super) async fn unpack(
    client: &Client,
    container: &str,
    path: &str,
    entries: &[Entry<'_>],
) -> EngineResult<()> {
    upload(client, container, path, pack(entries)?).await
}

/// Like [`unpack`], but a file replaces a directory with all that is in it, and the reverse.
pub(super) async fn replace(
    client: &Client,
    container: &str,
    path: &str,
    entries: &[Entry<'_>],
) -> EngineResult<()> {
    for entry in entries {
        send(client, container, path, pack(std::slice::from_ref(entry))?, true).await?;
    }
    Ok(())
}

fn pack(entries: &[Entry<'_>]) -> io::Result<Vec<u8>> {
    let now = u64::try_from(Timestamp::now().0 / 1_000).unwrap_or_default();
    let mut archive = tar::Builder::new(Vec::new());
    for Entry { path, access, content } in entries {
        let mut header = tar::Header::new_gnu();
        header.set_uid(access.uid.into());
        header.set_gid(access.gid.into());
        header.set_mode(access.mode);
        header.set_mtime(now);
        if content.is_none() {
            header.set_entry_type(tar::EntryType::Directory);
        }
        let content = content.unwrap_or_default();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content)?;
    }
    archive.into_inner()
}

/// Unpacks a tar archive below `path`.
pub(super) async fn upload(
    client: &Client,
    container: &str,
    path: &str,
    archive: Vec<u8>,
) -> EngineResult<()> {
    send(client, container, path, archive, false).await
}

/// Creates symbolic links, each with its absolute path and its destination. They replace directories too.
pub(super) async fn link(
    client: &Client,
    container: &str,
    links: &[(&str, &str)],
) -> EngineResult<()> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, destination) in links {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mode(0o777);
        header.set_size(0);
        archive.append_link(&mut header, path.trim_start_matches('/'), destination)?;
    }
    send(client, container, "/", archive.into_inner()?, true).await
}

async fn send(
    client: &Client,
    container: &str,
    path: &str,
    archive: Vec<u8>,
    replaces_directories: bool,
) -> EngineResult<()> {
    // By default, Podman gives everything to the container's user.
    let options = UploadToContainerOptionsBuilder::new().path(path).copy_uidgid("false");
    let options = options.no_overwrite_dir_non_dir(&(!replaces_directories).to_string()).build();
    let body = bollard::body_full(archive.into());
    let request = client.api.upload_to_container(container, Some(options), body);
    with_timeout(OPERATION_TIMEOUT, request).await
}
