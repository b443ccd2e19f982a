//! Limits on what the spaces of one user may use together: those of a user, of a group's members, and
//! of all users.

use axum::{Json, extract::State};
use knot_api::{Limits, UserLimits, amount};
use knot_core::{
    id::Id,
    model::{Amount, Amounts, DefaultLimits, Group, Resource, Space, User},
    replica::Doc,
};

use crate::{
    access::{
        Caller,
        lookup::{caller_document, find_user},
        permissions::{self, Action},
    },
    accounts::{groups, users},
    app::App,
    http::{
        body::Body,
        causality::{WithToken, document_token, recent},
        extract::PathParam,
    },
    problem::{Code, Problem},
    spaces::quota::Quota,
    template_file,
};

/// Changed limits: `None` removes a limit.
type Changes = Vec<(Resource, Option<Amount>)>;
type LimitsResult = Result<WithToken<Json<Limits>>, Problem>;
type UserLimitsResult = Result<WithToken<Json<UserLimits>>, Problem>;

/// Returns what the caller's spaces use, and how much they may.
#[utoipa::path(get, path = "/me/limits", tag = "limits", responses((status = 200, body = UserLimits)))]
pub(super) async fn mine(State(app): State<App>, caller: Caller) -> UserLimitsResult {
    let user = caller_document(&app, &caller)?;
    Ok(answer_user(&app, &caller, &user))
}

/// Returns what a user's spaces use, and how much they may. Requires the permission `users`.
#[utoipa::path(
    get, path = "/users/{user}/limits", tag = "limits",
    responses((status = 200, body = UserLimits)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(super) async fn of_user(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> UserLimitsResult {
    permissions::check(&caller, Action::Users)?;
    let user = find_user(&app, &key)?;
    Ok(answer_user(&app, &caller, &user))
}

/// Changes a user's own limits. Requires the permission `users`, and all permissions of the user.
///
/// Nothing stops if the user's spaces exceed a new limit.
#[utoipa::path(
    patch, path = "/users/{user}/limits", tag = "limits", request_body = Limits,
    responses((status = 200, body = UserLimits)),
    params(("user" = String, Path, description = "The user's name or id."))
)]
pub(super) async fn edit_user(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
    Body(wanted): Body<Limits>,
) -> UserLimitsResult {
    let user = users::find_to_change(&app, &caller, &key)?;
    let changes = parse(&wanted)?;
    let edit = app.replica.edit(user.id(), caller.author(), move |edit| {
        let (before, after) = (edit.limits.clone(), changed(&edit.limits, changes));
        edit.replace(User::limits, &before, &after);
        Ok(())
    });
    edit.await?;
    tracing::info!(user = %user.id(), by = %caller.user, "limits of a user changed");
    let user = app.replica.get(user.id()).ok_or_else(Problem::internal)?;
    Ok(answer_user(&app, &caller, &user))
}

/// Returns the limits of a group's members. Requires the permission `users`.
#[utoipa::path(
    get, path = "/groups/{group}/limits", tag = "limits", responses((status = 200, body = Limits)),
    params(("group" = String, Path, description = "The group's name."))
)]
pub(super) async fn of_group(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
) -> LimitsResult {
    permissions::check(&caller, Action::Users)?;
    let group = groups::find(&app, &name)?;
    Ok(caller.answer(Json(show(&group.limits)), &document_token(&group)))
}

/// Changes the limits of a group's members. Requires the permission `users`, and all permissions of the
/// group's roles.
///
/// They apply to each member separately. A user's own limits override them. If a user is in several
/// groups, the largest limit applies.
#[utoipa::path(
    patch, path = "/groups/{group}/limits", tag = "limits", request_body = Limits,
    responses((status = 200, body = Limits)),
    params(("group" = String, Path, description = "The group's name."))
)]
pub(super) async fn edit_group(
    State(app): State<App>,
    caller: Caller,
    PathParam(name): PathParam,
    Body(wanted): Body<Limits>,
) -> LimitsResult {
    let group = groups::find_to_change(&app, &caller, &name)?;
    let changes = parse(&wanted)?;
    let edit = app.replica.edit(group.id(), caller.author(), move |edit| {
        let (before, after) = (edit.limits.clone(), changed(&edit.limits, changes));
        edit.replace(Group::limits, &before, &after);
        Ok(())
    });
    edit.await?;
    tracing::info!(group = %group.id(), by = %caller.user, "limits of a group changed");
    let group = app.replica.get(group.id()).ok_or_else(Problem::internal)?;
    Ok(caller.answer(Json(show(&group.limits)), &document_token(&group)))
}

/// Returns the limits of all users for whom no other limit applies. Requires the permission `users`.
#[utoipa::path(get, path = "/limits", tag = "limits", responses((status = 200, body = Limits)))]
pub(super) async fn default(State(app): State<App>, caller: Caller) -> LimitsResult {
    permissions::check(&caller, Action::Users)?;
    Ok(answer_default(&app, &caller))
}

/// Changes the limits of all users for whom no other limit applies. Requires the permission `users`.
#[utoipa::path(
    patch, path = "/limits", tag = "limits", request_body = Limits,
    responses((status = 200, body = Limits))
)]
pub(super) async fn edit_default(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<Limits>,
) -> LimitsResult {
    permissions::check(&caller, Action::Users)?;
    let changes = parse(&wanted)?;
    let edit = app.replica.put(DefaultLimits::id(), caller.author(), move |edit| {
        let (before, after) = (edit.limits.clone(), changed(&edit.limits, changes));
        edit.replace(DefaultLimits::limits, &before, &after);
        Ok(())
    });
    edit.await?;
    tracing::info!(by = %caller.user, "default limits changed");
    Ok(answer_default(&app, &caller))
}

fn answer_default(app: &App, caller: &Caller) -> WithToken<Json<Limits>> {
    let default = app.replica.get(DefaultLimits::id());
    let token = default.as_ref().map(document_token).unwrap_or_default();
    let limits = default.map(|default| show(&default.limits)).unwrap_or_default();
    caller.answer(Json(limits), &token)
}

fn answer_user(app: &App, caller: &Caller, user: &Doc<User>) -> WithToken<Json<UserLimits>> {
    let owns =
        |space: Id<Space>| app.replica.get(space).is_some_and(|space| space.owner() == user.id());
    let mut token = document_token(user);
    token.extend(&recent::<Group>(&app.replica, |_| true));
    token.extend(&recent::<DefaultLimits>(&app.replica, |_| true));
    token.extend(&recent::<Space>(&app.replica, owns));
    caller.answer(Json(of(app, user)), &token)
}

/// Returns what a user's spaces use, and how much they may.
pub(crate) fn of(app: &App, user: &Doc<User>) -> UserLimits {
    UserLimits { own: show(&user.limits), usage: Quota::of(app, user.id()).usage() }
}

/// Returns limits in the API's form. A request with the same values changes nothing.
fn show(limits: &Amounts) -> Limits {
    let text = |resource: Resource| {
        let limit = *limits.get(&resource)?;
        Some(match (resource, limit) {
            (Resource::Memory | Resource::Disk, Amount::Number(bytes)) => {
                template_file::size(bytes)
            }
            _ => amount(resource.as_str(), limit.number()),
        })
    };
    Limits {
        spaces: text(Resource::Spaces),
        running: text(Resource::Running),
        cpus: text(Resource::Cpus),
        memory: text(Resource::Memory),
        disk: text(Resource::Disk),
    }
}

fn parse(wanted: &Limits) -> Result<Changes, Problem> {
    let Limits { spaces, running, cpus, memory, disk } = wanted;
    let fields = [
        (Resource::Spaces, spaces),
        (Resource::Running, running),
        (Resource::Cpus, cpus),
        (Resource::Memory, memory),
        (Resource::Disk, disk),
    ];
    let given = fields.into_iter().filter_map(|(resource, text)| Some((resource, text.as_ref()?)));
    let parse = |(resource, text): (Resource, &String)| {
        parse_limit(resource, text.trim()).map(|limit| (resource, limit))
    };
    given.map(parse).collect()
}

fn parse_limit(resource: Resource, text: &str) -> Result<Option<Amount>, Problem> {
    let number = match (resource, text) {
        (_, "") => return Ok(None),
        (_, "unlimited") => return Ok(Some(Amount::Unlimited)),
        (Resource::Spaces | Resource::Running, _) => text
            .parse::<u64>()
            .map_err(|_| format!("invalid number of spaces `{text}`: expected a number such as 5")),
        (Resource::Cpus, _) => template_file::parse_cpus(text).map_err(|error| error.to_string()),
        (Resource::Memory | Resource::Disk, _) => {
            template_file::parse_size(text).map_err(|error| error.to_string())
        }
    };
    let number = number.map_err(|why| {
        let detail = format!("{why}, or `unlimited`");
        Problem::new(Code::InvalidValue, detail).of_field(resource.as_str())
    })?;
    Ok(Some(Amount::Number(number)))
}

fn changed(limits: &Amounts, changes: Changes) -> Amounts {
    let mut limits = limits.clone();
    for (resource, limit) in changes {
        match limit {
            Some(limit) => limits.insert(resource, limit),
            None => limits.remove(&resource),
        };
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_that_are_shown_can_be_sent_back() {
        let limits = Amounts::from([
            (Resource::Spaces, Amount::Number(5)),
            (Resource::Running, Amount::Unlimited),
            (Resource::Cpus, Amount::Number(2_500)),
            (Resource::Memory, Amount::Number(3 << 29)),
        ]);
        let shown = show(&limits);
        let texts = [&shown.spaces, &shown.running, &shown.cpus, &shown.memory, &shown.disk];
        let texts = texts.map(|text| text.as_deref().unwrap_or_default());
        assert_eq!(texts, ["5", "unlimited", "2.5", "1536m", ""]);
        assert_eq!(changed(&Amounts::new(), parse(&shown).unwrap()), limits);
        let without = Limits { spaces: Some(String::new()), ..Limits::default() };
        assert!(!changed(&limits, parse(&without).unwrap()).contains_key(&Resource::Spaces));
    }

    #[test]
    fn an_invalid_limit_names_its_field() {
        for (resource, text) in
            [(Resource::Spaces, "-1"), (Resource::Cpus, "two"), (Resource::Disk, "lots")]
        {
            let problem = parse_limit(resource, text).unwrap_err();
            assert_eq!(problem.field.as_deref(), Some(resource.as_str()));
            assert!(problem.detail.ends_with(", or `unlimited`"), "{}", problem.detail);
        }
    }
}
