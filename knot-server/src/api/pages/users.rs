//! The pages of users, groups and roles.

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::{
    clock::Timestamp,
    model::{Group, Provider, ProviderTrust, Role, SignIns, Template, Token, User},
    replica::{CausalityToken, Doc, Replica},
};

use super::Visitor;
use crate::{
    access::{
        App, Caller, Problem,
        lookup::{find_user, template_names},
        permissions::{self, Action, Permission, Permissions},
        rights,
        users::DEFAULT_ROLE,
    },
    api::{
        caller::{PathParam, QueryParams},
        causality::recent,
        groups as api_groups, limits, providers as api_providers, roles as api_roles,
        sign_in::openid,
        users::{credentials, to_api},
    },
    pages::{
        GroupPage, GroupRow, GroupsPage, Listing, ListingQuery, ProvidersPage, RoleChoice, RoleRow,
        RolesPage, SignInProtection, UserCounts, UserPage, UserRow, UsersPage, html,
    },
};

pub(super) async fn users(
    State(app): State<App>,
    visitor: Visitor,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Users) {
        return visitor.show_problem(problem);
    }
    let Visitor { caller, chrome } = visitor;
    let users = app.replica.list::<User>();
    let mut rows: Vec<_> = users.iter().map(|user| user_row(&app, user)).collect();
    rows.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    let page = html(&UsersPage {
        chrome,
        listing: Listing::select(&query, &mut rows),
        counts: counts(&app),
        users: rows,
        roles: roles_to_give(&app, &caller, &[DEFAULT_ROLE.to_owned()]),
        groups: group_names(&app, &caller),
    });
    caller.answer(page, &recent_changes(&app.replica)).into_response()
}

fn user_row(app: &App, user: &Doc<User>) -> UserRow {
    let shown = to_api(app, user);
    let mut contact = vec![user.display_name.as_str(), user.email.as_str()];
    contact.retain(|part| !part.is_empty());
    let records = app.replica.all_records::<SignIns>(user.id()).into_iter();
    UserRow {
        id: shown.id,
        name: shown.name,
        roles: shown.roles,
        groups: shown.groups,
        usage: limits::of(app, user).usage,
        disabled: shown.disabled,
        has_password: user.password().is_some(),
        provider: shown.provider,
        contact: contact.join(", "),
        protection: protection(app, user),
        last_sign_in: records.flat_map(|(_, one)| one.sessions).map(|one| one.started).max(),
    }
}

fn protection(app: &App, user: &User) -> SignInProtection {
    let provider = user.provider.and_then(|provider| app.replica.get(provider));
    if user.valid_passkeys().any(|(_, key)| !key.restriction.has_expired(Timestamp::now())) {
        SignInProtection::Passkey
    } else if user.totp_secret().is_some() {
        SignInProtection::Authenticator
    } else if provider.is_some_and(|one| one.trusted_with.contains(&ProviderTrust::SecondFactor)) {
        SignInProtection::Provider
    } else {
        SignInProtection::None
    }
}

fn counts(app: &App) -> UserCounts {
    UserCounts {
        users: app.replica.list::<User>().len(),
        groups: app.replica.list::<Group>().len(),
        roles: api_roles::all(app).len(),
    }
}

/// Returns the roles that a caller can give. Those in `chosen` are chosen.
fn roles_to_give(app: &App, caller: &Caller, chosen: &[String]) -> Vec<RoleChoice> {
    let roles = api_roles::all(app).into_iter();
    roles
        .filter(|role| caller.permissions.includes(granted(&role.permissions)))
        .map(|role| RoleChoice {
            chosen: chosen.contains(&role.name),
            name: role.name,
            description: role.description,
        })
        .collect()
}

fn granted(names: &[String]) -> Permissions {
    names.iter().filter_map(|name| Permission::from_name(name)).collect()
}

/// Returns the groups whose members admins manage.
fn group_names(app: &App, caller: &Caller) -> Vec<String> {
    api_groups::all(app, caller)
        .into_iter()
        .filter(|group| group.provider.is_none())
        .map(|group| group.name)
        .collect()
}

/// Returns the token for everything that decides what users may do.
fn recent_changes(replica: &Replica) -> CausalityToken {
    let mut token = recent::<User>(replica, |_| true);
    token.extend(&recent::<Group>(replica, |_| true));
    token.extend(&recent::<Role>(replica, |_| true));
    token
}

pub(super) async fn user(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(key): PathParam,
) -> Response {
    let found = permissions::check(&visitor.caller, Action::Users);
    let user = match found.and_then(|()| find_user(&app, &key)) {
        Ok(user) => user,
        Err(problem) => return visitor.show_problem(problem),
    };
    let Visitor { caller, chrome } = visitor;
    let row = user_row(&app, &user);
    let mut other_groups = group_names(&app, &caller);
    other_groups.retain(|group| !row.groups.contains(group));
    let page = html(&UserPage {
        chrome,
        is_self: user.id() == caller.user,
        may_change: caller.permissions.includes(rights(&app.replica, &user).0),
        roles: roles_to_give(&app, &caller, &row.roles),
        other_groups,
        limits: limits::of(&app, &user).own,
        credentials: credentials::show(&app, &caller, &user),
        account: format!("users/{}", user.id()),
        user: row,
    });
    let mut token = recent_changes(&app.replica);
    token.extend(&recent::<Token>(&app.replica, |_| true));
    caller.answer(page, &token).into_response()
}

pub(super) async fn groups(
    State(app): State<App>,
    visitor: Visitor,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Users) {
        return visitor.show_problem(problem);
    }
    let Visitor { caller, chrome } = visitor;
    let groups = api_groups::all(&app, &caller).into_iter();
    let mut groups = groups.map(|group| group_row(&app, group)).collect();
    let listing = Listing::select(&query, &mut groups);
    let page = html(&GroupsPage { chrome, groups, listing, counts: counts(&app) });
    let mut token = recent_changes(&app.replica);
    token.extend(&recent::<Template>(&app.replica, |_| true));
    caller.answer(page, &token).into_response()
}

pub(super) async fn group(
    State(app): State<App>,
    visitor: Visitor,
    PathParam(name): PathParam,
    QueryParams(query): QueryParams<ListingQuery>,
) -> Response {
    let found = permissions::check(&visitor.caller, Action::Users).and_then(|()| {
        let mut groups = api_groups::all(&app, &visitor.caller).into_iter();
        groups.find(|group| group.name == name).ok_or_else(|| Problem::not_found("group", &name))
    });
    let mut group = match found {
        Ok(group) => group_row(&app, group),
        Err(problem) => return visitor.show_problem(problem),
    };
    let Visitor { caller, chrome } = visitor;
    let listing = Listing::select(&query, &mut group.members);
    let roles = roles_to_give(&app, &caller, &group.roles).into_iter();
    let roles = roles.filter(|role| !role.chosen).map(|role| role.name).collect();
    let page = html(&GroupPage { chrome, group, listing, roles });
    caller.answer(page, &recent_changes(&app.replica)).into_response()
}

fn group_row(app: &App, group: knot_api::Group) -> GroupRow {
    GroupRow {
        templates: restricted_to(app, &group.name),
        name: group.name,
        description: group.description,
        members: group.members,
        roles: group.roles,
        provider: group.provider,
    }
}

/// Returns the templates that are restricted to a group, as id and name, by name.
fn restricted_to(app: &App, group: &str) -> Vec<(String, String)> {
    let groups = app.replica.list::<Group>();
    let ids: Vec<_> =
        groups.iter().filter(|found| found.name == group).map(|found| found.id()).collect();
    let (templates, names) = template_names(app);
    let mut restricted: Vec<_> = templates
        .iter()
        .filter(|template| ids.iter().any(|id| template.groups.contains(id)))
        .map(|template| {
            let name = names.of(template.id().uuid()).unwrap_or_default();
            (template.id().to_string(), name.to_owned())
        })
        .collect();
    restricted.sort_by(|a, b| (&a.1, &a.0).cmp(&(&b.1, &b.0)));
    restricted
}

pub(super) async fn roles(State(app): State<App>, visitor: Visitor) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Users) {
        return visitor.show_problem(problem);
    }
    let Visitor { caller, chrome } = visitor;
    let users = app.replica.list::<User>();
    let users: Vec<_> = users.iter().map(|user| to_api(&app, user)).collect();
    let rows = api_roles::all(&app).into_iter().map(|role| {
        let has_all = caller.permissions.includes(granted(&role.permissions));
        RoleRow {
            members: users.iter().filter(|user| user.roles.contains(&role.name)).count(),
            may_change: !role.built_in && has_all,
            name: role.name,
            description: role.description,
            permissions: role.permissions,
            built_in: role.built_in,
            second_factor: role.second_factor,
            may_protect: has_all,
        }
    });
    let grantable = caller.permissions.iter().map(|permission| permission.as_str().to_owned());
    let page = html(&RolesPage {
        chrome,
        counts: counts(&app),
        roles: rows.collect(),
        grantable: grantable.collect(),
    });
    caller.answer(page, &recent_changes(&app.replica)).into_response()
}

pub(super) async fn providers(State(app): State<App>, visitor: Visitor) -> Response {
    if let Err(problem) = permissions::check(&visitor.caller, Action::Users) {
        return visitor.show_problem(problem);
    }
    let Visitor { caller, chrome } = visitor;
    let page = html(&ProvidersPage {
        chrome,
        counts: counts(&app),
        providers: api_providers::all(&app),
        roles: api_roles::all(&app).into_iter().map(|role| role.name).collect(),
        redirect_uri: format!("{}{}", app.address(), openid::CALLBACK),
        may_change: api_providers::check_change(&caller).is_ok(),
    });
    caller.answer(page, &recent::<Provider>(&app.replica, |_| true)).into_response()
}
