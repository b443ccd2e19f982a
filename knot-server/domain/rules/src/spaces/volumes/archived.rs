//! Finds archived volumes by their names on the engines, which only the records of servers contain.

use std::collections::BTreeSet;

use knot_core::{
    clock::Timestamp,
    id::{DocId, Id, Kind, ServerId},
    model::{Reattach, Server, Space, Volume},
    replica::{Changed, Doc},
    schema::Entity as _,
};
use knot_facts::stale::Stale;
use knot_server_state::{
    access::{Caller, Lookup},
    app::{App, cluster::server_name},
    problem::{Code, Problem},
    table::{Followed, Listed, Row, Table},
};
use uuid::Uuid;

use super::{in_use, records};
use crate::spaces::former_archives;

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

/// Returns whether any server has an archive of a volume.
pub(super) fn has_archive(app: &App, volume: Id<Volume>) -> bool {
    records(app, &app.replica.list(), volume).any(|(_, status)| !status.archived.is_empty())
}

/// Returns what leads a volume to the archive that was `named`, or to its only one, if the caller may use that.
pub(super) async fn choose(
    app: &App,
    caller: &Caller,
    volume: &Doc<Volume>,
    space: &Doc<Space>,
    named: Option<String>,
) -> Result<Reattach, Problem> {
    let engine = on_home(app, volume, space, named)?;
    if volume.discard.contains(&engine) {
        return Err(in_use(format!("{engine} is being deleted")));
    }
    let Ok(engine) = Uuid::parse_str(&engine) else {
        return Err(Problem::not_found("archived volume", &engine));
    };
    former_archives::check_volume(app, caller, space, &volume.name, engine).await?;
    Ok(Reattach { engine, volumes_reset_at: space.volumes_reset_at })
}

/// Returns the archived volume on the space's home: the one that was named, or the only one.
fn on_home(
    app: &App,
    volume: &Doc<Volume>,
    space: &Space,
    named: Option<String>,
) -> Result<String, Problem> {
    let home = space.placement.server;
    let (mut here, mut elsewhere) = (BTreeSet::new(), BTreeSet::new());
    let servers = app.replica.list::<Server>();
    for (server, status) in records(app, &servers, volume.id()) {
        let server = ServerId(server.id().uuid());
        let names = status.archived.into_iter();
        let names = names.filter(|name| named.as_ref().is_none_or(|named| named == name));
        let all: &mut BTreeSet<(ServerId, String)> =
            if server == home { &mut here } else { &mut elsewhere };
        all.extend(names.map(|name| (server, name)));
    }
    let mut found = here.into_iter();
    match (found.next(), found.next(), elsewhere.first()) {
        (Some((_, name)), None, _) => Ok(name),
        (Some((_, name)), Some((_, other)), _) => Err(Problem::new(
            Code::AmbiguousName,
            format!(
                "there are several archived volumes of {}: name one of {name}, {other}{}",
                volume.name,
                found.map(|(_, more)| format!(", {more}")).collect::<String>()
            ),
        )),
        (None, _, Some((server, name))) => Err(in_use(format!(
            "{name} is on {}, but {} is on {}: first move the space there",
            server_name(app, *server),
            space.name,
            server_name(app, home)
        ))),
        (None, _, None) => {
            let what = named.unwrap_or_else(|| volume.name.clone());
            Err(Problem::not_found("archived volume", &what))
        }
    }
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
