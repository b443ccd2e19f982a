//! Checks what a start needs of the engine, while the previous generation still runs. It only fetches images.

use std::collections::BTreeMap;

use knot_core::{
    agent::workspace::digest,
    model::{Persist, SystemVolume},
};
use knot_engine::{Images, InstanceSpec, Progress, Systems};
use knot_facts::{failure::Failure, guests::hides_old_files, indexes::volumes_of, systems::key_of};
use knot_records::{SetupProblemKind, SpaceStatus, StartBasis};
use serde_json::json;

use super::{Setup, basis, saved::Saved, systems::RETENTION};
use crate::{
    context::own_images::check_image,
    files::volumes::{OTHER_VOLUMES, check_declared},
};

/// One mebibyte, in bytes.
const MIB: u64 = 1 << 20;

impl Setup<'_> {
    /// Returns why this start could not replace the `running` generation. In a new term, each system gets a new container.
    ///
    /// The images must be available, and have their users. The template's image must have no file
    /// where a volume needs a directory, unless the space is a development container or changes its
    /// engine. A system that gets a new container needs room for its changes a second time. The template
    /// must declare no unused volume that the guests have not had.
    pub(crate) async fn check(
        &self,
        running: &SpaceStatus,
        progress: &Progress,
    ) -> Result<(), Failure> {
        self.plain.check()?;
        self.check_unused_volumes()?;
        if let Some(images) = self.driver.images() {
            self.check_images(images, running, progress).await?;
        }
        // Last, because images take room too.
        match self.driver.systems() {
            Some(engine) if self.copies_systems(engine, running) => self.check_room(engine).await,
            _ => Ok(()),
        }
    }

    /// Returns the rights and settings of this start.
    pub(crate) fn basis(&self) -> StartBasis {
        let mut basis = basis::rights(&self.context.replica, self.space, self.template);
        if self.template.persist == Persist::All {
            (basis.containers, basis.limits) = (self.hash_of_containers(), self.named_limits());
        }
        basis
    }

    /// Returns whether this start gets neither the owner's variables nor the network of the owner's other spaces.
    pub(crate) fn fits_guests(&self) -> bool {
        !self.grants.has_owners_variable
            && (self.space.is_apart() || !self.driver.platform().runs_containers())
    }

    /// Checks the volumes of the template and of its services. Only the start knows those of a repository.
    fn check_unused_volumes(&self) -> Result<(), Failure> {
        let mut declared = self.template.volumes.clone();
        for name in self.template_services().into_iter().flat_map(|one| one.volumes.into_values()) {
            let path = format!("{OTHER_VOLUMES}/{name}");
            declared.entry(name).or_insert(path);
        }
        check_declared(self.context, self.space, &declared).map(drop)
    }

    async fn check_images(
        &self,
        images: &dyn Images,
        running: &SpaceStatus,
        progress: &Progress,
    ) -> Result<(), Failure> {
        // A system that stays keeps its version of the image, and its own users.
        let is_new = |service: &str, image: &str| {
            self.space.rebuild > self.space.rebuilt
                || running.files.systems.keys.get(service) != Some(&key_of(image))
        };
        if !self.has_saved_image().await {
            // The agent of a development container starts as root.
            let needs_user = is_new("", &self.plain.image) && self.images().is_none();
            let id = check_image(images, &self.plain, needs_user.then_some(""), progress).await?;
            if self.images().is_none() && running.config_hash != self.plain.config_hash {
                self.check_mount_points(images, &id).await?;
            }
        }
        for service in self.template_services() {
            let (name, container) = (&service.spec.name, &service.spec.container);
            let user = is_new(name, &container.image).then_some(service.spec.user.as_str());
            // The restart cannot harm a service that has failed already.
            if let Err(Failure(why)) = check_image(images, container, user, progress).await
                && !has_failed(running, name)
            {
                return Err(Failure(format!("service {name}: {why}")));
            }
        }
        Ok(())
    }

    async fn check_mount_points(&self, images: &dyn Images, id: &str) -> Result<(), Failure> {
        let image = &self.plain.image;
        for (name, path) in &self.template.volumes {
            if let Some(file) = images.blocking_file(id, path).await? {
                return Err(Failure(format!(
                    "the volume {name} needs a directory at {path}, but the image {image} has the \
                     file {file}; give the volume another path in the template"
                )));
            }
        }
        Ok(())
    }

    /// Returns whether the space starts from the image of its repository, without a build.
    async fn has_saved_image(&self) -> bool {
        let Some(images) = self.images() else { return false };
        let Some((saved, _)) = Saved::find_any(images, self.space).await else { return false };
        let is_applied =
            self.is_marked(Some(&*saved)) || saved.volumes_reset_at == self.space.volumes_reset_at;
        is_applied && saved.is_on(self.template) && !self.is_rebuild_asked(Some(&*saved))
    }

    /// Returns whether this start resets a system, or gives one a new container. All of them then get one: the
    /// space mounts the previous changes, and services are bound to its container.
    fn copies_systems(&self, engine: &dyn Systems, running: &SpaceStatus) -> bool {
        let (systems, volumes) = (&running.files.systems, self.system_volumes());
        let loses_mount = systems.previous.iter().any(|(name, since)| {
            self.context.replica.has_passed(*since, RETENTION)
                || !volumes.iter().any(|volume| volume.name == *name)
        });
        let has_changed = match &running.basis {
            Some(then) => {
                basis::needs_containers(then, &self.basis(), engine.changes_limits_in_place())
            }
            None => running.config_hash != self.plain.config_hash,
        };
        let moves_old_files = !systems.previous.is_empty()
            && running.audience.has_old_files == hides_old_files(self.space);
        let has_new_term = self.plain.launch.generation.term > running.generation.term;
        self.space.rebuild > self.space.rebuilt
            || loses_mount
            || moves_old_files
            || has_changed
            || has_new_term
    }

    /// Checks each system on its own, because its old container goes before the next system is copied.
    async fn check_room(&self, engine: &dyn Systems) -> Result<(), Failure> {
        for volume in self.system_volumes() {
            let Some(system @ SystemVolume::Current(_)) = SystemVolume::parse(&volume.name) else {
                continue;
            };
            let room = engine.room(self.volume_named(&volume.name).id).await?;
            if room.needed > room.free {
                return Err(Failure(format!(
                    "copying the changes to {} needs {} MiB, but the engine has {} MiB free; delete \
                     files in the space, or ask an admin to make room",
                    system.describe(),
                    room.needed.div_ceil(MIB),
                    room.free / MIB
                )));
            }
        }
        Ok(())
    }

    fn hash_of_containers(&self) -> String {
        #[rustfmt::skip]
        let InstanceSpec {
            launch, image, network, allow_sudo, shm_size, bind_mounts, published, capabilities,
            devices, user, runtime, privileged, outgoing,
            // These are limits.
            memory: _, cpus: _, max_processes: _,
            // Each start passes these in a file, or no container has them.
            config_hash: _, pull: _, entrypoint: _, command: _, environment: _, registry: _, job: _,
            desired_change: _, home: _, shares_editor: _, relay: _,
            // The layout derives these from the volumes and services.
            mounts: _, hosts: _, description: _, system: _, restart: _, checkout: _, read_only: _,
            binds: _, new_sources: _, own_names: _,
        } = &self.plain;
        let attached = volumes_of(&self.context.replica, self.space.id()).into_iter();
        let attached = attached.filter(|volume| volume.is_attached(volume.id()));
        let attached =
            BTreeMap::from_iter(attached.map(|one| (one.id().to_string(), one.path.clone())));
        let services = self.template.declared_services().into_iter();
        let services = Vec::from_iter(services.map(|(name, one)| (name, one.image, one.volumes)));
        let binds =
            Vec::from_iter(bind_mounts.iter().map(|one| (&one.source, &one.path, one.read_only)));
        let ports = Vec::from_iter(published.iter().map(ToString::to_string));
        let all = json!([
            [launch.name, image, user, launch.stop_limit(), shm_size],
            [network, ports, outgoing.is_some(), services],
            [allow_sudo, capabilities, devices, runtime, privileged],
            [self.template.allow_docker, self.images().is_some()],
            [self.template.volumes, attached, binds],
        ]);
        digest(all.to_string().as_bytes())
    }

    fn named_limits(&self) -> BTreeMap<String, u64> {
        let own = [
            ("memory", self.plain.memory),
            ("millicpus", self.template.millicpus),
            ("processes", Some(self.plain.process_limit())),
        ];
        let services = self.template.declared_services().into_iter();
        let services = services.map(|(name, service)| (format!("memory/{name}"), service.memory));
        let all = own.into_iter().map(|(name, limit)| (name.to_owned(), limit)).chain(services);
        all.filter_map(|(name, limit)| Some((name, limit?))).collect()
    }
}

fn has_failed(status: &SpaceStatus, service: &str) -> bool {
    let mut problems = status.workspace.iter().flat_map(|workspace| &workspace.home_problems);
    problems.any(|one| one.kind == SetupProblemKind::ServiceFailed && one.subject == service)
}
