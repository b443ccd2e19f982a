//! This server as a keeper: its limits, its streams to other keepers, and its periodic work.

use std::{env, io, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use knot_backups::{
    keepers::{self, Keeper, Limits, Mode, Stream, Transport},
    volumes::Repositories,
};
use knot_core::{
    id::ServerId,
    net::{
        Net,
        lanes::{self, Lane, Streams, Widenable},
    },
    wire::{MAX_UNAUTHENTICATED_FRAME, write_frame},
};
use knot_facts::backups::members::set_closed;
use serde::Serialize;
use tokio::time::sleep;
use uuid::Uuid;

use super::Node;

/// An upload of this many bytes can get lanes. Restores send many requests at once instead.
const MIN_WIDE_UPLOAD: u64 = 4 << 20;
/// How often the keeper compares its state with the published one.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);
/// How often the keeper prunes the repositories that have no writer.
const PRUNE_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The number of those intervals after which the cache is emptied.
const PRUNES_PER_CLEARING: usize = 24;

/// Disk space that a keeper leaves free, such as `20g`; at least 128 MiB. Pruning may borrow from it,
/// but never the last 64 MiB. [default: a tenth of the file system, from 1 to 5 GiB]
const RESERVE_VARIABLE: &str = "KNOT_KEEPER_RESERVE";
/// Maximum size of all backups in the directory `kept`, such as `500m`. Pruning may exceed it briefly.
/// With `0`, the server accepts none.
const MAX_SIZE_VARIABLE: &str = "KNOT_KEEPER_MAX_SIZE";

/// Reads the keeper's limits from the environment.
pub(super) fn limits() -> Result<Limits, String> {
    let size = |variable: &str| {
        let text = env::var_os(variable).filter(|text| !text.is_empty());
        let size = text.map(|text| knot_input::size::parse(&text.to_string_lossy()));
        size.transpose().map_err(|error| format!("cannot use {variable}: {error}"))
    };
    let limits = Limits { reserve: size(RESERVE_VARIABLE)?, max_size: size(MAX_SIZE_VARIABLE)? };
    Ok(limits)
}

/// The first frame of a stream. The type in `peer_queries` has the same variants.
#[derive(Serialize)]
enum PeerQuery {
    Kept { lanes: Option<Uuid> },
    KeptLane { lane: Lane },
}

/// The streams to other keepers. As in a move, the short writes of terminals pass their data.
pub(super) struct Peers(pub(super) Net);

impl Transport for Peers {
    fn open(&self, keeper: ServerId, upload: u64) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let (net, id) = (self.0.clone(), (upload >= MIN_WIDE_UPLOAD).then(Uuid::new_v4));
            let (send, receive) =
                lanes::wrap(open(net.clone(), keeper, PeerQuery::Kept { lanes: id }).await?);
            if let Some(id) = id {
                let open_lane = move |lane| open(net.clone(), keeper, PeerQuery::KeptLane { lane });
                lanes::steer(&send, id, self.0.agents().budget(), open_lane);
            }
            let stream: Box<dyn Stream> = Box::new(tokio::io::join(receive, send));
            Ok(stream)
        })
    }
}

async fn open(net: Net, keeper: ServerId, query: PeerQuery) -> io::Result<Streams> {
    let (mut send, receive) = net.open_app_stream(keeper).await.map_err(io::Error::other)?;
    write_frame(&mut send, &query, MAX_UNAUTHENTICATED_FRAME).await.map_err(io::Error::other)?;
    Ok((send, receive))
}

/// Passes the streams of other servers to this server's keeper. Clones share it.
#[derive(Clone)]
pub(super) struct Answers {
    keeper: Option<Keeper>,
    uploads: Arc<Widenable>,
}

impl Answers {
    pub(super) fn new(backups: &Repositories) -> Self {
        Self { keeper: backups.keeper().cloned(), uploads: Arc::default() }
    }

    pub(super) async fn answer(&self, peer: ServerId, id: Option<Uuid>, streams: Streams) {
        let Some(keeper) = &self.keeper else { return };
        let (send, receive) = lanes::wrap(streams);
        if let Some(id) = id {
            self.uploads.insert(id, &send);
        }
        keeper.answer(peer, tokio::io::join(receive, send)).await;
    }

    pub(super) async fn add_lane(&self, lane: Lane, streams: Streams) {
        self.uploads.join(lane, streams).await;
    }
}

/// Keeps the keeper's status and the password of new copies current.
pub(super) async fn publish(node: Node, backups: Repositories) {
    let Some(keeper) = backups.keeper() else { return };
    if keepers::announce_start(&node.replica).await.is_err() {
        return;
    }
    let is_closed = limits().is_ok_and(|limits| limits.max_size == Some(0));
    loop {
        if let Err(error) = set_closed(&node.replica, is_closed).await {
            tracing::debug!(%error, "publishing the keeper's limit failed");
        }
        let status = keeper.status().await;
        if let Err(error) = keepers::publish_status(&node.replica, &status).await {
            tracing::debug!(%error, "publishing the keeper's status failed");
        }
        // One of the connected servers is enough.
        let is_chosen = node.net.links().linked().into_iter().all(|peer| peer > node.replica.me());
        if is_chosen && let Err(error) = keepers::replace_compromised_key(node.net.keyring()).await
        {
            tracing::warn!(%error, "replacing the password of the copies on keepers failed");
        }
        sleep(STATUS_INTERVAL).await;
    }
}

/// Prunes the repositories of removed servers and earlier restores.
pub(super) async fn prune(node: Node, backups: Repositories) {
    loop {
        for _ in 0..PRUNES_PER_CLEARING {
            sleep(PRUNE_INTERVAL).await;
            let may_act = node.freshness.now().may_act() && !*node.net.removed().borrow();
            if may_act
                && let Err(error) = backups.prune_inherited().await
                && !error.is_busy()
            {
                tracing::warn!(%error, "pruning the copies of former servers failed");
            }
        }
        // With a store, its pruning does this.
        if keepers::mode(&node.replica) != Mode::Store {
            backups.clear_cache().await;
        }
    }
}
