//! Spaces: listing, creating, starting, stopping and deleting them. Handlers write the desired
//! state, and the space's home acts on it.

#![allow(unused_qualifications, reason = "utoipa's macro produces them for handlers with a query")]

pub(crate) mod backups;
pub(crate) mod diagnostics;
pub(super) mod edit;
pub(crate) mod parameters;
pub(crate) mod recover;
pub(super) mod rehome;
pub(super) mod resolve;
mod show;
pub(crate) mod views;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::Response,
};
use knot_api::{CreateSpace, EditBasis, Space, Spaces};
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{self, DesiredState, Ownership, Placement, SpaceStatus},
    names::Purpose,
    replica::{CausalityToken, Committed, Doc},
    schema::Edit,
};
use knot_spaces::resolved_template;
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use self::views::SpaceViews;
use super::merge::{self, Base};
use crate::{
    access::{
        Caller, Lookup, check_isolation,
        lookup::find_template_of,
        permissions::{self, Action, SpaceAction},
        starts_on_connect,
    },
    app::App,
    http::{
        body::Body,
        causality::{WithToken, document_token, recent, tombstone_token},
        extract::{PathParam, QueryParams},
        idempotency::idempotency_key,
        list::ListQuery,
    },
    names,
    problem::{Code, Problem},
    spaces::{
        self, place,
        quota::{self, Change},
        start::{failed_status, set_running, template_heads},
    },
};

type SpaceResponse = WithToken<(StatusCode, Json<Space>)>;
type SpaceResult = Result<SpaceResponse, Problem>;

/// Lists the spaces that the caller may see.
#[utoipa::path(get, path = "/spaces", tag = "spaces", responses((status = 200, body = Spaces)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let lookup = Lookup::new(&app);
    let views = SpaceViews::new(&app, &lookup);
    let visible = lookup.spaces_of(&caller);
    let page = query.select::<Spaces, _>(visible, |space, name| views.field(space, name))?;
    let spaces = page.rows.iter().map(|space| views.show(space)).collect();
    let token = recent(&app.replica, |id| {
        lookup.space(id).is_some_and(|space| permissions::may_see(&caller, &space))
    });
    query.answer_page(&caller, &Spaces { spaces }, page.next, &token)
}

/// Creates a space, which the caller owns.
#[utoipa::path(
    post, path = "/spaces", tag = "spaces", request_body = CreateSpace,
    responses(
        (status = 201, body = Space),
        (status = 200, body = Space, description = "The space already existed.")
    ),
    params(("idempotency-key" = Option<String>, Header,
        description = "Makes the request safe to retry, through any server. For example a UUID."))
)]
pub(super) async fn create(
    State(app): State<App>,
    caller: Caller,
    headers: HeaderMap,
    Body(wanted): Body<CreateSpace>,
) -> SpaceResult {
    create_with(app, caller, &headers, wanted, None).await
}

/// Creates a space, which begins with the files of a snapshot if there is one.
async fn create_with(
    app: App,
    caller: Caller,
    headers: &HeaderMap,
    wanted: CreateSpace,
    files: Option<model::SnapshotRef>,
) -> SpaceResult {
    permissions::check(&caller, Action::CreateSpace)?;
    names::check(&wanted.name).map_err(|problem| problem.of_field("name"))?;
    let key = id_from_key(&caller, headers)?;
    let _guard = app.names.lock().await;
    if let Some(id) = key
        && let Some(response) = created_before(&app, &caller, id)?
    {
        return Ok(response);
    }
    let template = find_template_of(&app, &caller, &wanted.template, Purpose::Using)?;
    parameters::check_template(&app, &template).await?;
    let id = key.unwrap_or_else(|| Id::from_uuid(Uuid::now_v7()));
    let values = parameters::validate(&app, id, &template, wanted.parameters)?;
    let variables = resolved_template::variables_token(&app.replica, &template);
    let placement = {
        let lookup = Lookup::new(&app);
        if lookup.is_taken(caller.user, &wanted.name, None) {
            return Err(Problem::new(
                Code::NameTaken,
                format!("you already have a space named {}: choose another name", wanted.name),
            )
            .of_field("name"));
        }
        let new = place::NewSpace { app: &app, caller: &caller, id, template: &template };
        match (&wanted.server, key) {
            (Some(server), _) => place::check_home(&app, server, &template)
                .map(|server| Placement { term: 1, server })
                .map_err(|problem| problem.of_field("server"))?,
            (None, Some(_)) => new.place_by_key(&lookup)?,
            (None, None) => new.place(&lookup)?,
        }
    };
    let server = placement.server;
    check_isolation(&app, &caller, template.id(), server)?;
    let change = Change::Create { template: &template, start: wanted.start };
    let _quota = quota::admit(&app, caller.author(), caller.user, change).await?;
    let (owner, template_id, heads) = (caller.user, template.id(), template_heads(&template));
    let committed = app
        .replica
        .put::<model::Space, _>(id, caller.author(), move |edit| {
            edit.set(model::Space::name, wanted.name);
            edit.set(model::Space::ownership, Ownership { term: 1, user: owner });
            edit.set(model::Space::template, template_id);
            edit.set(model::Space::placement, placement);
            edit.set(model::Space::created, Timestamp::now());
            for (name, value) in values {
                edit.put(model::Space::parameters, &name, value);
            }
            if let Some(snapshot) = files {
                model::Space::replace_volumes(edit, placement, model::Source::Snapshot(snapshot));
            }
            if wanted.start {
                edit.set(model::Space::desired, DesiredState::Running);
                edit.set(model::Space::template_heads, heads);
                edit.set(model::Space::variables_seen, variables);
            } else {
                edit.set(model::Space::desired, DesiredState::Stopped);
            }
            Ok(())
        })
        .await?;
    tracing::info!(space = %committed.id, %server, user = %caller.user, "space created");
    respond(&app, &caller, StatusCode::CREATED, &committed)
}

/// Returns the id that the request's idempotency key determines, if it has one. So repeated
/// requests create one space, even through different servers.
fn id_from_key(caller: &Caller, headers: &HeaderMap) -> Result<Option<Id<model::Space>>, Problem> {
    let user = caller.user.uuid();
    let key = idempotency_key(headers)?;
    Ok(key.map(|key| Id::from_natural_key(&[b"space", user.as_bytes(), key])))
}

/// Returns the response if an earlier request with the same idempotency key has created the space.
fn created_before(
    app: &App,
    caller: &Caller,
    id: Id<model::Space>,
) -> Result<Option<SpaceResponse>, Problem> {
    if app.replica.tombstone(id).is_some() {
        return Err(Problem::new(
            Code::NotFound,
            "the space created with this idempotency key was deleted: use a new key",
        ));
    }
    let lookup = Lookup::new(app);
    let Some(space) = lookup.space(id) else { return Ok(None) };
    if !permissions::may_see(caller, &space) {
        return Err(Problem::new(
            Code::NotFound,
            "the space created with this idempotency key now belongs to another user: use a new \
             key",
        ));
    }
    let shown = SpaceViews::new(app, &lookup).show(&space);
    let response = (StatusCode::OK, Json(shown));
    Ok(Some(caller.answer(response, &document_token(&space))))
}

/// Options of a request for one space.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct GetQuery {
    /// Whether to include `persistent_paths`.
    #[serde(default)]
    paths: bool,
}

/// Returns a space.
#[utoipa::path(
    get, path = "/spaces/{space}", tag = "spaces", responses((status = 200, body = Space)),
    params(GetQuery, ("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn get(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(GetQuery { paths }): QueryParams<GetQuery>,
) -> SpaceResult {
    let lookup = Lookup::new(&app);
    let views = SpaceViews::new(&app, &lookup);
    if let Some(space) = views.deleting_space(&caller, &key) {
        return Ok(caller.answer((StatusCode::OK, Json(space)), &CausalityToken::new()));
    }
    let space = lookup.find(&caller, &key, Purpose::Reading)?;
    let persistent_paths = paths.then(|| knot_spaces::persistent_paths(&app.replica, &space));
    let shown = Space { persistent_paths: persistent_paths.flatten(), ..views.show(&space) };
    Ok(caller.answer((StatusCode::OK, Json(shown)), &document_token(&space)))
}

/// Options of a start.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(super) struct StartQuery {
    /// Whether the start is for a connection. If so, a stopped space only starts if its template has
    /// `start_on_connect`, and a failed one only if it cannot be entered.
    #[serde(default)]
    connecting: bool,
}

/// Starts a space. If its last start failed, starts it again.
#[utoipa::path(
    post, path = "/spaces/{space}/start", tag = "spaces", responses((status = 200, body = Space)),
    params(StartQuery, ("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn start(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    QueryParams(StartQuery { connecting }): QueryParams<StartQuery>,
) -> SpaceResult {
    let space = to_change(&app, &caller, &key, SpaceAction::Run)?;
    let failed = failed_status(&app, &space);
    let should_run = space.desired == DesiredState::Running;
    if connecting && !should_run && !starts_on_connect(&app.replica, &space).await {
        let name = Lookup::new(&app).space_name(&space);
        return Err(Problem::new(
            Code::NotRunning,
            format!(
                "{name} is not running, and its template does not allow connections to start it: \
                 start it with `knot space start {name}`, or on its page"
            ),
        ));
    }
    // Other users may be working in a space whose startup script has failed.
    let ended = failed.filter(|failed| !(connecting && failed.is_usable()));
    run(&app, &caller, &space, ended).await
}

/// Restarts a space, whether it is running or not.
#[utoipa::path(
    post, path = "/spaces/{space}/restart", tag = "spaces", responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn restart(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> SpaceResult {
    let space = to_change(&app, &caller, &key, SpaceAction::Run)?;
    let status = app.replica.record(space.id(), space.placement.server);
    run(&app, &caller, &space, status).await
}

/// Stops a space.
#[utoipa::path(
    post, path = "/spaces/{space}/stop", tag = "spaces", responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn stop(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> SpaceResult {
    let space = to_change(&app, &caller, &key, SpaceAction::Run)?;
    change(&app, &caller, &space, |edit| edit.set(model::Space::desired, DesiredState::Stopped))
        .await
}

/// Deletes a space, with all volumes that are not marked to be kept.
#[utoipa::path(
    delete, path = "/spaces/{space}", tag = "spaces", responses((status = 204)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn delete(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let space = to_change(&app, &caller, &key, SpaceAction::Delete)?;
    // Volumes that outlast the space belong to its last owner.
    let (id, owner) = (space.id(), space.owner());
    let mut volumes = app.replica.list::<model::Volume>();
    volumes.retain(|volume| volume.space == id && volume.owner != owner);
    for volume in volumes {
        let edit = app.replica.edit(volume.id(), caller.author(), move |edit| {
            edit.set(model::Volume::owner, owner);
            Ok(())
        });
        edit.await?;
    }
    app.replica.delete(id, caller.author()).await?;
    tracing::info!(space = %space.id(), user = %caller.user, "space deleted");
    Ok(caller.answer(StatusCode::NO_CONTENT, &tombstone_token(space.id().into())))
}

/// Returns the space that a name or id refers to, if the caller may perform an action on it.
fn to_change(
    app: &App,
    caller: &Caller,
    key: &str,
    action: SpaceAction,
) -> Result<Doc<model::Space>, Problem> {
    Lookup::new(app).find_for(caller, key, action)
}

/// Requests that a space runs, and first ends the generation in `ended`.
async fn run(
    app: &App,
    caller: &Caller,
    space: &Doc<model::Space>,
    ended: Option<SpaceStatus>,
) -> SpaceResult {
    check_isolation(app, caller, space.template, space.placement.server)?;
    let committed = set_running(app, caller.author(), space, ended).await?;
    respond(app, caller, StatusCode::OK, &committed)
}

/// Edits a space, and returns its new state.
pub(super) async fn change(
    app: &App,
    caller: &Caller,
    space: &Doc<model::Space>,
    apply: impl FnOnce(&mut Edit<'_, model::Space>) + Send + 'static,
) -> SpaceResult {
    respond(app, caller, StatusCode::OK, &spaces::change(app, caller, space, apply).await?)
}

/// Returns the state of a space that an edit is based on, if the edit names one.
async fn base_of(
    app: &App,
    space: &Doc<model::Space>,
    basis: &EditBasis,
) -> Result<Option<Base>, Problem> {
    match basis.heads.is_empty() {
        true => Ok(None),
        false => Base::read(app, space, basis.clone()).await.map(Some),
    }
}

/// Like [`change`], but merges the edit with those since `base`.
async fn change_since(
    app: &App,
    caller: &Caller,
    space: &Doc<model::Space>,
    base: Option<Base>,
    apply: impl FnOnce(&mut Edit<'_, model::Space>) + Send + 'static,
) -> SpaceResult {
    let Some(base) = base else { return change(app, caller, space, apply).await };
    let changes = base.changes(apply);
    base.check(app, space, &changes).await?;
    respond(app, caller, StatusCode::OK, &merge::commit(app, caller, space, changes).await?)
}

/// Returns the response to a write, with the space's new state.
pub(super) fn respond(
    app: &App,
    caller: &Caller,
    status: StatusCode,
    committed: &Committed<model::Space>,
) -> SpaceResult {
    let lookup = Lookup::new(app);
    let Some(space) = lookup.space(committed.id) else {
        return Err(Problem::not_found("space", &committed.id.to_string()));
    };
    let change = committed.heads.first().map(ToString::to_string);
    tracing::info!(space = %committed.id, change, "change accepted");
    let mut token: CausalityToken = committed.token();
    token.extend(&document_token(&space));
    let shown = SpaceViews::new(app, &lookup).show(&space);
    Ok(caller.answer((status, Json(shown)), &token))
}
