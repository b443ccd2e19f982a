//! Copies files of the checkout into a service, if no [bind](super::binds) is possible. A copy never destroys a file in a volume.

use std::{io, path::Path};

use bollard::models::{Mount, MountType, MountVolumeOptions};
use knot_reconciler::drivers::Progress;

use super::engine::{Client, EngineResult, Kind};

/// Maximum size of the archive of a file or directory, in bytes.
const MAX_COPY: usize = 32 << 20;
/// The end of the name under which a volume keeps the file that a copy replaces.
const ASIDE: &str = ".before-bind";
const REMEDY: &str = "Docker 26 and later share each path in the checkout";

/// One copy from an instance to a service.
pub(super) struct Copy {
    pub(super) source: String,
    pub(super) target: String,
    pub(super) is_directory: bool,
    pub(super) is_in_volume: bool,
}

impl Copy {
    /// Returns the mount that hides a volume's directory from the copy. It ends with the container.
    pub(super) fn cover(&self) -> Option<Mount> {
        (self.is_directory && self.is_in_volume).then(|| Mount {
            typ: Some(MountType::VOLUME),
            target: Some(self.target.clone()),
            volume_options: Some(MountVolumeOptions { no_copy: Some(true), ..Default::default() }),
            ..Mount::default()
        })
    }

    pub(super) async fn carry_out(
        &self,
        client: &Client,
        from: &str,
        to: &str,
        progress: &Progress,
    ) -> EngineResult<()> {
        let Self { source, target, .. } = self;
        let Some(original) = client.download(from, source, MAX_COPY).await? else {
            let limit = MAX_COPY >> 20;
            progress.shortfall(&format!(
                "{target} lacks the files of {source}: this engine can only copy them, and at most {limit} MiB; \
                 {REMEDY}"
            ));
            return Ok(());
        };
        progress.shortfall(&format!(
            "{target} is a copy of {source}, so edits arrive only at the next start, and the service's own are \
             lost; {REMEDY}"
        ));
        let aside = format!("{target}{ASIDE}");
        if self.is_in_volume
            && !self.is_directory
            && client.kind(to, target).await? != Kind::Missing
            && client.kind(to, &aside).await? == Kind::Missing
        {
            let too_large =
                || io::Error::other(format!("{target} is in a volume, and too large to keep"));
            let replaced = client.download(to, target, MAX_COPY).await?.ok_or_else(too_large)?;
            client.upload(to, "/", rename(&replaced, &aside)?).await?;
        }
        client.upload(to, "/", rename(&original, target)?).await
    }
}

/// Gives the top entry of an archive another path. Only files, directories and symbolic links remain.
fn rename(archive: &[u8], target: &str) -> io::Result<Vec<u8>> {
    let mut renamed = tar::Builder::new(Vec::new());
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let inner: std::path::PathBuf = entry.path()?.iter().skip(1).collect();
        let path: std::path::PathBuf = Path::new(target).iter().skip(1).chain(&inner).collect();
        let (mut header, link) =
            (entry.header().clone(), entry.link_name()?.map(|link| link.into_owned()));
        match (header.entry_type(), link) {
            (tar::EntryType::Symlink, Some(link)) => {
                renamed.append_link(&mut header, path, link)?
            }
            (tar::EntryType::Regular | tar::EntryType::Directory, _) => {
                renamed.append_data(&mut header, path, entry)?;
            }
            _ => {}
        }
    }
    renamed.into_inner()
}
