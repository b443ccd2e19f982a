//! The figures of each place, and the rules that count snapshots. Lists are newest first.
//!
//! Rules count only periods that have a snapshot, and only that of the last hour reads the clock. So a space loses
//! nothing while it is stopped, and a clock that jumps costs one period of each rule.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use knot_core::{clock::Timestamp, model::BACKUP_RULES};
use knot_records::{BackupReason, Snapshot};

use self::{
    Period::{Day, Hour, Moment, Month, TenMinutes, Week},
    Pick::{EachMinute, First, Largest, Last, Newest},
    Series::{Archives, DistinctArchives, Intact, States, WithTrees, Work},
};
use super::reason::Reason::{
    self, Archived, Baseline, BeforeLoss, Daily, Hourly, LastGood, LastHour, Latest, LeftBehind,
    LooseVolume, Monthly, Recent, Requested, Undo, WayBack, Weekly,
};
use crate::volumes::gaps::has_all_trees;

pub(super) const DAY: Duration = Duration::from_hours(24);
pub(super) const WEEK: Duration = Duration::from_hours(7 * 24);
pub(super) const MONTH: Duration = Duration::from_hours(30 * 24);
/// Its count holds whatever the clocks say. Of any three of its snapshots, the outer ones are over a minute apart.
const LAST_HOUR: Rule = Rule(LastHour, &[WithTrees], any, EachMinute, 125);

/// The rules of a place for the snapshots of a space.
#[derive(Default)]
pub(super) struct Policy {
    /// A place without rules is giving the space up.
    pub(super) rules: Vec<Rule>,
    /// The pins that do not count here.
    pub(super) ignored: &'static [Reason],
    /// The reasons that end, each with its time from the snapshot's mark.
    pub(super) limits: &'static [(Reason, Duration)],
    /// How long a snapshot outlasts its last reason.
    pub(super) grace: Option<Duration>,
}

impl Policy {
    /// `keep` has a template's numbers.
    pub(super) fn store(keep: &BTreeMap<String, u64>) -> Self {
        let count = |name: &str| usize::try_from(*keep.get(name)?).ok();
        let [last, days, weeks, months] = BACKUP_RULES.map(count);
        // Worse snapshots never take the place of better ones.
        let grades = &[States, WithTrees, Intact];
        let rules = vec![
            Rule(
                Recent,
                grades,
                |one| !is_change(one) && !is_undo(one),
                Last(Moment),
                last.unwrap_or(3).max(1),
            ),
            Rule(Recent, grades, is_change, First(Moment), 6),
            Rule(Recent, grades, is_change, First(TenMinutes), 6),
            LAST_HOUR,
            Rule(Hourly, grades, is_change, First(Hour), 12),
            Rule(Daily, grades, any, Last(Day), days.unwrap_or(7)),
            Rule(Weekly, grades, any, Last(Week), weeks.unwrap_or(4)),
            Rule(Monthly, grades, any, Last(Month), months.unwrap_or(3)),
            Rule(BeforeLoss, &[States], |one| one.protected, Newest, 10),
            Rule(BeforeLoss, &[States], |one| one.protected, Largest, 10),
            Rule(Archived, &[Archives], any, Newest, 10),
            Rule(Undo, &[States], is_undo, Newest, 10),
        ];
        Self { rules, grace: Some(DAY), ..Self::default() }
    }

    /// A keeper is there for the loss of a disk, and shares its own with spaces. So it has far less history.
    pub(super) fn keeper() -> Self {
        let mut policy = Self { ignored: &[], ..Self::without_history() };
        policy.rules.extend(Self::inherited().rules);
        policy.rules.extend([
            LAST_HOUR,
            Rule(BeforeLoss, &[States], |one| one.protected, Newest, 3),
            Rule(Archived, &[DistinctArchives], any, Newest, 3),
        ]);
        policy
    }

    /// For a keeper on which a backup needs the room of this space's history, or that must hand the space over.
    pub(super) fn without_history() -> Self {
        let rules = vec![
            Rule(Recent, &[States], any, Newest, 1),
            Rule(LastGood, &[WithTrees], any, Newest, 1),
            Rule(Archived, &[DistinctArchives], any, Newest, 1),
        ];
        let limits = &[
            (Archived, MONTH),
            (BeforeLoss, WEEK),
            (LeftBehind, WEEK),
            (Baseline, WEEK),
            (WayBack, WEEK),
        ];
        Self { rules, ignored: &[WayBack], limits, grace: None }
    }

    /// For a keeper's snapshots of a removed server. Nobody can mark those, so no reason has a limit.
    pub(super) fn inherited() -> Self {
        let both = &[States, Work];
        let rules = vec![
            Rule(Requested, both, is_requested, Newest, 3),
            Rule(Undo, both, is_undo, Newest, 3),
            Rule(
                Recent,
                both,
                |one| !is_change(one) && !is_requested(one) && !is_undo(one),
                Newest,
                3,
            ),
            Rule(Recent, both, |one| !is_undo(one), First(Moment), 6),
            Rule(Recent, both, any, First(TenMinutes), 3),
            Rule(Hourly, both, any, First(Hour), 3),
            Rule(Daily, both, any, First(Day), 2),
            Rule(LastGood, both, Snapshot::is_intact, Newest, 1),
        ];
        Self { rules, ..Self::default() }
    }

    /// For a space that no longer needs backups. Its loose volumes outlast it.
    pub(super) fn ended() -> Self {
        Self { ignored: &[Latest, LeftBehind, Baseline, WayBack], ..Self::default() }
    }

    /// For a keeper that must have nothing of the space. It holds only what a space waits for, and newer work.
    pub(super) fn forbidden() -> Self {
        Self { ignored: &[Latest, LeftBehind, Baseline, WayBack, LooseVolume], ..Self::default() }
    }

    pub(super) fn limit(&self, reason: Reason) -> Option<Duration> {
        self.limits.iter().find(|(limited, _)| *limited == reason).map(|(_, limit)| *limit)
    }

    /// Returns the snapshots to which the rules give a reason.
    pub(super) fn select<'a>(
        &self,
        all: &'a [Snapshot],
        has_passed: &impl Fn(Timestamp, Duration) -> bool,
    ) -> Vec<(&'a Snapshot, Reason)> {
        let (mut lists, mut selected) = (BTreeMap::new(), Vec::new());
        for &Rule(reason, series, counts, pick, count) in &self.rules {
            for series in series {
                let list = lists.entry(series).or_insert_with(|| series.of(all));
                let counted = list.iter().copied().filter(|one| counts(one)).collect();
                let picked = pick.apply(counted, has_passed).into_iter().take(count);
                selected.extend(picked.map(|one| (one, reason)));
            }
        }
        selected
    }
}

/// Gives a reason to snapshots. In each of the series, it picks among those that pass the filter, up to the count.
pub(super) struct Rule(pub(super) Reason, &'static [Series], fn(&Snapshot) -> bool, Pick, usize);

fn any(_: &Snapshot) -> bool {
    true
}

pub(super) fn is_change(one: &Snapshot) -> bool {
    one.reason == BackupReason::Changed
}

fn is_requested(one: &Snapshot) -> bool {
    one.reason == BackupReason::Requested
}

/// Such a snapshot displaces no other one, which the restore may be about to read.
fn is_undo(one: &Snapshot) -> bool {
    one.reason == BackupReason::BeforeRestore
}

/// Snapshots that can take each other's place.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Series {
    /// All but those of archives.
    States,
    WithTrees,
    Intact,
    /// The states with work of a user. A reboot or a change of place leads to one without any.
    Work,
    Archives,
    /// Without those whose archives a later backup has too.
    DistinctArchives,
}

impl Series {
    fn of(self, all: &[Snapshot]) -> Vec<&Snapshot> {
        let (archives, states): (Vec<_>, Vec<_>) =
            all.iter().partition(|one| one.reason == BackupReason::Archived);
        let list = if matches!(self, Archives | DistinctArchives) { archives } else { states };
        let belongs = |position: usize, one: &Snapshot| match self {
            States | Archives => true,
            WithTrees => has_all_trees(one),
            Intact => one.is_intact(),
            Work => list.get(position + 1).is_none_or(|older| {
                one.added > 0 && older.reference.repository == one.reference.repository
            }),
            DistinctArchives => !list.iter().take(position).any(|later| {
                (later.time, later.generation, &later.roots)
                    == (one.time, one.generation, &one.roots)
                    && has_all_trees(later)
            }),
        };
        (0..).zip(&list).filter(|(at, one)| belongs(*at, one)).map(|(_, one)| *one).collect()
    }
}

#[derive(Clone, Copy)]
enum Pick {
    Newest,
    Largest,
    /// The first of each period, which the older list of a server that is cut off also names.
    First(Period),
    Last(Period),
    /// One for every minute of the last hour. So a file that has existed for a minute stays within reach for an hour.
    EachMinute,
}

impl Pick {
    fn apply<'a>(
        self,
        mut list: Vec<&'a Snapshot>,
        has_passed: &impl Fn(Timestamp, Duration) -> bool,
    ) -> Vec<&'a Snapshot> {
        match self {
            Newest => {}
            Largest => list.sort_by_key(|one| Reverse(one.bytes())),
            Last(period) => list.dedup_by_key(|one| period.of(one)),
            First(period) => {
                let periods = list.chunk_by(|a, b| period.of(a) == period.of(b));
                list = periods.filter_map(|all| all.last().copied()).collect();
            }
            EachMinute => {
                // The files of a snapshot may have lasted until the next one.
                let pairs = list.iter().copied().skip(1).zip(list.iter().map(|next| next.time));
                let recent = pairs.take_while(|(_, end)| !has_passed(*end, DAY / 24));
                let mut kept = Vec::<&Snapshot>::new();
                for (one, end) in Vec::from_iter(recent).into_iter().rev() {
                    if kept.last().is_none_or(|last| last.time.0.abs_diff(end.0) > 60_000) {
                        kept.push(one);
                    }
                }
                list = kept.into_iter().rev().collect();
            }
        }
        list
    }
}

/// A period in UTC.
#[derive(Clone, Copy)]
pub(super) enum Period {
    Moment,
    TenMinutes,
    Hour,
    Day,
    Week,
    Month,
}

impl Period {
    /// Returns a number that the snapshots of one period share.
    pub(super) fn of(self, snapshot: &Snapshot) -> i64 {
        let Timestamp(time) = snapshot.time;
        let day = time.div_euclid(86_400_000);
        match self {
            Moment => time,
            TenMinutes => time.div_euclid(600_000),
            Hour => time.div_euclid(3_600_000),
            Day => day,
            // Weeks begin on Monday, and 1970 began on a Thursday.
            Week => (day + 3).div_euclid(7),
            Month => {
                let time = jiff::Timestamp::from_millisecond(time).unwrap_or_default();
                day - i64::from(jiff::tz::Offset::UTC.to_datetime(time).day())
            }
        }
    }
}
