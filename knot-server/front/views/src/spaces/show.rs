//! Builds the API's view of a space: a pure function of the documents and records about it.

use knot_api::{
    Conflict, Deadline, Desired, Health, NextStop, Observed, OtherCopy, Route, Space,
    ports::Forward,
};
use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::{ChangeHash, Id, ServerId},
    model::{
        self, NodeTrouble, NoticeLifetime, ServerStatus, SpaceStatus, StandInStatus, Template,
    },
};
use knot_reconciler::{drivers::Platform, expiry};
use knot_server_rules::spaces::postpone::next_stop;
use knot_server_state::app::{Reachability, agent_stream::AGENT_MISSING};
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
    /// Whether this server can reach the home.
    pub(super) reachability: Reachability,
    /// How this server reaches the agent.
    pub(super) route: Option<Route>,
    /// The names of the users that the space is shared with.
    pub(super) shares: Vec<String>,
    /// The names of the users who may accept the space as their own.
    pub(super) offered_to: Vec<String>,
    /// Ports that are forwarded to other spaces.
    pub(super) forwards: Vec<Forward>,
    /// The name of the next home, while the space is being moved.
    pub(super) moving: Option<String>,
    /// The progress of a move or a restore.
    pub(super) progress: Option<String>,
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
}

fn missing_volumes(status: &SpaceStatus) -> Option<String> {
    let missing = Some(&status.files.missing).filter(|names| !names.is_empty())?;
    Some(format!(
        "these volumes have disappeared from the engine: {}; the next start restores them if a backup \
         has them",
        missing.join(", ")
    ))
}

/// Adds the lasting notices to a more urgent message, which must not hide them.
fn with_warnings(message: String, status: &SpaceStatus) -> String {
    let lasting = status.notices.iter().filter(|one| one.lifetime != NoticeLifetime::Transient);
    lasting.fold(message, |text, notice| format!("{text}; {}", notice.message))
}

/// Returns a space in the API's form.
pub(super) fn show(context: SpaceContext<'_>) -> Space {
    let SpaceContext {
        id,
        space,
        name,
        owner,
        template,
        config_hash,
        home,
        reachability,
        status,
        server,
        stand_in,
        conflicts,
        ..
    } = context;
    let ServerId(home_id) = space.placement.server;
    let home = home.map_or_else(|| home_id.to_string(), str::to_owned);
    let observed = observed_state(stand_in.as_ref(), reachability, status);
    let (since, cause) = match (stand_in, reachability, status) {
        (Some(stand_in), ..) => (Some(stand_in.since), stand_in.message),
        (None, Reachability::Unreachable { since }, _) => (
            since,
            Some(format!(
                "its home {home} is unreachable from this server; requests are saved, and take \
                 effect once the home learns of them"
            )),
        ),
        (None, Reachability::Reachable, None) => (Some(space.created), context.progress),
        (None, Reachability::Reachable, Some(status)) => {
            let message = status
                .cause
                .clone()
                .or(context.progress)
                .or_else(|| missing_volumes(status))
                .map(|message| with_warnings(message, status))
                .or_else(|| status.notice.as_ref().map(|notice| notice.message.clone()));
            let message = with_remarks(message, status, context.route.is_some());
            // A space that has only received files has not changed its state yet.
            let is_first = status.since == Timestamp::default();
            (Some(if is_first { space.created } else { status.since }), message)
        }
    };
    let reachable = reachability == Reachability::Reachable;
    // On a shared engine, the home's own cause is more precise.
    let is_shared = |status: &SpaceStatus| status.driver.parse().is_ok_and(Platform::is_shared);
    let exclusive = reachable && !status.is_some_and(is_shared);
    let stale_data = server.filter(|_| exclusive).and_then(|server| stale_data(server, id, &home));
    let on_node = server.filter(|_| reachable).and_then(|server| node_trouble(server, id));
    let cause = match observed {
        Observed::Running => on_node.or(cause),
        _ => cause.or(on_node),
    };
    let cause = stale_data.or(cause);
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
        cause,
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
        update_available: update_available(started, config_hash.as_deref()),
        parameters: space.parameters.iter().map(parameter).collect(),
        conflicts,
        description: space.description.clone(),
        note: space.note.clone(),
        shares: context.shares,
        offered_to: context.offered_to,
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
        system: setup::system(template.map(|(template, _)| template), status, context.resets),
        copying: setup::copying(space, status),
        repository: setup::repository(space, status),
        setup: status.and_then(setup::setup),
        next_stop: next_stop(space, status).map(|planned| {
            let mut stop = NextStop::default();
            (stop.at, stop.latest) = (planned.at.to_string(), planned.latest.to_string());
            planned.cause().clone_into(&mut stop.cause);
            stop
        }),
        idle_timeout: template.and_then(|(template, _)| template.idle_timeout),
        deadline: deadline(space, template.map(|(template, _)| template), status),
        confined_to: context.token.or(space.confined_to.map(|token| token.to_string())),
        refused: status.map(|status| status.refused.clone()).unwrap_or_default(),
        created: space.created.to_string(),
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

/// Adds to the message about a space why it was restarted, the first problem of its set-up, and what
/// became of its agent and its command.
fn with_remarks(message: Option<String>, status: &SpaceStatus, has_route: bool) -> Option<String> {
    use model::ObservedState::{Provisioning, Running, Starting, Stopping};
    let restart = status.restart_reason.as_ref().and_then(|why| match status.state {
        Stopping if status.retry.is_some() => Some(format!("restarting because {why}")),
        Provisioning | Starting | Running => Some(format!("restarted because {why}")),
        _ => None,
    });
    let command = status.command_failure.as_ref().filter(|_| status.state == Running);
    let command = command.map(|why| format!("the command {why}"));
    let is_missing = status.agent_missing && status.is_usable() && !has_route;
    let agent = is_missing.then(|| AGENT_MISSING.to_owned());
    let workspace =
        status.workspace.as_ref().filter(|_| matches!(status.state, Starting | Running));
    let problem = workspace.and_then(|workspace| workspace.all_problems().next().cloned());
    let problem =
        problem.filter(|problem| !message.as_ref().is_some_and(|it| it.contains(problem)));
    let parts: Vec<_> = [message, problem, agent, command, restart].into_iter().flatten().collect();
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns a message if the space is on a node that is in trouble.
fn node_trouble(server: &ServerStatus, id: Id<model::Space>) -> Option<String> {
    let node = server.nodes.iter().find(|node| node.spaces.contains(&id.uuid()))?;
    let name = &node.name;
    match node.trouble {
        NodeTrouble::Silent => Some(format!(
            "its node {name} does not respond to Nomad, so the space cannot stop or restart; if the \
             node is dead, let an admin run `knot space recover --node {name}`"
        )),
        NodeTrouble::Draining => Some(format!(
            "its node {name} is being drained, which will stop the space; save your work in a volume"
        )),
        _ => None,
    }
}

/// Returns a message if the home does not act on the space because its database may be stale.
fn stale_data(server: &ServerStatus, id: Id<model::Space>, home: &str) -> Option<String> {
    let why = match (server.restored, server.stale_spaces.contains(&id.uuid())) {
        (true, _) => "was restored or rebuilt, and may be older than the state of its engine",
        (false, true) => "is older than the state of its engine, damaged, or from a newer version",
        (false, false) => return None,
    };
    Some(format!(
        "its home {home} is waiting: its data {why}; requests are saved, and take effect once \
         {home} has caught up with another server, or an operator runs `knot-server trust-data` on \
         it"
    ))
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
mod tests {

    use super::*;

    struct Fixture {
        space: model::Space,
        template: Template,
        status: Option<SpaceStatus>,
        server: ServerStatus,
        stand_in: Option<StandInStatus>,
        reachability: Reachability,
    }

    fn fixture() -> Fixture {
        let template = Template { image: "busybox".to_owned(), ..Template::default() };
        let status = SpaceStatus {
            state: model::ObservedState::Running,
            since: Timestamp(5_000),
            generation: Generation { term: 1, n: 2 },
            config_hash: template.config_hash(),
            driver: "docker".to_owned(),
            ..SpaceStatus::default()
        };
        let space = model::Space {
            desired: model::DesiredState::Running,
            created: Timestamp(1_000),
            ..model::Space::default()
        };
        Fixture {
            space,
            template,
            status: Some(status),
            server: ServerStatus::default(),
            stand_in: None,
            reachability: Reachability::Reachable,
        }
    }

    fn shown(fixture: &Fixture) -> Space {
        show(SpaceContext {
            token: None,
            resets: Vec::new(),
            id: Id::default(),
            space: &fixture.space,
            heads: &[],
            name: "web",
            owner: Some("anna"),
            template: Some((&fixture.template, "rust")),
            config_hash: Some(fixture.template.config_hash()),
            home: Some("alpha"),
            shares: Vec::new(),
            offered_to: Vec::new(),
            forwards: Vec::new(),
            moving: None,
            progress: None,
            route: None,
            reachability: fixture.reachability,
            status: fixture.status.as_ref(),
            server: Some(&fixture.server),
            stand_in: fixture.stand_in.clone(),
            conflicts: Vec::new(),
            other_copies: Vec::new(),
        })
    }

    #[test]
    fn the_home_determines_the_observed_state() {
        let space = shown(&fixture());
        assert_eq!((space.observed, space.home_reachable), (Observed::Running, true));
        assert_eq!(space.since.as_deref(), Some("1970-01-01T00:00:05.000Z"));
        assert_eq!(space.generation.as_deref(), Some("1.2"));
        assert_eq!(space.driver.as_deref(), Some("docker"));
        assert!(!space.update_available);
    }

    #[test]
    fn a_later_state_from_a_stand_in_is_shown() {
        let message = Some("stopped".to_owned());
        let (state, since) = (model::ObservedState::Stopped, Timestamp(9_000));
        let stand_in = Some(StandInStatus {
            state,
            since,
            message: message.clone(),
            ..StandInStatus::default()
        });
        let reachability = Reachability::Unreachable { since: None };
        let space = shown(&Fixture { stand_in, reachability, ..fixture() });
        assert_eq!((space.observed, space.cause), (Observed::Stopped, message));
        assert!(!space.home_reachable);
    }

    #[test]
    fn a_space_without_a_record_is_created() {
        let space = shown(&Fixture { status: None, ..fixture() });
        assert_eq!((space.observed, space.generation), (Observed::Created, None));
        assert_eq!(space.since, Some(space.created));
    }

    #[test]
    fn an_unreachable_home_is_shown_with_the_last_known_generation() {
        let reachability = Reachability::Unreachable { since: Some(Timestamp(9_000)) };
        let space = shown(&Fixture { reachability, ..fixture() });
        assert_eq!((space.observed, space.home_reachable), (Observed::Unreachable, false));
        assert_eq!(space.since.as_deref(), Some("1970-01-01T00:00:09.000Z"));
        assert_eq!(space.generation.as_deref(), Some("1.2"));
        assert!(space.cause.unwrap().contains("alpha"));
    }

    #[test]
    fn a_home_with_a_stale_database_is_named_as_the_cause() {
        let mut fixture = fixture();
        fixture.server.stale_spaces = [uuid::Uuid::from_u128(7)].into();
        assert_eq!(shown(&fixture).cause, None, "another space is affected");
        fixture.server.stale_spaces = [uuid::Uuid::nil()].into();
        let stale = shown(&fixture);
        assert_eq!(stale.observed, Observed::Running);
        assert!(stale.cause.unwrap().starts_with(
            "its home alpha is waiting: its data is older than the state of its engine,"
        ));
        fixture.server.restored = true;
        let restored = shown(&fixture).cause.unwrap();
        assert!(restored.contains("was restored") && restored.contains("knot-server trust-data"));
        fixture.reachability = Reachability::Unreachable { since: None };
        assert!(shown(&fixture).cause.unwrap().contains("is unreachable"));
    }

    #[test]
    fn an_update_is_available_while_another_config_is_running() {
        use model::ObservedState as State;
        for (state, running) in [
            (State::Created, false),
            (State::Provisioning, true),
            (State::Starting, true),
            (State::Running, true),
            (State::Stopping, true),
            (State::Stopped, false),
            (State::Failed, false),
        ] {
            let mut fixture = fixture();
            fixture.status.as_mut().unwrap().state = state;
            assert!(!shown(&fixture).update_available, "{state}: the same config hash");
            fixture.template.image = "alpine".to_owned();
            assert_eq!(shown(&fixture).update_available, running, "{state}");
            fixture.template.image = "busybox".to_owned();
            fixture.template.description = "changed".to_owned();
            assert!(!shown(&fixture).update_available, "{state}: no field that a start uses");
        }
    }
}
