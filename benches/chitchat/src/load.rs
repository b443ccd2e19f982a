//! The load of the benchmark `live`, for knot and for chitchat.

use std::{
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

pub(crate) const NODES: usize = 3;
pub(crate) const ENTRIES: usize = 5_000;
/// Timeout for one round.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns keys with values of 200 bytes. 48 of these are random digits; chitchat can compress the rest.
pub(crate) fn entries() -> Vec<(String, String)> {
    let random = RandomState::new();
    let entry = |n: usize| {
        let digits = [0, 1, 2].map(|part| format!("{:016x}", random.hash_one((n, part)))).concat();
        (format!("instance-{n}"), format!("{digits:x<200}"))
    };
    (0..ENTRIES).map(entry).collect()
}
