//! The HTTP client that sends spans. Unlike the exporter's own, it keeps the cause of a failure.

use std::{error::Error, io::Write as _, time::Duration};

use flate2::{Compression, write::GzEncoder};
use knot_engine::http_client;
use knot_input::{outbound::current, pem};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use parking_lot::Mutex;
use reqwest::{
    Certificate, Identity,
    blocking::{Client, ClientBuilder},
    header::{CONTENT_ENCODING, HeaderValue},
};

use super::variables::Variables;
use crate::outbound;

/// How long a request may take by default, in milliseconds.
const DEFAULT_TIMEOUT: u64 = 10_000;

/// Why the last batch of spans was not sent. Like the subscriber, it belongs to the process.
static FAILURE: Mutex<Option<String>> = Mutex::new(None);

/// Returns why this process cannot send spans; `None` if it can, or if traces are off.
pub fn failure() -> Option<String> {
    FAILURE.lock().clone()
}

/// The client for a collector.
#[derive(Debug)]
pub(super) struct Collector {
    http: Client,
    is_compressed: bool,
}

impl Collector {
    /// Creates the client. Returns `None` if its certificates are unusable: the server then runs without
    /// traces, and reports the [`failure`].
    pub(super) fn new(url: &str, variables: &Variables) -> Option<Self> {
        let compression = variables.exporter("COMPRESSION").unwrap_or_default();
        match client(url, variables) {
            Ok(http) => {
                Some(Self { http, is_compressed: compression.eq_ignore_ascii_case("gzip") })
            }
            Err(error) => {
                let cause = outbound::describe(&*error);
                *FAILURE.lock() =
                    Some(format!("{cause}; restart the server after correcting that"));
                None
            }
        }
    }
}

#[async_trait::async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        if self.is_compressed {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(request.body())?;
            *request.body_mut() = encoder.finish()?.into();
            request.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let url = request.uri().to_string();
        let sent = self.http.send_bytes(request).await;
        *FAILURE.lock() = match &sent {
            Ok(response) if response.status().is_success() => None,
            // The body may repeat the headers, with their secrets.
            Ok(response) => Some(outbound::refusal_of(&url, response.status(), "")),
            Err(error) => Some(outbound::no_response(&url, &**error)),
        };
        sent
    }
}

fn client(url: &str, variables: &Variables) -> Result<Client, Box<dyn Error>> {
    let timeout = variables.exporter("TIMEOUT").and_then(|millis| millis.parse().ok());
    let timeout = timeout.filter(|millis| *millis > 0).unwrap_or(DEFAULT_TIMEOUT);
    let is_https = url.to_ascii_lowercase().starts_with("https:");
    let client = match variables.exporter("CERTIFICATE").filter(|_| is_https) {
        Some(file) => {
            let authorities = pem::read_certificates(file.as_ref())?;
            http_client::trusting_only(
                current(),
                Certificate::from_pem_bundle(authorities.as_bytes())?,
            )
        }
        None => http_client::builder(current(), url),
    };
    let mut client = ClientBuilder::from(client).timeout(Duration::from_millis(timeout));
    if let Some(chain) = variables.exporter("CLIENT_CERTIFICATE").filter(|_| is_https) {
        let key =
            pem::read_private_key(variables.exporter("CLIENT_KEY").unwrap_or(chain).as_ref())?;
        let both = pem::read_certificates(chain.as_ref())? + &key;
        client = client.identity(Identity::from_pem(both.as_bytes())?);
    }
    Ok(client.build()?)
}
