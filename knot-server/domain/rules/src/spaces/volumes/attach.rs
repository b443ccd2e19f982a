//! Attaches volumes to spaces, and detaches them.

use std::collections::BTreeMap;

use knot_api::AttachVolume;
use knot_core::{
    id::{Id, ServerId},
    model::{Space, Template, Volume},
    replica::{Committed, Doc},
};
use knot_facts::{current, indexes::volumes_of, put_away::is_put_away};
use knot_server_monitoring::activity::notes::note_document;
use knot_server_state::{
    access::{Caller, Lookup, lookup::volume_owner, permissions::SpaceAction},
    app::{App, cluster::server_name},
    problem::{Code, Problem},
};

use super::{change, expected_engine_id, find, in_use, is_declared};
use crate::spaces::{before_share, repository::implied_volumes};

/// Attaches a volume to a space of the same owner.
pub async fn attach(
    app: &App,
    caller: &Caller,
    key: &str,
    AttachVolume { space, path }: AttachVolume,
) -> Result<Committed<Volume>, Problem> {
    let volume = find(app, caller, key)?;
    let space = Lookup::new(app).find_for(caller, &space, SpaceAction::Volumes)?;
    if !volume.is_attached(volume.id()) {
        super::refuse_if_retained(app, &volume)?;
    }
    let is_dropped = is_declared(&volume) && volume.dropped && volume.path.is_empty();
    if is_dropped && volume.discard.contains(&expected_engine_id(app, &volume)) {
        return Err(in_use(format!("{} was deleted", volume.name)));
    } else if is_dropped && volume.space != space.id() {
        return Err(in_use(format!(
            "{} belongs to another space: attach it to that one",
            volume.name
        )));
    } else if !is_dropped && !volume.space.uuid().is_nil() {
        let remedy = match volume.is_attached(volume.id()) {
            true => "detach it first",
            false => super::ONCE_DROPPED,
        };
        return Err(in_use(format!("{} belongs to a space: {remedy}", volume.name)));
    }
    if volume_owner(app, &volume) != space.owner() {
        return Err(Problem::new(
            Code::Forbidden,
            format!(
                "{} and {} have different owners: transfer one of them first",
                volume.name, space.name
            ),
        ));
    }
    let home = space.placement.server;
    if volume.server.uuid() != home.0 {
        return Err(in_use(format!(
            "{} is on {}, but {} is on {}: move the space, or create a volume on its server",
            volume.name,
            server_name(app, ServerId(volume.server.uuid())),
            space.name,
            server_name(app, home)
        )));
    }
    if let Some(platform) =
        app.replica.get(space.template).map(|template| template.platform.clone())
        && platform != volume.platform
    {
        return Err(Problem::new(
            Code::InvalidValue,
            format!(
                "{} is on platform {}, but {} runs on {platform}: create a volume on that platform",
                volume.name, volume.platform, space.name
            ),
        ));
    }
    let path = knot_input::path::normal(&path);
    knot_templates::rules::check_path("a volume", &path)
        .map_err(|why| Problem::new(Code::InvalidValue, why).of_field("path"))?;
    if let Some(other) = mounted_at(app, &space, &path, is_dropped.then_some(&volume.name)).await {
        return Err(Problem::new(
            Code::InvalidValue,
            format!("{other} is already mounted at {path} in {}: choose another path", space.name),
        ));
    }
    let (caller, space_id) = (&caller.after_wait(app)?, space.id());
    let space = Lookup::new(app).find_for(caller, &space_id.to_string(), SpaceAction::Volumes)?;
    before_share::check_old_files(caller, &space)?;
    before_share::check_attach(app, &space, &volume)?;
    let is_returning = is_put_away(&volume);
    change(app, caller, &volume, move |edit| {
        if is_returning {
            edit.set(Volume::is_returning, true);
            // A home may be clearing the field for an earlier attachment.
            edit.force();
        }
        edit.set(Volume::space, space_id);
        edit.set(Volume::path, path);
    })
    .await
}

/// Returns what is already mounted at a path of a space, by its template, its repository or an
/// attached volume. The declared volume `except` does not count.
/// Paths with expressions are ignored, since they are only known at a start.
async fn mounted_at(
    app: &App,
    space: &Doc<Space>,
    path: &str,
    except: Option<&String>,
) -> Option<String> {
    let is_there = |(name, at): &(&String, &String)| *at == path && Some(*name) != except;
    if let Some(template) = app.replica.get(space.template) {
        let template = match current::current(&app.replica, &template).await {
            Ok(current) => current.template,
            Err(_) => (*template).clone(),
        };
        if let Some((name, _)) = template.volumes.iter().find(is_there) {
            return Some(format!("the template's volume {name}"));
        }
        // The volumes of services are mounted in other containers.
        let without_services = Template { services: BTreeMap::new(), ..template.clone() };
        let implied = implied_volumes(app, space, &without_services);
        if let Some((name, _)) = implied.iter().find(is_there) {
            return Some(format!("the volume {name}"));
        }
        if template.mounts.contains_key(path) {
            return Some("a bind mount of the template".to_owned());
        }
    }
    let volumes = volumes_of(&app.replica, space.id());
    let other = volumes.iter().find(|volume| volume.path == path)?;
    Some(format!("the volume {}", other.name))
}

/// Detaches a volume from its space.
pub async fn detach(app: &App, caller: &Caller, key: &str) -> Result<Committed<Volume>, Problem> {
    let volume = find(app, caller, key)?;
    if !volume.space.uuid().is_nil() {
        note_document(&app.replica, "space", volume.space);
    }
    if is_declared(&volume) && volume.dropped {
        return change(app, caller, &volume, |edit| edit.set(Volume::path, String::new())).await;
    } else if is_declared(&volume) {
        return Err(in_use(format!(
            "{} belongs to its space's template or repository: you can delete it once they no longer declare it",
            volume.name
        )));
    }
    // The space may have another owner than when the volume was attached.
    let owner = volume_owner(app, &volume);
    change(app, caller, &volume, move |edit| {
        edit.set(Volume::owner, owner);
        edit.set(Volume::space, Id::default());
        edit.set(Volume::path, String::new());
    })
    .await
}
