//! Checks a restart before the running generation stops, and ends the requests that the home does not carry out.

use std::sync::Arc;

use knot_core::{
    agent::workspace::{MAX_PROBLEM_LEN, line},
    clock::Timestamp,
    generation::Generation,
    id::{Author, Id},
    model::{PullPolicy, Space},
    net::KeyPair,
    replica::{Doc, EditError},
};
use knot_engine::{Driver, InstanceSpec, Progress};
use knot_facts::{
    failure::Failure,
    logs::Kind,
    resolved_template::{ResolvedTemplate, resolve, secret_values},
};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::check_limits;
use crate::{
    context::{
        Context, given_secrets,
        task::{Task, spawn},
    },
    life::worker::{
        Worker,
        decide::{Request, Verdict},
    },
    record::{Event, notices},
    setup::Setup,
};

/// Maximum number of a check's lines that the log of the next generation repeats.
const MAX_LINES: usize = 200;

/// The check of a request. It runs in a task, because fetching an image must not delay a stop.
pub(in crate::life::worker) struct RestartCheck {
    request: Request,
    state: Arc<Mutex<State>>,
    _task: Task,
}

struct State {
    verdict: Verdict,
    lines: Vec<String>,
}

impl Worker {
    /// Begins to check a request. The verdict wakes the worker.
    pub(in crate::life::worker) fn check_restart(&mut self, space: Doc<Space>, request: Request) {
        let state = Arc::new(Mutex::new(State { verdict: Verdict::Pending, lines: Vec::new() }));
        let checker = Self::new(Arc::clone(&self.context), self.space, Arc::clone(&self.wake));
        let shared = Arc::clone(&state);
        let task = spawn(async move {
            let verdict =
                match checker.judge(&space, space.placement.term, Arc::clone(&shared)).await {
                    Ok(()) => Verdict::Passed,
                    Err(Failure(why)) => Verdict::Failed(line(&why, MAX_PROBLEM_LEN)),
                };
            shared.lock().verdict = verdict;
            checker.wake.notify_one();
        });
        self.check = Some(RestartCheck { request, state, _task: task });
    }

    /// Returns why a space of this home could not start on the same engine in its next term.
    pub(crate) async fn obstacle(context: Arc<Context>, id: Id<Space>) -> Option<String> {
        let space = context.replica.get(id).filter(|space| space.placement.server == context.me)?;
        let state = Arc::new(Mutex::new(State { verdict: Verdict::Pending, lines: Vec::new() }));
        let (checker, term) =
            (Self::new(context, id, Arc::default()), space.placement.term.saturating_add(1));
        let Failure(why) = Box::pin(checker.judge(&space, term, state)).await.err()?;
        Some(line(&why, MAX_PROBLEM_LEN))
    }

    /// Returns the verdict on the pending request, and ends the check of any other.
    pub(in crate::life::worker) fn verdict(
        &mut self,
        pending: Option<&Request>,
    ) -> Option<Verdict> {
        self.check.take_if(|check| Some(&check.request) != pending);
        self.check.as_ref().map(|check| check.state.lock().verdict.clone())
    }

    /// Records why a request is refused, and then withdraws it. After a crash in between, the home checks again.
    pub(in crate::life::worker) async fn refuse_restart(
        &mut self,
        request: Request,
        why: &str,
    ) -> Result<(), EditError> {
        self.check = None;
        tracing::warn!(space = %self.space, why, "restart refused");
        self.record(Event::RestartRefused(notices::restart_refused(request.is_rebuild, why)))
            .await?;
        let (by, running) = (Author::Server(self.context.me), request.generation);
        let edit = self.context.replica.edit(self.space, by, move |edit| {
            if Request::of(edit, running).as_ref() == Some(&request) {
                edit.set(Space::restart, Generation { n: running.n.saturating_sub(1), ..running });
                if request.is_rebuild {
                    edit.set(Space::rebuild, edit.rebuilt);
                }
            }
            Ok(())
        });
        edit.await.map(drop)
    }

    /// Withdraws a request to rebuild, unless a newer one has replaced it.
    pub(in crate::life::worker) async fn withdraw_rebuild(
        &self,
        request: Generation,
    ) -> Result<(), EditError> {
        let by = Author::Server(self.context.me);
        let edit = self.context.replica.edit(self.space, by, move |edit| {
            if edit.rebuild == request {
                edit.set(Space::rebuild, edit.rebuilt);
            }
            Ok(())
        });
        edit.await.map(drop)
    }

    /// Lets a start use the images that its check has fetched, so that it asks no registry again.
    pub(super) fn use_checked_images(&self, driver: &dyn Driver, spec: &mut InstanceSpec) {
        let Some(check) = self.check.as_ref().filter(|_| driver.images().is_some()) else { return };
        let state = check.state.lock();
        let log =
            self.context.logs.open(self.space.uuid(), spec.launch.generation, Kind::Provision);
        state.lines.iter().for_each(|text| log.line(text));
        if state.verdict == Verdict::Passed && spec.pull != Some(PullPolicy::Never) {
            spec.pull = Some(PullPolicy::Missing);
        }
    }

    /// Checks the next start. No secret reaches the log or the failure.
    async fn judge(
        &self,
        space: &Doc<Space>,
        term: u64,
        state: Arc<Mutex<State>>,
    ) -> Result<(), Failure> {
        let template = self.template(space).await?;
        let (id, generation) = (self.space, self.status().generation);
        let mut mask = given_secrets::mask(&self.context, id, generation);
        for value in secret_values(self.context.net.keyring(), space, &template) {
            mask.add_pieces(&value);
        }
        let mask = Arc::new(mask);
        let log = self.context.logs.open(id.uuid(), generation, Kind::Provision);
        let for_lines = Arc::clone(&mask);
        let progress = Progress::new(move |text| {
            let text = format!("{}  INFO {}", Timestamp::now(), for_lines.text(text));
            log.line(&text);
            let mut state = state.lock();
            if state.lines.len() < MAX_LINES {
                state.lines.push(text);
            }
        });
        let result = self.rehearse(space, term, &template, &progress).await;
        result.map_err(|Failure(why)| Failure(mask.text(&why)))
    }

    /// Takes the steps of [`Worker::provision`] that harm nothing. It leaves out the host policy: a space must not
    /// keep running because it has lost a power.
    async fn rehearse(
        &self,
        space: &Doc<Space>,
        term: u64,
        template: &ResolvedTemplate,
        progress: &Progress,
    ) -> Result<(), Failure> {
        let running = self.status();
        let next = running.generation.next(term);
        let template = resolve(self.context.net.keyring(), space, template, next)?;
        let driver = self.driver(&template.platform)?;
        check_limits(space, &template, &**driver)?;
        let key = KeyPair::generate()?;
        let spec = self.spec(space, &template, next, &key).await;
        self.gather_images(space, &template, &**driver).await;
        let setup = Setup::new(&self.context, space, &template, driver, spec);
        let _permit = self.context.starts.acquire().await?;
        let limit = self.context.options.start_deadline;
        timeout(limit, setup.check(&running, progress)).await.map_err(|_| {
            Failure(format!(
                "checking its images and its disk took more than {} s; check the engine, and try again",
                limit.as_secs()
            ))
        })?
    }
}
