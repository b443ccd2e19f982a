//! A backup, a copy, a move and a restore survive a power cut of all machines, right after knot has reported them.

use knot_test_support::wait::eventually;

use crate::{
    disk::{self, Disk},
    keepers::fixture::{Keepers, ON_REQUEST},
};

/// Writes files to the home directory and to the volume, and synchronises them: knot must do that only for its copies.
const FILL: &str = "for tree in . data; do
    mkdir -p $tree/files/empty; seq 30000 | split -l 1000 - $tree/files/; ln -s aa $tree/files/link
done; sync --file-system .";
/// Prints the names, types, modes and contents of these files. It succeeds even if they are missing.
const DESCRIBE: &str =
    "{ find files data/files -printf '%p %y %m %l\\n' -type f -exec cksum {} + || :; } 2>&1 | sort";

#[test]
#[ignore = "slow"]
fn a_reported_backup_copy_move_and_restore_survive_a_power_cut() {
    let (Some(first), Some(second)) = (Disk::new(), Disk::new()) else { return };
    let disks = [first, second];
    let mut site = Keepers::start_with(2, ON_REQUEST, |n, server| server.data = disks[n].data());
    site.shell("dev", FILL);
    let expected = site.shell("dev", DESCRIBE);
    assert!(expected.contains("data/files/aa"), "{expected}");

    let backup = site.knot("backup now dev --json");
    cut_power(&mut site, &disks);
    let backup: serde_json::Value = serde_json::from_str(&backup).unwrap();
    let restore =
        format!("backup restore dev --backup {} --new restored", super::fixture::id(&backup));

    // The restore is also the check of the backup.
    for (space, command) in [
        ("restored", restore.as_str()),
        ("twin", "space copy dev twin --no-start"),
        ("dev", "space move dev --to beta"),
    ] {
        assert_eq!(describe(&site, "dev"), expected, "the original, before `{command}`");
        site.knot(command);
        cut_power(&mut site, &disks);
        assert_eq!(describe(&site, space), expected, "after `{command}`");
    }
    assert_eq!(site.space()["home"], "beta");
}

/// Cuts the power of both machines, and starts their servers again.
fn cut_power(site: &mut Keepers, disks: &[Disk]) {
    disk::cut_power(disks, &mut site.cluster.servers);
    for n in 0..disks.len() {
        site.cluster.run(n);
    }
    site.cluster.wait_until_connected();
}

/// Starts a space, and describes its files. Its home may not have noticed yet that the space has ended.
fn describe(site: &Keepers, space: &str) -> String {
    eventually("the space to run again", || {
        site.try_knot(&format!("space start {space}"))
            .and_then(|_| site.try_shell(space, DESCRIBE))
            .inspect_err(|output| println!("{output}"))
            .ok()
    })
}
