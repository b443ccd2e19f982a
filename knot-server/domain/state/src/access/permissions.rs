//! Permissions: all rules about who may do what.
//!
//! Roles grant [`Permission`]s. The actions below say which permission they need. If a caller may
//! not know that a resource exists, the response is the same as if it did not exist.

use knot_core::{
    id::Id,
    model::{Space, Template, User},
    replica::Doc,
};
use knot_facts::guests::reserved_against;
use knot_rights::{admits, is_offer_open, is_share_open, rights};

use super::{
    caller::Caller,
    confinement::{self, Confinement},
};
use crate::{
    app::App,
    auth::roles::{Permission, Permissions},
    problem::{Code, Problem},
};

/// Why a caller lacks a permission that one of the caller's roles grants, and what to do.
const NEEDS_SECOND_FACTOR: &str =
    "your role requires a second factor: set it up on your account page, then sign in with it";

/// An action on the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Create a space.
    CreateSpace,
    /// Create or change a template.
    WriteTemplate,
    /// Delete a template.
    DeleteTemplate,
    /// Remove a server.
    DeleteServer,
    /// Create a join token.
    InviteServer,
    /// Declare a node of a shared engine dead.
    GiveUpNode,
    /// Manage channels, and send messages to all users.
    Notifications,
    /// Set on how many servers a write must be.
    WritePolicy,
    /// See and change variables.
    Variables,
    /// See and schedule the cluster's backups.
    Backups,
    /// Set what templates may use of the servers' machines.
    HostPolicy,
    /// Create and change users, groups and roles.
    Users,
    /// Read the activity log.
    ReadActivity,
    /// Change the caller's own password, keys, tokens and settings.
    Account,
}

impl Action {
    fn permission(self) -> Permission {
        match self {
            Self::CreateSpace => Permission::OwnSpaces,
            Self::WriteTemplate | Self::DeleteTemplate => Permission::Templates,
            Self::DeleteServer
            | Self::InviteServer
            | Self::GiveUpNode
            | Self::Notifications
            | Self::WritePolicy => Permission::Servers,
            Self::Variables => Permission::Variables,
            Self::Backups => Permission::Backups,
            Self::HostPolicy => Permission::HostPolicy,
            Self::Users => Permission::Users,
            Self::ReadActivity => Permission::Activity,
            Self::Account => Permission::Account,
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::CreateSpace => "create spaces",
            Self::WriteTemplate => "change templates",
            Self::DeleteTemplate => "delete templates",
            Self::DeleteServer => "remove servers",
            Self::InviteServer => "invite servers",
            Self::GiveUpNode => "recover the spaces of a node",
            Self::Notifications => "manage channels or notify users",
            Self::WritePolicy => "see or change how many copies a write waits for",
            Self::Variables => "see or change variables",
            Self::Backups => "see or change the backups of the cluster",
            Self::HostPolicy => "see or change what templates may ask of the host",
            Self::Users => "see or change users, groups and roles",
            Self::ReadActivity => "read the activity log",
            Self::Account => "see or change your account",
        }
    }
}

/// An action on one space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpaceAction {
    /// Open terminals, commands, files and ports.
    Enter,
    /// See the command that starts its agent, with the agent's secret.
    AgentCommand,
    /// Start, stop or restart it.
    Run,
    /// Change its settings.
    Edit,
    /// Set parameters, which scripts in the space may use.
    Parameters,
    /// Let its programs reach other spaces, under addresses that they may already use.
    Forward,
    /// Delete it.
    Delete,
    /// Share it with other users.
    Share,
    /// Offer it to another user.
    Transfer,
    /// Move or recover it.
    Relocate,
    /// Attach or change its volumes.
    Volumes,
}

impl SpaceAction {
    fn is_for_guests(self) -> bool {
        matches!(self, Self::Enter | Self::Run)
    }

    /// Returns the permission for spaces of other users.
    fn permission(self) -> Permission {
        match self {
            // Each of these lets the user enter the space, directly or as another user.
            Self::Enter
            | Self::AgentCommand
            | Self::Parameters
            | Self::Forward
            | Self::Share
            | Self::Transfer => Permission::EnterSpaces,
            Self::Run => Permission::RunSpaces,
            Self::Edit | Self::Delete | Self::Relocate | Self::Volumes => Permission::ChangeSpaces,
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Enter => "enter it",
            Self::AgentCommand => "see the command for its agent",
            Self::Run => "start or stop it",
            Self::Edit => "change it",
            Self::Parameters => "set its parameters",
            Self::Forward => "forward its ports",
            Self::Delete => "delete it",
            Self::Share => "share it",
            Self::Transfer => "give it away",
            Self::Relocate => "move it to another server",
            Self::Volumes => "change its volumes",
        }
    }
}

/// Returns whether a caller may see a space.
pub fn may_see(caller: &Caller, space: &Space) -> bool {
    caller.may(Permission::SeeSpaces)
        || owns(caller, space)
        || shares(caller, space)
        || has_created(caller, space)
}

/// Returns the advice for a caller whose credential's scopes hide every space.
pub fn scope_to_see(caller: &Caller) -> Option<String> {
    let both = [Permission::OwnSpaces, Permission::SeeSpaces];
    if caller.is_confined() || both.iter().any(|one| caller.may(*one)) {
        return None;
    }
    let scopes = both.iter().filter(|one| caller.out_of_scope.contains(**one));
    let scopes = Vec::from_iter(scopes.map(ToString::to_string)).join(" or ");
    (!scopes.is_empty()).then(|| format!("use a token or key with the scope {scopes}"))
}

/// Returns whether a caller may perform an action on a space. Pages use it to hide what is not
/// allowed.
pub fn may(caller: &Caller, space: &Space, action: SpaceAction) -> bool {
    let shared = action.is_for_guests();
    let is_outsider = || reserved_against(&caller.replica, space, caller.user).is_some();
    owns(caller, space)
        || (shared && shares(caller, space) && !is_outsider())
        || ((shared || action == SpaceAction::Delete) && has_created(caller, space))
        || (caller.may(Permission::SeeSpaces) && caller.may(action.permission()))
}

/// Returns whether a caller may enter a space only because it is shared.
pub(super) fn is_only_guest(caller: &Caller, space: &Space) -> bool {
    !may_enter_all(caller) && !owns(caller, space) && shares(caller, space)
}

pub(super) fn may_enter_all(caller: &Caller) -> bool {
    caller.may(Permission::SeeSpaces) && caller.may(Permission::EnterSpaces)
}

fn owns(caller: &Caller, space: &Space) -> bool {
    space.owner() == caller.user && caller.may(Permission::OwnSpaces)
}

fn has_created(caller: &Caller, space: &Space) -> bool {
    caller.confinement.as_ref().is_some_and(|confinement| confinement.has(space))
}

fn shares(caller: &Caller, space: &Space) -> bool {
    caller.may(Permission::OwnSpaces) && is_share_open(&caller.replica, space, caller.user)
}

/// Returns an error if a caller may not perform an action on a space. `name` is the space's display
/// name.
pub fn check_space(
    caller: &Caller,
    space: &Space,
    name: &str,
    action: SpaceAction,
) -> Result<(), Problem> {
    let what = action.description();
    let is_given = space.owner() == caller.user
        || (action.is_for_guests() && is_share_open(&caller.replica, space, caller.user));
    let permission = if is_given { Permission::OwnSpaces } else { action.permission() };
    if may(caller, space, action) {
        Ok(())
    } else if !may_see(caller, space) {
        Err(Problem::not_found("space", name))
    } else if caller.is_confined() {
        Err(confinement::refusal(what))
    } else if shares(caller, space) {
        let detail = match reserved_against(&caller.replica, space, caller.user) {
            Some(reserved) if action.is_for_guests() => refusal_of_outsider(name, reserved),
            _ => format!("{name} is only shared with you, so you may not {what}: ask its owner"),
        };
        Err(Problem::new(Code::Forbidden, detail))
    } else if is_given || caller.out_of_scope.contains(permission) {
        let detail = format!("you may not {what}: {}", remedy(caller, permission));
        Err(Problem::new(Code::Forbidden, detail))
    } else {
        let detail = format!(
            "{name} belongs to another user, so you may not {what}: ask its owner, or an admin for \
             the permission {permission}"
        );
        Err(Problem::new(Code::Forbidden, detail))
    }
}

/// Returns the message for a guest who may not use a space's template. `reserved` completes "the space …".
pub(super) fn refusal_of_outsider(name: &str, reserved: &str) -> String {
    format!(
        "{name} {reserved}, and you may not use its template: ask an admin for one of the template's groups"
    )
}

/// The state of the offer to give a space to a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OfferState {
    /// The user may accept it.
    Open,
    /// The user has accepted it.
    Accepted,
    /// Another user has accepted the space. If two do so at the same time, through two partitions,
    /// one of them loses it again.
    Lost,
}

/// Returns whether a caller may accept a space now.
pub fn may_accept(caller: &Caller, space: &Space) -> bool {
    caller.may(Permission::OwnSpaces) && is_offer_open(&caller.replica, space, caller.user)
}

/// Returns what became of the offer to give a space to a user, if there was one.
pub fn offer_state(space: &Space, user: Id<User>) -> Option<OfferState> {
    let made_under = *space.offers.get(&user)?;
    if made_under == space.ownership {
        return Some(OfferState::Open);
    }
    let accepted_by =
        (made_under.term.saturating_add(1) == space.ownership.term).then(|| space.owner())?;
    Some(if accepted_by == user { OfferState::Accepted } else { OfferState::Lost })
}

/// Returns an error if a caller may not use the spaces that the caller's user may use. Check this before
/// changing anything that runs in them. `what` completes "you may not …".
pub fn check_acts_in_spaces(app: &App, caller: &Caller, what: &str) -> Result<(), Problem> {
    let user = app.replica.get(caller.user).ok_or_else(Problem::internal)?;
    let own_spaces = Permissions::from_iter([Permission::OwnSpaces]);
    check_all(caller, rights(&app.replica, &user).0.limited_to(own_spaces), what)
}

/// Returns whether a caller may see a template and create spaces from it.
pub fn may_use_template(caller: &Caller, template: &Template) -> bool {
    !caller.is_confined() && admits(template, caller.permissions, &caller.groups)
}

/// Like [`may_use_template`], but also right for a confined token, which names templates by their ids.
pub fn may_use(caller: &Caller, template: &Doc<Template>) -> bool {
    match &caller.confinement {
        Some(Confinement { token, of_user }) => {
            token.templates.contains(&template.id()) && admits(template, *of_user, &caller.groups)
        }
        None => may_use_template(caller, template),
    }
}

/// Returns whether a caller may change templates.
pub fn may_write_templates(caller: &Caller) -> bool {
    caller.may(Permission::Templates)
}

/// The message for a caller whose API token may or may not allow an action.
const UNKNOWN_SCOPES: &str = "this server has not received the scopes of your API token yet: try again, or use another server";

/// Returns an error if a caller may not perform an action.
pub fn check(caller: &Caller, action: Action) -> Result<(), Problem> {
    let permission = action.permission();
    let may_create = caller.confinement.as_ref().is_some_and(Confinement::may_have_spaces);
    if caller.may(permission) || (action == Action::CreateSpace && may_create) {
        return Ok(());
    }
    if caller.unconfirmed.contains(permission) {
        return Err(Problem::behind(UNKNOWN_SCOPES));
    }
    let what = action.description();
    let detail = format!("you may not {what}: {}", remedy(caller, permission));
    Err(Problem::new(Code::Forbidden, detail))
}

/// Returns how a caller gets a missing permission.
fn remedy(caller: &Caller, permission: Permission) -> String {
    if caller.withheld.contains(permission) {
        NEEDS_SECOND_FACTOR.to_owned()
    } else if caller.out_of_scope.contains(permission) {
        format!("use a token or key with the scope {permission}")
    } else {
        format!("ask an admin for the permission {permission}")
    }
}

/// Returns an error if a caller lacks one of these permissions. `what` completes "you may not …".
///
/// Nobody can give a permission that they lack, or take over a user who has it. So check this before
/// any change of what users may do or how they sign in, with all permissions that are involved.
/// Every user has the permission `account`, so an API token that manages users needs that scope too.
pub fn check_all(caller: &Caller, permissions: Permissions, what: &str) -> Result<(), Problem> {
    if caller.permissions.includes(permissions) {
        return Ok(());
    }
    let lacking = permissions.iter().filter(|permission| !caller.may(*permission));
    let lacking: Vec<_> = lacking.map(|permission| permission.to_string()).collect();
    let advice = match caller.out_of_scope.includes(permissions.without(caller.permissions)) {
        true => "use a token or key whose scopes include",
        false => "ask an admin who has",
    };
    let detail = format!(
        "you may not {what}, because it involves permissions that you lack: {advice} {}",
        lacking.join(", ")
    );
    Err(Problem::new(Code::Forbidden, detail))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use knot_core::{
        id::ServerId,
        model::{Basis, Ownership, schema},
        replica::Service,
        store::memory::MemoryStore,
    };
    use uuid::Uuid;

    use super::*;
    use crate::auth::Credential;

    fn caller(permissions: &[Permission]) -> Caller {
        let (user, token) = (Id::default(), Id::default());
        let store = Box::new(MemoryStore::new());
        Caller {
            replica: Service::start(ServerId(Uuid::nil()), schema(), store).unwrap().1,
            user,
            name: "anna".to_owned(),
            permissions: permissions.iter().copied().collect(),
            withheld: Permissions::default(),
            groups: Arc::default(),
            credential: Credential::Token {
                user,
                token,
                basis: Basis::default(),
                second_factor: false,
            },
            claims: None,
            confinement: None,
            unconfirmed: Permissions::default(),
            out_of_scope: Permissions::default(),
        }
    }

    #[test]
    fn nobody_can_give_a_permission_that_they_lack() {
        let caller = caller(&[Permission::Users, Permission::Servers]);
        let check = |permissions: &[Permission]| {
            check_all(&caller, permissions.iter().copied().collect(), "give this role")
        };
        assert_eq!(check(&[]), Ok(()));
        assert_eq!(check(&[Permission::Servers, Permission::Users]), Ok(()));
        let problem = check(&[Permission::Users, Permission::Templates]).unwrap_err();
        assert_eq!(problem.code, Code::Forbidden);
        assert!(problem.detail.ends_with("an admin who has `templates`"), "{}", problem.detail);
    }

    #[test]
    fn an_offer_ends_with_the_next_owner() {
        let user = |n| Id::from_uuid(Uuid::from_u128(n));
        let [anna, bert, carl, dora] = [1, 2, 3, 4].map(user);
        let owned = |term, user| Ownership { term, user };
        let mut space = Space {
            ownership: owned(1, anna),
            offers: [(bert, owned(1, anna)), (carl, owned(1, anna))].into(),
            ..Space::default()
        };
        let offers = |space: &Space| [bert, carl, dora].map(|user| offer_state(space, user));
        assert_eq!(offers(&space), [Some(OfferState::Open), Some(OfferState::Open), None]);
        space.ownership = owned(2, carl);
        assert_eq!(offers(&space), [Some(OfferState::Lost), Some(OfferState::Accepted), None]);
        space.ownership = owned(3, dora);
        assert_eq!(offers(&space), [None; 3]);
    }
}
