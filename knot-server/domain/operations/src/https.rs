//! HTTPS with the operator's certificate. The server reloads it when its files change, so renewing
//! it needs no restart. Browsers are told not to fall back to plain HTTP.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use axum::{
    Router,
    http::{HeaderValue, header},
    middleware::map_response,
    response::Response,
};
use parking_lot::RwLock;
use rustls::{
    ServerConfig,
    crypto::{CryptoProvider, ring},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use tokio_rustls::TlsAcceptor;

pub use crate::config::https::Error;
use crate::config::https::Files;

/// How often to check whether the files have changed.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Makes browsers use only HTTPS for this host name in the next year. Names below it are not
/// included, since ports of spaces may use plain HTTP there.
const HTTPS_ONLY: HeaderValue = HeaderValue::from_static("max-age=31536000");

/// The certificate in use, with its private key.
#[derive(Debug)]
pub struct Certificate {
    files: Files,
    provider: Arc<CryptoProvider>,
    current: RwLock<Arc<CertifiedKey>>,
}

impl Certificate {
    /// Reads a certificate and its private key.
    pub fn load(files: Files) -> Result<Arc<Self>, Error> {
        let provider = Arc::new(ring::default_provider());
        let current = RwLock::new(Arc::new(files.read()?));
        Ok(Arc::new(Self { files, provider, current }))
    }

    /// Returns an acceptor for TLS connections that uses the current certificate and offers HTTP/2
    /// and HTTP/1.1.
    pub fn acceptor(self: &Arc<Self>) -> Result<TlsAcceptor, Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::<Self>::clone(self));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    /// Reloads the files whenever they change; never returns. If they are not valid, for example
    /// because only one of the two has been replaced yet, the previous certificate stays in use.
    pub async fn reload_on_change(&self) {
        let mut previous = self.stamps();
        let mut interval = tokio::time::interval(POLL_INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            let stamps = self.stamps();
            if stamps == previous {
                continue;
            }
            previous = stamps;
            match self.files.read() {
                Ok(certificate) => {
                    let mut current = self.current.write();
                    *current = Arc::new(certificate);
                    tracing::info!(certificate = %self.files.certificate.display(), "HTTPS certificate reloaded");
                }
                Err(error) => {
                    tracing::warn!(%error, "invalid HTTPS certificate, keeping the previous one");
                }
            }
        }
    }

    /// Returns the modification time and size of both files.
    fn stamps(&self) -> [Option<(std::time::SystemTime, u64)>; 2] {
        let stamp = |path: &PathBuf| -> io::Result<_> {
            let data = std::fs::metadata(path)?;
            Ok((data.modified()?, data.len()))
        };
        [&self.files.certificate, &self.files.key].map(|path| stamp(path).ok())
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.read()))
    }
}

/// Adds `Strict-Transport-Security` to all responses, if they are sent over TLS. A space cannot
/// override it for the host that it shares with others.
pub fn strict_transport_security(router: Router, tls: Option<&TlsAcceptor>) -> Router {
    match tls {
        Some(_) => router.layer(map_response(https_only)),
        None => router,
    }
}

async fn https_only(mut response: Response) -> Response {
    response.headers_mut().insert(header::STRICT_TRANSPORT_SECURITY, HTTPS_ONLY);
    response
}
