//! Asks a running server which items of an inventory it lacks. Drills find out with this whether the
//! backups have anything that the cluster does not.

use std::{io, path::Path};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use knot_core::{
    replica::{InventoryItem, Replica},
    wire,
};
use serde::{Deserialize, Serialize};
use tokio::{io::AsyncWriteExt as _, net::UnixStream, time::timeout};

use super::{EXCHANGE_TIMEOUT, MAX_REPLY_LEN, SOCKET_NAME, read_line};

/// The number of items in one question, which must fit into a request.
const ITEMS_PER_QUESTION: usize = 64;

/// A line that a client can send in the place of a [`Request`](super::Request).
#[derive(Serialize, Deserialize)]
pub struct Question {
    /// The items, as CBOR in base64.
    inventory: String,
}

impl Question {
    /// Returns for each item whether the replica holds it.
    pub async fn answer(&self, replica: &Replica) -> io::Result<Vec<bool>> {
        let bytes = BASE64_STANDARD.decode(&self.inventory).map_err(io::Error::other)?;
        let items: Vec<InventoryItem> = wire::decode(&bytes).map_err(io::Error::other)?;
        let mut held = Vec::new();
        for item in &items {
            held.push(replica.holds_item(item).await.map_err(io::Error::other)?);
        }
        Ok(held)
    }
}

/// Returns the items that the server of a data directory lacks. `None` if no server runs there.
pub async fn lacking(
    dir: &Path,
    items: &[InventoryItem],
) -> io::Result<Option<Vec<InventoryItem>>> {
    let mut lacking = Vec::new();
    for (number, some) in items.chunks(ITEMS_PER_QUESTION).enumerate() {
        match timeout(EXCHANGE_TIMEOUT, ask(dir, some)).await?? {
            Some(held) if held.len() == some.len() => {
                lacking.extend(some.iter().zip(held).filter(|one| !one.1).map(|one| one.0.clone()));
            }
            None if number == 0 => return Ok(None),
            _ => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
    Ok(Some(lacking))
}

async fn ask(dir: &Path, items: &[InventoryItem]) -> io::Result<Option<Vec<bool>>> {
    use io::ErrorKind::{ConnectionRefused, NotFound};
    let mut stream = match UnixStream::connect(dir.join(SOCKET_NAME)).await {
        Err(error) if matches!(error.kind(), NotFound | ConnectionRefused) => return Ok(None),
        stream => stream?,
    };
    let inventory = BASE64_STANDARD.encode(wire::encode(&items).map_err(io::Error::other)?);
    stream.write_all((serde_json::to_string(&Question { inventory })? + "\n").as_bytes()).await?;
    let reply = read_line(&mut stream, MAX_REPLY_LEN).await?;
    if reply.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(serde_json::from_str(&reply)?))
}
