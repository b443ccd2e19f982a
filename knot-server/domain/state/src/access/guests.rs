//! Keeps guests out of a space that has more than its owner has shared.

use knot_core::{model::Space, replica::Doc};
use knot_facts::guests::{self, Obstacle};

use super::{caller::Caller, permissions::is_only_guest};
use crate::problem::{Code, Problem};

/// Returns why a caller with a share may not enter a space now.
pub(super) fn obstacle(caller: &Caller, space: &Doc<Space>) -> Option<Obstacle> {
    is_only_guest(caller, space).then(|| guests::obstacle(&caller.replica, space, caller.user))?
}

/// Returns the problem for a guest. `name` is what that guest types to mean the space.
pub(super) fn refusal(obstacle: Obstacle, name: &str) -> Problem {
    let detail = match obstacle {
        Obstacle::Reserved(what) => format!(
            "{name} {what}, and you may not use its template: ask an admin for one of the template's groups"
        ),
        Obstacle::EarlierStart => format!(
            "{name} has started with its owner's secrets or network, so you can enter it only after its next start: \
             ask its owner, or end its programs with `knot space restart {name}`"
        ),
    };
    Problem::new(Code::Forbidden, detail)
}
