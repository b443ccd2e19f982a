//! The small charts of a space's usage in the last minutes.

/// A series with its scale.
pub(super) struct Chart<'a> {
    samples: &'a [u64],
    /// The value at the upper edge.
    pub(super) top: u64,
}

impl<'a> Chart<'a> {
    /// The scale ends at the limit, or else at a power of two of `unit` that no sample exceeds.
    pub(super) fn new(samples: &'a [u64], limit: Option<u64>, unit: u64) -> Self {
        let highest = samples.iter().copied().max().unwrap_or(0);
        let round =
            highest.div_ceil(unit).checked_next_power_of_two().unwrap_or(1).saturating_mul(unit);
        Self { samples, top: limit.filter(|limit| *limit >= highest.max(1)).unwrap_or(round) }
    }

    /// Returns the top of a series in thousandths of a core.
    pub(super) fn top_in_cores(&self) -> String {
        let cores = format!("{}.{:03}", self.top / 1000, self.top % 1000);
        format!(
            "{} {}",
            cores.trim_end_matches('0').trim_end_matches('.'),
            if self.top == 1000 { "core" } else { "cores" }
        )
    }

    pub(super) fn minutes(&self) -> usize {
        self.samples.len().saturating_sub(1)
    }

    /// Returns the series as an SVG path in a square of 100 units.
    pub(super) fn line(&self) -> String {
        let point = |(at, used): (usize, &u64)| {
            format!(
                "{} {}",
                at * 100 / self.minutes().max(1),
                100 - (used.saturating_mul(100) / self.top).min(100)
            )
        };
        format!("M{}", self.samples.iter().enumerate().map(point).collect::<Vec<_>>().join("L"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_minute_is_on_the_right_and_the_scale_is_round() {
        let chart = Chart::new(&[0, 3000, 1000], None, 1000);
        assert_eq!([chart.line(), chart.top_in_cores()], ["M0 100L50 25L100 75", "4 cores"]);
        assert_eq!(
            Chart::new(&[10, 20], None, 1000).line(),
            "M0 99L100 98",
            "an idle space looks idle"
        );
        assert_eq!(Chart::new(&[10], Some(500), 1000).top_in_cores(), "0.5 cores");
    }
}
