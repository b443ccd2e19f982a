//! Describes the job that gives a new container the files of a packed system as hard links.
//!
//! No link can cross a mount, so the job mounts the engine's whole data directory. It runs only the
//! agent's program, in an empty image. The volume stays complete until the container counts, and
//! the home removes it before any program runs.
//!
//! Links need an engine that reports an upper directory on the file system of its volumes, as
//! `overlay2` and Podman's `overlay` do. With others, and for files with extended attributes,
//! unpacking writes the changes once more.
//!
//! Links into the containerd store were rejected. With Docker's usual systemd unit, its snapshots
//! are in `/var/lib/containerd`, and the volumes in `/var/lib/docker`. The job would need write
//! access to all of `/var/lib`, with the data of other programs.

use bollard::models::{Mount, MountBindOptions};
use knot_core::agent::system::{JOB, LINK};
use uuid::Uuid;

use super::root::bind;
use crate::docker::{
    Docker,
    agent::AGENT_PATH,
    container::Container,
    empty,
    engine::{Client, EngineResult},
    scratch::bare,
    volume,
};

/// Mount point of the engine's directory. A link needs both of its ends in one mount.
const STORAGE: &str = "/.knot-storage";

impl Docker {
    /// Returns the job's container; `None` if the engine's storage does not allow links.
    pub(super) async fn linker(
        &self,
        client: &Client,
        packed: Uuid,
        new: &str,
    ) -> EngineResult<Option<Container<'static>>> {
        let name = volume::name(self.owner, packed);
        let (Some(found), Some(details)) =
            (client.volume(&name).await?, client.inspect(new).await?)
        else {
            return Ok(None);
        };
        let upper = details.graph_driver.as_ref().and_then(|driver| driver.data.get("UpperDir"));
        let Some((top, from, to)) = upper.and_then(|upper| paths(&found.mountpoint, upper)) else {
            return Ok(None);
        };
        // It must not keep the roots of other containers mounted.
        let options = MountBindOptions { non_recursive: Some(true), ..MountBindOptions::default() };
        let mounts = vec![Mount { bind_options: Some(options), ..bind(top, STORAGE) }];
        let command = [AGENT_PATH, JOB, LINK, from.as_str(), to.as_str()];
        let mut container = bare(&empty::ensure(client).await?, &command, mounts);
        container.visited_root = details.id;
        Ok(Some(container))
    }
}

/// Returns the engine's directory if it has both a volume and an upper directory, and their paths in the job.
fn paths<'a>(volume: &'a str, upper: &str) -> Option<(&'a str, String, String)> {
    let (top, _) = volume.rsplit_once("/volumes/").filter(|(top, _)| !top.is_empty())?;
    let inside = |path: &str| {
        let rest = path.strip_prefix(top)?.strip_prefix('/')?;
        Some(format!("{STORAGE}/{rest}"))
    };
    Some((top, inside(volume)?, inside(upper)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_job_gets_no_more_than_the_directory_of_the_engine() {
        let (from, to) =
            (format!("{STORAGE}/volumes/a/_data"), format!("{STORAGE}/overlay2/b/diff"));
        let volume = "/volumes/docker/volumes/a/_data";
        assert_eq!(
            paths(volume, "/volumes/docker/overlay2/b/diff"),
            Some(("/volumes/docker", from, to))
        );
        assert_eq!(paths(volume, "/volumes/docker-2/overlay2/b/diff"), None);
        assert_eq!(paths("/volumes/a/_data", "/overlay2/b/diff"), None);
    }
}
