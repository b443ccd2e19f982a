//! Confined tokens, which can only use the spaces that they create.
//!
//! Such a caller has no permission at all. [`permissions`](super::permissions) names the few things that it may
//! do, and only the routes below accept it. So a new route refuses it, until it is listed here.

use axum::{extract::MatchedPath, http::request::Parts};
use knot_core::{
    model::{Space, Token},
    replica::Doc,
};

use crate::{
    auth::roles::{Permission, Permissions},
    problem::{Code, Problem},
};

/// The routes that accept a confined token, below `/api/v1`.
const ROUTES: &[(&str, &str)] = &[
    ("GET", "/events"),
    ("GET", "/me"),
    ("GET", "/me/confinement"),
    ("GET", "/servers"),
    ("GET", "/spaces"),
    ("POST", "/spaces"),
    ("GET", "/spaces/{space}"),
    ("DELETE", "/spaces/{space}"),
    ("GET", "/spaces/{space}/connect"),
    ("POST", "/spaces/{space}/copy"),
    ("GET", "/spaces/{space}/datagrams"),
    ("GET", "/spaces/{space}/exec"),
    ("POST", "/spaces/{space}/extend"),
    ("GET", "/spaces/{space}/files"),
    ("GET", "/spaces/{space}/generations"),
    ("GET", "/spaces/{space}/logs"),
    ("GET", "/spaces/{space}/ports"),
    ("POST", "/spaces/{space}/rebuild"),
    ("POST", "/spaces/{space}/restart"),
    ("POST", "/spaces/{space}/start"),
    ("POST", "/spaces/{space}/stop"),
    ("GET", "/spaces/{space}/terminals"),
    ("GET", "/spaces/{space}/terminals/{terminal}"),
    ("DELETE", "/spaces/{space}/terminals/{terminal}"),
    ("GET", "/spaces/{space}/usage"),
    ("GET", "/spaces/{space}/work"),
    ("GET", "/templates"),
    ("GET", "/templates/{template}"),
];

/// The token of a confined caller.
#[derive(Clone, Debug)]
#[non_exhaustive]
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
    let path = parts
        .extensions
        .get::<MatchedPath>()
        .and_then(|path| path.as_str().strip_prefix("/api/v1"));
    match path.is_some_and(|path| ROUTES.contains(&(parts.method.as_str(), path))) {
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
