//! Keeps users out of a space that has more than was shared with them, or given to them.

use knot_core::{model::Space, replica::Doc};
use knot_facts::guests::{self, Obstacle};

use super::{
    caller::Caller,
    permissions::{is_only_guest, may_enter_all, refusal_of_outsider},
};
use crate::problem::{Code, Problem};

/// Returns why a caller with the right to enter a space may not do that now.
pub(super) fn obstacle(caller: &Caller, space: &Doc<Space>) -> Option<Obstacle> {
    if is_only_guest(caller, space) {
        return guests::obstacle(&caller.replica, space, caller.user);
    }
    let must_wait = !may_enter_all(caller) && guests::runs_for_former_owner(&caller.replica, space);
    must_wait.then_some(Obstacle::FormerOwner)
}

/// Returns the problem for a user. `name` is what that user types to mean the space.
pub(super) fn refusal(obstacle: Obstacle, name: &str) -> Problem {
    let detail = match obstacle {
        Obstacle::Reserved(what) => refusal_of_outsider(name, what),
        Obstacle::EarlierStart => format!(
            "{name} has started with secrets, a network or old files that are not for you, so you can enter it only after its next start: \
             ask its owner, or end its programs with `knot space restart {name}`"
        ),
        Obstacle::FormerOwner => format!(
            "{name} still runs with the secrets and the network of its former owner: try again once its home has \
             restarted it"
        ),
    };
    Problem::new(Code::Forbidden, detail)
}
