//! Starts the services of a space, each after those that it depends on.

mod restart;
mod stored_start;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use knot_core::agent::{
    excerpt,
    workspace::{CANNOT_RUN, ServicePorts},
};
use knot_engine::{
    Check, FailedCheck, Instance, Mount, Neighbour, Progress, Readiness, Service, ServiceSpec,
    Services,
};
use knot_facts::failure::Failure;
use knot_records::{Omission, ServicePhase, ServiceStatus, SetupProblemKind};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

pub(crate) use self::restart::Restarter;
use super::{
    Setup,
    addresses::{Addresses, NOWHERE},
    directory::Directory,
    inputs::Inputs,
    limits::memory_advice,
    reporter::Reporter,
    service_reports::{
        STEP, log_output, names_of, record_failure, record_restarts, withdraw_names,
    },
};
use crate::files::volumes::aside;

/// How long a service may take to pass its health check.
const HEALTH_DEADLINE: Duration = Duration::from_secs(5 * 60);
/// How long a service may run if another one waits for its end.
const COMPLETION_DEADLINE: Duration = Duration::from_secs(30 * 60);
/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The time between two looks at whether an awaited service keeps ending.
const RESTARTS_INTERVAL: Duration = Duration::from_secs(2);

/// The names of the services that a container waits for.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Dependencies {
    pub(super) healthy: Vec<String>,
    /// Those that must have ended with success.
    pub(super) completed: Vec<String>,
    /// Those whose start or health check must not have failed.
    pub(super) required: Vec<String>,
}

impl Dependencies {
    pub(super) fn has(&self, service: &String) -> bool {
        self.healthy.contains(service) || self.completed.contains(service)
    }
}

/// The services of a space that are ready to be started. The home stores them, also over its upgrades.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Startup {
    /// The services, in the order of their starts.
    pub(super) services: Vec<(ServiceSpec, Dependencies)>,
    /// Those of the space's own command.
    pub(super) dependencies: Dependencies,
    /// The position of the last service that this command needs. A later one may need the command to become healthy.
    pub(super) last_needed: Option<usize>,
    /// Whether the space has a command that may need its services.
    pub(super) has_commands: bool,
    pub(super) addresses: Addresses,
    /// The ports that the image of the space declares.
    pub(super) exposed: BTreeSet<u16>,
    /// The names of the volumes that replace binds of the checkout.
    pub(super) substitutes: BTreeSet<String>,
    /// The ids on the engine of the volumes that the space's own container has, by name.
    pub(super) mounted: BTreeMap<String, Uuid>,
    /// The host names of the space.
    pub(super) hosts: BTreeMap<String, IpAddr>,
    pub(super) inputs: Inputs,
}

impl Startup {
    /// Returns whether to wait for the health check of a service that nothing depends on. The first command may come
    /// from outside, as soon as the space runs. But a worker may never pass the check that it inherits from the image of
    /// a server.
    fn checks(&self, spec: &ServiceSpec) -> bool {
        self.has_commands || spec.check != Check::OfImage
    }

    /// Returns the volumes of a service, without those that have files of the checkout.
    fn volumes_of<'a>(&'a self, spec: &'a ServiceSpec) -> impl Iterator<Item = &'a Mount> {
        let checkout = spec.container.checkout.as_ref().map(|mount| &mount.volume.name);
        spec.container.mounts.iter().filter(move |mount| {
            Some(&mount.volume.name) != checkout && !self.substitutes.contains(&mount.volume.name)
        })
    }

    /// Like [`Self::volumes_of`], by names, and sorted.
    fn volume_names(&self, service: &str) -> Vec<String> {
        let specs = self.services.iter().filter(|(spec, _)| spec.name == service);
        let mounts = specs.flat_map(|(spec, _)| self.volumes_of(spec));
        Vec::from_iter(BTreeSet::from_iter(mounts.map(|mount| mount.volume.name.clone())))
    }

    /// Returns whether the space's own container has one of these volumes.
    fn mounts_any(&self, volumes: &[String]) -> bool {
        volumes.iter().any(|name| self.mounted.contains_key(name))
    }
}

impl Setup<'_> {
    /// Starts the services beside the running instance, and then lets its agent continue. The space runs
    /// without those that fail.
    pub(crate) async fn start_services(
        &self,
        instance: &Instance,
        startup: &Startup,
    ) -> Result<(), Failure> {
        // The services whose volumes this start had to empty. It may no longer have them all.
        let mut requests = BTreeMap::<String, ServiceStatus>::new();
        self.reporter.update(|all| requests = take(&mut all.service_states));
        let Some(engine) = self.driver.services().filter(|_| !startup.services.is_empty()) else {
            return Ok(());
        };
        for (spec, _) in &startup.services {
            let mut status = ServiceStatus::default();
            let request = requests.remove(&spec.name).unwrap_or_default();
            status.volumes = startup.volume_names(&spec.name);
            status.emptying_restarts_space = Some(startup.mounts_any(&status.volumes));
            status.emptied = aside::emptied(self.context, self.space.id(), &request.to_empty);
            self.reporter.update(|all| drop(all.service_states.insert(spec.name.clone(), status)));
        }
        let step = self.reporter.begin(STEP).await;
        // The names also work with their pending address, so a failure stops nothing.
        if let names @ [_, ..] = startup.addresses.of_space.as_slice()
            && let Err(error) = engine.name_instance(instance, names).await
        {
            step.progress.line(error.to_string());
        }
        let mut starter = Starter {
            reporter: &self.reporter,
            start_deadline: self.context.options.start_deadline,
            instance,
            startup,
            directory: Directory {
                engine,
                instance,
                addresses: &startup.addresses,
                hosts: startup.hosts.clone(),
                neighbours: Vec::new(),
            },
            engine,
            progress: &step.progress,
            states: BTreeMap::new(),
        };
        let mut batch = Vec::<&ServiceSpec>::new();
        for (position, (spec, dependencies)) in startup.services.iter().enumerate() {
            let can_join = dependencies.healthy.is_empty()
                && dependencies.completed.is_empty()
                && batch.iter().all(|one| !dependencies.required.contains(&one.name))
                && batch.iter().all(|one| starter.directory.can_overlap(one, spec));
            if !can_join {
                starter.start(take(&mut batch)).await;
            }
            match starter.wait_for(dependencies).await {
                Ok(()) => batch.push(spec),
                Err(name) => {
                    starter
                        .fail(
                            &spec.name,
                            &format!("was not started, because {name} has not succeeded"),
                            None,
                        )
                        .await;
                }
            }
            if startup.last_needed == Some(position) {
                starter.start(take(&mut batch)).await;
                starter.wait_for(&startup.dependencies).await.ok();
                engine.announce_dependencies(instance).await?;
            }
        }
        starter.start(batch).await;
        let mut healthy = Vec::new();
        for (spec, _) in &startup.services {
            if startup.checks(spec) {
                healthy.push(spec.name.clone());
            }
        }
        starter.wait_for(&Dependencies { healthy, ..Dependencies::default() }).await.ok();
        let ports = starter.ports();
        starter.directory.announce(&ports).await?;
        stored_start::store(self.context, &starter);
        step.end(ports.len() == startup.services.len());
        Ok(())
    }
}

/// The state of a service during a start.
#[derive(Clone, Serialize, Deserialize)]
enum State {
    /// Nothing has waited for it yet.
    Started(Service),
    Healthy(Service),
    /// It has ended with success, as a migration of the database does.
    Completed,
    Failed,
}

/// The end of a wait for a service.
enum Outcome {
    Reached(Readiness),
    KeepsEnding,
    /// The service lacks the program of its check. Contains the check's output.
    CheckNotFound(String),
    /// Contains the time limit, and the last output of the check.
    Late(Duration, Option<String>),
}

struct Starter<'a> {
    reporter: &'a Reporter<'a>,
    start_deadline: Duration,
    instance: &'a Instance,
    startup: &'a Startup,
    directory: Directory<'a>,
    engine: &'a dyn Services,
    progress: &'a Progress,
    states: BTreeMap<String, State>,
}

impl Starter<'_> {
    /// Starts services at the same time.
    async fn start(&mut self, batch: Vec<&ServiceSpec>) {
        let mut names = Vec::<String>::new();
        let mut launches = Vec::new();
        for spec in batch {
            names.push(spec.name.clone());
            launches.push(self.launch(spec));
        }
        let launched = join_all(launches).await;
        let mut new = Vec::<(Neighbour, Service)>::new();
        for (name, result) in names.iter().cloned().zip(launched) {
            match result {
                Ok((service, neighbour)) => {
                    if let Some(one) = neighbour {
                        self.progress.line(format!("{name} has the address {}", one.address));
                        new.push((one, service.clone()));
                    }
                    self.states.insert(name, State::Started(service));
                }
                Err(why) => self.fail(&name, &why, None).await,
            }
        }
        let introduced = self.directory.introduce(&new).await;
        if let Err(error) = introduced {
            let why = format!("did not get its host names: {error}");
            for (one, _) in &new {
                self.fail(&one.name, &why, None).await;
            }
        }
        for name in &names {
            self.notice_early_end(name).await;
        }
    }

    /// Releases the names of a new service that has ended without an attendant: the agent would never learn of that end.
    ///
    /// The service fails if its program is missing. The engine does not refuse that start, because the agent's program
    /// begins it.
    async fn notice_early_end(&mut self, name: &str) {
        if let Some(State::Started(service)) = self.states.get(name).cloned()
            && self.directory.lacks_attendant(name)
            && let Ok(Readiness::Ended(status)) = self.engine.check_service(&service).await
        {
            self.directory.release(name).await;
            if status == i32::from(CANNOT_RUN) {
                self.fail_after_exit(name, &service, status).await;
            }
        }
    }

    async fn launch(&self, spec: &ServiceSpec) -> Result<(Service, Option<Neighbour>), String> {
        let (name, limit) = (&spec.name, self.start_deadline);
        self.progress.line(format!("starting {name}"));
        let shortfalls = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&shortfalls);
        let progress =
            self.progress.clone().with_shortfalls(move |why| shared.lock().push(why.to_owned()));
        let launched = timeout(limit, self.directory.launch(spec, &progress)).await;
        let omission =
            |why| Omission { source: format!("service {name}"), what: "a bind".to_owned(), why };
        self.reporter.omit(take(&mut *shortfalls.lock()).into_iter().map(omission));
        match launched {
            Ok(result) => result.map_err(|Failure(why)| format!("could not start: {why}")),
            Err(_) => Err(format!("did not start within {} s", limit.as_secs())),
        }
    }

    /// Waits until the dependencies hold, or have failed. The error is a failed service that was needed.
    async fn wait_for<'d>(&mut self, dependencies: &'d Dependencies) -> Result<(), &'d str> {
        for name in &dependencies.healthy {
            if let Some(State::Started(service)) = self.states.get(name) {
                self.settle(name, service.clone(), false).await;
            }
        }
        for name in &dependencies.completed {
            if let Some(State::Started(service) | State::Healthy(service)) = self.states.get(name) {
                self.settle(name, service.clone(), true).await;
            }
        }
        let has_failed = |name: &&String| matches!(self.states.get(*name), Some(State::Failed));
        let mut needed = dependencies.completed.iter().chain(&dependencies.required);
        needed.find(has_failed).map_or(Ok(()), |name| Err(name))
    }

    async fn settle(&mut self, name: &str, service: Service, must_end: bool) {
        let state = match self.outcome(&service, must_end).await {
            Outcome::Reached(Readiness::Ended(0)) => {
                self.progress.line(format!("{name} has finished"));
                self.directory.release(name).await;
                self.reporter.update_service(name, |own| own.phase = ServicePhase::Finished);
                State::Completed
            }
            Outcome::Reached(Readiness::Ended(status)) => {
                return self.fail_after_exit(name, &service, status).await;
            }
            Outcome::Reached(_) => {
                self.progress.line(format!("{name} is ready"));
                State::Healthy(service)
            }
            // These still run and may recover, so they keep their names.
            Outcome::KeepsEnding => {
                record_restarts(self.reporter, self.engine, name, &service.id).await;
                State::Failed
            }
            Outcome::CheckNotFound(printed) => {
                let check = self.log_check(name, &service, &printed);
                let why = format!("lacks the program of its health check{check}");
                let message =
                    format!("service {name} {why}; correct the check, or use an image that has it");
                self.reporter.problem(SetupProblemKind::ServiceFailed, name, message);
                State::Failed
            }
            Outcome::Late(limit, printed) => {
                let goal = if must_end { "finish" } else { "pass its health check" };
                let output = log_output(self.engine, name, &service.id, self.progress).await;
                let check = printed.map(|printed| self.log_check(name, &service, &printed));
                let (minutes, check) = (limit.as_secs() / 60, check.unwrap_or_default());
                let why = format!("did not {goal} within {minutes} min{check}{output}");
                record_failure(self.reporter, name, &why, None);
                State::Failed
            }
        };
        self.states.insert(name.to_owned(), state);
    }

    /// Logs a failed check with its output, and returns the end of that as a part of a message.
    fn log_check(&self, name: &str, service: &Service, output: &str) -> String {
        self.progress
            .line(format!("the health check of {name} has failed: {}", service.check.join(" ")));
        output.lines().for_each(|line| self.progress.line(format!("check of {name}: {line}")));
        match excerpt(output.as_bytes()).as_str() {
            "" => String::new(),
            end => format!(" (the check printed: {end})"),
        }
    }

    async fn outcome(&self, service: &Service, must_end: bool) -> Outcome {
        let limit = if must_end { COMPLETION_DEADLINE } else { HEALTH_DEADLINE };
        let printed = Mutex::new(None);
        let reached = async {
            loop {
                match self.engine.check_service_in_detail(service).await {
                    Ok((ended @ Readiness::Ended(_), _)) => return Outcome::Reached(ended),
                    _ if must_end => {}
                    Ok((Readiness::Ready, _)) => return Outcome::Reached(Readiness::Ready),
                    Ok((_, Some(FailedCheck::NotFound(output)))) => {
                        return Outcome::CheckNotFound(output);
                    }
                    Ok((_, Some(FailedCheck::Output(output)))) => *printed.lock() = Some(output),
                    _ => {}
                }
                sleep(CHECK_INTERVAL).await;
            }
        };
        let keeps_ending = async {
            loop {
                sleep(RESTARTS_INTERVAL).await;
                let all = self.engine.restarting_services(self.instance).await.unwrap_or_default();
                if all.iter().any(|one| one.id == service.id) {
                    return;
                }
            }
        };
        tokio::select! {
            outcome = reached => outcome,
            // A migration may need several attempts, and its policy limits them.
            () = keeps_ending, if !must_end => Outcome::KeepsEnding,
            () = sleep(limit) => Outcome::Late(limit, printed.lock().take()),
        }
    }

    async fn fail_after_exit(&mut self, name: &str, service: &Service, status: i32) {
        let output = log_output(self.engine, name, &service.id, self.progress).await;
        let advice = memory_advice(self.engine, &service.id, Some(status)).await;
        self.fail(name, &format!("exited with status {status}{output}"), advice).await;
    }

    async fn fail(&mut self, name: &str, why: &str, advice: Option<String>) {
        self.states.insert(name.to_owned(), State::Failed);
        if self.directory.neighbours.iter().any(|(one, _)| one.name == name) {
            self.directory.release(name).await;
        } else {
            self.directory.note(&names_of(self.reporter, name), NOWHERE);
            withdraw_names(self.reporter, self.engine, self.instance, name).await;
        }
        record_failure(self.reporter, name, why, advice);
    }

    /// Returns the ports of all services that have not failed.
    fn ports(&self) -> ServicePorts {
        let Startup { addresses, exposed, .. } = self.startup;
        let ports = |(name, state): (&String, &State)| {
            let mut ports = match state {
                State::Started(service) | State::Healthy(service) => service.ports.clone(),
                State::Completed => Vec::new(),
                State::Failed => return None,
            };
            // The agent waits for these ports, and a worker on the space's image never listens on them.
            ports.retain(|port| !(addresses.is_apart(name) && exposed.contains(port)));
            Some((name.clone(), ports))
        };
        self.states.iter().filter_map(ports).collect()
    }
}
