//! Starts the jobs that are due, a few at a time.

mod room;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use knot_backups::volumes::catalogue;
use knot_core::{
    clock::Timestamp,
    id::{DocId, Id},
    model::{
        BackupReason, BackupSettings, KeeperSettings, Server, SnapshotRef, Space, SpaceBackups,
        Template, User,
    },
    replica::Changed,
    schema::Entity as _,
};
use knot_engine::Platform;
use knot_facts::{
    backups::{
        coverage::Coverage,
        currency::{self, Confirmed},
        due::{Facts, Job},
    },
    failure::Failure,
};
use tokio::{
    task::{self, JoinSet},
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use self::room::Lane;
use super::{
    check, healing,
    listing::Listings,
    pace::{Class, Found, Pace},
    pulse::{self, Pulses},
};
use crate::context::Context;

/// The job of a check that finds changed files.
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
    let kinds = [
        Space::KIND,
        SpaceBackups::KIND,
        Template::KIND,
        BackupSettings::KIND,
        KeeperSettings::KIND,
        Server::KIND,
    ];
    let mut changes = context.replica.watch(&kinds).ignoring(&Space::REMARKS).relaxed();
    let (mut sweeps, mut rounds) = (interval(SWEEP_INTERVAL), interval(pulse::INTERVAL));
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut queue = Queue { slots: room::slots(), ..Queue::default() };
    let mut asking = JoinSet::<Pulses>::new();
    loop {
        tokio::select! {
            () = context.stop.cancelled() => return queue.jobs.shutdown().await,
            _ = sweeps.tick() => queue.all_changed = true,
            changed = changes.next() => queue.note(changed),
            Some(ended) = queue.jobs.join_next_with_id() => {
                queue.end(ended.unwrap_or_else(|error| (error.id(), None)));
            }
            _ = rounds.tick(), if asking.is_empty() && !queue.watched.is_empty() => {
                let spaces = queue.watched.keys().copied().collect();
                asking.spawn(pulse::take(Arc::clone(&context), spaces));
            }
            Some(pulses) = asking.join_next() => {
                queue.note_pulses(pulses.unwrap_or_default(), context.replica.now());
            }
            () = sleep(TICK), if !queue.waiting.is_empty() => {}
        }
        while let Some(changed) = changes.try_next() {
            queue.note(changed);
        }
        for space in queue.advance(&context) {
            queue.publish(&context, space).await;
        }
    }
}

/// Returns a message for users if the files of a deleted space must remain for a backup.
pub(crate) async fn delays_removal(context: &Context, space: Id<Space>) -> Option<String> {
    let mut facts = Facts::read(&Coverage::read(&context.replica), space, context.me)?;
    // A space that has just arrived here has no keeper yet.
    if facts.uses_keepers && facts.record.keeper.is_none() {
        facts = healing::refresh(context, &facts).await.unwrap_or(facts);
    }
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
    lane: Lane,
    class: Class,
    owner: Id<User>,
    /// The engine that must respond.
    platform: Option<Platform>,
}

struct Running {
    space: Id<Space>,
    lane: Lane,
    owner: Id<User>,
    began: Instant,
    /// The newest snapshot at the beginning.
    snapshot: Option<SnapshotRef>,
}

/// A space that is checked for changed files. After a restart of the server, its first check
/// writes a backup.
#[derive(Default)]
struct Watched {
    pace: Pace,
    listings: Option<Listings>,
    /// The snapshot that a check last found current.
    current: Option<SnapshotRef>,
    has_services: bool,
}

/// The result of a job; `None` if it could not record its result.
type Ended = Option<(Found, Option<Listings>)>;

#[derive(Default)]
struct Queue {
    /// The result of [`room::slots`].
    slots: usize,
    /// The spaces whose next job may have changed.
    changed: BTreeSet<Id<Space>>,
    all_changed: bool,
    waiting: BTreeMap<Id<Space>, Waiting>,
    watched: BTreeMap<Id<Space>, Watched>,
    published: BTreeMap<Id<Space>, Confirmed>,
    paused: BTreeMap<Id<Space>, Instant>,
    running: HashMap<task::Id, Running>,
    jobs: JoinSet<Ended>,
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

    fn note_pulses(&mut self, pulses: Pulses, now: Timestamp) {
        for (space, mut pulse) in pulses {
            let Some(Watched { pace, has_services, .. }) = self.watched.get_mut(&space) else {
                continue;
            };
            // The agent does not see the programs of services.
            if let Some(pulse) = pulse.as_mut().filter(|_| *has_services) {
                pulse.mark = None;
            }
            pace.note_pulse(pulse, now);
            // The pace of an active space also rises when others fall idle.
            let (before, class) =
                (self.waiting.get(&space).map(|next| next.class), pace.class(now));
            if class == Class::Active || before != Some(class) {
                self.changed.insert(space);
            }
        }
    }

    fn end(&mut self, (task, ended): (task::Id, Ended)) {
        let Some(Running { space, began, snapshot, .. }) = self.running.remove(&task) else {
            return;
        };
        self.changed.insert(space);
        if ended.is_none() {
            self.paused.insert(space, Instant::now() + PAUSE);
        }
        if let Some(watched) = self.watched.get_mut(&space) {
            let (found, listings) = ended.unwrap_or((Found::Unknown(0), None));
            watched.pace.end(began.elapsed(), found);
            watched.listings = listings;
            if matches!(found, Found::Unchanged) {
                watched.current = snapshot;
            }
        }
    }

    /// Tells all servers how current the snapshot of a space is, if that has changed.
    async fn publish(&mut self, context: &Context, space: Id<Space>) {
        let confirmed = self.watched.get(&space).and_then(|one| {
            Some(Confirmed { snapshot: one.current.clone()?, until: one.pace.confirmed_until() })
        });
        if self.published.remove(&space) != confirmed {
            currency::publish(&context.replica, space, confirmed.as_ref()).await;
        }
        self.published.extend(confirmed.map(|confirmed| (space, confirmed)));
    }

    /// Updates the times of changed spaces, and starts the jobs that are due. Returns all of these spaces.
    fn advance(&mut self, context: &Arc<Context>) -> BTreeSet<Id<Space>> {
        let (coverage, now) = (Coverage::read(&context.replica), context.replica.now());
        if std::mem::take(&mut self.all_changed) {
            self.changed.extend(self.watched.keys().copied());
            if coverage.is_on {
                self.changed.extend(catalogue::spaces(&context.replica));
            }
        }
        let mut affected = std::mem::take(&mut self.changed);
        for &space in &affected {
            let facts = Facts::read(&coverage, space, context.me);
            if let Some(facts) = facts.as_ref().filter(|facts| facts.is_watched()) {
                let workspace = facts.status.workspace.as_ref();
                self.watched.entry(space).or_default().has_services =
                    workspace.is_some_and(|workspace| !workspace.services.is_empty());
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
            affected.insert(space);
            if let Some(facts) = Facts::read(&coverage, space, context.me) {
                self.start(Arc::clone(context), facts, now);
            }
        }
        affected
    }

    /// Returns the next job of a space. Any job that is due replaces a check.
    fn next(&self, facts: &Facts, now: Timestamp) -> Option<Waiting> {
        let (time, job) = facts.next(now)?;
        let watched = self.watched.get(&facts.id).filter(|_| facts.is_watched());
        let class = watched.map_or(Class::Active, |one| one.pace.class(now));
        let (owner, platform) = (facts.space.owner(), facts.status.driver.parse().ok());
        let planned = Waiting { time, job, lane: Lane::Planned, class, owner, platform };
        let Some(watched) = watched.filter(|_| time > now) else { return Some(planned) };
        let spaces = self.watched.values().filter(|one| one.pace.class(now) == class).count();
        let time = watched.pace.next(facts.status.since, (spaces, self.slots), now);
        let is_active = class == Class::Active && watched.listings.is_some();
        let lane = if is_active { Lane::Active } else { Lane::Background };
        Some(if time < planned.time {
            Waiting { time, job: CHECK, lane, ..planned }
        } else {
            planned
        })
    }

    fn has_room(&self, next: &Waiting) -> bool {
        let all = || self.running.values().filter(|one| one.lane == next.lane);
        let own = all().filter(|one| one.owner == next.owner).count();
        next.lane.has_room(self.slots, all().count(), own)
    }

    /// Returns the space whose job has been due the longest. Checks of idle spaces come last.
    fn first_due(&self, context: &Context, now: Timestamp) -> Option<Id<Space>> {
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
        let is_idle = |next: &Waiting| next.lane != Lane::Planned && next.class != Class::Active;
        ready.min_by_key(|(_, next)| (is_idle(next), next.time)).map(|(space, _)| *space)
    }

    fn start(&mut self, context: Arc<Context>, facts: Facts, now: Timestamp) {
        let (space, Some(next)) = (facts.id, self.next(&facts, now)) else { return };
        if next.time > now || !self.has_room(&next) {
            // Further spaces have slowed the pace, or the job belongs to another lane by now.
            self.waiting.insert(space, next);
            return;
        }
        let Waiting { job, lane, owner, .. } = next;
        let listings = self.watched.get_mut(&space).and_then(|one| {
            one.pace.begin(now);
            one.listings.take().filter(|_| lane != Lane::Planned && !facts.lacks_copy())
        });
        let snapshot = facts.newest().map(|one| one.reference.clone());
        let task = self.jobs.spawn(async move {
            let result = check::run(&context, &facts, job, listings).await;
            result
                .map_err(|Failure(why)| tracing::warn!(%space, why, "finishing a backup failed"))
                .ok()
        });
        self.running
            .insert(task.id(), Running { space, lane, owner, began: Instant::now(), snapshot });
    }
}
