//! Resolving the conflicts of a space. A value that changes the space passes the checks of the route
//! that normally sets its field.

use axum::{extract::State, http::StatusCode};
use knot_api::{EditSpace, Resolution, SetParameters, Space};
use knot_core::{model, replica::Doc};

use super::{SpaceResult, edit, parameters, respond, run, stop, to_change};
use crate::{
    access::{Caller, permissions::SpaceAction},
    api::merge,
    app::App,
    display::SEALED,
    http::{body::Body, extract::PathParam},
    problem::Problem,
    template_file::notation::text,
};

/// Resolves the conflict of a field, with one of its values or another one.
#[utoipa::path(
    post, path = "/spaces/{space}/resolve", tag = "spaces", request_body = Resolution,
    responses((status = 200, body = Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(in crate::api) async fn resolve(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<Resolution>,
) -> SpaceResult {
    let (field, value) = (wanted.field.as_str(), wanted.value.as_str());
    let parameter = parameters::entry(field, value);
    let action = match field {
        "desired" => SpaceAction::Run,
        _ if parameter.is_some() => SpaceAction::Parameters,
        _ => SpaceAction::Edit,
    };
    let space = to_change(&app, &caller, &key, action)?;
    let mut candidates = merge::candidates(&space, &wanted)?.into_iter().enumerate();
    // The value in effect needs no check, and a secret allows none.
    if let Some((rank, chosen)) = candidates.find(|(_, one)| text(field, one) == value)
        && (rank == 0 || (parameter.is_some() && value == SEALED))
    {
        let committed =
            merge::commit(&app, &caller, &space, [(wanted.field, chosen)].into()).await?;
        return respond(&app, &caller, StatusCode::OK, &committed);
    }
    let id = PathParam(space.id().to_string());
    match (field, value, parameter) {
        ("desired", "running", _) => run(&app, &caller, &space, None).await,
        ("desired", "stopped", _) => stop(State(app), caller, id).await,
        (.., Some(entry)) => {
            let request = SetParameters { parameters: [entry].into(), ..SetParameters::default() };
            parameters::set(State(app), caller, id, Body(request)).await
        }
        _ => edit::edit(State(app), caller, id, Body(as_edit(&space, field, value)?)).await,
    }
}

fn as_edit(space: &Doc<model::Space>, key: &str, value: &str) -> Result<EditSpace, Problem> {
    let mut request = EditSpace::default();
    match key.strip_prefix("depends_on/") {
        Some(other) => {
            let rest = space.depends_on.iter().map(ToString::to_string).filter(|id| id != other);
            request.depends_on =
                Some(rest.chain((value == "true").then(|| other.to_owned())).collect());
        }
        None => edit::set_field(&mut request, key, value)?,
    }
    Ok(request)
}
