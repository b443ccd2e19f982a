//! The table of all users. Its rows are current in what the page searches, filters and sorts by.

use knot_core::{
    clock::Timestamp,
    id::{DocId, Id, Kind},
    model::{DefaultLimits, Group, Provider, Role, Space, Template, User},
    replica::Changed,
    schema::Entity as _,
};
use knot_facts::stale::{AT_ONCE, Stale};
use knot_server_state::{
    app::App,
    table::{Followed, Listed, Row, Table},
};

use super::{UserRow, user_row};

impl Listed for UserRow {
    const FILTERS: &[&str] = &["role", "group", "status", "second-factor"];

    fn texts(&self) -> Vec<&str> {
        vec![&self.name, &self.contact]
    }

    fn values(&self, filter: &str) -> Vec<&str> {
        match filter {
            "role" => self.roles.iter().map(String::as_str).collect(),
            "group" => self.groups.iter().map(String::as_str).collect(),
            "status" => vec![self.status().map_or("Active", |status| status.label)],
            _ => vec![self.protection.status().label],
        }
    }
}

impl Row for UserRow {
    fn order(&self) -> Vec<&str> {
        vec![&self.name, &self.id]
    }
}

impl Followed for UserRow {
    const KINDS: &[Kind] = &[
        DefaultLimits::KIND,
        Group::KIND,
        Provider::KIND,
        Role::KIND,
        Space::KIND,
        Template::KIND,
        User::KIND,
    ];

    fn documents(app: &App) -> Vec<DocId> {
        app.replica.list::<User>().iter().map(|user| user.id().into()).collect()
    }

    fn build(app: &App, doc: DocId) -> (Vec<Self>, Option<Timestamp>) {
        let Some(user) = app.replica.get(Id::from_uuid(doc.uuid)) else {
            return Default::default();
        };
        let (now, row) = (Timestamp::now(), user_row(app, &user));
        let expiries = user.valid_passkeys().filter_map(|(_, key)| key.restriction.expires);
        // An excess can end with a change of a space that no longer names this user.
        let excess = (!row.excess().is_empty()).then_some(AT_ONCE);
        (vec![row], expiries.filter(|expiry| *expiry > now).chain(excess).min())
    }

    fn affected(app: &App, _: &Table<Self>, changed: Changed) -> Stale {
        let subject = changed.subject();
        match (subject.kind, changed) {
            (Space::KIND, _) => {
                let space = app.replica.get::<Space>(Id::from_uuid(subject.uuid));
                Stale::of(space.map(|space| space.owner()))
            }
            (_, Changed::Record(_)) => Stale::NONE,
            (User::KIND, _) => Stale::of([subject]),
            _ => Stale::All,
        }
    }
}
