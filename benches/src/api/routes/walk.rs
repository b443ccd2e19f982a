//! Sends the requests of a story, whose format `story.txt` describes, and notes their costs.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use reqwest::Method;
use serde_json::Value;

use crate::{
    BenchResult,
    api::{
        population::{Credential, Population, as_browser, session},
        wrk::Request,
    },
};

/// Begins the lines that use the last session that a response has begun.
const GUEST: char = '~';
/// The values that later lines can use, with their places in a response.
const KEPT: [(&str, &str); 4] =
    [("id", "/id"), ("secret", "/secret"), ("code", "/code"), ("revision", "/revisions/1/id")];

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
        let response = population.send(&request).await?;
        if !response.status().is_success() {
            continue;
        }
        guest = session(&response).unwrap_or(guest);
        let is_stream = request.path.ends_with("/events");
        let body = if is_stream { Default::default() } else { response.bytes().await? };
        let cost = (began.elapsed(), body.len().max(1));
        costs
            .entry(format!("{who}: {line}"))
            .and_modify(|least| *least = cost.min(*least))
            .or_insert(cost);
        values.extend(kept(&serde_json::from_slice(&body).unwrap_or_default()));
    }
    Ok(())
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
    let mut request = Request::new(method.parse()?, &format!("{base}{path}"), body.to_owned());
    if path == "templates" {
        request.headers = vec![("content-type", "application/yaml".to_owned())];
    }
    Ok(request)
}
