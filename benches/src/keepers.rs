//! The gains and costs of keepers, on three servers with local spaces.
//! `docs/src/benchmarks.md` has the method.
//!
//! The spaces run on the first server, and the client uses the second. Name a row to run it alone,
//! and add numbers to replace its defaults:
//!
//! - `loss SPACES FILES SECONDS` needs ten minutes to include the merging of indexes.
//! - `crowded SPACES FILES SECONDS MEGABYTES MEGABITS` is `loss` while one space ships a large file over a limited link.
//!   It needs root.
//! - `pauses FILES SECONDS` runs for these seconds three times: without keepers, with edits, and with a growing log.
//! - `memory FILES` compares the home's memory for a backup with that for ten times the files.
//! - `continue MEGABYTES FILES`
//! - `build UNITS FILES ROUNDS` must span several checks for changes.
//! - `idle SPACES FILES SECONDS` needs 3600 seconds to include the full check of every space.

mod build;
mod continuing;
mod idle;
mod loss;
mod memory;
mod pauses;
mod site;

use crate::BenchResult;

const ROWS: [&str; 7] = ["loss", "crowded", "pauses", "memory", "continue", "build", "idle"];

/// Measures the row that the first argument names, with the sizes that follow. Without arguments, measures all rows.
pub(crate) async fn measure(arguments: &[String]) -> BenchResult<()> {
    let Some((row, sizes)) = arguments.split_first() else {
        for row in ROWS {
            measure_row(row, &[]).await?;
        }
        return Ok(());
    };
    measure_row(row, sizes).await
}

async fn measure_row(row: &str, given: &[String]) -> BenchResult<()> {
    match row {
        "loss" => loss::measure(sizes([20, 5_000, 600], given)?).await,
        "crowded" => loss::measure_crowded(sizes([20, 5_000, 180, 2_000, 100], given)?),
        "pauses" => pauses::measure(sizes([200_000, 300], given)?).await,
        "memory" => memory::measure(sizes([20_000], given)?).await,
        "continue" => continuing::measure(sizes([1_000, 50_000], given)?).await,
        "build" => build::measure(sizes([300, 5_000, 3], given)?).await,
        "idle" => idle::measure(sizes([200, 1_000, 120], given)?).await,
        _ => Err(format!("unknown row `{row}`: expected one of {}", ROWS.join(", ")).into()),
    }
}

/// Replaces the first defaults with the given numbers.
fn sizes<const N: usize>(mut sizes: [usize; N], given: &[String]) -> BenchResult<[usize; N]> {
    if given.len() > N {
        return Err(format!("too many arguments: this row takes at most {N} numbers").into());
    }
    for (size, text) in sizes.iter_mut().zip(given) {
        let number = text.parse::<usize>().ok().filter(|number| *number > 0);
        *size =
            number.ok_or_else(|| format!("invalid size `{text}`: expected a number above 0"))?;
    }
    Ok(sizes)
}
