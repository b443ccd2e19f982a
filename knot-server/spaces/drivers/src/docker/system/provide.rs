//! Gives a system a container with the settings of a start.

use bollard::models::ContainerCreateBody;
use knot_core::agent::{
    system::{ENTER, Job, NEW_PATH, Origin},
    workspace::digest,
};
use knot_reconciler::drivers::{Fit, InstanceSpec, Progress, StartError, SystemSpec, VolumeSpec};
use tokio::sync::OwnedMutexGuard;

use super::{
    base::{self, Comparison, Form},
    kept::{Kept, commit_system},
};
use crate::docker::{
    Docker,
    agent::AGENT_PATH,
    container::{Container, Program, Role, SystemLabels},
    engine::{Client, Entry},
    image::{self, Image},
    labels::DESCRIPTION,
    ownership::Ownership,
    stop, volume,
};

/// The number of layers from which a system is packed and unpacked again. Engines allow about 125.
const MAX_LAYERS: usize = 110;

/// A system that a start has locked, and that does not run.
pub(in crate::docker) struct Opened {
    /// The image that it began with.
    pub(in crate::docker) base: Image,
    pub(super) origin: Origin,
    volume: VolumeSpec,
    form: Form,
    _guard: OwnedMutexGuard<()>,
}

impl Docker {
    /// Locks the system of a start. `image` is the current version of the specification's image.
    pub(in crate::docker) async fn open_system(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        system: &SystemSpec,
        image: &Image,
        progress: &Progress,
    ) -> Result<Opened, StartError> {
        let (failed, guard) =
            (self.failed("prepare the system"), self.systems.lock(system.volume.id).await);
        // It may wait for a helper, or belong to an instance that has ended.
        if let Some(kept) = self.settle(client, system.volume.id).await.map_err(failed)? {
            stop::dismiss(client, &kept.container).await.map_err(failed)?;
        }
        let Comparison { form, fit, base } =
            self.compare(client, spec, system, image, progress).await?;
        if !matches!(fit, Fit::Current | Fit::Outdated) {
            let cause = "the system is based on another image; start the space again".to_owned();
            return Err(StartError::Image { image: spec.image.clone(), cause });
        }
        let origin = base::origin(system, &base);
        Ok(Opened { base, origin, volume: system.volume.clone(), form, _guard: guard })
    }

    /// Returns the container of a system, with these settings. `head` begins its name. The user of an
    /// instance gets the directories that come into being with a new container.
    pub(super) async fn provide(
        &self,
        client: &Client,
        system: &Opened,
        mut container: Container<'_>,
        head: &str,
        progress: &Progress,
    ) -> Result<Kept, StartError> {
        let (failed, id) = (self.failed("prepare the system"), system.volume.id);
        let instance = match container.role {
            Role::Instance { spec, .. } => Some(spec),
            Role::Service { .. } | Role::Gate { .. } | Role::Scratch => None,
        };
        container.program = Program::as_root(&[AGENT_PATH, ENTER]);
        // A stopped container cannot start in a network that was created again.
        let network = match container.network.as_str() {
            mode if mode.starts_with("container:") => None,
            name => client.network(name).await.ok().flatten().and_then(|network| network.id),
        };
        let settings =
            hash(&container.fixed_settings(self.owner), network.as_deref(), &system.origin.key)
                .map_err(|error| failed(error.into()))?;
        let description = instance.and_then(|spec| spec.description.as_ref());
        let image = match &system.form {
            Form::Container(kept)
                if kept.settings() == settings
                    && description.is_none_or(|text| text == kept.label(DESCRIPTION)) =>
            {
                volume::remove(client, self.owner, id).await?;
                return Ok((**kept).clone());
            }
            Form::Container(kept) => {
                progress.line("the settings have changed: moving the system into a new container");
                self.save_flat(client, system, kept).await?
            }
            Form::Packed => {
                progress.line("unpacking the system");
                self.unpack(client, system).await?
            }
            Form::New => system.base.id.clone(),
        };
        let mut files = system.base.clone();
        files.id.clone_from(&image);
        let ownership = match instance {
            Some(spec) => self.ownership_or_none(client, spec, &files, progress).await?,
            None => Ownership::default(),
        };
        for mount in &mut container.mounts {
            mount.target =
                mount.target.as_deref().map(|path| ownership.mount_point(path).to_owned());
        }
        self.resolve_mount_points(client, &system.base, &mut container.mounts)
            .await
            .map_err(failed)?;
        let origin = serde_json::to_string(&system.origin).map_err(|error| failed(error.into()))?;
        (container.image, container.system) = (image, Some(SystemLabels { id, origin, settings }));
        let new = self.create_scratch(client, &container).await;
        let new = new.map_err(|failure| self.flavour.create(failure))?;
        self.tolerate(ownership.apply(client, &new.name).await, progress)?;
        if matches!(system.form, Form::New) {
            let mark = Entry::file(NEW_PATH, 0o755, &[]);
            client.unpack(&new.name, "/", &[mark]).await.map_err(failed)?;
        }
        let kept = self.replace(client, new, head, id).await.map_err(failed)?;
        volume::remove(client, self.owner, id).await?;
        Ok(kept)
    }

    /// Returns the id of an image with the files of a packed system.
    async fn unpack(&self, client: &Client, system: &Opened) -> Result<String, StartError> {
        let (failed, id) = (self.failed("unpack the system"), system.volume.id);
        let done =
            self.run_job(client, Job::Unpack, &system.base.id, id, None).await.map_err(failed)?;
        let image = commit_system(client, &done.name, id, &system.origin).await;
        done.remove(client).await;
        Ok(image.map_err(failed)?)
    }

    /// Returns the id of an image with the files of a container, and with room for further layers.
    async fn save_flat(
        &self,
        client: &Client,
        system: &Opened,
        kept: &Kept,
    ) -> Result<String, StartError> {
        let failed = self.failed("save the system");
        let image = self.save_system(client, kept).await.map_err(failed)?;
        let layers = image::inspect(client, &image).await.map_err(failed)?.layers.len();
        if layers < MAX_LAYERS.max(system.base.layers.len() + 3) {
            return Ok(image);
        }
        volume::ensure(client, self.owner, &system.volume).await?;
        let done = self
            .run_job(client, Job::Pack, &image, system.volume.id, None)
            .await
            .map_err(failed)?;
        done.remove(client).await;
        self.unpack(client, system).await
    }
}

/// Returns a hash of everything that only a new container can change.
fn hash(
    body: &ContainerCreateBody,
    network: Option<&str>,
    key: &str,
) -> serde_json::Result<String> {
    let mut all = serde_json::to_value((body, network, key))?;
    all.sort_all_objects();
    Ok(digest(all.to_string().as_bytes()))
}
