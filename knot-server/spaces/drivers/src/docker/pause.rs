//! Pauses containers for a limited time.
//!
//! If a pause meets the start of a program in the container, the engine waits for that start, and never resumes the
//! container. So the driver's pauses and programs take turns.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bollard::models::ContainerSummaryStateEnum;
use knot_engine::{Labels, MAX_PAUSE, State};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    Docker,
    engine::{Client, EngineResult, failure::refusal},
    find::find,
    labels::SERVICE_HOME,
    service_lists,
};

/// How long a pause waits for programs. One that is still running by then has long started.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// The driver's work on one container.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Use {
    /// The number of callers that need it paused.
    pauses: usize,
    is_resuming: bool,
    programs: usize,
}

/// The containers that the driver has paused, or runs programs in.
#[derive(Clone, Default)]
pub(super) struct Paused {
    all: watch::Sender<HashMap<String, Use>>,
    /// Whether no other container can be left paused, by a killed server or by a failure of the engine.
    is_complete: Arc<AtomicBool>,
}

/// Keeps a container from being paused, until it is dropped.
pub(super) struct Running<'a>(&'a Paused, &'a str);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.change(self.1, |used| used.programs -= 1);
    }
}

impl Paused {
    fn contains(&self, container: &str) -> bool {
        self.all.borrow().get(container).is_some_and(|used| used.pauses > 0 || used.is_resuming)
    }

    /// Waits for the end of a container's pauses. Keep the result while a program runs in the container.
    pub(super) async fn keep_running<'a>(&'a self, container: &'a str) -> Running<'a> {
        let is_free = |used: &Use| used.pauses == 0 && !used.is_resuming;
        self.change_when(container, is_free, |used| used.programs += 1).await;
        Running(self, container)
    }

    /// Pauses a container until `thaw` is cancelled. One that has ended cannot be paused, and need not be.
    pub(super) async fn hold(
        &self,
        client: &Client,
        id: &str,
        thaw: &CancellationToken,
    ) -> EngineResult<()> {
        if self.try_to_hold(client, id.to_owned(), thaw).await {
            return Ok(());
        }
        // Another caller may have paused it.
        let state = client.inspect(id).await?.and_then(|container| container.state);
        match state.is_some_and(|state| state.running == Some(true) && state.paused == Some(false))
        {
            true => Err(refusal("the engine cannot pause containers; stop the space")),
            false => Ok(()),
        }
    }

    async fn try_to_hold(&self, client: &Client, id: String, thaw: &CancellationToken) -> bool {
        let (paused, is_paused) = oneshot::channel();
        let (client, all, thaw) = (client.clone(), self.clone(), thaw.clone());
        // A task of its own resumes the container, also if this call is dropped.
        tokio::spawn(async move {
            all.begin(&id).await;
            let _ = paused.send(client.pause(&id).await.is_ok());
            let _ = timeout(MAX_PAUSE, thaw.cancelled()).await;
            let resume = async {
                if client.resume(&id).await.is_err() {
                    all.is_complete.store(false, Ordering::Relaxed);
                }
            };
            all.end(&id, resume).await;
        });
        is_paused.await.unwrap_or_default()
    }

    async fn begin(&self, container: &str) {
        self.change_when(container, |used| !used.is_resuming, |used| used.pauses += 1).await;
        let _ =
            timeout(MAX_WAIT, self.change_when(container, |used| used.programs == 0, |_| ())).await;
    }

    /// Only the last caller resumes the container.
    async fn end(&self, container: &str, resume: impl Future) {
        let mut is_last = false;
        self.change(container, |used| {
            used.pauses -= 1;
            is_last = used.pauses == 0;
            used.is_resuming = is_last;
        });
        if is_last {
            resume.await;
            self.change(container, |used| used.is_resuming = false);
        }
    }

    async fn change_when(&self, container: &str, is_due: fn(&Use) -> bool, change: fn(&mut Use)) {
        let (mut changes, mut is_done) = (self.all.subscribe(), false);
        loop {
            self.change(container, |used| {
                is_done = is_due(used);
                if is_done {
                    change(used);
                }
            });
            if is_done || changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn change(&self, container: &str, change: impl FnOnce(&mut Use)) {
        self.all.send_if_modified(|all| {
            let before = all.remove(container).unwrap_or_default();
            let mut used = before;
            change(&mut used);
            all.extend((used != Use::default()).then(|| (container.to_owned(), used)));
            used != before
        });
    }
}

impl Docker {
    pub(super) async fn pause_space(
        &self,
        client: &Client,
        space: Uuid,
        thaw: &CancellationToken,
    ) -> EngineResult<()> {
        let instances = find(client, Labels::filters_by_space(self.owner.cluster, space)).await?;
        let instances =
            instances.into_iter().filter(|one| one.state == State::Running).map(|one| one.id.0);
        let services =
            service_lists::of_space(client, space).await?.into_iter().filter_map(|one| one.id);
        // Services first, because their pause may have to wait for a program.
        for id in services.chain(instances) {
            self.paused.hold(client, &id, thaw).await?;
        }
        Ok(())
    }

    /// Resumes this server's containers that a killed server has left paused. If that fails, the next call does it.
    pub(super) async fn resume_leftovers(&self, client: &Client) {
        if self.paused.is_complete.swap(true, Ordering::Relaxed) {
            return;
        }
        if let Err(failure) = self.resume_unheld(client).await {
            tracing::warn!(%failure, "resuming paused containers failed");
            self.paused.is_complete.store(false, Ordering::Relaxed);
        }
    }

    async fn resume_unheld(&self, client: &Client) -> EngineResult<()> {
        let mut all = client.list(&Labels::filters_by_owner(self.owner)).await?;
        all.extend(client.list(&[format!("{SERVICE_HOME}={}", self.owner.home)]).await?);
        all.retain(|one| one.state == Some(ContainerSummaryStateEnum::PAUSED));
        for id in BTreeSet::from_iter(all.into_iter().filter_map(|one| one.id)) {
            if !self.paused.contains(&id) {
                client.resume(&id).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn programs_and_pauses_of_one_container_take_turns() {
        let all = Paused::default();
        let program = all.keep_running("db").await;
        let (mut pause, mut next) = (pin!(all.begin("db")), pin!(all.keep_running("db")));
        assert!(pause.as_mut().now_or_never().is_none() && next.as_mut().now_or_never().is_none());
        assert!(all.keep_running("other").now_or_never().is_some());
        drop(program);
        assert!(pause.now_or_never().is_some() && all.contains("db"));

        all.begin("db").await;
        assert!(all.end("db", std::future::pending::<()>()).now_or_never().is_some());
        let resume = async {
            assert!(next.as_mut().now_or_never().is_none());
            assert!(all.begin("db").now_or_never().is_none());
        };
        all.end("db", resume).await;
        assert!(next.now_or_never().is_some());
        assert!(all.all.borrow().is_empty());
    }
}
