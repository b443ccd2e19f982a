//! Decides how many lanes a stream has, and opens them.
//!
//! It measures the round trip and the rate, and chooses lanes for four round trips of data. It does
//! that only if the round trip has 10 ms or more, and returns the lanes after 5 s without need. A
//! stalled transfer keeps its lanes. A server's 256 lanes hold 128 MiB in each direction, and a
//! relay also holds the windows of the lanes that pass through it. Each stalled session holds a
//! window, so a thousand stalled SSH sessions take about 800 MB of their gateway's memory.

use std::{
    io,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};
use uuid::Uuid;

use super::{ACCEPTED, Lane, MAX_LANES, Sender, Share, Shared, Streams};
use crate::net::{liveness::PATIENCE, tls::STREAM_WINDOW};

/// Number of lanes that a server adds to all its streams together. Their windows have 128 MiB in each direction.
const BUDGET: usize = 256;
/// On a path with a shorter round trip, one window allows more than 50 MB/s.
const LONG_PATH: Duration = Duration::from_millis(10);
/// How often to measure a round trip that seems long. A busy machine delays some.
const PROBES: usize = 2;
/// The windows have room for the data of this many round trips, because a lost packet holds up those behind it.
const HEADROOM: u64 = 4;
/// Number of round trips over which the rate is measured.
const MEASURED_TRIPS: u32 = 2;
/// How long a stream keeps its lanes after it has stopped needing them.
const LINGER: Duration = Duration::from_secs(5);

/// The lanes that a server may add to its streams. Clones share it. Without any, a stream keeps the window that it has.
#[derive(Clone, Debug)]
pub struct Budget(pub(super) Arc<Semaphore>);

impl Default for Budget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET)))
    }
}

/// Adapts the lanes of a stream in the background, until it ends. The other end knows the stream by `id`.
///
/// `open` opens another stream over the same route, and writes the frame with this lane.
pub fn steer<F>(
    stream: &Sender,
    id: Uuid,
    budget: &Budget,
    open: impl Fn(Lane) -> F + Send + Sync + 'static,
) where
    F: Future<Output = io::Result<Streams>> + Send + 'static,
{
    let steering = Steering { shared: Arc::clone(&stream.0), id, budget: budget.clone(), open };
    tokio::spawn(async move { steering.run().await });
}

pub(super) struct Steering<O> {
    pub(super) shared: Arc<Shared>,
    pub(super) id: Uuid,
    pub(super) budget: Budget,
    pub(super) open: O,
}

impl<O, F> Steering<O>
where
    O: Fn(Lane) -> F,
    F: Future<Output = io::Result<Streams>> + Send + 'static,
{
    /// Returns when the stream has ended, its path is short, or the other end takes no lanes.
    async fn run(&self) -> Option<()> {
        self.shared.busy.notified().await;
        let round_trip = self.long_round_trip().await?;
        let (mut width, mut needed_at, mut bundle) = (1, Instant::now(), 0);
        loop {
            let before = self.shared.moved.load(Relaxed);
            sleep(round_trip * MEASURED_TRIPS).await;
            let wanted =
                lanes_for((self.shared.moved.load(Relaxed) - before) / u64::from(MEASURED_TRIPS));
            let (is_drained, is_waiting) = {
                let receiving = self.shared.receiving.lock();
                (!receiving.has_ended())
                    .then(|| (receiving.bundles() == 1, receiving.is_waiting()))?
            };
            // Lanes with data that nobody reads must stay in the budget.
            if wanted > 1 || !is_waiting || self.shared.sending.lock().is_blocked() {
                needed_at = Instant::now();
            }
            let is_narrow = wanted > width && (wanted >= 2 * width || wanted == MAX_LANES);
            let change = match (is_drained, is_narrow) {
                (true, true) => self.take(wanted).filter(|(count, _)| *count > width),
                (true, false) if width > 1 && needed_at.elapsed() >= LINGER => Some((1, None)),
                _ => None,
            };
            if let Some((count, share)) = change {
                bundle += 1;
                self.switch(Lane { stream: self.id, bundle, index: 0, count }, share).await?;
                width = count;
            } else if width == 1 {
                self.shared.busy.notified().await;
            }
        }
    }

    /// Measures how long the other end takes to close a lane that it does not expect.
    async fn long_round_trip(&self) -> Option<Duration> {
        let mut shortest = PATIENCE;
        for _ in 0..PROBES {
            if self.shared.receiving.lock().has_ended() {
                return None;
            }
            let began = Instant::now();
            let closed =
                async { (self.open)(Lane::default()).await.ok()?.1.read(&mut [0]).await.ok() };
            timeout(PATIENCE, closed).await.ok()??;
            shortest = Some(shortest.min(began.elapsed())).filter(|time| *time >= LONG_PATH)?;
        }
        Some(shortest)
    }

    /// Takes up to `wanted` lanes from the budget, and at most half of the rest. So late streams get some too.
    fn take(&self, wanted: u8) -> Option<(u8, Share)> {
        let free = u8::try_from(self.budget.0.available_permits() / 2).unwrap_or(u8::MAX);
        let count = wanted.min(free);
        let permit = Arc::clone(&self.budget.0).try_acquire_many_owned(count.into()).ok()?;
        Some((count, Some(Arc::new(permit))))
    }

    /// Opens a bundle, and continues on it if the other end accepts it.
    pub(super) async fn switch(&self, first: Lane, share: Share) -> Option<()> {
        self.shared.receiving.lock().expect_bundle();
        match timeout(PATIENCE, self.offer(first)).await {
            Ok(Ok(Some(lanes))) => {
                self.shared.switch(lanes, share);
                return Some(());
            }
            Ok(Ok(None)) => self.shared.receiving.lock().expect_none(),
            Ok(Err(_)) | Err(_) => self.shared.receiving.lock().lose_bundle(),
        }
        None
    }

    /// Returns the lanes of a bundle, or `None` if the other end certainly does not use them.
    async fn offer(&self, first: Lane) -> io::Result<Option<Vec<Streams>>> {
        let open = |index| {
            let opened = (self.open)(Lane { index, ..first });
            async move { opened.await.map(|streams| (index, streams)) }
        };
        let opened = (0..first.count).map(open).collect::<JoinSet<_>>().join_all().await;
        // A lane that has failed lacks its first frame.
        let Ok(mut lanes) = opened.into_iter().collect::<io::Result<Vec<_>>>() else {
            return Ok(None);
        };
        lanes.sort_by_key(|(index, _)| *index);
        let (mut lanes, mut reply) = (Vec::from_iter(lanes.into_iter().map(|(_, lane)| lane)), [0]);
        if let Some((_, receive)) = lanes.first_mut() {
            receive.read(&mut reply).await?;
        }
        Ok((reply == [ACCEPTED]).then_some(lanes))
    }
}

/// Returns the number of lanes for a stream that has carried this many bytes in a round trip.
fn lanes_for(bytes: u64) -> u8 {
    let lanes = (bytes * HEADROOM).div_ceil(STREAM_WINDOW.into());
    u8::try_from(lanes).unwrap_or(u8::MAX).clamp(1, MAX_LANES)
}
