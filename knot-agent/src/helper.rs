//! The agent as a helper: it serves the files of volumes to one server, and starts no program.

use knot_protocol::{
    agent::{HELPER_ALPN, Open, ServerAddress},
    net::KeyPair,
    wire::{MAX_AGENT_FRAME, read_frame},
};
use quinn::{Connection, Endpoint};
use tokio::time::sleep;

use crate::{files::Trees, link, links::FIRST_BACKOFF, server_links::Connected, sessions::rescue};

/// How often a helper dials its server.
const MAX_ATTEMPTS: usize = 10;

/// Connects to the first server, and serves it until the connection ends.
pub async fn run(endpoint: &Endpoint, key: &KeyPair, servers: &[ServerAddress], trees: &Trees) {
    if let Some(connection) = connect(endpoint, key, servers).await {
        serve(&connection.0, trees).await;
    }
}

/// Connects to the first server, with a few attempts.
pub(crate) async fn connect(
    endpoint: &Endpoint,
    key: &KeyPair,
    servers: &[ServerAddress],
) -> Option<Connected> {
    let server = servers.first()?;
    for _ in 0..MAX_ATTEMPTS {
        match link::connect(endpoint, key, server, HELPER_ALPN).await {
            Ok(connection) => return Some(connection),
            Err(error) => tracing::warn!(address = %server.address, %error, "link failed"),
        }
        sleep(FIRST_BACKOFF).await;
    }
    None
}

/// Serves one request after the other, so that no two of them write to the same tree.
async fn serve(connection: &Connection, trees: &Trees) {
    while let Ok((send, mut receive)) = connection.accept_bi().await.map(crate::stream::plain) {
        let served = match read_frame(&mut receive, MAX_AGENT_FRAME).await {
            Ok(Some(Open::Files { request, scope })) => {
                trees.serve(request, scope, send, receive).await
            }
            Ok(Some(Open::Sftp)) => rescue::serve(trees, send, receive).await,
            _ => Ok(()),
        };
        if let Err(error) = served {
            tracing::warn!(%error, "stream of files failed");
        }
    }
}
