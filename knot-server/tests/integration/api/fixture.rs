//! Servers in one process, with their users. The submodules have clients for them, links between
//! them, and fakes of their peers, homes and agents.

mod client;
mod cluster;
mod fakes;
#[path = "../../../spaces/tests/integration/home/fixture/keepers.rs"]
mod keepers;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use knot_backups::volumes::Repositories;
use knot_core::{
    id::{Author, Id, ServerId},
    model::{self, Space, Template, User},
    net::KeyPair,
    replica::{Replica, Service},
    secrets::{Keyring, SealingKeyPair, SessionKeys},
    store::{Store, sqlite::SqliteStore},
};
use knot_facts::freshness::DataFreshness;
use knot_records::{LocalIsolation, ServerStatus, SpaceStatus};
use knot_server::routes::router;
use knot_server_http::http::serve;
use knot_server_monitoring::activity::{self, Log};
use knot_server_rules::accounts::users::{self, Reset};
use knot_server_state::{
    app::{App, Parts, RestoreGate},
    auth::{self, Keys, NewToken},
};
use serde_json::json;
use tempfile::TempDir;
use tokio::{net::TcpListener, sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::fakes::{Agents, Peers};
pub(crate) use self::{
    client::{Client, HttpResponse, Socket, fetch, http},
    cluster::{Cluster, link, wait_for_sync},
    fakes::Answer,
};

/// How long a test waits before it fails.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// The password of every user that the fixture creates.
pub(crate) const PASSWORD: &str = "correct horse";
/// Its hash at the lowest cost. The usual cost would be a third of the time of most tests.
const CHEAP_HASH: &str =
    "$argon2id$v=19$m=8,t=1,p=1$6H2A3E8fSGnmrFj437vUTg$bLCMkz/a7Q7LVwBOeoWHJKdMBpgRHRtWWrWyE7FVJyE";

/// A server with its replica and HTTP API.
pub(crate) struct Server {
    pub(crate) app: App,
    pub(crate) replica: Replica,
    pub(crate) address: SocketAddr,
    pub(crate) peers: Arc<Peers>,
    pub(crate) agents: Arc<Agents>,
    pub(crate) keepers: Arc<keepers::Keepers>,
    pub(crate) stop: CancellationToken,
    pub(crate) serve_task: tokio::task::JoinHandle<()>,
    /// `None` during a restart.
    service: Option<Service>,
    pub(crate) directory: Arc<TempDir>,
}

/// Starts a server called `alpha` with the platforms `local` and `docker`, and an admin called
/// `root`.
pub(crate) async fn start_server() -> Server {
    let server = start_server_named("alpha", &["local", "docker"]).await;
    let root = users::make_admin(&server.replica, "root", None).await.unwrap();
    server.set_password(root).await;
    server
}

/// Starts a server without users.
pub(crate) async fn start_server_named(name: &str, platforms: &[&str]) -> Server {
    start_server_on(None, name, platforms).await
}

/// Starts a server without users. Its store is SQLite unless another one is given.
pub(crate) async fn start_server_on(
    store: Option<Box<dyn Store>>,
    name: &str,
    platforms: &[&str],
) -> Server {
    start_server_in(tempfile::tempdir().unwrap(), store, name, platforms).await
}

/// Like [`start_server_on`], with this data directory.
pub(crate) async fn start_server_in(
    directory: TempDir,
    store: Option<Box<dyn Store>>,
    name: &str,
    platforms: &[&str],
) -> Server {
    let store = store.unwrap_or_else(|| database(&directory));
    let me = ServerId(Uuid::now_v7());
    let (service, replica) = Service::start(me, model::schema(), store).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let id = Id::<model::Server>::from_uuid(me.0);
    let named = name.to_owned();
    let key = KeyPair::generate().unwrap().public();
    replica
        .put(id, Author::Server(me), move |edit| {
            edit.set(model::Server::name, named);
            edit.set(model::Server::key, Some(key));
            edit.set(model::Server::http, format!("http://{address}"));
            Ok(())
        })
        .await
        .unwrap();
    let platforms = platforms.iter().map(|&platform| platform.to_owned()).collect();
    replica
        .publish_record(
            id,
            &ServerStatus {
                platforms,
                local_isolation: LocalIsolation::Full,
                knows_copies: true,
                exchanges_volumes: true,
                features: Template::FEATURES.iter().map(ToString::to_string).collect(),
                ..ServerStatus::default()
            },
        )
        .await
        .unwrap();
    // This server's data key and session key.
    let (keyring, author) = (keyring(&replica), Author::Server(me));
    keyring.add_key(author).await.unwrap();
    SessionKeys::new(keyring).add(author).await.unwrap();
    let activity = Log::open(&directory.path().join(activity::DATABASE), me, name).unwrap();
    serve_replica((service, replica), Arc::new(directory), name, listener, activity)
}

fn database(directory: &TempDir) -> Box<dyn Store> {
    Box::new(SqliteStore::open(&directory.path().join("knot.db")).unwrap())
}

fn serve_replica(
    (service, replica): (Service, Replica),
    directory: Arc<TempDir>,
    name: &str,
    listener: TcpListener,
    activity: Log,
) -> Server {
    let (me, address) = (replica.me(), listener.local_addr().unwrap());
    let peers = Arc::new(Peers::new(replica.clone()));
    let agents = Arc::new(Agents::default());
    let drain = CancellationToken::new();
    let keys = Keys::new(SessionKeys::new(keyring(&replica)));
    let cache = directory.path().join("cache");
    let backups = Repositories::new(keys.keyring().clone(), Uuid::nil(), me.to_string(), cache);
    let keepers = keepers::Keepers::new(&replica, directory.path());
    let app = App::new(Parts {
        replica: replica.clone(),
        backups: keepers.connect(backups),
        keys,
        name: name.to_owned(),
        https: false,
        trusted_proxies: Vec::new(),
        reach: agents.clone(),
        cluster: peers.clone(),
        drain,
        health: knot_server_monitoring::health::Health::default(),
        removed: watch::Sender::new(false).subscribe(),
        restored: RestoreGate::new(DataFreshness::new(directory.path())),
        activity,
    });
    let stop = CancellationToken::new();
    let serve_task = tokio::spawn(serve(listener, router(app.clone()), stop.clone()));
    Server {
        app,
        replica,
        address,
        peers,
        agents,
        keepers,
        stop,
        serve_task,
        service: Some(service),
        directory,
    }
}

/// All servers of a test use the same sealing key, as if each had wrapped its data keys for the others.
fn keyring(replica: &Replica) -> Keyring {
    let sealing = SealingKeyPair::from_base64(&format!("{}E", "A".repeat(42))).unwrap();
    Keyring::new(replica.clone(), Arc::new(sealing))
}

impl Server {
    /// Starts the server again from its SQLite database, on another port. It must not be linked.
    pub(crate) async fn restart(&mut self) {
        self.stop.cancel();
        self.service.take().unwrap().stop().await;
        let started = Service::start(self.replica.me(), model::schema(), database(&self.directory));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (directory, activity) = (self.directory.clone(), self.app.activity.clone());
        *self = serve_replica(started.unwrap(), directory, &self.app.name, listener, activity);
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// Returns the author of changes that this server makes by itself.
    pub(crate) fn author(&self) -> Author {
        Author::Server(self.replica.me())
    }

    /// Returns a client without credentials.
    pub(crate) fn anonymous(&self) -> Client {
        Client { base: self.url(""), http: http(), token: None, cookies: String::new() }
    }

    /// Returns a client with an API token of the admin `root`.
    pub(crate) async fn root(&self) -> Client {
        self.sign_in("root").await
    }

    /// Signs a user in, and returns a client with an API token.
    pub(crate) async fn sign_in(&self, name: &str) -> Client {
        let client = self.anonymous();
        let request = json!({"user": name, "password": PASSWORD, "token_name": "test"});
        let response = client.post("/sign-in", request).await.ok();
        Client { token: response["token"].as_str().map(str::to_owned), ..client }
    }

    /// Signs a user in, and returns a browser with the cookies.
    pub(crate) async fn sign_in_browser(&self, name: &str) -> Client {
        let client = self.anonymous();
        let signed_in = client.post("/sign-in", json!({"user": name, "password": PASSWORD})).await;
        assert!(signed_in.status.is_success(), "{name}: {}", signed_in.text);
        Client { cookies: signed_in.cookies(), ..client }
    }

    /// Creates a user with the role `user`, and returns a client with an API token.
    pub(crate) async fn create_user(&self, name: &str) -> Client {
        self.create_user_with(name, &["user"]).await
    }

    /// Creates a user with built-in roles, and returns a client with an API token.
    pub(crate) async fn create_user_with(&self, name: &str, roles: &[&str]) -> Client {
        let (id, author) = (Id::<User>::from_uuid(Uuid::now_v7()), self.author());
        let roles = roles.iter().map(|&role| role.to_owned()).collect();
        users::create(&self.replica, id, name, roles, author).await.unwrap();
        self.set_password(id).await;
        let (name, scopes) = ("test".to_owned(), ["all".to_owned()].into());
        let new = NewToken { name, scopes, ..NewToken::default() };
        let user = self.replica.get(id).unwrap();
        let token = auth::create_token(&self.app.keys, &self.replica, &user, new, author).await;
        Client { token: Some(token.unwrap().0), ..self.anonymous() }
    }

    async fn set_password(&self, user: Id<User>) {
        let reset = Reset::with_password(CHEAP_HASH.to_owned());
        users::reset(&self.replica, user, reset, self.author()).await.unwrap();
    }

    /// Publishes the status of a space, as its home would. This server must be the home.
    pub(crate) async fn publish_status(&self, space: &str, status: SpaceStatus) {
        let id: Id<Space> = space.parse().unwrap();
        self.replica.publish_record(id, &status).await.unwrap();
    }

    pub(crate) fn template(&self, id: &str) -> Template {
        (*self.replica.get::<Template>(id.parse().unwrap()).unwrap()).clone()
    }

    pub(crate) fn space(&self, id: &str) -> Space {
        (*self.replica.get::<Space>(id.parse().unwrap()).unwrap()).clone()
    }
}

/// Awaits a future. Panics if it takes longer than [`TIMEOUT`].
pub(crate) async fn within<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.expect("timed out")
}

/// Checks `condition` after each change to the replica until it holds.
pub(crate) async fn wait_until(replica: &Replica, mut condition: impl FnMut() -> bool) {
    let mut watch = replica.watch(&[]);
    within(async {
        while !condition() {
            watch.next().await;
        }
    })
    .await;
}
