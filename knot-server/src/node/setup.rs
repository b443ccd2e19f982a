//! Sets up a data directory: for the first server of a new cluster, or for a server that joins one.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use knot_backups::keepers;
use knot_core::{
    id::{Author, Id, ServerId},
    model::Server,
    net::{
        self,
        identity::{self, Identity},
        join::{self, JoinToken, ServerInfo},
    },
    replica::{EditError, Replica},
    secrets::{Keyring, SessionKeys},
};
use knot_engine::{Driver as _, Owner, Platform};
use knot_server_monitoring::health::{SetUp, Step};
use knot_server_operations::{
    config::{self, Config, NewConfig},
    data,
};
use knot_server_rules::accounts::users;
use knot_server_ssh::host_key;
use knot_server_state::auth;
use tokio::time::{sleep, timeout};

use super::{
    operator::{SIGN_IN_LINK_TTL, new_password},
    samples,
};

/// How long a new server waits for its own document after its first catch-up.
const SYNC_TIMEOUT: Duration = Duration::from_secs(20);
/// How long an engine may take to respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait until the QUIC endpoint has released its address, and how often to check.
const ADDRESS_RELEASE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_millis(20));

/// The cluster could not be created.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The directory cannot be created.
    #[error("cannot create the data directory {dir}: {source}")]
    Directory {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The advertised address resolves to loopback, where peers and containers would reach
    /// themselves.
    #[error(
        "invalid `quic.advertise`: {0} resolves to {1}, where no other machine reaches this server; set \
         an address that others can reach with --quic-advertise HOST:PORT"
    )]
    Loopback(String, SocketAddr),
    /// The directory already contains a database.
    #[error("{0} already contains a database: use another directory")]
    HasDatabase(PathBuf),
    /// The configuration file could not be written.
    #[error("cannot write {0}: {1}")]
    Config(PathBuf, #[source] io::Error),
    /// The identity could not be created or written.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// The database could not be created.
    #[error(transparent)]
    Data(#[from] data::OpenError),
    /// The first documents could not be written.
    #[error("cannot write the first documents")]
    Edit(#[from] EditError),
    /// The admin account could not be created.
    #[error(transparent)]
    Admin(#[from] users::Error),
    /// The settings of keepers could not be written.
    #[error("cannot set up keepers")]
    Keepers(#[source] Box<knot_backups::settings::Error>),
}

/// The server could not join the cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The data directory could not be prepared.
    #[error(transparent)]
    Init(#[from] InitError),
    /// The cluster did not admit the server.
    #[error(transparent)]
    Join(#[from] join::Error),
    /// The network could not be started.
    #[error(transparent)]
    Net(#[from] net::Error),
    /// The cluster admitted the server, but the server's own document did not arrive.
    #[error(
        "{host} admitted this server but then stopped responding: continue with `knot-server run`"
    )]
    NoArrival {
        /// Address of the server that admitted this one.
        host: SocketAddr,
    },
}

/// The choices for a new cluster as a whole.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub struct ClusterOptions {
    /// Create the cluster without keepers; `knot keepers on` adds them later
    #[arg(long, env = "KNOT_NO_KEEPERS", value_parser = knot_input::keyword::boolean)]
    pub no_keepers: bool,
}

/// What the operator of a newly created cluster needs to know.
#[derive(Debug)]
pub struct FirstServer {
    /// Password of the account `admin`.
    pub password: String,
    /// Path of a page that signs `admin` in.
    pub link: Option<String>,
    /// The steps of the set-up that are left.
    pub steps: Vec<Step>,
}

/// The configuration of a new server, and how much of it goes into the data directory.
#[derive(Clone, Copy)]
enum Settings<'a> {
    /// All values, unless the directory has a file.
    All(&'a Config),
    /// What the operator has given.
    Told(&'a NewConfig),
}

impl<'a> Settings<'a> {
    fn config(self) -> &'a Config {
        match self {
            Self::All(config) => config,
            Self::Told(new) => new.config(),
        }
    }

    /// Writes the file. Call it only once nothing can refuse the settings: the operator may repeat a
    /// failed command with others.
    fn save(self) -> Result<(), InitError> {
        let saved = match self {
            Self::All(config) => config.write_if_missing().map(drop),
            Self::Told(new) => new.save(),
        };
        saved.map_err(|source| InitError::Config(self.config().data.join(config::FILE), source))
    }
}

/// Sets up a data directory as the first server of a new cluster, with an account `admin` and
/// sample templates for the platforms that respond.
pub async fn init(config: &Config, options: ClusterOptions) -> Result<FirstServer, InitError> {
    init_with(Settings::All(config), options).await
}

/// Like [`init`], but stores only the settings that the operator has given.
pub async fn init_cluster(
    config: &NewConfig,
    options: ClusterOptions,
) -> Result<FirstServer, InitError> {
    init_with(Settings::Told(config), options).await
}

async fn init_with(
    settings: Settings<'_>,
    options: ClusterOptions,
) -> Result<FirstServer, InitError> {
    let config = settings.config();
    prepare(config).await?;
    let identity = Identity::generate()?;
    let created = async {
        let (service, replica) = data::create(config, &identity)?;
        let first = create_cluster(config, &identity, &replica, options).await;
        service.stop().await;
        let first = first?;
        settings.save()?;
        // Last, because a directory with an identity counts as complete.
        identity.save(&config.data)?;
        Ok(first)
    };
    created.await.inspect_err(|_: &InitError| discard_database(&config.data))
}

/// Removes the database of a cluster that was not completed, so that `init` can be repeated. It may be
/// that of another `init`, which holds the lock or has saved its identity.
fn discard_database(dir: &Path) {
    if let Ok(_lock) = data::Lock::take(dir)
        && !Identity::exists(dir)
    {
        for suffix in ["-wal", "-shm", ""] {
            knot_core::file::remove(&dir.join(format!("{}{suffix}", data::DATABASE))).ok();
        }
    }
}

async fn create_cluster(
    config: &Config,
    identity: &Identity,
    replica: &Replica,
    options: ClusterOptions,
) -> Result<FirstServer, InitError> {
    let author = Author::Server(identity.server);
    put_own_document(config, identity, replica).await?;
    let keyring = Keyring::new(replica.clone(), Arc::clone(&identity.sealing));
    keyring.add_key(author).await?;
    host_key::create(&keyring, author).await?;
    keepers::set_enabled(&keyring, author, !options.no_keepers)
        .await
        .map_err(|error| InitError::Keepers(Box::new(error)))?;
    let keys = auth::Keys::new(SessionKeys::new(keyring));
    keys.sessions().add(author).await?;
    samples::create_shell(replica, author).await?;
    let has_docker = responding_engine(config, identity).await == Some(Platform::Docker);
    if has_docker {
        samples::create_debian(replica, author).await?;
    }
    let password = new_password();
    let admin = replica.get(users::ensure_admin(replica, "admin", &password).await?);
    let link = admin.and_then(|admin| auth::sign_in_link(&keys, &admin, SIGN_IN_LINK_TTL).ok());
    let mut set_up = SetUp::of(replica, config.serves_ports());
    // The server has not published its platforms yet.
    set_up.has_engine = has_docker || !config.drivers.named_platforms().is_empty();
    Ok(FirstServer { password, link, steps: set_up.steps() })
}

/// Writes the document of a server that no other one has admitted.
pub(super) async fn put_own_document(
    config: &Config,
    identity: &Identity,
    replica: &Replica,
) -> Result<(), EditError> {
    let author = Author::Server(identity.server);
    let (key, sealing) = (identity.key.public(), identity.sealing.public());
    let Config { name, zone, quic_advertise, http_url, .. } = config.clone();
    let own = Id::<Server>::from_uuid(identity.server.0);
    let put = replica.put(own, author, move |server| {
        server.set(Server::name, name);
        server.set(Server::zone, zone);
        server.set(Server::key, Some(key));
        server.put(Server::sealing, &key, sealing);
        server.set(Server::quic, quic_advertise);
        server.set(Server::http, http_url);
        Ok(())
    });
    put.await.map(drop)
}

/// Returns Docker if it responds, and otherwise Podman if that does.
pub(crate) async fn responding_engine(config: &Config, identity: &Identity) -> Option<Platform> {
    let owner = Owner { cluster: identity.cluster, home: identity.server.0 };
    for engine in [config.drivers.docker(owner), config.drivers.podman(owner)].into_iter().flatten()
    {
        if timeout(PROBE_TIMEOUT, engine.probe()).await.is_ok_and(|answer| answer.is_ok()) {
            return Some(engine.platform());
        }
    }
    None
}

/// Sets up a data directory as a new server of the token's cluster, through the server at `host`.
/// Returns once both servers hold the new server's document. If the reply of `host` is lost, the same
/// token works again in the same directory.
pub async fn join_cluster(
    config: &Config,
    host: SocketAddr,
    token: &JoinToken,
) -> Result<(), JoinError> {
    join_with(Settings::All(config), &[host], token).await
}

/// Like [`join_cluster`], but stores only the settings that the operator has given, and tries
/// several addresses in turn.
pub async fn join_through(
    config: &NewConfig,
    hosts: &[SocketAddr],
    token: &JoinToken,
) -> Result<(), JoinError> {
    join_with(Settings::Told(config), hosts, token).await
}

async fn join_with(
    settings: Settings<'_>,
    hosts: &[SocketAddr],
    token: &JoinToken,
) -> Result<(), JoinError> {
    let config = settings.config();
    prepare(config).await?;
    data::claim(config, ServerId(token.server().uuid())).map_err(InitError::from)?;
    // Before the request to join, because an address in use must not cost the token.
    let socket = net::bind(config.quic_listen)?;
    let server_info = ServerInfo {
        name: config.name.clone(),
        zone: config.zone.clone(),
        quic: config.quic_advertise.clone(),
        http: config.http_url.clone(),
    };
    let joined = join::join_into(&config.data, hosts, token, server_info).await?;
    settings.save()?;
    let identity = Arc::new(joined.identity);
    let marker = config.data.join(data::CATCHING_UP);
    let failed = |source| InitError::Data(data::OpenError::File { path: marker.clone(), source });
    knot_core::file::replace(&marker, &[]).map_err(failed)?;
    let (service, replica) = data::create(config, &identity).map_err(InitError::from)?;
    replica.set_rebuilding(true);
    let gate = Arc::new(super::joins::Closed);
    let net_service = net::Service::start_with_gate(identity, replica.clone(), socket, gate)?;
    net_service.net().introduce(&joined.first_peer);
    // A server that started without the cluster's data could create duplicates, for example a second `admin` account.
    let caught_up = net_service.net().catch_up_with_cluster().await;
    let arrived = replica.wait_for(&joined.token, SYNC_TIMEOUT).await;
    net_service.stop().await;
    service.stop().await;
    wait_until_free(config.quic_listen).await;
    arrived.map_err(|_| JoinError::NoArrival { host: joined.first_peer.address })?;
    match caught_up {
        Ok(()) => knot_core::file::remove(&marker).map_err(failed)?,
        Err(error) => {
            tracing::warn!(%error, "first catch-up not finished: the server continues it before it serves");
        }
    }
    Ok(())
}

/// Waits until an address is free again, so that this process can start a server on it. The
/// endpoint drops its socket shortly after everything else has ended.
async fn wait_until_free(address: SocketAddr) {
    let (limit, pause) = ADDRESS_RELEASE;
    let freed = async {
        while net::bind(address).is_err() {
            sleep(pause).await;
        }
    };
    if timeout(limit, freed).await.is_err() {
        tracing::warn!(%address, "the address is still in use");
    }
}

/// Creates the directory. Refuses one that contains an identity or a database.
async fn prepare(config: &Config) -> Result<(), InitError> {
    check_advertised(config).await?;
    let dir = config.data.clone();
    data::make_private(&dir).map_err(|source| InitError::Directory { dir: dir.clone(), source })?;
    data::protect(&dir)?;
    if Identity::exists(&dir) {
        return Err(identity::Error::Exists(dir).into());
    }
    if dir.join(data::DATABASE).exists() {
        return Err(InitError::HasDatabase(dir));
    }
    Ok(())
}

/// Refuses an advertised name that resolves to loopback if the server listens on other addresses
/// too. Stock Debian resolves a machine's own name to 127.0.1.1. An IP address is deliberate: servers
/// on one machine, such as those of `knot-server dev`, need no other.
async fn check_advertised(config: &Config) -> Result<(), InitError> {
    let is_deliberate = config.quic_advertise.parse::<SocketAddr>().is_ok();
    if config.quic_listen.ip().is_loopback() || is_deliberate {
        return Ok(());
    }
    // A name that does not resolve here may resolve on other machines.
    let resolved = net::resolve(&config.quic_advertise).await.unwrap_or_default();
    match resolved.first() {
        Some(&address) if resolved.iter().all(|one| one.ip().is_loopback()) => {
            Err(InitError::Loopback(config.quic_advertise.clone(), address))
        }
        _ => Ok(()),
    }
}
