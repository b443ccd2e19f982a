//! Calls every route of the API as every built-in role, and compares the statuses with the table in
//! `routes.txt`.

mod entries;
mod requests;

use std::{env, fs, path::Path};

use reqwest::{Method, StatusCode};

use self::requests::Requests;
use crate::api::fixture::{Client, within};

/// The methods, in the order of the table.
const METHODS: [Method; 5] =
    [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
/// Routes that fail for admins too. This server has neither Nomad nor an SSH gateway, only an owner
/// can consent or copy, no admin is confined, and no home stores an editor, runs a service or plans a stop. The others need a browser: the modules
/// `passkeys` and `openid` test them. A store has replaced the keepers, whose drills `api::keeper_admin` tests.
const UNAVAILABLE: [&str; 16] = [
    "POST /spaces/{space}/services/{service}/restart",
    "POST /keepers/drills",
    "GET /me/confinement",
    "POST /editor",
    "PUT /editor",
    "POST /spaces/{space}/postpone",
    "POST /spaces/{space}/copy",
    "PUT /spaces/{space}/consent",
    "GET /nodes/{node}/recover",
    "POST /nodes/{node}/recover",
    "GET /ssh",
    "GET /me/passkeys/options",
    "POST /me/passkeys",
    "GET /sign-in/passkey/options",
    "POST /sign-in/passkey",
    "POST /sign-in/code",
];
/// The column for requests without credentials.
const NOBODY: &str = "nobody";
/// The column for a confined token of the user who owns the spaces.
const CONFINED: &str = "confined";
/// The column for that token, if it has created the spaces.
const CREATOR: &str = "creator";
/// The first lines of the table.
const LEGEND: &str = "\
# The status that each role gets from each route. What the path names belongs to another user, and
# templates are restricted to a group of others. 401: sign in first, 403: not allowed, 404: hidden.
# `confined` is a confined token of that user, and `creator` one that has created the space.
# Created by the test `every_route_as_every_role` with KNOT_UPDATE_ROUTES=1.
";

/// A route of the API.
pub(crate) struct Route {
    method: Method,
    /// The path below `/api/v1`, with placeholders.
    path: String,
    is_websocket: bool,
}

impl Route {
    /// Returns all routes in the OpenAPI description.
    pub(crate) fn all() -> Vec<Self> {
        let description = serde_json::to_value(knot_server_handlers::api::openapi()).unwrap();
        let mut paths: Vec<_> = description["paths"].as_object().unwrap().iter().collect();
        paths.sort_by_key(|(path, _)| *path);
        let routes = paths.into_iter().flat_map(|(path, methods)| {
            METHODS.into_iter().filter_map(move |method| {
                let operation = methods.get(method.as_str().to_lowercase())?;
                let path = path.strip_prefix("/api/v1").unwrap().to_owned();
                let is_websocket = operation["responses"].get("101").is_some();
                Some(Self { method, path, is_websocket })
            })
        });
        routes.collect()
    }

    pub(crate) fn name(&self) -> String {
        format!("{} {}", self.method, self.path)
    }

    /// Sends a valid request as a client. Returns the status, and the text of an error. A stream
    /// that the request opens ends at once.
    async fn call(&self, requests: &Requests, client: &Client) -> (StatusCode, String) {
        let mut request = requests.create(self, client).await;
        if self.is_websocket {
            request = request.query(&[("port", "80")]);
            for (name, value) in [
                ("connection", "upgrade"),
                ("upgrade", "websocket"),
                ("sec-websocket-version", "13"),
                ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
            ] {
                request = request.header(name, value);
            }
        }
        let response = within(request.send()).await.unwrap();
        let status = response.status();
        let error = status.is_client_error() || status.is_server_error();
        (status, if error { within(response.text()).await.unwrap() } else { String::new() })
    }
}

#[tokio::test]
async fn every_route_as_every_role() {
    let requests = Requests::start().await;
    let roles = requests.root.get("/roles").await.ok()["roles"].clone();
    let built_in = roles.as_array().unwrap().iter().filter(|role| role["built_in"] == true);
    let mut roles: Vec<_> = built_in.map(|role| role["name"].as_str().unwrap()).collect();
    roles.extend([CREATOR, CONFINED, NOBODY]);
    // The role with the fewest rights first.
    roles.reverse();
    let heading = ["", ""].into_iter().chain(roles.iter().copied()).map(str::to_owned);
    let mut table: Vec<Vec<String>> = vec![heading.collect()];
    let mut failures = Vec::new();
    for (number, route) in Route::all().iter().enumerate() {
        let mut row = vec![route.method.to_string(), route.path.clone()];
        for role in &roles {
            // Each request has a caller of its own, since it may end the caller's credentials.
            let name = format!("{role}-{number}");
            let client = match *role {
                NOBODY => requests.server.anonymous(),
                CONFINED | CREATOR => requests.bot.clone(),
                role => requests.server.create_user_with(&name, &[role]).await,
            };
            requests.bot_creates.set(*role == CREATOR);
            let (status, error) = route.call(&requests, &client).await;
            row.push(status.as_u16().to_string());
            if *role == "admin" && !error.is_empty() && !UNAVAILABLE.contains(&&*route.name()) {
                failures.push(format!("{}: {error}", route.name()));
            }
        }
        table.push(row);
    }
    compare(&render(&table));
    assert!(
        failures.is_empty(),
        "these requests fail even for admins, so their rows prove nothing: correct them in \
         routes/requests.rs\n{}",
        failures.join("\n")
    );
}

/// Returns the legend and the table, with aligned columns.
fn render(table: &[Vec<String>]) -> String {
    let width = |column: usize| table.iter().map(|row| row[column].len()).max().unwrap();
    let mut text = LEGEND.to_owned();
    for row in table {
        text += &format!("{:2$} {:3$}", row[0], row[1], width(0), width(1));
        for (column, cell) in row.iter().enumerate().skip(2) {
            text += &format!("  {cell:>0$}", width(column));
        }
        text += "\n";
    }
    text
}

/// Compares the table with the committed one, or replaces that if `KNOT_UPDATE_ROUTES` is set.
fn compare(table: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/integration/accounts/routes.txt");
    if env::var_os("KNOT_UPDATE_ROUTES").is_some() {
        fs::write(&path, table).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    let only_in = |a: &str, b: &str, sign: &str| -> String {
        let lines = a.lines().filter(|line| !b.lines().any(|other| other == *line));
        lines.map(|line| format!("{sign}{line}\n")).collect()
    };
    assert!(
        committed == table,
        "accounts/routes.txt differs from what the server does: run this test with \
         KNOT_UPDATE_ROUTES=1 and review the diff\n{}{}",
        only_in(&committed, table, "-"),
        only_in(table, &committed, "+")
    );
}
