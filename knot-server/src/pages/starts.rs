//! How long the spaces of each template take to start.

use std::{collections::HashMap, time::Duration};

use knot_core::{
    id::Id,
    model::{Space, SpaceStatus, Template},
};

use crate::app::App;

/// How many spaces of each template are looked at: the newest ones.
const MAX_SAMPLES: usize = 25;

/// Returns the median time of the latest starts, for each template that has had one.
pub(super) fn median_starts(app: &App) -> HashMap<Id<Template>, Duration> {
    let mut spaces = app.replica.list::<Space>();
    spaces.sort_by_key(|space| space.created);
    let mut samples: HashMap<_, Vec<Option<SpaceStatus>>> = HashMap::new();
    for space in spaces.iter().rev() {
        let records = samples.entry(space.template).or_default();
        if records.len() < MAX_SAMPLES {
            records.push(app.replica.record(space.id(), space.placement.server));
        }
    }
    samples.into_iter().filter_map(|(id, records)| Some((id, median(&records)?))).collect()
}

fn median(records: &[Option<SpaceStatus>]) -> Option<Duration> {
    let took = |status: &SpaceStatus| u64::try_from(status.ready?.0 - status.started.0).ok();
    let mut millis: Vec<_> = records.iter().flatten().filter_map(took).collect();
    millis.sort_unstable();
    millis.get(millis.len() / 2).map(|median| Duration::from_secs(median.div_ceil(1000)))
}
