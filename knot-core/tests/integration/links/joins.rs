//! Joins whose token is revoked, or whose member is removed, after the key was checked.

use knot_core::{
    entity,
    id::Id,
    model::Server,
    net::{
        KeyFingerprint, KeyPair,
        join::{self, ServerInfo},
    },
    schema::Schema,
    secrets::{SealingKey, SealingKeyPair},
    sim::{
        Action,
        quic::{self, Cluster},
    },
    wire::{self, MAX_PEER_FRAME},
};
use quinn::Connection;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use tokio::time::sleep;
use uuid::Uuid;

use super::fixture::{SECOND, close_reason, cluster, dial, remove};

entity! {
    /// A reusable token, as a node stores it.
    struct Ticket("knot-ticket", 1) { key: Field<Option<KeyFingerprint>> }
}

#[derive(Serialize)]
struct Request {
    key: KeyFingerprint,
    sealing: SealingKey,
    server_info: ServerInfo,
    replaces: &'static str,
}

#[derive(Deserialize)]
enum Reply {
    Admitted(IgnoredAny),
}

const TOKEN: Uuid = Uuid::from_u128(1);

#[derive(Clone, Copy, Debug)]
enum Token {
    Single,
    Reusable,
}

impl Token {
    /// Starts three servers, creates the token, and connects with its key.
    async fn connect(self) -> (Cluster, Connection) {
        let cluster = cluster(1, 3, Schema::new().with::<Ticket>()).await;
        let secret = KeyPair::generate().unwrap();
        let key = Some(secret.public());
        let invite = match self {
            Self::Single => Action::put(Id::<Server>::from_uuid(TOKEN), move |server| {
                server.set(Server::invitation, key);
                Ok(())
            }),
            Self::Reusable => Action::put(Id::<Ticket>::from_uuid(TOKEN), move |ticket| {
                ticket.set(Ticket::key, key);
                Ok(())
            }),
        };
        cluster.ask(0, invite).await.unwrap();
        let connection = dial(&cluster, 1, &secret, join::ALPN).await;
        (cluster, connection)
    }

    async fn revoke(self, cluster: &Cluster) {
        let delete = match self {
            Self::Single => Action::delete(Id::<Server>::from_uuid(TOKEN)),
            Self::Reusable => Action::delete(Id::<Ticket>::from_uuid(TOKEN)),
        };
        cluster.ask(0, delete).await.unwrap();
    }
}

/// Asks to join. Returns the reply, if it admits the server.
async fn ask(connection: &Connection, name: &str) -> Option<Reply> {
    let (zone, http) = Default::default();
    let request = Request {
        key: KeyPair::generate().unwrap().public(),
        sealing: SealingKeyPair::generate().public(),
        server_info: ServerInfo {
            name: name.to_owned(),
            quic: "10.99.0.1:9".to_owned(),
            zone,
            http,
        },
        replaces: "Name",
    };
    let (mut send, mut receive) = connection.open_bi().await.ok()?;
    wire::write_frame(&mut send, &request, MAX_PEER_FRAME).await.ok()?;
    wire::read_frame(&mut receive, MAX_PEER_FRAME).await.ok()?
}

/// Returns the members that the first server knows.
fn members(cluster: &Cluster) -> Vec<Id<Server>> {
    let servers = cluster.replica(0).unwrap().list::<Server>();
    servers.iter().filter(|server| server.key.is_some()).map(|server| server.id()).collect()
}

#[test]
fn a_token_that_is_revoked_before_the_request_admits_no_server() {
    for token in [Token::Single, Token::Reusable] {
        quic::run(async {
            let (cluster, connection) = token.connect().await;
            assert!(ask(&connection, "new").await.is_some(), "{token:?}");
            assert_eq!(members(&cluster).len(), 4);

            let (cluster, connection) = token.connect().await;
            token.revoke(&cluster).await;
            assert!(ask(&connection, "new").await.is_none(), "{token:?}");
            assert!(close_reason(&connection).await.contains("no longer accepted"));
            assert_eq!(members(&cluster).len(), 3);
        });
    }
}

/// Before a server replaces a member of its name, that member has some seconds to respond.
#[test]
fn a_token_that_is_revoked_during_the_request_replaces_no_member() {
    for is_revoked in [false, true] {
        quic::run(async {
            let (mut cluster, connection) = Token::Reusable.connect().await;
            let before = members(&cluster);
            cluster.stop(2).await;
            let meanwhile = async {
                sleep(SECOND).await;
                if is_revoked {
                    Token::Reusable.revoke(&cluster).await;
                }
                sleep(10 * SECOND).await;
            };
            let (reply, ()) = tokio::join!(ask(&connection, "server 2"), meanwhile);
            assert_eq!((reply.is_none(), members(&cluster) == before), (is_revoked, is_revoked));
        });
    }
}

#[test]
fn a_member_that_is_removed_before_the_request_admits_no_server() {
    quic::run(async {
        let (cluster, connection) = Token::Single.connect().await;
        remove(&cluster, 1, 0).await;
        cluster.net(0).unwrap().removed().wait_for(|removed| *removed).await.unwrap();
        assert!(ask(&connection, "new").await.is_none());
        assert!(close_reason(&connection).await.contains("no longer a member"));
    });
}
