//! Starts a generation of a space.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use knot_core::{
    agent::{Launch, STARTUP_LIMIT, ServerAddress},
    clock::Timestamp,
    generation::Generation,
    id::{ChangeHash, Id},
    model::{
        DesiredState, LocalIsolation, Notice, NoticeKind, ObservedState, Space, SpaceStatus,
        Template,
    },
    net::{KeyPair, server_addresses},
    replica::{CausalityToken, Doc, EditError},
    schema::Entity as _,
};
use tokio::time::timeout;

use super::{Worker, gate, is_outcome, platform};
use crate::{
    confinement,
    current::{Current, Invalid, current},
    desired_changes,
    drivers::{
        BindMount, Driver, Error, Instance, InstanceSpec, MilliCpus, Platform, Progress, StartError,
    },
    failure::Failure,
    host_policy,
    logs::Kind,
    masks,
    plan::copying_move,
    port_variables,
    resolved_template::{ResolvedTemplate, resolve},
    transfer,
    workspace::{self, Layout, Origin, Setup},
};

/// How long to wait for the template edits and variables that the user had seen when requesting the
/// start.
const TEMPLATE_DEADLINE: Duration = Duration::from_secs(30);

impl Worker {
    /// Starts a generation, and records each state that it passes through.
    pub(super) async fn start(
        &mut self,
        space: &Doc<Space>,
        generation: Generation,
    ) -> Result<(), EditError> {
        let key = match KeyPair::generate() {
            Ok(key) => key,
            Err(error) => return Err(EditError::Refused(error.to_string())),
        };
        self.context.freshness.wait_for_peer(&self.context.replica).await;
        if !self.should_run(space) {
            return Ok(());
        }
        let before = self.status();
        let is_retry =
            before.state == ObservedState::Failed || before.state == ObservedState::Stopping;
        let is_retry = is_retry && before.retry.is_some() && space.restart < before.generation;
        if is_retry {
            self.turn = tokio::select! {
                turn = self.wait_for_turn() => turn,
                // A user who asks for the start does not queue.
                () = self.wait_while(|| {
                    let now = self.context.replica.get(self.space);
                    self.should_run(space) && now.is_some_and(|now| now.restart == space.restart)
                }) => return Ok(()),
            };
            if !self.should_run(space) {
                return Ok(());
            }
        }
        let template = tokio::select! {
            template = self.template(space) => template,
            () = self.cancelled(space) => return Ok(()),
        };
        let before = self.status();
        let crash = workspace::crash_of(&before);
        let status = SpaceStatus {
            workspace: workspace::carried(&before, generation),
            state: ObservedState::Provisioning,
            generation,
            started: self.context.replica.now(),
            restarts: if is_retry { before.restarts.saturating_add(1) } else { 0 },
            restart_reason: before.restart_reason.filter(|_| is_retry),
            startup_timeout: template.as_ref().ok().and_then(|template| template.startup_timeout),
            schedule: before.schedule,
            disk: before.disk,
            countdowns: before.countdowns,
            // A reset is news only until the space has run after it.
            notice: before.notice.filter(is_outcome).and_then(|notice| match before.ready {
                Some(_) => transfer::without(notice, workspace::WAS_RESET),
                None => Some(notice),
            }),
            has_shutdown: template
                .as_ref()
                .is_ok_and(|template| !template.shutdown_script.is_empty()),
            config_hash: template
                .as_ref()
                .map(|template| template.config_hash())
                .unwrap_or_default(),
            driver: template.as_ref().map(|template| template.platform.clone()).unwrap_or_default(),
            agent: Some(key.public()),
            ..SpaceStatus::default()
        };
        self.write(status.clone()).await?;
        if space.empty_after == before.generation && before.generation.n > 0 {
            let allow = |status: &mut SpaceStatus| status.files.empty_for = Some(generation);
            transfer::update(&self.context, self.space, allow).await?;
        }
        self.context.helpers.interrupt(self.space).await;
        let started = match template {
            Ok(template) => {
                self.provision_until_cancelled(space, &template, generation, &key, crash).await
            }
            Err(failure) => Err(failure),
        };
        if let (false, Some(on)) = (matches!(started, Ok(Some(_))), platform(&status.driver)) {
            self.context.engines.refresh_after_start(on, self.space.uuid()).await;
        }
        let SpaceStatus { workspace, notice, files, .. } = self.status();
        let status = SpaceStatus { workspace, notice, ..status };
        if let Ok(Some((platform, _))) = &started {
            let home_of = (*platform == Platform::Local).then_some(space.volumes_reset_at);
            if home_of != files.home_of {
                transfer::update(&self.context, self.space, |status| {
                    status.files.home_of = home_of
                })
                .await?;
            }
        }
        match started {
            Ok(Some((platform, instance))) => {
                self.context.engines.set_instance(platform, &instance, true);
                let is_manual = platform == Platform::Manual;
                let message = "waiting for the agent: start it with the command that \
                     `knot space agent-command` prints; if it runs already, check that no firewall \
                     blocks UDP from its machine to the servers";
                let notice = is_manual.then(|| Notice::new(NoticeKind::Waiting, message));
                let notice = notice.or(status.notice.clone());
                let startup_timeout = startup_timeout(&status);
                let state = ObservedState::Starting;
                self.write(SpaceStatus { state, notice, startup_timeout, ..status }).await
            }
            // The start was cancelled. The refresh above has found what it left behind.
            Ok(None) => Ok(()),
            Err(Failure(why)) => {
                let why = masks::of(&self.context, self.space, generation).text(&why);
                tracing::warn!(space = %self.space, %generation, why, "start failed");
                let log = self.context.logs.open(self.space.uuid(), generation, Kind::Provision);
                log.line(&format!("{} ERROR {why}", Timestamp::now()));
                // An engine that is restarting must not leave the space failed. The plan waits for it.
                let on = platform(&status.driver);
                let is_engine_down = !self.context.engines.responds(on);
                let retry = (is_retry && is_engine_down).then(|| self.context.replica.now());
                let failed =
                    SpaceStatus { state: ObservedState::Failed, cause: Some(why), retry, ..status };
                self.write(failed).await
            }
        }
    }

    /// Returns the template, including the edits that the user had seen when requesting the start.
    async fn template(&self, space: &Doc<Space>) -> Result<ResolvedTemplate, Failure> {
        let heads: Vec<ChangeHash> =
            space.template_heads.iter().filter_map(|head| head.parse().ok()).collect();
        let mut changes = self.context.replica.watch(&[Template::KIND]);
        let arrived = async {
            while !self.context.replica.holds(space.template, &heads).await.unwrap_or(true) {
                changes.next().await;
            }
        };
        timeout(TEMPLATE_DEADLINE, arrived).await.map_err(|_| {
            Failure(
                "the template edit that was made before this start has not reached the space's \
                 home: start the space again once the servers can reach each other"
                    .to_owned(),
            )
        })?;
        let seen = CausalityToken::from_text(&space.variables_seen).unwrap_or_default();
        self.context.replica.wait_for(&seen, TEMPLATE_DEADLINE).await.map_err(|_| {
            Failure(
                "a variable or a host policy that was set before this start has not reached the \
                 space's home: start the space again once the servers can reach each other"
                    .to_owned(),
            )
        })?;
        let template =
            self.context.replica.get(space.template).ok_or_else(|| {
                Failure("the template was deleted: choose another one".to_owned())
            })?;
        if let Some(need) =
            template.needs.iter().find(|need| !Template::FEATURES.contains(&need.as_str()))
        {
            return Err(Failure(format!(
                "the template needs `{need}`, which the space's home lacks: upgrade that server, or \
                 move the space"
            )));
        }
        let Current { template: mut revision, invalid } =
            current(&self.context.replica, &template).await?;
        if let Some(Invalid { violations: broken, fallback }) = invalid {
            let violation = broken.first().map(ToString::to_string);
            tracing::warn!(
                space = %self.space,
                %fallback,
                violation,
                "template is invalid: starting from an older revision"
            );
            // That revision may allow more.
            if template.limits_outgoing() {
                (revision.outgoing_limited, revision.outgoing) = (true, template.outgoing.clone());
            }
        }
        Ok(ResolvedTemplate::new(template.id(), revision))
    }

    /// Provisions the space; returns `None` if the start is cancelled.
    async fn provision_until_cancelled(
        &self,
        space: &Doc<Space>,
        template: &ResolvedTemplate,
        generation: Generation,
        key: &KeyPair,
        crash: Option<String>,
    ) -> Result<Option<(Platform, Instance)>, Failure> {
        let started = async {
            transfer::restore(&self.context, space).await?;
            masks::remember(&self.context, space, template, generation);
            let (template, spec) = &self.resolve(space, template, generation, key).await?;
            let driver = self.driver(&template.platform)?;
            check_limits(space, template, &**driver)?;
            transfer::restore_missing(&self.context, space, &**driver).await?;
            let setup = Setup::new(&self.context, space, template, driver, spec.clone());
            let started = self.provision(&setup, &**driver, crash).await;
            let workspace = setup.status();
            if workspace != self.status().workspace {
                self.write(SpaceStatus { workspace, ..self.status() }).await?;
            }
            Ok((driver.platform(), started?))
        };
        // A build can take an hour. Users who have mended what it waits for need not wait too.
        let is_superseded = || {
            let now = self.context.replica.get(self.space);
            now.is_some_and(|now| now.repository.is_some() && now.restart >= generation)
        };
        tokio::select! {
            started = started.boxed() => started.map(Some),
            () = self.wait_while(|| self.should_run(space) && !is_superseded()) => {
                self.mark_unknown(platform(&template.platform));
                Ok(None)
            }
        }
    }

    /// Starts the instance and its services, from the template's image if the repository's does not start.
    async fn provision(
        &self,
        setup: &Setup<'_>,
        driver: &dyn Driver,
        crash: Option<String>,
    ) -> Result<Instance, Failure> {
        let origin = setup.choose(crash).await;
        let (layout, instance) = match (self.start_in_time(setup, driver, &origin).await?, origin) {
            (Err(error), Origin::Repository { .. }) if may_be_caused_by_repository(&error) => {
                let origin = setup.retreat(&knot_core::with_causes(&error));
                self.start_in_time(setup, driver, &origin).await??
            }
            (started, _) => started?,
        };
        setup.remove_builder();
        if let Err(failure) = setup.start_services(&instance, &layout.services).await {
            // The plan removes no instance of a generation that has failed to start.
            driver.stop(&instance, layout.spec.launch.stop_limit()).await.ok();
            return Err(failure);
        }
        Ok(instance)
    }

    /// Starts the instance within the start deadline. Waiting for a permit does not count towards it.
    async fn start_in_time(
        &self,
        setup: &Setup<'_>,
        driver: &dyn Driver,
        origin: &Origin,
    ) -> Result<Result<(Layout, Instance), StartError>, Failure> {
        let (_permit, limit) =
            (self.context.starts.acquire().await?, self.context.options.start_deadline);
        let started = async {
            let (id, generation) = (self.space, self.status().generation);
            let log = self.context.logs.open(id.uuid(), generation, Kind::Provision);
            let progress = Progress::new(move |line| {
                tracing::info!(space = %id, %generation, line);
                log.line(&format!("{}  INFO {line}", Timestamp::now()));
            });
            let layout = setup.lay_out(origin, &progress).await?;
            let instance = self.launch(driver, &layout.spec, &progress).await;
            Ok(instance.map(|instance| (layout, instance)))
        };
        timeout(limit, started).await.unwrap_or_else(|_| {
            self.mark_unknown(Some(driver.platform()));
            Err(Failure(format!(
                "the container did not start within {} s: check the engine, and try again",
                limit.as_secs()
            )))
        })
    }

    /// A start that is dropped may already have sent its request to the engine.
    fn mark_unknown(&self, platform: Option<Platform>) {
        if let Some(platform) = platform {
            self.context.engines.mark_unknown(platform, self.space.uuid());
        }
    }

    /// Fills in a template, and returns it with the instance that it describes, without volumes.
    async fn resolve(
        &self,
        space: &Doc<Space>,
        template: &ResolvedTemplate,
        generation: Generation,
        key: &KeyPair,
    ) -> Result<(ResolvedTemplate, InstanceSpec), Failure> {
        for warning in knot_templates::rules::misread(template) {
            let log = self.context.logs.open(self.space.uuid(), generation, Kind::Provision);
            log.line(&format!("warning: correct the template: {warning}"));
        }
        let template = resolve(self.context.net.keyring(), space, template, generation)?;
        let policy = host_policy::current(&self.context.replica);
        if let Some(denied) = host_policy::violations(&policy, &template).into_iter().next() {
            return Err(denied.into());
        }
        if !template.withheld.is_empty() {
            let message = format!(
                "its owner may not use its template, so these secret variables are empty: {}",
                template.withheld.join(", ")
            );
            transfer::tell(&self.context, self.space, message).await?;
        }
        let launch = Launch {
            space: self.space.uuid(),
            name: space.name.clone(),
            generation,
            key: key.to_base64(),
            servers: self.servers().await,
            host: None,
            helper: false,
            startup_script: template.startup_script.clone(),
            shutdown_script: template.shutdown_script.clone(),
            health_command: template.health_command.clone(),
            startup_timeout: template.startup_timeout,
            stop_grace: Some(self.context.options.stop_grace.as_secs()),
            builder: false,
            workspace: None,
            keeps_system: false,
            // A repository must ask for it.
            runs_engine: template.allow_docker && !template.devcontainer,
            has_host_network: template.network == "host",
            has_gate: template.limits_outgoing()
                && platform(&template.platform).is_some_and(Platform::runs_containers),
        };
        let spec = InstanceSpec {
            launch,
            config_hash: template.config_hash(),
            image: template.image.clone(),
            pull: template.pull,
            entrypoint: template.entrypoint,
            command: template.command.clone(),
            environment: self.environment(space, &template),
            network: Some(template.network.clone()).filter(|network| !network.is_empty()),
            allow_sudo: template.allow_sudo,
            memory: template.memory,
            shm_size: template.shm_size,
            cpus: template.millicpus.map(|cpus| MilliCpus(u32::try_from(cpus).unwrap_or(u32::MAX))),
            max_processes: template.max_processes,
            mounts: Vec::new(),
            bind_mounts: template
                .mounts
                .iter()
                .map(|(path, source)| bind_mount(path, source))
                .collect(),
            published: template
                .ports
                .values()
                .filter(|port| port.published.is_some())
                .copied()
                .collect(),
            capabilities: template.capabilities.iter().cloned().collect(),
            devices: template.devices.iter().cloned().collect(),
            registry: template.registry.clone(),
            job: Some(template.job.clone()).filter(|job| !job.is_empty()),
            desired_change: desired_changes::newest(&self.context.replica, self.space).await,
            user: Some(space.confined_to.map_or(space.owner().uuid(), Id::uuid)),
            home: None,
            hosts: BTreeMap::new(),
            runtime: Some(template.runtime.clone()).filter(|runtime| !runtime.is_empty()),
            privileged: template.privileged,
            shares_editor: true,
            outgoing: gate::rules(&self.context.replica, &template).await,
            ..InstanceSpec::default()
        };
        Ok((template, spec))
    }

    /// Returns the template's environment, with the addresses of the space's ports.
    fn environment(&self, space: &Space, template: &Template) -> BTreeMap<String, String> {
        let mut environment = template.environment.clone();
        let owner = self.context.replica.get(space.owner());
        if let (Some(urls), Some(owner)) = (&self.context.engines.port_urls, owner) {
            let (name, owner) = (&space.name, &owner.name);
            environment
                .extend(port_variables::variables(&**urls, self.space, name, owner, template));
        }
        environment
    }

    /// Starts a generation. If another server of the cluster runs an earlier term of the space on
    /// the same engine, this stops that instance first: this server holds the document that ended
    /// the term.
    async fn launch(
        &self,
        driver: &dyn Driver,
        spec: &InstanceSpec,
        progress: &Progress,
    ) -> Result<Instance, StartError> {
        loop {
            match driver.start(spec, progress).await {
                Err(StartError::Elsewhere(earlier))
                    if earlier.labels.generation.term < spec.launch.generation.term =>
                {
                    tracing::info!(
                        space = %self.space,
                        earlier = %earlier.labels,
                        "stopping an earlier term"
                    );
                    let ended = driver.stop(&earlier, spec.launch.stop_limit()).await;
                    // The error of the start names the instance that is in the way.
                    if ended.is_err() {
                        return Err(StartError::Elsewhere(earlier));
                    }
                }
                started => return started,
            }
        }
    }

    pub(super) fn driver(&self, name: &str) -> Result<&Arc<dyn Driver>, Failure> {
        platform(name).and_then(|platform| self.context.engines.driver(platform)).ok_or_else(|| {
            Failure(format!(
                "the space's home has no engine for platform `{name}`: change the template, or \
                 create the space on a server that has one"
            ))
        })
    }

    /// Returns the addresses that the agent may connect to, this server first.
    async fn servers(&self) -> Vec<ServerAddress> {
        let mut servers = server_addresses(&self.context.replica).await;
        servers.sort_by_key(|server| server.id != self.context.me.0);
        servers
    }

    /// Returns whether the space should still run under the placement that it had `before`.
    fn should_run(&self, before: &Space) -> bool {
        self.context.replica.get(self.space).is_some_and(|space| {
            space.desired == DesiredState::Running
                && (space.placement, space.volumes_reset_at)
                    == (before.placement, before.volumes_reset_at)
                && (space.moving_to().is_none() || copying_move(&space).is_some())
        })
    }

    /// Returns once the space should no longer run.
    async fn cancelled(&self, before: &Space) {
        self.wait_while(|| self.should_run(before)).await;
    }

    /// Waits until a condition on the space no longer holds.
    pub(super) async fn wait_while(&self, condition: impl Fn() -> bool) {
        loop {
            let woken = self.wake.notified();
            if !condition() {
                return;
            }
            woken.await;
        }
    }
}

/// Returns an error if a driver cannot confine a space, or cannot limit its outgoing traffic.
fn check_limits(space: &Space, template: &Template, driver: &dyn Driver) -> Result<(), Failure> {
    let is_confined = space.confined_to.is_some();
    let is_open =
        driver.platform() == Platform::Local && driver.isolation() != LocalIsolation::Full;
    if let Some(why) = confinement::obstacle(template).filter(|_| is_confined) {
        Err(Failure(format!("{why}, or take the space over")))
    } else if is_open && (is_confined || template.limits_outgoing()) {
        Err(Failure(
            "the space's home does not isolate local spaces at level `full`, so it cannot limit what they \
             reach: ask an admin to enable that, or use containers"
                .to_owned(),
        ))
    } else if template.limits_outgoing() && driver.gates().is_none() {
        Err(Failure(format!(
            "platform {} cannot enforce `outgoing`: correct the template",
            template.platform
        )))
    } else {
        Ok(())
    }
}

/// Returns the time limit from the agent's first link until the space runs, in seconds.
fn startup_timeout(status: &SpaceStatus) -> Option<u64> {
    let script = status.startup_timeout.unwrap_or(STARTUP_LIMIT.as_secs());
    match status.workspace {
        Some(_) => Some(script.saturating_add(workspace::AGENT_DEADLINE.as_secs())),
        None => status.startup_timeout,
    }
}

/// Returns whether the template's image could start where the repository's has failed with this error.
fn may_be_caused_by_repository(error: &StartError) -> bool {
    matches!(
        error,
        StartError::Engine(Error::Unknown { .. })
            | StartError::Invalid(_)
            | StartError::Image { .. }
            | StartError::Limits { .. }
            | StartError::Mount { .. }
            | StartError::Network { .. }
            | StartError::Agent { .. }
    )
}

fn bind_mount(path: &str, source: &str) -> BindMount {
    let (source, read_only) = match source.strip_suffix(":ro") {
        Some(source) => (source, true),
        None => (source, false),
    };
    BindMount { source: source.to_owned(), path: path.to_owned(), read_only }
}
