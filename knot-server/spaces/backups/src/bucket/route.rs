//! Gives the library's HTTP clients the proxy and the further CAs of this process.

use std::{collections::BTreeMap, fmt, sync::Arc};

use knot_core::with_causes;
use knot_input::outbound::{self, NoProxy, Outbound, Proxy};
use object_store::{
    Certificate, ClientConfigKey, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpService, ReqwestConnector,
    },
};
use parking_lot::Mutex;

/// The clouds give a machine its credentials here. Through a proxy, it would get those of the proxy.
const CREDENTIALS: &str = "169.254.0.0/16,fd00:ec2::/32,metadata.google.internal";

/// A request through a proxy has failed.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(super) struct ProxyFailure {
    pub(super) why: String,
    pub(super) remedy: String,
}

/// Creates the clients of a store.
#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let outbound = outbound::current();
        let further = Certificate::from_pem_bundle(outbound.authorities.as_bytes())?;
        let options =
            further.into_iter().fold(options.clone(), ClientOptions::with_root_certificate);
        if options.get_config_value(&ClientConfigKey::ProxyUrl).is_some() {
            return ReqwestConnector::default().connect(&options);
        }
        // The library ignores the environment's proxy only if it has another, here one for no host.
        let direct = options
            .clone()
            .with_proxy_url("http://unused.invalid")
            .with_proxy_excludes("*,0.0.0.0/0,::/0");
        Ok(HttpClient::new(Routes {
            direct: ReqwestConnector::default().connect(&direct)?,
            proxied: Mutex::default(),
            credentials: NoProxy::parse(CREDENTIALS).unwrap_or_default(),
            outbound,
            options,
        }))
    }
}

/// Chooses the client for each request.
struct Routes {
    direct: HttpClient,
    /// The clients by the URL of their proxy. HTTP and HTTPS may have one each.
    proxied: Mutex<BTreeMap<String, HttpClient>>,
    credentials: NoProxy,
    outbound: Arc<Outbound>,
    options: ClientOptions,
}

impl Routes {
    fn through(&self, proxy: &Proxy) -> Result<HttpClient, HttpError> {
        let (mut clients, url) = (self.proxied.lock(), proxy.secret_url());
        if let Some(client) = clients.get(&url) {
            return Ok(client.clone());
        }
        let client =
            ReqwestConnector::default().connect(&self.options.clone().with_proxy_url(url.as_str()));
        let client = client.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        clients.insert(url, client.clone());
        Ok(client)
    }
}

#[async_trait::async_trait]
impl HttpService for Routes {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let url = request.uri().to_string();
        let is_local = self.credentials.covers(request.uri().host().unwrap_or_default());
        let Some(proxy) = self.outbound.proxy_for(&url).filter(|_| !is_local) else {
            return self.direct.execute(request).await;
        };
        let response = self.through(proxy)?.execute(request).await.map_err(|error| {
            let why = with_causes(&error);
            match self.outbound.advice(&url, &why) {
                // Invalid options have this kind, and their own remedies.
                Some(remedy) if error.kind() != HttpErrorKind::Unknown => {
                    HttpError::new(error.kind(), ProxyFailure { why, remedy })
                }
                _ => error,
            }
        })?;
        // Stores reply with XML or JSON.
        let (status, kind) = (response.status(), response.headers().get("content-type"));
        let is_page = status.as_u16() == 407
            || kind.is_some_and(|kind| kind.as_bytes().starts_with(b"text/html"));
        match self.outbound.advice_on_status(&url, status.as_u16()).filter(|_| is_page) {
            Some(remedy) => {
                let kind = if status.is_server_error() {
                    HttpErrorKind::Request
                } else {
                    HttpErrorKind::Unknown
                };
                Err(HttpError::new(
                    kind,
                    ProxyFailure { why: format!("the reply was {status}"), remedy },
                ))
            }
            None => Ok(response),
        }
    }
}

impl fmt::Debug for Routes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Routes").finish_non_exhaustive()
    }
}
