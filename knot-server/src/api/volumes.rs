//! Volumes: storage that outlives stops of its space. Handlers write what volumes should exist, and
//! the server whose engine stores a volume acts on it.

pub(super) mod attach;
pub(super) mod reattach;
pub(crate) mod show;

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{CreateVolume, DiscardVolume, EditVolume, Volume, Volumes};
use knot_core::{
    id::{Id, ServerId},
    model::{self, Server, ServerStatus},
    replica::{Committed, Doc},
    schema::Edit,
};
use knot_spaces::{drivers::Platform, engine_id};
use uuid::Uuid;

use self::show::{all, orphans, records, show};
use crate::{
    access::{
        Caller, Lookup,
        lookup::{find_server, volume_owner},
        permissions::{self, Action, SpaceAction},
    },
    app::{App, cluster::server_name},
    auth::roles::Permission,
    http::{
        body::Body,
        causality::{WithToken, recent, tombstone_token},
        extract::PathParam,
        list::ListQuery,
    },
    names,
    problem::{Code, Problem},
    spaces::volumes::is_declared,
};

type VolumeResult = Result<WithToken<(StatusCode, Json<Volume>)>, Problem>;

/// Lists the caller's volumes, and those of spaces that the caller may see.
#[utoipa::path(get, path = "/volumes", tag = "volumes", responses((status = 200, body = Volumes)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let lookup = Lookup::new(&app);
    let servers = app.replica.list::<Server>();
    let (volumes, ids) = all(&app, &lookup, &servers, &caller);
    let token = recent(&app.replica, |id| ids.contains(&id));
    let orphans =
        if caller.may(Permission::ChangeSpaces) { orphans(&app, &servers) } else { Vec::new() };
    query.answer(&caller, &Volumes { volumes, orphans }, &token)
}

/// Creates a volume on a server's engine. The caller owns it.
#[utoipa::path(
    post, path = "/volumes", tag = "volumes", request_body = CreateVolume,
    responses((status = 201, body = Volume))
)]
pub(super) async fn create(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<CreateVolume>,
) -> VolumeResult {
    permissions::check(&caller, Action::CreateSpace)?;
    names::check(&wanted.name).map_err(|problem| problem.of_field("name"))?;
    let _guard = app.names.lock().await;
    let taken = |volume: &Doc<model::Volume>| {
        volume_owner(&app, volume) == caller.user
            && volume.name == wanted.name
            && !is_declared(volume)
    };
    if app.replica.list::<model::Volume>().iter().any(taken) {
        return Err(Problem::new(
            Code::NameTaken,
            format!("you already have a volume named {}: choose another name", wanted.name),
        )
        .of_field("name"));
    }
    let server = find_server(&app, &wanted.server)?.id();
    let id = ServerId(server.uuid());
    let status: Option<ServerStatus> = app.replica.record(server, id);
    if !status.is_some_and(|status| status.platforms.contains(&wanted.platform)) {
        return Err(Problem::new(
            Code::NoEngine,
            format!(
                "server {} has no engine for platform {}: choose another one; GET /api/v1/servers \
                 lists the platforms of each",
                server_name(&app, id),
                wanted.platform
            ),
        ));
    }
    if wanted.size.is_some() {
        check_size_support(&wanted.platform)?;
    }
    let owner = caller.user;
    let committed = app
        .replica
        .create::<model::Volume, _>(caller.author(), move |edit| {
            edit.set(model::Volume::name, wanted.name);
            edit.set(model::Volume::owner, owner);
            edit.set(model::Volume::platform, wanted.platform);
            edit.set(model::Volume::server, server);
            edit.set(model::Volume::size, wanted.size);
            Ok(())
        })
        .await?;
    respond(&app, &caller, StatusCode::CREATED, &committed)
}

/// Changes a volume: its size limit, and whether to keep it when its space is deleted.
#[utoipa::path(
    patch, path = "/volumes/{volume}", tag = "volumes", request_body = EditVolume,
    responses((status = 200, body = Volume)),
    params(("volume" = String, Path, description = "The volume's id or name, or `SPACE:NAME`."))
)]
pub(super) async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<EditVolume>,
) -> VolumeResult {
    let volume = find(&app, &caller, &key)?;
    if wanted.size.is_some() {
        check_size_support(&volume.platform)?;
    }
    change(&app, &caller, &volume, move |edit| {
        if let Some(keep) = wanted.keep {
            edit.set(model::Volume::keep, keep);
        }
        if let Some(size) = wanted.size {
            edit.set(model::Volume::size, Some(size));
        }
    })
    .await
}

/// Permanently deletes a volume that belongs to no space, with all its data.
#[utoipa::path(
    delete, path = "/volumes/{volume}", tag = "volumes", responses((status = 204)),
    params(("volume" = String, Path, description = "The volume's id or name."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let volume = find(&app, &caller, &key)?;
    if app.replica.get(volume.space).is_some() {
        let reason = match is_declared(&volume) {
            true => "is deleted with its space: delete the space",
            false => "is attached: detach it, or delete the space",
        };
        return Err(in_use(format!("{} {reason}", volume.name)));
    }
    app.replica.delete(volume.id(), caller.author()).await?;
    tracing::info!(volume = %volume.id(), user = %caller.user, "volume deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(volume.id().into())))
}

/// Deletes an archived volume, which was left behind when its space moved or was recovered.
#[utoipa::path(
    post, path = "/volumes/{volume}/discard", tag = "volumes", request_body = DiscardVolume,
    responses((status = 200, body = Volume)),
    params(("volume" = String, Path, description = "The volume's id, or `SPACE:NAME`."))
)]
pub(super) async fn discard(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(DiscardVolume { engine_id }): Body<DiscardVolume>,
) -> VolumeResult {
    let volume = find(&app, &caller, &key)?;
    let servers = app.replica.list::<Server>();
    let mut records = records(&app, &servers, volume.id());
    if !records.any(|(_, status)| status.archived.contains(&engine_id)) {
        return Err(Problem::not_found("archived volume", &engine_id));
    }
    if expected_engine_id(&app, &volume) == engine_id {
        return Err(in_use(format!("{engine_id} is in use by its space again")));
    }
    change(&app, &caller, &volume, move |edit| edit.insert(model::Volume::discard, &engine_id))
        .await
}

async fn change(
    app: &App,
    caller: &Caller,
    volume: &Doc<model::Volume>,
    apply: impl FnOnce(&mut Edit<'_, model::Volume>) + Send + 'static,
) -> VolumeResult {
    let edited = app.replica.edit(volume.id(), caller.author(), move |edit| {
        apply(edit);
        Ok(())
    });
    respond(app, caller, StatusCode::OK, &edited.await?)
}

fn respond(
    app: &App,
    caller: &Caller,
    status: StatusCode,
    committed: &Committed<model::Volume>,
) -> VolumeResult {
    let Some(volume) = app.replica.get(committed.id) else {
        return Err(Problem::not_found("volume", &committed.id.to_string()));
    };
    let shown = show(app, &Lookup::new(app), &volume);
    Ok(caller.answer((status, Json(shown)), &committed.token()))
}

/// Returns the volume that a key refers to, if the caller may change it. The key is an id, the name
/// of one of the caller's own volumes, or `SPACE:NAME`.
fn find(app: &App, caller: &Caller, key: &str) -> Result<Doc<model::Volume>, Problem> {
    let lookup = Lookup::new(app);
    let not_found = || Problem::not_found("volume", key);
    let volume = if let Ok(id) = Uuid::parse_str(key) {
        app.replica.get(Id::<model::Volume>::from_uuid(id)).ok_or_else(not_found)?
    } else if let Some((space, name)) = key.split_once(':') {
        let space = lookup.find_for(caller, space, SpaceAction::Volumes)?;
        app.replica.get(model::Volume::id_of(space.id(), name)).ok_or_else(not_found)?
    } else {
        let mut named = app.replica.list::<model::Volume>();
        named.retain(|volume| {
            volume.name == key && volume_owner(app, volume) == caller.user && !is_declared(volume)
        });
        if named.len() > 1 {
            let ids: Vec<_> = named.iter().map(|volume| volume.id().to_string()).collect();
            let detail = format!(
                "{} volumes have the name {key}: use one of the ids {}",
                ids.len(),
                ids.join(" or ")
            );
            return Err(Problem::new(Code::AmbiguousName, detail));
        }
        named.pop().ok_or_else(not_found)?
    };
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

/// Returns the name on the engine that the volume should have according to its document.
fn expected_engine_id(app: &App, volume: &Doc<model::Volume>) -> String {
    let space = app.replica.get(volume.space).or_else(|| app.replica.deleted(volume.space));
    engine_id(volume.id(), volume, space.as_deref()).to_string()
}

fn may_see(app: &App, caller: &Caller, volume: &model::Volume) -> bool {
    let space = app.replica.get(volume.space);
    let in_space = space.is_some_and(|space| permissions::may_see(caller, &space));
    in_space || caller.may(Permission::ChangeSpaces) || volume_owner(app, volume) == caller.user
}

/// Returns whether a caller may change a volume.
pub(crate) fn may_change(app: &App, caller: &Caller, volume: &model::Volume) -> bool {
    match app.replica.get(volume.space) {
        Some(space) => permissions::may(caller, &space, SpaceAction::Volumes),
        None => caller.may(Permission::ChangeSpaces) || volume_owner(app, volume) == caller.user,
    }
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
