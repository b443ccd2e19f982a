//! When the guests and the new owner of a space may enter it, and when their programs must end.
//!
//! A share can be made on a server that knows nothing of a start, and a template can change afterwards. So each entry
//! asks again.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    generation::Generation,
    id::Id,
    model::{ObservedState, Ownership, Space, Template, User, Variable},
    net::AgentPresence,
    replica::{Doc, Replica},
};
use knot_records::SpaceStatus;
use knot_rights::{is_share_open, may_use_template, rights, roles::Permission};
use knot_templates::render;

use crate::{holder::Holder, reserved};

/// Why a user may not enter a space now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The space has something that is reserved for the users of its template. The text completes "the space …".
    Reserved(&'static str),
    /// The space [awaits a restart](awaits_restart), or still has what its template has reserved at its start.
    EarlierStart,
    /// The space [runs for a former owner](runs_for_former_owner).
    FormerOwner,
}

impl Obstacle {
    /// Returns the message for the user. It fits into the 123 bytes of a WebSocket's close frame.
    pub fn message(self) -> &'static str {
        match self {
            Self::Reserved(_) => {
                "the space's template is not for you: ask an admin for one of its groups"
            }
            Self::EarlierStart => {
                "the space still has secrets, a network or old files that are not for this guest: restart it"
            }
            Self::FormerOwner => {
                "the space still runs for its former owner: try again once its home has restarted it"
            }
        }
    }
}

/// Why the programs of a generation must end. Only a restart ends them all, in the editor and in services too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// The generation has started with the secrets and the network of a former owner.
    Owner,
    /// A user who could enter the generation is no longer a guest.
    Guest,
}

impl Departure {
    /// Returns the reason to restart the recorded generation, if there is one.
    pub fn of(replica: &Replica, space: &Space, status: &SpaceStatus) -> Option<Self> {
        if has_former_owner(space, status) {
            return Some(Self::Owner);
        }
        let mut guests = status.audience.all_guests(space).into_iter();
        guests.any(|guest| is_former_guest(replica, space, guest)).then_some(Self::Guest)
    }

    /// Returns the text that completes "restarted because …".
    pub fn reason(self) -> &'static str {
        match self {
            Self::Owner => "it has a new owner",
            Self::Guest => "a guest has lost access",
        }
    }
}

/// Returns whether a user is known to have no right as a guest of a space. The user's programs there must then end.
pub fn is_former_guest(replica: &Replica, space: &Space, guest: Id<User>) -> bool {
    let is_barred = || match replica.get(guest) {
        Some(user) => {
            why_no_guest(replica, &user).is_some()
                || reserved_against(replica, space, guest).is_some()
        }
        None => replica.tombstone(guest).is_some(),
    };
    guest != space.owner() && (!is_share_open(replica, space, guest) || is_barred())
}

/// Returns why a user can be the guest of no space, and what to do. The text follows the user's name.
pub fn why_no_guest(replica: &Replica, user: &Doc<User>) -> Option<&'static str> {
    if !user.disabled.is_empty() {
        return Some("is disabled: ask an admin to enable the account");
    }
    let may_enter = rights(replica, user).0.contains(Permission::OwnSpaces);
    (!may_enter).then_some("may not work in spaces: ask an admin for a role with `own-spaces`")
}

/// Returns whether the consent of a space names a former guest, who may have left a program behind. Such a consent does
/// not count, also before any server has removed it.
pub fn has_lapsed_consent(replica: &Replica, space: &Space) -> bool {
    space.valid_consent().is_some_and(|consent| {
        consent.shared_with.iter().any(|guest| is_former_guest(replica, space, *guest))
    })
}

/// Returns the users whose shares are in force.
pub fn present(replica: &Replica, space: &Space) -> BTreeSet<Id<User>> {
    space.shared_with().filter(|user| !is_former_guest(replica, space, *user)).collect()
}

/// Returns the [numbered shares](Space::numbered_shares) of the guests who may have the files of a space as they are now.
/// Whatever keeps these files for later names these guests, because the right of another one may return.
pub fn entitled(replica: &Replica, id: Id<Space>, space: &Space) -> BTreeMap<Id<User>, u64> {
    let status = replica.shared_record::<SpaceStatus>(id, space.placement.server);
    let has_reserved = status.is_some_and(|status| status.audience.has_reserved);
    let mut guests = present(replica, space);
    guests.retain(|guest| !has_reserved || closed_template(replica, space, *guest).is_none());
    guests.into_iter().map(|guest| (guest, space.share_number(guest))).collect()
}

/// Returns whether a space starts without its previous changes and unused volumes, which can be older than a share.
/// After the share, a guest may have left a program behind.
pub fn hides_old_files(space: &Space) -> bool {
    space.is_apart() || space.shared_with().next().is_some()
}

/// Returns why a guest may not enter a space now.
pub fn obstacle(replica: &Replica, space: &Doc<Space>, guest: Id<User>) -> Option<Obstacle> {
    if runs_for_former_owner(replica, space) {
        return Some(Obstacle::FormerOwner);
    }
    reserved_against(replica, space, guest).map(Obstacle::Reserved).or_else(|| {
        let status = replica.shared_record::<SpaceStatus>(space.id(), space.placement.server);
        let status = status.unwrap_or_default();
        // A peer may relay to a generation whose record has not arrived here.
        let has_unknown_start = || newest_agent(replica, space) > Some(status.generation);
        let is_outsider = closed_template(replica, space, guest).is_some();
        let must_wait = awaits_restart(space, &status)
            || (is_outsider && status.audience.has_reserved && may_run(&status))
            || ((is_outsider || space.is_apart()) && has_unknown_start());
        must_wait.then_some(Obstacle::EarlierStart)
    })
}

/// Returns whether a space may still run with the secrets and the network of a former owner.
pub fn runs_for_former_owner(replica: &Replica, space: &Doc<Space>) -> bool {
    if space.ownership.term <= 1 {
        return false;
    }
    let status = replica.shared_record::<SpaceStatus>(space.id(), space.placement.server);
    let (status, agent) = (status.unwrap_or_default(), newest_agent(replica, space));
    // The owner of a failed space needs its files.
    let has_ended =
        status.state == ObservedState::Failed && !status.left_running && agent.is_none();
    let is_unknown = |one: Generation| one > status.generation && one.term >= space.placement.term;
    (may_run(&status) && !has_ended && has_former_owner(space, &status))
        || (!space.former_owners.is_empty() && agent.is_some_and(is_unknown))
}

fn has_former_owner(space: &Space, status: &SpaceStatus) -> bool {
    let of_basis = || Some(status.basis.as_ref()?.ownership.parse::<Ownership>().ok()?.user);
    status.audience.owner.or_else(of_basis).is_some_and(|owner| owner != space.owner())
}

fn newest_agent(replica: &Replica, space: &Doc<Space>) -> Option<Generation> {
    replica.presence::<AgentPresence>(space.id()).iter().map(|(_, agent)| agent.generation).max()
}

/// Returns whether a space has guests, and may run with secrets, a network or old files that are not for them.
pub fn awaits_restart(space: &Space, status: &SpaceStatus) -> bool {
    let has_too_much = status.audience.has_old_files || (!status.fits_guests && space.is_apart());
    may_run(status) && has_too_much && space.shared_with().next().is_some()
}

/// Nobody can enter a generation without the key of its agent.
fn may_run(status: &SpaceStatus) -> bool {
    status.agent.is_some() && status.state != ObservedState::Stopped
}

/// Returns what a space has from its template, if a user may not use that template. The text completes "the space …".
pub fn reserved_against(replica: &Replica, space: &Space, user: Id<User>) -> Option<&'static str> {
    reserved_in(replica, space.template, &*closed_template(replica, space, user)?)
}

/// Returns the template of a space, if a user may not use it.
fn closed_template(replica: &Replica, space: &Space, user: Id<User>) -> Option<Doc<Template>> {
    // A space keeps running if its template is deleted on another server.
    let template = replica.get(space.template).or_else(|| replica.deleted(space.template));
    template.filter(|template| !may_use_template(replica, user, template))
}

/// Returns what a revision of a template gives only to its users. The text completes "the space …".
pub fn reserved_in(
    replica: &Replica,
    id: Id<Template>,
    template: &Template,
) -> Option<&'static str> {
    let power = reserved::of(template).first().copied();
    power.or_else(|| has_secrets(replica, id, template).then_some("gets secrets from its template"))
}

fn has_secrets(replica: &Replica, id: Id<Template>, template: &Template) -> bool {
    let named = render::variables(template);
    let is_secret = |one: &Doc<Variable>| one.secret.is_some() && named.contains_key(&one.name);
    !Holder::Template(id).secrets(replica).is_empty()
        || replica.list::<Variable>().iter().any(is_secret)
}
