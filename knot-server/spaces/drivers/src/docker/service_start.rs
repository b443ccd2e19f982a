//! Starts the container of a service.

use bollard::models::ContainerSummary;
use knot_engine::{Check, Instance, Progress, Service, ServiceSpec, StartError};

use super::{
    Docker,
    addresses::Place,
    agent::Source,
    authorities,
    engine::{Client, EngineResult},
    image, images,
    labels::{SERVICE_CONTAINER, label},
    name_server,
    reuse::Wanted,
    service_lists::of_space,
    services::dismiss_all,
};

impl Docker {
    pub(super) async fn bring_up_service(
        &self,
        instance: &Instance,
        spec: &ServiceSpec,
        place: Place,
        progress: &Progress,
    ) -> Result<Service, StartError> {
        spec.container.check()?;
        let failed = self.failed("prepare the service");
        let client = self.client().await.map_err(failed)?;
        let (existing, of_instance, image) = tokio::join!(
            self.dismiss_old_services(&client, instance),
            client.inspect(&instance.id.0),
            image::ensure(&client, &spec.container, progress),
        );
        let of_instance = of_instance.ok().flatten();
        let in_use = of_instance.as_ref().map(Source::of).filter(|source| *source != Source::Own);
        let is_offline = of_instance
            .and_then(|one| one.host_config?.network_mode)
            .is_some_and(|mode| mode == "none");
        let (existing, image) = (existing.map_err(failed)?, image?);
        let system = match &spec.container.system {
            Some(system) => {
                Some(self.open_system(&client, &spec.container, system, &image, progress).await?)
            }
            None => None,
        };
        let image = system.as_ref().map_or(image, |system| system.base.clone());
        let mut container = self.service_container(instance, spec, &image.id);
        authorities::set_variables(container.program.env.get_or_insert_default(), &image.variables);
        let mounts = &mut container.mounts;
        // Two services may create the same missing source.
        let guard = self.locks.lock(instance.labels.space).await;
        let binds = self.prepare_binds(&client, &instance.id.0, spec, &image, mounts, progress);
        let mut binds = binds.await.map_err(failed)?;
        drop(guard);
        let is_apart = matches!(place, Place::Own(_));
        self.place_service(&mut container, spec, place);
        let (id, agent) = match system {
            // A system has the agent anyway, and gets its command at each start.
            Some(system) => {
                let id = self.prepare_service_system(&client, system, spec, container, progress);
                (id.await?, None)
            }
            None => {
                let wanted = Wanted { instance, spec, image: &image, container, is_apart };
                self.reuse_or_create(&client, wanted, &existing, &mut binds, progress).await?
            }
        };
        let started = async {
            // The volume from which the instance runs its agent is complete, and no operator can prune it.
            if let Some(source) = agent.as_ref().filter(|_| agent != in_use) {
                self.install_agent(&client, &id, &image.id, source).await.map_err(failed)?;
            }
            authorities::add(&client, &id, &spec.container, progress).await;
            if is_offline {
                Box::pin(name_server::lead_offline(&client, &id, &spec.container, progress)).await;
            }
            binds.complete(&client, &instance.id.0, &id, progress).await.map_err(failed)?;
            client.start(&id).await.map_err(self.failed("start the service"))
        };
        if let Err(error) = started.await {
            if spec.container.system.is_some() {
                self.take_back_boot(&client, &id).await;
            }
            return Err(error.into());
        }
        let ports = images::tcp_ports(image.exposed);
        let check = match &spec.check {
            Check::Command(words) => words.clone(),
            Check::OfImage => program_of(image.check),
        };
        Ok(Service { id, ports, check })
    }

    /// Dismisses the services of the space's earlier containers, and returns those of this instance.
    async fn dismiss_old_services(
        &self,
        client: &Client,
        instance: &Instance,
    ) -> EngineResult<Vec<ContainerSummary>> {
        // Other services of the space may start at the same time.
        let _guard = self.locks.lock(instance.labels.space).await;
        // The service of a container that has vanished may still use the volumes.
        let all = of_space(client, instance.labels.space).await?.into_iter();
        let (own, old): (Vec<_>, Vec<_>) =
            all.partition(|one| label(one, SERVICE_CONTAINER) == Some(&instance.id.0));
        let old = Vec::from_iter(old.into_iter().filter_map(|one| one.id));
        dismiss_all(client, &old).await.map(|()| own)
    }
}

/// Returns the program of an image's `HEALTHCHECK`.
fn program_of(test: Vec<String>) -> Vec<String> {
    match test.split_first() {
        Some((kind, words)) if kind == "CMD" => words.to_vec(),
        Some((kind, words)) if kind == "CMD-SHELL" => {
            vec!["/bin/sh".to_owned(), "-c".to_owned(), words.join(" ")]
        }
        _ => Vec::new(),
    }
}
