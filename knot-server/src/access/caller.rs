//! The caller: the user that a request or connection acts for.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::http::{HeaderMap, header};
use knot_core::{
    clock::Timestamp,
    id::{Author, Id},
    model::{DataKey, Group, SessionKey, Token, User},
    replica::{CausalityToken, Doc, Replica},
    schema::Entity as _,
};
use tokio::time::timeout;

use crate::{
    activity::notes::note_user,
    app::App,
    auth::{
        self, Credential, Rejection, cookies,
        roles::{Permission, Permissions, of_role, requires_second_factor},
    },
    problem::{Code, Problem},
};

/// The user that a request or connection acts for.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// The user's id.
    pub(crate) user: Id<User>,
    /// The user's name.
    pub(crate) name: String,
    /// What the user's roles and the credential allow.
    pub(crate) permissions: Permissions,
    /// What the user's roles would grant in addition if the credential had a second factor.
    pub(crate) withheld: Permissions,
    /// The user's groups.
    pub(crate) groups: Arc<BTreeSet<Id<Group>>>,
    /// What identified the user.
    pub(crate) credential: Credential,
    /// What the user has seen of the cluster's data, on any server.
    pub(crate) seen: CausalityToken,
    /// Whether browsers connect to this server over HTTPS.
    pub(crate) https: bool,
}

/// How long a request waits for data that its credential is based on.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

impl Caller {
    /// Returns the caller that a request's API token or session cookie belongs to. If this server
    /// lacks data about it, waits for a moment.
    ///
    /// # Errors
    /// There is no valid credential, or this server still cannot tell.
    pub(crate) async fn identify(app: &App, headers: &HeaderMap) -> Result<Self, Problem> {
        let authorization = headers.get(header::AUTHORIZATION);
        let cookie = cookies::cookie(headers, cookies::session_cookie_name(app.https));
        if authorization.is_none() && cookie.is_none() {
            return Err(Problem::new(
                Code::Unauthenticated,
                "not signed in: use the page /sign-in, `knot login` or POST /api/v1/sign-in",
            ));
        }
        let attempt = || {
            let credential = match (authorization, cookie) {
                (Some(value), _) => {
                    let token =
                        value.to_str().ok().and_then(auth::bearer).ok_or(Rejection::Invalid)?;
                    auth::read_token(&app.keys, &app.replica, token)?
                }
                (None, cookie) => auth::read_session(&app.keys, cookie.unwrap_or_default())?,
            };
            Self::with(app, credential)
        };
        if let Err(restored) = app.restored.check(None) {
            return attempt().map_err(|_| restored);
        }
        settled(app, attempt).await.map_err(|rejection| match rejection {
            Rejection::Behind => Problem {
                retry_after: Some(1),
                ..Problem::new(
                    Code::Behind,
                    "this server has not received your account's latest changes yet: try again in a \
                     moment, or use another server",
                )
            },
            Rejection::Invalid | Rejection::UnknownKey => {
                let kind = if authorization.is_some() { "API token" } else { "session" };
                Problem::new(
                    Code::Unauthenticated,
                    format!(
                        "this {kind} has expired, was revoked, or belongs to another cluster: sign in \
                         again"
                    ),
                )
            }
        })
    }

    /// Returns the caller that a credential belongs to.
    ///
    /// # Errors
    /// The credential is not valid, or this server cannot tell.
    pub(crate) fn with(app: &App, credential: Credential) -> Result<Self, Rejection> {
        let user = credential.check(&app.replica, Timestamp::now())?;
        app.restored.check(Some(user.id())).map_err(|_| Rejection::Behind)?;
        note_user(user.id(), &user.name, credential.kind());
        let rights = Rights::of(&app.replica, &user);
        let permissions = rights.permissions(credential.has_second_factor(&user));
        let scopes = credential.scopes(&app.replica, &user);
        let allowed = scopes.as_ref().map_or_else(Permissions::all, Permissions::of_scopes);
        Ok(Self {
            user: user.id(),
            name: user.name.clone(),
            permissions: permissions.limited_to(allowed),
            withheld: rights.with_second_factor.without(permissions),
            groups: Arc::new(rights.groups),
            credential,
            seen: CausalityToken::new(),
            https: app.https,
        })
    }

    /// Returns the user that a browser is signed in as.
    pub(crate) fn by_session(app: &App, headers: &HeaderMap) -> Option<Self> {
        let text = cookies::cookie(headers, cookies::session_cookie_name(app.https))?;
        Self::with(app, auth::read_session(&app.keys, text).ok()?).ok()
    }

    /// Returns whether the caller has a permission.
    pub(crate) fn may(&self, permission: Permission) -> bool {
        self.permissions.contains(permission)
    }

    /// Returns whether the request comes from a browser, with a session cookie.
    pub(crate) fn is_browser(&self) -> bool {
        matches!(self.credential, Credential::Session { .. })
    }

    /// Returns the author that the history shows for changes made by this request.
    pub(crate) fn author(&self) -> Author {
        Author::User(self.user.uuid())
    }

    /// Returns the caller with the current rights, or `None` if the credential is no longer valid.
    /// Long-lived connections check it repeatedly.
    pub(crate) fn now(&self, app: &App) -> Option<Self> {
        let now = Self::with(app, self.credential).ok()?;
        Some(Self { seen: self.seen.clone(), ..now })
    }
}

/// Repeats an attempt that failed because this server lacks data, whenever data arrives, for a
/// moment.
async fn settled<T>(app: &App, attempt: impl Fn() -> Result<T, Rejection>) -> Result<T, Rejection> {
    let first = attempt();
    if !matches!(first, Err(Rejection::Behind | Rejection::UnknownKey)) {
        return first;
    }
    let mut changes =
        app.replica.watch(&[User::KIND, Token::KIND, SessionKey::KIND, DataKey::KIND]);
    let known = async {
        loop {
            match attempt() {
                Err(Rejection::Behind | Rejection::UnknownKey) => drop(changes.next().await),
                done => return done,
            }
        }
    };
    timeout(CATCH_UP_TIMEOUT, known).await.unwrap_or(first)
}

/// Returns what a user may do according to the roles of the user and of the user's groups, and
/// these groups. Roles that require a second factor are included.
pub(crate) fn rights(replica: &Replica, user: &Doc<User>) -> (Permissions, BTreeSet<Id<Group>>) {
    let rights = Rights::of(replica, user);
    (rights.with_second_factor, rights.groups)
}

/// The permissions from the roles of a user and of the user's groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rights {
    /// Permissions from the roles that require no second factor.
    always: Permissions,
    /// Permissions from all roles.
    with_second_factor: Permissions,
    groups: BTreeSet<Id<Group>>,
}

impl Rights {
    pub(crate) fn of(replica: &Replica, user: &Doc<User>) -> Self {
        let account = Permissions::from_iter([Permission::Account]);
        let groups = BTreeSet::new();
        let mut rights = Self { always: account, with_second_factor: account, groups };
        rights.add(replica, &user.roles);
        for group in replica.list::<Group>() {
            if group.members.contains(&user.id()) {
                rights.groups.insert(group.id());
                rights.add(replica, &group.roles);
            }
        }
        rights
    }

    fn add(&mut self, replica: &Replica, roles: &BTreeSet<String>) {
        for role in roles {
            let granted = of_role(replica, role);
            self.with_second_factor = self.with_second_factor.and(granted);
            if !requires_second_factor(replica, role) {
                self.always = self.always.and(granted);
            }
        }
    }

    /// Returns what the user may do with a credential that has a second factor, or has none.
    pub(crate) fn permissions(&self, second_factor: bool) -> Permissions {
        if second_factor { self.with_second_factor } else { self.always }
    }

    /// Returns whether a second factor gives the user more permissions.
    pub(crate) fn need_second_factor(&self) -> bool {
        self.always != self.with_second_factor
    }
}
