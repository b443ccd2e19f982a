//! Combines the updates of many small commits into one message.
//!
//! A peer wakes up and commits for each message, which takes far longer than applying one change.
//! So in a long series of quick commits, their updates wait for a few milliseconds. Any
//! other message sends them at once, so the order stays the same, and nobody who asks has to wait.

use std::time::Duration;

use crate::{
    id::ServerId,
    sync::{Message, Updates},
};

/// The longest time for which updates wait.
const WINDOW: Duration = Duration::from_millis(32);
/// They are sent earlier if no further one follows for this long.
const PAUSE: Duration = Duration::from_millis(8);
/// Updates begin to wait after this many messages with updates, if they came within [`SERIES_TIME`].
const SERIES_LEN: usize = 128;
const SERIES_TIME: Duration = Duration::from_secs(1);
/// Maximum size of the changes that wait, in bytes.
const MAX_WAITING_BYTES: usize = 64 << 10;

type Sends = Vec<(Vec<ServerId>, Message)>;

#[derive(Default)]
pub(super) struct Pacer {
    /// The start of the current series or window, and its number of messages with updates.
    began: Duration,
    messages: usize,
    /// The time of the last such message.
    last: Duration,
    is_busy: bool,
    waiting: Option<(Vec<ServerId>, Updates)>,
    waiting_bytes: usize,
}

impl Pacer {
    /// Returns what to send now, given the messages of a step.
    pub(super) fn pace(&mut self, now: Duration, sends: Sends) -> Sends {
        let mut due = Sends::new();
        let is_over = match self.is_busy {
            true => now >= self.end_of_window(),
            false => self.messages >= SERIES_LEN || now >= self.began + SERIES_TIME,
        };
        if is_over {
            // A window with one message saves nothing, and its writer may be waiting for the peers.
            let is_rapid =
                if self.is_busy { self.messages != 1 } else { self.messages >= SERIES_LEN };
            self.is_busy = is_rapid && now < self.began + SERIES_TIME;
            self.messages = 0;
            self.flush(&mut due);
        }
        for (peers, message) in sends {
            if matches!(message, Message::Updates(_)) {
                if self.messages == 0 {
                    self.began = now;
                }
                (self.messages, self.last) = (self.messages + 1, now);
            }
            match message {
                Message::Updates(updates) if self.may_wait(&peers, &updates) => {
                    self.waiting_bytes += size(&updates);
                    let (_, waiting) = self.waiting.get_or_insert((peers, Updates::default()));
                    waiting.changes.extend(updates.changes);
                }
                message => {
                    self.flush(&mut due);
                    due.push((peers, message));
                }
            }
        }
        due
    }

    /// Returns when [`Pacer::pace`] must be called at the latest.
    pub(super) fn wake(&self) -> Option<Duration> {
        self.waiting.as_ref().map(|_| self.end_of_window())
    }

    /// Adds everything that waits to `due`.
    pub(super) fn flush(&mut self, due: &mut Sends) {
        self.waiting_bytes = 0;
        due.extend(self.waiting.take().map(|(peers, updates)| (peers, Message::Updates(updates))));
    }

    fn end_of_window(&self) -> Duration {
        (self.began + WINDOW).min(self.last + PAUSE)
    }

    fn may_wait(&self, peers: &[ServerId], updates: &Updates) -> bool {
        self.is_busy
            && updates.hops.is_none()
            && updates.tombstones.is_empty()
            && updates.records.is_empty()
            && self.waiting.as_ref().is_none_or(|(receivers, _)| receivers == peers)
            && self.waiting_bytes + size(updates) <= MAX_WAITING_BYTES
    }
}

fn size(updates: &Updates) -> usize {
    updates.changes.iter().flat_map(|doc| &doc.changes).map(bytes::Bytes::len).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use uuid::Uuid;

    use super::*;
    use crate::{id::Id, model::Space, sync::DocChanges};

    fn update(n: usize) -> Message {
        let (doc, change) = (Id::<Space>::default().into(), n.to_string().into());
        let changes = vec![DocChanges { doc, changes: vec![change] }];
        Message::Updates(Updates { changes, ..Updates::default() })
    }

    fn to_peer(message: Message) -> Sends {
        vec![(vec![ServerId(Uuid::nil())], message)]
    }

    /// Returns the changes in these messages, with `None` for each other message.
    fn contents(sends: Sends) -> Vec<Option<DocChanges>> {
        let content = |(_, message)| match message {
            Message::Updates(updates) => updates.changes.into_iter().map(Some).collect(),
            _ => vec![None],
        };
        sends.into_iter().flat_map(content).collect()
    }

    #[test]
    fn only_a_rapid_series_of_commits_is_combined() {
        let messages = |micros: u32| {
            let (mut pacer, pause) = (Pacer::default(), Duration::from_micros(micros.into()));
            (0..1_000).map(|n| pacer.pace(pause * n, to_peer(update(0))).len()).sum::<usize>()
        };
        assert_eq!(messages(9_000), 1_000);
        assert!(messages(5_000) < 260);
        assert!(messages(1_000) < 160);
    }

    #[test]
    fn a_series_outlasts_a_slow_commit_but_not_a_long_pause() {
        for (pause, is_sent_at_once) in [(50, false), (1_000, true)] {
            let mut pacer = Pacer::default();
            for n in 0..200 {
                pacer.pace(Duration::from_millis(n), to_peer(update(0)));
            }
            assert_eq!(pacer.pace(pacer.wake().unwrap(), Sends::new()).len(), 1);
            let sent = pacer.pace(Duration::from_millis(200 + pause), to_peer(update(0)));
            assert_eq!(!sent.is_empty(), is_sent_at_once);
        }
    }

    #[test]
    fn a_writer_who_waits_for_the_peers_is_rarely_delayed() {
        let (mut pacer, mut now, mut delayed) = (Pacer::default(), Duration::ZERO, 0);
        for n in 0..1_000 {
            now += Duration::from_micros(300);
            pacer.pace(now, to_peer(update(n)));
            if let Some(wake) = pacer.wake() {
                (now, delayed) = (wake, delayed + 1);
                assert_eq!(pacer.pace(now, Sends::new()).len(), 1);
            }
        }
        assert!(delayed < 10, "{delayed}");
    }

    proptest! {
        #[test]
        fn everything_is_sent_in_order_and_in_time(
            steps in prop::collection::vec((0..1_500_u64, prop::bool::weighted(0.1)), 0..400),
        ) {
            let (mut pacer, mut now) = (Pacer::default(), Duration::ZERO);
            let (mut given, mut sent) = (Vec::new(), Vec::new());
            for (n, (pause, is_other)) in steps.into_iter().enumerate() {
                now += Duration::from_micros(pause);
                let message = if is_other { Message::Prune } else { update(n) };
                given.extend(contents(to_peer(message.clone())));
                sent.extend(contents(pacer.pace(now, to_peer(message))));
                prop_assert_eq!(pacer.wake().is_none(), sent.len() == given.len());
                prop_assert!(pacer.wake().is_none_or(|wake| !is_other && wake <= now + PAUSE));
            }
            sent.extend(contents(pacer.pace(pacer.wake().unwrap_or(now), Sends::new())));
            prop_assert_eq!(sent, given);
        }
    }
}
