//! Starts a generation of a space. [`Worker::start`] and [`Worker::provision`] list the steps.

mod applied;
mod check;
mod instance;
mod spec;
mod template;

use std::sync::Arc;

use futures_util::FutureExt as _;
use knot_core::{
    agent::STARTUP_LIMIT,
    clock::Timestamp,
    generation::Generation,
    model::{DesiredState, ObservedState, Space, Template},
    net::KeyPair,
    replica::{Doc, EditError, Replica},
};
use knot_engine::{Driver, Instance, Platform};
use knot_facts::{
    confinement,
    failure::{Failure, StartFailure},
    guests,
    logs::Kind,
    resolved_template::ResolvedTemplate,
    secrets::{end_lapsed_consent, parameters},
};
use knot_records::{Audience, CauseKind, LocalIsolation, NoticeTopic, SpaceStatus, StartBasis};

pub(super) use self::check::RestartCheck;
use super::{Worker, platform};
use crate::{
    context::given_secrets,
    files::volumes::homes,
    life::{protections, transfer},
    plan::copying_move,
    record::{self, Event, Start},
    setup::{self, Setup},
};

/// The start of one generation.
struct Attempt<'a> {
    space: &'a Doc<Space>,
    generation: Generation,
    /// The key of its agent.
    key: KeyPair,
    /// Whether the home restarts the space by itself.
    is_retry: bool,
    /// Whether users have allowed empty volumes in place of missing ones.
    may_start_empty: bool,
    /// Why the previous generation has failed, if the repository's set-up may have crashed it.
    crash: Option<String>,
}

/// The end of an [`Attempt`].
enum Outcome {
    Started(Platform, Instance, Box<StartBasis>),
    Cancelled,
    Failed(StartFailure),
}

impl<'a> Attempt<'a> {
    fn new(
        space: &'a Doc<Space>,
        generation: Generation,
        before: &SpaceStatus,
    ) -> Result<Self, EditError> {
        Ok(Self {
            space,
            generation,
            key: KeyPair::generate().map_err(|error| EditError::Refused(error.to_string()))?,
            is_retry: matches!(before.state, ObservedState::Failed | ObservedState::Stopping)
                && before.retry.is_some()
                && space.restart < before.generation,
            may_start_empty: space.empty_after == before.generation && before.generation.n > 0,
            crash: setup::crash_of(before),
        })
    }

    fn begun(&self, replica: &Replica, template: Option<&ResolvedTemplate>) -> Event {
        Event::StartBegun(Start {
            generation: self.generation,
            agent: Some(self.key.public()),
            is_retry: self.is_retry,
            may_start_empty: self.may_start_empty,
            driver: template.map(|template| template.platform.clone()).unwrap_or_default(),
            config_hash: template.map(|template| template.config_hash()).unwrap_or_default(),
            startup_timeout: template.and_then(|template| template.startup_timeout),
            has_shutdown: template.is_some_and(|template| !template.shutdown_script.is_empty()),
            is_apart: self.space.is_apart(),
            audience: Audience {
                owner: Some(self.space.owner()),
                guests: guests::present(replica, self.space),
                earlier_shares: self.space.share_numbers.clone(),
                ..Audience::default()
            },
        })
    }
}

impl Worker {
    /// Starts a generation, and records each state that it passes through.
    pub(super) async fn start(
        &mut self,
        space: &Doc<Space>,
        generation: Generation,
    ) -> Result<(), EditError> {
        self.context.freshness.wait_for_peer(&self.context.replica).await;
        let attempt = Attempt::new(space, generation, &self.status())?;
        if !self.queue(&attempt).await {
            return Ok(());
        }
        let template = tokio::select! {
            template = self.template(space) => template,
            () = self.cancelled(space) => return Ok(()),
        };
        if guests::has_lapsed_consent(&self.context.replica, space) {
            // The next attempt reads the space without that consent.
            return end_lapsed_consent(&self.context.replica, self.space).await;
        }
        self.record(attempt.begun(&self.context.replica, template.as_ref().ok())).await?;
        self.context.helpers.interrupt(self.space).await;
        let outcome = match template {
            Ok(template) => self.provision_until_cancelled(&attempt, &template).await,
            Err(failure) => Outcome::Failed(Failure::of(CauseKind::Template)(failure)),
        };
        self.conclude(&attempt, outcome).await
    }

    /// Brings the space's files into place, and starts its instance and its services.
    async fn provision(
        &self,
        attempt: &Attempt<'_>,
        template: &ResolvedTemplate,
    ) -> Result<Outcome, StartFailure> {
        let Attempt { space, generation, .. } = *attempt;
        let [of_files, of_template] = [CauseKind::Files, CauseKind::Template].map(Failure::of);
        homes::take_into_use(&self.context, self.space).await.map_err(of_files)?;
        transfer::restore(&self.context, space).await.map_err(of_files)?;
        let settled = parameters::settle(&self.context.replica, space).await?;
        given_secrets::remember(&self.context, &settled, template, generation)?;
        self.note_reserved(template).await?;
        let template = self.resolve(&settled, template, generation).await.map_err(of_template)?;
        let mut spec = self.spec(space, &template, generation, &attempt.key).await;
        let driver = self.driver(&template.platform).map_err(of_template)?;
        check_limits(space, &template, &**driver).map_err(of_template)?;
        let ignored = protections::check(&**driver, &spec, space.confined_to.is_some()).await?;
        record::renew_warnings(&self.context, self.space, NoticeTopic::LimitIgnored, ignored)
            .await?;
        transfer::restore_missing(&self.context, space, &**driver).await.map_err(of_files)?;
        transfer::restore_chosen(&self.context, self.space).await.map_err(of_files)?;
        self.gather_images(space, &template, &**driver).await;
        self.use_checked_images(&**driver, &mut spec);
        let setup = Setup::new(&self.context, space, &template, driver, spec);
        let basis = Box::new(setup.basis());
        self.note_equipment(setup.fits_guests() && !parameters::are_given(&settled)).await?;
        let instance = self.start_instance(&setup, &**driver, attempt.crash.clone()).await;
        self.record(Event::SetUp(setup.status())).await?;
        let instance = instance?;
        self.context.helpers.keep_reserve(driver.clone());
        Ok(Outcome::Started(driver.platform(), instance, basis))
    }

    /// Records whether guests may enter the generation, before it gets what decides that.
    async fn note_equipment(&self, fits_guests: bool) -> Result<(), EditError> {
        if self.status().fits_guests == fits_guests {
            return Ok(());
        }
        self.record(Event::Equipped { fits_guests }).await
    }

    /// Records that the generation gets what only the users of its template may have.
    async fn note_reserved(&self, template: &ResolvedTemplate) -> Result<(), EditError> {
        let replica = &self.context.replica;
        let is_due = || guests::reserved_in(replica, template.id, template).is_some();
        if self.status().audience.has_reserved || !is_due() {
            return Ok(());
        }
        self.record(Event::ReservedGiven).await
    }

    /// Lets a retry wait for its turn. Returns whether the attempt is still wanted.
    async fn queue(&mut self, attempt: &Attempt<'_>) -> bool {
        let space = attempt.space;
        if attempt.is_retry && self.should_run(space) {
            self.turn = tokio::select! {
                turn = async {
                    self.context.helpers.wait_for_rescue(self.space).await;
                    self.wait_for_turn().await
                } => turn,
                // A user who asks for the start does not queue.
                () = self.wait_while(|| {
                    let now = self.context.replica.get(self.space);
                    self.should_run(space) && now.is_some_and(|now| now.restart == space.restart)
                }) => return false,
            };
        }
        self.should_run(space)
    }

    async fn provision_until_cancelled(
        &self,
        attempt: &Attempt<'_>,
        template: &ResolvedTemplate,
    ) -> Outcome {
        // A build can take an hour. Users who have mended what it waits for need not wait too.
        let is_superseded = || {
            let now = self.context.replica.get(self.space);
            now.is_some_and(|now| now.repository.is_some() && now.restart >= attempt.generation)
        };
        tokio::select! {
            outcome = self.provision(attempt, template).boxed() => outcome.unwrap_or_else(Outcome::Failed),
            () = self.wait_while(|| self.should_run(attempt.space) && !is_superseded()) => {
                self.mark_unknown(platform(&template.platform));
                Outcome::Cancelled
            }
        }
    }

    /// Records how an attempt has ended, and finds what it has left on the engine.
    async fn conclude(&self, attempt: &Attempt<'_>, outcome: Outcome) -> Result<(), EditError> {
        let (status, generation) = (self.status(), attempt.generation);
        let on = platform(&status.driver);
        if let Some(on) = on.filter(|_| !matches!(outcome, Outcome::Started(..))) {
            self.context.engines.refresh_after_start(on, self.space.uuid()).await;
        }
        let event = match outcome {
            Outcome::Started(platform, instance, basis) => {
                self.context.engines.set_instance(platform, &instance, true);
                let volumes = attempt.space.volumes_reset_at;
                let startup_timeout = startup_timeout(&status);
                Event::Provisioned { platform, volumes, startup_timeout, basis }
            }
            Outcome::Cancelled => return Ok(()),
            Outcome::Failed(StartFailure { kind, why }) => {
                let why = given_secrets::mask(&self.context, self.space, generation).text(&why);
                tracing::warn!(space = %self.space, %generation, why, "start failed");
                let log = self.context.logs.open(self.space.uuid(), generation, Kind::Provision);
                log.line(&format!("{} ERROR {why}", Timestamp::now()));
                // An engine that is restarting must not leave the space failed. The plan waits for it.
                let is_silent = !self.context.engines.responds(on);
                let must_retry = attempt.is_retry && is_silent;
                let kind =
                    if is_silent && kind != CauseKind::Template { CauseKind::Engine } else { kind };
                Event::StartFailed {
                    kind,
                    why,
                    retry: must_retry.then(|| self.context.replica.now()),
                }
            }
        };
        self.record(event).await
    }

    pub(super) fn driver(&self, name: &str) -> Result<&Arc<dyn Driver>, Failure> {
        platform(name).and_then(|platform| self.context.engines.driver(platform)).ok_or_else(|| {
            Failure(format!(
                "the space's home has no engine for platform `{name}`: change the template, or \
                 create the space on a server that has one"
            ))
        })
    }

    /// Returns whether the space should still run under the placement that it had `before`.
    pub(super) fn should_run(&self, before: &Space) -> bool {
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
        Some(_) => Some(script.saturating_add(setup::AGENT_DEADLINE.as_secs())),
        None => status.startup_timeout,
    }
}
