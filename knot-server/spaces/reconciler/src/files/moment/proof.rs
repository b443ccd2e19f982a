//! Proves that the files of a capture have existed together, and reads those again that spoil the proof.
//!
//! An entry with the same stamp in two readings has not changed between them. So if a second reading of all trees finds
//! no difference, there was a moment between the two at which everything was as in the capture.
//!
//! Otherwise, the directories with differences form an [`Area`], which is read again. Two quick readings of it often
//! agree, as when a user saves a file now and then. If they do not, its programs are paused for one reading. Either way
//! the area is then from one moment, and a further reading of the trees must show that nothing *else* has changed.
//!
//! So a pause depends on the busy directories, and not on the size of the tree. Only if ever other directories change,
//! as during a build, does the last round read all trees in its pause.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use knot_core::{
    agent::files::{Entry, Kind, Problem, Purpose},
    clock::Timestamp,
    model::Tree,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Capture, Doubt, Error, Obstacle, Origin,
    area::Area,
    sheet::{ENTRY_COST, Sheet},
};

/// The number of rounds that read only areas.
const PARTIAL_ROUNDS: usize = 2;
/// A tree with fewer entries is read whole. That is hardly slower, and needs no further round.
const SMALL_TREE: usize = 2_000;
/// How often an area is read before its programs are paused, and after how many bytes no attempt follows.
/// A limit of time would pause more spaces on a busy home.
const MAX_ATTEMPTS: usize = 4;
const ATTEMPTS_BYTES: u64 = 8 << 20;
/// The delay between two attempts. An entry has no stamp for the first 100 ms after a change.
const ATTEMPT_DELAY: Duration = Duration::from_millis(120);
/// How long programs that cannot be paused get to come to rest.
const SETTLING_TIME: Duration = Duration::from_secs(3);

type Areas = BTreeMap<Tree, Area>;

pub(super) struct Proof<'a, O> {
    origin: &'a mut O,
    capture: Capture,
    /// The areas in which entries have changed.
    busy: Areas,
    /// The problem of such an entry, and whether that is a file, which is a better example than a directory.
    example: Option<(bool, String)>,
    /// The path of a file that has changed during the bulk.
    busy_file: Option<Bytes>,
    /// The trees in which that file has changed yet again. They are only read in a pause.
    restless: BTreeSet<Tree>,
}

impl<'a, O: Origin> Proof<'a, O> {
    pub(super) fn new(origin: &'a mut O, capture: Capture, busy_file: Option<Bytes>) -> Self {
        let (busy, restless) = (Areas::new(), BTreeSet::new());
        Self { origin, capture, busy, example: None, busy_file, restless }
    }

    pub(super) async fn run(mut self) -> Result<Capture, Error> {
        // The areas that are known to be from the moment.
        let (mut exact, mut round, mut has_waited) = (Areas::new(), 0, false);
        while self.has_changed_around(&exact).await? {
            round += 1;
            let is_last = round > PARTIAL_ROUNDS;
            if is_last {
                self.busy =
                    self.capture.trees().into_iter().map(|tree| (tree, Area::Whole)).collect();
            }
            let restless = self.read_running().await?;
            exact.clone_from(&self.busy);
            if restless.is_empty() {
                continue;
            }
            // Programs that do not write to a restless tree keep running, and the next reading must prove their trees.
            exact.retain(|tree, _| is_last || restless.contains(tree));
            let Err(obstacle) = self.read_paused(&mut exact).await? else { continue };
            if is_last || has_waited || obstacle == Obstacle::TooLong {
                let (_, example) = self.example.unwrap_or_default();
                return Ok(Capture { doubt: Some(Doubt { example, obstacle }), ..self.capture });
            }
            sleep(SETTLING_TIME).await;
            (exact, has_waited) = (Areas::new(), true);
            (self.busy_file, self.restless) = (None, BTreeSet::new());
        }
        Ok(self.capture)
    }

    /// Returns whether an entry outside the `exact` areas differs from the capture. The busy areas then cover it.
    async fn has_changed_around(&mut self, exact: &Areas) -> Result<bool, Error> {
        let mut has_changed = false;
        for (tree, sheet) in &self.capture.sheets {
            let exact = exact.get(tree).cloned().unwrap_or_default();
            if exact == Area::Whole {
                continue;
            }
            let (scope, known) = sheet.request(&mut Area::Whole, Purpose::Compare).await?;
            let items = self.origin.read(tree, &known, scope).await?;
            let (busy, example) = (&mut self.busy, &mut self.example);
            let (busy_file, restless) = (self.busy_file.as_ref(), &mut self.restless);
            let differs = |entry: &Entry| {
                if !exact.covers(entry) {
                    let first =
                        if sheet.entries < SMALL_TREE { Area::Whole } else { Area::default() };
                    busy.entry(tree.clone()).or_insert(first).cover(entry);
                    note_example(example, tree, entry);
                    restless.extend((busy_file == Some(&entry.path)).then(|| tree.clone()));
                    has_changed = true;
                }
            };
            sheet.compare(&Area::Whole, items, differs).await?;
        }
        Ok(has_changed)
    }

    /// Reads the busy areas until a second reading agrees. Returns the trees in which it does not.
    async fn read_running(&mut self) -> Result<Vec<Tree>, Error> {
        let (mut attempts, mut bytes) = (0, 0);
        loop {
            sleep(ATTEMPT_DELAY).await;
            let Capture { sheets, content, time, .. } = &mut self.capture;
            if self.restless.is_empty() {
                *time = Timestamp::now();
            }
            for (tree, sheet) in sheets.iter_mut() {
                if self.restless.contains(tree) {
                    continue;
                }
                let Some(area) = self.busy.get_mut(tree) else { continue };
                let (scope, known) = sheet.request(area, Purpose::Copy).await?;
                let (items, before) = (self.origin.read(tree, &known, scope).await?, content.len());
                let later = Sheet::read(items, content, u64::MAX).await?;
                bytes += content.len() - before + later.entries as u64 * ENTRY_COST;
                sheet.update(area, &later).await?;
            }
            let mut restless = Vec::new();
            for (tree, sheet) in sheets.iter() {
                if self.restless.contains(tree) {
                    continue;
                }
                let Some(area) = self.busy.get(tree) else { continue };
                let (scope, known) = sheet.request(&mut area.clone(), Purpose::Compare).await?;
                let (items, mut has_changed) =
                    (self.origin.read(tree, &known, scope).await?, false);
                sheet.compare(area, items, |entry| has_changed |= area.covers(entry)).await?;
                restless.extend(has_changed.then(|| tree.clone()));
            }
            attempts += 1;
            if restless.is_empty() || attempts == MAX_ATTEMPTS || bytes >= ATTEMPTS_BYTES {
                restless.extend(self.restless.iter().cloned());
                return Ok(restless);
            }
        }
    }

    /// Reads areas while their programs are paused. All other work is done before or afterwards.
    async fn read_paused(&mut self, areas: &mut Areas) -> Result<Result<(), Obstacle>, Error> {
        let Capture { sheets, content, time, .. } = &mut self.capture;
        let (mut requests, mut readings) = (Vec::new(), Vec::new());
        for (tree, sheet) in sheets.iter() {
            let Some(area) = areas.get_mut(tree) else { continue };
            requests.push((tree.clone(), sheet.request(area, Purpose::Capture).await?));
        }
        let (pause, deadline) =
            match self.origin.pause(&Vec::from_iter(areas.keys().cloned())).await? {
                Ok(pause) => pause,
                Err(obstacle) => return Ok(Err(obstacle)),
            };
        let (began, origin) = (Timestamp::now(), &*self.origin);
        let reading = timeout_at(deadline, async {
            for (tree, (scope, known)) in requests {
                let items = origin.read(&tree, &known, scope).await?;
                readings.push((tree, Sheet::read(items, content, u64::MAX).await?));
            }
            Ok::<_, Error>(())
        });
        let read = reading.await.ok().filter(|_| Instant::now() <= deadline);
        drop(pause);
        let Some(()) = read.transpose()? else { return Ok(Err(Obstacle::TooLong)) };
        *time = began;
        for (tree, later) in readings {
            if let Some((sheet, area)) = sheets.get_mut(&tree).zip(areas.get(&tree)) {
                sheet.update(area, &later).await?;
            }
        }
        Ok(Ok(()))
    }
}

fn note_example(example: &mut Option<(bool, String)>, tree: &Tree, entry: &Entry) {
    let is_file = entry.kind != Kind::Directory;
    if example.as_ref().is_none_or(|(has_file, _)| is_file && !has_file) {
        let problem = Problem { path: entry.path.clone(), cause: Problem::CHANGED.to_owned() };
        *example = Some((is_file, format!("{tree}{problem}")));
    }
}
