//! Starts the services of a space, each after those that it depends on.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use knot_core::{
    agent::{
        excerpt,
        workspace::{MAX_PROBLEMS, ServicePorts},
    },
    id::Id,
    model::{self, Omission, Persist, PullPolicy, WorkspaceStatus},
};
use knot_devcontainer::Health;
use tokio::time::{sleep, timeout};

use super::{Setup, image_volumes, images, journal::Journal, saved::Saved};
use crate::{
    context::Context,
    drivers::{
        Check, FailedService, Instance, InstanceSpec, Mount, Progress, Readiness, Service,
        ServiceSpec, Services,
    },
    failure::Failure,
};

/// The name of the step.
const STEP: &str = "services";
/// The address of a service that does not run. A connection to it fails at once.
pub(super) const NOWHERE: IpAddr = IpAddr::V4(Ipv4Addr::BROADCAST);
/// Maximum number of further names of a service that follow its address.
const MAX_ALIASES: usize = 16;
/// The beginning of the cause for a service that still runs.
const UNHEALTHY: &str = "did not pass its health check";
/// How long a service may take to pass its health check.
const HEALTH_DEADLINE: Duration = Duration::from_secs(5 * 60);
/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The services of a space that are ready to be started.
pub(crate) struct Startup {
    /// The services, in the order of their starts.
    pub(super) services: Vec<ServiceSpec>,
    /// The names of the services that must be healthy, by the service that waits for them.
    pub(super) dependencies: BTreeMap<String, Vec<String>>,
    /// Whether a command of the space may need its services.
    pub(super) has_commands: bool,
    /// The names of the services that get an address of their own.
    pub(super) apart: BTreeSet<String>,
    /// The host names of the space.
    pub(super) hosts: BTreeMap<String, IpAddr>,
}

/// A service whose volumes have only names yet.
pub(super) struct Wanted {
    pub(super) spec: ServiceSpec,
    /// Volume names by mount point.
    pub(super) volumes: BTreeMap<String, String>,
    pub(super) depends_on: Vec<String>,
    /// Its further host names.
    pub(super) aliases: Vec<String>,
    /// The ports that its Compose file declares.
    ports: BTreeSet<u16>,
    /// Whether a repository asks for it.
    pub(super) is_of_repository: bool,
    /// Whether it gets an address of its own, because an earlier service has one of its ports.
    pub(super) is_apart: bool,
}

impl Wanted {
    /// Returns all its host names.
    pub(super) fn names(&self) -> Vec<String> {
        [&[self.spec.name.clone()][..], &self.aliases].concat()
    }

    /// Returns whether its settings may give it other ports than those of its image.
    fn may_choose_ports(&self) -> bool {
        let ServiceSpec { container, entrypoint, command, .. } = &self.spec;
        let words = entrypoint.iter().chain(command).flatten().flat_map(|line| line.split(' '));
        let is_about_ports = |word: &str| {
            let mut parts = word.split(|c: char| !c.is_ascii_alphabetic());
            word == "-p"
                || parts.any(|part| ["port", "pgport"].contains(&&*part.to_ascii_lowercase()))
        };
        container.environment.keys().map(String::as_str).chain(words).any(is_about_ports)
    }

    /// Takes the service's volumes from those of the space.
    pub(super) fn mount(&mut self, of_space: &[Mount]) {
        let mount = |(path, name): (&String, &String)| {
            let volume = of_space.iter().find(|mount| mount.volume.name == *name)?.volume.clone();
            Some(Mount { volume, path: path.clone() })
        };
        self.spec.container.mounts = self.volumes.iter().filter_map(mount).collect();
    }
}

impl Setup<'_> {
    /// Returns the template's services, each after those that it depends on.
    pub(super) fn template_services(&self) -> Vec<Wanted> {
        let (mut waiting, mut ordered) = (self.template.declared_services(), Vec::new());
        loop {
            let is_free = |service: &model::Service| {
                !service.depends_on.iter().any(|one| waiting.contains_key(one))
            };
            // Concurrent edits can leave a cycle.
            let next =
                waiting.iter().find(|(_, service)| is_free(service)).or(waiting.first_key_value());
            let next = next.map(|(name, _)| name.clone());
            let Some((name, service)) = next.and_then(|name| waiting.remove_entry(&name)) else {
                return ordered;
            };
            ordered.push(self.template_service(name, service));
        }
    }

    fn template_service(&self, name: String, service: model::Service) -> Wanted {
        let model::Service {
            image,
            entrypoint,
            command,
            environment,
            user,
            volumes,
            depends_on,
            health,
            memory,
        } = service;
        let registry = self
            .plain
            .registry
            .clone()
            .filter(|_| registry_of(&image) == registry_of(&self.plain.image));
        let container = InstanceSpec {
            image,
            pull: self.plain.pull,
            registry,
            environment,
            memory,
            ..self.service_rights()
        };
        let check = match health.is_empty() {
            true => Check::OfImage,
            false => Check::Command(vec!["/bin/sh".to_owned(), "-c".to_owned(), health]),
        };
        let given = |words: Vec<String>| Some(words).filter(|words| !words.is_empty());
        let volumes = volumes
            .into_iter()
            .map(|(volume, path)| (path, model::Service::volume_name(&name, &volume)));
        Wanted {
            volumes: volumes.collect(),
            depends_on,
            aliases: Vec::new(),
            ports: BTreeSet::new(),
            is_of_repository: false,
            is_apart: false,
            spec: ServiceSpec {
                name,
                container,
                entrypoint: given(entrypoint),
                command: given(command),
                user,
                check,
                ..ServiceSpec::default()
            },
        }
    }

    pub(super) fn repository_service(
        &self,
        service: knot_devcontainer::Service,
        checkout: &str,
        saved: &Saved,
    ) -> Wanted {
        let knot_devcontainer::Service {
            name,
            entrypoint,
            command,
            environment,
            user,
            directory,
            ..
        } = service.clone();
        let short = images::of_service(self.space.id(), &name);
        let image = self.images().map(|images| images.own_name(&short)).unwrap_or_default();
        let container = InstanceSpec {
            image,
            pull: Some(PullPolicy::Never),
            environment,
            ..self.service_rights()
        };
        let check = match service.health {
            Health::OfImage => Check::OfImage,
            Health::None => Check::Command(Vec::new()),
            Health::Command(words) => Check::Command(words),
        };
        let copies = service
            .binds
            .into_iter()
            .map(|(target, source)| (target, format!("{checkout}/{source}")));
        let copies = copies.collect();
        let (mut aliases, ports) = saved.recipe.addresses_of(&name);
        aliases.retain(|alias| *alias != name);
        aliases.truncate(MAX_ALIASES);
        Wanted {
            aliases,
            ports: ports.into_iter().collect(),
            is_of_repository: true,
            is_apart: false,
            spec: ServiceSpec {
                name,
                container,
                entrypoint,
                command,
                user,
                directory,
                copies,
                check,
            },
            volumes: service.volumes.into_iter().map(|volume| (volume.path, volume.name)).collect(),
            depends_on: service.depends_on,
        }
    }

    /// Provides the images of services, and gives each service the volumes and the network that its image needs.
    pub(super) async fn examine_services(
        &self,
        services: &mut [Wanted],
        caches: &mut BTreeSet<String>,
    ) {
        let Some(images) = self.driver.images().filter(|_| !services.is_empty()) else { return };
        let (progress, mut shared_ports) = (self.journal.progress(STEP), BTreeSet::new());
        for service in services {
            // The start of the service reports a failure.
            let Ok(image) = images.provide(&service.spec.container, &progress).await else {
                continue;
            };
            service.spec.container.pull = Some(PullPolicy::Never);
            let name = service.spec.name.clone();
            let volumes =
                image_volumes::of(&name, &image.volumes, |path| service.volumes.contains_key(path));
            let is_cut = volumes.len() > image_volumes::MAX_VOLUMES;
            for (volume, path) in volumes.into_iter().take(image_volumes::MAX_VOLUMES) {
                caches.extend(image_volumes::is_cache(&path).then(|| volume.clone()));
                if !service.spec.copies.contains_key(&path) {
                    service.volumes.insert(path, volume);
                }
            }
            let keeps_nothing = service.volumes.is_empty() && !self.keeps_services();
            if is_cut
                || (keeps_nothing
                    && (service.is_of_repository || self.template.persist == Persist::All))
            {
                self.journal.omit([Omission {
                    source: format!("service {name}"),
                    what: "keeping its files over a stop".to_owned(),
                    why: "a stop keeps only volumes; if the service has data, give it one"
                        .to_owned(),
                }]);
            }
            if !service.may_choose_ports() {
                service.ports.extend(image.ports);
            }
            service.is_apart = !shared_ports.is_disjoint(&service.ports);
            shared_ports.extend(service.ports.iter().filter(|_| !service.is_apart));
        }
    }

    fn service_rights(&self) -> InstanceSpec {
        let InstanceSpec { allow_sudo, capabilities, runtime, .. } = self.plain.clone();
        InstanceSpec { allow_sudo, capabilities, runtime, ..InstanceSpec::default() }
    }

    /// Starts the services beside the running instance, and then lets its agent continue. The space runs
    /// without those that fail.
    pub(crate) async fn start_services(
        &self,
        instance: &Instance,
        startup: &Startup,
    ) -> Result<(), Failure> {
        let Some(engine) = self.driver.services().filter(|_| !startup.services.is_empty()) else {
            return Ok(());
        };
        let step = self.journal.begin(STEP).await;
        let mut starter = Starter {
            setup: self,
            instance,
            startup,
            hosts: startup.hosts.clone(),
            engine,
            progress: &step.progress,
            unchecked: Vec::new(),
            ports: ServicePorts::new(),
        };
        for spec in &startup.services {
            let awaited = startup.dependencies.get(&spec.name);
            starter
                .wait_for(|name| {
                    awaited.is_some_and(|awaited| awaited.iter().any(|one| one == name))
                })
                .await;
            starter.start(spec).await;
        }
        starter.wait_for(|_| startup.has_commands).await;
        let Starter { ports, .. } = starter;
        engine.announce_services(instance, &ports).await?;
        step.end(ports.len() == startup.services.len());
        Ok(())
    }

    /// Returns the workspace's part of the record.
    pub(crate) fn status(&self) -> Option<Box<WorkspaceStatus>> {
        self.journal.status()
    }
}

struct Starter<'a> {
    setup: &'a Setup<'a>,
    instance: &'a Instance,
    startup: &'a Startup,
    /// The host names of the space, as they are now.
    hosts: BTreeMap<String, IpAddr>,
    engine: &'a dyn Services,
    progress: &'a Progress,
    /// The services that have started, and that nothing has waited for yet.
    unchecked: Vec<(String, Service)>,
    /// The ports of all services that have not failed.
    ports: ServicePorts,
}

impl Starter<'_> {
    async fn start(&mut self, spec: &ServiceSpec) {
        let (name, limit) = (&spec.name, self.setup.context.options.start_deadline);
        self.progress.line(format!("starting {name}"));
        let why = match timeout(limit, self.launch(spec)).await {
            Ok(Ok(service)) => {
                self.ports.insert(name.clone(), service.ports.clone());
                return self.unchecked.push((name.clone(), service));
            }
            Ok(Err(Failure(why))) => format!("could not start: {why}"),
            Err(_) => format!("did not start within {} s", limit.as_secs()),
        };
        self.fail(name, &why).await;
    }

    async fn launch(&mut self, spec: &ServiceSpec) -> Result<Service, Failure> {
        let Self { engine, instance, progress, .. } = *self;
        if !self.startup.apart.contains(&spec.name) {
            return Ok(engine.start_service(instance, spec, progress).await?);
        }
        let (mut spec, names) = (spec.clone(), names_of(&self.setup.journal, &spec.name));
        spec.container.hosts.clone_from(&self.hosts);
        spec.container.hosts.retain(|name, _| !names.contains(name));
        let (service, address) = engine.start_service_apart(instance, &spec, progress).await?;
        engine.set_hosts(instance, &names, address).await?;
        progress
            .line(format!("{} has the address {address}: another service has its port", spec.name));
        self.hosts.extend(names.into_iter().map(|name| (name, address)));
        Ok(service)
    }

    /// Waits until the chosen services are healthy, or have failed.
    async fn wait_for(&mut self, is_chosen: impl Fn(&str) -> bool) {
        let chosen: Vec<_> = self.unchecked.extract_if(.., |(name, _)| is_chosen(name)).collect();
        for (name, service) in chosen {
            let why = match timeout(HEALTH_DEADLINE, self.settled(&service)).await {
                Ok(Readiness::Ready) => {
                    self.progress.line(format!("{name} is ready"));
                    continue;
                }
                // Such as a migration of the database.
                Ok(Readiness::Ended(0)) => {
                    self.progress.line(format!("{name} has finished"));
                    self.ports.insert(name, Vec::new());
                    continue;
                }
                Ok(Readiness::Ended(status)) => format!("exited with status {status}"),
                _ => format!("{UNHEALTHY} within {} min", HEALTH_DEADLINE.as_secs() / 60),
            };
            let output = log_output(self.engine, &name, &service.id, self.progress).await;
            self.fail(&name, &format!("{why}{output}")).await;
        }
    }

    async fn settled(&self, service: &Service) -> Readiness {
        loop {
            match self.engine.check_service(service).await {
                Ok(Readiness::NotYet) | Err(_) => sleep(CHECK_INTERVAL).await,
                Ok(settled) => return settled,
            }
        }
    }

    async fn fail(&mut self, name: &str, why: &str) {
        self.ports.remove(name);
        // One that is only slow may still become healthy.
        if !why.starts_with(UNHEALTHY) {
            withdraw_names(&self.setup.journal, self.engine, self.instance, name).await;
        }
        self.setup.journal.problem(problem(name, why));
    }
}

/// Records the services of a running instance that have failed since their start.
pub(crate) async fn record_failed_services(
    context: &Context,
    engine: &dyn Services,
    instance: &Instance,
) {
    let journal = Journal::new(
        context,
        Id::from_uuid(instance.labels.space),
        instance.labels.generation,
        true,
    );
    // An engine that does not respond is noticed elsewhere.
    for FailedService { name, id, ended } in
        engine.failed_services(instance).await.unwrap_or_default()
    {
        let subject = format!("service {name} ");
        let is_known = |status: &WorkspaceStatus| {
            status.problems.len() >= MAX_PROBLEMS
                || status.problems.iter().any(|one| one.starts_with(&subject))
        };
        if !journal.read(is_known) {
            withdraw_names(&journal, engine, instance, &name).await;
            let output = log_output(engine, &name, &id, &journal.progress(STEP)).await;
            journal.problem(problem(&name, &format!("{ended}{output}")));
            journal.publish().await;
        }
    }
}

fn names_of(journal: &Journal<'_>, service: &str) -> Vec<String> {
    let aliases = journal.read(|status| status.aliases.get(service).cloned().unwrap_or_default());
    [service.to_owned()].into_iter().chain(aliases).collect()
}

/// Makes the names of a failed service reach nothing. Another service may listen on its port.
async fn withdraw_names(
    journal: &Journal<'_>,
    engine: &dyn Services,
    instance: &Instance,
    service: &str,
) {
    if let Err(error) = engine.set_hosts(instance, &names_of(journal, service), NOWHERE).await {
        journal
            .progress(STEP)
            .line(format!("the name {service} may reach another service: {error}"));
    }
}

/// Copies the last output of a service to the log, and returns its end as a part of a message.
async fn log_output(engine: &dyn Services, name: &str, id: &str, progress: &Progress) -> String {
    let output = engine.service_log(id).await.unwrap_or_default();
    String::from_utf8_lossy(&output)
        .lines()
        .for_each(|line| progress.line(format!("{name}: {line}")));
    if output.is_empty() { String::new() } else { format!(" (last output: {})", excerpt(&output)) }
}

fn problem(name: &str, why: &str) -> String {
    format!("service {name} {why}; a restart of the space tries again")
}

/// Returns the host in the name of an image; `None` for the default registry.
fn registry_of(image: &str) -> Option<&str> {
    image
        .split_once('/')
        .map(|(host, _)| host)
        .filter(|host| host.contains(['.', ':']) || *host == "localhost")
}
