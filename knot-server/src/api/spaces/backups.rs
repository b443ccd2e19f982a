//! Backups of a space: listing them, requesting one, and restoring one.

pub(crate) mod files;

use std::collections::BTreeMap;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use knot_api::{CreateSpace, RestoreBackup, Space, SpaceBackup, SpaceBackups, counted, size};
use knot_backups::volumes::catalogue;
use knot_core::{
    model::{self, BackupProgress, Snapshot},
    names::Purpose,
    replica::Doc,
    secrets::SecretLocation,
};
use knot_spaces::backups::Coverage;

use super::{SpaceResult, change, create_with, to_change};
use crate::{
    access::{
        Caller, Lookup,
        permissions::{self, SpaceAction},
    },
    app::{App, Reachability, cluster::server_name},
    display::is_sealed,
    http::{
        body::Body,
        causality::{WithToken, document_token},
        extract::PathParam,
        list::ListQuery,
    },
    problem::{Code, Problem},
};

/// Lists the backups of a space's home directory and volumes.
#[utoipa::path(
    get, path = "/spaces/{space}/backups", tag = "spaces", responses((status = 200, body = SpaceBackups)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn list(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let space = Lookup::new(&app).find(&caller, &key, Purpose::Reading)?;
    query.answer(&caller, &show(&app, &caller, &space), &document_token(&space))
}

/// Asks the home to back up a space now. The list has the result once `requested` is false.
#[utoipa::path(
    post, path = "/spaces/{space}/backups", tag = "spaces", responses((status = 202, body = SpaceBackups)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn request(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<(StatusCode, Json<SpaceBackups>)>, Problem> {
    let space = to_change(&app, &caller, &key, SpaceAction::Run)?;
    let shown = SpaceBackups { requested: true, ..show(&app, &caller, &space) };
    if let Some(why) = shown.disabled {
        return Err(Problem::new(Code::NotSupported, why));
    }
    check_home(&app, &space)?;
    let served = catalogue::served(&app.replica, space.id());
    let edit = app.replica.edit(space.id(), caller.author(), move |edit| {
        edit.set(model::Space::backup_request, edit.backup_request.max(served).saturating_add(1));
        Ok(())
    });
    Ok(caller.answer((StatusCode::ACCEPTED, Json(shown)), &edit.await?.token()))
}

/// Restores a backup into its space, or into a new one with the same template and parameters.
///
/// The backup's own space restarts if it is running. Its previous files are archived.
#[utoipa::path(
    post, path = "/spaces/{space}/backups/{backup}/restore", tag = "spaces", request_body = RestoreBackup,
    responses((status = 200, body = Space), (status = 201, body = Space, description = "The new space.")),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("backup" = String, Path, description = "The backup's id, its first digits, or `latest`."),
        ("idempotency-key" = Option<String>, Header, description = "Makes the creation of a space safe to retry.")
    )
)]
pub(in crate::api) async fn restore(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    PathParam((key, backup)): PathParam<(String, String)>,
    Body(wanted): Body<RestoreBackup>,
) -> SpaceResult {
    let space = Lookup::new(&app).find_to_enter(&caller, &key)?;
    let snapshot = find(&app, &space, &backup)?.reference;
    if let Some(name) = wanted.name {
        let (template, parameters) =
            (space.template.to_string(), parameters(&app, &caller, &space));
        let new = CreateSpace { name, template, start: true, server: None, parameters };
        return create_with(app, caller, &headers, new, Some(snapshot)).await;
    }
    let space = to_change(&app, &caller, &key, SpaceAction::Volumes)?;
    check_home(&app, &space)?;
    // A space must not give up its files for a backup that does not open.
    files::open(&app, &caller, &snapshot).await?;
    change(&app, &caller, &space, |edit| {
        model::Space::restore(edit, edit.placement.server, snapshot)
    })
    .await
}

/// Returns the backups of a space as a caller may see them.
pub(crate) fn show(app: &App, caller: &Caller, space: &Doc<model::Space>) -> SpaceBackups {
    // Problems contain the names of files, and the output of commands.
    let may_enter = permissions::may(caller, space, SpaceAction::Enter);
    let backup = |snapshot: Snapshot| SpaceBackup {
        size: snapshot.bytes(),
        complete: snapshot.is_complete(),
        id: snapshot.reference.id,
        repository: snapshot.reference.repository,
        time: snapshot.time.to_string(),
        reason: snapshot.reason.to_string(),
        files: snapshot.files,
        added: snapshot.added,
        problems: if may_enter { snapshot.problems } else { Vec::new() },
    };
    let (replica, subject) = (&app.replica, model::SpaceBackups::subject(space.id()));
    let disabled = Coverage::read(replica).template(space).err().map(|why| why.to_string());
    // Read first, so that the rest includes the result of a request that this counts as served.
    let requested =
        disabled.is_none() && space.backup_request > catalogue::served(replica, space.id());
    let record = replica.record::<model::SpaceBackups>(subject, space.placement.server);
    let progress = replica.presence(subject).pop();
    SpaceBackups {
        backups: catalogue::of_space(replica, space.id()).into_iter().map(backup).collect(),
        disabled,
        requested,
        progress: progress.map(|(_, BackupProgress { files, bytes })| {
            format!("{} checked, {} read", counted(files, "file"), size(bytes))
        }),
        failure: record.and_then(|record| Some(record.failure?.cause)),
    }
}

/// Finds a backup among those of one space. Repositories also have the backups of other users.
fn find(app: &App, space: &Doc<model::Space>, key: &str) -> Result<Snapshot, Problem> {
    let mut found = catalogue::of_space(&app.replica, space.id());
    found.retain(|snapshot| snapshot.reference.id.starts_with(key));
    if key == "latest" {
        found.extend(catalogue::latest(&app.replica, space.id()));
    }
    if found.len() > 1 {
        let detail = format!("several backups begin with `{key}`: use more digits");
        return Err(Problem::new(Code::AmbiguousName, detail));
    }
    found.pop().ok_or_else(|| {
        let name = &space.name;
        let detail = format!("{name} has no backup `{key}`: see `knot backup ls {name}`");
        Problem::new(Code::NotFound, detail)
    })
}

fn check_home(app: &App, space: &model::Space) -> Result<(), Problem> {
    if app.reachability(space.placement.server) == Reachability::Reachable {
        return Ok(());
    }
    let detail = format!(
        "the space's home {} is unreachable: wait for it, or use `knot space recover`",
        server_name(app, space.placement.server)
    );
    Err(Problem::new(Code::HomeUnreachable, detail))
}

/// Returns the parameter values for a copy of a space. Only the owner's copy gets the secret ones.
fn parameters(app: &App, caller: &Caller, space: &Doc<model::Space>) -> BTreeMap<String, String> {
    let declared = app.replica.get(space.template).map(|template| template.declared());
    let value = |name: &str| {
        let stored = space.parameters.get(name)?;
        if !is_sealed(stored) {
            return Some(stored.clone());
        }
        let is_secret = declared.as_ref()?.get(name)?.kind == model::ParameterKind::Secret;
        let sealed = stored.parse().ok().filter(|_| is_secret && space.owner() == caller.user)?;
        let location =
            SecretLocation { doc: space.id().into(), field: &format!("parameters/{name}") };
        Some(app.keys.keyring().open(location, &sealed).ok()?.expose_text()?.to_owned())
    };
    declared.iter().flatten().filter_map(|(name, _)| Some((name.clone(), value(name)?))).collect()
}
