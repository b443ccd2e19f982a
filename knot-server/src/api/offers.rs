//! Giving a space away: its owner offers it, and the other user accepts or declines.
//!
//! Accepting begins a new ownership. Shares, public ports and other offers name the old one, so they
//! end, even if another server grants them at the same time.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{AcceptedSpace, ForUser, Offer, Offers};
use knot_core::{
    id::Id,
    model::{Ownership, Space, User},
    replica::{Doc, EditError},
    schema::Edit,
};

use super::spaces::{self, views::SpaceViews};
use crate::{
    access::{
        Caller, Lookup,
        lookup::{find_user, user_name},
        permissions::{self, Action, OfferState, SpaceAction, offer_state},
    },
    app::App,
    auth::roles::Permission,
    http::{
        body::Body,
        causality::{WithToken, document_token, recent},
        extract::PathParam,
        list::ListQuery,
    },
    problem::{Code, Problem},
    spaces::quota::{self, Change},
};

type SpaceResult = Result<WithToken<(StatusCode, Json<knot_api::Space>)>, Problem>;

/// The warning for a new owner about the volumes.
const WARNING: &str = "The volumes still contain the previous owner's files, maybe with keys and \
                       passwords: delete what you should not have, and replace the secrets that you use.";

/// Lists the spaces that others want to give to the caller.
#[utoipa::path(get, path = "/me/offers", tag = "spaces", responses((status = 200, body = Offers)))]
pub(super) async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let lookup = Lookup::new(&app);
    let mut spaces = lookup.all_spaces();
    spaces.retain(|space| caller.may(Permission::OwnSpaces) && space.is_offered_to(caller.user));
    let offers = spaces.iter().map(|space| Offer {
        space: space.id().to_string(),
        name: lookup.space_name(space),
        owner: user_name(&app, space.owner()),
    });
    let mut offers: Vec<_> = offers.collect();
    offers.sort_by(|a, b| (&a.name, &a.space).cmp(&(&b.name, &b.space)));
    let token = recent::<Space>(&app.replica, |id| spaces.iter().any(|space| space.id() == id));
    query.answer(&caller, &Offers { offers }, &token)
}

/// Offers a space to a user, with its volumes. It changes hands once the other user accepts.
///
/// The volumes keep their content, including secrets: remove those first.
#[utoipa::path(
    post, path = "/spaces/{space}/transfer", tag = "spaces", request_body = ForUser,
    responses((status = 200, body = knot_api::Space)),
    params(("space" = String, Path, description = "The space's name or id."))
)]
pub(super) async fn offer(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(ForUser { user }): Body<ForUser>,
) -> SpaceResult {
    let space = Lookup::new(&app).find_for(&caller, &key, SpaceAction::Transfer)?;
    let user = find_user(&app, &user)?;
    if user.id() == space.owner() {
        let detail = format!("{} owns the space: choose another user", user.name);
        return Err(Problem::new(Code::InvalidValue, detail).of_field("user"));
    }
    let to = user.id();
    let insert = move |edit: &mut Edit<'_, Space>| {
        let ownership = edit.ownership;
        edit.put(Space::offers, &to, ownership);
    };
    let shown = spaces::change(&app, &caller, &space, insert).await?;
    tracing::info!(space = %space.id(), %to, by = %caller.user, "space offered");
    Ok(shown)
}

/// Withdraws the offer of a space to a user, unless the user has accepted it.
#[utoipa::path(
    delete, path = "/spaces/{space}/transfer/{user}", tag = "spaces",
    responses((status = 200, body = knot_api::Space)),
    params(
        ("space" = String, Path, description = "The space's name or id."),
        ("user" = String, Path, description = "The user's name or id."),
    )
)]
pub(super) async fn withdraw(
    State(app): State<App>,
    caller: Caller,
    PathParam((key, user)): PathParam<(String, String)>,
) -> SpaceResult {
    let space = Lookup::new(&app).find_for(&caller, &key, SpaceAction::Transfer)?;
    // A deleted user can only be identified by id.
    let to = match user.parse() {
        Ok(id) => id,
        Err(_) => find_user(&app, &user)?.id(),
    };
    let remove = move |edit: &mut Edit<'_, Space>| edit.remove_entry(Space::offers, &to);
    let shown = spaces::change(&app, &caller, &space, remove).await?;
    tracing::info!(space = %space.id(), %to, by = %caller.user, "offer of a space withdrawn");
    Ok(shown)
}

/// Accepts a space that another user has offered to the caller.
///
/// The previous owner loses access. Shares and public ports end. The volumes still contain what the
/// previous owner stored in them, including secrets.
#[utoipa::path(
    post, path = "/spaces/{space}/accept", tag = "spaces",
    responses((status = 200, body = AcceptedSpace)),
    params(("space" = String, Path, description = "The space's name or id, as in the offer."))
)]
pub(super) async fn accept(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<Json<AcceptedSpace>>, Problem> {
    permissions::check(&caller, Action::CreateSpace)?;
    let _guard = app.names.lock().await;
    let space = find(&app, &caller, &key, &[OfferState::Open, OfferState::Accepted])?;
    // Otherwise, an earlier attempt of the same request has succeeded.
    if space.is_offered_to(caller.user) {
        let user = app.replica.get(caller.user).ok_or_else(Problem::internal)?;
        check_names(&Lookup::new(&app), &space, &user)?;
        let change = Change::Accept(&space);
        let _quota = quota::admit(&app, caller.author(), caller.user, change).await?;
        let to = caller.user;
        let edit = app.replica.edit(space.id(), caller.author(), move |edit| {
            if !edit.is_offered_to(to) {
                return Err(EditError::Refused("the offer has just ended".to_owned()));
            }
            let term = edit.ownership.term.saturating_add(1);
            edit.set(Space::ownership, Ownership { term, user: to });
            Ok(())
        });
        edit.await.map_err(|error| match error {
            EditError::Refused(_) => Lookup::new(&app).not_found(&caller, &key),
            error => error.into(),
        })?;
        tracing::info!(space = %space.id(), from = %space.owner(), %to, "space accepted");
    }
    let space = app.replica.get(space.id()).ok_or_else(|| Problem::not_found("space", &key))?;
    let lookup = Lookup::new(&app);
    let shown = SpaceViews::new(&app, &lookup).show(&space);
    let accepted = AcceptedSpace { space: shown, warning: WARNING.to_owned() };
    Ok(caller.answer(Json(accepted), &document_token(&space)))
}

/// Declines a space that another user has offered to the caller.
#[utoipa::path(
    post, path = "/spaces/{space}/decline", tag = "spaces", responses((status = 204)),
    params(("space" = String, Path, description = "The space's name or id, as in the offer."))
)]
pub(super) async fn decline(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    permissions::check(&caller, Action::CreateSpace)?;
    let space = find(&app, &caller, &key, &[OfferState::Open])?;
    let user = caller.user;
    let edit = app.replica.edit(space.id(), caller.author(), move |edit| {
        edit.remove_entry(Space::offers, &user);
        Ok(())
    });
    let committed = edit.await?;
    tracing::info!(space = %space.id(), %user, "offer of a space declined");
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}

/// Returns the space with this name or id that was offered to the caller, if the offer is in one of
/// these states.
fn find(
    app: &App,
    caller: &Caller,
    key: &str,
    states: &[OfferState],
) -> Result<Doc<Space>, Problem> {
    let lookup = Lookup::new(app);
    let id = key.parse::<Id<Space>>().ok();
    let mut found = lookup.all_spaces();
    found.retain(|space| {
        offer_state(space, caller.user).is_some_and(|state| states.contains(&state))
            && id.map_or_else(|| lookup.space_name(space) == key, |id| space.id() == id)
    });
    match (found.pop(), found.is_empty()) {
        (Some(space), true) => Ok(space),
        (None, _) => Err(lookup.not_found(caller, key)),
        (Some(space), false) => {
            let ids: Vec<_> =
                found.iter().chain([&space]).map(|one| one.id().to_string()).collect();
            let detail = format!(
                "several spaces named {key} were offered to you: use one of the ids {}",
                ids.join(" or ")
            );
            Err(Problem::new(Code::AmbiguousName, detail))
        }
    }
}

/// Returns an error if a user cannot become the owner of a space, because another space of the user
/// has one of its names.
pub(super) fn check_names(
    lookup: &Lookup<'_>,
    space: &Doc<Space>,
    owner: &Doc<User>,
) -> Result<(), Problem> {
    let mut names = std::iter::once(&space.name).chain(space.alt_names.keys());
    match names.find(|name| lookup.is_taken(owner.id(), name, Some(space.id()))) {
        None => Ok(()),
        Some(name) => Err(Problem::new(
            Code::NameTaken,
            format!("{} already has a space named {name}: rename one of them first", owner.name),
        )),
    }
}
