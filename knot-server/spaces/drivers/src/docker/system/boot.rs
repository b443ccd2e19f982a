//! Starts the container of a system: for an instance, or for a service.

use std::collections::BTreeMap;

use bollard::models::{ContainerInspectResponse, ExecConfig};
use knot_core::agent::{
    ADDRESSES_PATH,
    system::{BOOT_PATH, Boot, ORIGIN_PATH, Origin},
    workspace::{DEPENDENCIES_PATH, SERVICES_PATH, SETTINGS_PATH},
};
use knot_engine::{Instance, InstanceSpec, Labels, Progress, ServiceSpec, StartError};
use tracing::warn;

use super::{MAX_REMEMBERED, containers::Kept, provide::Opened};
use crate::docker::{
    Docker,
    agent::{AGENT_PATH, Source},
    container::Container,
    engine::{Access, Client, EngineResult, Entry, Kind},
    image::{self, Image},
    names::{Claim, SystemName},
    network,
    ownership::Ownership,
    settings::Settings,
    stop, supervision,
};

/// Returns the boot of a program with these variables, each `NAME=value`.
fn run(
    command: Vec<String>,
    user: &str,
    directory: &str,
    variables: &[String],
    image: &Image,
) -> Boot {
    let home = image.home.iter().map(|home| ("HOME", home.as_str()));
    let pairs = home.chain(variables.iter().filter_map(|variable| variable.split_once('=')));
    let environment: BTreeMap<_, _> =
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Boot::Run { command, user: user.to_owned(), directory: directory.to_owned(), environment }
}

impl Docker {
    /// Starts an instance in its system.
    pub(in crate::docker) async fn start_in_system(
        &self,
        client: &Client,
        spec: &InstanceSpec,
        labels: &Labels,
        progress: &Progress,
    ) -> Result<Instance, StartError> {
        let failed = self.failed("prepare the system");
        let image = image::ensure(client, spec, progress).await?;
        let wanted = spec.system.clone().unwrap_or_default();
        let (system, volumes, network, machine) = tokio::join!(
            self.open_system(client, spec, &wanted, &image, progress),
            self.ensure_volumes(client, spec),
            network::ensure(client, self.owner, spec),
            self.machine(client),
        );
        let (mut system, (), network, none) = (system?, volumes?, network?, Ownership::default());
        let mut container =
            self.instance_container(spec, &network.mode, &Source::Own, &none, machine.memory, None);
        let parts = Box::pin(self.mount_parts(client, spec, &system.base.id, progress)).await;
        container.mounts.extend(parts.map_err(self.failed("prepare the binds"))?);
        let head = format!("knot-{}", spec.slug(40));
        let kept = self.provide(client, &mut system, container, &head, progress).await?;
        progress.line("the container is ready");
        let settings =
            Settings::new(self.flavour, spec, labels, &system.base, network.host, &none)?;
        let base = &system.base;
        let user = if spec.runs_as_root() { "" } else { &base.user };
        let boot =
            run(vec![AGENT_PATH.to_owned()], user, &base.directory, &settings.variables(), base);
        let claim = Claim::Instance(labels.generation, labels.config_hash.clone());
        let id = &kept.container;
        let name = SystemName { claim, ..kept.name.clone() };
        let start = async {
            // Before the claim, so that the previous run's log never counts as that of this instance.
            self.write_boot(client, id, &boot, &system.origin).await.map_err(failed)?;
            client.rename(id, &name.to_string()).await.map_err(failed)?;
            let complete = async { settings.upload(client, id).await.map_err(failed) };
            self.start_after(client, spec, id, complete, progress).await
        };
        let started = start.await;
        if stop::needs_clean_up(&started) {
            self.take_back_boot(client, id).await;
        }
        started
    }

    /// Prepares the start of a service in its system, and returns the id of the container.
    pub(in crate::docker) async fn prepare_service_system(
        &self,
        client: &Client,
        mut system: Opened,
        spec: &ServiceSpec,
        container: Container<'_>,
        progress: &Progress,
    ) -> Result<String, StartError> {
        let (failed, base) = (self.failed("prepare the system"), &system.base);
        let command = supervision::command(spec, base);
        let or =
            |own: &String, of_image: &String| if own.is_empty() { of_image } else { own }.clone();
        let (user, directory) = (or(&spec.user, &base.user), or(&spec.directory, &base.directory));
        let variables = container.program.env.clone().unwrap_or_default();
        let boot = run(command, &user, &directory, &variables, base);
        let head = format!("knot-service-{}", spec.name.replace('.', "-"));
        let Kept { container, name, .. } =
            self.provide(client, &mut system, container, &head, progress).await?;
        let name = SystemName { claim: Claim::Service, ..name };
        client.rename(&container, &name.to_string()).await.map_err(failed)?;
        self.write_boot(client, &container, &boot, &system.origin).await.map_err(failed)?;
        let like = ExecConfig {
            user: Some(user),
            working_dir: Some(directory),
            env: Some(variables),
            ..ExecConfig::default()
        };
        let mut services = self.systems.services.lock();
        if services.len() >= MAX_REMEMBERED {
            services.clear();
        }
        services.insert(container.clone(), like);
        Ok(container)
    }

    /// Writes the files that a start reads, with the agent unless the container has it.
    async fn write_boot(
        &self,
        client: &Client,
        container: &str,
        boot: &Boot,
        origin: &Origin,
    ) -> EngineResult<()> {
        let (boot, origin) = (serde_json::to_vec(boot)?, serde_json::to_vec(origin)?);
        let has_agent = self.systems.have_agent.lock().contains(container);
        let mut entries = vec![Entry { path: ".knot", access: Access::ROOT, content: None }];
        entries
            .extend((!has_agent).then(|| Entry::file(AGENT_PATH, 0o755, self.agent_for(client))));
        entries.extend([
            Entry::file(ORIGIN_PATH, 0o644, &origin),
            // An agent that is not root cannot remove those of the previous start.
            Entry::file(SERVICES_PATH, 0o644, b""),
            Entry::file(DEPENDENCIES_PATH, 0o644, b""),
            Entry::file(ADDRESSES_PATH, 0o644, b"{}"),
            Entry::file(SETTINGS_PATH, 0o600, b""),
            Entry::file(BOOT_PATH, 0o600, &boot),
        ]);
        client.unpack(container, "/", &entries).await?;
        self.systems.trust_agent(container);
        Ok(())
    }

    /// Returns whether a container is a system that has not carried out its boot. Its log then ends with the previous run,
    /// which may have had other secrets. Also returns `true` if the engine cannot tell.
    pub(in crate::docker) async fn has_stale_log(
        client: &Client,
        container: &str,
        details: &ContainerInspectResponse,
    ) -> bool {
        details.name.as_deref().and_then(SystemName::parse).is_some()
            && !matches!(client.kind(container, BOOT_PATH).await, Ok(Kind::Missing))
    }

    /// Removes the secrets and the claim of a start that has failed. If this fails, the next start replaces both.
    pub(in crate::docker) async fn take_back_boot(&self, client: &Client, container: &str) {
        self.systems.distrust_agent(container);
        let empty = [Entry::file(BOOT_PATH, 0o600, b""), Entry::file(SETTINGS_PATH, 0o600, b"")];
        let emptied = client.unpack(container, "/", &empty).await;
        if let Err(failure) = emptied.and(stop::dismiss(client, container).await) {
            warn!(container, %failure, "taking back the start of a system failed");
        }
    }
}
