//! Streams whose window follows the path.
//!
//! A QUIC stream carries one window per round trip, and quinn gives all streams of a connection the same. A large one
//! would be memory for each stream that nobody reads. So the window is small, and a transfer over a long path continues
//! on a *bundle* of several streams, its *lanes*. Relays pass them on like any other stream.
//!
//! The end that has opened the stream [steers](steer) it, within its [`Budget`]. The other end is [`Widenable`].
//! `WIRE.md` has the format.

mod receiver;
mod sender;
mod steering;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use quinn::{RecvStream, SendStream};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use uuid::Uuid;

pub use self::{
    receiver::Receiver,
    sender::{Sender, Urgency},
    steering::{Budget, steer},
};
use self::{receiver::Receiving, sender::Sending};

/// Number of bytes that a lane carries before the next one has its turn.
const STRIPE: usize = 16 << 10;
/// Maximum number of lanes in a bundle.
const MAX_LANES: u8 = 16;
/// Maximum number of bundles that wait for a reader.
const MAX_BUNDLES: usize = 4;
/// The steering wakes up after each such number of bytes.
const BUSY_BYTES: u64 = 256 << 10;
/// The first byte on the first lane of a bundle that the other end has accepted.
const ACCEPTED: u8 = 1;

/// Both halves of a QUIC stream.
pub type Streams = (SendStream, RecvStream);

/// The share of a [`Budget`] that a bundle has, until both directions have left it.
type Share = Option<Arc<OwnedSemaphorePermit>>;

/// A frame that a server sends to an agent in place of an [`Open`](crate::agent::Open).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Opening {
    /// The session has this id for its lanes. Its `Open` follows.
    Widenable(Uuid),
    /// The stream is a lane.
    Lane(Lane),
}

/// Says to which stream a lane belongs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lane {
    /// The random id of the stream that it continues.
    stream: Uuid,
    /// The number of its bundle.
    bundle: u64,
    /// Its place in the bundle.
    index: u8,
    /// The number of lanes in the bundle.
    count: u8,
}

/// The state of one stream.
#[derive(Debug)]
struct Shared {
    sending: Mutex<Sending>,
    receiving: Mutex<Receiving>,
    /// The lanes that have arrived for the bundle with this number.
    arrived: Mutex<(u64, BTreeMap<u8, Streams>)>,
    /// Number of bytes that were written or read.
    moved: AtomicU64,
    /// Notified after each [`BUSY_BYTES`], and when the receiver is dropped.
    busy: Notify,
    /// Notified when the sender changes to another bundle.
    switched: Notify,
}

impl Shared {
    fn count(&self, bytes: usize) {
        let before = self.moved.fetch_add(bytes as u64, Relaxed);
        if before / BUSY_BYTES != (before + bytes as u64) / BUSY_BYTES {
            self.busy.notify_one();
        }
    }

    /// Continues both directions on a new bundle.
    fn switch(&self, lanes: Vec<Streams>, share: Share) {
        let (send, receive) = lanes.into_iter().unzip();
        self.receiving.lock().append(receive, share.clone());
        self.sending.lock().switch(send, share);
        self.switched.notify_waiters();
    }

    /// Stores a lane. Returns all lanes of its bundle if it was the last one.
    fn collect(&self, lane: Lane, streams: Streams) -> Option<Vec<Streams>> {
        let (bundle, lanes) = &mut *self.arrived.lock();
        if lane.bundle < *bundle || lane.index >= lane.count || lane.count > MAX_LANES {
            return None;
        }
        if std::mem::replace(bundle, lane.bundle) != lane.bundle {
            lanes.clear();
        }
        lanes.insert(lane.index, streams);
        (lanes.len() == usize::from(lane.count))
            .then(|| std::mem::take(lanes).into_values().collect())
    }
}

/// Returns the lane that has the byte at this position of a bundle, and how many bytes it has from there.
fn turn(position: u64, lanes: usize) -> (usize, usize) {
    if lanes <= 1 {
        return (0, usize::MAX);
    }
    let in_round = usize::try_from(position % (lanes * STRIPE) as u64).unwrap_or(0);
    (in_round / STRIPE, STRIPE - in_round % STRIPE)
}

/// Wraps a stream; both ends must do so at the same byte. It gets lanes only through [`steer`] or [`Widenable`].
pub fn wrap((send, receive): Streams) -> (Sender, Receiver) {
    let shared = Arc::new(Shared {
        sending: Mutex::new(Sending::new(send)),
        receiving: Mutex::new(Receiving::new(receive)),
        arrived: Mutex::default(),
        moved: AtomicU64::new(0),
        busy: Notify::new(),
        switched: Notify::new(),
    });
    (Sender(Arc::clone(&shared)), Receiver(shared))
}

/// The streams to which the other end may add lanes, by their ids.
#[derive(Debug, Default)]
pub struct Widenable(Mutex<HashMap<Uuid, Weak<Shared>>>);

impl Widenable {
    /// Lets lanes with this id join a stream, for as long as it lives.
    pub fn insert(&self, id: Uuid, stream: &Sender) {
        let mut all = self.0.lock();
        if all.len() == all.capacity() {
            all.retain(|_, stream| stream.strong_count() > 0);
        }
        all.insert(id, Arc::downgrade(&stream.0));
    }

    /// Adds a lane whose first frame was read. A lane that nothing expects is closed.
    pub async fn join(&self, lane: Lane, streams: Streams) {
        let Some(shared) = self.0.lock().get(&lane.stream).and_then(Weak::upgrade) else { return };
        let Some(mut lanes) = shared.collect(lane, streams) else { return };
        let has_room = shared.receiving.lock().bundles() < MAX_BUNDLES;
        let Some((first, _)) = lanes.first_mut().filter(|_| has_room) else { return };
        // The other end switches as soon as it reads this byte.
        shared.receiving.lock().expect_bundle();
        match first.write_all(&[ACCEPTED]).await {
            Ok(()) => shared.switch(lanes, None),
            Err(_) => shared.receiving.lock().expect_none(),
        }
    }
}
