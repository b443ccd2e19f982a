//! The SSH keys of a user, and the host key and addresses of the cluster's SSH gateways.

use axum::{Json, extract::State, http::StatusCode, response::Response};
use knot_api::{AddKey, Gateway, Gateways, SshKey, SshKeys};
use knot_core::{
    model::{self, User},
    replica::Doc,
};
use knot_server_http::http::{
    body::Body,
    causality::{WithToken, document_token},
    extract::PathParam,
    list::ListQuery,
};
use knot_server_monitoring::activity::notes::note_name;
use knot_server_rules::accounts::keys;
use knot_server_ssh::{self as ssh, keys::AuthorizedKey};
use knot_server_state::{
    access::{
        Caller,
        lookup::{own_account, server_names},
    },
    app::{App, cluster},
    problem::{Code, Problem},
};
use knot_server_views::keys::{of_user, show};

use crate::api::endpoint::handlers;

handlers! {
    /// Lists the caller's SSH keys.
    LIST_KEYS => list { responses((status = 200, body = SshKeys)) }

    /// Adds an SSH key to sign in with.
    ///
    /// If the key already exists, the request replaces its label, scopes and expiry. If the text has
    /// several keys, the request adds all, and returns the last one.
    ADD_KEY => add { request_body = AddKey, responses((status = 201, body = SshKey)) }

    /// Removes an SSH key, and closes the connections that were made with it.
    REMOVE_MY_KEY => remove { responses((status = 204)) }

    /// Returns the addresses of the SSH gateways, and the host key that all of them share.
    GET_GATEWAYS => ssh { responses((status = 200, body = Gateways)) }
}

async fn list(
    State(app): State<App>,
    caller: Caller,
    query: ListQuery,
) -> Result<WithToken<Response>, Problem> {
    let user = own_account(&app, &caller)?;
    query.answer(&caller, &SshKeys { keys: of_user(&user) }, &document_token(&user))
}

async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<AddKey>,
) -> Result<WithToken<(StatusCode, Json<SshKey>)>, Problem> {
    let all = parse(&wanted.key)?;
    if all.iter().any(|key| key.authority) {
        let detail = "only admins can add a certificate authority: see `knot authority add`";
        return Err(Problem::new(Code::InvalidValue, detail).of_field("key"));
    }
    let mut last = None;
    for key in all {
        let (restriction, committed) =
            keys::add(&app, &caller, key.line(), key.fingerprint(), &wanted).await?;
        note_name("key", &key.fingerprint());
        last = Some((show(&key, &restriction), committed));
    }
    let (shown, committed) = last.ok_or_else(Problem::internal)?;
    Ok(caller.answer((StatusCode::CREATED, Json(shown)), &committed.token()))
}

async fn remove(
    State(app): State<App>,
    caller: Caller,
    PathParam(key): PathParam,
) -> Result<WithToken<StatusCode>, Problem> {
    let user = own_account(&app, &caller)?;
    remove_from(&app, &caller, &user, &key).await
}

/// Removes an SSH key from a user.
pub(super) async fn remove_from(
    app: &App,
    caller: &Caller,
    user: &Doc<User>,
    key: &str,
) -> Result<WithToken<StatusCode>, Problem> {
    let fingerprint = find(user.valid_keys().map(|key| key.line.as_str()), key)?.fingerprint();
    note_name("key", &fingerprint);
    let committed = keys::remove(app, caller, user, fingerprint).await?;
    Ok(caller.answer(StatusCode::NO_CONTENT, &committed.token()))
}

async fn ssh(State(app): State<App>, caller: Caller) -> Result<WithToken<Json<Gateways>>, Problem> {
    let Some(host_key) = ssh::host_key_line(app.keys.keyring()) else {
        let detail = "this server has not received the SSH host key yet: try again in a moment";
        return Err(Problem::new(Code::Behind, detail));
    };
    let names = server_names(&app);
    let servers = cluster::members(&app);
    let gateways = servers.iter().filter(|server| !server.ssh.is_empty()).map(|server| {
        let name = names.of(server.id().uuid()).unwrap_or_default().to_owned();
        Gateway { server: name, address: server.ssh.clone() }
    });
    let mut gateways: Vec<_> = gateways.collect();
    gateways.sort_by(|a, b| a.server.cmp(&b.server));
    let token = knot_server_http::http::causality::recent::<model::Server>(&app.replica, |_| true);
    Ok(caller.answer(Json(Gateways { host_key, gateways }), &token))
}

/// Parses the keys in the body of a request. There is at least one.
pub(super) fn parse(text: &str) -> Result<Vec<AuthorizedKey>, Problem> {
    AuthorizedKey::parse_all(&knot_input::text::normalise(text))
        .map_err(|error| Problem::new(Code::InvalidValue, error.to_string()).of_field("key"))
}

/// Returns the key with this fingerprint or label. `lines` are in the format of `authorized_keys`.
pub(super) fn find<'a>(
    lines: impl IntoIterator<Item = &'a str>,
    key: &str,
) -> Result<AuthorizedKey, Problem> {
    let lines = lines.into_iter();
    let mut keys: Vec<_> = lines.filter_map(|line| AuthorizedKey::parse(line).ok()).collect();
    if let Some(at) = keys.iter().position(|known| known.fingerprint() == key) {
        return Ok(keys.swap_remove(at));
    }
    keys.retain(|known| !key.is_empty() && known.label() == key);
    match (keys.pop(), keys.is_empty()) {
        (Some(found), true) => Ok(found),
        (Some(_), false) => {
            let detail = format!("several keys have the label {key}: use the fingerprint");
            Err(Problem::new(Code::AmbiguousName, detail))
        }
        (None, _) => Err(Problem::not_found("key", key)),
    }
}
