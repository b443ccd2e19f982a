//! Joining a cluster.
//!
//! An invitation is a `Server` document that contains the invitation's key. The join token contains
//! the secret that this key is derived from, and the fingerprint of the cluster CA. So the TLS
//! handshake authenticates both the joining server and the server that it contacts.

use std::{
    fmt,
    net::{SocketAddr, UdpSocket},
    str::FromStr,
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use quinn::Connection;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use uuid::Uuid;

use super::{
    addresses::server_addresses,
    error,
    identity::{Identity, Secret},
    keys::{self, Authority, KeyFingerprint, KeyPair},
    peer::CLOSE_REFUSED,
    shared::Shared,
    socket::Socket,
    tls::{self, Accept},
};
#[doc(hidden)]
pub use crate::compat::join::*;
use crate::{
    agent::ServerAddress,
    id::{Author, Id, ServerId},
    model::{DataKey, Server},
    replica::{CausalityToken, Committed, DurableError, EditError, Replica},
    secrets::{SealingKey, SealingKeyPair},
    wire::{self, MAX_PEER_FRAME, MAX_UNAUTHENTICATED_FRAME},
};

/// ALPN protocol name of the connection on which a server joins.
pub const ALPN: &[u8] = b"knot-join/1";

/// Prefix of every join token.
const TOKEN_PREFIX: &str = "knot1.";
/// Time limit for each step of a join.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait until a second server holds the new server's document. After that, the new
/// server itself must fetch it.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Join token: lets one server join a cluster, once. It is a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    authority: [u8; 32],
    server: Uuid,
    secret: Secret,
}

impl JoinToken {
    /// Returns the id of the `Server` document that the token's holder may fill in.
    pub(super) fn server(&self) -> Id<Server> {
        Id::from_uuid(self.server)
    }
}

/// The string is not a valid join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid join token; create one with `knot-server token` on any member")]
pub struct ParseError;

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = wire::encode(self).map_err(|_| fmt::Error)?;
        write!(f, "{TOKEN_PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JoinToken({})", self.server)
    }
}

impl FromStr for JoinToken {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let encoded = text.trim().strip_prefix(TOKEN_PREFIX).ok_or(ParseError)?;
        if encoded.len() > MAX_UNAUTHENTICATED_FRAME {
            return Err(ParseError);
        }
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(encoded).map_err(|_| ParseError)?;
        wire::decode(&bytes).map_err(|_| ParseError)
    }
}

/// Description that a joining server gives of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerInfo {
    /// Name of the server.
    pub name: String,
    /// Zone of the server.
    pub zone: String,
    /// Address (`HOST:PORT`) on which its peers connect to it over QUIC.
    pub quic: String,
    /// URL on which users reach it.
    pub http: String,
}

#[derive(Serialize, Deserialize)]
struct Request {
    key: KeyFingerprint,
    sealing: SealingKey,
    server_info: ServerInfo,
}

#[derive(Serialize, Deserialize)]
enum Reply {
    Admitted(Box<Admission>),
    Refused(String),
}

#[derive(Serialize, Deserialize)]
struct Admission {
    cluster: Uuid,
    authority_key: String,
    authority_certificate: Vec<u8>,
    /// The server that admitted the new one, and its first peer.
    first_peer: ServerAddress,
    /// Covers the new server's document, and the data keys that were wrapped for it.
    token: CausalityToken,
}

/// Result of a successful join.
#[derive(Debug)]
pub struct Joined {
    /// Identity of the new server.
    pub identity: Identity,
    /// First peer to connect to.
    pub first_peer: ServerAddress,
    /// Covers the new server's own document and its data keys. The new server must wait until it
    /// holds them: only then do two servers hold them for certain.
    pub token: CausalityToken,
}

/// The join failed. The invitation may be used up; nothing else has changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No server responded at the address.
    #[error("no response from {0}: check the address (UDP) and that the server is running")]
    NoResponse(SocketAddr),
    /// The server rejected the token, or belongs to another cluster.
    #[error(
        "{address} rejected the join token: it was used, revoked, or issued by another cluster \
         ({reason})"
    )]
    NotAccepted {
        /// Address that was dialled.
        address: SocketAddr,
        /// Reason for which the connection ended.
        reason: String,
    },
    /// The server rejected the join, with this message.
    #[error("join rejected: {0}")]
    Refused(String),
    /// The response could not be decoded.
    #[error("invalid response from {0}: use the same version of knot on both servers")]
    InvalidResponse(SocketAddr),
    /// A key could not be generated or read.
    #[error(transparent)]
    Key(#[from] keys::Error),
    /// The network could not be set up.
    #[error(transparent)]
    Net(#[from] error::Error),
    /// TLS could not be set up.
    #[error(transparent)]
    Tls(#[from] tls::Error),
}

/// Creates an invitation: a `Server` document that one server may fill in. `name` is shown until
/// the server has joined and provides its own name.
///
/// # Errors
/// The document could not be written.
pub async fn invite(
    replica: &Replica,
    identity: &Identity,
    name: String,
    author: Author,
) -> Result<JoinToken, EditError> {
    let secret = Secret(rand::random());
    let invitation = KeyPair::from_seed(&secret.0)
        .map_err(|error| EditError::Refused(error.to_string()))?
        .public();
    let created = replica
        .create::<Server, _>(author, move |server| {
            server.set(Server::name, name);
            server.set(Server::invitation, Some(invitation));
            Ok(())
        })
        .await?;
    let authority = tls::fingerprint(identity.authority.certificate());
    Ok(JoinToken { authority, server: created.id.uuid(), secret })
}

/// Joins the cluster that issued the token, through the server at `address`.
///
/// # Errors
/// See [`Error`].
pub async fn join(
    address: SocketAddr,
    token: &JoinToken,
    server_info: ServerInfo,
) -> Result<Joined, Error> {
    let key = Arc::new(KeyPair::generate()?);
    let sealing = Arc::new(SealingKeyPair::generate());
    let invitation = KeyPair::from_seed(&token.secret.0)?;
    let chain = vec![invitation.self_signed("invitee")?];
    let accept = Accept::SignedBy(token.authority);
    let config = tls::client_config(&invitation, chain, accept, ALPN)?;
    let any: SocketAddr = if address.is_ipv4() {
        SocketAddr::from(([0, 0, 0, 0], 0))
    } else {
        SocketAddr::from(([0_u16; 8], 0))
    };
    let socket =
        UdpSocket::bind(any).map_err(|source| error::Error::Listen { address: any, source })?;
    let endpoint = Socket::from(socket).endpoint(None)?;
    let connecting =
        endpoint.connect_with(config, address, "knot").map_err(|_| Error::NoResponse(address))?;
    let connection = match timeout(STEP_TIMEOUT, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => return Err(not_accepted(address, error)),
        Err(_) => return Err(Error::NoResponse(address)),
    };
    let request = Request { key: key.public(), sealing: sealing.public(), server_info };
    let admission = match timeout(STEP_TIMEOUT, send_request(&connection, &request)).await {
        Ok(Some(Reply::Admitted(admission))) => *admission,
        Ok(Some(Reply::Refused(message))) => return Err(Error::Refused(message)),
        Ok(None) => {
            return Err(match connection.close_reason() {
                Some(error) => not_accepted(address, error),
                None => Error::InvalidResponse(address),
            });
        }
        Err(_) => return Err(Error::NoResponse(address)),
    };
    endpoint.close(0_u32.into(), b"done");
    timeout(Duration::from_secs(1), endpoint.wait_idle()).await.ok();
    let authority_key = KeyPair::from_base64(&admission.authority_key)?;
    let certificate = CertificateDer::from(admission.authority_certificate);
    Ok(Joined {
        identity: Identity {
            cluster: admission.cluster,
            server: ServerId(token.server),
            key,
            next: None,
            sealing,
            authority: Authority::from_parts(authority_key, certificate),
            restore: Default::default(),
        },
        first_peer: admission.first_peer,
        token: admission.token,
    })
}

fn not_accepted(address: SocketAddr, error: quinn::ConnectionError) -> Error {
    match error {
        quinn::ConnectionError::TimedOut => Error::NoResponse(address),
        error => Error::NotAccepted { address, reason: error.to_string() },
    }
}

async fn send_request(connection: &Connection, request: &Request) -> Option<Reply> {
    let (mut send, mut receive) = connection.open_bi().await.ok()?;
    wire::write_frame(&mut send, request, MAX_UNAUTHENTICATED_FRAME).await.ok()?;
    wire::read_frame(&mut receive, MAX_PEER_FRAME).await.ok()?
}

/// Serves a joining server: one request, one reply.
pub(super) async fn admit(shared: &Shared, connection: &Connection, id: ServerId) {
    let served = async {
        let (mut send, mut receive) = connection.accept_bi().await.ok()?;
        let request: Request =
            wire::read_frame(&mut receive, MAX_UNAUTHENTICATED_FRAME).await.ok()??;
        let reply = match complete_invitation(shared, id, request).await {
            Ok(admission) => Reply::Admitted(Box::new(admission)),
            Err(message) => Reply::Refused(message),
        };
        wire::write_frame(&mut send, &reply, MAX_PEER_FRAME).await.ok()?;
        send.finish().ok()?;
        connection.closed().await;
        Some(())
    };
    if timeout(STEP_TIMEOUT, served).await.is_err() {
        connection.close(CLOSE_REFUSED, b"too slow");
    }
}

async fn complete_invitation(
    shared: &Shared,
    id: ServerId,
    request: Request,
) -> Result<Admission, String> {
    let Request { key, sealing, server_info } = request;
    let replica = &shared.replica;
    let name_taken = replica
        .list::<Server>()
        .into_iter()
        .any(|server| server.key.is_some() && server.name == server_info.name);
    if name_taken {
        return Err(format!(
            "a server named {} is already a member: choose another name",
            server_info.name
        ));
    }
    let author = Author::Server(shared.identity.server);
    let id = Id::<Server>::from_uuid(id.0);
    let name = server_info.name.clone();
    let committed = replica
        .edit(id, author, move |server| {
            if server.key.is_some_and(|other| other != key) {
                return Err(EditError::Refused(
                    "another server has already joined with this token".to_owned(),
                ));
            }
            server.set(Server::key, Some(key));
            server.put(Server::sealing, &key, sealing);
            server.set(Server::name, server_info.name);
            server.set(Server::zone, server_info.zone);
            server.set(Server::quic, server_info.quic);
            server.set(Server::http, server_info.http);
            Ok(())
        })
        .await
        .map_err(|error| error.to_string())?;
    tracing::info!(server = name, id = %id, "server joined");
    let shared_keys = shared.keyring.wrap_for_members(author).await;
    let mut token = shared_keys.map_err(|error| error.to_string())?;
    wait_for_second_copy(replica, &committed, &token).await;
    token.extend(&committed.token());
    let me = shared.identity.server.0;
    let own_address = server_addresses(replica).await.into_iter().find(|server| server.id == me);
    let identity: &Arc<Identity> = &shared.identity;
    Ok(Admission {
        cluster: identity.cluster,
        authority_key: identity.authority.key().to_base64(),
        authority_certificate: identity.authority.certificate().to_vec(),
        first_peer: own_address.ok_or("the address of the contacted server does not resolve")?,
        token,
    })
}

/// Waits until a second server holds the new server's document and data keys, if another one is
/// connected. Then the new server stays a member even if this server's disk fails at once. If no
/// other server is connected, the new server itself becomes the second: it waits for these
/// documents before it completes the join.
async fn wait_for_second_copy(
    replica: &Replica,
    server: &Committed<Server>,
    keys: &CausalityToken,
) {
    let held = async {
        replica.durable_on(server, 2, REPLICATION_TIMEOUT).await?;
        for (doc, heads) in keys.entries() {
            let key = Committed { id: Id::<DataKey>::from_uuid(doc.uuid), heads: heads.to_vec() };
            replica.durable_on(&key, 2, REPLICATION_TIMEOUT).await?;
        }
        Ok::<_, DurableError>(())
    };
    match timeout(REPLICATION_TIMEOUT, held).await {
        Ok(Ok(()) | Err(DurableError::TooFew { .. })) => {}
        Ok(Err(error)) => tracing::warn!(%error, "no second server holds the new server yet"),
        Err(_) => tracing::warn!("no second server holds the new data keys yet"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_tokens_round_trip_through_text() {
        let token = JoinToken { authority: [1; 32], server: Uuid::max(), secret: Secret([2; 32]) };
        let text = token.to_string();
        assert_eq!(format!(" {text}\n").parse(), Ok(token));
        for text in ["", "knot1.", "knot1.!!!", &text[1..], &text[..text.len() - 4]] {
            assert_eq!(text.parse::<JoinToken>(), Err(ParseError), "{text}");
        }
    }
}
