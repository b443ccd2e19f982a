//! Counters, gauges and histograms with a fixed number of labels.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use prometheus_client::{
    metrics::{counter, family::Family, gauge, histogram},
    registry::{Metric, Registry},
};

type Labels = Vec<(&'static str, String)>;

/// A metric with `N` labels.
pub struct Labelled<M, const N: usize> {
    names: [&'static str; N],
    family: Family<Labels, M>,
}

pub(crate) type Counter<const N: usize> = Labelled<counter::Counter, N>;
pub(crate) type Gauge<const N: usize> = Labelled<gauge::Gauge<f64, AtomicU64>, N>;
pub(crate) type Histogram<const N: usize> = Labelled<histogram::Histogram, N>;

/// A kind of metric.
pub trait Kind: Clone {
    /// The text that the library appends to the name.
    const SUFFIX: &str = "";
    /// Whether a metric without labels shows 0 before its first use.
    const STARTS_AT_ZERO: bool = false;

    fn create() -> Self;
}

impl Kind for counter::Counter {
    const SUFFIX: &str = "_total";
    const STARTS_AT_ZERO: bool = true;

    fn create() -> Self {
        Self::default()
    }
}

impl Kind for gauge::Gauge<f64, AtomicU64> {
    fn create() -> Self {
        Self::default()
    }
}

impl Kind for histogram::Histogram {
    /// Covers 0.25 ms to 4 minutes.
    fn create() -> Self {
        Self::new(histogram::exponential_buckets(0.000_25, 4.0, 11))
    }
}

impl<M: Kind, const N: usize> Labelled<M, N> {
    pub(super) const SUFFIX: &str = M::SUFFIX;

    pub(super) fn register(
        registry: &mut Registry,
        name: &str,
        help: &str,
        names: [&'static str; N],
    ) -> Self
    where
        Family<Labels, M>: Metric,
    {
        let family: Family<Labels, M> = Family::new_with_constructor(M::create);
        registry.register(name, help.trim().trim_end_matches('.'), family.clone());
        if N == 0 && M::STARTS_AT_ZERO {
            drop(family.get_or_create(&Labels::new()));
        }
        Self { names, family }
    }

    /// Forgets all values, for labels that may no longer exist.
    pub fn clear(&self) {
        self.family.clear();
    }

    fn with(&self, values: [&str; N]) -> M {
        let labels = self.names.into_iter().zip(values.map(str::to_owned)).collect();
        self.family.get_or_create(&labels).clone()
    }
}

impl<const N: usize> Counter<N> {
    pub fn add(&self, labels: [&str; N], count: u64) {
        self.with(labels).inc_by(count);
    }

    /// Copies a count that is kept elsewhere.
    pub fn set(&self, labels: [&str; N], count: u64) {
        self.with(labels).inner().store(count, Relaxed);
    }
}

impl<const N: usize> Gauge<N> {
    pub fn set(&self, labels: [&str; N], value: impl Into<f64>) {
        self.with(labels).set(value.into());
    }

    pub fn add(&self, labels: [&str; N], value: f64) {
        self.with(labels).inc_by(value);
    }
}

impl Gauge<0> {
    /// Counts something until the result is dropped.
    pub fn enter(&'static self) -> Entered {
        self.add([], 1.0);
        Entered(self)
    }

    pub fn get(&self) -> f64 {
        self.with([]).get()
    }
}

/// See [`Gauge::enter`].
pub struct Entered(&'static Gauge<0>);

impl Drop for Entered {
    fn drop(&mut self) {
        self.0.add([], -1.0);
    }
}

impl<const N: usize> Histogram<N> {
    pub fn observe(&self, labels: [&str; N], duration: Duration) {
        self.with(labels).observe(duration.as_secs_f64());
    }
}
