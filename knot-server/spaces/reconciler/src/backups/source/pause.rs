//! Ends the pause of services if a slow keeper holds up the reading of their tree.
//!
//! The files are then no longer from one moment. So one of them counts as changed, and the backup reads the tree again
//! during a new pause. That reading has only the differences to send.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use bytes::Bytes;
use knot_core::agent::files::{Entry, Item, Kind, Problem};
use knot_facts::failure::Failure;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    context::task::{Task, spawn},
    files::Reader,
};

/// How long paused services wait for the repository in one reading, in total.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// The precision of that limit.
const STEP: Duration = Duration::from_millis(100);

/// The reading of a tree whose services are paused.
pub(super) struct Paused {
    reader: Reader,
    /// Whether the stream waits for the repository, and not for the files.
    is_held_up: Arc<AtomicBool>,
    resumed: CancellationToken,
    doubt: Doubt,
    _limit: Task,
}

impl Paused {
    /// Takes over a pause, which ends with this value at the latest.
    pub(super) fn new(reader: Reader, pause: DropGuard) -> Self {
        let (is_held_up, resumed) = (Arc::new(AtomicBool::new(true)), CancellationToken::new());
        let task = spawn(limit(pause, Arc::clone(&is_held_up), resumed.clone()));
        Self { reader, is_held_up, resumed, doubt: Doubt::None, _limit: task }
    }

    /// Returns the next item, like [`Reader::next`].
    pub(super) async fn next(&mut self) -> Result<Option<Item>, Failure> {
        if let Some(problem) = self.doubt.take_problem() {
            return Ok(Some(Item::Problem(problem)));
        }
        self.is_held_up.store(false, SeqCst);
        let item = self.reader.next().await?;
        self.is_held_up.store(true, SeqCst);
        if let Some(item) = item.as_ref().filter(|_| self.resumed.is_cancelled()) {
            self.doubt.note(item);
        }
        Ok(item)
    }
}

async fn limit(_pause: DropGuard, is_held_up: Arc<AtomicBool>, resumed: CancellationToken) {
    let mut waited = Duration::ZERO;
    while waited < MAX_WAIT {
        sleep(STEP).await;
        waited += STEP * u32::from(is_held_up.load(SeqCst));
    }
    resumed.cancel();
}

/// The first file that has begun after the pause.
enum Doubt {
    None,
    /// Its path, and the number of its bytes that are still to come.
    File(Bytes, u64),
    Reported,
}

impl Doubt {
    fn note(&mut self, item: &Item) {
        match (&mut *self, item) {
            (Self::None, Item::Entry(Entry { path, kind: Kind::File { size }, .. })) => {
                *self = Self::File(path.clone(), *size);
            }
            (Self::None, Item::Unchanged(entry)) => *self = Self::File(entry.path.clone(), 0),
            (Self::File(_, rest), Item::Data(data)) => {
                *rest = rest.saturating_sub(data.len() as u64)
            }
            (Self::File(_, rest), Item::Hole(length)) => *rest = rest.saturating_sub(*length),
            _ => {}
        }
    }

    fn take_problem(&mut self) -> Option<Problem> {
        let Self::File(path, 0) = &*self else { return None };
        let problem = Problem { path: path.clone(), cause: Problem::CHANGED.to_owned() };
        *self = Self::Reported;
        Some(problem)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_file_after_a_pause_counts_as_changed() {
        let file = Entry { path: "wal".into(), kind: Kind::File { size: 3 }, ..Entry::default() };
        let (data, mut doubt) = (Item::Data("a".into()), Doubt::None);
        let items =
            [data.clone(), Item::Entry(file.clone()), data, Item::Hole(2), Item::Unchanged(file)];
        let paths = items.map(|item| {
            doubt.note(&item);
            doubt.take_problem().map(|problem| problem.path)
        });
        assert_eq!(paths, [None, None, None, Some(Bytes::from("wal")), None]);
    }
}
