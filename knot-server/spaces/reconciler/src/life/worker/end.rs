//! Stops the instances of a space, and cleans up after spaces that failed, moved away or were
//! deleted.

use std::time::Duration;

use knot_core::{
    agent::{Usage, query::Work, stop_limit},
    model::{DesiredState, ObservedState, Placement, Space},
    replica::{Doc, EditError, Incomplete},
};
use knot_engine::{Driver, Instance, Platform};
use knot_facts::{failure::Failure, logs::Kind};
use knot_records::SpaceStatus;
use tokio::time::timeout;

use super::{
    Next, RETRY_DELAY, Worker,
    decide::{Observation, disk_of, is_worth_recording},
    platform,
};
use crate::{
    backups,
    context::{given_secrets, service_logs},
    files::{origins, volumes},
    plan::{self, Cause, restart},
    record::{Event, FilesEvent, notices},
};

/// Maximum length of the last line of output that a cause quotes, in bytes.
const MAX_QUOTED_LEN: usize = 600;
/// How much of a container's output is stored when it stops, in bytes.
const MAX_STORED_OUTPUT: usize = 256 << 10;
/// How long an engine may take to stop an instance and to return its output, in addition to the time
/// that the agent has.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the files of a deleted space wait for changes that preceded the deletion, and may contain a recovery.
const MAX_CHANGES_WAIT: Duration = Duration::from_secs(60);

/// The outcome of stopping an instance.
pub(crate) struct StopOutcome {
    /// The last line of its output.
    pub(super) last_line: Option<String>,
    /// Whether the instance was removed.
    pub(crate) result: Result<(), Failure>,
}

impl Worker {
    /// Stops and removes an instance, and stores its output, including that of the stop.
    pub(crate) async fn stop_instance(
        &self,
        instance: &Instance,
        status: &SpaceStatus,
        found: &[(Platform, Instance)],
    ) -> StopOutcome {
        let platform =
            found.iter().find(|(_, other)| other.id == instance.id).map(|(platform, _)| *platform);
        let Some(driver) = platform.and_then(|platform| self.context.engines.driver(platform))
        else {
            return StopOutcome { last_line: None, result: Ok(()) };
        };
        service_logs::store(&self.context, &**driver, instance).await;
        // The owner can change the files as soon as the instance is gone.
        let version =
            knot_facts::work::files_version(&self.context.replica, self.space, self.context.me);
        let output = match self.stop_with_driver(&**driver, instance, status).await {
            Ok(output) => output,
            Err(failure) => return StopOutcome { last_line: None, result: Err(failure) },
        };
        self.context.helpers.abandon(self.space, instance.labels.generation);
        let mask = given_secrets::mask(&self.context, self.space, instance.labels.generation);
        let (output, disk) = Usage::split_off_disk(output);
        let (output, changes) = Usage::split_off_changes(output);
        let (output, work) = Work::split_off(output);
        if let Some(work) = work {
            let left = FilesEvent::WorkLeft(instance.labels.generation, work, version);
            self.record(left.into()).await.ok();
        }
        let last_line = self.store_output(instance, &mask.bytes(output));
        if let Some(bytes) = disk {
            // If this fails, so does the next record.
            self.record_disk(bytes).await.ok();
            self.record_changes(changes).await.ok();
        }
        self.context.engines.set_instance(driver.platform(), instance, false);
        StopOutcome { last_line, result: Ok(()) }
    }

    async fn stop_with_driver(
        &self,
        driver: &dyn Driver,
        instance: &Instance,
        status: &SpaceStatus,
    ) -> Result<Vec<u8>, Failure> {
        let grace = stop_limit(self.context.options.stop_grace, status.has_shutdown)
            .min(self.context.disk_stops.grace(self.space, instance.labels.generation));
        let limit = grace.saturating_add(ENGINE_TIMEOUT);
        let stopped =
            timeout(limit, driver.stop_and_read(instance, grace, MAX_STORED_OUTPUT)).await;
        let late = |_| Failure(format!("no result from the engine within {} s", limit.as_secs()));
        Ok(stopped.map_err(late)??)
    }

    /// Records that the space is stopped because it was filling the disk. Returns whether the record has changed.
    pub(super) async fn explain_disk_stop(&self, seen: &Observation) -> bool {
        let stops = &self.context.disk_stops;
        let is_due = stops.unrecorded(self.space) == Some(seen.status.generation)
            && seen.space.as_ref().is_some_and(|space| space.desired == DesiredState::Stopped);
        let is_recorded = is_due && self.record(Event::StoppedForDisk).await.is_ok();
        if is_recorded {
            stops.set_recorded(self.space);
        }
        is_recorded
    }

    async fn record_disk(&self, bytes: u64) -> Result<(), EditError> {
        let status = self.status();
        let disk = disk_of(&status, bytes);
        match is_worth_recording(status.disk, disk) {
            true => self.record(Event::DiskMeasured(disk)).await,
            false => Ok(()),
        }
    }

    /// Records the size of the changes to the space's system, if the agent has measured it.
    pub(super) async fn record_changes(&self, bytes: Option<u64>) -> Result<(), EditError> {
        let recorded = self.status().files.systems.changes;
        let Some(bytes) = bytes.filter(|bytes| is_worth_recording(recorded, *bytes)) else {
            return Ok(());
        };
        self.record(FilesEvent::ChangesMeasured(bytes).into()).await
    }

    /// Stores the output of a container, and returns its last line.
    fn store_output(&self, instance: &Instance, output: &[u8]) -> Option<String> {
        let log = self.context.logs.replace(
            self.space.uuid(),
            instance.labels.generation,
            Kind::Container,
        );
        log.write(output);
        let last = output.get(output.len().saturating_sub(MAX_QUOTED_LEN)..).unwrap_or_default();
        let last = String::from_utf8_lossy(last);
        let line = last.lines().rev().find(|line| !line.trim().is_empty())?;
        Some(line.trim().to_owned())
    }

    pub(super) async fn fail(
        &self,
        cause: Cause,
        status: SpaceStatus,
        found: &[(Platform, Instance)],
    ) -> Result<(), EditError> {
        let mut reason = describe(&cause, &status);
        if cause.stops_instance() {
            for (_, instance) in found {
                let StopOutcome { last_line, result } =
                    self.stop_instance(instance, &status, found).await;
                if let Some(last) = last_line.filter(|_| cause.is_crash()) {
                    reason.push_str(&format!(" (last output: {last})"));
                }
                if let Err(Failure(error)) = result {
                    reason.push_str(&format!("; removing the container failed: {error}"));
                }
            }
        }
        let space = self.context.replica.get(self.space);
        let template = space.and_then(|space| self.context.replica.get(space.template));
        let max_restarts = template.and_then(|template| template.health_restarts).unwrap_or(0);
        let (retry, retry_message) =
            restart::next_retry(&cause, &status, max_restarts, self.context.replica.now());
        let restart_reason = (retry.is_some() && cause.is_crash()).then(|| reason.clone());
        reason.push_str(&retry_message);
        tracing::warn!(space = %self.space, reason, "space failed");
        self.record(Event::Failed { cause, why: reason, retry, restart_reason }).await
    }

    /// Archives the data that the space left here before its last volume reset.
    pub(super) async fn archive(
        &mut self,
        space: &Doc<Space>,
        status: &SpaceStatus,
    ) -> Result<Next, EditError> {
        volumes::archive(&self.context, space).await?;
        if let Some(driver) =
            platform(&status.driver).and_then(|platform| self.context.engines.driver(platform))
        {
            let term = status.generation.term;
            let archived = origins::archive_home(&self.context, self.space, &**driver, term).await;
            if let Err(Failure(error)) = archived {
                tracing::warn!(space = %self.space, %error, "archiving the data of a space failed");
                return Ok(Next::Retry(format!("archiving its earlier files failed: {error}")));
            }
        }
        if let Err(Failure(why)) = backups::close_sets(&self.context, self.space).await {
            tracing::warn!(space = %self.space, why, "beginning the backup of replaced files failed");
        }
        self.memory.archived = Some(space.volumes_reset_at);
        Ok(Next::Continue)
    }

    /// Returns the last state of the deleted space, if a recovery had replaced this server's files, and they may not be
    /// archived yet. This server can learn of the recovery together with the deletion.
    fn unarchived_recovery(&self, status: &SpaceStatus) -> Option<Doc<Space>> {
        let used = Placement { term: status.files_term()?, server: self.context.me };
        self.context.replica.deleted(self.space).filter(|space| {
            space.recovery_after(used).is_some()
                && self.memory.archived != Some(space.volumes_reset_at)
        })
    }

    pub(super) async fn remove_leftovers(
        &mut self,
        status: SpaceStatus,
    ) -> Result<Next, EditError> {
        let replica = &self.context.replica;
        if matches!(replica.last_state(self.space), Err(Incomplete::MissingChanges))
            && !replica.has_passed(status.since, MAX_CHANGES_WAIT)
        {
            return Ok(Next::WaitAtMost(RETRY_DELAY));
        }
        if let Some(space) = self.unarchived_recovery(&status) {
            return Box::pin(self.archive(&space, &status)).await;
        }
        if let Some(message) = backups::delays_removal(&self.context, self.space).await {
            self.record(Event::Noted(notices::waiting(message))).await?;
            return Ok(Next::WaitAtMost(RETRY_DELAY));
        }
        // Unlike volumes, a home directory goes at once if a backup has it.
        if platform(&status.driver) == Some(Platform::Local) {
            backups::read_back_now(&self.context, self.space).await;
        }
        let is_retained = match volumes::homes::retain(&self.context, self.space).await {
            Ok(is_retained) => is_retained,
            Err(Failure(why)) => {
                return Ok(Next::Retry(format!("retaining its home directory failed: {why}")));
            }
        };
        if !is_retained
            && let Ok(driver) = self.driver(&status.driver)
            && let Err(error) = driver.remove_leftovers(self.space.uuid()).await
        {
            // Leftover directories cost only disk space, and the error names them.
            tracing::warn!(space = %self.space, %error, "removing a deleted space's data failed");
        }
        self.context.logs.remove(self.space.uuid());
        self.context.usages.remove(self.space.uuid());
        self.record(Event::Entered(ObservedState::Gone)).await?;
        Ok(Next::Continue)
    }
}

/// Describes for users why a space has failed.
fn describe(cause: &Cause, status: &SpaceStatus) -> String {
    match cause {
        Cause::Ended(how) => format!("the container {how}"),
        Cause::Vanished => {
            "the container disappeared, and this server did not remove it".to_owned()
        }
        Cause::NoAgent => format!(
            "the agent did not reach a server over UDP within {} s: the space's log names the \
             addresses that it has tried, and an admin can try the path with `knot-server doctor`",
            plan::link_deadline(status).as_secs()
        ),
        Cause::Unhealthy(message) => format!("the health check fails: {message}"),
        Cause::Startup(how) => format!("the startup script failed: {how}"),
        Cause::SlowStartup => "the startup script did not finish in time".to_owned(),
        Cause::EngineUnresponsive => format!(
            "the engine for platform `{}` did not respond for {} s",
            status.driver,
            plan::ENGINE_DEADLINE.as_secs()
        ),
        Cause::CannotStop => {
            let last =
                status.cause.as_deref().map(|cause| format!(": {cause}")).unwrap_or_default();
            let minutes = plan::STOP_DEADLINE.as_secs() / 60;
            format!("the container was not removed within {minutes} min{last}")
        }
        Cause::WaitedFor(_, spaces) => format!(
            "the space waited {} min for {}, which did not start: start what it depends on first",
            plan::DEPENDENCY_DEADLINE.as_secs() / 60,
            spaces.join(", ")
        ),
    }
}
