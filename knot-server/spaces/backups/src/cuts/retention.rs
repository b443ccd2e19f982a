//! Decides which series are no longer needed, and deletes them.
//!
//! Retention counts the days, weeks and months that have a base, and never the time that has
//! passed. So a clock that jumps ten years ahead costs as much as one more day, week and month.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use jiff::tz::TimeZone;
use knot_core::{clock::Timestamp, model::BackupSettings};
use uuid::Uuid;

use super::{Error, Series, SeriesId, Source, series::CONCURRENT_REQUESTS, void};
use crate::bucket::{Bucket, Object};

/// The number of bases that are kept with their logs, whatever the settings say.
const ALWAYS_KEPT: usize = 3;
/// How long the pin of an interrupted restore has an effect.
const PIN_LIFETIME: Duration = Duration::from_secs(2 * 86_400);

/// The part of a series to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keep {
    Everything,
    Base,
    Nothing,
}

/// The series that retention keeps.
#[derive(Debug)]
struct Plan {
    /// All series from this one on are kept with their logs. `None` keeps all.
    first_recent: Option<SeriesId>,
    bases: BTreeSet<SeriesId>,
    tested: Option<SeriesId>,
}

impl Plan {
    /// `bases` are the series with a complete base, oldest first.
    fn new(
        bases: &[SeriesId],
        settings: &BackupSettings,
        tested: Option<SeriesId>,
        now: Timestamp,
    ) -> Self {
        let bases: Vec<_> = bases.iter().copied().filter(|base| base.time <= now).collect();
        // The current period has only begun, so it does not count.
        let first_of_each = |period: fn(Timestamp) -> i64, count: u64| {
            let periods = bases.chunk_by(move |a, b| period(a.time) == period(b.time)).rev();
            periods.zip(0..=count).filter_map(|(bases, _)| bases.first().copied())
        };
        let by_days = first_of_each(day, settings.keep_days).last();
        let weeks = first_of_each(week, settings.keep_weeks);
        Self {
            first_recent: by_days.min(bases.iter().copied().nth_back(ALWAYS_KEPT - 1)),
            bases: weeks.chain(first_of_each(month, settings.keep_months)).collect(),
            tested,
        }
    }

    fn keep(&self, series: SeriesId) -> Keep {
        if Some(series) >= self.first_recent || Some(series) == self.tested {
            Keep::Everything
        } else if self.bases.contains(&series) {
            Keep::Base
        } else {
            Keep::Nothing
        }
    }
}

fn day(time: Timestamp) -> i64 {
    time.0.div_euclid(86_400_000)
}

/// Weeks begin on Monday, and day 0 was a Thursday.
fn week(time: Timestamp) -> i64 {
    (day(time) + 3).div_euclid(7)
}

fn month(time: Timestamp) -> i64 {
    let time = jiff::Timestamp::from_millisecond(time.0).unwrap_or_default();
    let date = TimeZone::UTC.to_datetime(time);
    i64::from(date.year()) * 12 + i64::from(date.month())
}

/// Deletes the series that the settings no longer keep, except the `tested` one. Returns the number
/// of bytes deleted.
///
/// # Errors
/// The store fails or refuses, or a restore has pinned it. The rest is still consistent.
pub async fn prune(
    source: &Source,
    settings: &BackupSettings,
    tested: Option<SeriesId>,
    now: Timestamp,
) -> Result<u64, Error> {
    // Void bases must not take the place of others.
    let (bucket, valid) = (&source.bucket, void::hide(source.clone()).await?);
    let all = Series::list(&valid).await?;
    let bases: Vec<_> = all.iter().filter(|one| one.manifest.is_some()).map(|one| one.id).collect();
    let plan = Plan::new(&bases, settings, tested, now);
    let mut deleted = 0;
    for Series { id, base, logs, .. } in all {
        let keep = plan.keep(id);
        // The last log goes first, so that an interruption leaves no gap.
        let logs = logs.into_values().rev().filter(|_| keep != Keep::Everything);
        let objects: Vec<_> =
            logs.chain(base.into_iter().filter(|_| keep == Keep::Nothing)).collect();
        if objects.is_empty() {
            continue;
        }
        check_pins(bucket, now).await?;
        if keep == Keep::Nothing {
            bucket.delete(&id.manifest()).await?;
        }
        deleted += delete_all(bucket, objects).await?;
    }
    if valid.bucket.is_view() {
        let is_old = |id| plan.keep(id) != Keep::Everything;
        let mut void = bucket.list("cut").await?;
        void.retain(|Object { name, .. }| {
            valid.bucket.hides(name) && SeriesId::of_object(name).is_some_and(is_old)
        });
        if !void.is_empty() {
            check_pins(bucket, now).await?;
            deleted += delete_all(bucket, void).await?;
        }
    }
    Ok(deleted)
}

async fn check_pins(bucket: &Bucket, now: Timestamp) -> Result<(), Error> {
    let pins = bucket.list("pin").await?;
    let is_pinned = pins.iter().any(|pin| pin.created.plus(PIN_LIFETIME) > now);
    if is_pinned { Err(Error::Pinned) } else { Ok(()) }
}

/// Returns the number of bytes deleted.
async fn delete_all(bucket: &Bucket, objects: Vec<Object>) -> Result<u64, Error> {
    let size = objects.iter().map(|object| object.size).sum();
    let delete = |object: Object| async move { bucket.delete(&object.name).await };
    stream::iter(objects).map(delete).buffered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
    Ok(size)
}

/// Suspends pruning while `work` runs. Also runs it if the store is read-only.
pub async fn pinned<T>(bucket: &Bucket, work: impl Future<Output = T>) -> T {
    let name = format!("pin/{}", Uuid::new_v4());
    if let Err(error) = bucket.create(&name, Bytes::new()).await {
        tracing::debug!(%error, "cannot pin the backups");
    }
    let result = work.await;
    // A pin that remains expires by itself.
    bucket.delete(&name).await.ok();
    result
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(day: i64) -> SeriesId {
        SeriesId { time: Timestamp(day * 86_400_000), writer: 1 }
    }

    fn settings(keep_days: u64, keep_weeks: u64, keep_months: u64) -> BackupSettings {
        BackupSettings { keep_days, keep_weeks, keep_months, ..BackupSettings::default() }
    }

    #[test]
    fn daily_pruning_leaves_a_week_of_logs_and_a_year_of_bases() {
        let mut bases = Vec::new();
        for day in 0..800 {
            bases.push(at(day));
            let plan = Plan::new(&bases, &settings(7, 4, 12), None, at(day).time);
            bases.retain(|base| plan.keep(*base) != Keep::Nothing);
            assert_eq!(plan.keep(at((day - 7).max(0))), Keep::Everything);
            assert!(bases[0] <= at((day - 365).max(0)) && bases.len() <= 8 + 5 + 13);
        }
    }

    proptest! {
        #[test]
        fn the_newest_bases_and_the_tested_one_always_remain(
            days in prop::collection::btree_set(0..2_000_i64, 1..40),
            keep in [0..3_u64, 0..3, 0..3],
            tested: prop::sample::Index,
            now in 0..9_000_i64,
        ) {
            let bases: Vec<_> = days.into_iter().map(at).collect();
            let tested = tested.get(&bases);
            let settings = settings(keep[0], keep[1], keep[2]);
            let plan = Plan::new(&bases, &settings, Some(*tested), at(now).time);
            for base in bases.iter().rev().take(ALWAYS_KEPT).chain([tested]) {
                prop_assert_eq!(plan.keep(*base), Keep::Everything);
            }
        }
    }
}
