//! Carries out one backup, and records its result.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use bytes::Bytes;
use knot_backups::volumes::{
    Writer,
    audience::Readers,
    gaps::{has_all_trees, may_be_torn},
};
use knot_core::{
    clock::Timestamp,
    id::{Id, ServerId},
    model::{Placement, Source, Space, Tree, User},
};
use knot_facts::{
    aside::archives::Archives,
    backups::{
        coverage::Coverage,
        due::{Facts, Job, last_use},
    },
    failure::Failure,
    put_away::untouched_set,
};
use knot_records::{
    AsideReason, BackupCommands, BackupProgress, BackupReason, OldFiles, Saving, ServicePhase,
    Snapshot, SnapshotGaps, SpaceBackups, SpaceStatus,
};
use tokio::time::{sleep, timeout};

use super::{
    archives, commands, edits, healing, left_behind,
    listing::Listings,
    reading::{Reading, Stored, Tally, Unstored},
    record::{self, Attempt},
    retention, room,
    turn::Turn,
};
use crate::{context::Context, files};

/// How long reading the files of a space may take.
const DEADLINE: Duration = Duration::from_secs(12 * 60 * 60);
/// How often progress is published.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The result of a job, as far as no record has it.
#[derive(Default)]
pub(super) struct Outcome {
    /// The files of the running space, if its last backup has them from one moment.
    pub(super) listings: Option<Listings>,
    /// The growth of the repository, in bytes.
    pub(super) added: u64,
    /// How long programs have stood still.
    pub(super) paused: Duration,
    /// Whether the repository has a new snapshot, and the job needs no repetition.
    pub(super) has_arrived: bool,
    /// How long files have travelled to the repository.
    pub(super) shipping: Duration,
    /// Whether the job has ended without a result, because it must wait for a place.
    pub(super) is_deferred: bool,
}

/// Carries out a job. Fails only if the job is still due afterwards.
pub(super) async fn run(
    context: &Context,
    facts: &Facts,
    job: Job,
    turn: &Turn,
) -> Result<Outcome, Failure> {
    let Job::BackUp(reason) = job else {
        if let Some(cause) = commands::after(context, facts).await? {
            tracing::warn!(space = %facts.id, cause, "finishing an interrupted backup failed");
        }
        return Ok(Outcome::default());
    };
    let _leftovers = room::Leftovers::of(context, facts.id);
    // A user who waits gets a keeper that answers now.
    let refreshed = match facts.uses_keepers && reason == BackupReason::Requested {
        true => Some(healing::refresh(context, facts).await?),
        false => None,
    };
    let facts = refreshed.as_ref().unwrap_or(facts);
    // An edit that begins after this check raises the number in the record.
    if edits::have_outdated(context, facts) {
        return Ok(Outcome::default());
    }
    let (tally, has_write_failed) = Default::default();
    let began = context.replica.now();
    let backup = Backup { context, facts, reason, began, turn, tally, has_write_failed };
    let result = tokio::select! {
        result = backup.run() => result,
        result = backup.publish_progress() => result,
    };
    context
        .replica
        .publish_presence(SpaceBackups::subject(facts.id), None::<&BackupProgress>)
        .await?;
    let (paused, shipping) = (*backup.tally.paused.lock(), *backup.tally.shipping.lock());
    let outcome = Outcome { paused, shipping, ..result? };
    // If keepers were turned off, no later job would run the command.
    if backup.is_live() && backup.is_obsolete() && record::read(context, facts.id).after_due {
        commands::after(context, facts).await?;
    }
    if !facts.uses_keepers {
        retention::apply(context, facts.id).await?;
    }
    Ok(outcome)
}

/// Returns whether a service of a running space restarts. That may give the space other volumes.
pub(super) fn is_restarting(context: &Context, space: Id<Space>) -> bool {
    let status: SpaceStatus = context.replica.record(space, context.me).unwrap_or_default();
    let mut services = status.workspace.iter().flat_map(|all| all.service_states.values());
    status.is_usable() && services.any(|one| one.phase == ServicePhase::Restarting)
}

/// What is wrong with a backup, apart from what its streams say.
#[derive(Default)]
struct Faults {
    problems: Vec<String>,
    gaps: SnapshotGaps,
}

struct Backup<'a> {
    context: &'a Context,
    facts: &'a Facts,
    reason: BackupReason,
    began: Timestamp,
    turn: &'a Turn,
    tally: Tally,
    /// Whether the repository has failed, and not the space.
    has_write_failed: AtomicBool,
}

impl Backup<'_> {
    async fn run(&self) -> Result<Outcome, Failure> {
        let exchanges = files::exchanges(self.context, self.facts.id);
        let (mut faults, volumes) = (Faults::default(), edits::volumes(self.context, self.facts));
        let draft = self.read_between_commands(&mut faults).await;
        if self.turn.refused().is_some() {
            return Ok(Outcome { is_deferred: true, ..Outcome::default() });
        }
        let stored = draft.as_ref().ok().and_then(Option::as_ref);
        let interruption = stored.and_then(|one| one.draft.interruption()).map(files::shorten);
        let is_interrupted = interruption.is_some();
        // The job stays due, and its next attempt follows the end of the restart.
        let is_disturbed = || {
            is_restarting(self.context, self.facts.id)
                || files::exchanges(self.context, self.facts.id) != exchanges
                || self.is_overtaken()
        };
        if ((is_interrupted || draft.is_err()) && is_disturbed()) || self.is_obsolete() {
            return Ok(Outcome::default());
        }
        let has_failed = faults.gaps.failed_command == Some(true);
        let commands =
            self.runs_commands().then_some(BackupCommands { time: self.began, has_failed });
        let (mut snapshot, cause) = match self.commit(draft, faults).await {
            Ok(snapshot) => {
                let cause = "reading the files was interrupted, so the backup is incomplete";
                (snapshot, interruption.map(|why| format!("{cause}: {why}")))
            }
            Err(Failure(cause)) => (None, Some(files::shorten(&cause))),
        };
        if let Some(one) = snapshot.as_mut().filter(|_| !is_interrupted) {
            // The snapshot for the comparison may be gone by the time of a repetition.
            let is_newer = match self.repeated() {
                Some(earlier) => earlier.is_newer,
                None => left_behind::is_newer(self.context, self.facts, one).await,
            };
            (one.newer_work, one.compared) = (is_newer == Some(true), is_newer.is_some());
            if one.newer_work {
                // The notice about newer work names the server and the term of these files.
                one.files_of = Placement { term: one.generation.term, server: self.context.me };
            }
        }
        let (space, reason) = (self.facts.id, self.reason);
        match &cause {
            Some(cause) => tracing::warn!(%space, %reason, cause, "backing up a space failed"),
            None if reason == BackupReason::Changed => tracing::debug!(%space, "changes backed up"),
            None => tracing::info!(%space, %reason, "space backed up"),
        }
        // A restore would pass it over, so the next check repeats it even if nothing changes.
        let is_torn = snapshot.as_ref().is_some_and(may_be_torn);
        let listings = (cause.is_none() && self.is_live() && !is_torn)
            .then(|| std::mem::take(&mut *self.tally.listings.lock()));
        let added = snapshot.as_ref().map_or(0, |snapshot| snapshot.added);
        let has_arrived = snapshot.is_some() && cause.is_none();
        let attempt = Attempt {
            reason,
            began: self.began,
            request: self.facts.space.backup_request,
            archives: self.archives().map(|one| one.set.clone()),
            ended: (!self.is_live()).then(|| last_use(&self.facts.status)),
            edits: self.facts.record.edits,
            volumes: Some(volumes),
            commands,
            snapshot,
            failure: cause,
            failed_keeper: self.failed_keeper(),
        };
        room::record_attempt(self.context, self.facts, attempt).await?;
        Ok(Outcome { listings, added, has_arrived, ..Outcome::default() })
    }

    /// Publishes the progress, until the backup is obsolete.
    async fn publish_progress(&self) -> Result<Outcome, Failure> {
        let subject = SpaceBackups::subject(self.facts.id);
        loop {
            let progress = *self.tally.progress.lock();
            self.context.replica.publish_presence(subject, Some(&progress)).await?;
            sleep(PROGRESS_INTERVAL).await;
            if self.is_obsolete() {
                return Ok(Outcome::default());
            }
        }
    }

    /// Returns whether the keeper was replaced or turned off, a deletion has stopped waiting for it, or an edit has come.
    fn is_obsolete(&self) -> bool {
        let Context { replica, me, .. } = self.context;
        let is_wanted = |now: Facts| {
            now.uses_keepers
                && now.record.present_keeper() == self.facts.record.present_keeper()
                && (!now.is_deleted || now.can_use_keeper(replica.now()))
        };
        edits::have_outdated(self.context, self.facts)
            || (self.facts.uses_keepers
                && !Facts::read(&Coverage::read(replica), self.facts.id, *me)
                    .is_some_and(is_wanted))
    }

    async fn writer(&self) -> Result<Writer, Failure> {
        if !self.facts.uses_keepers {
            let backups = self.context.backups.on_behalf_of(self.facts.space.owner());
            return Ok(backups.writer().await?);
        }
        let why =
            "no other server can keep the files: ask an admin to add one in the template's zones";
        let keeper = self.facts.record.keeper.ok_or_else(|| Failure(why.to_owned()))?;
        self.written(room::writer(self.context, self.facts, self.reason, keeper).await)
    }

    /// Passes on the result of work on the repository, and notes a failure.
    fn written<T>(&self, result: Result<T, impl std::error::Error>) -> Result<T, Failure> {
        self.has_write_failed.fetch_or(result.is_err(), Ordering::Relaxed);
        result.map_err(Failure::from)
    }

    /// Returns the archives that this backup reads.
    fn archives(&self) -> Option<&Archives> {
        self.facts.archives.as_ref().filter(|_| self.reason == BackupReason::Archived)
    }

    /// Returns what is known of the backup of archives that this one repeats after its loss.
    fn repeated(&self) -> Option<&Saving> {
        self.archives()?.set.saving.as_ref().filter(|one| one.time.is_some() && one.done.is_empty())
    }

    /// Returns whether programs are using the files.
    fn is_live(&self) -> bool {
        self.facts.status.is_usable() && self.reason != BackupReason::Archived
    }

    fn runs_commands(&self) -> bool {
        self.facts.runs_commands(self.reason, self.began)
    }

    /// Returns whether the space was started or stopped during the backup. Another one follows then.
    fn is_overtaken(&self) -> bool {
        let phase =
            |facts: &Facts| (facts.status.state, facts.status.generation, facts.is_settled());
        let now =
            Facts::read(&Coverage::read(&self.context.replica), self.facts.id, self.context.me);
        now.is_none_or(|now| phase(&now) != phase(self.facts))
    }

    async fn read_between_commands(&self, faults: &mut Faults) -> Result<Option<Stored>, Failure> {
        // First, so that no paused database waits for the store or for pruning.
        let writer = self.writer().await?;
        if !self.runs_commands() {
            if self.is_live() {
                commands::wait_for_agent(self.context, self.facts).await?;
            }
            return self.read(writer, faults).await;
        }
        faults.problems.extend(commands::before(self.context, self.facts).await?);
        let has_failed = !faults.problems.is_empty();
        faults.gaps.is_prepared = !has_failed && !self.facts.template.backup_before.is_empty();
        let draft = self.read(writer, faults).await;
        let after = commands::after(self.context, self.facts).await;
        let after = after.unwrap_or_else(|Failure(why)| Some(why));
        faults.gaps.failed_command = Some(has_failed || after.is_some());
        faults.problems.extend(after);
        draft
    }

    /// Stores the files in the repository. Returns `None` if the space has no tree, or if the job must wait.
    async fn read(&self, writer: Writer, faults: &mut Faults) -> Result<Option<Stored>, Failure> {
        let Self { context, facts, turn, tally, .. } = self;
        let (files, lost) = match self.archives() {
            Some(one) => (archives::open(context, facts.id, &one.set.disks).await?, Vec::new()),
            None => files::open_remaining(context, facts.id).await?,
        };
        if files.instance.is_some() && !self.is_live() {
            return Err(Failure("the space was started before its backup".to_owned()));
        }
        if files.trees().is_empty() {
            // A deletion must not wait for files that are gone.
            let problem = lost.into_iter().next().filter(|_| self.reason != BackupReason::Deleted);
            return problem.map_or(Ok(None), |problem| Err(Failure(problem)));
        }
        faults.gaps.lost_trees = !lost.is_empty();
        faults.problems.extend(lost);
        let snapshots = &facts.record.snapshots;
        let previous =
            snapshots.iter().rfind(|one| one.reference.repository == writer.repository());
        // If the clock was set back, a changed file can have the times of the previous snapshot.
        let previous = previous.filter(|one| one.time <= self.began);
        let writer = writer.admitted_by(turn.admission());
        let base = writer.begin(previous.map(|one| &one.reference)).await;
        let reading = Reading { base, turn, tally };
        let stored = timeout(DEADLINE, async {
            if self.is_live() {
                return reading.running(context, files, facts.record.failure.is_some()).await;
            }
            let stored = reading.directly(&files, Vec::new()).await;
            files.close().await;
            stored
        });
        let hours = DEADLINE.as_secs() / 3_600;
        match stored
            .await
            .map_err(|_| Failure(format!("the backup took more than {hours} hours")))?
        {
            Ok(stored) => Ok(Some(stored)),
            Err(Unstored::Deferred) => Ok(None),
            Err(Unstored::Space(failure)) => Err(failure),
            Err(Unstored::Repository(failure)) => {
                self.has_write_failed.store(true, Ordering::Relaxed);
                Err(failure)
            }
        }
    }

    async fn commit(
        &self,
        draft: Result<Option<Stored>, Failure>,
        Faults { mut problems, mut gaps }: Faults,
    ) -> Result<Option<Snapshot>, Failure> {
        let Some(Stored { draft, time, doubts }) = draft? else { return Ok(None) };
        let (facts, reason, time) = (self.facts, self.reason, time.unwrap_or(self.began));
        gaps.changing_files = !doubts.is_empty();
        gaps.failed_command.get_or_insert(false);
        problems.extend(doubts.iter().map(|doubt| files::shorten(doubt)));
        let (generation, files_of) = match self.archives().map(|one| one.set.last_used) {
            Some(last) => (last, Placement { term: last.term, server: self.context.me }),
            None => (last_use(&facts.status), facts.space.volumes_reset_at),
        };
        let of_archives = self.archives().and_then(|Archives { origin, set, .. }| {
            set.saving.as_ref()?.owner.or_else(|| archives::last_owner(self.context, *origin))
        });
        let owner = Some(of_archives.unwrap_or_else(|| facts.space.owner()));
        let (guests, old_files) = self.audience();
        // A repeated backup of archives has the same moment, and so takes the place of the earlier one.
        let time = self.repeated().and_then(|earlier| earlier.time).unwrap_or(time);
        // The backup of a set has other volumes than those of the space, so neither shows a loss in the other.
        let good = facts.record.snapshots.iter().rfind(|one| {
            ![reason, one.reason].contains(&BackupReason::Archived)
                && has_all_trees(one)
                && one.files_of == files_of
        });
        // A former owner may have emptied the space on purpose.
        let good = good.filter(|good| good.owner.is_none_or(|user| user == facts.space.owner()));
        if let Some(good) =
            good.filter(|good| good.files > 0 && self.tally.progress.lock().files == 0)
        {
            problems
                .push(format!("the space has no files, but had {} at {}", good.files, good.time));
            gaps.missing.extend(
                self.tally.listings.lock().keys().map(|tree| Bytes::from(tree.to_string())),
            );
        }
        if let Source::Snapshot(source) = &facts.space.fill.source
            && facts.space.fill.placement == files_of
        {
            gaps.restored_from = Some(source.clone());
        }
        // A first copy meets files that are being written, as often as a backup of changes does.
        let is_first = reason == BackupReason::Scheduled
            && facts.is_watched()
            && facts.lacks_copy()
            && !self.runs_commands();
        let snapshot = Snapshot {
            space: facts.id,
            time,
            reason: match reason {
                _ if is_first => BackupReason::Changed,
                BackupReason::Requested if facts.is_for_undo() => BackupReason::BeforeRestore,
                reason => reason,
            },
            owner,
            guests,
            old_files,
            generation,
            files_of,
            superseded: self.archives().is_some_and(|one| one.set.reason == AsideReason::Replaced),
            problems,
            gaps: Some(gaps.into()),
            ..Snapshot::default()
        };
        self.written(draft.commit(facts.space.name.clone(), snapshot).await).map(Some)
    }

    /// Returns the guests who may have all of the backup, and the old files that exclude further ones.
    fn audience(&self) -> (BTreeMap<Id<User>, u64>, Option<Box<OldFiles>>) {
        if self.may_have_unknown_files() {
            return (BTreeMap::new(), None);
        }
        let Self { context, facts, .. } = self;
        let mut guests = knot_facts::guests::entitled(&context.replica, facts.id, &facts.space);
        let mut old = OldFiles { other_guests: guests.clone(), ..OldFiles::default() };
        let mut trees = Vec::from_iter(self.tally.listings.lock().keys().cloned());
        trees.retain(|tree| files::volumes::is_old(&context.replica, facts.id, tree));
        for tree in trees {
            // Previous changes are in no set, so they exclude each guest.
            let set = untouched_set(&context.replica, facts.id, &tree);
            let excluded = Readers::from(&set).excluded_guests(facts.id, &facts.space);
            guests.retain(|guest, _| !excluded.contains(guest));
            if let Tree::Volume(name) = tree
                && excluded.iter().any(|guest| old.other_guests.contains_key(guest))
            {
                old.volumes.insert(name);
            }
        }
        (guests, (!old.volumes.is_empty()).then(|| Box::new(old)))
    }

    /// Returns whether any tree of the backup can have files that are older than each share.
    fn may_have_unknown_files(&self) -> bool {
        let Self { context, facts, .. } = self;
        // Only a successful start finds out which of the volumes that have arrived are unused.
        let started = facts.status.last_run();
        let has_started = started.n > 0 && started.term >= facts.space.volumes_reset_at.term;
        let returning = knot_facts::put_away::returning(&context.replica, facts.id);
        self.reason == BackupReason::Archived || !has_started || !returning.is_empty()
    }

    /// Returns the keeper if it has failed. The choice has its own patience with absent keepers, but a user has none.
    fn failed_keeper(&self) -> Option<ServerId> {
        let has_failed = self.facts.uses_keepers && self.has_write_failed.load(Ordering::Relaxed);
        let keeper = self.facts.record.keeper.filter(|_| has_failed)?;
        let is_linked = self.context.net.links().is_linked(keeper);
        (is_linked || self.reason == BackupReason::Requested).then_some(keeper)
    }
}
