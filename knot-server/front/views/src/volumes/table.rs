//! The table of all volumes, including archived ones.

use knot_core::{
    clock::Timestamp,
    id::{DocId, Id, Kind},
    model::{Server, Space, Template, User, Volume},
    replica::{Changed, Doc},
    schema::Entity as _,
};
use knot_facts::{
    indexes::{Among, volumes_naming, volumes_of},
    stale::{AT_ONCE, Stale},
};
use knot_server_http::http::list::text_key;
use knot_server_state::{
    access::Lookup,
    app::App,
    table::{Followed, Listed, Row, Table},
};

use super::show_all;
use crate::status::Status;

/// A volume as a row of a list.
pub struct ListedVolume(pub knot_api::Volume);

impl Listed for ListedVolume {
    const FILTERS: &[&str] = &["status", "owner", "server"];

    fn texts(&self) -> Vec<&str> {
        let Self(volume) = self;
        vec![&volume.name, &volume.space, &volume.path, &volume.platform]
    }

    fn values(&self, filter: &str) -> Vec<&str> {
        let Self(volume) = self;
        match filter {
            "name" => vec![&volume.name],
            "owner" => vec![&volume.owner],
            "server" => vec![&volume.server],
            "space" => vec![&volume.space],
            "state" => vec![&volume.state],
            _ if volume.space.is_empty() => {
                vec![Status::of_volume(&volume.state).label, "Not attached"]
            }
            _ => vec![Status::of_volume(&volume.state).label],
        }
    }
}

impl Row for ListedVolume {
    const HIDDEN_FILTERS: &[&str] = &["name", "space", "state"];

    fn order(&self) -> Vec<&str> {
        let Self(volume) = self;
        [&volume.space, &volume.name, &volume.id, &volume.engine_id]
            .map(|text| text_key(text))
            .into()
    }
}

impl Followed for ListedVolume {
    const KINDS: &[Kind] = &[Server::KIND, Space::KIND, Template::KIND, User::KIND, Volume::KIND];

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
        (rows.into_iter().map(Self).collect(), has_suffix.then_some(AT_ONCE).or(purge))
    }

    fn affected(app: &App, _: &Table<Self>, changed: Changed) -> Stale {
        let (replica, subject) = (&app.replica, changed.subject());
        let (volumes, spaces) = match (subject.kind, changed) {
            (Volume::KIND, _) => return Stale::of([subject]),
            (Space::KIND, _) => {
                let id = Id::<Space>::from_uuid(subject.uuid);
                let namesakes = |space: Doc<Space>| {
                    Among::Owner(space.owner()).named(replica, &space.name).take(usize::MAX).docs
                };
                // An undelete changes the rows of the previous id.
                let space = replica.get(id).or_else(|| replica.deleted(id));
                let previous = space.and_then(|space| space.predecessor());
                let ids = [id].into_iter().chain(previous);
                let volumes = Vec::from_iter(ids.flat_map(|id| volumes_of(replica, id)));
                (volumes, replica.get(id).map(namesakes).unwrap_or_default())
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
}
