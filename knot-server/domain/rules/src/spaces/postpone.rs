//! Postpones the stop that the schedule or the maximum uptime of a running space requires.

use std::time::Duration;

use knot_core::{
    agent::PlannedStop,
    model::{DesiredState, Space, SpaceStatus},
    replica::Committed,
};
use knot_server_monitoring::health::span;
use knot_server_state::{
    access::{Caller, Lookup, permissions::SpaceAction},
    app::App,
    problem::{Code, Problem},
};

use super::change;

/// The postponement of a request that names none, unless the template allows less.
const DEFAULT: Duration = Duration::from_secs(3_600);

/// Returns the next stop of a space, also with a postponement that its home does not know yet.
pub fn next_stop(space: &Space, status: Option<&SpaceStatus>) -> Option<PlannedStop> {
    let mut stop = status?.planned_stop().filter(|_| space.desired == DesiredState::Running)?;
    stop.at = space.postponed_to.min(stop.latest).max(stop.at);
    Some(stop)
}

/// Lets a space run for this much longer.
pub async fn postpone(
    app: &App,
    caller: &Caller,
    key: &str,
    by: Option<Duration>,
) -> Result<Committed<Space>, Problem> {
    let lookup = Lookup::new(app);
    let space = lookup.find_for(caller, key, SpaceAction::Run)?;
    let (name, status) =
        (lookup.space_name(&space), app.replica.record(space.id(), space.placement.server));
    let refuse = |why: String| {
        Problem::new(Code::InvalidValue, format!("cannot postpone the stop of {name}: {why}"))
    };
    let stop = next_stop(&space, status.as_ref()).ok_or_else(|| {
        refuse(
            "none is planned; only running spaces with a schedule or a maximum uptime have one"
                .to_owned(),
        )
    })?;
    let room = Duration::from_millis(stop.latest.0.saturating_sub(stop.at.0).max(0).unsigned_abs());
    if room.is_zero() {
        return Err(refuse(
            "its template allows no later time; start the space again after the stop".to_owned(),
        ));
    } else if by.is_some_and(|by| by.is_zero() || by > room) {
        return Err(refuse(format!(
            "expected a time of at least 1 s and at most {}, which its template still allows",
            span(room)
        )));
    }
    let to = stop.at.plus(by.unwrap_or(DEFAULT.min(room)));
    change(app, caller, &space, move |edit| {
        edit.set(Space::postponed_to, to.max(edit.postponed_to))
    })
    .await
}
