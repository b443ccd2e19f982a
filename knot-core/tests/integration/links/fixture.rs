//! A simulated cluster, and clients that take the steps of a handshake one by one.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use knot_core::{
    id::{DocId, Id, Kind},
    model::Server,
    net::{
        KeyPair,
        tls::{self, Accept, KeyStatus},
    },
    replica::Watch,
    schema::Schema,
    sim::{
        Action,
        quic::{Cluster, NetworkConditions, Storage},
    },
};
use quinn::{Connection, Endpoint, ServerConfig, TokioRuntime};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

pub(super) const SECOND: Duration = Duration::from_secs(1);
/// Long enough for a server to act on a datagram or a commit.
pub(super) const MOMENT: Duration = Duration::from_millis(200);

/// Starts servers, and waits until all of them are linked.
pub(super) async fn cluster(seed: u64, servers: usize, schema: Schema) -> Cluster {
    let storages = vec![Storage::Memory; servers];
    let cluster = Cluster::start(seed, NetworkConditions::default(), schema, storages);
    let cluster = cluster.await.unwrap();
    sleep(2 * SECOND).await;
    cluster
}

pub(super) fn document(cluster: &Cluster, at: usize) -> Id<Server> {
    Id::from_uuid(cluster.id(at).unwrap().0)
}

pub(super) async fn remove(cluster: &Cluster, by: usize, at: usize) {
    cluster.ask(by, Action::delete(document(cluster, at))).await.unwrap();
}

/// Publishes presence, which no third server forwards. Returns a watch of it on the server `to`.
pub(super) async fn publish(cluster: &Cluster, from: usize, to: usize) -> Watch {
    let uuid = Uuid::from_u64_pair(from as u64, to as u64);
    let subject = DocId { kind: Kind::new("secret"), uuid };
    let watch = cluster.replica(to).unwrap().watch_where(move |it| it.subject() == subject);
    cluster.replica(from).unwrap().publish_presence(subject, Some(&true)).await.unwrap();
    watch
}

/// Returns an endpoint on a machine that is not a server.
pub(super) fn endpoint(cluster: &Cluster, port: u16, accepting: Option<ServerConfig>) -> Endpoint {
    let socket = cluster.network().socket(cluster.len(), SocketAddr::from(([10, 99, 0, 1], port)));
    Endpoint::new_with_abstract_socket(tls::endpoint(), accepting, socket, Arc::new(TokioRuntime))
        .unwrap()
}

/// Connects to the first server, and waits until that has checked the key.
pub(super) async fn dial(
    cluster: &Cluster,
    port: u16,
    key: &KeyPair,
    protocol: &[u8],
) -> Connection {
    let accept = Accept::Known(Arc::new(|_| KeyStatus::Accepted));
    let chain = vec![key.self_signed("client").unwrap()];
    let config = tls::client_config(key, chain, accept, protocol).unwrap();
    let endpoint = endpoint(cluster, port, None);
    let connecting = endpoint.connect_with(config, cluster.address(0).unwrap(), "knot");
    let connection = connecting.unwrap().await.unwrap();
    sleep(MOMENT).await;
    assert_eq!(connection.close_reason(), None);
    connection
}

/// Returns why the server closes a connection, long before any of its time limits.
pub(super) async fn close_reason(connection: &Connection) -> String {
    timeout(MOMENT, connection.closed()).await.expect("the connection stays open").to_string()
}
