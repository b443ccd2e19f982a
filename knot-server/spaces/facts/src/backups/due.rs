//! Decides what a server has to do next for the backups of a space, and when.
//!
//! A stopped space can start again at any time; that cancels the backup of its stop. Changed
//! settings of the template apply without a restart.

#[cfg(test)]
mod keeper_tests;

use std::time::Duration;

use knot_backups::{keepers::keeper_of, migrations::owners, volumes::catalogue};
use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::{Id, ServerId},
    model::{DesiredState, ObservedState, Space, Template},
};
use knot_records::{BackupFailure, BackupReason, Shortage, Snapshot, SpaceBackups, SpaceStatus};

use super::{coverage::Coverage, retries::Retries};
use crate::aside::archives::{self, Archives};

/// The default time between scheduled backups of a running space.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
/// The time that a space has after its start, so that the template's commands find it ready.
const WARM_UP: Duration = Duration::from_secs(5 * 60);
/// The longest delay before a failed backup is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(10 * 60);
/// The default interval with keepers, if the template has commands.
const COMMANDS_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The time from a start to a keeper's first copy.
const FIRST_COPY: Duration = Duration::from_secs(5);
/// The delay after the first failure. It doubles up to [`RETRY_DELAY`].
const FIRST_RETRY: Duration = Duration::from_secs(5);
/// The number of failures in a row from which a keeper's failure counts. Its restart can cause one.
pub const LASTING_FAILURES: u32 = 2;
/// How long the files of a deleted space wait for a keeper.
const MAX_DELETION_WAIT: Duration = Duration::from_secs(60);
/// The value of [`SpaceBackups::checked`] while the current files lack a backup.
pub const NEVER_CHECKED: Timestamp = Timestamp(0);
/// The time of jobs that precede all others.
const AT_ONCE: Timestamp = Timestamp(0);

/// Work for the backups of a space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// Back up the files, for this reason.
    BackUp(BackupReason),
    /// Run the command that an interrupted backup left out.
    RunAfter,
}

/// A space's demand on its present keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// A copy now: the keeper has none, or a user waits for one.
    Copy,
    /// Further copies, as files change.
    Updates,
    /// Only the copy that the keeper has.
    Storage,
}

/// A space that is backed up, and one server's records about it.
#[derive(Clone, Default)]
pub struct Facts {
    /// The id of the space.
    pub id: Id<Space>,
    /// The document of the space.
    pub space: Space,
    /// The template of the space.
    pub template: Template,
    /// The server's record of the space.
    pub status: SpaceStatus,
    /// The server's record of the space's backups.
    pub record: SpaceBackups,
    /// The archives that the server must back up next.
    pub archives: Option<Archives>,
    /// The server's failures with archives, as long as any are due.
    pub of_archives: Retries,
    pub(crate) is_home: bool,
    /// Whether the space is deleted.
    pub is_deleted: bool,
    is_requested: bool,
    /// Whether new backups go to a keeper instead of a store.
    pub uses_keepers: bool,
}

impl Facts {
    /// Returns `None` if the space is not backed up, or does not concern the server.
    pub fn read(coverage: &Coverage<'_>, id: Id<Space>, server: ServerId) -> Option<Self> {
        let replica = coverage.is_on.then_some(coverage.replica)?;
        let space = replica.get(id).or_else(|| replica.deleted(id))?;
        let is_home = space.placement.server == server;
        let status = replica.record(id, server).or_else(|| is_home.then(SpaceStatus::default))?;
        let template = (*coverage.template(&space).ok()?).clone();
        let record: SpaceBackups =
            replica.record(SpaceBackups::subject(id), server).unwrap_or_default();
        let archives = archives::due(replica, &space, server, &record);
        let failures = archives.as_ref().and_then(|_| replica.record(Retries::subject(id), server));
        let request = space.backup_request;
        let is_requested = request > record.served && request > catalogue::served(replica, id);
        let (space, is_deleted) = ((*space).clone(), replica.tombstone(id).is_some());
        let uses_keepers = coverage.uses_keepers;
        Some(Self {
            id,
            space,
            template,
            status,
            record,
            archives,
            of_archives: failures.unwrap_or_default(),
            is_home,
            is_deleted,
            is_requested,
            uses_keepers,
        })
    }

    /// Returns the next job and its time.
    pub fn next(&self, now: Timestamp) -> Option<(Timestamp, Job)> {
        let is_running = self.status.is_usable();
        if self.is_settled() && is_running && self.record.after_due {
            return Some((AT_ONCE, Job::RunAfter));
        }
        if self.is_settled() && self.is_requested && !self.is_deleted {
            return Some((AT_ONCE, Job::BackUp(BackupReason::Requested)));
        }
        self.automatic(now).map(|(time, reason)| (time, Job::BackUp(reason)))
    }

    /// Returns the next backup that needs no request, and its time.
    pub fn automatic(&self, now: Timestamp) -> Option<(Timestamp, BackupReason)> {
        let Self { status, record, .. } = self;
        let after = |time, delay| after(time, delay, now);
        if self.uses_keepers && !self.can_use_keeper(now) {
            return None;
        }
        let changed = status.since.max(record.outdated.unwrap_or_default());
        let (interval, since) = (self.interval(), changed.max(record.keeper_since).min(now));
        let current = match status.state {
            ObservedState::Gone => return None,
            _ if !self.is_settled() || !self.has_current_files() => None,
            _ if status.is_usable() && self.lacks_copy() => {
                let first = after(status.since, FIRST_COPY.min(interval));
                Some((first.max(since), BackupReason::Scheduled))
            }
            _ if status.is_usable() => Some((self.next_scheduled(now), BackupReason::Scheduled)),
            _ if self.is_at_rest() && (self.is_deleted || !self.lacks_copy()) => None,
            ObservedState::Deleting => Some((since, BackupReason::Deleted)),
            _ => Some((since, BackupReason::Stopped)),
        };
        let archived = self.archives.as_ref().map(|_| (since, BackupReason::Archived));
        // A deletion does not wait because of a failure that came before it.
        let is_new_deletion = |last| self.is_deleted && last < status.since && status.since <= now;
        let retry = |reason: BackupReason| {
            let (failure, failures) = match reason {
                BackupReason::Archived => (&self.of_archives.failure, self.of_archives.failures),
                _ => (&record.failure, record.failures),
            };
            let last =
                failure.as_ref().map(|last| last.time).filter(|last| !is_new_deletion(*last));
            last.map(|last| after(last, self.retry_delay(failures).min(interval)))
        };
        let all = current.into_iter().chain(archived);
        all.map(|(time, reason)| (retry(reason).unwrap_or(time), reason)).min()
    }

    /// Returns whether the space has a keeper that answers. A deletion gives it one short attempt.
    pub fn can_use_keeper(&self, now: Timestamp) -> bool {
        let Self { status, record, .. } = self;
        let is_over = after(status.since, MAX_DELETION_WAIT, now) <= now
            || record.failure.as_ref().is_some_and(|last| last.time >= status.since);
        record.present_keeper().is_some() && !(self.is_deleted && is_over)
    }

    /// Returns when the interval of a running space ends. Backups without the template's commands do not postpone those.
    fn next_scheduled(&self, now: Timestamp) -> Timestamp {
        let last = match self.has_commands() {
            true => self.record.commands.unwrap_or_default().time,
            false => self.record.checked,
        };
        let interval = self.interval();
        after(last, interval, now).max(after(self.status.since, WARM_UP.min(interval), now))
    }

    fn interval(&self) -> Duration {
        match self.template.backup_interval {
            Some(seconds) => Duration::from_secs(seconds),
            None if self.uses_keepers && self.has_commands() => COMMANDS_INTERVAL,
            None => DEFAULT_INTERVAL,
        }
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        FIRST_RETRY.saturating_mul(factor).min(RETRY_DELAY)
    }

    /// Returns the last failure, if users should know about it.
    pub(super) fn lasting_failure(&self) -> Option<&BackupFailure> {
        let SpaceBackups { failure, failures, shortage, .. } = &self.record;
        failure.as_ref().filter(|_| self.is_lasting(*failures, shortage.as_ref()))
    }

    /// Returns whether users should know about failed attempts. A lack of room does not pass by itself, so it counts at
    /// once, unless the server has turned to another keeper.
    pub(super) fn is_lasting(&self, failures: u32, shortage: Option<&Shortage>) -> bool {
        let lacks_room = shortage
            .is_some_and(|one| self.record.keeper.is_none_or(|keeper| keeper == one.keeper));
        !self.uses_keepers || lacks_room || failures >= LASTING_FAILURES
    }

    /// Returns the failed attempts at backups with this reason.
    pub fn retries(&self, reason: BackupReason) -> Retries {
        match reason {
            BackupReason::Archived => self.of_archives.clone(),
            _ => Retries::of_files(&self.record),
        }
    }

    /// Returns the failure of the last backup of the current files, or else that of the archives.
    pub fn failure(&self) -> Option<&BackupFailure> {
        self.record.failure.as_ref().or(self.of_archives.failure.as_ref())
    }

    /// Returns the server's last snapshot that is not one of archives.
    pub fn newest(&self) -> Option<&Snapshot> {
        self.record.snapshots.iter().rfind(|one| one.reason != BackupReason::Archived)
    }

    /// Returns whether the files were backed up after their last use, and their last change without a start.
    pub(super) fn is_at_rest(&self) -> bool {
        !self.status.is_usable() && self.record.ended >= last_use(&self.status)
    }

    /// Returns whether this is the home of a live space, and its last backup counts as final.
    pub fn rests_at_home(&self) -> bool {
        self.is_home && !self.is_deleted && self.has_current_files() && self.is_at_rest()
    }

    /// Returns whether the files need a backup even if they have not changed: the last one is damaged, their keeper has
    /// no snapshot of them from this term and this owner, or a store has yet to take over from the keeper or a former owner.
    pub fn lacks_copy(&self) -> bool {
        let Self { space, record, .. } = self;
        if record.found_no_files {
            return false;
        }
        if self.newest().is_some_and(|one| one.damaged) {
            return true;
        }
        if !self.uses_keepers {
            return self.newest().is_some_and(|one| {
                keeper_of(&one.reference).is_some() || owners::may_be_of_former_owner(space, one)
            });
        }
        let is_current = |one: &Snapshot| {
            keeper_of(&one.reference) == record.keeper
                && (one.files_of, one.owner) == (space.volumes_reset_at, Some(space.owner()))
                && one.generation.term >= last_use(&self.status).term
        };
        record.checked == NEVER_CHECKED || !self.newest().is_some_and(is_current)
    }

    /// Returns what the space needs from this server's keeper; `None` if it needs no keeper.
    pub fn need(&self) -> Option<Need> {
        let has_archives = self.archives.is_some();
        match self.status.state {
            ObservedState::Gone => None,
            _ if self.is_home && self.is_requested => Some(Need::Copy),
            _ if !self.is_home || !self.has_current_files() => {
                has_archives.then_some(Need::Updates)
            }
            _ if self.lacks_copy() => Some(Need::Copy),
            _ if self.is_at_rest() && !has_archives => Some(Need::Storage),
            _ => Some(Need::Updates),
        }
    }

    /// Returns whether this is the home, and what it has of the current files may be missing from all backups.
    pub fn has_unsaved_files(&self) -> bool {
        let Self { space, status, .. } = self;
        let is_replaced = space.pending_fill().is_some()
            || status.files_term().is_some_and(|term| term < space.volumes_reset_at.term);
        let is_saved = self.is_at_rest() && self.newest().is_some_and(Snapshot::is_intact);
        self.is_home && !is_replaced && !is_saved
    }

    fn has_commands(&self) -> bool {
        !self.template.backup_before.is_empty() || !self.template.backup_after.is_empty()
    }

    /// Returns whether a backup with this reason runs commands of the template. They are too disruptive for each change.
    pub fn runs_commands(&self, reason: BackupReason, now: Timestamp) -> bool {
        let is_due = match reason {
            BackupReason::Requested => !self.is_for_undo(),
            BackupReason::Scheduled => self.next_scheduled(now) <= now,
            _ => false,
        };
        is_due && self.status.is_usable() && self.has_commands()
    }

    /// Returns whether a restore has made the last request for a backup.
    pub fn is_for_undo(&self) -> bool {
        self.space.undo_request > 0 && self.space.undo_request == self.space.backup_request
    }

    /// Returns whether the template's commands have failed at their last run.
    pub(super) fn have_commands_failed(&self) -> bool {
        let has_failed = self.record.commands.is_some_and(|last| last.has_failed);
        has_failed && self.has_commands() && self.status.is_usable()
    }

    /// Returns whether files wait for a backup with this reason that should have a second copy already.
    pub fn is_urgent(&self, reason: BackupReason) -> bool {
        match reason {
            BackupReason::Changed | BackupReason::Stopped => true,
            BackupReason::Scheduled => self.lacks_copy(),
            _ => false,
        }
    }

    /// Returns whether changed files lead to a backup. An interval turns that off, unless it is the interval of commands.
    pub fn is_watched(&self) -> bool {
        let has_own_plan = self.template.backup_interval.is_some() && !self.has_commands();
        !has_own_plan && self.is_settled() && self.status.is_usable()
    }

    /// Returns whether this is the home, and nothing is about to start, stop or move the space.
    pub fn is_settled(&self) -> bool {
        let Self { space, status, .. } = self;
        let should_run = space.desired == DesiredState::Running;
        self.is_home
            && match status.state {
                state if self.is_deleted => state == ObservedState::Deleting,
                _ if space.moving_to().is_some() => false,
                _ if status.is_usable() => should_run && self.has_current_files(),
                ObservedState::Created | ObservedState::Stopped => !should_run,
                ObservedState::Failed => status.retry.is_none(),
                _ => false,
            }
    }

    pub(crate) fn has_current_files(&self) -> bool {
        let is_current = |term| term >= self.space.volumes_reset_at.term;
        self.space.pending_fill().is_none() && self.status.files_term().is_some_and(is_current)
    }
}

/// Returns the end of a delay. A `time` in the future means that the clock was set back.
pub fn after(time: Timestamp, delay: Duration, now: Timestamp) -> Timestamp {
    if time > now { now } else { time.plus(delay) }
}

/// Returns the last generation that used the files. Its number is 0 if they have only arrived.
pub fn last_use(status: &SpaceStatus) -> Generation {
    status.generation.max(Generation { term: status.files_term().unwrap_or_default(), n: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1 << 40);

    fn facts(state: ObservedState, desired: DesiredState) -> Facts {
        let generation = Generation { term: 1, n: 1 };
        let status = SpaceStatus { state, since: NOW, generation, ..SpaceStatus::default() };
        Facts {
            status,
            space: Space { desired, ..Space::default() },
            is_home: true,
            ..Facts::default()
        }
    }

    #[test]
    fn a_running_space_is_backed_up_daily_and_sooner_after_a_failure() {
        let mut facts = facts(ObservedState::Running, DesiredState::Running);
        let scheduled = |delay| Some((NOW.plus(delay), Job::BackUp(BackupReason::Scheduled)));
        assert_eq!(facts.next(NOW), scheduled(WARM_UP));
        facts.record.checked = NOW;
        assert_eq!(facts.next(NOW), scheduled(DEFAULT_INTERVAL));
        facts.record.checked = NOW.plus(3_650 * DEFAULT_INTERVAL);
        assert_eq!(facts.next(NOW), scheduled(WARM_UP));
        facts.record.failure = Some(BackupFailure { time: NOW, cause: String::new() });
        assert_eq!(facts.next(NOW), scheduled(FIRST_RETRY));
        facts.is_requested = true;
        assert_eq!(facts.next(NOW), Some((AT_ONCE, Job::BackUp(BackupReason::Requested))));
        facts.is_home = false;
        assert_eq!(facts.next(NOW), None);
    }

    #[test]
    fn a_running_space_is_watched_unless_its_template_has_only_an_interval() {
        let mut running = facts(ObservedState::Running, DesiredState::Running);
        assert!(running.is_watched());
        assert!(!facts(ObservedState::Stopped, DesiredState::Stopped).is_watched());
        running.template.backup_interval = Some(60);
        assert!(!running.is_watched());
        running.template.backup_before = "dump".to_owned();
        assert!(running.is_watched());
    }

    #[test]
    fn a_deletion_waits_only_after_its_own_backup_has_failed() {
        let mut facts = facts(ObservedState::Deleting, DesiredState::Stopped);
        facts.is_deleted = true;
        for (time, due) in [(Timestamp(NOW.0 - 1), NOW), (NOW, NOW.plus(FIRST_RETRY))] {
            facts.record.failure = Some(BackupFailure { time, cause: String::new() });
            assert_eq!(facts.next(NOW), Some((due, Job::BackUp(BackupReason::Deleted))));
        }
    }

    #[test]
    fn a_stopped_space_is_backed_up_once_unless_it_restarts() {
        assert_eq!(facts(ObservedState::Stopped, DesiredState::Running).next(NOW), None);
        let mut facts = facts(ObservedState::Stopped, DesiredState::Stopped);
        assert_eq!(facts.next(NOW), Some((NOW, Job::BackUp(BackupReason::Stopped))));
        facts.record.ended = facts.status.generation;
        assert_eq!(facts.next(NOW), None);
    }
}
