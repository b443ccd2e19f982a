//! Requests to the API, and how to read the responses.

mod balancer;
mod behind;
mod connections;
mod detour;
mod failover;
mod response;
mod retry;
mod route;
mod search;
mod watchdog;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::error::Error;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use reqwest::header::{self, HeaderMap, HeaderValue};
use reqwest::{Method, RequestBuilder, Response, StatusCode, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use self::connections::{Connections, Settings};
use self::watchdog::Watchdogs;
pub(crate) use self::watchdog::{GONE_AFTER, Liveness, Watchdog};
use super::acknowledgements::Copies;
use super::address::Address;
use super::causality::CausalityStore;
use super::config::ConfigDir;
use super::endpoints::Endpoints;
use super::failure::Failure;
use super::silent::SilentServers;
use super::time::parse_http_date;
use knot_api::routes::{self, Target};
use knot_api::{
    CAUSALITY_HEADER, IDEMPOTENCY_KEY, PREFER_AVAILABLE, PREFER_CURRENT_NAMES, RECEIPT_HEADER,
    ServerState, Servers,
};

/// Time limit for connecting if only one server is known.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for connecting if there is another server to try.
const CONNECT_TIMEOUT_WITH_OTHERS: Duration = Duration::from_secs(3);

/// Time limit for requesting the list of the cluster's servers.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for a response. A server that waits until it has caught up responds sooner.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The same for a request that moves a large file.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1_800);

/// Request body.
pub(crate) enum Body<'a, T: Serialize> {
    /// No body.
    Empty,
    /// JSON.
    Json(&'a T),
    /// A template file, in YAML.
    Yaml(String),
    /// A tar archive with gzip.
    Archive(Vec<u8>),
}

/// An empty request body.
pub(crate) const EMPTY: Body<'static, ()> = Body::Empty;

/// Response to a request, with the server's time when it was sent.
pub(crate) struct ApiResponse<T> {
    /// The parsed response.
    pub(crate) value: T,
    /// The response as sent, including fields that this version does not know.
    pub(crate) raw: Value,
    /// The server's time, in seconds since 1970; `None` if it sent none.
    pub(crate) now: Option<i64>,
}

/// The name or id in the last request about a space. Clones share it.
pub(crate) type LastSpace = Rc<Cell<Option<String>>>;

/// API client that fails over between the servers of a cluster. Clones share all that they learn.
#[derive(Clone)]
pub(crate) struct Client {
    http: Connections,
    silent: SilentServers,
    shared: Rc<Shared>,
    copies: Rc<Copies>,
    last_space: LastSpace,
    token: Option<String>,
    /// The option or variable that has supplied the token, unless it is the stored one.
    token_source: Option<&'static str>,
}

/// The state that a client shares with its clones.
struct Shared {
    endpoints: RefCell<Endpoints>,
    watchdogs: Watchdogs,
    /// Whether another server has responded since the last [`Client::take_failover`].
    failed_over: Cell<bool>,
    /// The IP address from which the last response came.
    last_peer: Cell<Option<IpAddr>>,
    /// The probed URL and the end of the last failed search for a route.
    failed_search: RefCell<Option<(Url, Instant)>>,
    causality: RefCell<CausalityStore>,
    /// The receipt of the last lasting stream to each space, by the space's id.
    receipts: RefCell<HashMap<String, HeaderValue>>,
}

impl Client {
    /// Creates a client; it connects with the first request.
    pub(crate) fn new(
        endpoints: Endpoints,
        token: Option<String>,
        config_dir: Option<ConfigDir>,
    ) -> Result<Self, Failure> {
        let connect_timeout =
            if endpoints.has_others() { CONNECT_TIMEOUT_WITH_OTHERS } else { CONNECT_TIMEOUT };
        let uses_tls = endpoints.order().iter().any(Address::is_https);
        route::check(uses_tls)?;
        let http = Connections::new(Settings { connect_timeout, uses_tls }).map_err(|error| {
            Failure::local(format!(
                "cannot set up TLS: {}; check that CA certificates are installed",
                cause(&error)
            ))
        })?;
        let silent = SilentServers::new(config_dir.clone());
        let watchdogs = Watchdogs::new(http.clone(), endpoints.order(), silent.clone());
        let causality = CausalityStore::load(config_dir, token.as_deref().unwrap_or_default());
        let shared = Shared {
            endpoints: RefCell::new(endpoints),
            watchdogs,
            failed_over: Cell::default(),
            last_peer: Cell::default(),
            failed_search: RefCell::default(),
            causality: RefCell::new(causality),
            receipts: RefCell::default(),
        };
        Ok(Self {
            http,
            silent,
            shared: Rc::new(shared),
            copies: Rc::default(),
            last_space: LastSpace::default(),
            token,
            token_source: None,
        })
    }

    /// Returns a client that asks for these copies of its writes.
    pub(crate) fn with_copies(self, copies: Copies) -> Self {
        Self { copies: Rc::new(copies), ..self }
    }

    /// Returns a client that notes which space its requests are about.
    pub(crate) fn noting(self, last_space: LastSpace) -> Self {
        Self { last_space, ..self }
    }

    /// Names the source of the token, for the message about a refused one.
    pub(crate) fn with_token_source(self, token_source: Option<&'static str>) -> Self {
        Self { token_source, ..self }
    }

    /// Returns the API token; empty if there is none.
    pub(crate) fn token(&self) -> &str {
        self.token.as_deref().unwrap_or_default()
    }

    /// Returns the address of the server that responded last, or will be tried first.
    pub(crate) fn address(&self) -> String {
        self.shared.endpoints.borrow().current().map(Address::base).unwrap_or_default().to_owned()
    }

    /// Returns the addresses of all known servers, in the order in which to try them.
    pub(crate) fn addresses(&self) -> Vec<Address> {
        self.shared.endpoints.borrow().order()
    }

    /// Returns whether another server has responded since the last call.
    pub(crate) fn take_failover(&self) -> bool {
        self.shared.failed_over.replace(false)
    }

    /// Requests the addresses of the cluster's servers, for failover. Ignores errors.
    pub(crate) async fn discover_servers(&self) {
        let target = routes::LIST_SERVERS.at([]);
        let request = self.get::<Servers>(&target);
        if let Ok(Ok(response)) = tokio::time::timeout(DISCOVERY_TIMEOUT, request).await {
            self.store_servers(&response.value);
        }
    }

    /// Like [`Client::discover_servers`], in the background.
    pub(crate) fn discover_servers_later(&self) {
        let client = self.clone();
        tokio::task::spawn_local(async move { Box::pin(client.discover_servers()).await });
    }

    /// Like [`Client::discover_servers_later`], unless the stored addresses are recent.
    pub(crate) fn discover_servers_if_due(&self) {
        if self.shared.endpoints.borrow_mut().take_refresh_due() {
            self.discover_servers_later();
        }
    }

    /// Stores the addresses of the cluster's servers for failover, reachable ones first.
    pub(crate) fn store_servers(&self, list: &Servers) {
        let mut endpoints = self.shared.endpoints.borrow_mut();
        let Some(from) = endpoints.current().cloned() else { return };
        let in_state = |state| list.servers.iter().filter(move |server| server.state == state);
        let all = in_state(ServerState::Live).chain(in_state(ServerState::Unreachable));
        endpoints.update(&from, all.filter_map(|server| server.http.as_ref()));
        self.shared.watchdogs.set_servers(endpoints.order());
    }

    /// Reads a resource.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        target: &Target,
    ) -> Result<ApiResponse<T>, Failure> {
        self.send(target, EMPTY).await
    }

    /// Sends a GET to the path of a route with another method. The failure says whether the server
    /// knows this path.
    pub(crate) async fn probe(&self, target: &Target) -> Result<ApiResponse<Value>, Failure> {
        self.read(self.request_with(Method::GET, target)?).await
    }

    /// Sends a request with a query string and no body. A response without a body counts as `null`.
    pub(crate) async fn query<T: DeserializeOwned>(
        &self,
        target: &Target,
        query: &[(&str, &str)],
    ) -> Result<ApiResponse<T>, Failure> {
        let request = self.request(target)?.query(query);
        self.read(request).await
    }

    /// Sends a request that returns JSON.
    pub(crate) async fn send<T: DeserializeOwned, B: Serialize>(
        &self,
        target: &Target,
        body: Body<'_, B>,
    ) -> Result<ApiResponse<T>, Failure> {
        let request = with_body(self.request(target)?, body);
        self.read(request).await
    }

    /// Like [`Client::send`], for a request that moves a large file.
    pub(crate) async fn transfer<T: DeserializeOwned, B: Serialize>(
        &self,
        target: &Target,
        query: &[(&str, &str)],
        body: Body<'_, B>,
    ) -> Result<ApiResponse<T>, Failure> {
        let request = with_body(self.request(target)?.query(query), body);
        self.parse(self.read_body(request, TRANSFER_TIMEOUT).await?).await
    }

    /// Sends a request with an idempotency key, so that repeating it creates only one resource.
    pub(crate) async fn create_once<T: DeserializeOwned>(
        &self,
        target: &Target,
        body: &impl Serialize,
        key: &str,
    ) -> Result<ApiResponse<T>, Failure> {
        let key = HeaderValue::from_str(key).map_err(|_| {
            Failure::usage("invalid key: use only printable ASCII characters, such as a UUID")
        })?;
        let request = self.request(target)?.header(IDEMPOTENCY_KEY, key).json(body);
        self.read(request).await
    }

    /// Sends a request, and ignores the body of the response.
    pub(crate) async fn execute<B: Serialize>(
        &self,
        target: &Target,
        body: Body<'_, B>,
    ) -> Result<(), Failure> {
        let request = with_body(self.request(target)?, body).timeout(RESPONSE_TIMEOUT);
        self.send_without_result(request).await
    }

    // This and the next function are not generic, so that the program contains them only once.
    async fn send_without_result(&self, request: RequestBuilder) -> Result<(), Failure> {
        self.send_for_latest(request, async |_| Ok(())).await
    }

    /// Returns the server's time and the body of its response.
    async fn read_body(
        &self,
        request: RequestBuilder,
        limit: Duration,
    ) -> Result<(Option<i64>, Vec<u8>), Failure> {
        let finish =
            async |response: Response| Ok((date(response.headers()), self.body(response).await?));
        self.send_for_latest(request.timeout(limit), finish).await
    }

    async fn read<T: DeserializeOwned>(
        &self,
        request: RequestBuilder,
    ) -> Result<ApiResponse<T>, Failure> {
        self.parse(self.read_body(request, RESPONSE_TIMEOUT).await?).await
    }

    async fn parse<T: DeserializeOwned>(
        &self,
        (now, body): (Option<i64>, Vec<u8>),
    ) -> Result<ApiResponse<T>, Failure> {
        let raw: Value = match body.as_slice() {
            [] => Value::Null,
            body => serde_json::from_slice(body)
                .map_err(|_| self.not_knot("the response is not JSON"))?,
        };
        let value = serde_json::from_value(raw.clone()).map_err(|error| {
            self.not_knot(&format!("the response does not fit this version: {error}"))
        })?;
        let is_due = self.shared.endpoints.borrow_mut().take_refresh_due();
        if is_due {
            Box::pin(self.discover_servers()).await;
        }
        Ok(ApiResponse { value, raw, now })
    }

    /// Deletes a resource.
    pub(crate) async fn delete(&self, target: &Target) -> Result<(), Failure> {
        self.execute(target, EMPTY).await
    }

    /// Reads a text resource.
    pub(crate) async fn text(&self, target: &Target) -> Result<String, Failure> {
        let body = self.bytes(target, &[]).await?;
        String::from_utf8(body).map_err(|_| self.not_knot("the response is not text"))
    }

    /// Reads a resource as it is.
    pub(crate) async fn bytes(
        &self,
        target: &Target,
        query: &[(&str, &str)],
    ) -> Result<Vec<u8>, Failure> {
        let request = self.request(target)?.query(query).timeout(RESPONSE_TIMEOUT);
        self.send_for_latest(request, async |response| self.body(response).await).await
    }

    /// Opens a stream, which the caller reads with [`Self::chunk`].
    pub(crate) async fn stream(
        &self,
        target: &Target,
        query: &[(&str, &str)],
    ) -> Result<Response, Failure> {
        self.open_stream(self.request(target)?.query(query)).await
    }

    /// Opens the event stream, which does not end by itself.
    pub(crate) async fn events(&self) -> Result<Response, Failure> {
        let request = self
            .request(&routes::FOLLOW_EVENTS.at([]))?
            .header(header::ACCEPT, "text/event-stream");
        let response = self.open_stream(request).await?;
        match content_type(response.headers()) {
            "text/event-stream" => Ok(response),
            _ => Err(self.not_knot("the response is not an event stream")),
        }
    }

    /// Keeps the receipt in a response, and returns the id of its space. Requests for WebSockets to that id carry the
    /// receipt from now on, so that a server can say why a right has ended.
    pub(crate) fn keep_receipt(&self, headers: &HeaderMap) -> Option<String> {
        let receipt = headers.get(RECEIPT_HEADER)?;
        let (space, _) = receipt.to_str().ok()?.split_once('.')?;
        self.shared.receipts.borrow_mut().insert(space.to_owned(), receipt.clone());
        Some(space.to_owned())
    }

    /// Requests a WebSocket with this `Sec-WebSocket-Key`. The response switches protocols.
    pub(crate) async fn upgrade(
        &self,
        target: &Target,
        query: &[(&str, &str)],
        key: &str,
    ) -> Result<Response, Failure> {
        let mut request = self
            .request(target)?
            .query(query)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, key);
        let receipt_of = |space: &str| self.shared.receipts.borrow().get(space).cloned();
        if let Some(receipt) = target.value("space").and_then(receipt_of) {
            request = request.header(RECEIPT_HEADER, receipt);
        }
        let response = self.open_stream(request).await?;
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => Ok(response),
            _ => Err(self.not_knot("it opened no WebSocket; a proxy may not forward them")),
        }
    }

    fn request(&self, target: &Target) -> Result<RequestBuilder, Failure> {
        if let Some(space) = target.value("space") {
            self.last_space.set(Some(space.to_owned()));
        }
        let method = match target.route.method {
            routes::Method::Get => Method::GET,
            routes::Method::Post => Method::POST,
            routes::Method::Put => Method::PUT,
            routes::Method::Patch => Method::PATCH,
            routes::Method::Delete => Method::DELETE,
        };
        self.request_with(method, target)
    }

    fn request_with(&self, method: Method, target: &Target) -> Result<RequestBuilder, Failure> {
        let url = match self.shared.endpoints.borrow().current() {
            Some(address) => address.api(target)?,
            None => return Err(Failure::usage("no server address given")),
        };
        let mut request = self.copies.ask(self.http.by_name().request(method, url));
        request =
            request.header(header::ACCEPT, "application/json, application/problem+json, */*;q=0.1");
        if let Some(token) = &self.token {
            let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| {
                Failure::usage("invalid token: it contains characters that no token has")
            })?;
            value.set_sensitive(true);
            request = request.header(header::AUTHORIZATION, value);
        }
        if let Some(causality) = self.shared.causality.borrow().token() {
            request = request.header(CAUSALITY_HEADER, causality);
        }
        Ok(request.header("prefer", PREFER_AVAILABLE).header("prefer", PREFER_CURRENT_NAMES))
    }

    /// Sends a request, and limits only the time until the response begins.
    async fn open_stream(&self, request: RequestBuilder) -> Result<Response, Failure> {
        self.send_for_latest(request, async |response| Ok(response)).await
    }
}

fn with_body<B: Serialize>(request: RequestBuilder, body: Body<'_, B>) -> RequestBuilder {
    match body {
        Body::Empty => request,
        Body::Json(value) => request.json(value),
        Body::Archive(bytes) => {
            request.header(header::CONTENT_TYPE, "application/gzip").body(bytes)
        }
        Body::Yaml(text) => request.header(header::CONTENT_TYPE, "application/yaml").body(text),
    }
}

/// Returns the innermost cause of an error, without the OS error number.
pub(crate) fn cause(error: &dyn Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    let text = innermost.to_string();
    match text.split_once(" (os error") {
        Some((message, _)) => message.to_lowercase(),
        None => text,
    }
}

fn date(headers: &HeaderMap) -> Option<i64> {
    headers.get(header::DATE)?.to_str().ok().and_then(parse_http_date)
}

fn content_type(headers: &HeaderMap) -> &str {
    let value =
        headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim()
}
