//! The SSH gateway, through which stock clients reach spaces on any server. It signs users in, and starts their
//! spaces; `knot-ssh` serves their channels.
//!
//! The SSH library does not expose the flags of a security key, so the gateway checks neither touch nor PIN. Nor does
//! it compare the key's counter.

#![forbid(unsafe_code)]

mod connector;
pub mod host_key;
pub mod keys;
mod lifetime;
mod limits;
mod login;
mod readiness;
mod rejection;
mod stops;
mod streams;
mod visitor;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use knot_core::{
    backoff::Failures,
    id::{Author, Id},
    model::Server,
    secrets::Keyring,
};
use knot_lasting::Budget;
use knot_server_state::app::{App, cluster::is_in_minority};
use knot_ssh::SERVER_ID;
use russh::{keys as ssh, server};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::TaskTracker;

pub use knot_ssh::{Entry, leads_to_agent};

pub use self::connector::{RunChange, SpaceConnector};
use self::{
    lifetime::Probation,
    limits::Limits,
    visitor::{Peer, Shared},
};

/// The version string on the smaller side of a partition. `knot ssh-dial` then prefers another gateway.
const CUT_OFF_ID: &str = "SSH-2.0-OpenSSH_9.2 knot cut-off";
/// How long to wait before another attempt to create the host key or to listen.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The memory for the large windows of all streams to agents, in bytes.
const STREAM_MEMORY: u64 = 256 << 20;

/// Addresses of the gateway.
#[derive(Clone, Debug)]
pub struct Options {
    /// Address that the gateway listens on.
    pub listen: SocketAddr,
    /// Address where users reach the gateway: `HOST:PORT`.
    pub advertise: String,
}

/// A running gateway. It stops accepting connections when its server drains.
pub struct Gateway {
    connections: TaskTracker,
}

impl Gateway {
    /// Starts the gateway of a server. If the address is in use, the server runs anyway, and the
    /// gateway retries until the address is free.
    pub fn start(app: App, options: Option<Options>) -> Self {
        let connections = TaskTracker::new();
        if let Some(options) = options {
            let tracker = connections.clone();
            connections.spawn(async move {
                let drain = app.drain.clone();
                // This ends only the listener. Each connection handles the drain itself.
                drain.run_until_cancelled(serve(app, options, tracker)).await;
            });
        }
        Self { connections }
    }

    /// Waits until all connections have ended after the server began to drain, for at most
    /// `timeout`. Returns whether they have.
    pub async fn ended(&self, timeout: Duration) -> bool {
        self.connections.close();
        tokio::time::timeout(timeout, self.connections.wait()).await.is_ok()
    }
}

async fn serve(app: App, options: Options, tracker: TaskTracker) {
    let author = Author::Server(app.replica.me());
    let mut key = loop {
        match host_key::ensure(app.keys.keyring(), author).await {
            Ok(key) => break key,
            Err(error) => tracing::warn!(%error, "no SSH host key yet, retrying"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    };
    let listener = listen(options.listen).await;
    announce(&app, options.advertise).await;
    app.restored.wait_for_peer(&app.replica).await;
    tracing::info!(ssh = %options.listen, "SSH gateway up");
    let (limits, budget) = (Limits::default(), Budget::new(STREAM_MEMORY));
    let configs = |key: &ssh::PrivateKey| [SERVER_ID, CUT_OFF_ID].map(|id| server_config(key, id));
    let [mut usual, mut cut_off] = configs(&key);
    let mut failures = Failures::default();
    loop {
        let (stream, from) = match listener.accept().await {
            Ok((stream, from)) => (stream, knot_core::net::families::canonical(from)),
            Err(error) => {
                failures
                    .pause(|| tracing::warn!(%error, "accepting an SSH connection failed"))
                    .await;
                continue;
            }
        };
        // A removed or stalled server no longer learns of removed keys.
        if app.drain_reason().is_some() {
            tracing::debug!(%from, "SSH connection rejected, server is draining, stalled or removed");
            continue;
        }
        // If two partitions each created a host key, the cluster may have chosen the other one.
        if let Some(newest) = host_key::open(app.keys.keyring())
            && newest.public_key() != key.public_key()
        {
            [usual, cut_off] = configs(&newest);
            key = newest;
        }
        disable_nagle(&stream);
        let config = if is_in_minority(&app) { &cut_off } else { &usual };
        let shared = Shared {
            app: app.clone(),
            config: Arc::clone(config),
            tasks: tracker.clone(),
            budget: budget.clone(),
        };
        let limits = limits.clone();
        tracker.spawn(async move {
            let slot = shared.app.drain.run_until_cancelled(limits.wait(from)).await.flatten();
            if slot.is_some() && shared.app.drain_reason().is_none() {
                let peer = Peer { address: from, jumped: None, depth: 0 };
                lifetime::serve(shared, stream, peer, Probation::begin(slot)).await;
            }
        });
    }
}

/// Sends small packets at once, so that typing does not lag.
fn disable_nagle(stream: &TcpStream) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot disable Nagle's algorithm");
    }
}

async fn listen(address: SocketAddr) -> TcpListener {
    let mut logged = false;
    loop {
        match knot_server_state::listen::bind(address) {
            Ok(listener) => return listener,
            Err(error) if !logged => {
                tracing::error!(%address, %error, "cannot listen for SSH, retrying");
                logged = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Publishes the gateway's address in this server's own document.
async fn announce(app: &App, advertise: String) {
    let own = Id::<Server>::from_uuid(app.replica.me().0);
    if app.replica.get(own).is_none() {
        return;
    }
    let written = app.replica.edit(own, Author::Server(app.replica.me()), move |server| {
        server.set(Server::ssh, advertise);
        Ok(())
    });
    if let Err(error) = written.await {
        tracing::warn!(%error, "cannot publish the address of the SSH gateway");
    }
}

fn server_config(key: &ssh::PrivateKey, id: &'static str) -> Arc<server::Config> {
    let mut config = knot_ssh::config(key, id);
    config.preferred.key = keys::ALGORITHMS.into();
    Arc::new(config)
}

/// Returns the public host key of the cluster's gateways as in `known_hosts`, or `None` if this
/// server does not have the key yet.
pub fn host_key_line(keyring: &Keyring) -> Option<String> {
    host_key::open(keyring)?.public_key().to_openssh().ok()
}
