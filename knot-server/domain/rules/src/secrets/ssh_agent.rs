//! Where users may forward their SSH agents. Every program of a space can sign with such an agent, so it goes only
//! where the user's secrets go.

use knot_core::{
    id::Id,
    model::{Space, User},
    replica::Replica,
};
use knot_facts::guests::has_lapsed_consent;
use knot_rights::grants_hold;
use knot_server_state::access::until_excluded;

use super::consent;

/// Returns why a user may not forward an SSH agent into a space now.
pub fn refusal(replica: &Replica, user: Id<User>, space: Id<Space>) -> Option<&'static str> {
    let Some(space) = replica.get(space) else { return Some("the space was deleted") };
    if space.owner() != user {
        Some("the space belongs to another user, who could sign with your keys: connect without -A")
    } else if space.confined_to.is_some() {
        Some("the space's confined token could sign with your keys: connect without -A")
    } else if !consent::holds(&space)
        || !grants_hold(replica, &space)
        || has_lapsed_consent(replica, &space)
    {
        Some(
            "the space may not use your secrets: if you trust its files and users, run `knot space consent`",
        )
    } else {
        None
    }
}

/// Waits until there is a [`refusal`], and returns it.
pub async fn refused(replica: &Replica, user: Id<User>, space: Id<Space>) -> &'static str {
    until_excluded(replica, Some(space), || refusal(replica, user, space)).await
}
