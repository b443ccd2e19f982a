//! When the users with whom a space is shared may enter it.
//!
//! A share can be made on a server that knows nothing of a start, and a template can change afterwards. So each entry
//! asks again.

use knot_core::{
    id::Id,
    model::{ObservedState, Space, SpaceStatus, Template, User, Variable},
    net::AgentPresence,
    replica::{Doc, Replica},
};
use knot_rights::may_use_template;
use knot_templates::render;

use crate::{reserved, secrets::Holder};

/// Why a guest may not enter a space now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The space has something that is reserved for the users of its template. The text completes "the space …".
    Reserved(&'static str),
    /// The space [awaits a restart](awaits_restart).
    EarlierStart,
}

impl Obstacle {
    /// Returns the message for the guest. It fits into the 123 bytes of a WebSocket's close frame.
    pub fn message(self) -> &'static str {
        match self {
            Self::Reserved(_) => {
                "the space's template is not for you: ask an admin for one of its groups"
            }
            Self::EarlierStart => {
                "the space still has its owner's secrets or network, so guests must wait: restart it"
            }
        }
    }
}

/// Returns why a guest may not enter a space now.
pub fn obstacle(replica: &Replica, space: &Doc<Space>, guest: Id<User>) -> Option<Obstacle> {
    reserved_against(replica, space, guest).map(Obstacle::Reserved).or_else(|| {
        let status = replica.shared_record::<SpaceStatus>(space.id(), space.placement.server);
        let status = status.unwrap_or_default();
        // A peer may relay to a generation whose record has not arrived here.
        let has_unknown_start = || {
            let agents = replica.presence::<AgentPresence>(space.id());
            agents.iter().any(|(_, agent)| agent.generation > status.generation)
        };
        let must_wait = awaits_restart(space, &status) || (space.is_apart() && has_unknown_start());
        must_wait.then_some(Obstacle::EarlierStart)
    })
}

/// Returns whether a space has guests, and may run with secrets or a network that its owner has not allowed them.
pub fn awaits_restart(space: &Space, status: &SpaceStatus) -> bool {
    // Nobody can enter a generation without the key of its agent.
    let may_run = status.agent.is_some() && status.state != ObservedState::Stopped;
    may_run && !status.fits_guests && space.is_apart() && space.shared_with().next().is_some()
}

/// Returns what a space has from its template, if a user may not use that template. The text completes "the space …".
pub fn reserved_against(replica: &Replica, space: &Space, user: Id<User>) -> Option<&'static str> {
    // A space keeps running if its template is deleted on another server.
    let template = replica.get(space.template).or_else(|| replica.deleted(space.template))?;
    if may_use_template(replica, user, &template) {
        return None;
    }
    let power = reserved::of(&template).first().copied();
    power.or_else(|| has_secrets(replica, &template).then_some("gets secrets from its template"))
}

fn has_secrets(replica: &Replica, template: &Doc<Template>) -> bool {
    let named = render::variables(template);
    let is_secret = |one: &Doc<Variable>| one.secret.is_some() && named.contains_key(&one.name);
    !Holder::Template(template.id()).secrets(replica).is_empty()
        || replica.list::<Variable>().iter().any(is_secret)
}
