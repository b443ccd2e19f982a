//! The SSH gateway, through which stock clients reach spaces on any server. This is the only crate
//! that uses the SSH library.
//!
//! The library runs one loop per connection, and each callback blocks it. So callbacks only put
//! data into the queue of a channel, or start tasks that talk to agents. This way, no channel waits
//! for another one; see `inbox`.
//!
//! The gateway offers ChaCha20-Poly1305, AES-GCM and AES-CTR. It offers no compression: the library
//! begins to compress only after the client's next packet, so a keepalive could break a connection
//! that is idle after its sign-in. The library does not expose the flags of a security key either,
//! so the gateway checks neither touch nor PIN. Nor does it compare the key's counter.

#![forbid(unsafe_code)]

mod channel;
mod connection;
mod connector;
mod forward;
pub mod handler;
pub mod host_key;
mod inbox;
pub mod keys;
mod lifetime;
mod limits;
mod listen;
mod login;
mod readiness;
mod rejection;
mod session;
mod stream;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use knot_core::{
    id::{Author, Id},
    model::Server,
    secrets::Keyring,
};
use knot_server_state::app::{App, cluster::is_in_minority};
use russh::{MethodKind, MethodSet, Preferred, SshId, cipher, keys as ssh, server};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{connection::Peer, limits::Limits};

/// The version string. OpenSSH expects the two paths of an SFTP link in the reverse order of the standard, and so
/// do spaces. Libraries swap them only for a server that has OpenSSH's name and a version.
const SERVER_ID: &str = "SSH-2.0-OpenSSH_9.2 knot";
/// The version string on the smaller side of a partition. `knot ssh-dial` then prefers another gateway.
const CUT_OFF_ID: &str = "SSH-2.0-OpenSSH_9.2 knot cut-off";
/// How long to wait before another attempt to create the host key or to listen.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between keepalive messages to a silent client. After three without a reply, it is
/// disconnected.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// How many keys a client may offer. SSH agents can hold many.
const MAX_OFFERED_KEYS: usize = 20;
/// Window size of a channel, in bytes.
const WINDOW_SIZE: u32 = 2 << 20;
/// Maximum packet size, in bytes. The protocol requires every implementation to support this size,
/// and it fits in one frame to an agent.
const MAX_PACKET_SIZE: u32 = 32 << 10;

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
    let limits = Limits::default();
    let configs = |key: &ssh::PrivateKey| [SERVER_ID, CUT_OFF_ID].map(|id| server_config(key, id));
    let [mut usual, mut cut_off] = configs(&key);
    loop {
        let (stream, from) = match listener.accept().await {
            Ok((stream, from)) => (stream, knot_core::net::families::canonical(from)),
            Err(error) => {
                tracing::warn!(%error, "accepting an SSH connection failed");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        // A removed server no longer learns of removed keys.
        if app.drain_reason().is_some() {
            tracing::debug!(%from, "SSH connection rejected, server is draining or removed");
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
        let (app, config, tasks) = (app.clone(), Arc::clone(config), tracker.clone());
        let limits = limits.clone();
        tracker.spawn(async move {
            let slot = run_until(&app.drain, limits.wait(from)).await.flatten();
            if slot.is_some() && app.drain_reason().is_none() {
                let peer = Peer { address: from, jumped: None, depth: 0, slot };
                lifetime::serve(app, config, tasks, stream, peer).await;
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
    let mut methods = MethodSet::empty();
    methods.push(MethodKind::PublicKey);
    let mut preferred = Preferred { key: keys::ALGORITHMS.into(), ..Preferred::DEFAULT };
    preferred.cipher.to_mut().push(cipher::AES_128_GCM);
    Arc::new(server::Config {
        server_id: SshId::Standard(id.into()),
        methods,
        // Keys cannot be guessed, so there is no need to slow down attempts.
        auth_rejection_time: Duration::ZERO,
        auth_rejection_time_initial: Some(Duration::ZERO),
        keys: vec![key.clone()],
        window_size: WINDOW_SIZE,
        maximum_packet_size: MAX_PACKET_SIZE,
        max_auth_attempts: MAX_OFFERED_KEYS,
        inactivity_timeout: None,
        keepalive_interval: Some(KEEPALIVE_INTERVAL),
        keepalive_max: 3,
        nodelay: true,
        preferred,
        ..server::Config::default()
    })
}

/// Returns the public host key of the cluster's gateways as in `known_hosts`, or `None` if this
/// server does not have the key yet.
pub fn host_key_line(keyring: &Keyring) -> Option<String> {
    host_key::open(keyring)?.public_key().to_openssh().ok()
}

/// Runs `work` until it completes or `ended` is cancelled.
async fn run_until<T>(ended: &CancellationToken, work: impl Future<Output = T>) -> Option<T> {
    ended.run_until_cancelled(work).await
}
