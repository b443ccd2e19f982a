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
    model::{BackupSettings, Space, SpaceBackups, Template, User},
    replica::Changed,
    schema::Entity as _,
};
use tokio::{
    task::{self, JoinSet},
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use super::{coverage::Coverage, due::Facts, job};
use crate::{context::Context, drivers::Platform, failure::Failure};

/// Maximum number of jobs at the same time.
const MAX_JOBS: usize = 4;
/// Maximum number of those for the spaces of one user, who can make them slow.
const MAX_JOBS_PER_USER: usize = 2;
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
    let mut changes = context.replica.watch(&kinds);
    let mut sweeps = interval(SWEEP_INTERVAL);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut queue = Queue::default();
    loop {
        tokio::select! {
            () = context.stop.cancelled() => return queue.jobs.shutdown().await,
            _ = sweeps.tick() => queue.all_changed = true,
            changed = changes.next() => queue.note(changed),
            Some(ended) = queue.jobs.join_next_with_id() => {
                queue.end(ended.unwrap_or_else(|error| (error.id(), false)));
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
    let now = Timestamp::now();
    facts.automatic(now).filter(|_| now < facts.status.since.plus(MAX_REMOVAL_DELAY))?;
    Some(match facts.record.failure {
        Some(failure) => {
            format!("the files wait up to a day for their last backup: {}", failure.cause)
        }
        None => "backing up the files".to_owned(),
    })
}

#[derive(Default)]
struct Queue {
    /// The spaces whose next job may have changed.
    changed: BTreeSet<Id<Space>>,
    all_changed: bool,
    /// The time of each space's next job, the space's owner, and the engine that must respond.
    waiting: BTreeMap<Id<Space>, (Timestamp, Id<User>, Option<Platform>)>,
    paused: BTreeMap<Id<Space>, Instant>,
    running: HashMap<task::Id, (Id<Space>, Id<User>)>,
    /// Each job returns whether it has recorded its result.
    jobs: JoinSet<bool>,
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

    fn end(&mut self, (task, is_recorded): (task::Id, bool)) {
        let Some((space, _)) = self.running.remove(&task) else { return };
        self.changed.insert(space);
        if !is_recorded {
            self.paused.insert(space, Instant::now() + PAUSE);
        }
    }

    /// Updates the times of changed spaces, and starts the jobs that have been due the longest.
    fn advance(&mut self, context: &Arc<Context>) {
        let (coverage, now) = (Coverage::read(&context.replica), Timestamp::now());
        if std::mem::take(&mut self.all_changed) && coverage.is_on {
            self.changed.extend(catalogue::spaces(&context.replica));
        }
        for space in std::mem::take(&mut self.changed) {
            let facts = Facts::read(&coverage, space, context.me);
            match facts.and_then(|facts| {
                Some((facts.next(now)?.0, facts.space.owner(), facts.status.driver.parse().ok()))
            }) {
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

    fn first_due(&self, context: &Context, now: Timestamp) -> Option<Id<Space>> {
        if self.running.len() >= MAX_JOBS {
            return None;
        }
        let running = || self.running.values();
        let ready = self.waiting.iter().filter(|(space, (time, owner, platform))| {
            *time <= now
                && !self.paused.contains_key(space)
                && running().all(|(other, _)| other != *space)
                && running().filter(|(_, other)| other == owner).count() < MAX_JOBS_PER_USER
                && context.freshness.of(**space).may_act()
                && context.engines.instances_of(space.uuid(), *platform).is_some_and(|instances| {
                    // A deleted space must have stopped before a helper can read its files.
                    instances.is_empty() || context.replica.tombstone(**space).is_none()
                })
        });
        ready.min_by_key(|(_, (time, ..))| *time).map(|(space, _)| *space)
    }

    fn start(&mut self, context: Arc<Context>, facts: Facts, now: Timestamp) {
        let Some((_, job)) = facts.next(now).filter(|(time, _)| *time <= now) else { return };
        let (space, owner) = (facts.id, facts.space.owner());
        let task = self.jobs.spawn(async move {
            let result = job::run(&context, &facts, job).await;
            result
                .map_err(|Failure(why)| tracing::warn!(%space, why, "finishing a backup failed"))
                .is_ok()
        });
        self.running.insert(task.id(), (space, owner));
    }
}
