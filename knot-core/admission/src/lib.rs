//! Limits how many connections or requests are open at the same time. Each takes a seat, and counts
//! for its holders, such as a client and a space.
//!
//! If no seat is free, the connection or request that has been idle the longest makes way. If none
//! has been idle for long, the holder with the most seats gives one to a smaller holder. Otherwise,
//! the new connection or request waits in a bounded queue. So others are not kept out by clients that
//! send or read nothing, nor by a few busy ones. With [`Admission::lasting`], nothing makes way.

#![forbid(unsafe_code)]

mod queue;
mod watched;

use std::{
    collections::{HashMap, VecDeque},
    hash::Hash,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

pub use queue::Rejection;
pub use watched::Watched;

/// How long a connection or request must have been idle before it makes way. knot's own streams
/// stay, because they send a keep-alive every 15 s.
const MIN_IDLE: Duration = Duration::from_secs(20);
/// Minimum time between two warnings about rejected requests.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A party that can take a limited number of seats.
pub trait Holder: Copy + Eq + Hash {
    /// Returns the maximum number of seats of this holder.
    fn limit(self) -> usize;
}

/// The holder for seats that have only a total limit.
impl Holder for () {
    fn limit(self) -> usize {
        usize::MAX
    }
}

/// A client that limits apply to: an IPv4 address, or the IPv6 `/64` that one subscriber has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Client(IpAddr);

impl From<IpAddr> for Client {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
            address => address,
        })
    }
}

/// When a connection or request last made progress, and whether it must make way for another.
#[derive(Debug)]
pub struct Activity {
    began: Instant,
    /// Time of the last progress, in milliseconds after `began`.
    last: AtomicU64,
    displaced: CancellationToken,
}

impl Activity {
    /// Returns an activity that has just made progress.
    pub fn start() -> Arc<Self> {
        let (last, displaced) = Default::default();
        Arc::new(Self { began: Instant::now(), last, displaced })
    }

    /// Records progress.
    pub fn record(&self) {
        let elapsed = self.began.elapsed().as_millis();
        self.last.store(elapsed.try_into().unwrap_or(u64::MAX), Relaxed);
    }

    fn idle(&self, now: Instant) -> Duration {
        let last = Duration::from_millis(self.last.load(Relaxed));
        now.saturating_duration_since(self.began).saturating_sub(last)
    }

    /// Waits until there has been no progress for this long.
    pub async fn idle_for(&self, limit: Duration) {
        loop {
            let left = limit.saturating_sub(self.idle(Instant::now()));
            if left.is_zero() {
                return;
            }
            sleep(left).await;
        }
    }

    /// Waits until this must make way for another connection or request.
    pub async fn displaced(&self) {
        self.displaced.cancelled().await;
    }
}

/// A limited number of seats. Clones share them.
#[derive(Debug)]
pub struct Admission<H>(Arc<Mutex<Seats<H>>>);

impl<H> Clone for Admission<H> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<H: Holder> Admission<H> {
    /// Returns seats whose holders must end once they are [displaced](Activity::displaced).
    pub fn new(capacity: usize) -> Self {
        let (max_waiting, max_wait) = (queue::MAX_WAITING, queue::MAX_WAIT);
        Self::with(capacity, Policy { max_waiting, max_wait, displaces: true })
    }

    /// Returns seats that stay taken until they are dropped. `max_wait` is rounded up to a multiple of 5 s.
    pub fn lasting(capacity: usize, max_waiting: usize, max_wait: Duration) -> Self {
        Self::with(capacity, Policy { max_waiting, max_wait, displaces: false })
    }

    fn with(capacity: usize, policy: Policy) -> Self {
        let seats = Seats {
            capacity,
            policy,
            taken: HashMap::new(),
            by_holder: HashMap::new(),
            last_id: 0,
            lines: VecDeque::new(),
            warned: None,
        };
        Self(Arc::new(Mutex::new(seats)))
    }

    /// Takes a seat that counts for all `holders`, or returns `None` if no seat is free. Several
    /// seats can share an activity: those of a connection and of its requests.
    pub fn admit(&self, holders: &[H], activity: &Arc<Activity>) -> Option<Seat<H>> {
        let id = self.0.lock().take(holders, activity, Instant::now())?;
        Some(Seat { id, activity: Arc::clone(activity), admission: self.clone() })
    }

    /// Returns whether to log a rejection, which is true at most once a minute.
    pub fn should_warn(&self) -> bool {
        let mut seats = self.0.lock();
        let is_due = seats.warned.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL);
        if is_due {
            seats.warned = Some(Instant::now());
        }
        is_due
    }
}

/// A taken seat, which is free again once this is dropped.
#[derive(Debug)]
pub struct Seat<H: Holder> {
    id: u64,
    activity: Arc<Activity>,
    admission: Admission<H>,
}

impl<H: Holder> Seat<H> {
    /// Returns the activity of the connection or request on this seat.
    pub fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }
}

impl<H: Holder> Drop for Seat<H> {
    fn drop(&mut self) {
        self.admission.0.lock().leave(self.id);
    }
}

/// The rules for requests that find no free seat.
#[derive(Debug)]
struct Policy {
    /// The length of the queue. Requests with the same holders may fill half of it.
    max_waiting: usize,
    max_wait: Duration,
    displaces: bool,
}

/// State machine that decides who gets a seat, and who must make way.
#[derive(Debug)]
struct Seats<H> {
    capacity: usize,
    policy: Policy,
    taken: HashMap<u64, TakenSeat<H>>,
    by_holder: HashMap<H, usize>,
    last_id: u64,
    /// The lines of waiting requests, in the order of their turns.
    lines: VecDeque<queue::Line<H>>,
    /// When a rejection was last logged.
    warned: Option<Instant>,
}

#[derive(Debug)]
struct TakenSeat<H> {
    holders: Vec<H>,
    activity: Arc<Activity>,
}

impl<H: Holder> Seats<H> {
    fn take(&mut self, holders: &[H], activity: &Arc<Activity>, now: Instant) -> Option<u64> {
        self.make_room(holders, now)?;
        self.last_id += 1;
        self.insert(self.last_id, holders, activity);
        Some(self.last_id)
    }

    /// Displaces others until a seat is free for `holders`. Returns `None` if none must make way.
    fn make_room(&mut self, holders: &[H], now: Instant) -> Option<()> {
        loop {
            let is_full = |holder: &H| self.count(*holder) >= holder.limit();
            let full = holders.iter().copied().find(is_full);
            if full.is_none() && self.taken.len() < self.capacity {
                return Some(());
            }
            if !self.policy.displaces {
                return None;
            }
            let idle = self.longest_idle(full, now).filter(|(idle, _)| *idle >= MIN_IDLE);
            let (_, rival) = match (idle, full) {
                (Some(idle), _) => idle,
                (None, Some(_)) => return None,
                (None, None) => self.longest_idle(Some(self.larger_holder(holders)?), now)?,
            };
            if let Some(seat) = self.free(rival) {
                seat.activity.displaced.cancel();
            }
        }
    }

    fn insert(&mut self, id: u64, holders: &[H], activity: &Arc<Activity>) {
        for holder in holders {
            *self.by_holder.entry(*holder).or_default() += 1;
        }
        let seat = TakenSeat { holders: holders.to_vec(), activity: Arc::clone(activity) };
        self.taken.insert(id, seat);
    }

    /// Returns the seat that has been idle the longest, and for how long: of one holder, or of all.
    fn longest_idle(&self, holder: Option<H>, now: Instant) -> Option<(Duration, u64)> {
        let is_candidate =
            |seat: &TakenSeat<H>| holder.is_none_or(|holder| seat.holders.contains(&holder));
        let candidates = self.taken.iter().filter(|(_, seat)| is_candidate(seat));
        candidates.map(|(id, seat)| (seat.activity.idle(now), *id)).max()
    }

    /// Returns the holder with the most seats, if it has at least two more than each of `holders`.
    fn larger_holder(&self, holders: &[H]) -> Option<H> {
        let own = holders.iter().map(|holder| self.count(*holder)).max().unwrap_or_default();
        let (largest, count) = self.by_holder.iter().max_by_key(|(_, count)| **count)?;
        (*count > own + 1).then_some(*largest)
    }

    /// Frees a seat, unless it is free already because its holder had to make way.
    fn free(&mut self, id: u64) -> Option<TakenSeat<H>> {
        let seat = self.taken.remove(&id)?;
        for holder in &seat.holders {
            if let Some(count) = self.by_holder.get_mut(holder) {
                *count -= 1;
                if *count == 0 {
                    self.by_holder.remove(holder);
                }
            }
        }
        Some(seat)
    }

    fn count(&self, holder: H) -> usize {
        self.by_holder.get(&holder).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum Party {
        Visitor(u8),
        Space(u8),
    }

    impl Holder for Party {
        fn limit(self) -> usize {
            match self {
                Self::Visitor(_) => 2,
                Self::Space(_) => 3,
            }
        }
    }

    use Party::{Space, Visitor};

    /// Seats, and the time of the test.
    struct Room {
        seats: Seats<Party>,
        now: Instant,
    }

    impl Room {
        fn new(capacity: usize) -> Self {
            let admission = Admission::new(capacity);
            let seats = Arc::into_inner(admission.0).unwrap().into_inner();
            Self { seats, now: Instant::now() }
        }

        /// Takes a seat, and returns the activity of its holder.
        fn take(&mut self, holders: &[Party]) -> Option<Arc<Activity>> {
            let last = AtomicU64::new(0);
            let displaced = CancellationToken::new();
            let activity = Arc::new(Activity { began: self.now, last, displaced });
            self.seats.take(holders, &activity, self.now).map(|_| activity)
        }

        fn wait(&mut self, seconds: u64) {
            self.now += Duration::from_secs(seconds);
        }
    }

    #[test]
    fn a_full_holder_is_rejected_and_others_are_admitted() {
        let mut room = Room::new(100);
        assert!(room.take(&[Visitor(1), Space(1)]).is_some());
        assert!(room.take(&[Visitor(1), Space(2)]).is_some());
        assert!(room.take(&[Visitor(1), Space(3)]).is_none(), "the visitor's limit");
        assert!(room.take(&[Visitor(2), Space(1)]).is_some());
        assert!(room.take(&[Visitor(3), Space(1)]).is_some());
        assert!(room.take(&[Visitor(4), Space(1)]).is_none(), "the space's limit");
        assert!(room.take(&[Visitor(4), Space(2)]).is_some());
    }

    #[test]
    fn the_longest_idle_one_of_a_full_holder_makes_way() {
        let mut room = Room::new(100);
        let stranger = room.take(&[Visitor(2)]).unwrap();
        let first = room.take(&[Visitor(1)]).unwrap();
        room.wait(1);
        let second = room.take(&[Visitor(1)]).unwrap();
        room.wait(MIN_IDLE.as_secs() - 2);
        assert!(room.take(&[Visitor(1)]).is_none(), "nobody has been idle for long");
        room.wait(1);
        assert!(room.take(&[Visitor(1)]).is_some());
        let displaced = [&stranger, &first, &second].map(|one| one.displaced.is_cancelled());
        assert_eq!(displaced, [false, true, false]);
    }

    #[test]
    fn if_all_seats_are_taken_the_longest_idle_one_makes_way() {
        let mut room = Room::new(3);
        let idle = room.take(&[Visitor(1)]).unwrap();
        room.wait(1);
        let active = room.take(&[Visitor(2)]).unwrap();
        assert!(room.take(&[]).is_some(), "without a holder, only the total counts");
        assert!(room.take(&[Visitor(3)]).is_none());
        room.wait(MIN_IDLE.as_secs());
        active.last.store(MIN_IDLE.as_millis().try_into().unwrap(), Relaxed);
        assert!(room.take(&[Visitor(3)]).is_some());
        assert!(idle.displaced.is_cancelled() && !active.displaced.is_cancelled());
    }

    #[test]
    fn if_all_are_active_the_largest_holder_makes_way_for_smaller_ones() {
        let mut room = Room::new(3);
        let first = room.take(&[Visitor(1)]).unwrap();
        room.wait(1);
        let others = [1, 2].map(|visitor| room.take(&[Visitor(visitor)]).unwrap());
        assert!(room.take(&[Visitor(3)]).is_some());
        assert!(first.displaced.is_cancelled());
        assert!(others.iter().all(|other| !other.displaced.is_cancelled()));
        assert!(room.take(&[Visitor(3)]).is_none(), "all have equal shares");
        assert!(room.take(&[Visitor(4)]).is_none(), "none has more than one seat");
    }

    #[test]
    fn a_dropped_seat_is_free_again() {
        let admission = Admission::new(1);
        let seat = admission.admit(&[Visitor(1)], &Activity::start()).unwrap();
        assert!(admission.admit(&[Visitor(2)], &Activity::start()).is_none());
        drop(seat);
        assert!(admission.admit(&[Visitor(2)], &Activity::start()).is_some());
        let seats = admission.0.lock();
        assert!(seats.taken.is_empty() && seats.by_holder.is_empty(), "{seats:?}");
    }

    #[test]
    fn an_ipv6_subscriber_is_one_client() {
        let client = |address: &str| Client::from(address.parse::<IpAddr>().unwrap());
        assert_eq!(client("2001:db8:1:2::3"), client("2001:db8:1:2:ffff::"));
        assert_ne!(client("2001:db8:1:2::3"), client("2001:db8:1:3::3"));
        assert_eq!(client("::ffff:192.0.2.1"), client("192.0.2.1"));
        assert_ne!(client("192.0.2.1"), client("192.0.2.2"));
    }
}
