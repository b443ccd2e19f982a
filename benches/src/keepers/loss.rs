//! The work that a dead disk takes from active spaces.

use std::time::{Duration, Instant};

use knot_core::clock::Timestamp;
use tokio::time::sleep;

use super::site::{Site, between};
use crate::{
    BenchResult,
    figures::Times,
    table::{self, Aim, Figure},
};

/// Writes a file each second, named after its time in milliseconds.
const LOAD: &str = "mkdir work; trap '' HUP; \
    while head -c 16k /dev/urandom > work/$(date +%s%3N); do sleep 1; done > /dev/null 2>&1 &";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const AIM: Duration = Duration::from_secs(30);

pub(super) async fn measure([count, files, seconds]: [usize; 3]) -> BenchResult<()> {
    println!("{count} active spaces of one user with {files} files each, for {seconds} s");
    let mut site = Site::start()?;
    site.knot(&["keepers", "on"])?;
    let spaces = site.add_spaces(count, files).await?;
    for space in &spaces {
        site.shell(space, LOAD)?;
    }
    site.wait_for_copies(&spaces).await?;

    let (began, mut ages) = (Instant::now(), Times::default());
    while began.elapsed().as_secs() < seconds as u64 {
        for space in &spaces {
            ages.push(site.age(space).await?);
        }
        sleep(SAMPLE_INTERVAL).await;
    }
    println!("  age of the copies: median {:.1?}, at most {:.1?}", ages.median(), ages.max());

    let (killed, mut losses) = (site.lose_home()?, Times::default());
    let newest = format!("test $(ls old | wc -l) = {files}; ls work | tail -1");
    for space in &spaces {
        site.wait_for_offer(space).await?;
        site.knot(&["space", "continue", space])?;
        let written = Timestamp(site.shell(space, &newest)?.trim().parse()?);
        losses.push(between(written, killed));
    }
    table::times(
        &format!("Work that a dead disk takes from one of {count} active spaces, 95th percentile"),
        ages.percentile(95),
        ("The most in one real loss", losses.max()),
        Aim::Below(Figure::Time(AIM)),
    );
    Ok(())
}
