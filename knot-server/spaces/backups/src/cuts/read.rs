//! Reads backups into an empty replica, and finds out whether anything is missing.
//!
//! During a partition, each side has its own writer. So a reader merges all recent writers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, stream};
use knot_core::{
    clock::Timestamp,
    id::{ChangeHash, DocId},
    record::Tombstone,
    replica::{EditError, Replica},
    sync::{DocHeads, Updates},
};

use super::{
    Error, Manifest, Moment, Series, SeriesId, Source,
    format::{Log, Part},
    series::CONCURRENT_REQUESTS,
};
use crate::bucket;

/// The number of parts that are downloaded at the same time.
const CONCURRENT_PARTS: usize = 3;
/// The number of documents in one commit.
const DOCUMENTS_PER_COMMIT: usize = 500;
/// A cut that seems further ahead than this is from a wrong clock, and never counts as the newest.
const MAX_CLOCK_LEAD: Duration = Duration::from_secs(86_400);
/// A cut stands for later times only this long.
const MAX_CUT_AGE: Duration = Duration::from_secs(5 * 60);

/// The result of reading backups.
#[derive(Debug, Default)]
pub struct Report {
    /// The newest series whose base was intact.
    pub series: Option<SeriesId>,
    /// The newest cut.
    pub newest: Moment,
    /// The longest time between two logs since that base.
    pub longest_pause: Duration,
    /// The objects that were skipped, each with the reason. Others may have made up for them.
    pub skipped: Vec<String>,
    /// The bases and logs for which nothing makes up.
    pub lost: Vec<String>,
    /// The documents that lack changes.
    pub missing: BTreeSet<DocId>,
}

impl Report {
    /// Returns whether the replica holds everything that was backed up.
    pub fn is_complete(&self) -> bool {
        self.lost.is_empty() && self.missing.is_empty()
    }
}

/// Merges the backups in a store into an empty replica, whose id must not be that of a server.
///
/// `progress` receives the number of objects read, and the expected total.
///
/// # Errors
/// The store or the replica fails, or nothing can be read.
pub async fn read_into(
    replica: &Replica,
    source: &Source,
    progress: &mut dyn FnMut(usize, usize),
) -> Result<Report, Error> {
    let all = Series::list(source).await?;
    let latest = Timestamp::now().plus(MAX_CLOCK_LEAD);
    let writers = by_writer(&all, latest);
    let recent = writers.iter().filter_map(|series| series.last());
    let total =
        recent.filter(|one| !one.logs.is_empty()).map(|one| one.base.len() + one.logs.len());
    let (total, mut done) = (total.sum::<usize>(), 0);
    let mut reader = Reader {
        replica,
        source,
        latest,
        progress: &mut || {
            done += 1;
            progress(done, total.max(done));
        },
        tombstones: BTreeMap::new(),
        unconfirmed: BTreeSet::new(),
        report: Report::default(),
    };
    // All bases come first: the logs of a writer without one depend on those of other writers.
    let mut with_logs = Vec::new();
    for series in &writers {
        if reader.report.series.is_none() || series.iter().any(|one| !one.logs.is_empty()) {
            with_logs.extend(reader.read_newest_base(series).await?);
        }
    }
    with_logs.sort_by_key(|series| series.id);
    for series in with_logs {
        reader.read_logs(series).await?;
    }
    reader.finish(&all).await
}

/// Groups series by writer. The writer with the newest series up to `latest` comes first.
fn by_writer(all: &[Series], latest: Timestamp) -> Vec<Vec<&Series>> {
    let mut writers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for series in all {
        writers.entry(series.id.writer).or_default().push(series);
    }
    let mut writers: Vec<_> = writers.into_values().collect();
    writers.sort_by_key(|all| all.iter().map(|one| one.id.time).rfind(|time| *time <= latest));
    writers.reverse();
    writers
}

struct Reader<'a> {
    replica: &'a Replica,
    source: &'a Source,
    /// The latest plausible time of a cut.
    latest: Timestamp,
    progress: &'a mut dyn FnMut(),
    /// Merged last, because the replica would drop the content of deleted documents.
    tombstones: BTreeMap<DocId, Tombstone>,
    /// Heads that an object has named, and that the replica did not hold then.
    unconfirmed: BTreeSet<DocHeads>,
    report: Report,
}

impl Reader<'_> {
    /// Reads the newest intact base of one writer. Returns the series from there on.
    async fn read_newest_base<'s>(&mut self, all: &[&'s Series]) -> Result<Vec<&'s Series>, Error> {
        let mut needed = Vec::new();
        for series in all.iter().rev() {
            needed.push(*series);
            if self.read_base(series).await? {
                break;
            }
        }
        Ok(needed)
    }

    /// Returns whether the base is intact.
    async fn read_base(&mut self, series: &Series) -> Result<bool, Error> {
        let Some(manifest) = &series.manifest else {
            if series.lists_manifest() {
                self.usable(self.source.read::<Manifest>(series.id.manifest()).await)?;
            }
            return Ok(false);
        };
        let (mut parts, mut intact) = (parts(self.source, series), true);
        while let Some(part) = parts.next().await {
            match part {
                Err(Error::OtherKey(_)) => return Ok(false),
                part => match self.usable(part)? {
                    Some(part) => self.merge(part).await?,
                    None => intact = false,
                },
            }
        }
        if intact && self.note(&manifest.moment) {
            self.report.series = Some(series.id);
        }
        Ok(intact)
    }

    async fn read_logs(&mut self, series: &Series) -> Result<(), Error> {
        // A later base makes up for the gaps of other series.
        let is_needed = Some(series.id) >= self.report.series && series.id.time <= self.latest;
        let numbers: Vec<_> = series.logs.keys().copied().chain(series.unlisted_logs()).collect();
        let mut logs = logs(self.source, series.id, numbers);
        let (mut expected, mut previous) = (0, None);
        while let Some((number, log)) = logs.next().await {
            let log = match log {
                Err(Error::OtherKey(_) | Error::Bucket(bucket::Error::Missing(_))) => continue,
                log => self.usable(log)?,
            };
            let log = log.filter(|log| !self.source.is_voided_time(log.moment.time));
            let Some(Log { moment, data, earlier }) = log else { continue };
            if is_needed && number >= expected + 2 {
                self.report.lost.push(format!(
                    "logs {expected} to {} of {}",
                    number - 1,
                    series.id
                ));
                self.unconfirmed.extend(earlier);
            }
            if let Some(previous) = previous.replace(moment.time).filter(|_| is_needed) {
                let pause = Duration::from_millis(moment.time.0.abs_diff(previous.0));
                self.report.longest_pause = self.report.longest_pause.max(pause);
            }
            expected = number + 1;
            self.merge(data).await?;
            self.note(&moment);
        }
        Ok(())
    }

    /// Returns an object, or notes why it is skipped.
    fn usable<T>(&mut self, read: Result<T, Error>) -> Result<Option<T>, Error> {
        (self.progress)();
        match read {
            Err(error) if error.is_of_one_object() => {
                self.report.skipped.push(error.to_string());
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Notes a cut that was read. Returns whether it is the newest one so far.
    fn note(&mut self, moment: &Moment) -> bool {
        let rank = |time| (time != Timestamp::default(), time <= self.latest, time);
        let is_newest = rank(moment.time) > rank(self.report.newest.time);
        if is_newest {
            self.report.newest = moment.clone();
        }
        is_newest
    }

    async fn merge(&mut self, Part { updates, heads }: Part) -> Result<(), Error> {
        let Updates { mut changes, tombstones, records, .. } = updates;
        self.tombstones.extend(tombstones.into_iter().map(|one| (one.doc, one)));
        let lacking = self.not_held(heads).await?;
        let wanted: BTreeSet<_> = lacking.iter().map(|one| one.doc).collect();
        changes.retain(|one| wanted.contains(&one.doc));
        for some in changes.chunks(DOCUMENTS_PER_COMMIT) {
            let updates = Updates { changes: some.to_vec(), ..Updates::default() };
            match self.replica.merge(updates).await {
                // The report lists the document as missing, unless another object has the change.
                Err(EditError::Invalid(why)) => tracing::warn!(why, "skipped an invalid change"),
                merged => merged?,
            }
        }
        self.replica.merge(Updates { records, ..Updates::default() }).await?;
        let still_lacking = self.not_held(lacking).await?;
        self.unconfirmed.extend(still_lacking);
        Ok(())
    }

    async fn not_held(&self, all: Vec<DocHeads>) -> Result<Vec<DocHeads>, Error> {
        let mut lacking = Vec::new();
        for one in all {
            if !self.replica.holds(one.doc, &one.heads).await? {
                lacking.push(one);
            }
        }
        Ok(lacking)
    }

    async fn finish(mut self, all: &[Series]) -> Result<Report, Error> {
        let tombstones = self.tombstones.values().copied().collect();
        self.replica.merge(Updates { tombstones, ..Updates::default() }).await?;
        let missing = self.not_held(self.unconfirmed.iter().cloned().collect()).await?;
        self.report.missing = missing.into_iter().map(|one| one.doc).collect();
        let complete =
            all.iter().filter(|one| one.manifest.is_some() && one.id.time <= self.latest);
        for later in complete.filter(|one| Some(one.id) > self.report.series) {
            if !is_reached_by_logs(later, &self.report, all) {
                self.report.lost.push(format!(
                    "the base of {}, which is damaged or needs another key",
                    later.id
                ));
            }
        }
        if self.replica.root().count == 0 || all.iter().all(|one| one.manifest.is_none()) {
            return Err(Error::Empty);
        }
        Ok(self.report)
    }
}

/// Returns whether the logs after the last intact base make up for a later one.
fn is_reached_by_logs(later: &Series, report: &Report, all: &[Series]) -> bool {
    let intact = all.iter().find(|one| Some(one.id) == report.series);
    intact.is_some_and(|one| one.id.writer == later.id.writer && !one.logs.is_empty())
        && report.newest.time >= later.id.time
}

/// Returns the heads that documents had at a time: those of the last cut of each writer up to then.
/// Empty if no cut is close enough.
///
/// # Errors
/// The store fails.
pub async fn heads_at(source: &Source, time: Timestamp) -> Result<Vec<DocHeads>, Error> {
    let all = Series::list(source).await?;
    let mut merged: BTreeMap<DocId, BTreeSet<ChangeHash>> = BTreeMap::new();
    for writer in by_writer(&all, time) {
        let Some(series) = writer.iter().rfind(|one| one.id.time <= time) else { continue };
        match series_heads_at(source, series, time).await {
            Err(error) if error.is_of_one_object() => return Ok(Vec::new()),
            heads => {
                heads?.into_iter().for_each(|(doc, one)| merged.entry(doc).or_default().extend(one))
            }
        }
    }
    Ok(merged.into_iter().map(|(doc, all)| DocHeads { doc, heads: Vec::from_iter(all) }).collect())
}

async fn series_heads_at(
    source: &Source,
    series: &Series,
    time: Timestamp,
) -> Result<BTreeMap<DocId, Vec<ChangeHash>>, Error> {
    let base = series.manifest.as_ref().map(|manifest| manifest.moment.time);
    let Some(mut cut) = base.filter(|base| *base <= time) else { return Ok(BTreeMap::new()) };
    let mut heads = BTreeMap::new();
    let mut logs = logs(source, series.id, series.logs.keys().copied().collect());
    while let Some((_, log)) = logs.next().await {
        let Log { moment, data, .. } = log?;
        if moment.time > time || source.is_voided_time(moment.time) {
            break;
        } else if moment.time > cut {
            cut = moment.time;
            heads.extend(data.heads.into_iter().map(|one| (one.doc, one.heads)));
        }
    }
    if cut.plus(MAX_CUT_AGE) < time {
        return Ok(BTreeMap::new());
    }
    let mut parts = parts(source, series);
    while let Some(part) = parts.next().await {
        for one in part?.heads {
            heads.entry(one.doc).or_insert(one.heads);
        }
    }
    Ok(heads)
}

/// Downloads every object of a series, and checks its signature. Returns the unusable ones.
///
/// # Errors
/// The store fails.
pub async fn verify(source: &Source, series: &Series) -> Result<Vec<Error>, Error> {
    let listed = series.logs.keys().copied();
    // Asking for each predecessor shows the gaps.
    let numbers: BTreeSet<_> = listed.flat_map(|one| [one.saturating_sub(1), one]).collect();
    let logs = logs(source, series.id, Vec::from_iter(numbers)).map(|(_, log)| log.err());
    let mut errors: Vec<_> = parts(source, series).map(Result::err).chain(logs).collect().await;
    if series.lists_manifest() {
        errors.push(source.read::<Manifest>(series.id.manifest()).await.err());
    }
    let sort = |error: Error| if error.is_of_one_object() { Ok(error) } else { Err(error) };
    errors.into_iter().flatten().map(sort).collect()
}

fn parts(source: &Source, series: &Series) -> impl Stream<Item = Result<Part, Error>> {
    let count = series.manifest.as_ref().map_or(0, |manifest| manifest.parts);
    stream::iter(0..count).map(|n| source.read(series.id.part(n))).buffered(CONCURRENT_PARTS)
}

fn logs(
    source: &Source,
    series: SeriesId,
    numbers: Vec<u64>,
) -> impl Stream<Item = (u64, Result<Log, Error>)> {
    let read = move |number| async move { (number, source.read(series.log(number)).await) };
    stream::iter(numbers).map(read).buffered(CONCURRENT_REQUESTS)
}
