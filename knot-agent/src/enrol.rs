//! Enrolment: the agent generates its key, and registers it with the enrolment secret, which works
//! once.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use knot_protocol::{
    agent::{ENROL_ALPN, Enrol, Enrolled, ServerAddress},
    generation::Generation,
    net::KeyPair,
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use quinn::Endpoint;
use rand::RngExt as _;
use tokio::time::{sleep, timeout};

use crate::{link, links::BACKOFF};

/// How long one server may take to respond. It may have to ask the space's home.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// The agent could not register a key. It does not try again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Somebody has already used the enrolment secret.
    #[error(
        "the agent's enrolment secret has already been used: restart the space, and on platform \
         manual run the new command that `knot space agent-command` prints; if no agent of yours \
         has used the secret, check who can read that command, or a container's environment"
    )]
    SecretUsed,
    /// No key could be generated.
    #[error("cannot generate a key: {0}")]
    Key(#[source] knot_protocol::net::keys::Error),
}

/// Generates a key, and registers it through whichever server responds. Retries until a server
/// accepts the key.
///
/// # Errors
/// Fails if no key can be generated, or if the secret was already used.
pub async fn enrol(
    secret: &KeyPair,
    generation: Generation,
    servers: &[ServerAddress],
    endpoint: &Endpoint,
) -> Result<KeyPair, Error> {
    let key = KeyPair::generate().map_err(Error::Key)?;
    let request = Enrol { generation, key: key.public() };
    let (started, mut backoff) = (Instant::now(), BACKOFF);
    loop {
        for server in servers {
            let response =
                timeout(RESPONSE_TIMEOUT, send_request(secret, request, server, endpoint));
            match response.await.unwrap_or(Err(link::Error::TimedOut)) {
                Ok(Enrolled::Accepted) => {
                    tracing::debug!(server = %server.id, took = ?started.elapsed(), "agent key registered");
                    return Ok(key);
                }
                Ok(Enrolled::SecretUsed) => return Err(Error::SecretUsed),
                Ok(response) => {
                    tracing::info!(server = %server.id, ?response, "agent key not accepted yet");
                }
                Err(error) => {
                    let address: SocketAddr = server.address;
                    tracing::warn!(server = %server.id, %address, %error, "agent key not registered");
                }
            }
        }
        let jitter = rand::rng().random_range(0.5..=1.0);
        sleep(backoff.next_delay().mul_f64(jitter)).await;
    }
}

async fn send_request(
    secret: &KeyPair,
    request: Enrol,
    server: &ServerAddress,
    endpoint: &Endpoint,
) -> Result<Enrolled, link::Error> {
    let connection = link::connect(endpoint, secret, server, ENROL_ALPN).await?;
    let (mut send, mut receive) = connection.0.open_bi().await?;
    write_frame(&mut send, &request, MAX_AGENT_FRAME).await?;
    let response = read_frame(&mut receive, MAX_AGENT_FRAME).await;
    match (response, connection.0.close_reason()) {
        (Ok(Some(response)), _) => Ok(response),
        // The close reason explains a rejection better than the stream's error.
        (_, Some(reason)) => Err(reason.into()),
        (Ok(None), None) => Err(link::Error::Closed),
        (Err(error), None) => Err(error.into()),
    }
}
