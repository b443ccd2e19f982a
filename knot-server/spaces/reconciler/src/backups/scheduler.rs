//! Starts the jobs that are due, a few at a time, and tells all servers what they wait for.

mod entry;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use knot_backups::volumes::{catalogue, lineage, newer_work};
use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{BackupSettings, KeeperSettings, Placement, Server, Space, Template, Volume},
    replica::{Changed, Replica},
    schema::Entity as _,
};
use knot_engine::Platform;
use knot_facts::{
    backups::{
        backlog::{self, Backlog, Delay},
        coverage::Coverage,
        currency::{self, Confirmed},
        due::{Facts, last_use},
    },
    failure::Failure,
    retention,
};
use knot_records::{AsideRecord, BackupFailure, SpaceBackups};
use tokio::{
    task::{self, JoinSet},
    time::{MissedTickBehavior, interval, sleep},
};

use self::entry::{Demand, Entry, Next, Watched};
use super::{
    archives,
    check::{self, Ended},
    healing,
    job::is_restarting,
    pace::{Class, Load},
    pulse::{self, Pulses},
    turn::{Places, Turn},
};
use crate::context::Context;

/// How often waiting jobs are compared with the clock.
const TICK: Duration = Duration::from_secs(1);
/// How often all spaces are checked, in addition to each change.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How long the files of a deleted space wait for their last backup.
const MAX_REMOVAL_DELAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Backs up this server's spaces, until the server stops.
pub(crate) async fn schedule(context: Arc<Context>) {
    let kinds = [
        Space::KIND,
        SpaceBackups::KIND,
        AsideRecord::KIND,
        Volume::KIND,
        Template::KIND,
        BackupSettings::KIND,
        KeeperSettings::KIND,
        Server::KIND,
    ];
    let mut changes = context.replica.watch(&kinds).ignoring(&Space::REMARKS).relaxed();
    let (mut sweeps, mut rounds) = (interval(SWEEP_INTERVAL), interval(pulse::INTERVAL));
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut queue = Queue::default();
    let (mut asking, mut asked) = (JoinSet::<Pulses>::new(), Timestamp::default());
    loop {
        let is_watching = queue.watched().next().is_some();
        tokio::select! {
            () = context.stop.cancelled() => return queue.jobs.shutdown().await,
            _ = sweeps.tick() => queue.all_changed = true,
            changed = changes.next() => queue.note(&context.replica, changed),
            Some(ended) = queue.jobs.join_next_with_id() => {
                queue.end(ended.unwrap_or_else(|error| (error.id(), None)), context.replica.now());
            }
            _ = rounds.tick(), if asking.is_empty() && is_watching => {
                let spaces = queue.watched().map(|(space, _)| space).collect();
                asked = context.replica.now();
                asking.spawn(pulse::take(Arc::clone(&context), spaces));
            }
            Some(pulses) = asking.join_next() => queue.note_pulses(pulses.unwrap_or_default(), asked),
            () = sleep(TICK), if !queue.entries.is_empty() => {}
        }
        while let Some(changed) = changes.try_next() {
            queue.note(&context.replica, changed);
        }
        for space in queue.advance(&context) {
            queue.publish(&context, space).await;
        }
    }
}

/// Returns a message for users if the files of a deleted space must remain for a backup.
pub(crate) async fn delays_removal(context: &Context, space: Id<Space>) -> Option<String> {
    if retention::is_discarded(&context.replica, space) {
        return None;
    }
    let mut facts = Facts::read(&Coverage::read(&context.replica), space, context.me)?;
    // A space that has just arrived here has no keeper yet.
    if facts.uses_keepers && facts.record.keeper.is_none() {
        facts = healing::refresh(context, &facts).await.unwrap_or(facts);
    }
    let (replica, since) = (&context.replica, facts.status.since);
    let is_undeleted = replica.get(lineage::last_id(replica, space)).is_some();
    // The undeleted space repeats a failed backup of archives, and of files that become its archives.
    let is_handed_on = |failure: Option<&BackupFailure>| {
        is_undeleted && failure.is_some_and(|last| last.time >= since)
    };
    if is_handed_on(facts.of_archives.failure.as_ref()) {
        facts.archives = None;
    }
    let used = Placement { term: last_use(&facts.status).term, server: context.me };
    let is_over = replica.has_passed(since, MAX_REMOVAL_DELAY)
        || (is_handed_on(facts.record.failure.as_ref())
            && newer_work::replacement(replica, space, used).is_some());
    facts.automatic(context.replica.now()).filter(|_| !is_over)?;
    // A keeper gets one attempt, and an earlier failure says nothing about it.
    Some(match facts.failure().filter(|_| !facts.uses_keepers) {
        Some(failure) => {
            format!("the files wait up to a day for their last backup: {}", failure.cause)
        }
        None => "backing up the files".to_owned(),
    })
}

#[derive(Default)]
struct Queue {
    places: Places,
    /// The spaces whose next job may have changed.
    changed: BTreeSet<Id<Space>>,
    all_changed: bool,
    entries: BTreeMap<Id<Space>, Entry>,
    backlogs: BTreeMap<Id<Space>, Backlog>,
    /// The last published state of each space.
    published: BTreeMap<Id<Space>, (Option<Confirmed>, Option<Backlog>)>,
    /// A place becomes free only here, so that it goes to the job that has waited longest.
    running: HashMap<task::Id, (Id<Space>, Arc<Turn>)>,
    /// A job has no result if it could not record one.
    jobs: JoinSet<Option<Ended>>,
}

impl Queue {
    fn watched(&self) -> impl Iterator<Item = (Id<Space>, &Watched)> {
        self.entries.iter().filter_map(|(space, entry)| Some((*space, entry.watched.as_ref()?)))
    }

    fn note(&mut self, replica: &Replica, changed: Changed) {
        match changed.subject().kind {
            Space::KIND | SpaceBackups::KIND | AsideRecord::KIND | Volume::KIND => {
                self.changed.extend(archives::affected_by(replica, changed.subject()));
            }
            _ => self.all_changed |= matches!(changed, Changed::Document(_)),
        }
    }

    /// Notes the answers to the questions of the time `asked`.
    fn note_pulses(&mut self, pulses: Pulses, asked: Timestamp) {
        for (space, mut pulse) in pulses {
            let watched = self.entries.get_mut(&space).and_then(|entry| entry.watched.as_mut());
            let Some(Watched { pace, has_services, class: before, .. }) = watched else { continue };
            // The agent does not see the programs of services.
            if let Some(pulse) = pulse.as_mut().filter(|_| *has_services) {
                pulse.mark = None;
            }
            pace.note_pulse(pulse, asked);
            // The pace of an active space also rises when others fall idle.
            let class = pace.class(asked);
            if class == Class::Active || *before != Some(class) {
                self.changed.insert(space);
            }
        }
    }

    fn end(&mut self, (task, ended): (task::Id, Option<Ended>), now: Timestamp) {
        let Some((space, turn)) = self.running.remove(&task) else { return };
        self.changed.insert(space);
        if let Some(entry) = self.entries.get_mut(&space) {
            entry.end(ended, turn.refused(), now);
        }
    }

    /// Tells all servers how current the snapshot of a space is, and what its next one waits for.
    async fn publish(&mut self, context: &Context, space: Id<Space>) {
        let confirmed = self.entries.get(&space).and_then(Entry::confirmed);
        let pending = self.backlogs.get(&space).copied();
        let before = self.published.remove(&space).unwrap_or_default();
        if confirmed != before.0 {
            currency::publish(&context.replica, space, confirmed.as_ref()).await;
        }
        if pending != before.1 {
            backlog::publish(&context.replica, space, pending.as_ref()).await;
        }
        if confirmed.is_some() || pending.is_some() {
            self.published.insert(space, (confirmed, pending));
        }
    }

    /// Updates the times of changed spaces, and starts the jobs that are due. Returns the spaces that may have news.
    fn advance(&mut self, context: &Arc<Context>) -> BTreeSet<Id<Space>> {
        let (coverage, now) = (Coverage::read(&context.replica), context.replica.now());
        if std::mem::take(&mut self.all_changed) {
            self.changed.extend(self.entries.keys().copied());
            if coverage.is_on {
                self.changed.extend(catalogue::spaces(&context.replica));
            }
        }
        let mut affected = std::mem::take(&mut self.changed);
        for &space in &affected {
            self.plan(space, Facts::read(&coverage, space, context.me).as_ref(), now);
        }
        while let Some(space) = self.first_due(context, now) {
            affected.insert(space);
            // Further spaces may have slowed the pace, or the job may be another one by now.
            let facts = Facts::read(&coverage, space, context.me);
            self.plan(space, facts.as_ref(), now);
            if let Some(facts) = facts {
                self.start(Arc::clone(context), facts, now);
            }
        }
        let before = std::mem::take(&mut self.backlogs);
        for (&space, entry) in &mut self.entries {
            let platform = entry.platform;
            let found = entry.backlog(|| obstacle(context, space, platform), now);
            self.backlogs.extend(found.map(|found| (space, found)));
            if found != before.get(&space).copied() {
                affected.insert(space);
            }
        }
        affected
    }

    fn plan(&mut self, space: Id<Space>, facts: Option<&Facts>, now: Timestamp) {
        let mut entry = self.entries.remove(&space).unwrap_or_default();
        let mut load = Load { spaces: 1, slots: self.places.slots, uses_keepers: false };
        if let Some(facts) = facts.filter(|facts| facts.is_watched()) {
            let (watched, workspace) =
                (entry.watched.get_or_insert_default(), facts.status.workspace.as_ref());
            watched.has_services = workspace.is_some_and(|one| !one.services.is_empty());
            let class = watched.pace.class(now);
            load.spaces += self.watched().filter(|(_, one)| one.pace.class(now) == class).count();
            load.uses_keepers = facts.uses_keepers;
        } else {
            entry.watched = None;
        }
        entry.plan(facts.and_then(|facts| Demand::of(facts, now)), load, now);
        if !entry.is_empty() {
            self.entries.insert(space, entry);
        }
    }

    /// Returns the space whose job has been due the longest. Checks of idle spaces come last.
    fn first_due(&self, context: &Context, now: Timestamp) -> Option<Id<Space>> {
        let ready = self.entries.iter().filter_map(|(&space, entry)| {
            let Next { is_idle, time, .. } = entry.ready(&self.places, now)?;
            obstacle(context, space, entry.platform).is_none().then_some((is_idle, time, space))
        });
        ready.min().map(|(.., space)| space)
    }

    fn start(&mut self, context: Arc<Context>, facts: Facts, now: Timestamp) {
        let space = facts.id;
        let Some(entry) = self.entries.get_mut(&space) else { return };
        let Some(Next { job, lane, .. }) = entry.ready(&self.places, now) else { return };
        let Some(turn) = self.places.take(lane, entry.owner) else { return };
        let snapshot = facts.newest().map(|one| one.reference.clone());
        let listings = entry.begin(job, snapshot, now).filter(|_| !facts.lacks_copy());
        let held = Arc::clone(&turn);
        let task = self.jobs.spawn(async move {
            let result = check::run(&context, &facts, job, listings, &turn).await;
            result
                .map_err(|Failure(why)| tracing::warn!(%space, why, "finishing a backup failed"))
                .ok()
        });
        self.running.insert(task.id(), (space, held));
    }
}

/// Returns what keeps all jobs of a space from beginning. `platform` is the engine that must respond.
fn obstacle(context: &Context, space: Id<Space>, platform: Option<Platform>) -> Option<Delay> {
    if !context.freshness.of(space).may_act() {
        return Some(Delay::Restored);
    }
    if context.helpers.has_writer(space) {
        return Some(Delay::Edited);
    }
    if is_restarting(context, space) {
        return Some(Delay::NotBegun);
    }
    let instances = context.engines.instances_of(space.uuid(), platform);
    // A deleted space must have stopped before a helper can read its files.
    let is_readable =
        instances.is_some_and(|all| all.is_empty() || context.replica.tombstone(space).is_none());
    (!is_readable).then_some(Delay::Engine)
}
