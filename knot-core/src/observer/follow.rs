//! Keeps an observer connected: tries the members in turn, and applies what they send.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use quinn::{Connection, Endpoint, RecvStream};
use rand::{RngExt as _, rngs::StdRng, seq::SliceRandom as _};
use rustls::pki_types::CertificateDer;
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, watch},
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;

use super::{database::State, holdings::Holdings, listing::Listing, status::Status};
use crate::{
    backoff::Backoff,
    id::{Kind, ServerId},
    net::{
        KeyPair, liveness,
        observers::{ALPN, Refusal},
        reach::{self, Unreached},
        tls::{self, Accept, KeyStatus},
    },
    sync::observing::{Hello, MAX_MEMBER_FRAME, MAX_OBSERVER_FRAME, Update},
    wire,
};

/// The delays between rounds of attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Minimum duration of a stable connection. After one, the backoff starts over.
const STABLE: Duration = Duration::from_secs(5);
/// How long a member may stay behind the observer before the next one is tried.
const BEHIND_TIMEOUT: Duration = Duration::from_secs(5);
/// The same once all members have turned out to be behind.
const ALL_BEHIND_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a member may send nothing during the comparison.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of updates that wait for one commit.
const MAX_QUEUED_UPDATES: usize = 1_024;
/// Maximum size of these updates, in bytes. A larger update waits alone.
const MAX_QUEUED_BYTES: usize = 8 << 20;

pub(super) struct Follower {
    pub(super) holdings: Arc<Mutex<Holdings>>,
    pub(super) endpoint: Endpoint,
    pub(super) key: KeyPair,
    pub(super) certificate: CertificateDer<'static>,
    pub(super) status: watch::Sender<Status>,
    pub(super) rng: StdRng,
    /// The kinds of live entries to ask for.
    pub(super) live: BTreeSet<Kind>,
}

/// How far the comparison with one member has come.
#[derive(Default)]
struct Visit {
    current_since: Option<Instant>,
    /// The number of items that the member lacks, if it has counted them.
    awaited: Option<u64>,
}

impl Follower {
    /// Follows the cluster until the ticket is revoked. Cancel-safe.
    pub(super) async fn run(&mut self) {
        let (mut backoff, mut left, mut survivor) = (BACKOFF, None, None::<String>);
        'rounds: loop {
            self.holdings.lock().await.accept_older(survivor.is_some());
            let addresses = match survivor.take() {
                Some(address) => vec![address],
                None => self.addresses(left.take()).await,
            };
            let (mut outcome, mut behind) = (None, Vec::new());
            for address in addresses {
                let mut visit = Visit::default();
                let Err(refusal) = self.visit(&address, &mut visit).await;
                if refusal == Refusal::Behind {
                    behind.push((visit.awaited.unwrap_or(u64::MAX), address.clone()));
                }
                let status = match refusal {
                    Refusal::Revoked => {
                        self.end_live_entries().await;
                        return self.report(Status::Revoked);
                    }
                    Refusal::Behind => Status::ClusterBehind,
                    Refusal::Denied(reason) => Status::Refused(format!("{address}: {reason}")),
                    Refusal::Unavailable(why) => Status::Disconnected(format!("{address}: {why}")),
                };
                if let Some(since) = visit.current_since {
                    self.report(status);
                    if since.elapsed() > STABLE {
                        backoff.reset();
                    }
                    left = Some(address);
                    self.pause(&mut backoff).await;
                    continue 'rounds;
                }
                outcome = outcome.into_iter().chain([status]).max_by_key(|status| match status {
                    Status::ClusterBehind => 2,
                    Status::Refused(_) => 1,
                    _ => 0,
                });
            }
            // A member that is behind has still sent its live entries.
            if behind.is_empty() {
                self.end_live_entries().await;
            }
            // No member that responds has these changes, and the one that had them was removed.
            if self.holdings.lock().await.has_removed_source() {
                survivor = behind.into_iter().min().map(|(_, address)| address);
            }
            outcome
                .filter(|_| survivor.is_none())
                .into_iter()
                .for_each(|status| self.report(status));
            self.pause(&mut backoff).await;
        }
    }

    async fn end_live_entries(&self) {
        self.holdings.lock().await.replica().live_table().remove_where(|_, _| true);
    }

    async fn pause(&mut self, backoff: &mut Backoff) {
        sleep(backoff.next_delay().mul_f64(self.rng.random())).await;
    }

    /// Returns all known addresses in random order, which spreads the observers over the members.
    /// The address that the observer has just `left` comes last.
    async fn addresses(&mut self, left: Option<String>) -> Vec<String> {
        let holdings = self.holdings.lock().await;
        let State { ticket, members, .. } = holdings.state();
        let mut all: Vec<_> =
            members.addresses.values().chain(&ticket.addresses).cloned().collect();
        all.sort_unstable();
        all.dedup();
        all.shuffle(&mut self.rng);
        let is_current =
            |address: &String| members.addresses.values().any(|known| known == address);
        all.sort_by_key(|address| (!is_current(address), left.as_ref() == Some(address)));
        all
    }

    pub(super) fn report(&self, status: Status) {
        let before = self.status.borrow().clone();
        if before == status {
            return;
        }
        if std::mem::discriminant(&before) != std::mem::discriminant(&status) {
            match status {
                Status::ClusterBehind | Status::Refused(_) | Status::Revoked => {
                    tracing::warn!(%status, "the observer's data may be out of date");
                }
                _ => tracing::info!(%status, "the observer's status has changed"),
            }
        }
        self.status.send_replace(status);
    }

    /// Follows the member at an address for as long as possible.
    async fn visit(&self, address: &str, visit: &mut Visit) -> Result<Infallible, Refusal> {
        let connection = self.connect(address).await?;
        let Err(refusal) = tokio::select! {
            biased;
            ended = self.receive(&connection, visit) => ended,
            () = liveness::silence(&connection) => Err(no_reply()),
        };
        let refusal = connection.close_reason().map_or(refusal, Refusal::from);
        connection.close(0_u32.into(), b"");
        Err(refusal)
    }

    async fn connect(&self, address: &str) -> Result<Connection, Refusal> {
        let accept = accepted(self.holdings.lock().await.state());
        let config = tls::client_config(&self.key, vec![self.certificate.clone()], accept, ALPN);
        let config = config.map_err(unavailable)?;
        reach::dial(&self.endpoint, &config, address).await.map_err(|error| match error {
            Unreached::Stranger(error) => error.into(),
            Unreached::NoReply(_) => no_reply(),
            error => unavailable(error),
        })
    }

    async fn receive(
        &self,
        connection: &Connection,
        visit: &mut Visit,
    ) -> Result<Infallible, Refusal> {
        let (mut send, receive) = connection.open_bi().await?;
        let hello =
            Hello { kinds: self.holdings.lock().await.declared().clone(), live: self.live.clone() };
        let mut listing = Listing::new(self.holdings.lock().await.replica().clone());
        wire::write_frame(&mut send, &hello, MAX_OBSERVER_FRAME).await.map_err(unavailable)?;
        let (queue, mut queued) = mpsc::channel(MAX_QUEUED_UPDATES);
        let _reader = AbortOnDropHandle::new(tokio::spawn(read_updates(receive, queue)));
        let (mut after, mut behind_until) = (None, None);
        loop {
            let mut batch = Vec::new();
            let deadline = behind_until.unwrap_or_else(|| Instant::now() + COMPARISON_TIMEOUT);
            tokio::select! {
                biased;
                () = sleep_until(deadline), if visit.current_since.is_none() => {
                    return Err(behind_until.map_or_else(no_reply, |_| Refusal::Behind));
                }
                _ = queued.recv_many(&mut batch, MAX_QUEUED_UPDATES) => {}
            }
            let (updates, _room): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            // The member waits for the page, so its request is the last update of a batch.
            let wants_page =
                matches!(updates.last().ok_or_else(Refusal::broken)?, Update::NextPage {});
            let awaited = updates.iter().rev().find_map(|update| match update {
                Update::Compared { awaited } => Some(*awaited),
                _ => None,
            });
            let (live, updates): (Vec<_>, Vec<_>) = updates
                .into_iter()
                .partition(|update| matches!(update, Update::Live { .. } | Update::LiveListed {}));
            if !updates.is_empty() {
                self.apply(connection, updates).await?;
            }
            let member = self.member(connection).await?;
            live.iter().for_each(|update| listing.apply(update));
            if wants_page && !self.live.is_empty() && !listing.is_complete() {
                return Err(Refusal::Denied(
                    "its release has no live entries; upgrade it".to_owned(),
                ));
            }
            let all_behind = *self.status.borrow() == Status::ClusterBehind;
            if wants_page {
                let page = self.holdings.lock().await.page(after);
                after = page.end();
                let written = wire::write_frame(&mut send, &page, MAX_OBSERVER_FRAME).await;
                written.map_err(unavailable)?;
            }
            visit.awaited = awaited.or(visit.awaited);
            match awaited {
                Some(0) => {
                    visit.current_since.get_or_insert_with(Instant::now);
                    self.report(Status::Current(member));
                }
                Some(_) if all_behind => {
                    behind_until.get_or_insert(Instant::now() + ALL_BEHIND_TIMEOUT);
                }
                Some(_) => {
                    behind_until.get_or_insert(Instant::now() + BEHIND_TIMEOUT);
                    self.report(Status::MemberBehind(member));
                }
                None if wants_page && !all_behind => self.report(Status::Connecting),
                None => {}
            }
            if let Some(until) = &mut behind_until
                && self.holdings.lock().await.has_removed_source()
            {
                *until = (Instant::now() + BEHIND_TIMEOUT).min(*until);
            }
        }
    }

    /// Applies updates. Once that has begun, it finishes even if the caller is cancelled.
    async fn apply(&self, connection: &Connection, updates: Vec<Update>) -> Result<(), Refusal> {
        let from = tls::key_of(connection).unwrap_or_default();
        let mut holdings = Arc::clone(&self.holdings).lock_owned().await;
        let applied = match holdings.is_stored() {
            true => {
                spawn_blocking(move || holdings.apply(from, updates)).await.map_err(unavailable)?
            }
            false => holdings.apply(from, updates),
        };
        applied.map_err(unavailable)
    }

    /// Returns the member at the other end, unless its key is no longer accepted.
    async fn member(&self, connection: &Connection) -> Result<ServerId, Refusal> {
        let key = tls::key_of(connection).unwrap_or_default();
        let member = self.holdings.lock().await.state().members.keys.get(&key).copied();
        member.ok_or_else(|| unavailable("its key does not belong to a member"))
    }
}

/// Returns the servers that the observer trusts. A removed server still has the CA's key, so the CA
/// counts only until a member has named the members' keys.
fn accepted(state: &State) -> Accept {
    if state.is_new_ticket {
        return Accept::SignedBy(state.ticket.authority);
    }
    let keys = state.members.keys.clone();
    Accept::Known(Arc::new(move |key| match keys.contains_key(key) {
        true => KeyStatus::Accepted,
        false => KeyStatus::Unknown,
    }))
}

/// Queues updates until the stream ends or carries an invalid frame.
async fn read_updates(
    mut receive: RecvStream,
    queue: mpsc::Sender<(Update, OwnedSemaphorePermit)>,
) -> Option<()> {
    let room = Arc::new(Semaphore::new(MAX_QUEUED_BYTES));
    loop {
        let frame = wire::read_raw(&mut receive, MAX_MEMBER_FRAME).await.ok()??;
        let size = u32::try_from(frame.len().min(MAX_QUEUED_BYTES)).ok()?;
        let permit = Arc::clone(&room).acquire_many_owned(size).await.ok()?;
        queue.send((wire::decode(&frame).ok()?, permit)).await.ok()?;
    }
}

fn unavailable(reason: impl ToString) -> Refusal {
    Refusal::Unavailable(reason.to_string())
}

fn no_reply() -> Refusal {
    unavailable("no reply; check that the member runs, and that no firewall blocks UDP")
}
