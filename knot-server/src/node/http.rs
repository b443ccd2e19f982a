//! The server's HTTP listeners. They stay open from the start of a run until it drains.
//!
//! During an ordinary start, connections wait for a moment. While data is fetched, requests get 503.

use std::{net::SocketAddr, os::fd::AsFd as _, sync::Arc, time::Duration};

use axum::Router;
use knot_server_handlers::api;
use knot_server_http::http::serve_with;
use knot_server_monitoring::health::Health;
use knot_server_operations::{
    config::Config,
    data::rebuild::Rebuild,
    https::{self, Certificate},
};
use knot_server_state::{auth::Network, listen};
use tokio::{net::TcpListener, time::sleep};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::Error;

/// How often a starting server checks whether a rebuild has begun.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The listeners. Dropping this closes them.
pub(super) struct Listeners {
    /// The listener for the API and the pages, and the one for ports if there is one.
    unserved: Vec<TcpListener>,
    tls: Option<TlsAcceptor>,
    proxies: Vec<Network>,
    health: Health,
    /// Cancelled once the real routes are served, or the listeners close.
    started: CancellationToken,
    /// Cancelled if the start takes too long for connections to wait.
    delayed: CancellationToken,
    closed: CancellationToken,
    serving: TaskTracker,
    pub(super) certificate: Option<Arc<Certificate>>,
}

impl Listeners {
    pub(super) fn bind(config: &Config, health: &Health) -> Result<Self, Error> {
        if config.http_allow_plain && config.trusted_proxies.is_empty() {
            tracing::warn!(
                "http.trusted_proxies is empty: all clients behind a proxy share its address and its limits"
            );
        }
        for flaw in config.flaws() {
            tracing::warn!("{flaw}; `knot-server config check` refuses this setting");
        }
        let certificate = config.https.clone().map(Certificate::load).transpose()?;
        let closed = CancellationToken::new();
        let mut listeners = Self {
            unserved: Vec::new(),
            tls: certificate.as_ref().map(Certificate::acceptor).transpose()?,
            proxies: config.trusted_proxies.clone(),
            health: health.clone(),
            started: closed.child_token(),
            delayed: CancellationToken::new(),
            closed,
            serving: TaskTracker::new(),
            certificate,
        };
        for address in [config.http_listen].into_iter().chain(config.ports_listen) {
            listeners.add(address, config).map_err(|source| Error::Http { address, source })?;
        }
        Ok(listeners)
    }

    fn add(&mut self, address: SocketAddr, config: &Config) -> std::io::Result<()> {
        let listener = listen::bind(address)?;
        let copy = TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into())?;
        self.unserved.push(listener);
        let (dir, started) = (config.data.clone(), self.started.clone());
        let refuse = self.run(copy, api::unavailable(), &started);
        let delayed = self.delayed.clone();
        self.serving.spawn(async move {
            while !delayed.is_cancelled() && !matches!(Rebuild::current(&dir), Ok(Some(_))) {
                if started.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_none() {
                    return;
                }
            }
            refuse.await;
        });
        Ok(())
    }

    /// Answers each request with 503 until [`Self::serve`] is called.
    pub(super) fn refuse_until_served(&self) {
        self.delayed.cancel();
    }

    /// Begins to serve the real routes.
    pub(super) fn serve(mut self, main: Router, ports: Router) -> Self {
        self.started.cancel();
        for (listener, router) in std::mem::take(&mut self.unserved).into_iter().zip([main, ports])
        {
            self.serving.spawn(self.run(listener, router, &self.closed));
        }
        self
    }

    fn run(
        &self,
        listener: TcpListener,
        router: Router,
        stop: &CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let router = https::strict_transport_security(router, self.tls.as_ref());
        let (tls, proxies) = (self.tls.clone(), self.proxies.clone());
        serve_with(listener, tls, proxies, self.health.clone(), router, stop.clone())
    }

    /// Closes the listeners, and waits until their requests have ended or timed out.
    pub(super) async fn close(&self) {
        self.closed.cancel();
        self.serving.close();
        self.serving.wait().await;
    }
}

impl Drop for Listeners {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}
