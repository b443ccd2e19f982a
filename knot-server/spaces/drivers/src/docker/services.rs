//! Services: containers that run next to the container of a space.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use bollard::models::ContainerSummaryStateEnum;
use futures_util::future::{BoxFuture, join_all, try_join_all};
use knot_core::agent::{
    system::MEASURE,
    workspace::{DEPENDENCIES_PATH, ServicePorts},
};
use knot_engine::{
    CommandStream, Ended, Error, FailedCheck, FailedService, Instance, InstanceSpec, Mount,
    Neighbour, Neighbourhood, NotEntered, Progress, Readiness, Service, ServiceSpec, Services,
    StartError, State,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    Docker,
    addresses::Place,
    agent::AGENT_PATH,
    announcement::tell,
    engine::{Client, EngineResult, exec, failure::is_timeout},
    hosts::hosts_command,
    image,
    labels::{SERVICE, SUPERVISED, label},
    names::SystemName,
    service_lists::{named, of_instance, of_space, running},
    stop, supervision, volume,
};

/// How long one health check may take.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long measuring the system of a service may take.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How much of a service's output is read, in bytes.
const MAX_OUTPUT: usize = 16 << 10;

impl Docker {
    /// Stops and removes the services of an instance.
    pub(super) async fn stop_services(
        &self,
        client: &Client,
        instance: &Instance,
        grace: Duration,
    ) -> EngineResult<()> {
        let services = of_instance(client, instance).await?;
        let ids = Vec::from_iter(services.into_iter().filter_map(|service| service.id));
        ids.iter().for_each(|id| self.paused.thaw_for_stop(id));
        stop_all(client, &ids, grace).await?;
        dismiss_all(client, &ids).await
    }

    pub(super) async fn run_as_root(
        &self,
        client: &Client,
        id: &str,
        command: &[String],
        limit: Duration,
    ) -> EngineResult<Result<String, String>> {
        let _running = self.paused.keep_running(id).await;
        exec::as_root(client, id, command, limit).await
    }

    async fn run_check(&self, client: &Client, service: &Service) -> Result<(), FailedCheck> {
        let like = self.systems.like_service(&service.id);
        let _running = self.paused.keep_running(&service.id).await;
        Err(match exec::run(client, &service.id, &service.check, like, CHECK_TIMEOUT).await {
            Ok((0, _)) => return Ok(()),
            Ok((status, output)) if is_not_found(status, &output) => FailedCheck::NotFound(output),
            Ok((_, output)) => FailedCheck::Output(output),
            Err(failure) if is_timeout(&failure) => {
                FailedCheck::Output(format!("no result within {} s", CHECK_TIMEOUT.as_secs()))
            }
            // Most likely the service has just ended. The next check shows that.
            Err(failure) => FailedCheck::Output(failure.to_string()),
        })
    }
}

impl Services for Docker {
    fn fill_volumes<'a>(
        &'a self,
        image: &'a str,
        mounts: &'a [Mount],
    ) -> BoxFuture<'a, Result<(), StartError>> {
        Box::pin(async move {
            let failed = self.failed("fill a volume");
            let (client, mut all) = (self.client().await.map_err(failed)?, Vec::new());
            for Mount { volume, path } in mounts {
                volume::ensure(&client, self.owner, volume).await?;
                all.push(volume::mount(self.owner, volume.id, path));
            }
            Ok(self.fill(&client, &image::full_name(image), all).await.map_err(failed)?)
        })
    }

    fn start_service<'a>(
        &'a self,
        instance: &'a Instance,
        spec: &'a ServiceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Service, StartError>> {
        Box::pin(self.bring_up_service(instance, spec, Place::Shared, progress))
    }

    fn start_service_apart<'a>(
        &'a self,
        instance: &'a Instance,
        spec: &'a ServiceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<(Service, IpAddr), StartError>> {
        Box::pin(async move {
            let none = |cause: &str| StartError::Network { cause: cause.to_owned() };
            let of_space = self.address_of(&instance.id.0).await?.ok_or_else(|| {
                none("the space has no address on a network of the engine; remove `network` from the template")
            })?;
            let service =
                self.bring_up_service(instance, spec, Place::Own(of_space), progress).await?;
            let own = self.address_of(&service.id).await?;
            Ok((service, own.map_or(Ipv4Addr::BROADCAST.into(), |own| own.ip)))
        })
    }

    fn gives_addresses(&self, spec: &InstanceSpec) -> bool {
        spec.outgoing.is_none() && spec.network.as_deref() != Some("host")
    }

    fn start_service_beside<'a>(
        &'a self,
        instance: &'a Instance,
        spec: &'a ServiceSpec,
        other: &'a Service,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Service, StartError>> {
        Box::pin(self.bring_up_service(instance, spec, Place::Beside(other.id.clone()), progress))
    }

    fn introduce_services<'a>(
        &'a self,
        instance: &'a Instance,
        services: &'a [(Neighbour, Service)],
    ) -> BoxFuture<'a, Result<Vec<Option<u16>>, Error>> {
        Box::pin(async move { self.introduce(instance, services, &BTreeMap::new()).await })
    }

    fn introduce_services_among<'a>(
        &'a self,
        instance: &'a Instance,
        services: &'a [(Neighbour, Service)],
        hosts: &'a BTreeMap<String, IpAddr>,
    ) -> BoxFuture<'a, Result<Vec<Option<u16>>, Error>> {
        Box::pin(self.introduce(instance, services, hosts))
    }

    fn attend_sharer<'a>(
        &'a self,
        service: &'a Service,
        socket: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.attend_on_socket(&service.id, socket))
    }

    fn announce_neighbours<'a>(
        &'a self,
        instance: &'a Instance,
        ports: &'a ServicePorts,
        neighbourhood: &'a Neighbourhood,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("tell the space about its services", move |client| async move {
            let json = serde_json::to_string(&(ports, neighbourhood))?;
            self.announce(&client, instance, &json).await
        }))
    }

    fn name_instance<'a>(
        &'a self,
        instance: &'a Instance,
        names: &'a [String],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.name_itself(instance, names))
    }

    fn set_hosts<'a>(
        &'a self,
        instance: &'a Instance,
        names: &'a [String],
        address: IpAddr,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("change the names of a service", move |client| async move {
            self.spread_names(&client, instance, &hosts_command(names, address), &[]).await
        }))
    }

    fn share_hosts<'a>(
        &'a self,
        instance: &'a Instance,
        names: &'a [String],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.share_names(instance, names))
    }

    fn stop_named_services<'a>(
        &'a self,
        instance: &'a Instance,
        names: &'a [String],
        grace: Duration,
    ) -> BoxFuture<'a, Result<(), StartError>> {
        Box::pin(async move {
            let failed = self.failed("stop a service");
            let client = self.client().await.map_err(failed)?;
            let mut services = named(&client, instance, names).await.map_err(failed)?;
            let ids = Vec::from_iter(services.iter().filter_map(|service| service.id.clone()));
            // A backup may have paused one.
            let mut guards = Vec::new();
            for id in &ids {
                guards.push(self.paused.keep_running(id).await);
            }
            stop_all(&client, &ids, grace).await.map_err(failed)?;
            // A system only loses its claim. The next start decides about any other container.
            services.retain(|one| SystemName::among(one.names.as_ref()).is_some());
            let systems = Vec::from_iter(services.into_iter().filter_map(|service| service.id));
            Ok(dismiss_all(&client, &systems).await.map_err(failed)?)
        })
    }

    fn enter_service<'a>(
        &'a self,
        instance: &'a Instance,
        name: &'a str,
    ) -> BoxFuture<'a, Result<CommandStream, NotEntered>> {
        Box::pin(self.open_service_command(instance, name))
    }

    fn check_service<'a>(
        &'a self,
        service: &'a Service,
    ) -> BoxFuture<'a, Result<Readiness, Error>> {
        Box::pin(async { Ok(self.check_service_in_detail(service).await?.0) })
    }

    fn check_service_in_detail<'a>(
        &'a self,
        service: &'a Service,
    ) -> BoxFuture<'a, Result<(Readiness, Option<FailedCheck>), Error>> {
        Box::pin(self.ask("check a service", move |client| async move {
            Ok(match client.state(&service.id).await? {
                Some(State::Ended(ended)) => (Readiness::Ended(ended.status.unwrap_or(1)), None),
                None => (Readiness::Ended(1), None),
                Some(_) if service.check.is_empty() => (Readiness::Ready, None),
                Some(_) => match self.run_check(&client, service).await {
                    Ok(()) => (Readiness::Ready, None),
                    Err(failed) => (Readiness::NotYet, Some(failed)),
                },
            })
        }))
    }

    fn failed_services<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<Vec<FailedService>, Error>> {
        Box::pin(async move {
            let mut all = self.ended_services(instance).await?;
            all.retain(|one| one.ended.status != Some(0));
            Ok(all)
        })
    }

    fn ended_services<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<Vec<FailedService>, Error>> {
        Box::pin(self.ask("list services", move |client| async move {
            let mut all = Vec::new();
            for service in of_instance(&client, instance).await? {
                let is_running = service.state == Some(ContainerSummaryStateEnum::RUNNING);
                let (Some(id), Some(name), false) =
                    (&service.id, label(&service, SERVICE), is_running)
                else {
                    continue;
                };
                if let Some(State::Ended(ended)) = client.state(id).await? {
                    all.push(FailedService { name: name.clone(), id: id.clone(), ended });
                }
            }
            Ok(all)
        }))
    }

    fn restarting_services<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<Vec<FailedService>, Error>> {
        Box::pin(self.ask("list services", move |client| async move {
            let mut restarting = Vec::new();
            for service in running(&client, instance).await? {
                if let (Some(id), Some(name), Some(_)) =
                    (&service.id, label(&service, SERVICE), label(&service, SUPERVISED))
                    && supervision::keeps_ending(&self.read_log(id, MAX_OUTPUT).await?)
                {
                    restarting.push(FailedService {
                        name: name.clone(),
                        id: id.clone(),
                        ended: Ended::default(),
                    });
                }
            }
            Ok(restarting)
        }))
    }

    fn measure_services<'a>(&'a self, instance: &'a Instance) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(self.ask("measure the systems of services", move |client| async move {
            let (command, mut sum) = ([AGENT_PATH, MEASURE].map(str::to_owned), 0_u64);
            for service in running(&client, instance).await? {
                let (Some(id), Some(_)) = (&service.id, SystemName::among(service.names.as_ref()))
                else {
                    continue;
                };
                let output = self.run_as_root(&client, id, &command, MEASURE_TIMEOUT).await?;
                let bytes = output.ok().and_then(|output| output.trim().parse().ok());
                sum = sum.saturating_add(bytes.unwrap_or(0));
            }
            Ok(sum)
        }))
    }

    fn announce_dependencies<'a>(
        &'a self,
        instance: &'a Instance,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("tell the space about its services", move |client| async move {
            tell(&client, instance, DEPENDENCIES_PATH, b"ready").await
        }))
    }

    fn service_memory<'a>(
        &'a self,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Option<(u64, bool)>, Error>> {
        Box::pin(self.ask("read a service's memory limit", move |client| async move {
            Ok(client.inspect(id).await?.and_then(|container| {
                let limit = u64::try_from(container.host_config?.memory?).ok()?;
                let is_exceeded = container.state?.oom_killed == Some(true);
                (limit > 0).then_some((limit, is_exceeded))
            }))
        }))
    }

    fn service_log<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(self.ask("read a service's output", move |_| self.read_log(id, MAX_OUTPUT)))
    }

    fn log_reader(&self) -> Option<&dyn knot_engine::service_logs::ServiceLogs> {
        Some(self)
    }

    fn announce_services<'a>(
        &'a self,
        instance: &'a Instance,
        ports: &'a ServicePorts,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.ask("tell the space about its services", move |client| async move {
            self.announce(&client, instance, &serde_json::to_string(ports)?).await
        }))
    }

    fn freeze_services(
        &self,
        space: Uuid,
        volume: Uuid,
        thaw: CancellationToken,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.ask("pause a service", move |client| async move {
            let name = Some(volume::name(self.owner, volume));
            for service in of_space(&client, space).await? {
                let uses_it = service
                    .mounts
                    .iter()
                    .flatten()
                    .any(|mount| mount.name == name && mount.rw != Some(false))
                    || SystemName::among(service.names.as_ref())
                        .is_some_and(|system| system.id == volume);
                if let Some(id) = service.id.filter(|_| uses_it) {
                    self.paused.hold(&client, &id, &thaw).await?;
                }
            }
            Ok(())
        }))
    }
}

/// Stops services at the same time.
async fn stop_all(client: &Client, ids: &[String], grace: Duration) -> EngineResult<()> {
    try_join_all(ids.iter().map(|id| client.stop(id, grace))).await.map(drop)
}

/// Dismisses services. Podman refuses to remove one while another has its network, so a failure is retried once.
pub(super) async fn dismiss_all(client: &Client, ids: &[String]) -> EngineResult<()> {
    let results = join_all(ids.iter().map(|id| stop::dismiss(client, id))).await;
    for (id, result) in ids.iter().zip(results) {
        if result.is_err() {
            stop::dismiss(client, id).await?;
        }
    }
    Ok(())
}

/// Returns whether a shell or the engine has not found a program. Older versions of Docker report that with 126, as
/// they do a container that has just ended.
fn is_not_found(status: i64, output: &str) -> bool {
    status == 127 || (status == 126 && output.contains("exec: \""))
}
