//! A run without the database. The server fetches the data from its peers into memory, and serves
//! reads, sign-ins and sessions from there. It touches no engine, and restarts once the database is back.

use std::{sync::Arc, time::Duration};

use knot_server_operations::data;
use tokio::{task::spawn_blocking, time::sleep};

use super::{Error, Node};

/// The pause between two attempts to open the database.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Waits until the mirror holds the data of a complete peer.
    pub(super) async fn fill_mirror(&self) -> Result<(), Error> {
        self.introduce_known_peers()?;
        while !self.catch_up_once().await.is_complete {}
        Ok(())
    }

    /// Waits until the database can be opened again.
    pub(super) async fn database_returns(&self) {
        loop {
            sleep(RETRY_INTERVAL).await;
            let (config, me) = (Arc::clone(&self.config), self.replica.me());
            if spawn_blocking(move || data::is_back(&config, me)).await.unwrap_or(true) {
                tracing::info!("the database is back");
                return;
            }
        }
    }
}
