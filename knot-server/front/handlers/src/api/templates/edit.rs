//! Creating a template, saving an edited file, and resolving a conflict.

use axum::{Json, extract::State};
use knot_api::{AppliedTemplate, EditTemplate, Resolution};
use knot_server_http::http::{
    body::{Body, Yaml},
    causality::WithToken,
    extract::PathParam,
};
use knot_server_rules::templates::edit;
use knot_server_state::{access::Caller, app::App, problem::Problem};

use super::applied;
use crate::api::endpoint::handlers;

handlers! {
    /// Creates a template from a file, unless its name is taken. Requires the permission `templates`.
    CREATE_TEMPLATE => create {
        request_body(content = Object, content_type = "application/yaml"),
        responses((status = 200, body = AppliedTemplate)),
    }

    /// Saves what has changed in a template's file. Requires the permission `templates`.
    ///
    /// Changes since `heads` to other fields are kept, and so are those to other lines of a script, job or
    /// read-me. Changes to the same fields or lines cause the error `clash`.
    CHANGE_TEMPLATE => edit {
        request_body = EditTemplate,
        responses((status = 200, body = AppliedTemplate)),
    }

    /// Resolves the conflict of a field, with one of its values or another one. Requires the permission
    /// `templates`.
    RESOLVE_TEMPLATE => resolve {
        request_body = Resolution,
        responses((status = 200, body = AppliedTemplate)),
    }
}

type Applied = Result<WithToken<Json<AppliedTemplate>>, Problem>;

async fn create(State(app): State<App>, caller: Caller, Yaml(text): Yaml) -> Applied {
    applied(&app, &caller, edit::create(&app, &caller, &text).await?)
}

async fn edit(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(request): Body<EditTemplate>,
) -> Applied {
    applied(&app, &caller, edit::edit(&app, &caller, &key, request).await?)
}

async fn resolve(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<Resolution>,
) -> Applied {
    applied(&app, &caller, edit::resolve(&app, &caller, &key, wanted).await?)
}
