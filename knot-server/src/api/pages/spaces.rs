//! The list of spaces.

mod select;

use axum::{
    Extension,
    extract::State,
    http::HeaderMap,
    response::{IntoResponse as _, Response},
};

use super::{Visitor, new_space::choices, rows::ListedSpace};
use crate::{
    access::{
        App, Caller, Lookup, Problem,
        lookup::user_name,
        permissions::{self, Permission},
    },
    api::{caller::QueryParams, causality::recent, events::feed::Feed, types},
    pages::{SpaceQuery, SpacesPage, html},
};

/// The header in which an open page names its rows when it refreshes.
const SHOWN: &str = "knot-shown";

pub(super) async fn page(
    State(app): State<App>,
    Extension(feed): Extension<Feed>,
    visitor: Visitor,
    headers: HeaderMap,
    query: Result<QueryParams<SpaceQuery>, Problem>,
) -> Response {
    let QueryParams(mut query) = match query {
        Ok(query) => query,
        Err(problem) => return visitor.show_problem(problem),
    };
    let Visitor { caller, chrome } = visitor;
    let all = ListedSpace::all(&app, &feed, &caller).await;
    let shown = headers.get(SHOWN).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (rows, counts) = select::select(&all, &mut query, shown);
    let lookup = Lookup::new(&app);
    let token = recent(&app.replica, |id| {
        lookup.space(id).is_some_and(|space| permissions::may_see(&caller, &space))
    });
    let page = html(&SpacesPage {
        chrome,
        query,
        spaces: rows.iter().map(|space| space.row(&app, &caller)).collect(),
        counts,
        templates: choices(&app, &caller).into_iter().map(|(_, choice)| choice).collect(),
        offers: offers(&app, &lookup, &caller),
    });
    caller.answer(page, &token).into_response()
}

/// Returns the spaces that others want to give to the caller, by name.
fn offers(app: &App, lookup: &Lookup<'_>, caller: &Caller) -> Vec<types::Offer> {
    let mut spaces = lookup.all_spaces();
    spaces.retain(|space| caller.may(Permission::OwnSpaces) && space.is_offered_to(caller.user));
    let offers = spaces.iter().map(|space| types::Offer {
        space: space.id().to_string(),
        name: lookup.space_name(space),
        owner: user_name(app, space.owner()),
    });
    let mut offers: Vec<_> = offers.collect();
    offers.sort_by(|a, b| (&a.name, &a.space).cmp(&(&b.name, &b.space)));
    offers
}
