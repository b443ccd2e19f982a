//! The names of series and their objects, and the list of all series in a store.

use std::{collections::BTreeMap, fmt};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use knot_core::clock::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Error, Manifest, Source};
use crate::bucket::Object;

/// The number of small objects that are requested at the same time.
pub(super) const CONCURRENT_REQUESTS: usize = 16;
/// Listings can lag, so readers ask for this many further logs by name.
const UNLISTED_LOGS: u64 = 3;

/// The name of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SeriesId {
    /// When the series began.
    pub time: Timestamp,
    /// The random number of its writer. A writer's later cuts contain its earlier ones.
    pub writer: u64,
}

impl fmt::Display for SeriesId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.time.to_string().replace(['-', ':'], ""), self.writer)
    }
}

impl SeriesId {
    pub(super) fn of_object(name: &str) -> Option<Self> {
        let (time, writer) = name.split('/').nth(1)?.split_once('-')?;
        let time = Timestamp(time.parse::<jiff::Timestamp>().ok()?.as_millisecond());
        Some(Self { time, writer: u64::from_str_radix(writer, 16).ok()? })
    }

    pub(super) fn manifest(self) -> String {
        format!("cut/{self}/manifest")
    }

    pub(super) fn part(self, number: u64) -> String {
        format!("cut/{self}/base-{number:06}.age")
    }

    pub(super) fn log(self, number: u64) -> String {
        format!("cut/{self}/log-{number:06}.age")
    }
}

/// A base and its logs, as the store lists them.
#[derive(Clone, Debug)]
pub struct Series {
    /// The name.
    pub id: SeriesId,
    /// The description of the base; `None` unless that is complete and from this cluster.
    pub manifest: Option<Manifest>,
    /// The parts of the base, and its manifest.
    pub base: Vec<Object>,
    /// The logs by number.
    pub logs: BTreeMap<u64, Object>,
    /// Whether its later objects are voided.
    is_cut_off: bool,
}

impl Series {
    /// Returns all series, oldest first.
    ///
    /// # Errors
    /// The store fails, or has backups in a newer format.
    pub async fn list(source: &Source) -> Result<Vec<Self>, Error> {
        let mut all = BTreeMap::new();
        for object in source.bucket.list("cut").await? {
            let id = SeriesId::of_object(&object.name);
            let Some(id) = id.filter(|id| !source.is_voided_time(id.time)) else { continue };
            let empty = Self {
                id,
                manifest: None,
                base: Vec::new(),
                logs: BTreeMap::new(),
                is_cut_off: false,
            };
            let series = all.entry(id).or_insert(empty);
            match log_number(&object.name) {
                _ if source.is_voided(&object) => series.is_cut_off = true,
                Some(number) => drop(series.logs.insert(number, object)),
                None => series.base.push(object),
            }
        }
        let described = all.into_values().map(|mut series| async move {
            if !series.is_cut_off || series.lists_manifest() {
                let manifest = source.read_valid::<Manifest>(series.id.manifest()).await?;
                series.manifest = manifest.filter(|one| !source.is_voided_time(one.moment.time));
            }
            Ok(series)
        });
        stream::iter(described).buffered(CONCURRENT_REQUESTS).try_collect().await
    }

    pub(super) fn lists_manifest(&self) -> bool {
        self.base.iter().any(|object| object.name == self.id.manifest())
    }

    /// Returns the numbers of the logs that may exist, although the listing lacks them.
    pub(super) fn unlisted_logs(&self) -> impl Iterator<Item = u64> {
        let next = self.logs.keys().last().map_or(0, |last| last.saturating_add(1));
        next..next.saturating_add(if self.is_cut_off { 0 } else { UNLISTED_LOGS })
    }
}

fn log_number(name: &str) -> Option<u64> {
    name.rsplit_once("/log-")?.1.strip_suffix(".age")?.parse().ok()
}
