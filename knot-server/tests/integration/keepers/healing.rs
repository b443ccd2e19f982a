//! The keeper of a space fails or leaves, and the space gets a second copy again.

use std::fs;

use knot_test_support::wait::eventually;
use rustix::process::Signal;

use super::fixture::{Keepers, ON_REQUEST, copy, files_below, set_full};

/// Starts three servers, and saves the file `old`. Returns the keeper too.
fn three_servers() -> (Keepers, usize) {
    let site = Keepers::start(3);
    let keeper = site.save("echo old > data/old");
    (site, keeper)
}

/// Waits until the third server keeps `dev` with the file `new`. That server alone must then have all files.
fn assert_replaced(site: &mut Keepers, keeper: usize) {
    let next = 3 - keeper;
    eventually("the next keeper", || {
        assert!(site.has_any(keeper) || site.has_any(next), "the only copy was deleted");
        (site.space()["files"]["keeper"] == site.name(next)).then_some(())
    });
    wait_for_new_file(site, next);
    assert_eq!(site.space()["generation"], "1.1", "the space has restarted");
    site.lose(keeper);
    assert_continues(site);
}

/// Waits until the newest backup is on a server's disk, and has the file `new`.
#[track_caller]
fn wait_for_new_file(site: &Keepers, keeper: usize) {
    eventually("a copy of the new file", || {
        let newest = site.backups().into_iter().next().filter(|one| site.has(keeper, one))?;
        let text =
            site.try_knot(&format!("backup get dev -b {} home/new -", newest["id"].as_str()?));
        text.ok().filter(|text| text == "new\n")
    });
}

fn assert_continues(site: &mut Keepers) {
    site.wait_for_lists();
    site.lose(0);
    site.continue_space();
    assert_eq!(site.shell("dev", "cat data/old new"), "old\nnew\n");
}

/// Writes the file `new`, stops `dev`, and waits for the copy of its last files.
fn write_and_stop(site: &Keepers) {
    site.shell("dev", "echo new > new");
    site.knot("space stop dev");
    site.wait_for_backup("stopped");
}

#[test]
#[ignore = "slow"]
fn the_keeper_hangs() {
    let (mut site, keeper) = three_servers();
    site.cluster.servers[keeper].signal(Signal::STOP);
    site.knot("backup now dev --no-wait");
    site.shell("dev", "echo new > new");
    assert_replaced(&mut site, keeper);
}

#[test]
#[ignore = "slow"]
fn the_keeper_is_full() {
    let (mut site, keeper) = three_servers();
    site.restart(keeper, |server| set_full(server, true));
    site.shell("dev", "echo new > new");
    site.cluster.write(keeper, "its-database-works");
    assert_replaced(&mut site, keeper);
}

/// A stopped space waits longest for its keeper, and no change of a file leads to its next copy.
#[test]
#[ignore = "slow"]
fn the_keeper_is_away_for_minutes() {
    let (mut site, keeper) = three_servers();
    write_and_stop(&site);
    site.cluster.kill(keeper);
    site.wait_for_files("only on alpha");
    site.cluster.wait_for_doctor(0, "only one copy");
    assert_replaced(&mut site, keeper);
}

#[test]
#[ignore = "slow"]
fn the_keeper_returns_with_an_empty_or_old_disk() {
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    let keeper = site.save("echo old > data/old");
    let (kept, earlier) = (site.kept(keeper), site.path("earlier"));
    copy(&kept, &earlier);
    write_and_stop(&site);

    site.restart(keeper, |_| copy(&earlier, &kept));
    wait_for_new_file(&site, keeper);
    site.restart(keeper, |_| fs::remove_dir_all(&kept).unwrap());
    wait_for_new_file(&site, keeper);
    eventually("the lost backups to leave the list", || {
        site.backups().iter().all(|backup| site.has(keeper, backup)).then_some(())
    });
    assert_continues(&mut site);
}

#[test]
#[ignore = "slow"]
fn drain_or_remove_of_a_keeper() {
    let (mut site, first) = three_servers();
    let second = 3 - first;
    write_and_stop(&site);
    site.wait_for_lists();
    site.cluster.servers[first].succeed(&["drain"]);
    assert!(site.has(second, &site.backups()[0]), "the drain has ended before the next copy");
    assert!(site.cluster.servers[first].wait_for_end().success());
    let removed = site.cluster.servers[0].succeed(&["remove", &site.name(first)]);
    assert!(!removed.contains("admin/dev"), "{removed}");
    wait_for_new_file(&site, second);

    // No server is left to take over.
    site.wait_for_lists();
    let refusal = site.cluster.servers[second].try_command(&["drain"]).unwrap_err();
    assert!(refusal.contains("admin/dev"), "{refusal}");
    site.lose(second);
    let removed = site.cluster.servers[0].succeed(&["remove", &site.name(second)]);
    assert!(removed.split_once("Removed ").unwrap().0.contains("admin/dev"), "{removed}");
    site.wait_for_files("only on alpha");
}

/// The retention takes days, so the reconciler's tests check its end.
#[test]
#[ignore = "slow"]
fn a_space_is_deleted_while_its_keeper_is_away() {
    let mut site = Keepers::start(2);
    let keeper = site.save("echo old > data/old");
    write_and_stop(&site);
    site.cluster.kill(keeper);
    site.knot("space delete dev");
    site.cluster.servers[0].wait_for_log("state=gone");

    // The home directory went with the space, so only the keeper has `new`.
    site.cluster.run(keeper);
    site.cluster.wait_until_connected();
    site.knot("undelete space dev");
    site.knot("space start dev");
    assert_eq!(site.shell("dev", "cat data/old new"), "old\nnew\n");
}

#[test]
#[ignore = "slow"]
fn a_pack_rots() {
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    let keeper = site.save("head -c 300000 /dev/urandom > data/random");
    let (sum, rotten) = (site.shell("dev", "cksum data/random"), site.backups().remove(0));
    site.cluster.servers[0].succeed(&["drill"]);

    let objects = files_below(&site.kept(keeper)).into_iter();
    let pack = objects.max_by_key(|file| fs::metadata(file).map_or(0, |one| one.len())).unwrap();
    let mut bytes = fs::read(&pack).unwrap();
    bytes[100_000] ^= 1;
    fs::write(&pack, bytes).unwrap();
    let failure = site.cluster.servers[0].try_command(&["drill"]).unwrap_err();
    assert!(failure.contains("has failed") && failure.contains("dev"), "{failure}");

    eventually("a new copy", || {
        site.backups().into_iter().find(|one| one["time"].as_str() > rotten["time"].as_str())
    });
    site.cluster.servers[0].succeed(&["drill"]);
    site.wait_for_lists();
    site.lose(0);
    site.continue_space();
    assert_eq!(site.shell("dev", "cksum data/random"), sum);
}
