//! One run of a home: the reconciler, the keeper, and the answers to other homes. `knot-server` connects these parts in
//! the same way.

use std::{io, path::Path, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use knot_backups::{
    keepers::{self, Keeper, Limits, Stream, Transport},
    volumes::Repositories,
};
use knot_core::{
    id::ServerId,
    net::{
        AppStream, Net,
        identity::Identity,
        lanes::{self, Lane},
    },
    replica::Replica,
    wire::{MAX_UNAUTHENTICATED_FRAME, read_frame, write_frame},
};
use knot_facts::{Options, freshness::DataFreshness};
use knot_reconciler::{CopyRequest, Engines, Service, home_queries::HomeQueryServer};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{engine::Engine, link::Link};

/// How long a container may take to start. A call that hangs takes longer.
const START_DEADLINE: Duration = Duration::from_secs(30);
/// How often the keeper compares its state with the published one.
const STATUS_INTERVAL: Duration = Duration::from_secs(2);

/// The first frame of a stream between two homes.
#[derive(Serialize, Deserialize)]
enum PeerQuery {
    Copy { request: CopyRequest },
    Lane(Lane),
    Holds { token: String },
    Kept,
}

/// The settings with which a server starts.
pub(crate) struct Settings {
    pub(crate) options: Options,
    pub(crate) limits: Limits,
    /// The way to other keepers.
    pub(crate) link: Link,
}

impl Settings {
    /// Leaves the keeper no room for copies, or nearly all of its disk.
    pub(crate) fn set_full(&mut self, is_full: bool) {
        self.limits.reserve = Some(if is_full { 1 << 60 } else { 0 });
    }
}

impl Default for Settings {
    fn default() -> Self {
        let options = Options { start_deadline: START_DEADLINE, ..Options::default() };
        let mut settings = Self { options, limits: Limits::default(), link: Link::default() };
        settings.set_full(false);
        settings
    }
}

/// Decides before each request to another keeper whether the server is killed now.
pub(crate) type Trap = Box<dyn FnMut() -> bool + Send>;

/// A running home. Dropping it ends its tasks as a kill does.
pub(crate) struct Home {
    /// Cancelled once the home must no longer reach its engine.
    pub(crate) killed: CancellationToken,
    pub(crate) backups: Repositories,
    pub(crate) queries: HomeQueryServer,
    pub(crate) trap: Arc<Mutex<Option<Trap>>>,
    _ended: DropGuard,
    _service: Service,
    _tasks: JoinSet<()>,
}

impl Home {
    pub(crate) fn start(
        identity: &Identity,
        net: Net,
        data: &Path,
        engine: &Arc<Engine>,
        settings: &Settings,
    ) -> Self {
        let (keyring, killed) = (net.keyring().clone(), CancellationToken::new());
        let replica = keyring.replica().clone();
        let (trap, ended) = (Arc::default(), CancellationToken::new());
        let peers = Peers {
            net: net.clone(),
            link: settings.link.clone(),
            trap: Arc::clone(&trap),
            killed: killed.clone(),
            ended: ended.clone(),
        };
        let keeper = Keeper::new(replica.clone(), identity.server, data, settings.limits);
        let (writer, cache) = (identity.server.to_string(), data.join("cache"));
        let backups = Repositories::new(keyring, identity.cluster, writer, cache).with_keepers(
            keeper.clone(),
            identity.restore,
            Arc::new(peers),
        );
        let service = Service::start(
            settings.options,
            data,
            DataFreshness::new(data),
            replica.clone(),
            net.clone(),
            Engines::new([engine.driver(killed.clone())]),
            backups.clone(),
        );
        let mut tasks = JoinSet::new();
        tasks.spawn(publish_status(replica, keeper.clone()));
        let queries = service.query_server();
        tasks.spawn(serve(net, queries.clone(), keeper));
        Self {
            killed,
            backups,
            queries,
            trap,
            _ended: ended.drop_guard(),
            _service: service,
            _tasks: tasks,
        }
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        self.killed.cancel();
    }
}

async fn publish_status(replica: Replica, keeper: Keeper) {
    keepers::announce_start(&replica).await.ok();
    loop {
        keepers::publish_status(&replica, &keeper.status().await).await.ok();
        sleep(STATUS_INTERVAL).await;
    }
}

async fn serve(net: Net, home: HomeQueryServer, keeper: Keeper) {
    let (mut streams, mut answers) = (net.take_app_streams().unwrap(), JoinSet::new());
    while let Some(stream) = streams.recv().await {
        answers.spawn(answer(stream, home.clone(), keeper.clone()));
    }
}

async fn answer(stream: AppStream, home: HomeQueryServer, keeper: Keeper) {
    let AppStream { peer, mut send, mut receive, .. } = stream;
    let Ok(Some(query)) = read_frame(&mut receive, MAX_UNAUTHENTICATED_FRAME).await else { return };
    match query {
        PeerQuery::Copy { request } => home.send_files(request, (send, receive)).await,
        PeerQuery::Lane(lane) => home.add_lane(lane, (send, receive)).await,
        // Homes send this only as a roll call, with an empty token.
        PeerQuery::Holds { .. } => {
            write_frame(&mut send, &true, MAX_UNAUTHENTICATED_FRAME).await.ok();
        }
        PeerQuery::Kept => {
            let (send, receive) = lanes::wrap((send, receive));
            keeper.answer(peer, tokio::io::join(receive, send)).await;
        }
    }
}

/// The streams to other keepers.
struct Peers {
    net: Net,
    link: Link,
    trap: Arc<Mutex<Option<Trap>>>,
    killed: CancellationToken,
    /// Cancelled once the home has no tasks. Only blocking ones are left to see an error.
    ended: CancellationToken,
}

impl Transport for Peers {
    fn open(&self, keeper: ServerId, _: u64) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            if self.trap.lock().as_mut().is_some_and(|is_due| is_due()) {
                self.killed.cancel();
            }
            if self.killed.is_cancelled() {
                self.ended.cancelled().await;
                return Err(io::Error::other("the server was killed"));
            }
            self.link.wait_for_release().await;
            let (mut send, receive) =
                self.net.open_app_stream(keeper).await.map_err(io::Error::other)?;
            let sent = write_frame(&mut send, &PeerQuery::Kept, MAX_UNAUTHENTICATED_FRAME).await;
            sent.map_err(io::Error::other)?;
            let (send, receive) = lanes::wrap((send, receive));
            let stream: Box<dyn Stream> = Box::new(tokio::io::join(receive, self.link.carry(send)));
            Ok(stream)
        })
    }
}
