//! Remembers why the engines that an operator has configured do not work.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use knot_engine::{Error, Platform};
use tokio::time::Instant;

/// How long an error stays before another one replaces it. Each one is logged, and sent to all servers.
const MIN_AGE: Duration = Duration::from_secs(60);

/// The last error of each engine that should work.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    expected: BTreeSet<Platform>,
    errors: BTreeMap<Platform, (String, Instant)>,
}

impl Faults {
    pub(super) fn expecting(platforms: impl IntoIterator<Item = Platform>) -> Self {
        Self { expected: platforms.into_iter().collect(), errors: BTreeMap::new() }
    }

    /// Expects an engine to work from now on, although no setting names it.
    pub(super) fn expect_to_work(&mut self, platform: Platform) {
        self.expected.insert(platform);
    }

    /// Notes an error. Returns whether it is news.
    pub(super) fn note(&mut self, platform: Platform, error: &Error, now: Instant) -> bool {
        let message = error.to_string();
        let is_known = |(last, at): &(String, Instant)| *last == message || now < *at + MIN_AGE;
        let is_new =
            self.expected.contains(&platform) && !self.errors.get(&platform).is_some_and(is_known);
        if is_new {
            self.errors.insert(platform, (message, now));
        }
        is_new
    }

    /// Forgets the error of an engine. Returns whether there was one.
    pub(super) fn clear(&mut self, platform: Platform) -> bool {
        self.errors.remove(&platform).is_some()
    }

    /// Returns the errors by the name of their platform.
    pub(crate) fn messages(&self) -> BTreeMap<String, String> {
        self.errors.iter().map(|(on, (message, _))| (on.to_string(), message.clone())).collect()
    }
}
