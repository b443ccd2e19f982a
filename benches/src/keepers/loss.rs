//! The work that a dead disk takes from active spaces.

use std::time::{Duration, Instant};

use knot_core::clock::Timestamp;
use tokio::time::sleep;

use super::site::{HOME, Site, between};
use crate::{
    BenchResult,
    dev::run,
    figures::Times,
    machines::{self, command_on},
    table::{self, Aim, Figure},
};

/// Writes a file each second, named after its time in milliseconds.
const LOAD: &str = "mkdir work; trap '' HUP; \
    while head -c 16k /dev/urandom > work/$(date +%s%3N); do sleep 1; done > /dev/null 2>&1 &";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const AIM: Duration = Duration::from_secs(15);
/// The aim while another space fills the link.
const CROWDED_AIM: Duration = Duration::from_secs(30);

pub(super) async fn measure(sizes: [usize; 3]) -> BenchResult<()> {
    measure_on(Site::start()?, sizes, None).await
}

pub(super) fn measure_crowded(sizes: [usize; 5]) -> BenchResult<()> {
    let [count, files, seconds, megabytes, megabits] = sizes;
    machines::on_switch(async |switch| {
        let limit =
            format!("qdisc add dev eth0 root tbf rate {megabits}mbit burst 256k latency 50ms");
        run(command_on(switch, HOME, "tc").args(limit.split(' ')))?;
        println!("One space ships {megabytes} MB at {megabits} Mbit/s");
        let site = Site::of(machines::start(switch, 3)?)?;
        measure_on(site, [count, files, seconds], Some(megabytes)).await
    })
}

/// With `large`, one space gets a file of this number of megabytes, and only the others count.
async fn measure_on(
    mut site: Site,
    [count, files, seconds]: [usize; 3],
    large: Option<usize>,
) -> BenchResult<()> {
    println!("{count} active spaces of one user with {files} files each, for {seconds} s");
    site.knot(&["keepers", "on"])?;
    let mut spaces = site.add_spaces(count, files).await?;
    for space in &spaces {
        site.shell(space, LOAD)?;
    }
    site.wait_for_copies(&spaces).await?;
    let shipper = large.and_then(|megabytes| Some((spaces.pop()?, megabytes)));
    if let Some((space, megabytes)) = &shipper {
        site.shell(space, &format!("head -c {megabytes}MB /dev/urandom > large"))?;
    }

    let (began, mut ages) = (Instant::now(), Times::default());
    while began.elapsed().as_secs() < seconds as u64 {
        for space in &spaces {
            ages.push(site.age(space).await?);
        }
        sleep(SAMPLE_INTERVAL).await;
    }
    println!("  age of the copies: median {:.1?}, at most {:.1?}", ages.median(), ages.max());
    if let Some((space, _)) = &shipper {
        println!("  age of the large space's copy at the end: {:.1?}", site.age(space).await?);
    }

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
        Aim::Below(Figure::Time(if large.is_some() { CROWDED_AIM } else { AIM })),
    );
    Ok(())
}
