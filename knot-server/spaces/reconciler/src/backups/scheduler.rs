//! Starts the jobs that are due, a few at a time.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use knot_backups::volumes::catalogue;
use knot_core::{
    clock::Timestamp,
    id::{DocId, Id},
    model::{BackupReason, BackupSettings, Space, SpaceBackups, Template, User},
    replica::Changed,
    schema::Entity as _,
};
use tokio::{
    task::{self, JoinSet},
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{
    coverage::Coverage,
    due::{Facts, Job},
    job::{self, Outcome},
    listing::Listings,
    pace::Pace,
};
use crate::{context::Context, drivers::Platform, failure::Failure};

/// Maximum number of jobs at the same time.
const MAX_JOBS: usize = 4;
/// Maximum number of those for the spaces of one user, who can make them slow.
const MAX_JOBS_PER_USER: usize = 2;
/// The job that looks for changed files. Such jobs get half of each limit, so others always have room.
const CHECK: Job = Job::BackUp(BackupReason::Changed);
/// How often waiting jobs are compared with the clock.
const TICK: Duration = Duration::from_secs(1);
/// How often all spaces are checked, in addition to each change.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// The pause of a space whose job could not record its result.
const PAUSE: Duration = Duration::from_secs(5);
/// How long the files of a deleted space wait for their last backup.
const MAX_REMOVAL_DELAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Backs up this server's spaces, until the server stops.
pub(crate) async fn schedule(context: Arc<Context>) {
    let kinds = [Space::KIND, SpaceBackups::KIND, Template::KIND, BackupSettings::KIND];
    let mut changes = context.replica.watch(&kinds).ignoring(&Space::REMARKS).relaxed();
    let mut sweeps = interval(SWEEP_INTERVAL);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut queue = Queue::default();
    loop {
        tokio::select! {
            () = context.stop.cancelled() => return queue.jobs.shutdown().await,
            _ = sweeps.tick() => queue.all_changed = true,
            changed = changes.next() => queue.note(changed),
            Some(ended) = queue.jobs.join_next_with_id() => {
                queue.end(ended.unwrap_or_else(|error| (error.id(), None)));
            }
            () = sleep(TICK), if !queue.waiting.is_empty() => {}
        }
        while let Some(changed) = changes.try_next() {
            queue.note(changed);
        }
        queue.advance(&context);
    }
}

/// Returns a message for users if the files of a deleted space must remain for a backup.
pub(crate) fn delays_removal(context: &Context, space: Id<Space>) -> Option<String> {
    let facts = Facts::read(&Coverage::read(&context.replica), space, context.me)?;
    let is_over = context.replica.has_passed(facts.status.since, MAX_REMOVAL_DELAY);
    facts.automatic(context.replica.now()).filter(|_| !is_over)?;
    Some(match facts.record.failure {
        Some(failure) => {
            format!("the files wait up to a day for their last backup: {}", failure.cause)
        }
        None => "backing up the files".to_owned(),
    })
}

/// The next job of a space.
struct Waiting {
    time: Timestamp,
    job: Job,
    owner: Id<User>,
    /// The engine that must respond.
    platform: Option<Platform>,
}

struct Running {
    space: Id<Space>,
    job: Job,
    owner: Id<User>,
    time: Timestamp,
    began: Instant,
}

/// A space that is checked for changed files. After a restart of the server, its first check
/// writes a backup.
#[derive(Default)]
struct Watched {
    pace: Pace,
    listings: Option<Listings>,
}

#[derive(Default)]
struct Queue {
    /// The spaces whose next job may have changed.
    changed: BTreeSet<Id<Space>>,
    all_changed: bool,
    waiting: BTreeMap<Id<Space>, Waiting>,
    watched: BTreeMap<Id<Space>, Watched>,
    paused: BTreeMap<Id<Space>, Instant>,
    running: HashMap<task::Id, Running>,
    /// A job returns `None` if it could not record its result.
    jobs: JoinSet<Option<Outcome>>,
}

impl Queue {
    fn note(&mut self, changed: Changed) {
        let (Changed::Document(DocId { kind, uuid }) | Changed::Record(DocId { kind, uuid })) =
            changed;
        match kind {
            Space::KIND | SpaceBackups::KIND => drop(self.changed.insert(Id::from_uuid(uuid))),
            _ => self.all_changed |= matches!(changed, Changed::Document(_)),
        }
    }

    fn end(&mut self, (task, outcome): (task::Id, Option<Outcome>)) {
        let Some(Running { space, time, began, .. }) = self.running.remove(&task) else { return };
        self.changed.insert(space);
        if outcome.is_none() {
            self.paused.insert(space, Instant::now() + PAUSE);
        }
        if let Some(watched) = self.watched.get_mut(&space) {
            let Outcome { listings, added } = outcome.unwrap_or_default();
            watched.pace.note(time, began.elapsed(), added);
            watched.listings = listings;
        }
    }

    /// Updates the times of changed spaces, and starts the jobs that have been due the longest.
    fn advance(&mut self, context: &Arc<Context>) {
        let (coverage, now) = (Coverage::read(&context.replica), context.replica.now());
        if std::mem::take(&mut self.all_changed) && coverage.is_on {
            self.changed.extend(catalogue::spaces(&context.replica));
        }
        for space in std::mem::take(&mut self.changed) {
            let facts = Facts::read(&coverage, space, context.me);
            if facts.as_ref().is_some_and(Facts::is_watched) {
                self.watched.entry(space).or_default();
            } else {
                self.watched.remove(&space);
            }
            match facts.and_then(|facts| self.next(&facts, now)) {
                Some(next) => self.waiting.insert(space, next),
                None => self.waiting.remove(&space),
            };
        }
        self.paused.retain(|_, until| *until > Instant::now());
        while let Some(space) = self.first_due(context, now) {
            self.waiting.remove(&space);
            if let Some(facts) = Facts::read(&coverage, space, context.me) {
                self.start(Arc::clone(context), facts, now);
            }
        }
    }

    /// Returns the next job of a space. Any job that is due replaces a check.
    fn next(&self, facts: &Facts, now: Timestamp) -> Option<Waiting> {
        let planned = facts.next(now)?;
        let watched = self.watched.get(&facts.id).filter(|_| facts.is_watched() && planned.0 > now);
        let check = watched.map(|one| one.pace.next(facts.status.since, self.watched.len(), now));
        let (time, job) = check.map_or(planned, |time| planned.min((time, CHECK)));
        Some(Waiting {
            time,
            job,
            owner: facts.space.owner(),
            platform: facts.status.driver.parse().ok(),
        })
    }

    fn has_room(&self, next: &Waiting) -> bool {
        let count = |counts: &dyn Fn(&Running) -> bool| {
            self.running.values().filter(|one| counts(one)).count()
        };
        let has_room_to_check = count(&|one| one.job == CHECK) < MAX_JOBS / 2
            && count(&|one| one.job == CHECK && one.owner == next.owner) < MAX_JOBS_PER_USER / 2;
        count(&|one| one.owner == next.owner) < MAX_JOBS_PER_USER
            && (next.job != CHECK || has_room_to_check)
    }

    fn first_due(&self, context: &Context, now: Timestamp) -> Option<Id<Space>> {
        if self.running.len() >= MAX_JOBS {
            return None;
        }
        let ready = self.waiting.iter().filter(|(space, next)| {
            next.time <= now
                && !self.paused.contains_key(space)
                && self.running.values().all(|other| other.space != **space)
                && self.has_room(next)
                && context.freshness.of(**space).may_act()
                && context.engines.instances_of(space.uuid(), next.platform).is_some_and(
                    |instances| {
                        // A deleted space must have stopped before a helper can read its files.
                        instances.is_empty() || context.replica.tombstone(**space).is_none()
                    },
                )
        });
        ready.min_by_key(|(_, next)| next.time).map(|(space, _)| *space)
    }

    fn start(&mut self, context: Arc<Context>, facts: Facts, now: Timestamp) {
        let (space, Some(next)) = (facts.id, self.next(&facts, now)) else { return };
        if next.time > now {
            // Further spaces have started, and slowed the pace.
            self.waiting.insert(space, next);
            return;
        }
        let Waiting { job, owner, .. } = next;
        let listings = self.watched.get_mut(&space).and_then(|one| one.listings.take());
        let task = self.jobs.spawn(async move {
            let result = job::run(&context, &facts, job, listings).await;
            result
                .map_err(|Failure(why)| tracing::warn!(%space, why, "finishing a backup failed"))
                .ok()
        });
        self.running
            .insert(task.id(), Running { space, job, owner, time: now, began: Instant::now() });
    }
}
