//! Finds archived volumes by their names on the engines, which only the records of servers contain.

use knot_core::{
    clock::Timestamp,
    id::{DocId, Id, Kind},
    model::{Server, Volume},
    replica::Changed,
    schema::Entity as _,
};
use knot_facts::stale::Stale;
use knot_server_state::{
    access::Lookup,
    app::App,
    table::{Followed, Listed, Row, Table},
};

use super::records;

/// Returns the volume that has an archived one with this name on its engine.
pub(super) fn volume_of(app: &App, engine_id: &str) -> Option<Id<Volume>> {
    Table::<Archived>::read(app, |table| {
        let next = table.rows_from(&[engine_id.to_owned()], |_| None).next()?;
        next.volume.parse().ok().filter(|_| next.engine_id == engine_id)
    })
}

/// Like [`volume_of`], if `key` is the `SPACE:NAME` of that volume, and its space is deleted.
pub(super) fn of_deleted_space(app: &App, key: &str, engine_id: &str) -> Option<Id<Volume>> {
    let (space_key, name) = key.split_once(':')?;
    let volume = app.replica.get(volume_of(app, engine_id)?)?;
    let space = app.replica.deleted(volume.space)?;
    let names = [space.id().to_string(), space.name.clone(), Lookup::new(app).space_name(&space)];
    (volume.name == name && names.iter().any(|one| one == space_key)).then(|| volume.id())
}

struct Archived {
    engine_id: String,
    /// The id of the volume's document.
    volume: String,
}

impl Listed for Archived {
    fn texts(&self) -> Vec<&str> {
        Vec::new()
    }
}

impl Row for Archived {
    fn order(&self) -> Vec<&str> {
        vec![&self.engine_id, &self.volume]
    }
}

impl Followed for Archived {
    const KINDS: &[Kind] = &[Server::KIND, Volume::KIND];

    fn documents(app: &App) -> Vec<DocId> {
        app.replica.list::<Volume>().iter().map(|volume| volume.id().into()).collect()
    }

    fn build(app: &App, doc: DocId) -> (Vec<Self>, Option<Timestamp>) {
        let Some(volume) = app.replica.get::<Volume>(Id::from_uuid(doc.uuid)) else {
            return Default::default();
        };
        let servers = app.replica.list();
        let names = records(app, &servers, volume.id()).flat_map(|(_, status)| status.archived);
        (names.map(|engine_id| Self { engine_id, volume: volume.id().to_string() }).collect(), None)
    }

    fn affected(_: &App, _: &Table<Self>, changed: Changed) -> Stale {
        match (changed.subject().kind, changed) {
            (Volume::KIND, _) => Stale::of([changed.subject()]),
            (_, Changed::Record(_)) => Stale::NONE,
            _ => Stale::All,
        }
    }
}
