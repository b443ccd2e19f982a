//! Sends the requests of a story, whose format `story.txt` describes, and notes their costs.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use futures_util::{SinkExt as _, TryStreamExt as _, future::try_join_all};
use reqwest::{Method, Response};
use serde_json::Value;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;
use uuid::Uuid;

use super::guest::Guest;
use crate::{
    BenchResult,
    api::{
        population::{Credential, Population},
        wrk::Request,
    },
    dev::TIMEOUT,
    sockets,
};

/// Begins the lines that the guest sends.
const GUEST: char = '~';
/// Begins the lines that are sent with the last secret.
const TOKEN: char = '$';
/// Begins the lines that go to all servers at once.
const EVERYWHERE: char = '&';
/// Stands for the method of a WebSocket.
const SOCKET: &str = "WS";
/// The values that later lines can use, with their places in a response.
const KEPT: [(&str, &str); 7] = [
    ("id", "/id"),
    ("id", "/sessions/0/id"),
    ("secret", "/secret"),
    ("code", "/code"),
    ("code", "/recovery_codes/0"),
    ("aside", "/backups/0/id"),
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
        ("server", population.cluster.field(0, "name").to_owned()),
        ("url", population.url().to_owned()),
        ("template", "plain".to_owned()),
        ("user", "admin".to_owned()),
        ("group", "lab".to_owned()),
        ("key", public_key()),
        ("uuid", Uuid::new_v4().to_string()),
        ("app", app.secret().to_base32()),
        ("app-code", app.generate(UNIX_EPOCH.elapsed()?.as_secs()).to_string()),
    ]);
    let mut guest = Guest::default();
    for line in lines {
        let filled = values
            .iter()
            .fold(line.clone(), |line, (name, value)| line.replace(&format!("{{{name}}}"), value));
        let request = parse(&filled)?;
        let request = match values.get("secret") {
            Some(token) if line.starts_with(TOKEN) => request.with_token(token),
            _ if line.starts_with(GUEST) => guest.add_cookies(request),
            _ => population.by_owner(n, Credential::Cookie, request),
        };
        let began = Instant::now();
        let body = if line.starts_with(SOCKET) {
            timeout(TIMEOUT, first_reply(population.url(), &request)).await?.ok()
        } else {
            let response = match line.starts_with(EVERYWHERE) {
                true => send_to_all(population, request).await?,
                false => population.send(&request).await?,
            };
            if line.starts_with(GUEST) {
                guest.keep_cookies(&response);
            }
            body_of(response).await?
        };
        let Some(body) = body else { continue };
        let cost = (began.elapsed(), body.len().max(1));
        costs
            .entry(format!("{who}: {line}"))
            .and_modify(|least| *least = cost.min(*least))
            .or_insert(cost);
        let body = serde_json::from_slice(&body).unwrap_or_default();
        values.extend(kept(&body));
        values.extend(guest.answer(&body).map(|answer| ("passkey", answer.to_string())));
    }
    Ok(())
}

/// Sends a write to all servers at once. Returns the first one's response, once each has all the writes.
async fn send_to_all(population: &Population, request: Request) -> BenchResult<Response> {
    let request = request.with_header("prefer", "knot-copies=3");
    // Twice, because one write may reach the other servers before their own requests do.
    let sent = (0..2 * population.cluster.size()).map(|n| population.send_to(n, &request));
    Ok(try_join_all(sent).await?.into_iter().next().ok_or("no servers")?)
}

/// Returns the body of a response, unless the request was refused.
async fn body_of(response: Response) -> BenchResult<Option<Bytes>> {
    if !response.status().is_success() {
        return Ok(None);
    }
    let is_stream = response.url().path().ends_with("/events");
    Ok(Some(if is_stream { Bytes::new() } else { response.bytes().await? }))
}

/// Opens a WebSocket. If the request has a body, sends it and returns the reply.
async fn first_reply(url: &str, request: &Request) -> BenchResult<Bytes> {
    let mut socket = sockets::open(&format!("{url}{}", request.path), &request.headers).await?;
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
    let line = line.trim_start_matches([GUEST, TOKEN, EVERYWHERE]);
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
