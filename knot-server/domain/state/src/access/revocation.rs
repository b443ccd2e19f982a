//! Notices when a caller loses access, so that open connections can end.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::{DocId, Id, Kind},
    model::{Authority, Group, Role, Server, SessionKey, Space, Template, Token, User},
    replica::{Changed, Doc},
    schema::Entity as _,
};
use knot_facts::guests;
use serde::{Deserialize, Serialize};

use super::{
    caller::Caller,
    features::{Feature, TurnedOff, until_turned_off},
    isolation::may_enter,
    permissions,
};
use crate::{
    app::App,
    auth::{Credential, provider},
};

/// How often to recheck the credential of an open connection: some expire without any change of
/// data.
const RECHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The documents on which access to a space depends, besides that space.
const KINDS: &[Kind] = &[
    Authority::KIND,
    Group::KIND,
    Role::KIND,
    Server::KIND,
    SessionKey::KIND,
    Template::KIND,
    Token::KIND,
    User::KIND,
];

/// Why a stream into a space must end.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    /// The credential has ended, or its user may no longer enter the space. Contains the message.
    Right(&'static str),
    /// The template no longer allows this kind of stream.
    Feature(TurnedOff),
}

impl Loss {
    /// Returns the message for the user. It fits into the 123 bytes of a WebSocket's close frame.
    pub fn message(self) -> &'static str {
        match self {
            Self::Right(why) => why,
            Self::Feature(off) => off.message(),
        }
    }
}

impl Caller {
    /// Waits until the caller may no longer use a feature of a space. Each stream into a space ends with this.
    pub async fn access_lost(&self, app: &App, space: Id<Space>, feature: Feature) -> Loss {
        tokio::select! {
            biased;
            why = self.entry_lost(app, space) => Loss::Right(why),
            off = until_turned_off(&app.replica, space, feature) => Loss::Feature(off),
        }
    }

    /// Like [`Caller::access_lost`], for a connection that uses no feature yet. Returns the message.
    pub async fn entry_lost(&self, app: &App, space: Id<Space>) -> &'static str {
        let before = app.replica.get(space);
        self.until_revoked(app, Some(space), || self.may_still_enter(app, space)).await;
        if self.now(app).is_none() {
            return self.why_invalid(app);
        }
        why_excluded(app, self.user, space, before.map(|space| Tie::of(self.user, &space)))
    }

    /// Returns why the credential is no longer valid.
    pub fn why_invalid(&self, app: &App) -> &'static str {
        why_invalid(app, self.credential)
    }

    /// Returns whether the credential is still valid, and the user may still enter a space.
    pub fn may_still_enter(&self, app: &App, space: Id<Space>) -> bool {
        self.still(app, space, |now, space| may_enter(app, now, space))
    }

    /// Waits until the credential is no longer valid, or the user may no longer see a space.
    pub async fn sight_revoked(&self, app: &App, space: Id<Space>) {
        self.until_revoked(app, Some(space), || {
            self.still(app, space, |now, space| permissions::may_see(now, space))
        })
        .await;
    }

    /// Waits until the credential is no longer valid.
    pub async fn credential_revoked(&self, app: &App) {
        self.until_revoked(app, None, || self.now(app).is_some()).await;
    }

    fn still(&self, app: &App, space: Id<Space>, may: impl Fn(&Self, &Doc<Space>) -> bool) -> bool {
        // A deleted space remains accessible until its home has removed it.
        let space = app.replica.get(space).or_else(|| app.replica.deleted(space));
        let now = self.now(app);
        now.zip(space).is_some_and(|(now, space)| may(&now, &space))
    }

    async fn until_revoked(&self, app: &App, space: Option<Id<Space>>, holds: impl Fn() -> bool) {
        // The record of the space tells whether guests may enter it. Other records grant nothing.
        let mut changes = app.replica.watch_where(move |changed| match changed {
            Changed::Document(doc) => {
                KINDS.contains(&doc.kind) || space.map(DocId::from) == Some(doc)
            }
            Changed::Record(subject) => space.map(DocId::from) == Some(subject),
        });
        let mut ticks = tokio::time::interval(RECHECK_INTERVAL);
        while holds() {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = changes.next() => while changes.try_next().is_some() {},
            }
        }
    }
}

/// A user's relation to a space at one time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Tie {
    owner: Id<User>,
    is_guest: bool,
}

impl Tie {
    pub(super) fn of(user: Id<User>, space: &Space) -> Self {
        Self { owner: space.owner(), is_guest: space.is_shared_with(user) }
    }
}

/// Returns why a user with a valid credential may no longer enter a space.
pub(super) fn why_excluded(
    app: &App,
    user: Id<User>,
    space: Id<Space>,
    before: Option<Tie>,
) -> &'static str {
    match (before, app.replica.get(space).map(|space| Tie::of(user, &space))) {
        (_, None) => "the space was deleted",
        (Some(before), Some(now)) if before.owner != now.owner => {
            "the space was given to another user: ask its new owner to share it"
        }
        (Some(before), Some(now)) if before.is_guest && !now.is_guest => {
            "the space is no longer shared with you: ask its owner"
        }
        _ => {
            let shared = app.replica.get(space).filter(|space| space.is_shared_with(user));
            shared.and_then(|space| guests::obstacle(&app.replica, &space, user)).map_or(
                "you no longer have access to the space: ask its owner or an admin",
                guests::Obstacle::message,
            )
        }
    }
}

/// Returns why a credential is no longer valid.
pub(super) fn why_invalid(app: &App, credential: Credential) -> &'static str {
    match (app.replica.get(credential.user()), credential) {
        (None, _) => "your account was deleted: ask an admin",
        (Some(user), _) if !user.disabled.is_empty() => "your account was disabled: ask an admin",
        (_, Credential::Token { token, .. }) if app.replica.get(token).is_none() => {
            "your API token was deleted: sign in again"
        }
        (Some(user), Credential::Token { .. } | Credential::Key { .. })
            if provider::has_lapsed(&app.replica, &user, Timestamp::now()) =>
        {
            provider::LAPSED
        }
        (_, Credential::Token { .. }) => "your API token has expired or was revoked: sign in again",
        (_, Credential::Key { .. }) => {
            "your key was removed or has expired, or its API token has ended: add a key, or sign in again"
        }
        (_, Credential::Certificate { .. }) => {
            "your certificate is no longer accepted: ask an admin"
        }
        _ => "your session has ended: sign in again",
    }
}
