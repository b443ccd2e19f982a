//! Starts the services of a space, each after those that it depends on.

use std::{collections::BTreeMap, time::Duration};

use knot_core::{
    agent::{
        excerpt,
        workspace::{MAX_PROBLEMS, ServicePorts},
    },
    id::Id,
    model::{self, PullPolicy, WorkspaceStatus},
};
use knot_devcontainer::Health;
use tokio::time::{sleep, timeout};

use super::{Setup, images, journal::Journal};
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
}

/// A service whose volumes have only names yet.
pub(super) struct Wanted {
    pub(super) spec: ServiceSpec,
    /// Volume names by mount point.
    pub(super) volumes: BTreeMap<String, String>,
    pub(super) depends_on: Vec<String>,
}

impl Wanted {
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
        Wanted {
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
            starter.start(instance, spec).await;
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
    engine: &'a dyn Services,
    progress: &'a Progress,
    /// The services that have started, and that nothing has waited for yet.
    unchecked: Vec<(String, Service)>,
    /// The ports of all services that have not failed.
    ports: ServicePorts,
}

impl Starter<'_> {
    async fn start(&mut self, instance: &Instance, spec: &ServiceSpec) {
        let (name, limit) = (&spec.name, self.setup.context.options.start_deadline);
        self.progress.line(format!("starting {name}"));
        match timeout(limit, self.engine.start_service(instance, spec, self.progress)).await {
            Ok(Ok(service)) => {
                self.ports.insert(name.clone(), service.ports.clone());
                self.unchecked.push((name.clone(), service));
            }
            Ok(Err(error)) => {
                self.fail(name, &format!("could not start: {}", knot_core::with_causes(&error)))
            }
            Err(_) => self.fail(name, &format!("did not start within {} s", limit.as_secs())),
        }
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
                _ => format!(
                    "did not pass its health check within {} min",
                    HEALTH_DEADLINE.as_secs() / 60
                ),
            };
            let output = log_output(self.engine, &name, &service.id, self.progress).await;
            self.fail(&name, &format!("{why}{output}"));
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

    fn fail(&mut self, name: &str, why: &str) {
        self.ports.remove(name);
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
            let output = log_output(engine, &name, &id, &journal.progress(STEP)).await;
            journal.problem(problem(&name, &format!("{ended}{output}")));
            journal.publish().await;
        }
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
