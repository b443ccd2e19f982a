//! Empties the volumes of services that a restart has stopped.

use std::collections::{BTreeMap, BTreeSet};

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
        emptying::{Emptying, is_interrupted},
        volumes::{OTHER_VOLUMES, aside},
    },
    setup::{reporter::Reporter, starter::Startup},
};

impl Restarter<'_> {
    /// Returns the mounts of all volumes whose emptying [`is_interrupted`].
    pub(super) fn interrupted(self, startup: &Startup) -> Vec<Mount> {
        let space = Id::<Space>::from_uuid(self.instance.labels.space);
        let is_affected = |mount: &&Mount| {
            let name = &mount.volume.name;
            let volume = self.context.replica.get(Volume::id_of(space, name));
            let found = volume.zip(startup.mounted.get(name));
            found.is_some_and(|(volume, mounted)| is_interrupted(self.context, &volume, *mounted))
        };
        let mut all = Vec::new();
        for (spec, _) in &startup.services {
            all.extend(startup.volumes_of(spec).filter(is_affected).cloned());
        }
        all
    }

    /// Fails if a program of the space would continue to write to a deleted file of one of these volumes.
    pub(super) async fn check_writers(
        self,
        engine: &dyn Services,
        startup: &Startup,
        volumes: &[&String],
    ) -> Result<(), Failure> {
        let mounted = volumes.iter().filter(|name| startup.mounted.contains_key(**name));
        let directories = Vec::from_iter(mounted.map(|name| format!("{OTHER_VOLUMES}/{name}")));
        if !directories.is_empty()
            && let Some(writer) = engine.find_writer(self.instance, &directories).await?
        {
            return Err(Failure(format!("the space's {writer}; end it, and try again")));
        }
        Ok(())
    }

    /// Returns the volume of each mount, with the name that an emptying would give its files.
    pub(super) fn names_for_old_files<'m>(
        self,
        mounts: impl Iterator<Item = &'m Mount>,
    ) -> BTreeMap<String, String> {
        let space = Id::<Space>::from_uuid(self.instance.labels.space);
        let names = mounts.map(|mount| &mount.volume.name);
        names
            .map(|name| (name.clone(), aside::free_name(self.context, space, name, aside::OLD)))
            .collect()
    }

    /// Records which volumes an interrupted restart has emptied, and returns that as a part of a message.
    pub(super) fn settle_emptying(self, reporter: &Reporter<'_>, service: &str) -> String {
        let space = Id::<Space>::from_uuid(self.instance.labels.space);
        let mut message = String::new();
        reporter.update_service(service, |own| {
            for (volume, old) in std::mem::take(&mut own.to_empty) {
                if self.context.replica.get(Volume::id_of(space, &old)).is_none() {
                    message += &format!("; {volume} was not emptied");
                    continue;
                }
                message += &format!("; {volume} was emptied, and {old} has its files");
                own.emptied.insert(volume, old);
            }
        });
        message
    }

    /// Empties the volumes of these mounts, or completes their interrupted emptying. Records the old files of each for a
    /// service at once: a stop or a crash may follow.
    pub(super) async fn empty(
        self,
        engine: &dyn Services,
        startup: &Startup,
        mounts: &[Mount],
        (reporter, service): (&Reporter<'_>, &str),
        cancellation: &Mutex<()>,
    ) -> Result<(), Failure> {
        let space = Id::<Space>::from_uuid(self.instance.labels.space);
        for name in BTreeSet::from_iter(mounts.iter().map(|mount| &mount.volume.name)) {
            let Some(volume) = self.context.replica.get(Volume::id_of(space, name)) else {
                continue;
            };
            let storage = Storage::holding(self.context, space).await?;
            let emptying = Emptying { storage: &storage, volume: &volume };
            let (aside, _guard) = match startup.mounted.get(name).copied() {
                Some(mounted) if is_interrupted(self.context, &volume, mounted) => {
                    let prepared = emptying.resume(mounted).boxed().await?;
                    let _guard = cancellation.lock().await;
                    prepared.finish().boxed().await?;
                    continue;
                }
                Some(_) => {
                    let images = startup.images_of(name);
                    let prepared = emptying.prepare(engine, &images).boxed().await?;
                    // One may have begun during the copy.
                    self.check_writers(engine, startup, &[name]).await?;
                    let guard = cancellation.lock().await;
                    (prepared.finish().boxed().await?, Some(guard))
                }
                None => (emptying.replace().await?, None),
            };
            let emptied = aside.map(|aside| (name.clone(), aside));
            reporter.update_service(service, |own| own.emptied.extend(emptied));
            reporter.publish().await;
        }
        Ok(())
    }

    /// Completes the emptying of a service's volume, if the end of the server's process has interrupted its deletion.
    pub(super) async fn resume_emptying(self, service: &str) -> Result<(), Failure> {
        let Some((engine, startup, _)) = self.load() else { return Ok(()) };
        let mounts = self.interrupted(&startup);
        if !startup.has_any(&[service.to_owned()], &mounts) {
            return Ok(());
        }
        let (reporter, cancellation) = (self.reporter(), Mutex::new(()));
        self.empty(engine, &startup, &mounts, (&reporter, service), &cancellation).await?;
        // An entrypoint may have noted outside the volume that it has filled it.
        let group = startup.group_of(service, &mounts);
        Ok(engine.remove_named_services(self.instance, &group).await?)
    }
}

impl Startup {
    /// Returns whether one of these services has one of these mounts.
    pub(super) fn has_any(&self, services: &[String], mounts: &[Mount]) -> bool {
        self.services.iter().any(|(spec, _)| {
            services.contains(&spec.name) && self.volumes_of(spec).any(|one| mounts.contains(one))
        })
    }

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
