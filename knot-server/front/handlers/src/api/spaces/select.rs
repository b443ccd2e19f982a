//! Selects the spaces of a page of the list. For the usual orders and filters, an index leads to
//! them, so the other spaces are not read.

use std::{cmp::Ordering, iter};

use knot_api::Spaces;
use knot_core::{
    id::{Id, ServerId},
    model::{ObservedState, Server, Space},
    names::Purpose,
    replica::Doc,
};
use knot_facts::{
    indexes::{Among, Sorted},
    tally::Tally,
};
use knot_server_http::http::list::{ListQuery, Page, Start};
use knot_server_state::{
    access::{Caller, lookup::template_names, may_see},
    app::App,
    auth::roles::Permission,
    names::{self, users},
    problem::Problem,
};
use knot_server_views::spaces::SpaceViews;

/// Spaces are few if they are at most this fraction of their group.
const FEW_DIVISOR: usize = 16;

type Rows = Box<dyn Iterator<Item = Doc<Space>>>;

pub(super) fn select(
    app: &App,
    caller: &Caller,
    views: &SpaceViews<'_>,
    query: &ListQuery,
) -> Result<Page<Doc<Space>>, Problem> {
    let replica = &app.replica;
    let (among, mut others) = match caller.may(Permission::SeeSpaces) {
        true => (narrowest(app, query), Vec::new()),
        false => (Among::Owner(caller.user), Among::SharedWith(caller.user).list(replica)),
    };
    others.retain(|space| !among.contains(space));
    let start = query.start::<Spaces>();
    let mut out_of_place = Vec::new();
    let ordered: Rows = if caller.is_confined() {
        others.extend(among.list(replica));
        Box::new(iter::empty())
    } else if let Some(name) = query.condition("name") {
        let stored = [name].into_iter().chain(names::stem(name));
        others.extend(stored.flat_map(|name| among.named(replica, name).take(usize::MAX)));
        Box::new(iter::empty())
    } else if let Some(id) = query.condition("id") {
        let space = id.parse().ok().and_then(|id: Id<Space>| replica.get(id));
        others.extend(space.filter(|space| among.contains(space)));
        Box::new(iter::empty())
    } else if let Some(few) = few_in_state(app, query, among) {
        others.extend(few);
        Box::new(iter::empty())
    } else if start.field == "created" {
        rows(among, among.by_creation(replica), &start)
    } else if start.field == "name" {
        // Their display names may have suffixes, which the index does not know.
        let duplicates = Tally::read(replica, |tally| Vec::from_iter(tally.duplicates().cloned()));
        for (owner, name) in duplicates {
            let same = Among::Owner(owner).named(replica, &name).take(usize::MAX).into_iter();
            let same = Vec::from_iter(same.filter(|space| among.contains(space)));
            out_of_place.extend(same.iter().map(Doc::id));
            others.extend(same);
        }
        rows(among, among.by_name(replica), &start)
    } else {
        others.extend(among.list(replica));
        Box::new(iter::empty())
    };
    others.retain(|space| may_see(caller, space));
    // All of these have the same owner, or the caller may see all spaces.
    let ordered = ordered.take_while(|space| may_see(caller, space));
    let ordered = ordered.filter(|space| !out_of_place.contains(&space.id()));
    query.select_from::<Spaces, _>(ordered, others, |space, name| views.field(space, name))
}

/// Returns the spaces of a group that may be in the state that the filter names. Returns `None` if the state
/// is common: reading the group in order then fills a page sooner.
fn few_in_state(app: &App, query: &ListQuery, among: Among) -> Option<Vec<Doc<Space>>> {
    let state = serde_json::from_value(query.condition("observed")?.into()).ok();
    // No record has the state `unreachable`.
    let state = state.filter(|state| *state != ObservedState::Unknown)?;
    let max = among.by_name(&app.replica).count() / FEW_DIVISOR;
    let ids = Tally::read(&app.replica, |all| Vec::from_iter(all.maybe_in(state).take(max + 1)));
    let spaces = ids.iter().filter_map(|id| app.replica.get(*id));
    (ids.len() <= max).then(|| spaces.filter(|space| among.contains(space)).collect())
}

/// Returns the spaces of an index in the order of the request, from its cursor on.
fn rows<T>(among: Among, spaces: Sorted<T>, start: &Start<'_>) -> Rows
where
    T: Ord + Clone + ToString + Send + Sync + 'static,
{
    let mut spaces = if start.descending { spaces.rev() } else { spaces };
    if let Some(from) = start.from.clone() {
        let passed = if start.descending { Ordering::Greater } else { Ordering::Less };
        spaces = spaces.matching(move |(group, key)| {
            let place = || Some(key.to_string().cmp(&from)).filter(|place| *place == passed);
            group.cmp(&among.id()).then_with(|| place().unwrap_or(Ordering::Equal))
        });
    }
    Box::new(spaces.iter().map(|(_, space)| space))
}

/// Returns a group that contains all spaces that meet the filter of a request.
fn narrowest(app: &App, query: &ListQuery) -> Among {
    fn only<T>(mut all: Vec<T>) -> Option<T> {
        all.pop().filter(|_| all.is_empty())
    }
    let replica = &app.replica;
    let owner = || {
        let by_name = || Some(only(users::stored_as(replica, query.condition("owner")?))?.id());
        query.condition("owner_id").and_then(|id| id.parse().ok()).or_else(by_name)
    };
    let template = || {
        let by_name = || {
            let name = query.condition("template")?;
            template_names(app).1.find(&(), name, Purpose::Reading).ok().map(Id::from_uuid)
        };
        query.condition("template_id").and_then(|id| id.parse().ok()).or_else(by_name)
    };
    let home = || {
        let by_name = || {
            let (name, mut servers) = (query.condition("home")?, replica.list::<Server>());
            servers.retain(|server| server.name == name);
            Some(only(servers)?.id().uuid())
        };
        query.condition("home_id").and_then(|id| id.parse().ok()).or_else(by_name).map(ServerId)
    };
    let found = owner().map(Among::Owner).or_else(|| template().map(Among::Template));
    found.or_else(|| home().map(Among::Home)).unwrap_or(Among::All)
}
