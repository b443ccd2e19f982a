//! A restored server keeps the spaces that its engine still has, and recovers the others.

use std::fs;

use knot_spaces::freshness::{DataFreshness, mark_restored};
use knot_test_support::leftovers::kill_all_below;

use super::{Site, checksum, site, wait_for_arrival};

/// Runs the server as after a restore whose data an operator has confirmed.
fn run_restored(site: &mut Site) {
    let data = &site.cluster.servers[0].data;
    mark_restored(data).unwrap();
    DataFreshness::new(data).confirm().unwrap();
    site.cluster.run(0);
}

#[test]
#[ignore = "slow"]
fn a_restored_server_recovers_the_spaces_that_its_engine_has_lost() {
    let mut site = site(1);
    site.knot("backup now dev");
    let before = checksum(&site);
    site.cluster.kill(0);
    let data = site.cluster.servers[0].data.clone();
    kill_all_below(&data);
    for lost in ["spaces", "volumes"] {
        fs::remove_dir_all(data.join(lost)).unwrap();
    }
    run_restored(&mut site);
    site.cluster.wait_for(0, "dev", "generation", "2.2");
    wait_for_arrival(&site, "alpha");
    assert_eq!(checksum(&site), before);
    assert!(site.knot("space show dev").contains("recovered it with its files of 20"));
    assert!(!site.knot("volume ls").contains("archived"));
}

#[test]
#[ignore = "slow"]
fn agent_after_cut() {
    let mut site = site(1);
    site.knot("space stop dev");
    site.cluster.servers[0].stop();
    let (database, cut) = (site.cluster.servers[0].data.join("knot.db"), site.path("cut"));
    fs::copy(&database, &cut).unwrap();
    site.cluster.run(0);
    site.knot("space start dev");
    site.shell("dev", "echo newer > data/newer");
    let before = checksum(&site);
    site.cluster.servers[0].stop();
    fs::copy(&cut, &database).unwrap();

    run_restored(&mut site);
    site.cluster.wait_for(0, "dev", "generation", "1.3");
    wait_for_arrival(&site, "alpha");
    assert_eq!(checksum(&site), before);
    assert!(site.knot("space show dev").contains("its home was restored from a backup"));
}
