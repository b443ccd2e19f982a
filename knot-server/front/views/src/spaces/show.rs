//! Builds the API's view of a space: a pure function of the documents and records about it.

mod cause;

use knot_api::{
    Conflict, Deadline, Desired, Health, NextStop, Observed, OtherCopy, Route, Space,
    ports::Forward,
};
use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::{ChangeHash, Id, ServerId},
    model::{self, Template},
};
use knot_facts::expiry;
use knot_records::{ServerStatus, SpaceStatus, StandInStatus};
use knot_server_rules::spaces::postpone::next_stop;
use knot_server_state::app::Reachability;
use knot_templates::template_file::notation::{SEALED, is_sealed};

use super::setup;

/// Returns the state of a space, as the API shows it.
pub(super) fn observed_state(
    stand_in: Option<&StandInStatus>,
    reachability: Reachability,
    status: Option<&SpaceStatus>,
) -> Observed {
    match (stand_in, reachability) {
        (Some(stand_in), _) => observed(stand_in.state),
        (None, Reachability::Unreachable { .. }) => Observed::Unreachable,
        (None, Reachability::Reachable) => {
            status.map_or(Observed::Created, |one| observed(one.state))
        }
    }
}

/// Everything that the view of a space depends on.
#[derive(Debug)]
pub(super) struct SpaceContext<'a> {
    pub(super) id: Id<model::Space>,
    pub(super) space: &'a model::Space,
    pub(super) heads: &'a [ChangeHash],
    /// The space's display name.
    pub(super) name: &'a str,
    /// The owner's name, if this server knows the owner.
    pub(super) owner: Option<&'a str>,
    /// The template and its display name, if it was not deleted.
    pub(super) template: Option<(&'a Template, &'a str)>,
    /// The config hash of the template's current revision, if it is known.
    pub(super) config_hash: Option<String>,
    /// The home's name, if the home is a member of the cluster.
    pub(super) home: Option<&'a str>,
    /// The home's name or id, if the home was removed from the cluster.
    pub(super) removed_home: Option<String>,
    /// Whether this server can reach the home.
    pub(super) reachability: Reachability,
    /// How this server reaches the agent.
    pub(super) route: Option<Route>,
    /// Why the programs of the space stand still.
    pub(super) pause: Option<knot_facts::pauses::Pause>,
    /// Whether a server refuses the agent, because it is too old.
    pub(super) is_agent_refused: bool,
    /// Whether the recorded generation has had a guest or an owner who has lost the space.
    pub(super) has_departure: bool,
    /// The names of the users that the space is shared with.
    pub(super) shares: Vec<String>,
    /// The names of the users who may accept the space as their own.
    pub(super) offered_to: Vec<String>,
    pub(super) resting: Vec<String>,
    /// Ports that are forwarded to other spaces.
    pub(super) forwards: Vec<Forward>,
    /// The name of the next home, while the space is being moved.
    pub(super) moving: Option<String>,
    /// The progress of a move or a restore.
    pub(super) progress: Option<String>,
    /// Why a task retries or waits.
    pub(super) setback: Option<String>,
    /// The home's record about the space.
    pub(super) status: Option<&'a SpaceStatus>,
    /// The home's record about itself.
    pub(super) server: Option<&'a ServerStatus>,
    /// The record of a stand-in that has seen a later state, on a shared engine.
    pub(super) stand_in: Option<StandInStatus>,
    pub(super) conflicts: Vec<Conflict>,
    pub(super) other_copies: Vec<OtherCopy>,
    /// The systems that the next start resets.
    pub(super) resets: Vec<String>,
    /// The name of the token that the space is confined to, unless that was deleted.
    pub(super) token: Option<String>,
    /// The name of that token if it was deleted; empty if the name is no longer known.
    pub(super) deleted_token: Option<String>,
}

/// Returns a space in the API's form.
pub(super) fn show(context: SpaceContext<'_>) -> Space {
    let SpaceContext { id, space, name, owner, template, home, reachability, status, .. } = context;
    let ServerId(home_id) = space.placement.server;
    let home = home.map_or_else(|| home_id.to_string(), str::to_owned);
    let observed = observed_state(context.stand_in.as_ref(), reachability, status);
    let (since, cause) = (since(&context), cause::of(&context, &home, observed));
    let started = status.filter(|status| status.generation > Generation::default());
    let enterable = match observed {
        Observed::Running => true,
        Observed::Failed => status.is_some_and(SpaceStatus::is_usable),
        Observed::Starting | Observed::Unreachable => context.route.is_some(),
        _ => false,
    };
    Space {
        id: id.to_string(),
        name: name.to_owned(),
        owner: owner.map_or_else(|| space.owner().to_string(), str::to_owned),
        owner_id: space.owner().to_string(),
        template: template.map_or_else(|| space.template.to_string(), |(_, name)| name.to_owned()),
        template_id: space.template.to_string(),
        template_icon: template.map(|(template, _)| template.icon.clone()).unwrap_or_default(),
        heads: context.heads.iter().map(ToString::to_string).collect(),
        disabled_features: template
            .map(|(template, _)| template.disabled_features.iter().cloned().collect())
            .unwrap_or_default(),
        desired: match space.desired {
            model::DesiredState::Stopped => Desired::Stopped,
            model::DesiredState::Running => Desired::Running,
        },
        observed,
        enterable,
        apart: space.is_apart(),
        awaits_restart: status.is_some_and(|one| knot_facts::guests::awaits_restart(space, one)),
        restart_due: context.has_departure
            && space.desired == model::DesiredState::Running
            && status.is_some_and(|one| {
                use model::ObservedState::{Provisioning, Starting, Stopping};
                one.is_usable() || matches!(one.state, Provisioning | Starting | Stopping)
            }),
        cause,
        notices: cause::notices(space, status),
        since: since.map(|since| since.to_string()),
        health: started.and_then(|status| status.health.as_ref()).map(|health| Health {
            healthy: health.healthy,
            since: health.since.to_string(),
            message: health.message.clone(),
        }),
        generation: started.map(|status| status.generation.to_string()),
        config_hash: started.map(|status| status.config_hash.clone()),
        driver: started.map(|status| status.driver.clone()).filter(|driver| !driver.is_empty()),
        home,
        home_id: home_id.to_string(),
        home_reachable: reachability == Reachability::Reachable,
        route: context.route,
        update_available: update_available(started, context.config_hash.as_deref())
            // A variable can change an image, and leaves the config hash as it is.
            || (started.is_some_and(SpaceStatus::is_usable) && !context.resets.is_empty()),
        parameters: space.parameters.iter().map(parameter).collect(),
        conflicts: context.conflicts,
        description: space.description.clone(),
        note: space.note.clone(),
        shares: context.shares,
        offered_to: context.offered_to,
        resting: context.resting,
        forwards: context.forwards,
        alt_names: space.alt_names.clone(),
        depends_on: space.depends_on.iter().map(ToString::to_string).collect(),
        term: space.placement.term,
        moving_to: context.moving,
        empty_volumes: match space.moving_to() {
            Some(wanted) => wanted.volumes == model::MovedVolumes::Empty,
            None => {
                space.volumes_reset_at == space.placement
                    && space.fill.placement != space.placement
                    && !space.copies.values().any(|first| *first == space.placement)
            }
        },
        other_copies: context.other_copies,
        persistent_paths: None,
        service_volumes: Vec::new(),
        undo: None,
        effects: Vec::new(),
        files: None,
        continuation: None,
        system: setup::system(template.map(|(template, _)| template), status, context.resets),
        copying: setup::copying(space, status),
        repository: setup::repository(space, status),
        setup: status.and_then(|status| setup::setup(space, status)),
        next_stop: next_stop(space, status).map(|planned| {
            let mut stop = NextStop::default();
            (stop.at, stop.latest) = (planned.at.to_string(), planned.latest.to_string());
            planned.cause().clone_into(&mut stop.cause);
            stop
        }),
        idle_timeout: template.and_then(|(template, _)| template.idle_timeout),
        deadline: deadline(space, template.map(|(template, _)| template), status),
        confined_to: context.token.or(space.confined_to.map(|token| token.to_string())),
        deleted_token: context.deleted_token,
        refused: status.map(|status| status.refused.clone()).unwrap_or_default(),
        restart_refusal: status.and_then(|status| setup::restart_refusal(space, status)),
        setback: context.setback,
        created: space.created.to_string(),
    }
}

/// Returns since when a space has been in its state, if that is known.
fn since(context: &SpaceContext<'_>) -> Option<Timestamp> {
    match (&context.stand_in, context.reachability) {
        (Some(stand_in), _) => Some(stand_in.since),
        (None, Reachability::Unreachable { since }) => since,
        (None, Reachability::Reachable) => {
            // A space that has only received files has not changed its state yet.
            let since = context.status.map(|status| status.since);
            since.filter(|since| *since != Timestamp::default()).or(Some(context.space.created))
        }
    }
}

fn deadline(
    space: &model::Space,
    template: Option<&Template>,
    status: Option<&SpaceStatus>,
) -> Option<Deadline> {
    let next = expiry::Deadline::of(
        space,
        template,
        status.map(|status| status.countdowns).unwrap_or_default(),
    )?;
    let mut shown = Deadline::default();
    (shown.at, shown.unused) = (next.at().to_string(), next.is_for_disuse);
    shown.warn_from = next.at().minus(next.after / 4).to_string();
    Some(shown)
}

/// Returns whether the running generation was started from another config than the template has
/// now.
fn update_available(status: Option<&SpaceStatus>, config_hash: Option<&str>) -> bool {
    let (Some(status), Some(config_hash)) = (status, config_hash) else { return false };
    let running = matches!(
        status.state,
        model::ObservedState::Provisioning
            | model::ObservedState::Starting
            | model::ObservedState::Running
            | model::ObservedState::Stopping
    );
    (running || status.is_usable()) && status.config_hash != config_hash
}

/// Returns a parameter's value for display, without secrets.
fn parameter((name, value): (&String, &String)) -> (String, String) {
    let value = if is_sealed(value) { SEALED } else { value };
    (name.clone(), value.to_owned())
}

fn observed(state: model::ObservedState) -> Observed {
    match state {
        model::ObservedState::Created => Observed::Created,
        model::ObservedState::Provisioning => Observed::Provisioning,
        model::ObservedState::Starting => Observed::Starting,
        model::ObservedState::Running => Observed::Running,
        model::ObservedState::Stopping => Observed::Stopping,
        model::ObservedState::Stopped => Observed::Stopped,
        model::ObservedState::Failed => Observed::Failed,
        model::ObservedState::Deleting => Observed::Deleting,
        model::ObservedState::Gone => Observed::Gone,
        model::ObservedState::Unknown => Observed::Unknown,
    }
}

#[cfg(test)]
mod tests;
