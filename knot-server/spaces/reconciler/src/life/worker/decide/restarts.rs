//! Decides what becomes of requests to restart or rebuild a space, or to restart a service.
//!
//! The home ends a request that it does not carry out by taking it out of the space's document. So a server of any
//! version can make the same request again.

use std::ops::Deref;

use knot_core::{
    generation::Generation,
    model::{DesiredState, ObservedState, Persist, Space, Template},
};
use knot_records::ServicePhase;

use super::{Action, Observation, Verdict};
use crate::{plan::Step, record::Event, setup::basis};

/// A request to end a generation, and to start the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) generation: Generation,
    pub(crate) is_rebuild: bool,
    /// The template and the variables that its sender has seen. With others, it is a new request.
    seen: (Vec<String>, String),
}

impl Request {
    /// Returns the pending request to end a generation. A stop or a new term overrules it.
    pub(crate) fn of(space: &Space, generation: Generation) -> Option<Self> {
        let is_pending = space.desired == DesiredState::Running
            && space.placement.term == generation.term
            && generation.n > 0
            && space.restart >= generation;
        is_pending.then(|| Self {
            generation,
            is_rebuild: space.rebuild >= generation,
            seen: (space.template_heads.clone(), space.variables_seen.clone()),
        })
    }
}

impl<S: Deref<Target = Space>, T: Deref<Target = Template>> Observation<S, T> {
    /// Returns what to do instead of a step that stops a working space for a restart.
    pub(super) fn restart_action(&self, step: &Step) -> Option<Action> {
        let space = self.own_space()?;
        let request = Request::of(space, self.status.generation)?;
        let works = self.status.is_usable()
            && !self.status.agent_missing
            && self.running_instance().is_some();
        if *step != Step::SetState(ObservedState::Stopping) || !works || self.must_end(space) {
            return None;
        }
        match &self.verdict {
            None => Some(Action::CheckRestart(request)),
            Some(Verdict::Pending) => Some(Action::Plan(Step::Idle)),
            Some(Verdict::Passed) => None,
            Some(Verdict::Failed(why)) => Some(Action::RefuseRestart(request, why.clone())),
        }
    }

    /// Records new guests, and restarts the space once its owner or a guest has lost it. No check can refuse that.
    pub(super) fn audience_action(&self) -> Option<Action> {
        self.own_space().filter(|space| space.desired == DesiredState::Running)?;
        self.running_instance().filter(|_| self.expects_agent())?;
        let event = match self.departure {
            Some(departure) => Event::Interrupted {
                reason: departure.reason().to_owned(),
                failure: None,
                retry: Some(self.now),
            },
            None if self.guests.is_subset(&self.status.audience.guests) => return None,
            None => Event::GuestsAdded(self.guests.clone()),
        };
        Some(Action::Record(event))
    }

    /// Returns what a service needs, if the plan has nothing else to do. So no request delays a stop.
    pub(super) fn service_action(&self, step: &Step) -> Option<Action> {
        let is_free = matches!(step, Step::Idle | Step::IdleFor(_))
            && self.expects_agent()
            && self.running_instance().is_some();
        let stays = |one: &&Space| {
            one.desired == DesiredState::Running
                && one.moving_to().is_none()
                && Request::of(one, self.status.generation).is_none()
        };
        let space = self.own_space().filter(|one| is_free && stays(one))?;
        self.status.workspace.as_ref()?.service_states.iter().find_map(|(name, service)| {
            let request = space.service_restarts.get(name).copied();
            let request =
                request.filter(|one| one.is_pending(self.status.generation, service.restarts));
            // The worker decides nothing while it restarts a container.
            let is_interrupted = service.phase == ServicePhase::Restarting;
            (is_interrupted || request.is_some())
                .then(|| Action::RestartService(name.clone(), request.filter(|_| !is_interrupted)))
        })
    }

    /// Withdraws a rebuild that would otherwise reset the systems at a later start.
    pub(super) fn rebuild_action(&self) -> Option<Action> {
        let status = &self.status;
        let space = self.own_space().filter(|space| space.rebuild > space.rebuilt)?;
        let keeps_systems = self.template.as_ref().is_some_and(|one| one.persist == Persist::All)
            || !status.files.systems.keys.is_empty();
        let has_tried = match status.state {
            ObservedState::Starting | ObservedState::Running => true,
            ObservedState::Failed => status.retry.is_none(),
            _ => false,
        };
        let has_failed = keeps_systems && has_tried && status.generation > space.rebuild;
        // Another server has added it to a restart, which the home has refused meanwhile.
        let is_refused = space.restart < space.rebuild;
        (has_failed || is_refused).then_some(Action::WithdrawRebuild(space.rebuild))
    }

    /// Returns whether the running generation must end, even if no other can start.
    fn must_end(&self, space: &Space) -> bool {
        match (&self.status.basis, &self.rights) {
            (Some(then), Some(now)) => basis::has_lost_right(then, now),
            // An earlier release has started it, perhaps for an earlier owner.
            _ => space.ownership.term > 1,
        }
    }
}
