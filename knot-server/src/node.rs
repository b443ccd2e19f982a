//! A running server: starts and stops its database, network, spaces and HTTP API.

mod api_backend;
mod control_socket;
mod leftovers;
mod operator;
mod peer_queries;
mod recover;
mod setup;

use std::{
    io,
    net::SocketAddr,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use knot_core::{
    id::{Author, Id},
    model::Server,
    net::{
        self, Net,
        identity::{self, Identity},
    },
    replica::{EditError, Replica},
    secrets::SessionKeys,
};
pub(crate) use leftovers::stop_leftovers;
pub use operator::{reset_admin, rotate_key};
pub use recover::{RecoverError, Recovered, recover_alone};
pub use setup::{InitError, JoinError, NewCluster, init, join_cluster};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::{
    access::{self, App, auth},
    activity, api,
    config::Config,
    data::{self, removal_marker},
    https::{self, Certificate},
    ports, ssh,
};
use knot_spaces::{
    self, Engines,
    desired_changes::HeldDesiredChanges,
    drivers::{Driver, Isolation, IsolationError, Owner},
};

/// How long terminals and requests may continue when the server stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long agents may take to connect to another server when this one stops.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The server could not be started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The data directory contains no readable identity.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The database cannot be opened.
    #[error(transparent)]
    Data(#[from] data::OpenError),
    /// The activity log cannot be opened.
    #[error(transparent)]
    Activity(#[from] activity::Error),
    /// The network could not be started.
    #[error(transparent)]
    Net(#[from] net::Error),
    /// The machine isolates local spaces less than the configuration requires.
    #[error(transparent)]
    Isolation(#[from] IsolationError),
    /// The server cannot listen on an HTTP address.
    #[error("cannot listen on TCP {address}: {source}")]
    Http {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: io::Error,
    },
    /// The HTTPS certificate cannot be used.
    #[error(transparent)]
    Https(#[from] https::Error),
    /// The control socket cannot be created.
    #[error("cannot create the control socket in {dir}: {source}")]
    Control {
        /// The data directory.
        dir: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The server's own document could not be written.
    #[error("cannot write this server's own document")]
    Edit(#[from] EditError),
}

/// Handle to a running server, for the control socket and the API. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    identity: Arc<Identity>,
    replica: Replica,
    net: Net,
    keys: auth::Keys,
    data: PathBuf,
    freshness: knot_spaces::freshness::DataFreshness,
    restored: access::RestoreGate,
    activity: activity::Log,
}

/// Runs the server of a data directory until `stop` is cancelled, then shuts it down in order.
///
/// # Errors
/// The server could not be started.
pub async fn run(config: &Config, stop: CancellationToken) -> Result<(), Error> {
    let identity = Arc::new(Identity::load(&config.data)?);
    let (replica_service, replica) = data::open(config, &identity)?;
    let activity =
        activity::Log::open(&config.data.join(activity::DATABASE), identity.server, &config.name)?;
    let certificate = config.https.clone().map(Certificate::load).transpose()?;
    let acceptor = certificate.as_ref().map(Certificate::acceptor).transpose()?;
    let http = TcpListener::bind(config.http_listen)
        .await
        .map_err(|source| Error::Http { address: config.http_listen, source })?;
    let ports_listener = match config.ports_listen {
        Some(address) => {
            let bound = TcpListener::bind(address).await;
            Some(bound.map_err(|source| Error::Http { address, source })?)
        }
        None => None,
    };
    let socket = net::bind(config.quic_listen)?;
    let net_service = net::Service::start(Arc::clone(&identity), replica.clone(), socket)?;
    let net = net_service.net();
    let removal_watcher = removal_marker::watch(&config.data, &net);
    let control = control_socket::bind(&config.data)
        .map_err(|source| Error::Control { dir: config.data.clone(), source })?;
    update_own_document(config, &identity, &replica).await?;

    let isolation = config.drivers.isolation(&config.data).await?;
    let engines = Engines::new(enabled_drivers(config, &identity, &replica, isolation));
    let freshness = knot_spaces::freshness::DataFreshness::new(&config.data);
    let spaces = knot_spaces::Service::start(
        config.spaces,
        &config.data,
        freshness.clone(),
        replica.clone(),
        net.clone(),
        engines.clone(),
    );
    let keys = auth::Keys::new(SessionKeys::new(net.keyring().clone()));
    let node = Node {
        identity: Arc::clone(&identity),
        replica: replica.clone(),
        net: net.clone(),
        keys: keys.clone(),
        data: config.data.clone(),
        restored: access::RestoreGate::new(freshness.clone()),
        freshness,
        activity: activity.clone(),
    };
    let stop_log = CancellationToken::new();
    let peers = Arc::new(peer_queries::LogPeers { net: net.clone(), replica: replica.clone() });
    let logging =
        tokio::spawn(activity.clone().run(peers, config.syslog.clone(), stop_log.clone()));
    if let Some(streams) = net.take_app_streams() {
        let (spaces, stop) = (spaces.query_server(), stop_log.clone());
        tokio::spawn(peer_queries::serve(streams, spaces, activity.clone(), replica.clone(), stop));
    }
    if config.http_allow_plain && config.trusted_proxies.is_empty() {
        tracing::warn!(
            "http.trusted_proxies is empty: all clients behind a proxy share its address and its limits"
        );
    }
    let drain = CancellationToken::new();
    let app = App::new(access::Parts {
        replica,
        keys,
        name: config.name.clone(),
        https: config.http_url.starts_with("https://"),
        trusted_proxies: config.trusted_proxies.clone(),
        reach: Arc::new(api_backend::Agents { node: node.clone(), answers: spaces.query_server() }),
        cluster: Arc::new(api_backend::Cluster::new(node.clone(), engines)),
        drain: drain.clone(),
        removed: net.removed(),
        restored: node.restored.clone(),
        activity,
    });
    let options = config.ssh.then(|| ssh::Options {
        listen: config.ssh_listen,
        advertise: config.ssh_advertise.clone(),
    });
    let gateway = ssh::Gateway::start(app.clone(), options);
    if config.ports_domain.is_some() || config.ports_url.is_some() {
        app.open_ports(access::PortSettings {
            domain: config.ports_domain.clone(),
            url: config.ports_url.clone(),
            main: config.http_url.clone(),
        });
    }
    if let Some(calls) = net.take_agent_streams() {
        tokio::spawn(ports::space_to_space::serve(app.clone(), calls));
    }
    let router = api_backend::refuse_writes_if_removed(api::router(app.clone()), &net);
    let router = https::strict_transport_security(ports::router(&app, router), acceptor.as_ref());
    let proxies = config.trusted_proxies.clone();
    let apart = https::strict_transport_security(ports::apart(&app), acceptor.as_ref());
    let controlling = tokio::spawn(control_socket::serve(control, node, drain.clone()));
    stop.run_until_cancelled(app.restored.wait_for_peer(&app.replica)).await;
    let serving_ports = ports_listener.map(|listener| {
        tokio::spawn(api::serve_with(
            listener,
            acceptor.clone(),
            proxies.clone(),
            apart,
            drain.clone(),
        ))
    });
    let serving = tokio::spawn(api::serve_with(http, acceptor, proxies, router, drain.clone()));
    let renewing = certificate.map(|one| {
        let stop = stop.clone();
        tokio::spawn(async move { stop.run_until_cancelled(one.reload_on_change()).await })
    });
    tracing::info!(name = config.name, http = %config.http_listen, quic = %config.quic_listen, "server up");

    stop.cancelled().await;
    tracing::info!(name = config.name, "server stopping");
    drain.cancel();
    net.agents().drain();
    tokio::join!(
        app.sessions_ended(DRAIN_TIMEOUT),
        gateway.ended(DRAIN_TIMEOUT),
        net.agents().wait_for_handover(HANDOVER_TIMEOUT)
    );
    tokio::time::timeout(DRAIN_TIMEOUT, serving).await.ok();
    if let Some(serving) = serving_ports {
        tokio::time::timeout(DRAIN_TIMEOUT, serving).await.ok();
    }
    if let Some(renewing) = renewing {
        renewing.await.ok();
    }
    controlling.await.ok();
    stop_log.cancel();
    logging.await.ok();
    spaces.stop().await;
    net_service.stop().await;
    removal_watcher.abort();
    replica_service.stop().await;
    Ok(())
}

/// Creates a directory that only its owner can enter.
pub(crate) fn make_private(dir: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn enabled_drivers(
    config: &Config,
    identity: &Identity,
    replica: &Replica,
    isolation: Isolation,
) -> Vec<Arc<dyn Driver>> {
    let owner = Owner { cluster: identity.cluster, home: identity.server.0 };
    let desired = Arc::new(HeldDesiredChanges(replica.clone()));
    config.drivers.drivers(owner, &config.data, isolation, desired)
}

/// Updates the name, zone and addresses in this server's own document if they have changed.
async fn update_own_document(
    config: &Config,
    identity: &Identity,
    replica: &Replica,
) -> Result<(), EditError> {
    let own = Id::<Server>::from_uuid(identity.server.0);
    if replica.get(own).is_none() {
        // The server was removed, or its document has not arrived yet.
        return Ok(());
    }
    let Config { name, zone, quic_advertise, http_url, ssh, .. } = config.clone();
    let edit = replica.edit(own, Author::Server(identity.server), move |server| {
        server.set(Server::name, name);
        server.set(Server::zone, zone);
        server.set(Server::quic, quic_advertise);
        server.set(Server::http, http_url);
        if !ssh {
            server.set(Server::ssh, String::new());
        }
        Ok(())
    });
    edit.await.map(drop)
}
