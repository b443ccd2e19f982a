//! The facts about a route.

use std::fmt;

use serde::Serialize;
use utoipa::PartialSchema;

/// The beginning of every path of the API.
pub const PREFIX: &str = "/api/v1";

/// An HTTP method that routes use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Reads.
    Get,
    /// Creates, or acts.
    Post,
    /// Creates or replaces.
    Put,
    /// Changes some fields.
    Patch,
    /// Removes.
    Delete,
}

impl Method {
    /// Returns the name, as requests spell it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }
}

/// A request as the activity log shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action {
    /// A name such as `start-space`. Logs store it and programs use it, so never change it.
    pub name: &'static str,
    /// The predicate of an entry's sentence, in the infinitive.
    ///
    /// `{kind}` stands for the first object of that kind, and `{owner}` for the user whose space or
    /// credential it is, unless that is the user who sent the request. `{keys}` lists all objects of
    /// the kind `key`. Text in square brackets is left out if the entry lacks the object in it.
    pub phrase: &'static str,
    /// When the log records it.
    pub kind: ActionKind,
}

/// When the activity log records an action that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActionKind {
    /// If its method allows changes, or it enters another user's space.
    Ordinary,
    /// Like a read: it changes nothing, although its method allows it.
    Read,
    /// Always, although its user has no credential yet.
    SignIn,
}

/// The kind of database access that a request needs. It decides whether a server with a full disk accepts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It stores nothing. The default for `GET`.
    Nothing,
    /// It begins or ends a session, which works even if nothing can be stored.
    Session,
    /// It makes room or ends access, so it is worth a part of the reserve. The default for `DELETE`.
    Removal,
    /// It needs room. The default for other methods.
    Change,
}

/// A response that consists of a list.
pub trait List: Serialize {
    /// The type of its items.
    type Item: PartialSchema;
    /// The field that contains the items.
    const NAME: &'static str;
    /// The fields that determine the order of the items. Together, they are unique.
    const ORDER: &'static [&'static str];
}

/// A method and a path, with the facts about their requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The method.
    pub method: Method,
    /// The complete path, such as `/api/v1/users/{user}`.
    pub path: &'static str,
    /// The route's group in the OpenAPI description; empty outside the API.
    pub tag: &'static str,
    /// The action in the activity log. Every route that changes something or enters a space has one.
    pub action: Option<Action>,
    /// Whether confined tokens may call the route.
    pub accepts_confined: bool,
    /// Whether the response is a [`List`].
    pub is_list: bool,
    /// `None` if the method decides.
    pub(super) need: Option<Need>,
    /// The path parameters with a description of their own.
    pub(super) described: &'static [(&'static str, &'static str)],
}

/// The facts that an entry of the table can state.
impl Route {
    pub(super) const fn new(method: Method, path: &'static str) -> Self {
        Self {
            method,
            path,
            tag: "",
            action: None,
            accepts_confined: false,
            is_list: false,
            need: None,
            described: &[],
        }
    }

    pub(super) const fn tagged(self, tag: &'static str) -> Self {
        Self { tag, ..self }
    }

    /// Names the route's [`Action`].
    pub(super) const fn action(self, name: &'static str, phrase: &'static str) -> Self {
        Self { action: Some(Action { name, phrase, kind: ActionKind::Ordinary }), ..self }
    }

    /// Names an action that changes nothing, although its method allows it.
    pub(super) const fn reads(self, name: &'static str, phrase: &'static str) -> Self {
        Self { action: Some(Action { name, phrase, kind: ActionKind::Read }), ..self }
    }

    /// Names an action of users who have no credential yet.
    pub(super) const fn signs_in(self, name: &'static str, phrase: &'static str) -> Self {
        Self { action: Some(Action { name, phrase, kind: ActionKind::SignIn }), ..self }
    }

    /// Gives the route the action of another one.
    pub(super) const fn logged_as(self, other: &Self) -> Self {
        Self { action: other.action, ..self }
    }

    /// Lets confined tokens call the route. Its rule must restrict them to their own spaces.
    pub(super) const fn for_confined(self) -> Self {
        Self { accepts_confined: true, ..self }
    }

    /// States a [`Need`] that differs from the default for the method.
    pub(super) const fn needs(self, need: Need) -> Self {
        Self { need: Some(need), ..self }
    }

    /// Replaces the usual descriptions of path parameters, by name.
    pub(super) const fn describe(self, described: &'static [(&'static str, &'static str)]) -> Self {
        Self { described, ..self }
    }

    pub(super) const fn list<L: List>(self) -> Self {
        assert!(!L::ORDER.is_empty(), "a list needs an order");
        Self { is_list: true, ..self }
    }
}

impl Route {
    /// Returns the name and description of each parameter in the path.
    pub fn parameters(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.segments().filter_map(parameter).map(|name| {
            let own = self.described.iter().find(|(of, _)| *of == name);
            (name, own.map_or_else(|| usual_description(name), |(_, text)| (*text).to_owned()))
        })
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = &'static str> {
        self.path.split('/').skip(1)
    }

    /// Returns whether a request, whose path contains values, fits this route.
    pub(super) fn matches(&self, method: &str, path: &str) -> bool {
        // From the end, where paths differ.
        let mut given = path.rsplit('/');
        let fits =
            |own: &str| given.next().is_some_and(|given| given == own || parameter(own).is_some());
        self.method.as_str() == method && self.path.rsplit('/').all(fits) && given.next().is_none()
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method.as_str(), self.path)
    }
}

/// Returns the name in a segment such as `{user}`.
pub(super) fn parameter(segment: &str) -> Option<&str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}

fn usual_description(parameter: &str) -> String {
    match parameter {
        "backup" => "The backup's id, its first digits, or `latest`.".to_owned(),
        "fingerprint" => "The key's fingerprint, or its label.".to_owned(),
        "node" => "The node's name or id in Nomad.".to_owned(),
        "port" => "The port's number, or its name in the template.".to_owned(),
        "service" => "The service's name.".to_owned(),
        "terminal" => "The terminal's id.".to_owned(),
        "volume" => "The volume's id or name.".to_owned(),
        "channel" | "group" | "provider" | "role" | "variable" => {
            format!("The {parameter}'s name.")
        }
        _ => format!("The {parameter}'s name or id."),
    }
}
