//! Operations on services: containers that run next to an instance.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use futures_util::future::BoxFuture;
use knot_core::agent::{Probe, workspace::ServicePorts};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    CommandStream, Ended, Error, Instance, InstanceSpec, NotEntered, Progress, StartError,
};

/// The beginning of a check that the agent carries out in a service. The probe follows.
const AGENT_PROBE: [&str; 2] = ["/.knot/agent", "probe"];

/// Starts services. [`Driver::stop`](super::Driver::stop) stops them before their instance.
pub trait Services: Send + Sync {
    /// Gives those volumes that are empty the files that an image of the engine has at their mount points.
    ///
    /// # Errors
    /// As [`Driver::start`](super::Driver::start).
    fn fill_volumes<'a>(
        &'a self,
        _image: &'a str,
        _mounts: &'a [super::Mount],
    ) -> BoxFuture<'a, Result<(), StartError>> {
        Box::pin(async { Ok(()) })
    }

    /// Starts a service beside a running instance.
    ///
    /// # Errors
    /// As [`Driver::start`](super::Driver::start).
    fn start_service<'a>(
        &'a self,
        instance: &'a Instance,
        spec: &'a ServiceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Service, StartError>>;

    /// Starts a service with an address of its own, and returns that too. To the service, the loopback
    /// addresses in its `hosts` stand for the instance.
    ///
    /// # Errors
    /// As [`Driver::start`](super::Driver::start).
    fn start_service_apart<'a>(
        &'a self,
        _instance: &'a Instance,
        _spec: &'a ServiceSpec,
        _progress: &'a Progress,
    ) -> BoxFuture<'a, Result<(Service, IpAddr), StartError>> {
        let cause = "another service has the same port; change one of them".to_owned();
        Box::pin(async { Err(StartError::Network { cause }) })
    }

    /// Returns whether the services of such an instance can have addresses of their own.
    fn gives_addresses(&self, _spec: &InstanceSpec) -> bool {
        false
    }

    /// Starts a service at the address of another one, which [has its own](Services::start_service_apart).
    ///
    /// # Errors
    /// As [`Driver::start`](super::Driver::start).
    fn start_service_beside<'a>(
        &'a self,
        _instance: &'a Instance,
        _spec: &'a ServiceSpec,
        _other: &'a Service,
        _progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Service, StartError>> {
        let cause = "two services cannot share an address here; remove `network_mode`".to_owned();
        Box::pin(async { Err(StartError::Network { cause }) })
    }

    /// Like [`Services::set_hosts`], for services that have just got their own addresses. Also starts the attendant
    /// of each, a process that reports to the instance's agent. Returns their ports, in the same order.
    ///
    /// # Errors
    /// The engine fails.
    fn introduce_services<'a>(
        &'a self,
        instance: &'a Instance,
        services: &'a [(Neighbour, Service)],
    ) -> BoxFuture<'a, Result<Vec<Option<u16>>, Error>> {
        Box::pin(async move {
            for (one, _) in services {
                self.set_hosts(instance, &one.names, one.address).await?;
            }
            Ok(vec![None; services.len()])
        })
    }

    /// Like [`Services::introduce_services`], and gives these services the current addresses of the other `hosts`. A
    /// container that has run before has those of its first start.
    ///
    /// # Errors
    /// The engine fails.
    fn introduce_services_among<'a>(
        &'a self,
        instance: &'a Instance,
        services: &'a [(Neighbour, Service)],
        _hosts: &'a BTreeMap<String, IpAddr>,
    ) -> BoxFuture<'a, Result<Vec<Option<u16>>, Error>> {
        self.introduce_services(instance, services)
    }

    /// Starts the attendant of a service that shares the address of another container. It listens on the abstract Unix
    /// `socket`.
    ///
    /// # Errors
    /// The engine fails, or refuses because the service has ended.
    fn attend_sharer<'a>(
        &'a self,
        _service: &'a Service,
        _socket: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Like [`Services::announce_services`], with the addresses of the services and the numbers of their ports.
    ///
    /// # Errors
    /// The engine fails.
    fn announce_neighbours<'a>(
        &'a self,
        instance: &'a Instance,
        ports: &'a ServicePorts,
        _neighbourhood: &'a Neighbourhood,
    ) -> BoxFuture<'a, Result<(), Error>> {
        self.announce_services(instance, ports)
    }

    /// Gives host names the address that a running instance has in its network. Only the instance learns that.
    ///
    /// # Errors
    /// The engine fails.
    fn name_instance<'a>(
        &'a self,
        _instance: &'a Instance,
        _names: &'a [String],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Gives host names another address, in a running instance and its services.
    ///
    /// # Errors
    /// The engine fails.
    fn set_hosts<'a>(
        &'a self,
        _instance: &'a Instance,
        _names: &'a [String],
        _address: IpAddr,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Lets host names mean a running instance again: its loopback there, and its address in other services.
    ///
    /// # Errors
    /// The engine fails.
    fn share_hosts<'a>(
        &'a self,
        _instance: &'a Instance,
        _names: &'a [String],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Stops the services of an instance that have these names, so that they can start again. A service keeps its
    /// container if that start has the same settings, apart from addresses. A system always keeps its files.
    ///
    /// # Errors
    /// The engine fails, or cannot stop a single service.
    fn stop_named_services<'a>(
        &'a self,
        _instance: &'a Instance,
        _names: &'a [String],
        _grace: Duration,
    ) -> BoxFuture<'a, Result<(), StartError>> {
        let cause = "this platform cannot restart a service; restart the space".to_owned();
        Box::pin(async { Err(StartError::Network { cause }) })
    }

    /// Opens a stream for one command in a running service, with the service's user, variables and directory.
    /// The caller begins with [`Open::Exec`](knot_core::agent::Open::Exec).
    fn enter_service<'a>(
        &'a self,
        _instance: &'a Instance,
        _name: &'a str,
    ) -> BoxFuture<'a, Result<CommandStream, NotEntered>> {
        Box::pin(async { Err(NotEntered::Unsupported) })
    }

    /// Runs the health check of a service once.
    ///
    /// # Errors
    /// The engine fails.
    fn check_service<'a>(&'a self, service: &'a Service)
    -> BoxFuture<'a, Result<Readiness, Error>>;

    /// Like [`Services::check_service`], and also returns why the check has failed, if that is known.
    ///
    /// # Errors
    /// The engine fails.
    fn check_service_in_detail<'a>(
        &'a self,
        service: &'a Service,
    ) -> BoxFuture<'a, Result<(Readiness, Option<FailedCheck>), Error>> {
        Box::pin(async { Ok((self.check_service(service).await?, None)) })
    }

    /// Returns the services of an instance that have exited with a failure.
    ///
    /// # Errors
    /// The engine fails.
    fn failed_services<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<Vec<FailedService>, Error>>;

    /// Like [`Services::failed_services`], with those that have exited with success.
    ///
    /// # Errors
    /// The engine fails.
    fn ended_services<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<Vec<FailedService>, Error>> {
        self.failed_services(instance)
    }

    /// Returns the running services of an instance whose program keeps ending and starting again.
    ///
    /// # Errors
    /// The engine fails.
    fn restarting_services<'a>(
        &'a self,
        _instance: &'a Instance,
    ) -> BoxFuture<'a, Result<Vec<FailedService>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Returns the size of the changes to the systems of an instance's running services, in bytes.
    ///
    /// # Errors
    /// The engine fails.
    fn measure_services<'a>(
        &'a self,
        _instance: &'a Instance,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async { Ok(0) })
    }

    /// Tells the agent of an instance that the services which it depends on are ready.
    ///
    /// # Errors
    /// The engine fails.
    fn announce_dependencies<'a>(
        &'a self,
        _instance: &'a Instance,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the memory limit of a service in bytes, if it has one, and whether the engine has seen the
    /// service exceed it.
    ///
    /// # Errors
    /// The engine fails.
    fn service_memory<'a>(
        &'a self,
        _id: &'a str,
    ) -> BoxFuture<'a, Result<Option<(u64, bool)>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns the last output of a service, by the id of its container.
    ///
    /// # Errors
    /// The engine fails.
    fn service_log<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Vec<u8>, Error>>;

    /// Returns the reader of the logs that users ask for, if the engine keeps them.
    fn log_reader(&self) -> Option<&dyn super::service_logs::ServiceLogs> {
        None
    }

    /// Tells the agent of an instance that its services have started.
    ///
    /// # Errors
    /// The engine fails.
    fn announce_services<'a>(
        &'a self,
        instance: &'a Instance,
        ports: &'a ServicePorts,
    ) -> BoxFuture<'a, Result<(), Error>>;

    /// Pauses the services of a space that use a volume, until `thaw` is cancelled or a minute has
    /// passed. A copy of the volume is then like one after a power cut, which databases survive.
    ///
    /// # Errors
    /// The engine fails.
    fn freeze_services(
        &self,
        space: Uuid,
        volume: Uuid,
        thaw: CancellationToken,
    ) -> BoxFuture<'_, Result<(), Error>>;
}

/// A service to start.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceSpec {
    /// The name, unique in the space.
    pub name: String,
    /// The image, variables, volumes, limits and rights, as for an instance.
    pub container: InstanceSpec,
    /// The replacement of the image's `ENTRYPOINT`.
    pub entrypoint: Option<Vec<String>>,
    /// The replacement of the image's `CMD`.
    pub command: Option<Vec<String>>,
    /// The user; empty for that of the image.
    pub user: String,
    /// The working directory; empty for that of the image.
    pub directory: String,
    /// Absolute paths in the instance, by their targets in the service. It gets copies of those
    /// outside the `checkout` of its container.
    pub copies: BTreeMap<String, String>,
    /// The health check.
    pub check: Check,
}

/// The health check of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Check {
    /// The image's `HEALTHCHECK`, if it has one.
    #[default]
    OfImage,
    /// A program with its arguments; none if the list is empty.
    Command(Vec<String>),
}

impl Check {
    /// Returns the check for the `health` of a template's service: a [`Probe`], or a plain shell command.
    /// The agent checks ports and URLs, so these need no program in the image.
    pub fn of_template(health: String) -> Self {
        let (program, argument) = match health.parse() {
            _ if health.is_empty() => return Self::OfImage,
            Ok(Probe::Exec(command)) => (["/bin/sh", "-c"], command),
            Ok(_) => (AGENT_PROBE, health),
            Err(_) => (["/bin/sh", "-c"], health),
        };
        Self::Command(program.map(str::to_owned).into_iter().chain([argument]).collect())
    }

    /// Returns whether the check runs the agent, which the service's container must then have.
    pub fn needs_agent(&self) -> bool {
        matches!(self, Self::Command(words) if words.iter().take(2).eq(AGENT_PROBE))
    }
}

/// The cause of a failed health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailedCheck {
    /// The check has run, and printed this. It may pass later.
    Output(String),
    /// The service lacks the check's program. Contains the message of the shell or the engine.
    NotFound(String),
}

/// A service that has started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// The engine's id of its container.
    pub id: String,
    /// The TCP ports that its image declares.
    pub ports: Vec<u16>,
    /// The program of its health check; empty for none.
    pub check: Vec<String>,
}

/// The services with addresses of their own. The agent reads this as JSON.
#[derive(Clone, Debug, Serialize)]
pub struct Neighbourhood {
    /// The services, in the order of their start.
    pub services: Vec<Neighbour>,
    /// The name of the service that each declared port leads to; empty for the instance.
    pub owners: BTreeMap<u16, String>,
    /// The service and the port inside it that further numbers lead to. These override `owners`.
    #[serde(default)]
    pub routes: BTreeMap<u16, (String, u16)>,
    /// The service that declares each port, by the first service at its address; that is empty for the instance.
    #[serde(default)]
    pub declared: BTreeMap<String, BTreeMap<u16, String>>,
    /// The [socket](Services::attend_sharer) of each service that shares an address, by the first service at that
    /// address, and then by its name.
    #[serde(default)]
    pub sharers: BTreeMap<String, BTreeMap<String, String>>,
    /// The names of failed services among the [names](Neighbour::names) of those that run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<String>,
}

impl Neighbourhood {
    /// Creates one without routes, declared ports or sharers.
    pub fn new(services: Vec<Neighbour>, owners: BTreeMap<u16, String>) -> Self {
        let (routes, declared, sharers) = Default::default();
        Self { services, owners, routes, declared, sharers, withdrawn: Vec::new() }
    }
}

/// A service with an address of its own.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Neighbour {
    /// Its name in the space.
    pub name: String,
    /// Its address.
    pub address: IpAddr,
    /// All host names with this address.
    pub names: Vec<String>,
    /// The port of its [attendant](Services::introduce_services).
    pub attendant: Option<u16>,
}

impl Neighbour {
    /// Returns a neighbour without an attendant.
    pub fn new(name: String, address: IpAddr, names: Vec<String>) -> Self {
        Self { name, address, names, attendant: None }
    }
}

/// A service that has exited with a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedService {
    /// Its name in the space.
    pub name: String,
    /// The engine's id of its container.
    pub id: String,
    /// How it has exited.
    pub ended: Ended,
}

/// The result of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// The check has passed, or the service runs and has none.
    Ready,
    /// The check has failed, and may pass later.
    NotYet,
    /// The service has exited with this status.
    Ended(i32),
}
