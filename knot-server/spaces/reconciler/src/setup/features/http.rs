//! Requests to hosts that a repository names. Such a host must not make the server reach anything
//! else in its network, so this module follows redirects itself, and checks each address.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use knot_core::{
    model::{EngineAccess, HostPolicy},
    with_causes,
};
use knot_engine::{
    Progress,
    http_client::{self, is_loopback, is_public, resolve},
};
use knot_facts::failure::Failure;
use knot_input::outbound;
use reqwest::{
    Client, Response, Url,
    header::{self, HeaderMap},
    redirect,
};

/// Manifests of Features, and whatever else a URL has.
const ACCEPT: &str = "application/vnd.oci.image.manifest.v1+json, */*;q=0.5";
/// Maximum number of redirects of one request.
const MAX_REDIRECTS: usize = 5;
/// Maximum number of hosts for one start.
const MAX_HOSTS: usize = 32;
/// Maximum size of all responses for one start, in bytes.
const MAX_TOTAL: usize = 256 << 20;
/// Maximum number of characters to quote from another system.
const MAX_QUOTE: usize = 200;
/// Maximum number of repetitions of one request.
///
/// A request is repeated after status 429, or 502 to 504.
const MAX_RETRIES: u32 = 3;
/// The wait before the first repetition, if the host names none. It doubles with each one.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// Maximum wait before a repetition. A host that asks for more gets none.
const MAX_DELAY: Duration = Duration::from_secs(60);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a host may send nothing.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Http {
    policy: HostPolicy,
    /// The clients by origin, and by whether that may have a private address.
    clients: BTreeMap<(String, bool), Client>,
    /// The size of all responses so far, in bytes.
    total: usize,
    /// Gets the cause of each repetition.
    pub(super) progress: Progress,
}

impl Http {
    pub(super) fn new(policy: HostPolicy) -> Self {
        Self { policy, clients: BTreeMap::new(), total: 0, progress: Progress::ignored() }
    }

    /// Gets `first`, and follows its redirects. `allowed` has the host that the repository names.
    /// Only the origin of `first` gets the header `authorization`. Repeats the request while the host is busy.
    pub(super) async fn get(
        &mut self,
        allowed: &Url,
        first: &Url,
        authorization: Option<&str>,
    ) -> Result<Response, Failure> {
        let setback = self.progress.setback();
        for retry in 0..MAX_RETRIES {
            let response = self.follow(allowed, first, authorization).await?;
            let is_busy = matches!(response.status().as_u16(), 429 | 502..=504);
            let delay = asked_delay(response.headers()).unwrap_or(FIRST_DELAY * (1 << retry));
            if !is_busy || delay > MAX_DELAY {
                return Ok(response);
            }
            let why = format!(
                "retrying a download: {} answered {}",
                host(response.url()),
                response.status()
            );
            self.progress.line(&why);
            setback.send_replace(Some(why));
            tokio::time::sleep(delay).await;
        }
        self.follow(allowed, first, authorization).await
    }

    async fn follow(
        &mut self,
        allowed: &Url,
        first: &Url,
        authorization: Option<&str>,
    ) -> Result<Response, Failure> {
        let mut url = first.clone();
        for _ in 0..=MAX_REDIRECTS {
            let mut request =
                self.client(allowed, &url).await?.get(url.clone()).header(header::ACCEPT, ACCEPT);
            if let Some(value) = authorization.filter(|_| url.origin() == first.origin()) {
                request = request.header(header::AUTHORIZATION, value);
            }
            let response = request.send().await.map_err(|error| unreachable_host(&url, error))?;
            let location = response
                .headers()
                .get(header::LOCATION)
                .filter(|_| response.status().is_redirection());
            let Some(location) = location else { return Ok(response) };
            let next = location.to_str().ok().and_then(|location| url.join(location).ok());
            url = next.ok_or_else(|| {
                Failure(format!("{} redirects to an invalid address", host(&url)))
            })?;
        }
        Err(Failure(format!("{} redirects more than {MAX_REDIRECTS} times", host(first))))
    }

    /// Returns the body of a successful response, which may have at most `limit` bytes.
    pub(super) async fn body(
        &mut self,
        mut response: Response,
        limit: usize,
    ) -> Result<Bytes, Failure> {
        let (url, status) = (response.url().clone(), response.status());
        if !status.is_success() {
            let remedy = match status.as_u16() {
                401 | 403 => {
                    "check the id, and for a private registry, add or renew your login with `knot secret`"
                }
                404 => "check the id and its version",
                429 => "it limits requests: try again later, or add a login with `knot secret`",
                _ => "try again later",
            };
            let message = format!("{} answered {status}; {remedy}", host(&url));
            let advice = outbound::current().advice_on_status(url.as_str(), status.as_u16());
            return Err(Failure(http_client::with_advice(message, advice)));
        }
        let mut body = Vec::new();
        while let Some(chunk) =
            response.chunk().await.map_err(|error| unreachable_host(&url, error))?
        {
            self.total = self.total.saturating_add(chunk.len());
            if body.len() + chunk.len() > limit {
                return Err(Failure(format!(
                    "{} sent too much: expected at most {} MiB",
                    host(&url),
                    limit >> 20
                )));
            } else if self.total > MAX_TOTAL {
                return Err(Failure(format!(
                    "the Features are too large: expected at most {} MiB in all",
                    MAX_TOTAL >> 20
                )));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }

    /// Returns the client for a URL, unless the URL is not allowed.
    async fn client(&mut self, allowed: &Url, url: &Url) -> Result<Client, Failure> {
        // The element `any` does not count: nobody has chosen the target of a redirect.
        let is_named = url.origin() == allowed.origin()
            || self.policy.granted.contains(&EngineAccess::Registry(host(url)));
        let refusal = |what: &str| {
            Failure(format!("{} sends knot to {}, {what}", host(allowed), quote(&host(url))))
        };
        let key = (url.origin().ascii_serialization(), is_named);
        if let Some(client) = self.clients.get(&key) {
            return Ok(client.clone());
        } else if self.clients.len() == MAX_HOSTS {
            return Err(Failure(format!(
                "the Features need too many hosts: expected at most {MAX_HOSTS}"
            )));
        }
        let mut builder = http_client::builder(outbound::current(), url.as_str())
            .redirect(redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT);
        if !is_named {
            let name = url.host_str().unwrap_or_default();
            let addresses = resolve(url).await;
            // A name that only a proxy can resolve has no address here.
            let is_local_name = addresses.is_empty() && !name.trim_end_matches('.').contains('.');
            if is_local_name
                || is_loopback(url)
                || !addresses.iter().all(|address| is_public(address.ip()))
            {
                let element = format!("registry:{}", quote(&host(url)));
                return Err(refusal(&format!(
                    "which has a private address; if that is intended, an admin can add {element} to the host policy"
                )));
            }
            // A second look-up could give another answer.
            builder = builder.resolve_to_addrs(name, &addresses);
        }
        match url.scheme() {
            "https" => {}
            "http" if is_loopback(url) => {}
            _ => return Err(refusal("without HTTPS; only a registry on loopback may do that")),
        }
        // Reading the machine's certificates blocks.
        let client = tokio::task::spawn_blocking(|| builder.build()).await?;
        let client = client.map_err(|error| unreachable_host(url, error))?;
        self.clients.insert(key, client.clone());
        Ok(client)
    }
}

/// Returns the wait in `Retry-After`. A date there is compared with the host's own `Date`.
fn asked_delay(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let time = |text| jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok();
    let asked = text(header::RETRY_AFTER)?.trim();
    asked.parse().map(Duration::from_secs).ok().or_else(|| {
        let wait = time(asked)?.duration_since(time(text(header::DATE)?)?);
        Some(wait.try_into().unwrap_or_default())
    })
}

/// Returns the host of a URL as the host policy spells it: with its port, unless that is the default.
pub(super) fn host(url: &Url) -> String {
    let name = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| name.to_owned(), |port| format!("{name}:{port}"))
}

fn unreachable_host(url: &Url, error: reqwest::Error) -> Failure {
    // The query of a redirect can have a signature.
    let cause = with_causes(&error.without_url());
    let remedy = outbound::current().advice(url.as_str(), &cause).unwrap_or_else(|| {
        "check that the server can reach this host; behind a proxy, set `outbound.proxy`".to_owned()
    });
    Failure(format!("cannot reach {}: {}; {remedy}", quote(&host(url)), quote(&cause)))
}

/// Returns the start of another system's text, without control characters.
pub(super) fn quote(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(MAX_QUOTE).collect()
}
