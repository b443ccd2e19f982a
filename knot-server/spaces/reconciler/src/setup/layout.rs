//! Turns the template and the repository's plan into an instance with its volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};

use futures_util::FutureExt as _;
use knot_core::{
    agent::workspace::{DOCKER_VOLUMES, DevContainer, Hook, Stage, line},
    model::{PullPolicy, Repository, SystemVolume, Template, is_path},
};
use knot_devcontainer::{Ceiling, Networking, Plan, Recipe};
use knot_engine::{InstanceSpec, Progress};
use knot_facts::{
    failure::{Failure, StartFailure},
    indexes::volumes_of,
    layout::HOME_VOLUME,
};
use knot_records::{NoticeTopic, Omission};

use super::{
    Origin, Setup, Watched,
    addresses::{NOWHERE, PENDING},
    image_volumes,
    inputs::{Inputs, Revision},
    limits,
    saved::Saved,
    services::{self, Wanted},
    starter::{Dependencies, Startup},
};
use crate::{
    files::volumes::{self, OTHER_VOLUMES},
    migrations::services::spare,
    record::{self, Event, notices},
};

/// Maximum number of named ports and of missing secrets in a record, and the length of each name.
const MAX_NAMES: usize = 64;
/// Maximum length of the home directory in a record, in bytes.
const MAX_HOME_LEN: usize = 256;

/// A space that is ready to be started.
pub(crate) struct Layout {
    pub(crate) spec: InstanceSpec,
    pub(crate) services: Startup,
}

/// A layout whose volumes have only names yet.
struct Draft {
    spec: InstanceSpec,
    /// Mount points by volume name, including those of the template.
    volumes: BTreeMap<String, String>,
    caches: BTreeSet<String>,
    /// The targets of the binds that the engine mounts.
    bound: Vec<String>,
    services: Vec<Wanted>,
    /// The services that the space's own command waits for.
    dependencies: Dependencies,
    networking: Networking,
    /// The ports that the image of the space declares.
    exposed: BTreeSet<u16>,
    container: Option<DevContainer>,
    checkout: String,
}

impl Setup<'_> {
    /// Creates the volumes of the space, and returns what to start.
    pub(crate) async fn lay_out(
        &self,
        origin: &Origin,
        progress: &Progress,
    ) -> Result<Layout, StartFailure> {
        let mut draft = Draft {
            spec: self.plain.clone(),
            volumes: self.template.volumes.clone(),
            caches: BTreeSet::new(),
            bound: Vec::new(),
            services: self.template_services(),
            dependencies: Dependencies::default(),
            networking: Networking::default(),
            exposed: BTreeSet::new(),
            container: None,
            checkout: self.checkout_path(),
        };
        let may_clone = match origin {
            Origin::Template { may_clone, watched } => {
                self.add_template_image(&mut draft, watched).await?;
                *may_clone
            }
            Origin::Repository { saved, image, is_new } => {
                self.add_repository(&mut draft, saved, image, *is_new)?;
                false
            }
        };
        draft.spec.environment.extend(self.grants.variables.clone());
        let of_image = self.add_image_volumes(&mut draft, progress).await?;
        let has_images = self.examine_services(&mut draft.services, &mut draft.caches).await;
        self.add_volumes(&mut draft, has_images && !self.is_makeshift(origin));
        self.note_user_home(origin, &draft.spec.image).boxed().await?;
        let used = BTreeSet::from_iter(draft.volumes.keys().cloned());
        self.empty_volumes(&used).boxed().await?;
        volumes::aside::reattach(self.context, self.space, &used).boxed().await?;
        let Draft {
            mut spec,
            mut volumes,
            caches,
            mut services,
            dependencies,
            networking,
            exposed,
            mut container,
            checkout,
            ..
        } = draft;
        let addresses = self.place_services(&spec, &networking, &services);
        let last_needed = services.iter().rposition(|one| {
            dependencies.has(&one.spec.name) || networking.started.contains(&one.spec.name)
        });
        let mut homes = volumes.clone();
        homes.retain(|name, path| {
            container.is_some()
                && *path != checkout
                && (name == HOME_VOLUME || self.template.volumes.contains_key(name))
        });
        let (used, filled): (Vec<_>, Vec<_>) =
            homes.into_iter().partition(|(name, _)| self.has_existed(name));
        if let Some(container) = &mut container {
            container.filled = filled.into_iter().map(|(_, path)| path).collect();
            container.has_dependencies = last_needed.is_some();
        }
        let systems = self.add_systems(origin, &mut spec, &mut services, progress).await?;
        volumes.extend(systems.volumes);
        self.mount_recipe(&mut spec, &mut volumes);
        let has_commands = !self.template.startup_script.is_empty()
            || !self.template.command.is_empty()
            || container.as_ref().is_some_and(|one| {
                one.is_new || one.hooks.iter().any(|hook| hook.stage > Stage::PostCreate)
            });
        let mut workspace = self.workspace(checkout.clone(), may_clone);
        workspace.dotfiles.clone_from(&self.grants.dotfiles);
        workspace.container = container;
        workspace.has_services = !services.is_empty();
        workspace.notices = self.reporter.problems().into_iter().map(|one| one.message).collect();
        workspace.remarks = systems.remarks;
        spec.launch.workspace = Some(Box::new(workspace));
        spec.hosts
            .extend(services.iter().map(|one| (one.spec.name.clone(), Ipv4Addr::LOCALHOST.into())));
        let local = self.add_outbound_to_instance(&mut spec, &services);
        for service in services.iter().filter(|service| addresses.is_apart(&service.spec.name)) {
            spec.hosts.extend(service.names().into_iter().map(|name| (name, NOWHERE)));
        }
        for service in &mut services {
            self.add_outbound_to_service(service, &local, &spec.hosts);
        }
        let new = Vec::from_iter(volumes.keys().filter(|name| !self.has_existed(name)).cloned());
        let template = Template { volumes, ..self.template.template.clone() };
        volumes::mount(self.context, self.space, &template, &**self.driver, &mut spec).await?;
        let mut created = new.clone();
        created.retain(|name| !caches.contains(name));
        let unused = self.review_volumes(&template, &services, &created, &checkout).boxed().await?;
        self.mount_old_files(&mut spec, unused).await?;
        for name in &caches {
            volumes::mark_as_cache(self.context, self.space.id(), name).await?;
        }
        for (name, path) in of_image {
            volumes::note_image_path(self.context, self.space.id(), &name, path).await?;
        }
        if let Origin::Repository { is_new: true, .. } = origin {
            self.update_volumes(&spec, &used).boxed().await;
        }
        services.iter_mut().for_each(|service| service.mount(&spec.mounts, &checkout));
        spec.mounts.retain(|mount| {
            !matches!(SystemVolume::parse(&mount.volume.name), Some(SystemVolume::Current(_)))
        });
        // Only root can read the files of a service. Otherwise a helper backs them up.
        if !spec.runs_as_root() {
            spec.mounts.retain(|mount| !mount.path.starts_with(OTHER_VOLUMES));
        }
        let mut containers = Vec::from_iter(services.iter().map(|one| &one.spec.container));
        containers.insert(last_needed.map_or(0, |last| last + 1), &spec);
        self.fill_shared_volumes(&containers, &new).boxed().await;
        self.add_binds(origin, &checkout, &mut spec, &mut services).await?;
        let (mut services, awaited): (Vec<_>, Vec<_>) =
            services.into_iter().map(|service| (service.spec, service.dependencies)).unzip();
        if let Origin::Repository { saved, .. } = origin {
            let (mut old, of_template) =
                (saved.old_services.clone(), self.template.declared_services());
            old.retain(|name| !of_template.contains_key(name));
            self.reporter.omit(spare(&spec, &mut services, &old));
        }
        self.reporter.omit(limits::divide(&mut spec, &mut services, self.template.shm_size));
        let services = services.into_iter().zip(awaited).collect();
        let hosts = spec.hosts.clone();
        spec.hosts.extend(addresses.of_space.iter().map(|name| (name.clone(), PENDING)));
        spec.own_names.clone_from(&addresses.own_names);
        spec.launch.serves_names = addresses.may_serve_names("") && !spec.launch.has_host_network;
        let mounted =
            spec.mounts.iter().map(|one| (one.volume.name.clone(), one.volume.id)).collect();
        Ok(Layout {
            spec,
            services: Startup {
                services,
                dependencies,
                last_needed,
                has_commands,
                addresses,
                exposed,
                substitutes: self.substitute_names(origin),
                mounted,
                hosts,
                inputs: Inputs {
                    revision: Revision {
                        template: self.template.id,
                        heads: self.template.heads.clone(),
                        has_gate: self.template.limits_outgoing(),
                    },
                    saved: match origin {
                        Origin::Repository { saved, .. } => Some(saved.clone()),
                        Origin::Template { .. } => None,
                    },
                    local,
                },
            },
        })
    }

    /// Records the home directory of the user, so that servers without the image know where `~` is in backups.
    async fn note_user_home(&self, origin: &Origin, image: &str) -> Result<(), Failure> {
        let home = match (origin, self.driver.rescue()) {
            (Origin::Repository { saved, .. }, _) => saved.home.clone(),
            // The start does not need the answer.
            (_, Some(engine)) => {
                engine.image_user(None, Some(image)).await.ok().flatten().and_then(|user| user.home)
            }
            (_, None) => None,
        };
        let known = record::read(self.context, self.space.id()).user_home;
        let home = home.filter(|home| home.len() <= MAX_HOME_LEN && is_path(home));
        if let Some(home) = home.filter(|home| known.as_ref() != Some(home)) {
            record::write(self.context, self.space.id(), Event::UserHomeFound(home)).await?;
        }
        Ok(())
    }

    /// Empties those of the `used` volumes for which the previous generation has ended.
    async fn empty_volumes(&self, used: &BTreeSet<String>) -> Result<(), Failure> {
        let workspace = record::read(self.context, self.space.id()).workspace.unwrap_or_default();
        for mut service in workspace.service_states.into_values() {
            service.to_empty.retain(|name, _| used.contains(name));
            volumes::aside::empty(self.context, self.space, &service.to_empty).await?;
        }
        Ok(())
    }

    /// Provides the space's image, and adds a volume for each of its `VOLUME`s, and for Docker inside it.
    /// Returns their paths by name.
    async fn add_image_volumes(
        &self,
        draft: &mut Draft,
        progress: &Progress,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let Some(images) = self.driver.images() else { return Ok(BTreeMap::new()) };
        let image = match images.provide(&draft.spec, progress).await {
            // The start fails in the same way, and then falls back to the template's image.
            Err(_) if draft.spec.pull == Some(PullPolicy::Never) => return Ok(BTreeMap::new()),
            image => image?,
        };
        draft.spec.pull = Some(PullPolicy::Never);
        draft.exposed.extend(&image.ports);
        if let Some(has_dns_port) = &mut draft.networking.has_dns_port {
            *has_dns_port |= image.has_dns_port;
        }
        let attached = volumes_of(&self.context.replica, self.space.id());
        let is_taken = |path: &str| {
            let bound = draft.spec.bind_mounts.iter().map(|mount| &mount.path).chain(&draft.bound);
            let checkout = self.space.repository.as_ref().map(|_| &draft.checkout);
            let others = attached.iter().map(|volume| &volume.path).chain(checkout);
            draft.volumes.values().chain(bound).chain(others).any(|taken| taken == path)
        };
        let mut paths = image.volumes;
        paths.extend(
            draft.spec.launch.runs_engine.then(|| image_volumes::DOCKER_STORAGE.to_owned()),
        );
        let volumes = image_volumes::of("", &paths, is_taken);
        let (topic, maximum) = (NoticeTopic::TooManyVolumes, image_volumes::MAX_VOLUMES);
        let excess = (volumes.len() > maximum).then(|| notices::too_many_volumes(maximum));
        record::renew_warnings(self.context, self.space.id(), topic, Vec::from_iter(excess))
            .await?;
        let mut volumes = BTreeMap::from_iter(volumes.into_iter().take(maximum));
        let caches = volumes.iter().filter(|(_, path)| image_volumes::is_cache(path));
        draft.caches.extend(caches.map(|(name, _)| name.clone()));
        draft.volumes.extend(volumes.clone());
        let of_docker = self.for_docker_volumes(draft);
        draft.volumes.extend(of_docker.clone());
        volumes.extend(of_docker);
        Ok(volumes)
    }

    /// Returns the volume that holds the volumes of Docker inside the space, with its mount point. Backups leave out the
    /// rest of Docker's storage.
    fn for_docker_volumes(&self, draft: &Draft) -> BTreeMap<String, String> {
        let at = |path: &str| draft.volumes.iter().find(|(_, one)| *one == path);
        let storage = at(image_volumes::DOCKER_STORAGE).map(|(name, _)| name);
        let Some(storage) = storage.filter(|name| draft.caches.contains(*name)) else {
            return BTreeMap::new();
        };
        let mut volumes =
            image_volumes::of("", &[DOCKER_VOLUMES.to_owned()], |path| at(path).is_some());
        // Only the agent of a development container can move the volumes that the new mount hides.
        volumes.retain(|name, _| {
            draft.container.is_some() || self.has_existed(name) || !self.has_files(storage)
        });
        volumes
    }

    /// Returns what the repository gets under this template.
    pub(super) fn plan(&self, saved: &Saved) -> Plan {
        let (template, plain) = (self.template, &self.plain);
        let host_path = |device: &String| device.split(':').next().map(str::to_owned);
        let has_ports = !template.disabled_features.contains("ports");
        let mut taken = template.volumes.clone();
        taken.remove(Repository::VOLUME);
        let attached = volumes_of(&self.context.replica, self.space.id()).into_iter();
        let attached = attached
            .filter(|volume| volume.is_attached(volume.id()))
            .map(|volume| volume.path.clone());
        let ceiling = Ceiling {
            environment: plain.environment.clone(),
            capabilities: template.capabilities.clone(),
            devices: template.devices.iter().filter_map(host_path).collect(),
            binds: plain
                .bind_mounts
                .iter()
                .map(|one| (one.path.clone(), one.source.clone()))
                .collect(),
            taken: taken.into_values().chain(attached).collect(),
            network: template.network.clone(),
            limits_outgoing: template.limits_outgoing(),
            privileged: template.privileged,
            has_runtime: !template.runtime.is_empty(),
            any_port: has_ports && template.any_port,
            ports: template.ports.values().filter(|_| has_ports).map(|port| port.number).collect(),
            memory: template.memory,
            millicpus: template.millicpus,
            shm_size: template.shm_size.or(template.memory),
            storage: template.volume_sizes.get(Repository::VOLUME).copied(),
            services: template.declared_services().into_keys().collect(),
        };
        let plan = if template.allow_docker { Recipe::plan_with_docker } else { Recipe::plan };
        plan(&saved.recipe, &self.place(), &self.grants.variables, &ceiling)
    }

    /// Under `devcontainer`, the agent is root also in the template's image: the checkout may belong to any user.
    async fn add_template_image(
        &self,
        draft: &mut Draft,
        watched: &Watched,
    ) -> Result<(), Failure> {
        self.reporter.update(|status| (status.config, status.unsaved) = (None, false));
        let Some(images) = self.images() else { return Ok(()) };
        let user = images.provide(&self.plain, &Progress::ignored()).await?.user;
        draft.spec.pull = Some(PullPolicy::Never);
        draft.container = Some(DevContainer {
            remote_user: user.clone(),
            container_user: user,
            watched: watched.clone(),
            ..DevContainer::default()
        });
        Ok(())
    }

    fn add_repository(
        &self,
        draft: &mut Draft,
        saved: &Saved,
        image: &str,
        is_new: bool,
    ) -> Result<(), Failure> {
        let mut plan = self.plan(saved);
        self.record_plan(saved, &mut plan, is_new);
        let spec = &mut draft.spec;
        // The template's `entrypoint` is that of its own image.
        if std::mem::take(&mut spec.entrypoint) {
            spec.command.clear();
        }
        (spec.image, spec.pull, spec.registry) = (image.to_owned(), Some(PullPolicy::Never), None);
        spec.description = is_new.then(|| saved.description()).transpose()?;
        spec.shm_size = plan.shm_size.or(spec.shm_size);
        spec.environment.extend(plan.environment);
        spec.hosts = plan.hosts;
        spec.launch.runs_engine = self.template.allow_docker && saved.recipe.asks_for_docker();
        let engine_sockets = self.can_run_engine().then(|| saved.recipe.engine_sockets());
        spec.read_only = knot_devcontainer::VolumeMount::read_only(&plan.volumes);
        for volume in plan.volumes {
            draft.caches.extend(volume.is_cache.then(|| volume.name.clone()));
            draft.volumes.entry(volume.name).or_insert(volume.path);
        }
        if saved.recipe.has_mounted_binds() {
            draft.bound.extend(plan.binds.keys().cloned());
        }
        let is_free = |home: &&String| {
            if draft.bound.contains(*home) && !self.has_existed(HOME_VOLUME) {
                return false;
            }
            let bound = spec.bind_mounts.iter().map(|mount| &mount.path);
            let mut taken = draft.volumes.values().chain(bound).chain([&plan.checkout]);
            is_path(home) && !image_volumes::is_system(home) && !taken.any(|path| path == *home)
        };
        if let Some(home) = saved.home.as_ref().filter(is_free) {
            draft.volumes.insert(HOME_VOLUME.to_owned(), home.clone());
        }
        let services = plan.services.into_iter();
        draft.services.extend(
            services.map(|service| self.repository_service(service, &plan.checkout, saved)),
        );
        draft.checkout = plan.checkout;
        let conduct = saved.recipe.conduct_of(None);
        draft.networking = saved.networking_of(None);
        draft.dependencies = self.dependencies(&conduct);
        let hook = |knot_devcontainer::Hook { stage: at, name, programs }| Hook {
            stage: stage(at),
            name,
            programs,
        };
        draft.container = Some(DevContainer {
            remote_user: plan.remote_user,
            container_user: plan.container_user,
            folder: plan.folder,
            probe: plan.probe,
            remote_environment: plan.remote_environment,
            binds: plan.binds,
            engine_sockets: engine_sockets.into_iter().flatten().collect(),
            entrypoints: plan.entrypoints,
            command: plan.command,
            directory: plan.directory,
            hooks: plan.hooks.into_iter().map(hook).collect(),
            wait_for: stage(plan.wait_for),
            is_new,
            customizations: plan.customizations,
            extensions: plan.extensions,
            watched: saved.watched.clone(),
            restart: services::restart(conduct.restart),
            ..DevContainer::default()
        });
        Ok(())
    }

    fn record_plan(&self, saved: &Saved, plan: &mut Plan, is_new: bool) {
        let omission =
            |knot_devcontainer::Omission { source, what, why }| Omission { source, what, why };
        let planned = std::mem::take(&mut plan.omissions).into_iter().map(omission);
        self.reporter.omit(saved.omissions.iter().cloned().chain(planned));
        let ports =
            plan.ports.iter().take(MAX_NAMES).map(|(port, label)| (*port, line(label, MAX_NAMES)));
        self.reporter.update(|status| {
            status.config = Some(line(&saved.config, 250));
            status.without_config = None;
            status.unsaved = is_new;
            status.ports = ports.collect();
            status.missing_secrets = missing_secrets(plan);
        });
    }

    /// Adds the checkout, and the volumes that only services use. Unless the start `is_complete`, it cannot tell which
    /// volumes the configuration needs, so all earlier ones stay.
    fn add_volumes(&self, draft: &mut Draft, is_complete: bool) {
        let Draft { spec, volumes, caches, services, container, checkout, .. } = draft;
        let needs_checkout =
            self.space.repository.is_some() && self.driver.platform().runs_containers();
        if needs_checkout && !volumes.values().any(|path| path == checkout) {
            volumes.insert(Repository::VOLUME.to_owned(), checkout.clone());
        }
        let of_services: BTreeSet<_> =
            services.iter().flat_map(|one| one.volumes.values()).cloned().collect();
        let mut others = of_services.clone();
        if let Some(container) = container {
            let is_owned = |name: &String| !caches.contains(name) && !of_services.contains(name);
            container.owned = volumes
                .iter()
                .filter(|(name, path)| {
                    is_owned(name) && !spec.read_only.contains(*path) && *path != DOCKER_VOLUMES
                })
                .map(|(_, path)| path.clone())
                .collect();
            let earlier = volumes_of(&self.context.replica, self.space.id()).into_iter();
            let earlier = earlier.filter(|one| {
                !is_complete
                    && one.is_declared(one.id())
                    && !one.cache
                    && !one.dropped
                    && SystemVolume::parse(&one.name).is_none()
                    && one.platform == self.template.platform
            });
            others.extend(earlier.map(|volume| volume.name.clone()));
        }
        let service_volumes =
            of_services.into_iter().filter(|name| !volumes.contains_key(name)).collect();
        for name in others {
            let path = format!("{OTHER_VOLUMES}/{name}");
            volumes.entry(name).or_insert(path);
        }
        self.reporter.update(|status| {
            status.services = services.iter().map(|service| service.spec.name.clone()).collect();
            let aliases = services.iter().map(|one| (one.spec.name.clone(), one.aliases()));
            status.aliases = aliases.filter(|(_, names)| !names.is_empty()).collect();
            status.service_volumes = service_volumes;
            status.volumes = volumes.clone();
            status.volumes.retain(|name, path| self.template.volumes.get(name) != Some(path));
        });
    }
}

/// Returns the secrets that a plan lacks, as a record lists them.
pub(super) fn missing_secrets(plan: &Plan) -> Vec<String> {
    plan.missing_secrets.iter().take(MAX_NAMES).map(|name| line(name, MAX_NAMES)).collect()
}

fn stage(stage: knot_devcontainer::Stage) -> Stage {
    use knot_devcontainer::Stage as Named;
    match stage {
        Named::Initialize => Stage::Initialize,
        Named::OnCreate => Stage::OnCreate,
        Named::UpdateContent => Stage::UpdateContent,
        Named::PostCreate => Stage::PostCreate,
        Named::PostStart => Stage::PostStart,
        Named::PostAttach => Stage::PostAttach,
    }
}
