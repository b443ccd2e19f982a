//! Confined tokens, which can only use the spaces that they create.
//!
//! Such a caller has no permission at all. [`permissions`](super::permissions) names the few things that it may
//! do, and a route refuses it unless its entry in [`routes`] says `for_confined()`.

use axum::{extract::MatchedPath, http::request::Parts};
use knot_api::routes;
use knot_core::{
    model::{Space, Token},
    replica::Doc,
};

use crate::{
    auth::roles::{Permission, Permissions},
    problem::{Code, Problem},
};

/// The token of a confined caller.
#[derive(Clone, Debug)]
pub struct Confinement {
    /// Its document, with its limits.
    pub token: Doc<Token>,
    /// The permissions of its user. The token may never do more.
    pub(super) of_user: Permissions,
}

impl Confinement {
    /// Returns whether the token's user may have spaces.
    pub(super) fn may_have_spaces(&self) -> bool {
        self.of_user.contains(Permission::OwnSpaces)
    }

    /// Returns whether a space is one of the token's.
    pub fn has(&self, space: &Space) -> bool {
        space.confined_to == Some(self.token.id())
            && space.owner() == self.token.user
            && self.may_have_spaces()
    }
}

/// Returns an error unless the route of a request accepts confined tokens.
pub(super) fn check_route(parts: &Parts) -> Result<(), Problem> {
    let path = parts.extensions.get::<MatchedPath>();
    let route = path.and_then(|path| routes::find(parts.method.as_str(), path.as_str()));
    match route.is_some_and(|route| route.accepts_confined) {
        true => Ok(()),
        false => Err(refusal("do this")),
    }
}

/// Returns the problem for something that no confined token may do. `what` completes "may not …".
pub fn refusal(what: &str) -> Problem {
    let detail = format!(
        "a confined token may not {what}: it can only create spaces and use them; ask its owner"
    );
    Problem::new(Code::Forbidden, detail)
}
