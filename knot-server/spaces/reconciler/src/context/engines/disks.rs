//! Watches how full the disks of the engines are.

use std::{collections::BTreeMap, time::Duration};

use knot_engine::{Capacity, Error};
use tokio::time::sleep;

use super::Engines;

/// How often to ask the drivers.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// With fewer free bytes, a disk counts as full: a new container may not fit.
const FULL: u64 = 64 << 20;
/// With fewer free bytes, a disk of any size is nearly full.
const LOW: u64 = 1 << 30;
/// A larger disk is nearly full if at most one of this many parts is free.
const PARTS: u64 = 20;

impl Engines {
    pub(super) async fn poll_disks(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            let mut low = BTreeMap::new();
            for (platform, driver) in self.drivers.iter() {
                let Some(disk) = driver.disk().filter(|_| self.responds(Some(*platform))) else {
                    continue;
                };
                let left = match disk.capacity().await {
                    Ok(capacity) => capacity.and_then(shortage),
                    Err(Error::DiskFull { .. }) => Some(0),
                    Err(error) => {
                        tracing::debug!(%platform, %error, "measuring an engine's disk failed");
                        self.snapshot.borrow().low_disks.get(platform.as_str()).copied()
                    }
                };
                low.extend(left.map(|left| (platform.to_string(), left)));
            }
            self.snapshot.send_if_modified(|snapshot| {
                std::mem::replace(&mut snapshot.low_disks, low) != snapshot.low_disks
            });
        }
    }
}

/// Returns an upper bound of the free bytes of a nearly full disk, and 0 for a full one. All servers receive each
/// new value, so it is coarse.
fn shortage(Capacity { used, free, .. }: Capacity) -> Option<u64> {
    let is_low = free < LOW || free <= used.saturating_add(free) / PARTS;
    is_low.then(|| if free < FULL { 0 } else { free.next_power_of_two() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_short_by_its_share_or_by_its_bytes() {
        for (used, free, expected) in [
            (9_000, 2_000, None),
            (95_000, 5_000, Some(8_192)),
            (300, 200, Some(256)),
            (300, 60, Some(0)),
        ] {
            let left = shortage(Capacity::new(used << 20, free << 20));
            assert_eq!(left.map(|bytes| bytes >> 20), expected);
        }
    }
}
