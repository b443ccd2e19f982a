//! Carries out requests to restart a service, and waits for the health checks that follow.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::FutureExt as _;
use knot_core::{
    generation::Generation,
    model::{ServiceRestart, Space},
    replica::{Doc, EditError},
};
use knot_engine::{Instance, Platform};
use knot_records::{ServicePhase, SpaceStatus, WorkspaceStatus};
use parking_lot::Mutex;

use super::{Worker, decide::Observation};
use crate::{
    context::task::{Task, spawn},
    setup::{Restarter, Revision},
};

/// The waits for restarted services, by name.
pub(super) type ServiceWaits = BTreeMap<String, ServiceWait>;

/// The wait for a restarted service. It runs in a task, because a health check may take minutes.
pub(super) struct ServiceWait {
    generation: Generation,
    outcome: Arc<Mutex<Option<WorkspaceStatus>>>,
    _task: Task,
}

impl Worker {
    /// Carries out a request; without one, ends an interrupted restart, or completes it if it empties volumes. A stop of
    /// the space cancels a request.
    pub(super) async fn restart_service(
        &mut self,
        space: &Doc<Space>,
        status: &SpaceStatus,
        running: &(Platform, Instance),
        name: &str,
        request: Option<ServiceRestart>,
    ) -> Result<(), EditError> {
        let (platform, instance) = running;
        let context = Arc::clone(&self.context);
        let driver = context.engines.driver(*platform);
        let driver = driver.ok_or_else(|| EditError::Refused("the engine is gone".to_owned()))?;
        // A wait would take the end of the old run for a failure. The other services get new ones.
        self.service_waits.clear();
        self.check_services_soon();
        let restarter = Restarter { context: &context, driver, instance };
        let recorded = status.workspace.as_ref().and_then(|one| one.service_states.get(name));
        if request.is_none() && recorded.is_none_or(|one| one.to_empty.is_empty()) {
            return restarter.give_up(name).boxed().await;
        }
        let worker = &*self;
        let restart = async {
            let prepare =
                |revision: Revision| worker.prepare_services(space, status.generation, revision);
            let outcome = restarter.restart(space, status, name, request, prepare).await?;
            worker.record_with_current_services(Some(running), outcome).await
        };
        let stopped = worker.wait_while(|| worker.should_run(space));
        tokio::select! {
            result = restart.boxed() => result,
            () = stopped => Ok(()),
        }
    }

    /// Keeps a wait for each service that is starting again, and records the outcomes. Returns whether there was one.
    pub(super) async fn follow_restarted_services(
        &mut self,
        seen: &Observation,
    ) -> Result<bool, EditError> {
        let is_active = seen.expects_agent() && seen.freshness.may_act();
        let Some(workspace) = seen.status.workspace.as_ref().filter(|_| is_active) else {
            self.service_waits.clear();
            return Ok(false);
        };
        let generation = seen.status.generation;
        let is_starting = |name: &String| {
            workspace
                .service_states
                .get(name)
                .is_some_and(|one| one.phase == ServicePhase::Starting)
        };
        self.service_waits.retain(|name, wait| wait.generation == generation && is_starting(name));
        for name in workspace.services.iter().filter(|name| is_starting(name)) {
            if !self.service_waits.contains_key(name)
                && let Some(wait) = self.wait_for_service(seen, name)
            {
                self.service_waits.insert(name.clone(), wait);
            }
        }
        let ended = self.service_waits.iter().find_map(|(name, wait)| {
            let outcome = wait.outcome.lock().clone();
            Some((name.clone(), outcome?))
        });
        let Some((name, mut outcome)) = ended else { return Ok(false) };
        let mut workspace = workspace.clone();
        workspace.service_states.extend(outcome.service_states.remove_entry(&name));
        workspace.home_problems.retain(|one| one.subject != name);
        workspace
            .home_problems
            .extend(outcome.home_problems.into_iter().filter(|one| one.subject == name));
        self.record_with_current_services(seen.instance(), workspace).boxed().await?;
        self.check_services_soon();
        Ok(true)
    }

    fn wait_for_service(&self, seen: &Observation, name: &str) -> Option<ServiceWait> {
        let (platform, instance) = seen.running_instance()?.clone();
        let driver = Arc::clone(self.context.engines.driver(platform)?);
        let (context, wake) = (Arc::clone(&self.context), Arc::clone(&self.wake));
        let (outcome, name) = (Arc::new(Mutex::new(None)), name.to_owned());
        let shared = Arc::clone(&outcome);
        let task = spawn(async move {
            let restarter = Restarter { context: &context, driver: &driver, instance: &instance };
            let settled = restarter.settle(&name).await;
            *shared.lock() = Some(settled);
            wake.notify_one();
        });
        Some(ServiceWait { generation: seen.status.generation, outcome, _task: task })
    }
}
