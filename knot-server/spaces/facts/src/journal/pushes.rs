//! Tracks the pushes through this server whose diffs are not kept yet.
//!
//! A job often stops its space right after a push, and a stopped space computes no diff. So the git gate holds the
//! response to a push until the diffs are in the journal. That takes one `git diff` in the space, and no request to the
//! git host.
//!
//! A stop cannot wait instead. Only the home acts on it, and would have to ask each server for such pushes. A crash of
//! the space or the loss of its home would still leave no diff, and a hostile space could delay its own stop.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_core::{id::Id, model::Space};
use tokio::{sync::watch, time::timeout};

use crate::secrets::git::Accepted;

/// How long the response to a push waits for the diffs. Their computation continues after that.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of branches of one repository that wait for their diffs.
const MAX_BRANCHES: usize = 256;

/// The spaces with pushes whose diffs are not kept yet.
pub struct Pushes(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// Whether a task keeps diffs. Until then, no push waits.
    is_served: bool,
    /// The pushes of each space, by repository.
    waiting: BTreeMap<Id<Space>, BTreeMap<String, Accepted>>,
    busy: BTreeSet<Id<Space>>,
}

impl State {
    fn next(&self) -> Option<Id<Space>> {
        self.waiting.keys().copied().find(|space| !self.busy.contains(space))
    }

    fn is_settled(&self, space: Id<Space>) -> bool {
        !(self.is_served && (self.waiting.contains_key(&space) || self.busy.contains(&space)))
    }
}

impl Pushes {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(State::default()))
    }

    pub(super) fn add(&self, space: Id<Space>, repository: String, accepted: Accepted) {
        self.0.send_modify(|state| {
            let all = state.waiting.entry(space).or_default().entry(repository).or_default();
            all.before = accepted.before.or(all.before.take());
            all.commits.extend(accepted.commits);
            while all.commits.len() > MAX_BRANCHES {
                all.commits.pop_last();
            }
        });
    }

    /// Waits for a space that has pushed since it was last returned, and returns it with these pushes by repository. It
    /// is not returned again before [`Self::finish`]. Only one task may call this. Cancelling it loses no push.
    pub async fn take(&self) -> (Id<Space>, BTreeMap<String, Accepted>) {
        self.0.send_if_modified(|state| !std::mem::replace(&mut state.is_served, true));
        let mut changes = self.0.subscribe();
        loop {
            let next = changes.borrow_and_update().next();
            if let Some(space) = next {
                let mut pushes = BTreeMap::new();
                self.0.send_modify(|state| {
                    pushes = state.waiting.remove(&space).unwrap_or_default();
                    state.busy.insert(space);
                });
                return (space, pushes);
            }
            changes.changed().await.ok();
        }
    }

    /// Notes that the journal has the diffs of a space from [`Self::take`], or that the space has sent none.
    pub fn finish(&self, space: Id<Space>) {
        self.0.send_if_modified(|state| state.busy.remove(&space));
    }

    /// Waits until the diffs of a space's pushes are kept, for at most [`MAX_WAIT`].
    pub(super) async fn settled(&self, space: Id<Space>) {
        let mut changes = self.0.subscribe();
        let settled = async { changes.wait_for(|state| state.is_settled(space)).await.is_ok() };
        timeout(MAX_WAIT, settled).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_push_waits_for_a_computation_that_began_after_it_but_not_for_ever() {
        let (pushes, space) = (Pushes::new(), Id::<Space>::default());
        let is_settled = || pushes.settled(space).now_or_never().is_some();
        let accepted = |commits: &[(&str, &str)]| Accepted {
            commits: commits.iter().map(|(name, id)| (name.to_string(), id.to_string())).collect(),
            before: None,
        };
        let push = |name, id| pushes.add(space, "app".to_owned(), accepted(&[(name, id)]));
        push("a", "1");
        assert!(is_settled());
        assert_eq!(pushes.take().await.0, space);
        push("b", "2");
        push("c", "3");
        push("b", "4");
        assert!(pushes.take().now_or_never().is_none());
        pushes.finish(space);
        assert!(!is_settled());
        assert_eq!(pushes.take().await.1["app"], accepted(&[("b", "4"), ("c", "3")]));
        pushes.settled(space).await;
        assert!(!is_settled());
        pushes.finish(space);
        assert!(is_settled());
    }
}
