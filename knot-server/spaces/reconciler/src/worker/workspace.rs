//! Records what the agent reports about a workspace, saves the instance when that is due, and notices
//! services that fail.

use std::{sync::Arc, time::Duration};

use knot_core::{
    agent::workspace::WorkspaceReport,
    backoff::Backoff,
    model::{ObservedState, SpaceStatus, WorkspaceStatus},
    replica::EditError,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Next, RETRY_DELAY, Worker,
    decide::{Observation, is_worth_recording},
};
use crate::{
    drivers::{Driver, Instance},
    transfer,
};

/// How many reports of a generation are recorded at once. An agent may be hostile, and every server
/// receives each record.
const MAX_PROMPT_REPORTS: u32 = 200;
/// The pause after each further one.
const REPORT_PAUSE: Duration = Duration::from_secs(1);
/// The waits between checks for failed services. Most services fail at their start.
const SERVICE_CHECKS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// The waits between measurements of their systems. Most databases create their files at their first start.
const MEASUREMENTS: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(10 * 60));

/// Measures the systems of an instance's services, until it is dropped.
pub(super) struct Measurement {
    sizes: watch::Receiver<Option<u64>>,
    _task: AbortOnDropHandle<()>,
}

impl Worker {
    /// Records failed services if it is time to look, and corrects the observation. Returns when to look again.
    pub(super) async fn follow_services(&mut self, seen: &mut Observation) -> Option<Duration> {
        let status = &seen.status;
        let is_watched = (status.is_usable() || status.state == ObservedState::Starting)
            && status.workspace.as_ref().is_some_and(|workspace| !workspace.services.is_empty())
            && seen.freshness.may_act();
        let mut instances = seen.instances.iter().flatten();
        let running =
            instances.find(|(_, one)| is_watched && one.labels.generation == status.generation);
        let Some((platform, instance)) = running else {
            (self.service_check, self.measurement) = (None, None);
            return None;
        };
        let now = Instant::now();
        let (due, checks) = *self.service_check.get_or_insert((now + SERVICE_CHECKS.first, 0));
        if now < due {
            return Some(due - now);
        }
        let driver = Arc::clone(self.context.engines.driver(*platform)?);
        crate::workspace::record_failed_services(&self.context, driver.services()?, instance).await;
        // The systems of services have keys with a name.
        if status.files.systems.keys.keys().any(|service| !service.is_empty()) {
            self.measure_services(driver, instance.clone()).await;
        }
        seen.status = self.status();
        let wait = SERVICE_CHECKS.delay(checks + 1);
        self.service_check = Some((Instant::now() + wait, checks + 1));
        Some(wait)
    }

    /// Records the last measurement of the services' systems, and has them measured from now on.
    async fn measure_services(&mut self, driver: Arc<dyn Driver>, instance: Instance) {
        let (sender, sizes) = watch::channel(None);
        let measurement = self.measurement.get_or_insert_with(|| {
            let task = tokio::spawn(async move {
                let (Some(engine), mut pauses) = (driver.services(), MEASUREMENTS) else { return };
                loop {
                    sender.send_replace(engine.measure_services(&instance).await.ok());
                    sleep(pauses.next_delay()).await;
                }
            });
            Measurement { sizes, _task: AbortOnDropHandle::new(task) }
        });
        let measured = *measurement.sizes.borrow();
        let recorded = self.status().files.systems.service_changes;
        if let Some(bytes) = measured.filter(|bytes| is_worth_recording(recorded, *bytes)) {
            let record = |status: &mut SpaceStatus| status.files.systems.service_changes = bytes;
            // The next check tries again.
            transfer::update(&self.context, self.space, record).await.ok();
        }
    }

    pub(super) async fn record_workspace(
        &mut self,
        reported: WorkspaceReport,
        mut status: SpaceStatus,
    ) -> Result<(), EditError> {
        let count = match self.workspace_reports {
            (generation, count) if generation == status.generation => count.saturating_add(1),
            _ => 1,
        };
        self.workspace_reports = (status.generation, count);
        if let Some(workspace) = &mut status.workspace {
            // A clone that is complete stays so: until then, pull requests get credentials.
            workspace.head = reported.head.clone().or(workspace.head.take());
            workspace.reported = reported;
        }
        self.write(status).await?;
        if count > MAX_PROMPT_REPORTS {
            sleep(REPORT_PAUSE).await;
        }
        Ok(())
    }

    pub(super) async fn save_image(&self, status: &SpaceStatus) -> Next {
        let driver = self.driver(&status.driver).ok().map(|driver| &**driver);
        crate::workspace::save(&self.context, driver, self.space, status).await;
        match self.status().workspace.is_some_and(|workspace| workspace.unsaved) {
            true => Next::WaitAtMost(RETRY_DELAY),
            false => Next::Continue,
        }
    }
}

/// Returns the workspace's part of a record, without the steps that the end of the instance has cut short.
pub(super) fn settled(status: &SpaceStatus) -> Option<Box<WorkspaceStatus>> {
    let mut workspace = status.workspace.clone()?;
    let is_starting = matches!(status.state, ObservedState::Provisioning | ObservedState::Starting);
    if !is_starting && !status.is_usable() {
        workspace.steps.retain(|step| step.millis.is_some());
        workspace.reported.steps.retain(|step| step.millis.is_some());
    }
    Some(workspace)
}
