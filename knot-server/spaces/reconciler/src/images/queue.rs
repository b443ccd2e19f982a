//! Decides which images a keeper fetches at the same time.
//!
//! An image waits only for images of a similar size, so small ones pass large ones. Users share the [`places`] of a size.

use std::collections::BTreeMap;

use knot_core::{
    id::Id,
    model::{Space, User},
};
use tokio::sync::{Semaphore, watch};

use crate::context::places;

/// Maximum number of images of one [class](Fetch::class) that are fetched at the same time.
const PLACES: usize = 4;
/// The minimum size of each further class, in bytes.
const CLASSES: [u64; 4] = [64 << 20, 256 << 20, 1 << 30, 4 << 30];
/// Maximum number of short questions to the engine at the same time.
const MAX_QUESTIONS: usize = 4;

/// The image that a space needs next. A space has at most one in the queue.
pub(super) struct Fetch {
    pub(super) space: Id<Space>,
    pub(super) owner: Id<User>,
    /// Equal for all spaces that need this image.
    pub(super) tag: String,
    /// The size in bytes.
    pub(super) size: u64,
}

impl Fetch {
    fn class(&self) -> usize {
        CLASSES.partition_point(|size| *size <= self.size)
    }
}

#[derive(Default)]
struct State {
    /// In the order of their arrival.
    waiting: Vec<Fetch>,
    running: Vec<Fetch>,
    /// The bytes on the engine's disk that running fetches are going to take.
    reserved: BTreeMap<Id<Space>, u64>,
}

impl State {
    fn add(&mut self, fetch: Fetch) {
        self.waiting.push(fetch);
        self.advance();
    }

    fn remove(&mut self, space: Id<Space>) {
        self.waiting.retain(|one| one.space != space);
        self.running.retain(|one| one.space != space);
        self.reserved.remove(&space);
        self.advance();
    }

    fn advance(&mut self) {
        while let Some(position) = self.next() {
            self.running.push(self.waiting.remove(position));
        }
    }

    /// Returns the position of the waiting fetch that begins now. The user with the fewest places comes first.
    fn next(&self) -> Option<usize> {
        let all = self.waiting.iter().enumerate();
        let able = all.filter_map(|(position, one)| Some((self.places_before(one)?, position)));
        able.min().map(|(_, position)| position)
    }

    /// Returns how many places of its class the owner of a fetch has; `None` if the fetch must wait.
    fn places_before(&self, fetch: &Fetch) -> Option<usize> {
        let rivals = self.running.iter().filter(|one| one.class() == fetch.class());
        // The second space that needs an image finds it on the engine.
        let is_coming = self.running.iter().any(|one| one.tag == fetch.tag);
        places::claim(fetch.owner, rivals.map(|one| one.owner), PLACES).filter(|_| !is_coming)
    }

    fn reserve(&mut self, space: Id<Space>, bytes: u64, room: u64) -> bool {
        let fits = self.reserved.values().fold(bytes, |sum, one| sum.saturating_add(*one)) <= room;
        if fits {
            self.reserved.insert(space, bytes);
        }
        fits
    }
}

/// The fetches of one keeper.
pub(super) struct Queue {
    state: watch::Sender<State>,
    questions: Semaphore,
}

impl Queue {
    pub(super) fn new() -> Self {
        Self { state: watch::channel(State::default()).0, questions: Semaphore::new(MAX_QUESTIONS) }
    }

    /// Runs a short question to the engine. Every ten minutes, all spaces have some at once.
    pub(super) async fn ask<T>(&self, question: impl Future<Output = T>) -> T {
        let _permit = self.questions.acquire().await;
        question.await
    }

    /// Waits until a fetch may begin.
    pub(super) async fn admit(&self, fetch: Fetch) -> Turn<'_> {
        let (space, mut changes) = (fetch.space, self.state.subscribe());
        let turn = Turn { queue: self, space };
        self.state.send_modify(|state| state.add(fetch));
        changes.wait_for(|state| state.running.iter().any(|one| one.space == space)).await.ok();
        turn
    }
}

/// The place of a fetch, until it is dropped.
pub(super) struct Turn<'a> {
    queue: &'a Queue,
    space: Id<Space>,
}

impl Turn<'_> {
    /// Reserves bytes on the engine's disk. Returns `false` if they and those of other fetches exceed the `room`.
    pub(super) fn reserve(&self, bytes: u64, room: u64) -> bool {
        self.queue.state.send_if_modified(|state| state.reserve(self.space, bytes, room))
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.queue.state.send_modify(|state| state.remove(self.space));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use uuid::Uuid;

    use super::*;

    const LARGE: u64 = 20 << 30;

    fn id(space: u128) -> Id<Space> {
        Id::from_uuid(Uuid::from_u128(space))
    }

    fn fetch(space: u128, owner: u128, size: u64) -> Fetch {
        let owner = Id::from_uuid(Uuid::from_u128(owner));
        Fetch { space: id(space), owner, tag: space.to_string(), size }
    }

    fn running(state: &State) -> Vec<u128> {
        state.running.iter().map(|one| one.space.uuid().as_u128()).collect()
    }

    #[test]
    fn small_images_and_other_users_pass_large_images() {
        let mut state = State::default();
        (1..=4).for_each(|space| state.add(fetch(space, 1, LARGE)));
        state.add(fetch(5, 1, 1 << 30));
        (6..=8).for_each(|space| state.add(fetch(space, space, LARGE)));
        assert_eq!(running(&state), [1, 2, 5, 6, 7]);
        state.remove(id(1));
        assert_eq!(running(&state), [2, 5, 6, 7, 8]);
        [2, 6, 7, 8].into_iter().for_each(|space| state.remove(id(space)));
        assert_eq!(running(&state), [5, 3, 4]);
    }

    #[test]
    fn one_space_at_a_time_fetches_an_image() {
        let mut state = State::default();
        state.add(fetch(1, 1, 1));
        state.add(Fetch { tag: "1".to_owned(), ..fetch(2, 2, 1) });
        assert_eq!(running(&state), [1]);
        state.remove(id(1));
        assert_eq!(running(&state), [2]);
    }

    #[tokio::test]
    async fn fetches_share_the_room_and_leave_nothing_behind() {
        let queue = Queue::new();
        let first = queue.admit(fetch(1, 1, 1)).await;
        let second = queue.admit(fetch(2, 1, 1)).await;
        assert!(queue.admit(fetch(3, 1, 1)).now_or_never().is_none());
        assert!(first.reserve(6, 10) && !second.reserve(6, 10));
        drop(first);
        assert!(second.reserve(6, 10));
        assert_eq!(running(&queue.state.borrow()), [2]);
    }
}
