//! Finds users, spaces, templates and servers by name or id, and returns their display names.

use std::collections::{BTreeMap, BTreeSet};

use knot_core::{
    clock::Timestamp,
    id::{Id, ServerId},
    model::{self, Server, Template, User, Volume},
    names::{LookupError, Names, Purpose},
    replica::{Doc, Query},
};
use knot_facts::{
    indexes::{Among, with_alt_name},
    tally::Tally,
};
use knot_server_monitoring::activity::notes::note_entry;
use uuid::Uuid;

use super::{
    caller::Caller,
    features::{Feature, check_feature},
    guests,
    isolation::check_isolation,
    permissions::{self, Action, OfferState, SpaceAction},
};
use crate::{
    app::App,
    auth::roles::Permission,
    names::{self, deletions::successors, lookup_problem, spaces, users},
    problem::{Code, Problem},
};

/// How many names a message offers.
const MAX_OFFERS: usize = 5;

/// Looks up spaces and their display names.
pub struct Lookup<'a> {
    app: &'a App,
}

impl<'a> Lookup<'a> {
    /// Creates a lookup for one request.
    pub fn new(app: &'a App) -> Self {
        Self { app }
    }

    /// Returns the spaces of a group that a caller may see, by their stored names. They are read when
    /// they are needed.
    pub fn visible(
        &self,
        caller: &Caller,
        among: Among,
    ) -> Box<dyn Iterator<Item = Doc<model::Space>> + Send> {
        let replica = &self.app.replica;
        let is_own = among == Among::Owner(caller.user) || among == Among::Running(caller.user);
        if caller.may(Permission::SeeSpaces) || (is_own && caller.may(Permission::OwnSpaces)) {
            return Box::new(among.by_name(replica).iter().map(|(_, space)| space));
        }
        let mut spaces = self.of_user(caller.user);
        spaces.retain(|space| among.contains(space) && permissions::may_see(caller, space));
        spaces.sort_by(|a, b| (&a.name, a.id()).cmp(&(&b.name, b.id())));
        Box::new(spaces.into_iter())
    }

    /// Returns the number of spaces in a group that a caller may see.
    pub fn count_visible(&self, caller: &Caller, among: Among) -> usize {
        match caller.may(Permission::SeeSpaces) {
            true => among.by_name(&self.app.replica).count(),
            false => self.visible(caller, among).count(),
        }
    }

    /// Returns the spaces that a user owns or that are shared with the user.
    pub fn of_user(&self, user: Id<User>) -> Vec<Doc<model::Space>> {
        let mut spaces = Among::SharedWith(user).list(&self.app.replica);
        spaces.retain(|space| space.owner() != user);
        spaces.extend(self.owned_by(user));
        spaces
    }

    /// Returns whether a space of this owner, other than `except`, has this name.
    pub fn is_taken(&self, owner: Id<User>, name: &str, except: Option<Id<model::Space>>) -> bool {
        spaces::is_taken(&self.app.replica, owner, name, except)
    }

    /// Returns the space that a name or id refers to. The caller's own spaces come first, then
    /// others that the caller may see. `USER+NAME` selects among the spaces of one owner, as in SSH.
    pub fn find(
        &self,
        caller: &Caller,
        key: &str,
        purpose: Purpose,
    ) -> Result<Doc<model::Space>, Problem> {
        let id = match Uuid::parse_str(key) {
            Ok(id) => id,
            Err(_) => {
                let replica = &self.app.replica;
                let typed = spaces::TypedName::read(replica, key);
                let name = typed.name;
                // The other spaces of its owner do not exist for a confined token, not even in an error.
                let own = (name == key && !caller.is_confined())
                    .then(|| spaces::find(replica, caller.user, name, purpose));
                let found = match own {
                    None | Some(Err(LookupError::NotFound(_))) => {
                        spaces::find_among(replica, name, purpose, |space| {
                            typed.allows(space.owner()) && permissions::may_see(caller, space)
                        })
                    }
                    Some(found) => found,
                };
                let id = found.map_err(|error| match error {
                    LookupError::NotFound(_) => self.not_found(caller, key),
                    error => self.ambiguous(caller, &error),
                })?;
                if purpose == Purpose::Writing {
                    spaces::rule_out_nameless(replica, name, id)?;
                }
                id
            }
        };
        let space =
            self.space(Id::from_uuid(id)).filter(|space| permissions::may_see(caller, space));
        space.ok_or_else(|| self.not_found(caller, key))
    }

    /// Returns the problem for a name of several spaces. If their owners tell them apart, it offers `USER+NAME`.
    fn ambiguous(&self, caller: &Caller, error: &LookupError) -> Problem {
        let LookupError::Ambiguous { name, ids } = error else {
            return lookup_problem("space", error);
        };
        let visible = |id: &Uuid| {
            self.space(Id::from_uuid(*id)).filter(|space| permissions::may_see(caller, space))
        };
        let with_owner =
            |space: Doc<model::Space>| format!("`{}+{name}`", user_name(self.app, space.owner()));
        let offers = BTreeSet::from_iter(ids.iter().filter_map(visible).map(with_owner));
        if offers.len() < ids.len() {
            return lookup_problem("space", error);
        }
        let offers = Vec::from_iter(offers.into_iter().take(MAX_OFFERS)).join(" or ");
        let detail = format!(
            "`{name}` is ambiguous: {} users have a space of this name; add the owner, as in {offers}",
            ids.len()
        );
        Problem::new(Code::AmbiguousName, detail)
    }

    /// Returns what a caller types to mean a space. That is only its id if the caller may not see it.
    pub fn name_for(&self, caller: &Caller, space: &Doc<model::Space>) -> String {
        let name = self.space_name(space);
        let owner = self.app.replica.get(space.owner());
        let with_owner = owner.map(|owner| format!("{}+{name}", owner.name));
        let means_it = |key: &String| {
            self.find(caller, key, Purpose::Reading).is_ok_and(|found| found.id() == space.id())
        };
        std::iter::once(name)
            .chain(with_owner)
            .find(means_it)
            .unwrap_or_else(|| space.id().to_string())
    }

    /// Returns the problem for a space that does not exist or that the caller may not see. It tells
    /// users whose acceptance of the space lost against another one.
    pub fn not_found(&self, caller: &Caller, key: &str) -> Problem {
        if let Some(advice) = permissions::scope_to_see(caller) {
            return Problem::new(Code::NotFound, format!("you may not see any space: {advice}"));
        }
        let offered = Among::OfferedTo(caller.user).list(&self.app.replica);
        let mut spaces = offered.iter().filter(|space| match key.parse() {
            Ok(id) => space.id() == id,
            Err(_) => space.name == key,
        });
        let lost = Some(OfferState::Lost);
        if !spaces.any(|space| permissions::offer_state(space, caller.user) == lost) {
            return Problem::not_found("space", key);
        }
        let detail = format!(
            "{key} is not yours: it was offered to you, but another user has accepted it too, and only \
             one can own it; ask its previous owner"
        );
        Problem::new(Code::NotFound, detail)
    }

    /// Finds a space like [`Lookup::find`], but also by its alternative names. With `owner`,
    /// searches only that user's spaces.
    pub fn find_for_login(
        &self,
        caller: &Caller,
        owner: Option<&str>,
        key: &str,
    ) -> Result<Doc<model::Space>, Problem> {
        let missing = || Problem::not_found("space", key);
        let owner = match owner {
            Some(name) => Some(users::find(&self.app.replica, name).ok_or_else(missing)?.id()),
            None => None,
        };
        let accessible = |id: &Uuid| {
            let space = self.space(Id::from_uuid(*id));
            space.filter(|space| permissions::may_see(caller, space))
        };
        let found = match owner {
            Some(owner) if Uuid::parse_str(key).is_err() => {
                let found = spaces::find(&self.app.replica, owner, key, Purpose::Using);
                let found = found.map_err(|error| lookup_problem("space", &error));
                found.and_then(|id| accessible(&id).ok_or_else(missing))
            }
            _ => self.find(caller, key, Purpose::Using),
        };
        let Err(Problem { code: Code::NotFound, .. }) = &found else {
            return found.and_then(|space| match owner {
                Some(owner) if space.owner() != owner => Err(missing()),
                _ => Ok(space),
            });
        };
        let mut named = with_alt_name(&self.app.replica, owner.unwrap_or(caller.user), key);
        // The caller's own spaces take precedence, as in lookups by name.
        if named.is_empty() && owner.is_none() {
            named = Among::SharedWith(caller.user).list(&self.app.replica);
        }
        named.retain(|space| {
            space.alt_names.contains_key(key) && permissions::may_see(caller, space)
        });
        match (named.pop(), named.is_empty()) {
            (Some(space), true) => Ok(space),
            (Some(_), false) => Err(Problem::new(
                Code::AmbiguousName,
                format!(
                    "several spaces have the alternative name {key}: use the space's own name or \
                     its id"
                ),
            )),
            (None, _) => found,
        }
    }

    /// Returns the spaces of this owner, without checking permissions.
    pub fn owned_by(&self, owner: Id<User>) -> Vec<Doc<model::Space>> {
        Among::Owner(owner).list(&self.app.replica)
    }

    /// Returns the space of this owner that a name refers to, without checking permissions.
    pub fn of_owner(
        &self,
        owner: Id<User>,
        name: &str,
        purpose: Purpose,
    ) -> Option<Doc<model::Space>> {
        let id = spaces::find(&self.app.replica, owner, name, purpose).ok()?;
        self.space(Id::from_uuid(id))
    }

    /// Returns the space of this owner with an alternative name, and the port that the name opens.
    /// Returns `None` if two spaces have the name, after concurrent edits in two partitions.
    pub fn by_alt_name(&self, owner: Id<User>, name: &str) -> Option<(Doc<model::Space>, u16)> {
        let mut found =
            with_alt_name(&self.app.replica, owner, name).into_iter().filter_map(|space| {
                let port =
                    u16::try_from(*space.alt_names.get(name)?).ok().filter(|port| *port > 0)?;
                Some((space, port))
            });
        let first = found.next()?;
        found.next().is_none().then_some(first)
    }

    /// Finds a space like [`Lookup::find`], and checks that the caller may perform an action on it.
    pub fn find_for(
        &self,
        caller: &Caller,
        key: &str,
        action: SpaceAction,
    ) -> Result<Doc<model::Space>, Problem> {
        let space = self.find(caller, key, Purpose::Writing)?;
        if !permissions::may(caller, &space, action) {
            permissions::check_space(caller, &space, &self.space_name(&space), action)?;
        }
        Ok(space)
    }

    /// Returns an error if a caller may not enter a space.
    pub fn check_entry(&self, caller: &Caller, space: &Doc<model::Space>) -> Result<(), Problem> {
        let name = self.space_name(space);
        permissions::check_space(caller, space, &name, SpaceAction::Enter)?;
        if let Some(obstacle) = guests::obstacle(caller, space) {
            return Err(guests::refusal(obstacle, &self.name_for(caller, space)));
        }
        check_isolation(self.app, caller, space.template, space.placement.server)?;
        if space.owner() != caller.user {
            note_entry(space.id(), &name);
        }
        Ok(())
    }

    /// Finds a space like [`Lookup::find`], and checks that the caller may enter it.
    pub fn find_to_enter(&self, caller: &Caller, key: &str) -> Result<Doc<model::Space>, Problem> {
        let space = self.find(caller, key, Purpose::Using)?;
        self.check_entry(caller, &space)?;
        Ok(space)
    }

    /// Returns the memory that the spaces of a home reserve, in bytes. Stopped spaces count, because
    /// they start on the same server.
    pub fn reserved(&self, home: ServerId) -> u64 {
        let replica = &self.app.replica;
        let placed = Tally::read(replica, |tally| Vec::from_iter(tally.templates_on(home)));
        let reserved = placed.into_iter().map(|(template, count)| {
            knot_facts::placement::reservation(replica.get(template).as_deref())
                .saturating_mul(count as u64)
        });
        reserved.fold(0, u64::saturating_add)
    }

    /// Returns the display name of a space.
    pub fn space_name(&self, space: &Doc<model::Space>) -> String {
        spaces::display_name(&self.app.replica, space)
    }

    /// Returns a live space by its id.
    pub fn space(&self, id: Id<model::Space>) -> Option<Doc<model::Space>> {
        self.app.replica.get(id)
    }
}

/// Returns the user that a name or id refers to, for requests that change something.
pub fn find_user(app: &App, key: &str) -> Result<Doc<User>, Problem> {
    let id = match Uuid::parse_str(key) {
        Ok(id) => id,
        Err(_) => {
            let find = |name: &str| users::find_id(&app.replica, name, Purpose::Writing);
            let found =
                find(key).or_else(|error| match users::stored_spelling(&app.replica, key) {
                    Some(stored) => find(&stored),
                    None => Err(error),
                });
            found.map_err(|error| lookup_problem("user", &error))?
        }
    };
    app.replica.get(Id::from_uuid(id)).ok_or_else(|| Problem::not_found("user", key))
}

/// Returns the id of a user like [`find_user`], but accepts any id. A deleted user can only be identified
/// that way. The former id of an undeleted user stands for the present one.
pub fn find_user_id(app: &App, key: &str) -> Result<Id<User>, Problem> {
    let Ok(id) = Uuid::parse_str(key) else { return Ok(find_user(app, key)?.id()) };
    let later = BTreeMap::from_iter(successors::<User>(&app.replica));
    let ids = std::iter::successors(Some(id), |id| later.get(id).copied());
    Ok(Id::from_uuid(ids.take(later.len() + 1).last().unwrap_or(id)))
}

/// Finds a space like [`Lookup::find_to_enter`], and checks that its template allows a feature.
pub async fn find_with_feature(
    app: &App,
    caller: &Caller,
    key: &str,
    feature: Feature,
) -> Result<Doc<model::Space>, Problem> {
    let space = Lookup::new(app).find_to_enter(caller, key)?;
    let allowed = check_feature(&app.replica, &space, feature).await;
    allowed.map_err(|off| Problem::new(Code::Forbidden, off.to_string()))?;
    Ok(space)
}

/// Returns the caller's own user, if the caller may change the account.
///
/// The caller's credential is valid for the returned state of the user. So a credential that is
/// created for the basis of this state does not outlast a reset that ends the caller's own.
pub fn own_account(app: &App, caller: &Caller) -> Result<Doc<User>, Problem> {
    permissions::check(caller, Action::Account)?;
    caller.credential.check_with(caller.claims, &app.replica, Timestamp::now()).map_err(|_| {
        let detail = "your access ended while this request was waiting: sign in again";
        Problem::new(Code::Unauthenticated, detail)
    })
}

/// Returns a user's name, or the id if this server does not know the user.
pub fn user_name(app: &App, user: Id<User>) -> String {
    let known = app.replica.get(user).or_else(|| app.replica.deleted(user));
    known.map_or_else(|| user.to_string(), |user| user.name.clone())
}

/// Returns the owner of a volume: that of its space, if it belongs to one.
pub fn volume_owner(app: &App, volume: &Volume) -> Id<User> {
    app.replica.get(volume.space).map_or(volume.owner, |space| space.owner())
}

/// Returns all templates, with their display names.
pub fn template_names(app: &App) -> (Vec<Doc<Template>>, Names<()>) {
    let templates = app.replica.list::<Template>();
    let names = names::of(&app.replica, &templates, |template| ((), &template.name));
    (templates, names)
}

/// Returns the display name of a template.
pub fn template_name(app: &App, template: &Doc<Template>) -> String {
    if templates_named(app, &template.name)
        .first()
        .is_none_or(|oldest| oldest.id() == template.id())
    {
        return template.name.clone();
    }
    template_names(app).1.of(template.id().uuid()).unwrap_or(&template.name).to_owned()
}

fn templates_named(app: &App, name: &str) -> Query<Template, String> {
    app.replica
        .shared_index(|template: &Doc<Template>| [template.name.clone()])
        .key(name.to_owned())
}

/// Returns the template that a name or id refers to.
fn find_template(app: &App, key: &str, purpose: Purpose) -> Result<Doc<Template>, Problem> {
    let id = match Uuid::parse_str(key) {
        Ok(id) => id,
        Err(_) => {
            let live = |name: &str| templates_named(app, name).take(usize::MAX).docs;
            let found = names::around(&app.replica, key, purpose, live, |_| Some(())).find(
                &(),
                key,
                purpose,
            );
            found.map_err(|error| lookup_problem("template", &error))?
        }
    };
    app.replica.get(Id::from_uuid(id)).ok_or_else(|| Problem::not_found("template", key))
}

/// Returns the template that a name or id refers to, if the caller may use it.
pub fn find_template_of(
    app: &App,
    caller: &Caller,
    key: &str,
    purpose: Purpose,
) -> Result<Doc<Template>, Problem> {
    let found = find_template(app, key, purpose)?;
    match permissions::may_use(caller, &found) {
        true => Ok(found),
        false => Err(Problem::not_found("template", key)),
    }
}

/// Returns whether the document of a server is an invitation that no server has used.
pub fn is_invitation(server: &Server) -> bool {
    server.key.is_none() && server.invitation.is_some()
}

/// Returns the display names of servers. An invitation takes no name from them.
pub fn server_names(app: &App) -> Names<()> {
    let mut servers = app.replica.list::<Server>();
    servers.retain(|server| !is_invitation(server));
    names::of(&app.replica, &servers, |server| ((), &server.name))
}

/// Returns the server that a name or id refers to, for requests that change something.
pub fn find_server(app: &App, key: &str) -> Result<Doc<Server>, Problem> {
    let id = match Uuid::parse_str(key) {
        Ok(id) => id,
        Err(_) => {
            let found = server_names(app).find(&(), key, Purpose::Writing);
            found.map_err(|error| lookup_problem("server", &error))?
        }
    };
    app.replica.get(Id::from_uuid(id)).ok_or_else(|| Problem::not_found("server", key))
}

/// Returns the document of the caller's account.
pub fn caller_document(app: &App, caller: &Caller) -> Result<Doc<User>, Problem> {
    let gone = || Problem::new(Code::Unauthenticated, "your account was deleted: ask an admin");
    app.replica.get(caller.user).ok_or_else(gone)
}
