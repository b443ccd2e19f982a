//! The invitations of servers: which ones admit a server, and their revocation.
//!
//! An invitation stores neither its age nor its inviter. Both are those of the change that wrote its key, so the rules
//! also hold for the invitations of earlier releases.
//!
//! Nothing deletes an invitation by itself. A server may have joined with it on the other side of a partition, and the
//! deletion would remove that server.

use std::time::Duration;

use knot_api::routes::{InvitationState, ServerInvitation};
use knot_core::{
    clock::Timestamp,
    id::{Author, Id},
    model::{Server, User},
    replica::{Doc, Replica},
    secrets::{self, SessionKeys},
};
use knot_server_state::{
    access::{lookup::is_invitation, rights},
    auth::roles::Permission,
    problem::{Code, Problem},
};

/// How long a token admits a server.
pub const LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// Who has created an invitation, and when.
#[derive(Clone, Copy, Debug, Default)]
struct Origin {
    author: Option<Author>,
    time: Timestamp,
}

impl Origin {
    async fn of(replica: &Replica, invitation: Id<Server>) -> Result<Self, Problem> {
        let history = replica.history(invitation).await.map_err(|error| {
            tracing::error!(%error, %invitation, "cannot read an invitation");
            let detail = "this server cannot read the invitation: try again, or use another server";
            Problem::new(Code::Busy, detail)
        })?;
        let change = history.last_writer("invitation").and_then(|hash| history.change(&hash));
        Ok(change
            .map(|change| Self { author: change.author, time: change.time })
            .unwrap_or_default())
    }

    fn user(self) -> Option<Id<User>> {
        let Some(Author::User(user)) = self.author else { return None };
        Some(Id::from_uuid(user))
    }

    fn server(self) -> Option<Id<Server>> {
        let Some(Author::Server(server)) = self.author else { return None };
        Some(Id::from_uuid(server.0))
    }

    fn state(self, replica: &Replica, now: Timestamp) -> InvitationState {
        let may_invite = |user: Doc<User>| {
            user.disabled.is_empty() && rights(replica, &user).0.contains(Permission::Servers)
        };
        let has_inviter = self.user().and_then(|user| replica.get(user)).is_some_and(may_invite)
            || self.server().is_some_and(|server| replica.get(server).is_some());
        // A clock that was far ahead must not create a token that lasts for years.
        if !(now.minus(LIFETIME)..=now.plus(LIFETIME)).contains(&self.time) {
            InvitationState::Expired
        } else if has_inviter {
            InvitationState::Open
        } else {
            InvitationState::Void
        }
    }
}

/// Returns all invitations that were neither used nor revoked, sorted by name.
pub async fn list(replica: &Replica, now: Timestamp) -> Result<Vec<ServerInvitation>, Problem> {
    let mut all = Vec::new();
    for invitation in unused(replica) {
        let origin = Origin::of(replica, invitation.id()).await?;
        all.push(ServerInvitation {
            id: invitation.id().to_string(),
            name: invitation.name.clone(),
            state: origin.state(replica, now),
            user: origin.user().and_then(|user| replica.name_of(user.into())),
            server: origin.server().and_then(|server| replica.name_of(server.into())),
            expires: origin.time.plus(LIFETIME).to_string(),
        });
    }
    all.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    Ok(all)
}

/// Checks that an invitation admits a server now. The error is a message for the holder of its token.
pub async fn check(replica: &Replica, id: Id<Server>, now: Timestamp) -> Result<(), String> {
    let origin = Origin::of(replica, id).await.map_err(|problem| problem.detail)?;
    let why = match origin.state(replica, now) {
        InvitationState::Open => return Ok(()),
        InvitationState::Expired => format!(
            "the token has expired, because it was created at {} and the member's clock shows {now}",
            origin.time
        ),
        InvitationState::Void => {
            "the token is void, because its creator may no longer invite servers".to_owned()
        }
    };
    Err(format!("{why}: create a new one with `knot-server token`"))
}

/// Returns the user who has invited a server, unless an operator has.
pub async fn inviter(replica: &Replica, server: Id<Server>) -> Option<Id<User>> {
    Origin::of(replica, server).await.ok()?.user()
}

/// Returns the invitation with this name or id.
pub fn find(replica: &Replica, key: &str) -> Result<Id<Server>, Problem> {
    let id = key.parse::<Id<Server>>().ok();
    let is_meant = |one: &Doc<Server>| Some(one.id()) == id || (one.name == key && !key.is_empty());
    let found: Vec<_> = unused(replica).filter(is_meant).map(|one| one.id()).collect();
    match found.as_slice() {
        [only] => Ok(*only),
        [] => Err(Problem::not_found("invitation", key)),
        several => {
            let ids = Vec::from_iter(several.iter().map(Id::to_string)).join(", ");
            let detail = format!("several invitations are named {key}: use one of the ids {ids}");
            Err(Problem::new(Code::AmbiguousName, detail))
        }
    }
}

/// Revokes the invitation with this name or id. If a server uses it at the same time, that server is removed.
pub async fn revoke(keys: &SessionKeys, key: &str, by: Author) -> Result<Id<Server>, Problem> {
    let id = find(keys.keyring().replica(), key)?;
    secrets::remove_server(keys, id, false, by).await?;
    tracing::info!(invitation = %id, ?by, "invitation revoked");
    Ok(id)
}

fn unused(replica: &Replica) -> impl Iterator<Item = Doc<Server>> {
    replica.list::<Server>().into_iter().filter(|server| is_invitation(server))
}
