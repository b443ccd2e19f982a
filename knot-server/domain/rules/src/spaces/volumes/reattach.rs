//! Reattaches archived volumes: a space gets its old volume back, in place of the new one.

use std::collections::BTreeSet;

use knot_core::{
    id::{Id, ServerId},
    model::{DesiredState, ObservedState, Reattach, Server, Space, SpaceStatus, Volume},
    replica::{Committed, Doc},
};
use knot_server_state::{
    access::Caller,
    app::{App, cluster::server_name},
    problem::{Code, Problem},
};
use uuid::Uuid;

use super::{archived::volume_of, change, find, in_use, is_declared, records};
use crate::spaces::former_archives;

/// Gives a space an archived volume back. `key` names the volume, or the archived one on its engine.
pub async fn reattach(
    app: &App,
    caller: &Caller,
    key: &str,
    engine_id: Option<String>,
) -> Result<Committed<Volume>, Problem> {
    let (volume, named) = match by_engine(app, key) {
        Some(id) => (find(app, caller, &id.to_string())?, Some(key.to_owned())),
        None => (find(app, caller, key)?, engine_id),
    };
    super::refuse_if_retained(app, &volume)?;
    let space = app.replica.get(volume.space).filter(|_| is_declared(&volume));
    let Some(space) = space else {
        return Err(in_use(format!(
            "{} belongs to no space's template: attach it instead",
            volume.name
        )));
    };
    let chosen = choose(app, caller, &volume, &space, named).await?;
    if !is_stopped(app, &space) {
        return Err(in_use(format!(
            "{} is using its current volume: stop the space first",
            space.name
        )));
    }
    tracing::info!(volume = %volume.id(), engine = %chosen.engine, by = %caller.user, "archived volume reattached");
    change(app, caller, &volume, move |edit| edit.set(Volume::reattach, Some(chosen))).await
}

/// Returns what leads a volume to the archive that was `named`, or to its only one, if the caller may use that.
pub(super) async fn choose(
    app: &App,
    caller: &Caller,
    volume: &Doc<Volume>,
    space: &Doc<Space>,
    named: Option<String>,
) -> Result<Reattach, Problem> {
    let engine = archived(app, volume, space, named)?;
    if volume.discard.contains(&engine) {
        return Err(in_use(format!("{engine} is being deleted")));
    }
    let Ok(engine) = Uuid::parse_str(&engine) else {
        return Err(Problem::not_found("archived volume", &engine));
    };
    former_archives::check_volume(app, caller, space, &volume.name, engine).await?;
    Ok(Reattach { engine, volumes_reset_at: space.volumes_reset_at })
}

/// Returns the volume that has an archived volume with this name on its engine, unless the name is
/// the id of a live volume.
fn by_engine(app: &App, engine: &str) -> Option<Id<Volume>> {
    let id = Id::<Volume>::from_uuid(Uuid::parse_str(engine).ok()?);
    if app.replica.get(id).is_some() {
        return None;
    }
    volume_of(app, engine)
}

/// Returns the archived volume on the space's home: the one that was named, or the only one.
fn archived(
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
        (None, _, None) if named.is_none() && super::unused::is_unused(app, volume) => {
            Err(in_use(format!(
                "{} is unused, and has no archive: name the volume that gets its files, with `--to`",
                volume.name
            )))
        }
        (None, _, None) => {
            let what = named.unwrap_or_else(|| volume.name.clone());
            Err(Problem::not_found("archived volume", &what))
        }
    }
}

/// Returns whether a space is stopped, and stays so: no start or move is pending.
fn is_stopped(app: &App, space: &Doc<Space>) -> bool {
    let status: Option<SpaceStatus> = app.replica.record(space.id(), space.placement.server);
    let state = status.unwrap_or_default().state;
    space.desired == DesiredState::Stopped
        && space.moving_to().is_none()
        && matches!(state, ObservedState::Created | ObservedState::Stopped)
}
