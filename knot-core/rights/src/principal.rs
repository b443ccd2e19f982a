//! The party whose code runs in a space. Trust between spaces depends on it, never on a common owner alone.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Space, Token, User},
    replica::{Doc, Replica},
};
use uuid::Uuid;

use crate::{rights, roles::Permission};

/// The party that controls the programs in a space. It decides about networks, forwards, origins, names and caches.
/// The owner decides about rights and limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Principal {
    /// The owner.
    User(Id<User>),
    /// A confined token, even after it has ended: its files remain until the owner takes the space over.
    Token(Id<Token>),
    /// The space itself, while it is [apart](Space::is_apart).
    Space(Id<Space>),
}

impl Principal {
    /// Returns the principal of a space.
    pub fn of(space: &Doc<Space>) -> Self {
        match *space.confined_to {
            Some(token) => Self::Token(token),
            None if space.is_apart() => Self::Space(space.id()),
            None => Self::User(space.owner()),
        }
    }

    /// Returns the key of what all spaces of the principal share on an engine: a network, and built images.
    pub fn key(self) -> Uuid {
        match self {
            Self::User(user) => user.uuid(),
            Self::Token(token) => token.uuid(),
            Self::Space(space) => space.uuid(),
        }
    }
}

/// Returns whether the programs and pages of `from` may use the ports of `to`, although nobody has asked for that.
///
/// A user's own spaces reach all spaces of that user. Those of another principal reach only each other.
pub fn reaches(from: &Doc<Space>, to: &Doc<Space>) -> bool {
    match Principal::of(from) {
        Principal::User(user) => user == to.owner(),
        other @ (Principal::Token(_) | Principal::Space(_)) => {
            other == Principal::of(to) && from.owner() == to.owner()
        }
    }
}

/// Returns whether a forward or a copy may give a space a port or the files of `source`, without a share.
pub fn may_draw_on(space: &Space, source: &Space) -> bool {
    space.owner() == source.owner()
        && space.confined_to.is_none_or(|token| source.confined_to == Some(token))
}

/// Whether the token of a confined space still acts there.
#[derive(Clone, Debug)]
pub enum Standing {
    /// The token is valid.
    Valid(Doc<Token>),
    /// This server cannot tell: a document may be on its way, or no other clock confirms the expiry. The token
    /// grants nothing, but its commands continue.
    Doubtful,
    /// The token has ended, and so must its commands.
    Ended,
}

impl Standing {
    /// Returns the standing of a space's token; `None` if the space is not confined.
    pub fn of(replica: &Replica, space: &Space) -> Option<Self> {
        let id = (*space.confined_to)?;
        let missing = |is_deleted| Some(if is_deleted { Self::Ended } else { Self::Doubtful });
        let Some(token) = replica.get(id) else { return missing(replica.tombstone(id).is_some()) };
        let Some(user) = replica.get(token.user) else {
            return missing(replica.tombstone(token.user).is_some());
        };
        let has_ended = token.user != space.owner()
            || !user.disabled.is_empty()
            || user.basis() != token.basis
            || !rights(replica, &user).0.contains(Permission::OwnSpaces)
            || token.expires.is_some_and(|at| replica.has_passed(at, Duration::ZERO));
        Some(if has_ended {
            Self::Ended
        } else if token.expires.is_some_and(|at| at <= Timestamp::now()) {
            Self::Doubtful
        } else {
            Self::Valid(token)
        })
    }
}

/// Returns the token of a confined space while it is [valid](Standing::Valid).
pub fn token_of(replica: &Replica, space: &Space) -> Option<Doc<Token>> {
    match Standing::of(replica, space)? {
        Standing::Valid(token) => Some(token),
        Standing::Doubtful | Standing::Ended => None,
    }
}
