//! The table of all volumes, including archived ones.

use knot_core::{
    clock::Timestamp,
    id::{DocId, Id, Kind},
    model::{Server, Space, Template, User, Volume},
    replica::{Changed, Doc},
    schema::Entity as _,
};
use knot_spaces::{
    indexes::{Among, volumes_naming, volumes_of},
    stale::{AT_ONCE, Stale},
};

use super::show::show_all;
use crate::{
    access::Lookup,
    app::App,
    http::list::text_key,
    table::{Row, Table},
};

impl Row for knot_api::Volume {
    const KINDS: &[Kind] = &[Server::KIND, Space::KIND, Template::KIND, User::KIND, Volume::KIND];
    const HIDDEN_FILTERS: &[&str] = &["name", "space", "state"];

    fn documents(app: &App) -> Vec<DocId> {
        app.replica.list::<Volume>().iter().map(|volume| volume.id().into()).collect()
    }

    fn build(app: &App, doc: DocId) -> (Vec<Self>, Option<Timestamp>) {
        let replica = &app.replica;
        let Some(volume) = replica.get::<Volume>(Id::from_uuid(doc.uuid)) else {
            return Default::default();
        };
        let (space, purge) = (replica.get(volume.space), replica.purge_time(volume.space));
        let rows = show_all(app, &Lookup::new(app), &replica.list(), &[volume]);
        // The suffix of a name ends with a change of another space, which then has another name.
        let has_suffix =
            space.zip(rows.first()).is_some_and(|(space, row)| row.space != space.name);
        (rows, has_suffix.then_some(AT_ONCE).or(purge))
    }

    fn affected(app: &App, _: &Table<Self>, changed: Changed) -> Stale {
        let (replica, subject) = (&app.replica, changed.subject());
        let (volumes, spaces) = match (subject.kind, changed) {
            (Volume::KIND, _) => return Stale::of([subject]),
            (Space::KIND, _) => {
                let id = Id::from_uuid(subject.uuid);
                let namesakes = |space: Doc<Space>| {
                    Among::Owner(space.owner()).named(replica, &space.name).take(usize::MAX).docs
                };
                (volumes_of(replica, id), replica.get(id).map(namesakes).unwrap_or_default())
            }
            (_, Changed::Record(_)) => return Stale::NONE,
            (User::KIND, _) => {
                let user = Id::from_uuid(subject.uuid);
                (volumes_naming(replica, user), Among::Owner(user).list(replica))
            }
            _ => return Stale::All,
        };
        let of_spaces = spaces.iter().flat_map(|space| volumes_of(replica, space.id()));
        Stale::of(of_spaces.chain(volumes).map(|volume| volume.id()))
    }

    fn order(&self) -> Vec<&str> {
        [&self.space, &self.name, &self.id, &self.engine_id].map(|text| text_key(text)).into()
    }
}
