//! Searches for schedules that fail: runs many of them on all cores, and shrinks each failure.

mod shrink;
mod successes;

use std::{
    cell::Cell,
    collections::BTreeMap,
    env, fmt,
    fs::{self, OpenOptions},
    io::Write as _,
    num::NonZero,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use proptest::{
    strategy::Strategy,
    test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner},
};

use super::{
    Operation, Schedule, SearchStats, Tally,
    schedule::{self, Passed},
    short,
    workload::Workload,
};

/// How often to report progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of proptest's attempts to simplify a failing schedule and its operations.
const MAX_SHRINK_ITERATIONS: u32 = 300;

/// A failing schedule, reduced as far as possible. It prints as a story, also with `{:?}`.
#[derive(Clone, thiserror::Error)]
pub struct Counterexample {
    /// The value of `KNOT_SIM_SEED` that replays the schedule.
    pub seed: u64,
    /// The reason for the failure.
    pub reason: String,
    /// The schedule in readable form. It is empty if the failure belongs to no single schedule.
    pub schedule: String,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, reason, schedule } = self;
        if schedule.is_empty() {
            return f.write_str(reason);
        }
        write!(
            f,
            "this schedule fails:\n{schedule}\n{reason}\nTo replay this, set KNOT_SIM_SEED={seed}"
        )
    }
}

impl fmt::Debug for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A search over schedules, and the number of threads to use.
///
/// A schedule follows from its seed only while the operations and their strategy stay the same. To
/// keep a failure permanently, write a test that contains its steps.
///
/// A search also fails if an operation never succeeds. To rule out chance, it first runs further long schedules
/// without your invariants, until the operation has succeeded or has had 200 attempts.
#[derive(Clone, Debug)]
pub struct Search {
    known: Vec<u64>,
    seeds: Range<u64>,
    threads: usize,
    long_every: u64,
    /// The file that failing seeds are appended to.
    kept: Option<PathBuf>,
}

impl Search {
    /// Searches the seeds from 0 to `cases`, on all cores.
    pub fn new(cases: u64) -> Self {
        let threads = thread::available_parallelism().map_or(1, NonZero::get);
        Self { known: Vec::new(), seeds: 0..cases, threads, long_every: 1, kept: None }
    }

    /// Runs the seeds in this file before all others. It has one seed per line, and `#` begins a
    /// comment.
    #[must_use]
    pub fn known(mut self, file: &str) -> Self {
        let lines = file.lines().filter_map(|line| line.split('#').next());
        self.known.extend(lines.filter_map(|line| line.trim().parse::<u64>().ok()));
        self
    }

    /// Appends each failing seed to a file, and runs the seeds in it first, like [`Search::known`].
    /// The first failure creates the file.
    #[must_use]
    pub fn keep(self, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let search = self.known(&fs::read_to_string(&path).unwrap_or_default());
        Self { kept: Some(path), ..search }
    }

    /// Sets the range of seeds to run.
    #[must_use]
    pub fn seeds(mut self, seeds: Range<u64>) -> Self {
        self.seeds = seeds;
        self
    }

    /// Sets the number of threads.
    #[must_use]
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = threads.max(1);
        self
    }

    /// Runs a long schedule only for the multiples of `seeds`, and a short one for all other seeds.
    ///
    /// A long schedule has up to 60 steps on 2 to 5 servers. A short one has 4 to 9 operations on
    /// three servers, with one or two faults. By default, all schedules are long.
    #[must_use]
    pub fn long_every(mut self, seeds: u64) -> Self {
        self.long_every = seeds;
        self
    }

    /// Applies environment variables, if they are set. `KNOT_SIM_CASES` is the number of schedules
    /// to run. `KNOT_SIM_SEED` is the only seed to run.
    #[must_use]
    pub fn from_environment(mut self) -> Self {
        let variable = |name| env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
        if let Some(seed) = variable("KNOT_SIM_SEED") {
            self.known.clear();
            self.seeds = seed..seed.saturating_add(1);
        } else if let Some(cases) = variable("KNOT_SIM_CASES") {
            self.seeds.end = self.seeds.start.saturating_add(cases);
        }
        self
    }

    /// Runs the schedules, and calls `report` with the progress every few seconds. Prints the refusals of each operation
    /// to stderr.
    ///
    /// # Errors
    /// Returns the first schedule that failed, after shrinking it, or the operations that never succeed.
    pub fn run<O: Operation>(
        &self,
        report: impl Fn(&SearchStats) + Sync,
    ) -> Result<SearchStats, Box<Counterexample>> {
        let tally = self.first_failure(Workload::<O>::declared(), report)?;
        tally.print_refusals();
        Ok(tally.stats)
    }

    /// Runs the schedules, and returns how often each operation has succeeded, and why it was refused.
    ///
    /// # Errors
    /// The same as for [`Search::run`].
    pub fn tally<O: Operation>(&self) -> Result<Tally, Box<Counterexample>> {
        self.first_failure(Workload::<O>::declared(), |_| ())
    }

    /// Like [`Search::run`], but continues until `limit` schedules have failed, and returns them all.
    pub fn failures<O: Operation>(
        &self,
        limit: usize,
        report: impl Fn(&SearchStats) + Sync,
    ) -> (SearchStats, Vec<Counterexample>) {
        let (tally, failed) = self.explore(Workload::<O>::declared(), limit.max(1), report);
        tally.print_refusals();
        (tally.stats, failed)
    }

    pub(super) fn first_failure<O: Clone + fmt::Debug + 'static>(
        &self,
        workload: Workload<O>,
        report: impl Fn(&SearchStats) + Sync,
    ) -> Result<Tally, Box<Counterexample>> {
        let (tally, mut failed) = self.explore(workload, 1, report);
        failed.pop().map_or(Ok(tally), |failed| Err(Box::new(failed)))
    }

    fn explore<O: Clone + fmt::Debug + 'static>(
        &self,
        workload: Workload<O>,
        limit: usize,
        report: impl Fn(&SearchStats) + Sync,
    ) -> (Tally, Vec<Counterexample>) {
        let began = Instant::now();
        let (next, end) = (AtomicU64::new(0), AtomicU64::new(self.len()));
        let state = Mutex::new((Tally::default(), began, BTreeMap::new()));
        let work = || {
            let play = self.player(&workload);
            loop {
                let index = next.fetch_add(1, Ordering::Relaxed);
                if index >= end.load(Ordering::Relaxed) {
                    return;
                }
                let outcome = play(self.seed(index));
                let mut state = state.lock();
                let (tally, last_report, failed) = &mut *state;
                match outcome {
                    Ok(passed) => {
                        tally.add(passed.answers);
                        let stats = &mut tally.stats;
                        stats.schedules += 1;
                        stats.slowest = stats.slowest.max(passed.report.settled);
                        stats.took = began.elapsed();
                        if last_report.elapsed() >= PROGRESS_INTERVAL {
                            *last_report = Instant::now();
                            report(stats);
                        }
                    }
                    // Schedules with lower indices are still running on other threads and may fail
                    // as well.
                    Err(counterexample) => {
                        if !failed
                            .values()
                            .any(|one: &Counterexample| one.seed == counterexample.seed)
                        {
                            failed.insert(index, counterexample);
                        }
                        if let Some(last) = failed.keys().nth(limit - 1) {
                            end.store(*last, Ordering::Relaxed);
                        }
                    }
                }
            }
        };
        thread::scope(|scope| {
            for _ in 0..self.threads {
                scope.spawn(work);
            }
        });
        let (mut tally, _, failed) = state.into_inner();
        let mut failed = Vec::from_iter(failed.into_values().take(limit).map(|one| self.kept(one)));
        if failed.is_empty() {
            failed.extend(self.check_successes(workload, &mut tally).err());
        }
        tally.stats.took = began.elapsed();
        (tally, failed)
    }

    /// Returns a function that runs the schedule of a seed. Strategies cannot be shared between threads.
    fn player<O: Clone + fmt::Debug + 'static>(
        &self,
        workload: &Workload<O>,
    ) -> impl Fn(u64) -> Result<Passed, Counterexample> {
        let operation = (workload.strategy)();
        let (long, short) = (schedule::long(operation.clone()), short::schedule(operation));
        move |seed: u64| match seed.is_multiple_of(self.long_every) {
            true => check_one(seed, &long, workload),
            false => check_one(seed, &short, workload),
        }
    }

    /// Appends the seed of a failure to the file, unless it has the seed already.
    fn kept(&self, mut failed: Counterexample) -> Counterexample {
        let Some(path) = &self.kept else { return failed };
        let before = fs::read_to_string(path).unwrap_or_default();
        if Self::new(0).known(&before).known.contains(&failed.seed) {
            return failed;
        }
        let summary: String = failed.reason.chars().take_while(|c| *c != '\n').take(100).collect();
        let start = if before.is_empty() || before.ends_with('\n') { "" } else { "\n" };
        let file = OpenOptions::new().append(true).create(true).open(path);
        let written =
            file.and_then(|mut file| writeln!(file, "{start}{} # {summary}", failed.seed));
        if let Err(error) = written {
            failed.reason += &format!("\ncannot keep the seed in {}: {error}", path.display());
        }
        failed
    }

    fn len(&self) -> u64 {
        let known = u64::try_from(self.known.len()).unwrap_or(u64::MAX);
        self.seeds.end.saturating_sub(self.seeds.start).saturating_add(known)
    }

    fn seed(&self, index: u64) -> u64 {
        let known = usize::try_from(index).ok().and_then(|index| self.known.get(index));
        let count = u64::try_from(self.known.len()).unwrap_or(u64::MAX);
        known.copied().unwrap_or(self.seeds.start.wrapping_add(index.wrapping_sub(count)))
    }
}

/// Runs the seeds from 0 to `cases`, or those that the environment selects; see
/// [`Search::from_environment`].
///
/// # Errors
/// The same as for [`Search::run`].
pub fn check<O: Operation>(cases: u64) -> Result<SearchStats, Box<Counterexample>> {
    Search::new(cases).from_environment().run::<O>(|_| ())
}

/// Runs the schedule of one seed, and shrinks it if it fails.
fn check_one<O: Clone + fmt::Debug>(
    seed: u64,
    strategy: &impl Strategy<Value = Schedule<O>>,
    workload: &Workload<O>,
) -> Result<Passed, Counterexample> {
    let mut bytes = [0; 32];
    bytes.iter_mut().zip(seed.to_le_bytes()).for_each(|(to, from)| *to = from);
    let config = Config {
        cases: 1,
        failure_persistence: None,
        max_shrink_iters: MAX_SHRINK_ITERATIONS,
        ..Config::default()
    };
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let passed = Cell::new(None);
    let played = TestRunner::new_with_rng(config, rng).run(strategy, |schedule| {
        passed.set(Some(play(&schedule, workload).map_err(TestCaseError::fail)?));
        Ok(())
    });
    let (schedule, reason) = match (played, passed.into_inner()) {
        (Ok(()), Some(passed)) => return Ok(passed),
        (Ok(()), None) => (String::new(), format!("proptest has run no schedule for seed {seed}")),
        (Err(TestError::Fail(reason, schedule)), _) => {
            let failure = |schedule: &Schedule<O>| play(schedule, workload).err();
            let (schedule, reason) = shrink::shrink((schedule, reason.to_string()), failure);
            (schedule.to_string(), reason)
        }
        (Err(TestError::Abort(reason)), _) => (String::new(), format!("seed {seed}: {reason}")),
    };
    Err(Counterexample { seed, reason, schedule })
}

/// Runs a schedule. A panic, such as that of an assertion in an invariant, is a failure.
fn play<O>(schedule: &Schedule<O>, workload: &Workload<O>) -> Result<Passed, String> {
    match catch_unwind(AssertUnwindSafe(|| schedule::play(schedule, workload))) {
        Ok(played) => played.map_err(|failure| failure.to_string()),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            Err(format!("a panic: {}", text.unwrap_or("no message")))
        }
    }
}
