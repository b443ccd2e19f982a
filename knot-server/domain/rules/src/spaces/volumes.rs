//! The rules for volumes. They write what volumes should exist, and the server whose engine stores a
//! volume acts on it.

pub mod attach;
pub mod unused;

use knot_api::{CreateVolume, EditVolume};
use knot_backups::volumes::lineage;
use knot_core::{
    id::{Id, ServerId},
    model::{Server, SystemVolume, Volume},
    replica::{CausalityToken, Committed, Doc},
    schema::Edit,
};
use knot_engine::Platform;
use knot_facts::{
    indexes::{created_volumes, volumes_naming, volumes_of},
    volumes::engine_id,
};
use knot_records::{ServerStatus, VolumeStatus};
use knot_server_state::{
    access::{
        Caller, Lookup,
        lookup::{find_server, volume_owner},
        permissions::{self, Action, SpaceAction},
    },
    app::{
        App,
        cluster::server_name,
        locks::{Claim, while_holding},
    },
    auth::roles::Permission,
    names::{self, spaces::TypedName},
    problem::{Code, Problem},
};
use uuid::Uuid;

/// How a declared volume becomes unused.
const ONCE_DROPPED: &str =
    "if the template has dropped it, restart the space first; if the repository has, rebuild it";

/// The end of the message for a key that names no volume.
const HOW_TO_NAME: &str = "; name a volume of a space as SPACE:NAME or by its engine id, and remove an archived one \
                           with `knot backup rm SPACE ID`";

/// Returns whether the template of a space has declared the volume.
pub fn is_declared(volume: &Doc<Volume>) -> bool {
    volume.is_declared(volume.id())
}

/// Creates a volume on a server's engine. The caller owns it.
pub async fn create(
    app: &App,
    caller: &Caller,
    mut wanted: CreateVolume,
) -> Result<Committed<Volume>, Problem> {
    wanted.platform = knot_input::keyword::normal(&wanted.platform);
    permissions::check(caller, Action::CreateSpace)?;
    names::check(&wanted.name).map_err(|problem| problem.of_field("name"))?;
    let claims =
        app.names.claim(|| [Claim::VolumeName(caller.user, wanted.name.clone())].into()).await;
    caller.check_unchanged(app)?;
    if !named(app, caller, &wanted.name).is_empty() {
        return Err(Problem::new(
            Code::NameTaken,
            format!("you already have a volume named {}: choose another name", wanted.name),
        )
        .of_field("name"));
    }
    let server = find_server(app, &wanted.server)?.id();
    let id = ServerId(server.uuid());
    let status: Option<ServerStatus> = app.replica.record(server, id);
    if !status.is_some_and(|status| status.platforms.contains(&wanted.platform)) {
        return Err(Problem::new(
            Code::NoEngine,
            format!(
                "server {} has no engine for platform {}: choose another one; GET /api/v1/servers \
                 lists the platforms of each",
                server_name(app, id),
                wanted.platform
            ),
        ));
    }
    if let Some(size) = wanted.size {
        check_size(&wanted.platform, size)?;
    }
    let owner = caller.user;
    let write = app.replica.create::<Volume, _>(caller.author(), move |edit| {
        edit.set(Volume::name, wanted.name);
        edit.set(Volume::owner, owner);
        edit.set(Volume::platform, wanted.platform);
        edit.set(Volume::server, server);
        edit.set(Volume::size, wanted.size);
        Ok(())
    });
    Ok(while_holding(&app.replica, claims, write).await?)
}

/// Returns the caller's volumes with a name, except those that templates declare.
fn named(app: &App, caller: &Caller, name: &str) -> Vec<Doc<Volume>> {
    let mut volumes = created_volumes(&app.replica, name);
    volumes.retain(|volume| volume_owner(app, volume) == caller.user);
    volumes
}

/// Changes the size limit of a volume, or whether it outlasts its space.
pub async fn edit(
    app: &App,
    caller: &Caller,
    key: &str,
    wanted: EditVolume,
) -> Result<Committed<Volume>, Problem> {
    let volume = find(app, caller, key)?;
    if let Some(size) = wanted.size {
        check_size(&volume.platform, size)?;
    }
    change(app, caller, &volume, move |edit| {
        if let Some(keep) = wanted.keep {
            edit.set(Volume::keep, keep);
        }
        if let Some(size) = wanted.size {
            edit.set(Volume::size, Some(size));
        }
    })
    .await
}

/// Deletes a volume that belongs to no space, the files of a dropped one, or the previous changes to a system.
/// Returns a token for that.
pub async fn delete(app: &App, caller: &Caller, key: &str) -> Result<CausalityToken, Problem> {
    let volume = find(app, caller, key)?;
    names::check_certain("volume", key)?;
    let is_previous = matches!(SystemVolume::parse(&volume.name), Some(SystemVolume::Previous(..)));
    if (volume.dropped || is_previous)
        && volume.path.is_empty()
        && app.replica.get(volume.space).is_some()
    {
        let engine = expected_engine_id(app, &volume);
        let discard = change(app, caller, &volume, move |edit| {
            edit.set(Volume::dropped, true);
            edit.insert(Volume::discard, &engine);
            edit.set_sparse(Volume::replaces, String::new());
        });
        let discard = discard.await?;
        tracing::info!(volume = %volume.id(), user = %caller.user, "dropped volume deleted");
        return Ok(discard.token());
    }
    if let Some(space) = app.replica.get(volume.space) {
        let reason = match !volume.is_attached(volume.id()) {
            true if SystemVolume::parse(&volume.name).is_some() => {
                "is a system of its space: `knot space rebuild` resets it".to_owned()
            }
            true if !volume.service.is_empty() => format!(
                "is in use by its space: `knot space restart {} --service {} --empty-volumes` empties it; \
                 {ONCE_DROPPED}",
                Lookup::new(app).space_name(&space),
                volume.service
            ),
            true => format!("is in use by its space: {ONCE_DROPPED}"),
            false => "is attached: detach it, or delete the space".to_owned(),
        };
        return Err(in_use(format!("{} {reason}", volume.name)));
    }
    let deleted = app.replica.delete(volume.id(), caller.author()).await?;
    tracing::info!(volume = %volume.id(), user = %caller.user, "volume deleted");
    Ok(deleted.token())
}

/// Deletes an archived volume of the deleted space with this name or id, by its name on the engine. Returns `None` if the
/// caller sees no such archive.
pub(super) async fn discard_retained(
    app: &App,
    caller: &Caller,
    key: &str,
    engine_id: &str,
) -> Result<Option<CausalityToken>, Problem> {
    let has_it = |volume: &Doc<Volume>| {
        let all = app.replica.all_records::<VolumeStatus>(volume.id());
        all.iter().any(|(_, status)| status.archived.contains(engine_id))
            && expected_engine_id(app, volume) != engine_id
    };
    let found = retained(app, caller, key).into_iter().find(has_it);
    let Some(volume) = found.filter(|volume| may_change(app, caller, volume)) else {
        return Ok(None);
    };
    let name = engine_id.to_owned();
    let discard = change(app, caller, &volume, move |edit| edit.insert(Volume::discard, &name));
    Ok(Some(discard.await?.token()))
}

async fn change(
    app: &App,
    caller: &Caller,
    volume: &Doc<Volume>,
    apply: impl FnOnce(&mut Edit<'_, Volume>) + Send + 'static,
) -> Result<Committed<Volume>, Problem> {
    let edited = app.edit(volume.id(), caller.author(), move |edit| {
        apply(edit);
        Ok(())
    });
    Ok(edited.await?)
}

/// Returns the volume that a key refers to, if the caller may change it. The key is an id, an engine id, the
/// name of one of the caller's own volumes, or `SPACE:NAME`. Deleted spaces are searched only if no live one has the name.
fn find(app: &App, caller: &Caller, key: &str) -> Result<Doc<Volume>, Problem> {
    let lookup = Lookup::new(app);
    let not_found = || {
        let mut problem = Problem::not_found("volume", key);
        if problem.code == Code::NotFound {
            problem.detail.push_str(HOW_TO_NAME);
        }
        problem
    };
    let mut found = if let Ok(id) = Uuid::parse_str(key) {
        let by_id = app.replica.get(Id::<Volume>::from_uuid(id));
        by_id.map_or_else(|| with_engine_id(app, caller, id), |volume| vec![volume])
    } else if let Some((space, name)) = key.split_once(':') {
        match lookup.find_for(caller, space, SpaceAction::Volumes) {
            Ok(space) => Vec::from_iter(app.replica.get(Volume::id_of(space.id(), name))),
            Err(problem) if problem.code == Code::NotFound => {
                retained(app, caller, space).into_iter().filter(|one| one.name == name).collect()
            }
            Err(problem) => return Err(problem),
        }
    } else {
        named(app, caller, key)
    };
    if found.len() > 1 {
        let ids: Vec<_> = found.iter().map(|volume| volume.id().to_string()).collect();
        let detail = format!(
            "{} volumes have the name {key}: use one of the ids {}",
            ids.len(),
            ids.join(" or ")
        );
        return Err(Problem::new(Code::AmbiguousName, detail));
    }
    let volume = found.pop().ok_or_else(not_found)?;
    if !may_see(app, caller, &volume) {
        return Err(not_found());
    }
    match app.replica.get(volume.space) {
        Some(space) => {
            permissions::check_space(
                caller,
                &space,
                &lookup.space_name(&space),
                SpaceAction::Volumes,
            )?;
        }
        None if caller.may(Permission::ChangeSpaces)
            || volume_owner(app, &volume) == caller.user => {}
        None => return Err(not_found()),
    }
    Ok(volume)
}

/// Returns the visible volumes that have this id on their engine. Archives do not count.
fn with_engine_id(app: &App, caller: &Caller, engine: Uuid) -> Vec<Doc<Volume>> {
    let (mut volumes, engine) = (visible(app, caller), engine.to_string());
    volumes.retain(|volume| expected_engine_id(app, volume) == engine);
    // An undeleted space shares the id with the volume that it is about to take over.
    if volumes.iter().any(|volume| app.replica.get(volume.space).is_some()) {
        volumes.retain(|volume| app.replica.get(volume.space).is_some());
    }
    volumes
}

/// Returns the visible volumes of the deleted spaces with this name or id.
fn retained(app: &App, caller: &Caller, key: &str) -> Vec<Doc<Volume>> {
    let (mut volumes, typed) = (visible(app, caller), TypedName::read(&app.replica, key));
    volumes.retain(|volume| {
        app.replica.deleted(volume.space).is_some_and(|space| {
            space.id().to_string() == key
                || (space.name == typed.name && typed.allows(space.owner()))
        })
    });
    volumes
}

/// Returns whether a volume belongs to an earlier id of a space that was undeleted.
pub fn predates_undelete(app: &App, volume: &Volume) -> bool {
    app.replica.tombstone(volume.space).is_some()
        && lineage::last_id(&app.replica, volume.space) != volume.space
}

/// Returns an error while the deleted space of a volume retains it.
fn refuse_if_retained(app: &App, volume: &Volume) -> Result<(), Problem> {
    if app.replica.tombstone(volume.space).is_none() {
        return Ok(());
    }
    let reason = match predates_undelete(app, volume) {
        true => {
            "is from before its space was undeleted: use that space's volume; a kept one is free once its retention ends"
        }
        false => {
            "belongs to a deleted space: undelete that space, or end its retention with \
                  `knot space discard`, which frees a kept volume"
        }
    };
    Err(in_use(format!("{} {reason}", volume.name)))
}

/// Returns the name on the engine that the volume should have according to its document.
pub fn expected_engine_id(app: &App, volume: &Doc<Volume>) -> String {
    let space = app.replica.get(volume.space).or_else(|| app.replica.deleted(volume.space));
    engine_id(volume.id(), volume, space.as_deref()).to_string()
}

/// Returns the volumes that a caller may see, by id.
pub fn visible(app: &App, caller: &Caller) -> Vec<Doc<Volume>> {
    let mut volumes = if caller.may(Permission::SeeSpaces) || sees_all(caller) {
        app.replica.list()
    } else {
        let spaces = Lookup::new(app).of_user(caller.user);
        let of_spaces = spaces.iter().flat_map(|space| volumes_of(&app.replica, space.id()));
        of_spaces.chain(volumes_naming(&app.replica, caller.user)).collect()
    };
    volumes.sort_by_key(Doc::id);
    volumes.dedup_by_key(|volume| volume.id());
    volumes.retain(|volume| may_see(app, caller, volume));
    volumes
}

/// Returns whether a caller may see every volume.
pub fn sees_all(caller: &Caller) -> bool {
    caller.may(Permission::ChangeSpaces)
}

/// Returns whether a caller may see a volume.
pub fn may_see(app: &App, caller: &Caller, volume: &Volume) -> bool {
    let space = app.replica.get(volume.space);
    let in_space = space.is_some_and(|space| permissions::may_see(caller, &space));
    in_space || sees_all(caller) || volume_owner(app, volume) == caller.user
}

/// Returns whether a caller may change a volume.
pub fn may_change(app: &App, caller: &Caller, volume: &Volume) -> bool {
    match app.replica.get(volume.space) {
        Some(space) => permissions::may(caller, &space, SpaceAction::Volumes),
        None => caller.may(Permission::ChangeSpaces) || volume_owner(app, volume) == caller.user,
    }
}

/// Returns an error if a volume cannot have this size, in bytes.
fn check_size(platform: &str, size: u64) -> Result<(), Problem> {
    check_size_support(platform)?;
    let checked = knot_templates::rules::check_size(size);
    checked.map_err(|why| Problem::new(Code::InvalidValue, why).of_field("size"))
}

/// Returns an error if the platform's engine does not support size limits.
fn check_size_support(platform: &str) -> Result<(), Problem> {
    if platform.parse().is_ok_and(|platform: Platform| !platform.bounds_volumes()) {
        return Err(Problem::new(
            Code::NotSupported,
            format!(
                "platform {platform} does not support size limits for volumes: leave the size out"
            ),
        ));
    }
    Ok(())
}

fn in_use(detail: String) -> Problem {
    Problem::new(Code::VolumeInUse, detail)
}

/// Returns the records that servers have published about a volume.
pub fn records<'a>(
    app: &'a App,
    servers: &'a [Doc<Server>],
    volume: Id<Volume>,
) -> impl Iterator<Item = (&'a Doc<Server>, VolumeStatus)> {
    servers.iter().filter_map(move |server| {
        let status = app.replica.record(volume, ServerId(server.id().uuid()))?;
        Some((server, status))
    })
}
