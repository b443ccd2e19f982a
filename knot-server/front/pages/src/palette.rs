//! The options of the command palette.

mod ports;
mod ranking;

use askama::Template;
use axum::{Extension, extract::State, response::Response};
use knot_server_http::{html::html, http::extract::QueryParams};
use knot_server_state::{
    access::{Caller, lookup::template_names, permissions},
    app::{App, cluster},
    auth::roles::Permission,
    names::users,
};
use knot_server_views::feed::Feed;
use serde::Deserialize;

use super::{Search, SpaceRow, rows::ListedSpace, visitor::Visitor};

/// `/search`: a fragment that the palette shows.
#[derive(Template)]
#[template(path = "palette.html")]
pub struct Palette {
    /// The effect of choosing a space, such as `stop`; `None` opens it.
    pub verb: Option<&'static str>,
    /// The matching spaces.
    pub spaces: Vec<SpaceRow>,
    /// The other options, by their heading.
    pub groups: Vec<(&'static str, Vec<PaletteOption>)>,
}

/// An option of the palette.
#[derive(Clone, Debug)]
pub struct PaletteOption {
    /// The name of its icon.
    pub icon: &'static str,
    /// Its text.
    pub label: String,
    /// What choosing it does.
    pub effect: Effect,
}

/// The effect of an option of the palette.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Opens the page with this path or URL.
    Opens(String),
    /// Continues the search with this text.
    Types(&'static str),
    /// Clicks the button with this selector.
    Clicks(&'static str),
}

/// Maximum number of options below one heading.
const MAX_OPTIONS: usize = 5;
/// Maximum number of spaces that are checked for whether a verb applies to them.
const MAX_CANDIDATES: usize = 500;
const VERBS: [&str; 3] = ["start", "stop", "restart"];

#[derive(Deserialize)]
pub(super) struct PaletteQuery {
    #[serde(default)]
    q: String,
}

pub(super) async fn options(
    State(app): State<App>,
    Extension(feed): Extension<Feed>,
    Visitor { caller, .. }: Visitor,
    QueryParams(PaletteQuery { q }): QueryParams<PaletteQuery>,
) -> Response {
    let (first, rest) = q.split_once(' ').unwrap_or_default();
    let verb = VERBS.into_iter().find(|verb| verb.eq_ignore_ascii_case(first));
    let text = if verb.is_some() { rest } else { &q }.trim();
    let search = Search::new(text);

    let found = feed.spaces(&app, |table| {
        let count = if verb.is_some() { MAX_CANDIDATES } else { MAX_OPTIONS };
        let best = ranking::best(table, &caller, text, count).into_iter();
        let rows = best.map(|space| ListedSpace::new(&caller, space.clone()).row(&app, &caller));
        let rows = rows.filter(|row| verb.is_none_or(|verb| row.offers().contains(&verb)));
        rows.take(MAX_OPTIONS).collect()
    });
    let spaces = found.await;

    let ports = match verb {
        Some(_) => Vec::new(),
        None => ports::options(&app, &caller, &search).await,
    };
    let mut groups = vec![("Ports", ports), ("Commands", commands(&caller))];
    if !text.is_empty() {
        groups.extend(others(&app, &caller, text, &search));
    }
    groups.retain_mut(|(_, options)| {
        options.retain(|option| verb.is_none() && search.finds(&[&option.label, synonyms(option)]));
        options.sort_by_key(|option| option.label != text);
        options.truncate(MAX_OPTIONS);
        !options.is_empty()
    });
    html(&Palette { verb, spaces, groups })
}

fn commands(caller: &Caller) -> Vec<PaletteOption> {
    use Permission::{Account, Activity, Backups, OwnSpaces, Servers, Templates, Users, Variables};
    let opens = |path: &str| Effect::Opens(path.to_owned());
    let all = [
        (Some(OwnSpaces), "plus", "New space", opens("/spaces/new")),
        (None, "start", "Start a space…", Effect::Types("start ")),
        (None, "stop", "Stop a space…", Effect::Types("stop ")),
        (None, "restart", "Restart a space…", Effect::Types("restart ")),
        (None, "key", "Add SSH key", opens("/account#keys")),
        (None, "globe", "Open a port…", Effect::Types("open port ")),
        (Some(OwnSpaces), "share", "Share a port…", Effect::Types("share port ")),
        (Some(Account), "key", "Create API token", opens("/account#add-token")),
        (Some(Users), "link", "Invite user", opens("/users#invite")),
        (Some(Servers), "server", "Add server", opens("/servers#add")),
        (None, "space", "Go to spaces", opens("/")),
        (None, "template", "Go to templates", opens("/templates")),
        (None, "volume", "Go to volumes", opens("/volumes")),
        (None, "undo", "Undelete: go to recently deleted", opens("/deleted")),
        (None, "server", "Go to servers", opens("/servers")),
        (Some(Users), "users", "Go to users", opens("/users")),
        (Some(Users), "users", "Go to groups", opens("/groups")),
        (Some(Users), "users", "Go to roles", opens("/roles")),
        (Some(Users), "users", "Go to identity providers", opens("/providers")),
        (Some(Variables), "variable", "Go to variables", opens("/variables")),
        (Some(Activity), "activity", "Go to activity", opens("/activity")),
        (Some(Backups), "backup", "Go to backups", opens("/backups")),
        (Some(Templates), "plus", "New template", opens("/templates/new")),
        (None, "settings", "Account settings", opens("/account")),
        (Some(Account), "lock", "Git and secrets", opens("/account/secrets")),
        (None, "book", "Open the manual", opens("/manual")),
        (None, "theme", "Change theme: light, dark or system", Effect::Clicks("#theme")),
        (None, "keyboard", "Keyboard shortcuts", Effect::Clicks("#show-shortcuts")),
        (None, "signout", "Sign out", Effect::Clicks("#sign-out button")),
    ];
    all.into_iter()
        .filter(|(needs, ..)| needs.is_none_or(|permission| caller.may(permission)))
        .map(|(_, icon, label, effect)| PaletteOption { icon, label: label.to_owned(), effect })
        .collect()
}

/// Returns other words by which users look for a command.
fn synonyms(option: &PaletteOption) -> &'static str {
    match &option.effect {
        Effect::Opens(path) => match path.as_str() {
            "/spaces/new" | "/templates/new" => "add create",
            "/account#add-token" => "add new",
            "/users#invite" => "add create new invitation",
            "/servers#add" => "new invite join token",
            "/account" => "password passkey second factor",
            "/account/secrets" => "dotfiles identity email registry",
            "/manual" => "help book docs documentation",
            _ => "",
        },
        Effect::Clicks("#show-shortcuts") => "help",
        Effect::Clicks("#sign-out button") => "log out logout",
        Effect::Clicks(_) | Effect::Types(_) => "",
    }
}

/// Returns the templates, users and servers whose pages the caller can open.
fn others(
    app: &App,
    caller: &Caller,
    text: &str,
    search: &Search,
) -> [(&'static str, Vec<PaletteOption>); 3] {
    let option = |icon, label: &str, path| PaletteOption {
        icon,
        label: label.to_owned(),
        effect: Effect::Opens(path),
    };
    let templates = template_names(app).0.into_iter();
    let templates = templates
        .filter(|template| permissions::may_use_template(caller, template))
        .map(|one| option("template", &one.name, format!("/templates/{}", one.id())));
    let users = caller.may(Permission::Users).then(|| {
        let all = users::candidates(&app.replica, search.words());
        let similar = all.filter(|user| user.name != text && search.finds(&[&user.name]));
        users::stored_as(&app.replica, text).into_iter().chain(similar)
    });
    let users = users.into_iter().flatten().take(MAX_OPTIONS);
    let users = users.map(|user| option("users", &user.name, format!("/users/{}", user.id())));
    let servers = cluster::members(app).into_iter();
    let servers = servers.map(|one| option("server", &one.name, format!("/servers/{}", one.id())));
    [("Templates", templates.collect()), ("Users", users.collect()), ("Servers", servers.collect())]
}
