//! The pages of all groups and of one, for admins.

use axum::{
    extract::State,
    response::{IntoResponse as _, Response},
};
use knot_core::model::Template;
use knot_server_http::{
    html::html,
    http::{
        causality::recent,
        extract::{PathParam, QueryParams},
    },
};
use knot_server_rules::accounts::groups::named;
use knot_server_state::{
    access::{
        lookup::template_names,
        permissions::{self, Action},
    },
    app::App,
    problem::Problem,
    table::Listed,
};
use knot_server_views::groups as api_groups;

use super::{
    Chrome, Listing, ListingQuery,
    users::{UserCounts, counts, recent_changes, roles_to_give},
    visitor::Visitor,
};

/// Maximum number of avatars in the row of a group.
const MAX_FACES: usize = 6;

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
    let ids: Vec<_> = named(app, group).iter().map(|(_, found)| found.id()).collect();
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

/// `/groups`.
#[derive(askama::Template)]
#[template(path = "groups.html")]
pub struct GroupsPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The groups, sorted by name.
    pub groups: Vec<GroupRow>,
    /// The search, the filters and the page.
    pub listing: Listing,
    /// The numbers in the tabs.
    pub counts: UserCounts,
}

/// `/groups/{name}`: the members and roles of a group.
#[derive(askama::Template)]
#[template(path = "group.html")]
pub struct GroupPage {
    /// The frame of the page.
    pub chrome: Chrome,
    /// The group, with one page of its members.
    pub group: GroupRow,
    /// The search among the members, and the page.
    pub listing: Listing,
    /// Names of the roles that the visitor can give.
    pub roles: Vec<String>,
}

/// A group in the list.
#[derive(Clone, Debug)]
pub struct GroupRow {
    /// The group's name.
    pub name: String,
    /// The group's description; may be empty.
    pub description: String,
    /// Names of the members.
    pub members: Vec<String>,
    /// Names of the roles that all members have.
    pub roles: Vec<String>,
    /// The name of the identity provider that manages the members.
    pub provider: Option<String>,
    /// The templates that are restricted to this group, as id and name.
    pub templates: Vec<(String, String)>,
}

impl Listed for GroupRow {
    const FILTERS: &[&str] = &["role"];

    fn texts(&self) -> Vec<&str> {
        self.members.iter().chain([&self.name, &self.description]).map(String::as_str).collect()
    }

    fn values(&self, _role: &str) -> Vec<&str> {
        self.roles.iter().map(String::as_str).collect()
    }
}
