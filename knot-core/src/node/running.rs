//! Stops a node. A task does that, so a stop finishes even if its caller is cancelled.

use std::time::Duration;

use tokio::{task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;

use super::directory::Directory;
use crate::{
    net,
    replica::{self, Replica, Writes},
};

/// How long a node that stops waits until a linked member has its last edit.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Everything that ends with a node.
pub(super) struct Running {
    pub(super) tasks: JoinSet<()>,
    pub(super) network: net::Service,
    pub(super) database: replica::Service,
    pub(super) directory: Directory,
}

/// Stops a node on request, or when it is dropped.
#[derive(Debug, Default)]
pub(super) struct Owner {
    begun: CancellationToken,
    ended: CancellationToken,
}

impl Running {
    /// Keeps the node running until its owner stops it, or its replica ends.
    pub(super) fn supervise(self, replica: Replica) -> Owner {
        let owner = Owner::default();
        let (begun, ended) = (owner.begun.clone(), owner.ended.clone().drop_guard());
        tokio::spawn(async move {
            begun.run_until_cancelled(replica.stopped()).await;
            timeout(HANDOVER_TIMEOUT, hand_over(&replica)).await.ok();
            self.stop().await;
            drop(ended);
        });
        owner
    }

    async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.network.stop().await;
        self.database.stop().await;
        drop(self.directory);
    }
}

async fn hand_over(replica: &Replica) {
    let mut last = Writes::default();
    replica.last_edit().entries().for_each(|(doc, heads)| last.add(doc, heads));
    replica.copies(&last, 2, HANDOVER_TIMEOUT).await;
}

impl Owner {
    /// Begins the stop, and waits for its end.
    pub(super) async fn stop(&self) {
        self.begun.cancel();
        self.ended.cancelled().await;
    }

    /// Returns whether a stop has begun, or the node's runtime has ended.
    pub(super) fn is_stopping(&self) -> bool {
        self.begun.is_cancelled() || self.ended.is_cancelled()
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.begun.cancel();
    }
}
