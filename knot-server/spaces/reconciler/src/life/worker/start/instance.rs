//! Starts the instance of a generation and its services on the engine.

use knot_core::{clock::Timestamp, model::Space, replica::Doc};
use knot_engine::{Driver, Error, Instance, InstanceSpec, Platform, Progress, StartError};
use knot_facts::{
    failure::{Failure, StartFailure},
    logs::Kind,
    resolved_template::ResolvedTemplate,
    setbacks,
};
use tokio::{sync::mpsc, time::timeout};

use crate::{
    images::Supply,
    life::worker::Worker,
    record::{self, notices},
    setup::{Layout, Origin, Setup},
};

/// Maximum number of a start's shortfalls that become notices. The log has all.
const MAX_SHORTFALLS: usize = 16;

impl Worker {
    /// Starts the instance and its services, from the template's image if the repository's does not start.
    pub(super) async fn start_instance(
        &self,
        setup: &Setup<'_>,
        driver: &dyn Driver,
        crash: Option<String>,
    ) -> Result<Instance, StartFailure> {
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
            // Before the failure is recorded, so that no user finds the space running without its services.
            driver.stop(&instance, layout.spec.launch.stop_limit()).await.ok();
            return Err(failure.into());
        }
        Ok(instance)
    }

    /// Starts the instance within the start deadline. Waiting for a permit does not count towards it.
    async fn start_in_time(
        &self,
        setup: &Setup<'_>,
        driver: &dyn Driver,
        origin: &Origin,
    ) -> Result<Result<(Layout, Instance), StartError>, StartFailure> {
        let (_permit, limit) = (
            self.context.starts.acquire().await.map_err(Failure::from)?,
            self.context.options.start_deadline,
        );
        let started = async {
            let progress = self.provision_log();
            let layout = setup.lay_out(origin, &progress).await?;
            let (sender, mut shortfalls) = mpsc::channel(MAX_SHORTFALLS);
            let lines = progress.clone();
            let progress = progress.with_shortfalls(move |text| {
                lines.line(text);
                sender.try_send(notices::system_altered(text)).ok();
            });
            let instance = self.launch(driver, &layout.spec, &progress).await;
            while let Ok(notice) = shortfalls.try_recv() {
                record::warn(&self.context, self.space, notice).await?;
            }
            Ok(instance.map(|instance| (layout, instance)))
        };
        timeout(limit, started).await.unwrap_or_else(|_| {
            self.mark_unknown(Some(driver.platform()));
            Err(Failure(format!(
                "the container did not start within {} s: check the engine, and try again",
                limit.as_secs()
            ))
            .into())
        })
    }

    /// Gets the template's images from the space's former homes, if nothing else has them.
    pub(super) async fn gather_images(
        &self,
        space: &Doc<Space>,
        template: &ResolvedTemplate,
        driver: &dyn Driver,
    ) {
        let Some(supply) = Supply::new(&self.context, space, driver) else { return };
        let (limit, progress) = (self.context.options.start_deadline, self.provision_log());
        timeout(limit, Box::pin(supply.gather(template, &progress))).await.ok();
    }

    fn provision_log(&self) -> Progress {
        let (id, generation) = (self.space, self.status().generation);
        let log = self.context.logs.open(id.uuid(), generation, Kind::Provision);
        let replica = self.context.replica.clone();
        Progress::new(move |line| {
            tracing::info!(space = %id, %generation, line);
            log.line(&format!("{}  INFO {line}", Timestamp::now()));
        })
        .with_setbacks(move || setbacks::channel(&replica, id))
    }

    /// A start that is dropped may already have sent its request to the engine.
    pub(super) fn mark_unknown(&self, platform: Option<Platform>) {
        if let Some(platform) = platform {
            self.context.engines.mark_unknown(platform, self.space.uuid());
        }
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
