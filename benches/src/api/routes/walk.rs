//! Sends the requests of a story, whose format `story.txt` describes, and notes their costs.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures_util::{SinkExt as _, TryStreamExt as _};
use reqwest::Method;
use serde_json::Value;
use tokio::time::timeout;
use tokio_tungstenite::{
    connect_async,
    tungstenite::{Message, client::IntoClientRequest as _},
};
use uuid::Uuid;

use crate::{
    BenchResult,
    api::{
        population::{Credential, Population, as_browser, session},
        wrk::Request,
    },
    dev::TIMEOUT,
};

/// Begins the lines that use the last session that a response has begun.
const GUEST: char = '~';
/// Stands for the method of a WebSocket.
const SOCKET: &str = "WS";
/// The values that later lines can use, with their places in a response.
const KEPT: [(&str, &str); 6] = [
    ("id", "/id"),
    ("id", "/sessions/0/id"),
    ("secret", "/secret"),
    ("code", "/code"),
    ("code", "/recovery_codes/0"),
    ("revision", "/revisions/1/id"),
];

/// The time of each request and the size of its response, by its user, method and path.
pub(super) type Costs = BTreeMap<String, (Duration, usize)>;

/// Sends each request as the n-th user, and notes its cost if it succeeds. The fastest of several walks
/// counts, since the others may have built an index or met other work.
pub(super) async fn walk(
    population: &Population,
    lines: &[String],
    (n, who): (usize, &str),
    round: usize,
    costs: &mut Costs,
) -> BenchResult<()> {
    let app = totp_rs::Builder::new().with_secret(rand::random::<[u8; 20]>()).build_noncompliant();
    let mut values = BTreeMap::from([
        ("space", format!("space-{n}")),
        ("new", format!("new-{who}-{round}")),
        ("round", round.to_string()),
        ("server", population.cluster.field(0, "name")?.to_owned()),
        ("url", population.url()?.to_owned()),
        ("template", "plain".to_owned()),
        ("user", "admin".to_owned()),
        ("group", "lab".to_owned()),
        ("key", public_key()),
        ("uuid", Uuid::new_v4().to_string()),
        ("app", app.secret().to_base32()),
        ("app-code", app.generate(UNIX_EPOCH.elapsed()?.as_secs()).to_string()),
    ]);
    let mut guest = String::new();
    for line in lines {
        let filled = values
            .iter()
            .fold(line.clone(), |line, (name, value)| line.replace(&format!("{{{name}}}"), value));
        let request = parse(&filled)?;
        let request = match values.get("secret") {
            Some(token) if request.path.starts_with("/scim/") => request.with_token(token),
            _ if line.starts_with(GUEST) => as_browser(request, &guest),
            _ => population.by_owner(n, Credential::Cookie, request),
        };
        let began = Instant::now();
        let body = if line.starts_with(SOCKET) {
            timeout(TIMEOUT, first_reply(population.url()?, &request)).await?.ok()
        } else {
            body_of(population, &request, &mut guest).await?
        };
        let Some(body) = body else { continue };
        let cost = (began.elapsed(), body.len().max(1));
        costs
            .entry(format!("{who}: {line}"))
            .and_modify(|least| *least = cost.min(*least))
            .or_insert(cost);
        values.extend(kept(&serde_json::from_slice(&body).unwrap_or_default()));
    }
    Ok(())
}

/// Returns the body of the response to a request, unless that is refused. Keeps the session that it begins.
async fn body_of(
    population: &Population,
    request: &Request,
    guest: &mut String,
) -> BenchResult<Option<Bytes>> {
    let response = population.send(request).await?;
    if !response.status().is_success() {
        return Ok(None);
    }
    if let Ok(begun) = session(&response) {
        *guest = begun;
    }
    let is_stream = request.path.ends_with("/events");
    Ok(Some(if is_stream { Bytes::new() } else { response.bytes().await? }))
}

/// Opens a WebSocket. If the request has a body, sends it and returns the reply.
async fn first_reply(url: &str, request: &Request) -> BenchResult<Bytes> {
    let mut upgrade = (url.replacen("http", "ws", 1) + &request.path).into_client_request()?;
    for (name, value) in &request.headers {
        upgrade.headers_mut().insert(*name, value.parse()?);
    }
    let (mut socket, _) = connect_async(upgrade).await?;
    if request.body.is_empty() {
        return Ok(Bytes::new());
    }
    socket.send(Message::text(&request.body)).await?;
    while let Some(message) = socket.try_next().await? {
        if message.is_text() || message.is_binary() {
            return Ok(message.into_data());
        }
    }
    Err("the server closed the WebSocket without a reply".into())
}

/// Returns the values of a response that later lines can use.
fn kept(body: &Value) -> Vec<(&'static str, String)> {
    let text = |pointer| body.pointer(pointer)?.as_str();
    let invitation = text("/url").and_then(|url| url.split_once("code="));
    let found = KEPT.into_iter().filter_map(|(name, pointer)| Some((name, text(pointer)?)));
    let found = found.chain(invitation.map(|(_, code)| ("code", code)));
    found.map(|(name, value)| (name, value.to_owned())).collect()
}

/// Returns a new public key in OpenSSH's format.
fn public_key() -> String {
    let key = [b"\0\0\0\x0bssh-ed25519\0\0\0\x20".as_slice(), &rand::random::<[u8; 32]>()].concat();
    format!("ssh-ed25519 {}", BASE64_STANDARD.encode(key))
}

/// Returns the method of a line, and its path without the query.
pub(super) fn route_of(line: &str) -> BenchResult<(Method, String)> {
    let Request { method, mut path, .. } = parse(line)?;
    path.truncate(path.find('?').unwrap_or(path.len()));
    Ok((method, path))
}

fn parse(line: &str) -> BenchResult<Request> {
    let line = line.trim_start_matches(GUEST);
    let (method, rest) = line.split_once(' ').ok_or_else(|| format!("no path in `{line}`"))?;
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let base = if path.starts_with('/') { "" } else { "/api/v1/" };
    let method = if method == SOCKET { Method::GET } else { method.parse()? };
    let mut request = Request::new(method, &format!("{base}{path}"), body.to_owned());
    if path == "templates" {
        request.headers = vec![("content-type", "application/yaml".to_owned())];
    }
    Ok(request)
}
