//! Copies the entries that this server lacks from its peers, including those of third servers, and
//! reports a server that has lost or changed entries of its own log.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::{BoxFuture, join_all};
use knot_api::{ActivityEntry, ActivityOutcome};
use knot_core::id::ServerId;
use serde::{Deserialize, Serialize};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{
    Log,
    chain::{Fault, Head, compare},
    notes::object,
    store::{Batch, Chain, Error},
};

/// How often to ask peers for new entries.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of peers to ask at once. In a larger cluster, the peers take turns.
const MAX_PEERS: usize = 8;
/// How long to copy from one peer before its next turn.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);

/// The other members, as far as the activity log needs them.
pub trait Peers: Send + Sync {
    /// Returns the servers that can be asked now.
    fn linked(&self) -> Vec<ServerId>;

    /// Returns the servers whose entries this one exports: itself, and perhaps removed ones.
    /// A removed server may not have sent all of its entries, so one member sends its complete log again.
    fn to_export(&self) -> Vec<ServerId>;

    /// Sends a query to a server. The error is for this server's log.
    fn ask(&self, peer: ServerId, query: LogQuery) -> BoxFuture<'_, Result<LogReply, String>>;
}

/// A query about the log that a server holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LogQuery {
    /// How far the server has each chain, unless this is still its version of the log.
    Heads(u64),
    /// The entries of a chain after a number.
    Entries(i64, i64),
}

/// The reply to a [`LogQuery`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LogReply {
    /// The version of the log, and each chain with its server; no chain if the version is the same.
    Heads(u64, Vec<(i64, ServerId, Head)>),
    /// Some of the requested entries.
    Entries(Batch),
    /// The server does not have this chain, or its database failed.
    Missing,
}

/// What a peer has of the chains of third servers, beyond what this one had.
struct Offer {
    /// The version of the peer's log.
    version: u64,
    heads: Vec<(i64, ServerId, Head)>,
}

impl Log {
    /// Answers a query of another server.
    pub async fn answer(&self, peer: ServerId, query: LogQuery) -> LogReply {
        let answered = match query {
            LogQuery::Heads(version) => self.heads(version).await,
            LogQuery::Entries(chain, after) => {
                let found = self.with_store(move |store| {
                    Ok((store.chains.get(&chain).copied(), store.batch(chain, after)?))
                });
                match found.await {
                    Ok((Some(held), Some(batch))) => {
                        if held.server == peer && after < held.head.number {
                            // No server lacks its own entries unless it has lost them.
                            self.report(peer, chain, Fault::Missing(after + 1, held.head.number))
                                .await;
                        }
                        Ok(LogReply::Entries(batch))
                    }
                    Ok(_) => Ok(LogReply::Missing),
                    Err(error) => Err(error),
                }
            }
        };
        answered.unwrap_or_else(|error| {
            tracing::warn!(%peer, %error, "cannot send the activity log to a server");
            LogReply::Missing
        })
    }

    async fn heads(&self, known: u64) -> Result<LogReply, Error> {
        self.flush().await;
        let read = self.with_store(move |store| {
            let chains = store.chains.iter().filter(|_| store.version != known);
            let heads = chains.map(|(chain, held)| (*chain, held.server, held.head)).collect();
            Ok(LogReply::Heads(store.version, heads))
        });
        read.await
    }

    /// Copies from all peers, until the future is dropped.
    pub(super) async fn copy_from(&self, peers: &dyn Peers) {
        let mut versions = BTreeMap::new();
        let mut turn = 0_usize;
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let mut linked = peers.linked();
            if linked.len() > MAX_PEERS {
                let first = turn % linked.len();
                linked.rotate_left(first);
                linked.truncate(MAX_PEERS);
                turn = turn.wrapping_add(MAX_PEERS);
            }
            // The authors come first. Otherwise, each peer would send the same new entries.
            let offers = linked.into_iter().map(|peer| {
                let known = versions.get(&peer).copied().unwrap_or_default();
                in_time(peer, self.copy_own(peers, peer, known))
            });
            let offers = join_all(offers).await.into_iter().flatten();
            let copies = offers.map(|(peer, offer)| in_time(peer, self.accept(peers, peer, offer)));
            versions.extend(join_all(copies).await.into_iter().flatten());
        }
    }

    /// Copies the entries that a peer has written. Returns what else it has.
    async fn copy_own(
        &self,
        peers: &dyn Peers,
        peer: ServerId,
        known: u64,
    ) -> Result<Offer, String> {
        // Read before the query: whatever this server holds now, its author has had for longer.
        let held = self.with_store(|store| Ok((store.own, store.chains.clone()))).await;
        let (own, held) = held.map_err(|error| error.to_string())?;
        let LogReply::Heads(version, heads) = peers.ask(peer, LogQuery::Heads(known)).await? else {
            return Err("the server did not say which entries it has".to_owned());
        };
        let mut offer = Offer { version, heads: Vec::new() };
        // Nobody else has entries of the current run that this server lacks.
        for (chain, server, theirs) in heads.into_iter().filter(|(chain, ..)| *chain != own) {
            let ours = held.get(&chain).copied();
            if let Some(Chain { head: ours, .. }) = ours
                && let Some(fault) = compare(ours, theirs, server == peer)
            {
                self.report(server, chain, fault).await;
            }
            if ours.is_some_and(|ours| ours.head.number >= theirs.number) {
                continue;
            }
            match server == peer {
                true => self.copy_chain(peers, peer, (chain, server, theirs)).await?,
                false => offer.heads.push((chain, server, theirs)),
            }
        }
        Ok(offer)
    }

    /// Copies what this server still lacks of an offer. Returns the offer's version.
    async fn accept(&self, peers: &dyn Peers, peer: ServerId, offer: Offer) -> Result<u64, String> {
        for head in offer.heads {
            self.copy_chain(peers, peer, head).await?;
        }
        Ok(offer.version)
    }

    async fn copy_chain(
        &self,
        peers: &dyn Peers,
        peer: ServerId,
        (chain, server, theirs): (i64, ServerId, Head),
    ) -> Result<(), String> {
        let ours = self.with_store(move |store| Ok(store.chains.get(&chain).copied())).await;
        let mut number =
            ours.map_err(|error| error.to_string())?.map_or(-1, |ours| ours.head.number);
        while number < theirs.number {
            let query = LogQuery::Entries(chain, number.max(0));
            let LogReply::Entries(batch) = peers.ask(peer, query).await? else {
                return Err("the server did not send its entries".to_owned());
            };
            let received = self.with_store(move |store| {
                let consistent = store.receive(&batch)?;
                Ok((consistent, store.chains.get(&chain).map(|held| held.head.number)))
            });
            let (consistent, now) = received.await.map_err(|error| error.to_string())?;
            if !consistent {
                self.report(server, chain, Fault::Changed(theirs.number)).await;
            }
            match now {
                Some(now) if consistent && now > number => number = now,
                _ => break,
            }
        }
        Ok(())
    }

    /// Writes an entry about a fault in the log of a server, once for each chain.
    async fn report(&self, server: ServerId, chain: i64, fault: Fault) {
        if !self.0.reported.lock().insert(chain) {
            return;
        }
        let (action, first, last) = match fault {
            Fault::Missing(first, last) => ("lose-log", first, last),
            Fault::Changed(last) => ("change-log", 1, last),
        };
        tracing::warn!(%server, action, chain, first, last, "a server's activity log has a fault");
        let entries = format!("{chain:016x}-{first} to {last}");
        let objects = vec![
            object("server", server.to_string(), ""),
            object("entries", String::new(), &entries),
        ];
        let (action, outcome) = (action.to_owned(), ActivityOutcome::Unclear);
        self.record(ActivityEntry { action, outcome, objects, ..ActivityEntry::default() }).await;
    }
}

/// Returns the result of copying from a peer. If that fails or takes long, the next round continues it.
async fn in_time<T>(
    peer: ServerId,
    copy: impl Future<Output = Result<T, String>>,
) -> Option<(ServerId, T)> {
    let copied = timeout(COPY_TIMEOUT, copy).await.ok()?;
    let failed = |error: &String| tracing::debug!(%peer, error, "cannot copy the activity log");
    Some((peer, copied.inspect_err(failed).ok()?))
}
