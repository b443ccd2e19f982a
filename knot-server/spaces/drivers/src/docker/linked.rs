//! Mount points below the links that most images have. Some versions of Docker 28 and 29 give no access to the files of
//! a container whose mount is behind an absolute link.

use bollard::models::Mount;

use super::{
    Docker,
    engine::{Client, EngineResult, Flavour, Kind},
    image::Image,
};

/// The directories that are such links in Debian and its relatives, each with a slash.
const LINKS: [&str; 2] = ["/var/run/", "/var/lock/"];

impl Docker {
    /// Replaces these links in the mount points of a new container by their destinations in its image.
    pub(super) async fn resolve_mount_points(
        &self,
        client: &Client,
        image: &Image,
        mounts: &mut [Mount],
    ) -> EngineResult<()> {
        // The engine would cover a moved `VOLUME` with another one.
        let targets = mounts.iter_mut().filter_map(|mount| mount.target.as_mut());
        for target in targets
            .filter(|target| self.flavour == Flavour::Docker && !image.volumes.contains(target))
        {
            let Some((link, rest)) =
                LINKS.iter().find_map(|link| Some((link, target.strip_prefix(link)?)))
            else {
                continue;
            };
            let scratch = self.scratch(client, &image.id, &[]).await?;
            let found = client.kind(&scratch.name, link.trim_end_matches('/')).await;
            scratch.remove(client).await;
            // An image with such a `VOLUME` fails here too, and its start then names the cause.
            if let Ok(Kind::Link(destination)) = found {
                *target = format!("{}/{rest}", destination.trim_end_matches('/'));
            }
        }
        Ok(())
    }
}
