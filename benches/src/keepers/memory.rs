//! The memory that a home needs for the backups of a space, compared with a space that has a tenth of the files.

use super::site::{HOME, Site};
use crate::{
    BenchResult,
    table::{self, Aim, Figure},
    usage::{Memory, megabytes, take_peak},
};

pub(super) async fn measure([files]: [usize; 1]) -> BenchResult<()> {
    println!("The home's memory for a first backup, and for one of a single change");
    let (theirs, ours) = (growth(files).await?, growth(10 * files).await?);
    let label = format!("The home's additional memory for backups of {} files", 10 * files);
    table::row(&label, ours, (&format!("{files} files"), theirs), Aim::AtMost(3.0));
    Ok(())
}

/// Returns by how much the resident memory of a new home grows at most.
async fn growth(files: usize) -> BenchResult<Figure> {
    let site = Site::start()?;
    site.add_tree(files).await?;
    let home = site.0.pid(HOME);
    take_peak(&home)?;
    let before = Memory::of(&home)?.resident;
    site.knot(&["keepers", "on"])?;
    site.wait_for_copies(&["bench"]).await?;
    site.shell("bench", "echo changed > note")?;
    site.wait_for_copies(&["bench"]).await?;
    let peak = take_peak(&home)?;
    println!("  {files} files: {} before, at most {}", megabytes(before), megabytes(peak));
    Ok(Figure::Amount(peak.saturating_sub(before) as f64 / 1e6, "MB"))
}
