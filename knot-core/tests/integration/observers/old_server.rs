//! Servers that know nothing of observers store their grants, and refuse their keys.

use std::{
    net::{SocketAddr, TcpListener},
    path::Path,
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use knot_core::{
    id::ServerId,
    net::{
        self,
        join::{self, ServerInfo},
    },
    prelude::*,
    replica::{self, Committed},
    schema::Schema,
    sim::quic::{self, Storage},
    store::memory::MemoryStore,
};
use quinn::Endpoint;
use tempfile::tempdir;
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use super::fixture::{Flag, PATIENCE, Site, dial, schema};

#[test]
fn old_server_refuses_an_observer() {
    quic::run(async {
        let directory = tempdir().unwrap();
        let storage = || vec![Storage::Directory(directory.path().into())];
        let mut site = Site::with(schema(), storage()).await;
        site.set(0, "dark", 1).await;
        let ticket = site.invite().await;
        site.0.stop(0).await;

        // The same seed gives the same server.
        let mut old = Site::with(Schema::new().with::<Flag>(), storage()).await;
        let observer = old.place(Observer::in_memory().with::<Flag>(), 1);
        let refused = observer.join(&ticket.to_string()).await.unwrap_err();
        assert!(refused.to_string().contains("serves no observers"), "{refused}");
        let as_peer = old.dial(&ticket, b"knot-peer/1", 2).await;
        assert_key_is_unknown(as_peer).await;
        old.0.stop(0).await;

        let upgraded = Site::with(schema(), storage()).await;
        let observer = upgraded.place(Observer::in_memory().with::<Flag>(), 1);
        let observer = observer.join(&ticket.to_string()).await.unwrap();
        assert_eq!(observer.all::<Flag>().list().len(), 1);
    });
}

async fn assert_key_is_unknown(dialled: Result<quinn::Connection, quinn::ConnectionError>) {
    let error = match dialled {
        Ok(connection) => timeout(PATIENCE, connection.closed()).await.unwrap(),
        Err(error) => error,
    };
    let quinn::ConnectionError::ConnectionClosed(close) = &error else { panic!("{error}") };
    assert_eq!(u64::from(close.error_code), 0x130, "expected the alert unknown_ca: {error}");
}

#[tokio::test]
#[ignore = "needs the program of a release; `.ci/release observers` runs it"]
async fn old_server_refuses_an_observer_as_released() {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/releases/ff38aad");
    let directory = tempdir().unwrap();
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let old_address = net::bind(any).unwrap().local_addr().unwrap();
    let listeners = [(); 3].map(|()| TcpListener::bind(any).unwrap());
    let [http, ssh, metrics] = listeners.map(|listener| listener.local_addr().unwrap().to_string());
    let no_engine = format!("unix://{}/none.sock", directory.path().display());
    let old = |verb: &str| {
        let mut command = Command::new(program.join("knot-server"));
        command.arg(verb).arg("--data").arg(directory.path()).kill_on_drop(true);
        command.env("KNOT_QUIC_LISTEN", old_address.to_string()).env("KNOT_HTTP_LISTEN", &http);
        command.env("KNOT_SSH_LISTEN", &ssh).env("KNOT_METRICS_LISTEN", &metrics);
        command.env("KNOT_DOCKER_HOST", &no_engine).env("KNOT_PODMAN_HOST", &no_engine);
        command
    };
    let init = old("init").output().await.expect("run `.ci/build-release ff38aad`");
    assert!(init.status.success(), "{init:?}");
    let mut server = old("run").stderr(Stdio::null()).spawn().unwrap();
    let token = timeout(PATIENCE, async {
        loop {
            // Until the server listens, `token` would open its database.
            if tokio::net::TcpStream::connect(&http).await.is_ok() {
                let printed = old("token").output().await.unwrap().stdout;
                let printed = String::from_utf8(printed).unwrap();
                if let Some(token) = printed.split_whitespace().find_map(|word| word.parse().ok()) {
                    break token;
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    });
    let token: join::JoinToken = token.await.unwrap();

    // A member of this version joins, and grants flags.
    let socket = net::bind(any).unwrap();
    let quic = socket.local_addr().unwrap().to_string();
    let info =
        ServerInfo { name: "new".to_owned(), zone: String::new(), quic, http: String::new() };
    let joined = join::join(old_address, &token, info).await.unwrap();
    let (me, store) = (joined.identity.server, Box::new(MemoryStore::new()));
    let schema = schema().with::<knot_core::model::Server>();
    let (database, replica) = replica::Service::start(me, schema, store).unwrap();
    let network = net::Service::start(Arc::new(joined.identity), replica.clone(), socket).unwrap();
    network.net().introduce(&joined.first_peer);
    replica.wait_until_equal(ServerId(joined.first_peer.id), PATIENCE).await.unwrap();
    replica.all::<Flag>().upsert("dark", |flag| flag.level = 1).await.unwrap();
    let ticket = network.net().invite_observer().of::<Flag>().await.unwrap();
    let heads = replica.get(ticket.grant()).unwrap().heads().to_vec();
    replica.durable_on(&Committed { id: ticket.grant(), heads }, 2, PATIENCE).await.unwrap();

    let observer = || Observer::in_memory().with::<Flag>();
    let served = observer().join(&ticket.to_string()).await.unwrap();
    assert_eq!(served.all::<Flag>().list().len(), 1);
    network.stop().await;
    let refused = observer().join(&ticket.to_string()).await.unwrap_err();
    assert!(refused.to_string().contains("does not serve observers; upgrade it"), "{refused}");
    let endpoint = Endpoint::client(any).unwrap();
    assert_key_is_unknown(dial(&endpoint, old_address, &ticket, b"knot-peer/1").await).await;
    database.stop().await;
    server.kill().await.unwrap();
}
