//! Empties the volumes of services that a restart has stopped.

use std::collections::BTreeSet;

use futures_util::FutureExt as _;
use knot_core::{
    id::Id,
    model::{Space, Volume},
};
use knot_engine::{Mount, Services};
use knot_facts::failure::Failure;
use tokio::sync::Mutex;

use super::Restarter;
use crate::{
    files::{
        Storage,
        emptying::{Emptying, Error},
    },
    setup::{reporter::Reporter, starter::Startup},
};

impl Restarter<'_> {
    /// Empties the volumes of these mounts, and records each for a service at once: a stop or a crash may follow.
    pub(super) async fn empty(
        self,
        engine: &dyn Services,
        startup: &Startup,
        mounts: &[Mount],
        (reporter, service): (&Reporter<'_>, &str),
        cancellation: &Mutex<()>,
    ) -> Result<(), Error> {
        let space = Id::<Space>::from_uuid(self.instance.labels.space);
        for name in BTreeSet::from_iter(mounts.iter().map(|mount| &mount.volume.name)) {
            let Some(volume) = self.context.replica.get(Volume::id_of(space, name)) else {
                continue;
            };
            let storage = Storage::holding(self.context, space).await?;
            let emptying = Emptying { storage: &storage, volume: &volume };
            let (aside, _guard) = if startup.mounted.contains_key(name) {
                let images = startup.images_of(name);
                let prepared = emptying.prepare(engine, &images).boxed().await?;
                let guard = cancellation.lock().await;
                (prepared.finish().boxed().await?, Some(guard))
            } else {
                (emptying.replace().await?, None)
            };
            let emptied = aside.map(|aside| (name.clone(), aside));
            reporter.update_service(service, |own| own.emptied.extend(emptied));
            reporter.publish().await;
        }
        Ok(())
    }

    /// Completes the emptying of a service's volume, if the end of the server's process has interrupted its deletion.
    pub(super) async fn resume_emptying(self, service: &str) -> Result<(), Error> {
        let Some((engine, startup, _)) = self.load() else { return Ok(()) };
        let space = Id::<Space>::from_uuid(self.instance.labels.space);
        let mut mounts = Vec::<Mount>::new();
        for (spec, _) in &startup.services {
            if spec.name == service {
                mounts.extend(startup.volumes_of(spec).cloned());
            }
        }
        for mount in mounts {
            let volume = self.context.replica.get(Volume::id_of(space, &mount.volume.name));
            let mounted = startup.mounted.get(&mount.volume.name).copied();
            let Some((volume, mounted)) = volume.zip(mounted) else { continue };
            let storage = Storage::holding(self.context, space).await?;
            let emptying = Emptying { storage: &storage, volume: &volume };
            if emptying.is_interrupted(mounted) {
                emptying.resume(engine, mounted).boxed().await?;
                // An entrypoint may have noted outside the volume that it has filled it.
                let group = startup.group_of(service, &[mount]);
                engine.remove_named_services(self.instance, &group).await.map_err(Failure::from)?;
            }
        }
        Ok(())
    }
}

impl Startup {
    /// Returns the image of each service that has a volume, and the mount point there.
    fn images_of(&self, volume: &str) -> Vec<(&str, &str)> {
        let mut all = Vec::new();
        for (spec, _) in &self.services {
            let mounts = self.volumes_of(spec).filter(|mount| mount.volume.name == volume);
            all.extend(mounts.map(|mount| (spec.container.image.as_str(), mount.path.as_str())));
        }
        all
    }
}
