//! Requests to git hosts, and to their storage for Git LFS.
//!
//! Users name these hosts, so each address is checked. A space gets no header and no error page of a host,
//! because both can repeat the token. The exception is a `Retry-After` that holds a time.
//!
//! The template's `*` covers only HTTPS hosts with public addresses. Its `repositories` must name any other host, also
//! one that only stores the files of Git LFS, or that only a proxy can resolve.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body as _, Frame, Incoming};
use knot_core::{model::Template, with_causes};
use knot_engine::http_client::{self, is_loopback, is_public, resolve, with_advice};
use knot_gate::is_reserved;
use knot_input::{outbound, repository};
use parking_lot::Mutex;
use reqwest::{
    Body, Client, Method, RequestBuilder, Response, StatusCode, Url,
    header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION, RETRY_AFTER},
    redirect,
};

use super::{
    access::{Access, specificity},
    redirects,
    route::UPLOAD_PACK,
};

/// Some hosts speak git's protocol only with clients whose name begins like this.
const USER_AGENT: &str = concat!("git/2 (knot-server/", env!("CARGO_PKG_VERSION"), ")");
/// How long a host may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of clients that one connection of git keeps.
const MAX_CLIENTS: usize = 4;
/// Maximum size of a body that is read into memory, in bytes.
const MAX_BODY: usize = 1 << 20;
/// Maximum number of redirects that one request follows.
const MAX_REDIRECTS: usize = 5;

/// Why a request fails: a cause, and a message that git shows.
pub(super) struct Refusal(pub(super) Cause, pub(super) String);

/// The kind of a [`Refusal`], which decides whether and when git tries again.
pub(super) enum Cause {
    Denied,
    /// The gate lacks an optional part of the protocol.
    Unsupported,
    /// The host limits the rate of requests. Has its `Retry-After`.
    Limited(Option<HeaderValue>),
    Failed,
}

impl Refusal {
    pub(super) fn denied(why: impl Into<String>) -> Self {
        Self(Cause::Denied, why.into())
    }

    pub(super) fn failed(why: impl Into<String>) -> Self {
        Self(Cause::Failed, why.into())
    }
}

/// The way to the hosts for one connection of git.
#[derive(Default)]
pub(super) struct Hosts {
    /// The clients: by origin, and by whether that may have a private address.
    clients: Mutex<Vec<((String, bool), Client)>>,
    /// The repository whose refs were listed last, and the address that has listed them.
    listed: Mutex<Option<(repository::Url, String)>>,
}

impl Hosts {
    /// Requests the refs of a repository for a service.
    pub(super) async fn refs(
        &self,
        access: &Access,
        service: &str,
        headers: HeaderMap,
    ) -> Result<Response, Refusal> {
        Ok(self.list(access, service, headers).await?.1)
    }

    async fn list(
        &self,
        access: &Access,
        service: &str,
        headers: HeaderMap,
    ) -> Result<(String, Response), Refusal> {
        let path = format!("/info/refs?service={service}");
        let (address, response) =
            self.follow(access, access.url.to_string(), &path, headers, None).await?;
        let response = check(response, &format!("application/x-{service}-advertisement"))?;
        *self.listed.lock() = Some((access.url.clone(), address.clone()));
        Ok((address, response))
    }

    /// Begins a request to a service. Like git, it uses the address that has listed the refs.
    pub(super) async fn post(
        &self,
        access: &Access,
        service: &str,
    ) -> Result<RequestBuilder, Refusal> {
        let listed = self.listed.lock().clone();
        let address = match listed.filter(|(url, _)| *url == access.url) {
            Some((_, address)) => address,
            // git has a new connection, perhaps to another server. In version 2, the response has no refs.
            None => {
                let mut headers = HeaderMap::new();
                headers.insert("git-protocol", HeaderValue::from_static("version=2"));
                self.list(access, UPLOAD_PACK, headers).await?.0
            }
        };
        let request = self.signed(access, Method::POST, &format!("{address}/{service}")).await?;
        Ok(request
            .header(CONTENT_TYPE, format!("application/x-{service}-request"))
            .header(ACCEPT, format!("application/x-{service}-result")))
    }

    /// Requests a path below a repository's address, and follows redirects to the same repository. With a body, the
    /// method is POST. Returns the last address, and its response with any status.
    pub(super) async fn follow(
        &self,
        access: &Access,
        mut address: String,
        path: &str,
        headers: HeaderMap,
        body: Option<Bytes>,
    ) -> Result<(String, Response), Refusal> {
        for _ in 0..=MAX_REDIRECTS {
            let url = format!("{address}{path}");
            let request = match body.clone() {
                Some(body) => self.signed(access, Method::POST, &url).await?.body(body),
                None => self.signed(access, Method::GET, &url).await?,
            };
            let response =
                request.headers(headers.clone()).send().await.map_err(unreachable_host)?;
            match target(&response)
                .and_then(|to| redirects::new_address(&access.url, to.as_str(), path))
            {
                Some(new) => address = new,
                None => return Ok((address, response)),
            }
        }
        Err(too_many_redirects())
    }

    /// Sends the request for a file, and follows redirects to any allowed address, without its headers.
    pub(super) async fn download(
        &self,
        access: &Access,
        mut request: RequestBuilder,
    ) -> Result<Response, Refusal> {
        for _ in 0..=MAX_REDIRECTS {
            let response = request.send().await.map_err(unreachable_host)?;
            let Some(to) = target(&response) else { return check(response, "") };
            // An unread body can close its connection, and the next file would need a new one.
            let _ = read(response.into()).await;
            request = self.unsigned(access, Method::GET, to.as_str()).await?;
        }
        Err(too_many_redirects())
    }

    /// Begins a request with the owner's token.
    pub(super) async fn signed(
        &self,
        access: &Access,
        method: Method,
        url: &str,
    ) -> Result<RequestBuilder, Refusal> {
        let is_own = is_own(access, &parse(url)?);
        let request = self.unsigned(access, method, url).await?;
        let user = access.login.user_for(access.url.host(), "");
        // The token never goes to another host.
        Ok(if is_own { request.basic_auth(user, Some(&access.login.password)) } else { request })
    }

    /// Begins a request without credentials.
    pub(super) async fn unsigned(
        &self,
        access: &Access,
        method: Method,
        url: &str,
    ) -> Result<RequestBuilder, Refusal> {
        let url = parse(url)?;
        let origin = url.origin().ascii_serialization();
        let is_named = match is_own(access, &url) {
            true => names(&access.template, &access.url),
            false => repository::Url::parse(&format!("{origin}/lfs"))
                .is_ok_and(|storage| names(&access.template, &storage)),
        };
        let key = (origin, is_named);
        let known = self.clients.lock().iter().find(|one| one.0 == key).map(|one| one.1.clone());
        if let Some(client) = known {
            return Ok(client.request(method, url));
        }
        let client = connect(&url, is_named).await?;
        let mut clients = self.clients.lock();
        clients.truncate(MAX_CLIENTS - 1);
        clients.push((key, client.clone()));
        Ok(client.request(method, url))
    }
}

fn parse(url: &str) -> Result<Url, Refusal> {
    Url::parse(url).map_err(|_| Refusal::failed("an address of the git host is not valid"))
}

/// Returns whether an address is on the repository's host and port. HTTPS can replace HTTP.
fn is_own(access: &Access, url: &Url) -> bool {
    Url::parse(&access.url.to_string()).is_ok_and(|own| {
        (own.host(), own.port()) == (url.host(), url.port())
            && [own.scheme(), "https"].contains(&url.scheme())
    })
}

/// Returns the address that a response redirects to.
fn target(response: &Response) -> Option<Url> {
    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    let to = response.url().join(location).ok()?;
    (is_redirect && redirects::is_allowed(response.url().scheme(), to.scheme())).then_some(to)
}

fn too_many_redirects() -> Refusal {
    Refusal::failed("the git host redirects too often: ask its admin to check its settings")
}

/// Returns whether a template allows an address by more than `*`.
fn names(template: &Template, url: &repository::Url) -> bool {
    specificity(template, url).is_some_and(|length| length > 0)
}

async fn connect(url: &Url, is_named: bool) -> Result<Client, Refusal> {
    let addresses = resolve(url).await;
    if let Some(why) = obstacle(url, &addresses, is_named) {
        return Err(Refusal::denied(format!("{} {why}", url.origin().ascii_serialization())));
    }
    let builder = http_client::builder(outbound::current(), url.as_str())
        .user_agent(USER_AGENT)
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .http1_only()
        // A second look-up could give another answer.
        .resolve_to_addrs(url.host_str().unwrap_or_default(), &addresses);
    // Reading the machine's certificates blocks.
    let built = tokio::task::spawn_blocking(|| builder.build()).await;
    built.map_err(|error| Refusal::failed(error.to_string()))?.map_err(unreachable_host)
}

/// Returns why the gate does not connect to a host. A name that only a proxy can resolve has no addresses.
fn obstacle(url: &Url, addresses: &[SocketAddr], is_named: bool) -> Option<&'static str> {
    let is_open = url.scheme() == "https"
        && !addresses.is_empty()
        && addresses.iter().all(|one| is_public(one.ip()));
    if !is_loopback(url) && addresses.iter().any(|one| is_reserved(one.ip())) {
        Some("has an address that no space may connect to")
    } else if is_named || is_open {
        None
    } else {
        Some(
            "is not a public HTTPS host: check its name, or ask an admin to add it to `repositories` of the template",
        )
    }
}

/// Adds a body to a request, without holding it in memory. `first` is the part that was already read.
pub(super) fn with_body(request: RequestBuilder, first: Bytes, rest: Incoming) -> RequestBuilder {
    let request = match rest.size_hint().exact() {
        Some(left) => request.header(CONTENT_LENGTH, left.saturating_add(first.len() as u64)),
        None => request,
    };
    let chunks = stream::iter([Ok::<_, hyper::Error>(first)]).chain(rest.into_data_stream());
    request.body(Body::wrap(StreamBody::new(chunks.map_ok(Frame::data))))
}

/// Sends a request, and [checks](check) the response.
pub(super) async fn send(request: RequestBuilder, expected: &str) -> Result<Response, Refusal> {
    check(request.send().await.map_err(unreachable_host)?, expected)
}

/// Returns a response if it is a success, with a content type that begins with `expected`.
pub(super) fn check(response: Response, expected: &str) -> Result<Response, Refusal> {
    let kind = response.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let is_expected = kind.unwrap_or_default().starts_with(expected);
    let status = response.status().as_u16();
    let remedy = match status {
        200..300 if is_expected => return Ok(response),
        200..300 => "that is not git's protocol, so check the address",
        300..=399 => {
            "the git gate does not follow this redirect; if the repository has moved, the owner must name its new address"
        }
        401 | 403 | 404 => "the owner must check the address, and the rights of the git token",
        429 => "it limits the rate of requests, so try again later",
        _ => "try again later",
    };
    let url = response.url();
    let why = format!(
        "{} has answered with status {status}: {remedy}",
        url.host_str().unwrap_or_default()
    );
    let cause = match response.status() {
        StatusCode::TOO_MANY_REQUESTS => {
            Cause::Limited(response.headers().get(RETRY_AFTER).cloned().filter(is_time))
        }
        _ => Cause::Failed,
    };
    Err(Refusal(
        cause,
        with_advice(why, outbound::current().advice_on_status(url.as_str(), status)),
    ))
}

/// Returns whether a header holds a number of seconds, or a date.
fn is_time(value: &HeaderValue) -> bool {
    let text = value.to_str().unwrap_or_default();
    httpdate::parse_http_date(text).is_ok() || text.parse::<u32>().is_ok()
}

/// Reads a small body.
pub(super) async fn read(mut body: Body) -> Result<Vec<u8>, Refusal> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame.map_err(unreachable_host)?.into_data().unwrap_or_default());
        if bytes.len() > MAX_BODY {
            return Err(Refusal::failed(
                "a message is too large for the git gate: send fewer refs or files at once",
            ));
        }
    }
    Ok(bytes)
}

fn unreachable_host(error: reqwest::Error) -> Refusal {
    let advice = http_client::advice(&outbound::current(), &error);
    // The address can have a signature.
    let why =
        format!("the connection to the git host has failed: {}", with_causes(&error.without_url()));
    Refusal::failed(with_advice(why, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_is_passed_on_as_one() {
        let texts = ["60", "Sun, 06 Nov 1994 08:49:37 GMT", "", "hush-0123456789", "hush GMT"];
        let passed = texts.map(|text| is_time(&HeaderValue::from_static(text)));
        assert_eq!(passed, [true, true, false, false, false]);
    }

    #[test]
    fn only_a_template_can_allow_a_host_that_is_not_public() {
        for (url, addresses, expected) in [
            ("https://git.example", "203.0.113.1:0", [true, true]),
            ("http://git.example", "203.0.113.1:0", [false, true]),
            ("https://git.example", "203.0.113.1:0 10.0.0.1:0", [false, true]),
            ("https://git.example", "", [false, true]),
            ("https://localhost", "127.0.0.1:0", [false, true]),
            ("https://git.example", "127.0.0.1:0", [false, false]),
        ] {
            let url = Url::parse(url).unwrap();
            let addresses: Vec<SocketAddr> =
                addresses.split_whitespace().map(|one| one.parse().unwrap()).collect();
            let allowed =
                [false, true].map(|is_named| obstacle(&url, &addresses, is_named).is_none());
            assert_eq!(allowed, expected, "{url} {addresses:?}");
        }
    }
}
