//! Requests that wait for a seat.
//!
//! Requests with the same holders form a line, and the lines take turns. A seat that becomes free
//! is handed on at once, so a new request cannot pass those that wait. While a line moves, nothing
//! makes way for it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use super::{Activity, Admission, Holder, Seat, Seats};

/// Maximum number of waiting requests, by default.
pub(super) const MAX_WAITING: usize = 4_096;
/// How long a request may wait, by default.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(120);
/// How long a line must stand still before others make way for it.
const PATIENCE: Duration = Duration::from_secs(5);

/// The reason why a request got no seat.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Too many requests wait already.
    #[error("the queue is full")]
    Full,
    /// No seat became free in time.
    #[error("it waited for too long")]
    TimedOut,
}

/// The waiting requests that have the same holders. Never empty.
#[derive(Debug)]
pub(super) struct Line<H> {
    holders: Vec<H>,
    /// By the id of their seat, so the oldest is first.
    waiters: BTreeMap<u64, Waiter>,
    /// When the line formed, or last got a seat that had become free.
    moved: Instant,
}

#[derive(Debug)]
struct Waiter {
    activity: Arc<Activity>,
    seated: oneshot::Sender<()>,
}

impl<H: Holder> Admission<H> {
    /// Waits for a seat that counts for all `holders`. Dropping the future leaves the queue.
    pub async fn wait(&self, holders: &[H]) -> Result<Seat<H>, Rejection> {
        self.enqueue(holders, Activity::start()).await
    }

    /// Like [`Admission::admit`], but waits if nothing makes way at once.
    pub async fn admit_or_wait(
        &self,
        holders: &[H],
        activity: &Arc<Activity>,
    ) -> Result<Seat<H>, Rejection> {
        match self.admit(holders, activity) {
            Some(seat) => Ok(seat),
            None => self.enqueue(holders, Arc::clone(activity)).await,
        }
    }

    async fn enqueue(&self, holders: &[H], activity: Arc<Activity>) -> Result<Seat<H>, Rejection> {
        let began = Instant::now();
        let (seated, mut turn) = oneshot::channel();
        let waiter = Waiter { activity: Arc::clone(&activity), seated };
        let id = self.0.lock().join(holders, waiter, began)?;
        let seat = Seat { id, activity, admission: self.clone() };
        while timeout(PATIENCE, &mut turn).await.is_err() {
            let max_wait = self.0.lock().policy.max_wait;
            if began.elapsed() >= max_wait {
                return Err(Rejection::TimedOut);
            }
            self.0.lock().unblock(holders, Instant::now());
        }
        Ok(seat)
    }
}

impl<H: Holder> Seats<H> {
    /// Seats a request, or adds it to its line. Returns the id of its seat.
    fn join(&mut self, holders: &[H], waiter: Waiter, now: Instant) -> Result<u64, Rejection> {
        self.last_id += 1;
        let id = self.last_id;
        if self.has_room(holders) {
            self.seat(id, holders, waiter);
            return Ok(id);
        }
        let waiting: usize = self.lines.iter().map(|line| line.waiters.len()).sum();
        let is_full = waiting >= self.policy.max_waiting;
        let max_in_line = self.policy.max_waiting / if holders.is_empty() { 1 } else { 2 };
        match self.lines.iter_mut().find(|line| line.holders == holders) {
            Some(line) if is_full || line.waiters.len() >= max_in_line => {
                return Err(Rejection::Full);
            }
            Some(line) => {
                line.waiters.insert(id, waiter);
            }
            // Those who fill the queue must not keep others out.
            None if is_full => {
                self.make_room(holders, now).ok_or(Rejection::Full)?;
                self.seat(id, holders, waiter);
            }
            None => {
                let waiters = BTreeMap::from([(id, waiter)]);
                self.lines.push_back(Line { holders: holders.to_vec(), waiters, moved: now });
            }
        }
        Ok(id)
    }

    /// Gives up a seat or a place in a line, and hands free seats on.
    pub(super) fn leave(&mut self, id: u64) {
        if self.free(id).is_none() {
            self.lines.retain_mut(|line| {
                line.waiters.remove(&id);
                !line.waiters.is_empty()
            });
        }
        while let Some(at) = self.lines.iter().position(|line| self.has_room(&line.holders)) {
            if let Some(line) = self.lines.get_mut(at) {
                line.moved = Instant::now();
            }
            self.advance(at);
        }
    }

    /// If the line of these holders stands still, lets another request make way for its first one.
    fn unblock(&mut self, holders: &[H], now: Instant) {
        let is_stuck = |line: &Line<H>| line.holders == holders && now >= line.moved + PATIENCE;
        let Some(at) = self.lines.iter().position(is_stuck) else { return };
        if self.make_room(holders, now).is_some() {
            self.advance(at);
        }
    }

    /// Seats the first request of a line, and puts that line last.
    fn advance(&mut self, at: usize) {
        let Some(mut line) = self.lines.remove(at) else { return };
        if let Some((id, waiter)) = line.waiters.pop_first() {
            self.seat(id, &line.holders, waiter);
        }
        if !line.waiters.is_empty() {
            self.lines.push_back(line);
        }
    }

    fn seat(&mut self, id: u64, holders: &[H], waiter: Waiter) {
        // The wait does not count as idle time.
        waiter.activity.record();
        self.insert(id, holders, &waiter.activity);
        waiter.seated.send(()).ok();
    }

    fn has_room(&self, holders: &[H]) -> bool {
        self.taken.len() < self.capacity
            && holders.iter().all(|holder| self.count(*holder) < holder.limit())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, future::BoxFuture};
    use tokio::time::advance;

    use super::*;
    use crate::MIN_IDLE;

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    struct Visitor(u8);

    impl Holder for Visitor {
        fn limit(self) -> usize {
            2
        }
    }

    type Waiting = BoxFuture<'static, Result<Seat<Visitor>, Rejection>>;

    fn enqueue(admission: &Admission<Visitor>, visitor: u8) -> Waiting {
        let admission = admission.clone();
        let mut waiting = async move { admission.wait(&[Visitor(visitor)]).await }.boxed();
        assert!(waiting.as_mut().now_or_never().is_none());
        waiting
    }

    #[tokio::test(start_paused = true)]
    async fn lines_take_turns_and_keep_their_order() {
        let admission = Admission::new(1);
        let mut seat = admission.wait(&[Visitor(1)]).await.unwrap();
        let [gone, first, second, other] = [1, 1, 1, 2].map(|one| enqueue(&admission, one));
        drop(gone);
        for next in [first, other, second] {
            drop(seat);
            seat = next.now_or_never().unwrap().unwrap();
        }
        let gone_at_its_turn = enqueue(&admission, 1);
        drop(seat);
        drop(gone_at_its_turn);
        let seats = admission.0.lock();
        assert!(seats.taken.is_empty() && seats.lines.is_empty(), "{seats:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_request_makes_way_only_if_the_line_stands_still() {
        let admission = Admission::new(10);
        let idle = admission.wait(&[Visitor(1)]).await.unwrap();
        advance(MIN_IDLE).await;
        let short = admission.wait(&[Visitor(1)]).await.unwrap();
        let [first, mut second] = [1, 1].map(|one| enqueue(&admission, one));
        advance(PATIENCE * 2).await;
        drop(short);
        let first = first.await.unwrap();
        assert!(second.as_mut().now_or_never().is_none());
        assert!(!idle.activity.displaced.is_cancelled());
        second.await.unwrap();
        assert!(idle.activity.displaced.is_cancelled() && !first.activity.displaced.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn a_lasting_seat_never_makes_way() {
        let admission = Admission::<()>::lasting(1, 2, MIN_IDLE * 2);
        let seat = admission.wait(&[]).await.unwrap();
        let mut waiting = [(); 2].map(|()| admission.wait(&[]).boxed());
        assert!(waiting.iter_mut().all(|one| one.as_mut().now_or_never().is_none()));
        assert_eq!(admission.wait(&[]).await.unwrap_err(), Rejection::Full);
        let [first, second] = waiting;
        assert_eq!(first.await.unwrap_err(), Rejection::TimedOut);
        drop(seat);
        second.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_and_the_wait_are_bounded() {
        let admission = Admission::new(0);
        let mut waiting = Vec::new();
        for visitor in [1, 2] {
            waiting.extend((0..MAX_WAITING / 2).map(|_| enqueue(&admission, visitor)));
            assert_eq!(admission.wait(&[Visitor(visitor)]).await.unwrap_err(), Rejection::Full);
        }
        assert_eq!(admission.wait(&[Visitor(3)]).await.unwrap_err(), Rejection::Full);
        assert_eq!(waiting.pop().unwrap().await.unwrap_err(), Rejection::TimedOut);
    }
}
