//! Giving a space away: its owner offers it, and the other user accepts or declines.

use axum::{extract::State, http::StatusCode, response::Response};
use knot_api::{AcceptedSpace, ForUser, Offers};
use knot_core::model::Space;
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token, recent},
    extract::PathParam,
    json::Json,
    list::ListQuery,
};
use knot_server_rules::spaces::owners;
use knot_server_state::{
    access::{Caller, Lookup},
    app::App,
    problem::Problem,
};
use knot_server_views::{offers::all, spaces::SpaceViews};

use super::spaces;
use crate::api::endpoint::handlers;

handlers! {
    /// Lists the spaces that others want to give to the caller.
    LIST_OFFERS => list { responses((status = 200, body = Offers)) }

    /// Offers a space to a user, with its volumes. It changes hands once the other user accepts.
    ///
    /// The volumes keep their content, including secrets: remove those first.
    OFFER_SPACE => offer {
        request_body = ForUser,
        responses((status = 200, body = knot_api::Space)),
    }

    /// Withdraws the offer of a space to a user, unless the user has accepted it.
    WITHDRAW_SPACE => withdraw { responses((status = 200, body = knot_api::Space)) }

    /// Accepts a space that another user has offered to the caller.
    ///
    /// The previous owner loses access. Shares and public ports end. The volumes still contain what the
    /// previous owner stored in them, including secrets.
    ACCEPT_SPACE => accept { responses((status = 200, body = AcceptedSpace)) }

    /// Declines a space that another user has offered to the caller.
    DECLINE_SPACE => decline { responses((status = 204)) }
}

type SpaceResult = Result<WithToken<(StatusCode, Json<knot_api::Space>)>, Problem>;

/// The warning for a new owner about the volumes.
const WARNING: &str = "The volumes still contain the previous owner's files, maybe with keys and \
                       passwords: delete what you should not have, and replace the secrets that you use.";

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let lookup = Lookup::new(&app);
    let offers = all(&app, &lookup, &caller);
    let token = recent::<Space>(&app.replica, |id| {
        offers.iter().any(|offer| offer.space == id.to_string())
    });
    query.answer(&caller, &Offers { offers }, &token)
}

async fn offer(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(ForUser { user }): Body<ForUser>,
) -> SpaceResult {
    let committed = owners::offer(&app, &caller, &key, &user).await?;
    spaces::respond(&app, &caller, StatusCode::OK, &committed)
}

async fn withdraw(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, user)): PathParam<(String, String)>,
) -> SpaceResult {
    let committed = owners::withdraw(&app, &caller, &key, &user).await?;
    spaces::respond(&app, &caller, StatusCode::OK, &committed)
}

async fn accept(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<AcceptedSpace>>, Problem> {
    let space = owners::accept(&app, &caller, &key).await?;
    let lookup = Lookup::new(&app);
    let shown = SpaceViews::new(&app, &lookup).show(&space);
    let accepted = AcceptedSpace { space: shown, warning: WARNING.to_owned() };
    Ok(caller.answer(Json(accepted), &document_token(&space)))
}

async fn decline(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let committed = owners::decline(&app, &caller, &key).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}
