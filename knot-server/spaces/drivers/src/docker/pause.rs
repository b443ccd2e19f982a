//! Pauses containers for a limited time.
//!
//! If a pause meets the start of a program in the container, the engine waits for that start, and never resumes the
//! container. So the driver's pauses and programs take turns.
//!
//! The driver resumes only the containers in its [`Notes`], and so none that an admin has paused.

mod notes;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, future::ready, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use knot_engine::{Labels, MAX_PAUSE, State};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::notes::Notes;
use super::{
    Docker,
    engine::{
        Client, EngineResult,
        failure::{is_conflict, refusal},
    },
    find::find,
    service_lists,
};

/// How long a pause waits for programs. One that is still running by then has long started.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// The state of a container's programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Motion {
    Running,
    Paused,
    /// The container has not started, has ended, or is gone.
    Absent,
}

/// The requests to an engine that pauses need.
pub(super) trait Freezer: Clone + Send + Sync + 'static {
    fn motion<'a>(&'a self, id: &'a str) -> BoxFuture<'a, EngineResult<Motion>>;
    fn set_paused<'a>(&'a self, id: &'a str, is_paused: bool) -> BoxFuture<'a, EngineResult<()>>;
}

impl Freezer for Client {
    fn motion<'a>(&'a self, id: &'a str) -> BoxFuture<'a, EngineResult<Motion>> {
        Box::pin(async move {
            Ok(match self.inspect(id).await?.and_then(|container| container.state) {
                Some(state) if state.paused == Some(true) => Motion::Paused,
                Some(state) if state.running == Some(true) => Motion::Running,
                _ => Motion::Absent,
            })
        })
    }

    fn set_paused<'a>(&'a self, id: &'a str, is_paused: bool) -> BoxFuture<'a, EngineResult<()>> {
        Box::pin(
            async move { if is_paused { self.pause(id).await } else { self.resume(id).await } },
        )
    }
}

/// The driver's work on one container.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Use {
    /// The number of callers that need it paused.
    pauses: usize,
    /// Whether a caller is pausing or resuming it.
    is_changing: bool,
    programs: usize,
}

/// The containers that the driver has paused, or runs programs in.
#[derive(Clone, Default)]
pub(super) struct Paused {
    all: watch::Sender<HashMap<String, Use>>,
    notes: Arc<Notes>,
}

/// Keeps a container from being paused, until it is dropped.
pub(super) struct Running<'a>(&'a Paused, &'a str);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.change(self.1, |used| used.programs -= 1);
    }
}

impl Paused {
    /// Continues with the notes in a directory. A remote engine also outlasts a power cut of the server.
    pub(super) fn noted_in(directory: PathBuf, is_remote: bool) -> Self {
        Self { notes: Arc::new(Notes::open(directory, is_remote)), ..Self::default() }
    }

    fn contains(&self, container: &str) -> bool {
        self.all.borrow().get(container).is_some_and(|used| used.pauses > 0 || used.is_changing)
    }

    /// Waits for the end of a container's pauses. Keep the result while a program runs in the container.
    pub(super) async fn keep_running<'a>(&'a self, container: &'a str) -> Running<'a> {
        let is_free = |used: &Use| used.pauses == 0 && !used.is_changing;
        self.change_when(container, is_free, |used| used.programs += 1).await;
        Running(self, container)
    }

    /// Keeps a container paused until `thaw` is cancelled. One that has ended cannot be paused, and need not be.
    pub(super) async fn hold(
        &self,
        engine: &impl Freezer,
        id: &str,
        thaw: &CancellationToken,
    ) -> EngineResult<()> {
        let (sender, paused) = oneshot::channel();
        let (engine, all, id, thaw) = (engine.clone(), self.clone(), id.to_owned(), thaw.clone());
        // A task of its own resumes the container, also if this call is dropped.
        tokio::spawn(async move {
            let result = all.begin(&id, all.pause(&engine, &id)).await;
            let _ = sender.send(result);
            let _ = timeout(MAX_PAUSE, thaw.cancelled()).await;
            all.end(&id, all.resume(&engine, &id)).await;
        });
        paused.await.unwrap_or_else(|_| Err(refusal("the server is stopping; try again")))
    }

    /// Resumes the containers that a killed server, or a failure of the engine, has left paused.
    pub(super) async fn resume_leftovers(&self, engine: &impl Freezer) {
        for id in self.notes.all() {
            if self.contains(&id) {
                continue;
            }
            let (engine, all) = (engine.clone(), self.clone());
            // A task of its own ends its turn, also if this call is dropped.
            let resumed = tokio::spawn(async move {
                all.begin(&id, ready(())).await;
                all.end(&id, all.resume(&engine, &id)).await;
            });
            let _ = resumed.await;
        }
    }

    /// Pauses a container, unless an admin or another caller has.
    async fn pause(&self, engine: &impl Freezer, id: &str) -> EngineResult<()> {
        if engine.motion(id).await? != Motion::Running {
            return Ok(());
        }
        let is_new = self.notes.add(id).await.map_err(|error| {
            refusal(&format!("noting the pause failed: {error}; check the server's disk"))
        })?;
        let Err(failure) = engine.set_paused(id, true).await else { return Ok(()) };
        // After a conflict, an admin was faster. After any other failure, this request may have had its effect.
        if is_new && is_conflict(&failure) {
            self.notes.remove(id).await;
        }
        match engine.motion(id).await? {
            Motion::Running => Err(refusal("the engine cannot pause containers; stop the space")),
            Motion::Paused | Motion::Absent => Ok(()),
        }
    }

    /// Resumes a container if the driver has paused it. After a failure, its note stays for the next attempt.
    async fn resume(&self, engine: &impl Freezer, id: &str) {
        if !self.notes.contains(id) {
            return;
        }
        if let Err(failure) = engine.set_paused(id, false).await
            && !matches!(engine.motion(id).await, Ok(Motion::Running | Motion::Absent))
        {
            tracing::warn!(container = id, %failure, "resuming a container failed");
            return;
        }
        self.notes.remove(id).await;
    }

    /// Callers pause the container one after the other.
    async fn begin<T>(&self, container: &str, pause: impl Future<Output = T>) -> T {
        let enter = |used: &mut Use| (used.pauses, used.is_changing) = (used.pauses + 1, true);
        self.change_when(container, |used| !used.is_changing, enter).await;
        // No program has started since an earlier caller has waited.
        let is_due = |used: &Use| used.programs == 0 || used.pauses > 1;
        let _ = timeout(MAX_WAIT, self.change_when(container, is_due, |_| ())).await;
        let result = pause.await;
        self.change(container, |used| used.is_changing = false);
        result
    }

    /// Only the last caller resumes the container.
    async fn end(&self, container: &str, resume: impl Future) {
        let mut is_last = false;
        self.change(container, |used| {
            used.pauses -= 1;
            is_last = used.pauses == 0;
            used.is_changing |= is_last;
        });
        if is_last {
            resume.await;
            self.change(container, |used| used.is_changing = false);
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
}
