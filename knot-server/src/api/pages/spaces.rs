//! The list of spaces, and the terminal page.

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::{
    model::{Space, Template},
    replica::Doc,
};

use super::{Visitor, conflict, frame::has_terminal};
use crate::{
    access::{
        App, Caller, Lookup,
        lookup::user_name,
        permissions::{self, Permission, SpaceAction},
    },
    api::{caller::PathParam, causality::recent, spaces::views::SpaceViews, types},
    notifications::banner,
    pages::{SpaceRights, SpaceRow, SpacesPage, TerminalPage, html},
};

pub(super) async fn page(State(app): State<App>, visitor: Visitor) -> Response {
    let lookup = Lookup::new(&app);
    let views = SpaceViews::new(&app, &lookup);
    let Visitor { caller, chrome } = visitor;
    let spaces = lookup.spaces_of(&caller);
    let mut rows: Vec<_> =
        spaces.iter().map(|space| row(views.show(space), rights(&caller, space))).collect();
    rows.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    let mut templates = app.replica.list::<Template>().into_iter();
    let any_template = templates
        .any(|template| !template.retired && permissions::may_use_template(&caller, &template));
    let token = recent(&app.replica, |id| {
        lookup.space(id).is_some_and(|space| permissions::may_see(&caller, &space))
    });
    let page = html(&SpacesPage {
        chrome,
        spaces: rows,
        any_template,
        offers: offers(&app, &lookup, &caller),
        user_id: caller.user.to_string(),
        may_with_others: rights_to_others(&caller),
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

/// Returns what a caller may do with a space.
pub(super) fn rights(caller: &Caller, space: &Doc<Space>) -> SpaceRights {
    let may = |action| permissions::may(caller, space, action);
    SpaceRights {
        enter: may(SpaceAction::Enter),
        run: may(SpaceAction::Run),
        delete: may(SpaceAction::Delete),
    }
}

/// Returns what a caller may do with spaces that other users will create or share while the page is
/// open.
fn rights_to_others(caller: &Caller) -> SpaceRights {
    match caller.may(Permission::SeeSpaces) {
        true => SpaceRights {
            enter: caller.may(Permission::EnterSpaces),
            run: caller.may(Permission::RunSpaces),
            delete: caller.may(Permission::ChangeSpaces),
        },
        // The caller sees only those that are shared.
        false => SpaceRights { enter: true, run: true, delete: false },
    }
}

pub(super) fn row(space: types::Space, may: SpaceRights) -> SpaceRow {
    SpaceRow {
        may,
        without_terminal: !has_terminal(&space),
        health: space.health,
        id: space.id,
        name: space.name,
        owner: space.owner,
        template: space.template,
        template_id: space.template_id,
        desired: space.desired,
        observed: space.observed,
        cause: space.cause,
        since: space.since,
        home: space.home,
        home_reachable: space.home_reachable,
        update_available: space.update_available,
        description: space.description,
        note: space.note,
        shares: space.shares,
        moving_to: space.moving_to,
        conflicts: space.conflicts.into_iter().map(conflict).collect(),
    }
}

pub(super) async fn terminal(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    let lookup = Lookup::new(&app);
    match lookup.find_to_enter(&visitor.caller, &key) {
        Ok(space) => TerminalPage {
            id: space.id().to_string(),
            name: lookup.space_name(&space),
            server: app.name.clone(),
            banner: banner(&app.replica),
        }
        .into_response(),
        Err(problem) => visitor.show_problem(problem),
    }
}
