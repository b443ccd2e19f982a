//! Backups have the last content of files, and a restore takes the newest version of each.

use std::fs;

use crate::recovery::volumes::fixture::Site;

/// Writes to a mapped page, returns once that change is no longer recent, and writes again on request.
const MAPPER: &str = r#"mkfifo ask reply; echo 0 > mapped; trap '' HUP; python3 -c '
import mmap, os, time
memory = mmap.mmap(os.open("mapped", os.O_RDWR), 0)
memory[:1] = b"1"
while time.time() < os.stat("mapped").st_ctime + 3: time.sleep(0.1)
open("reply", "w").close()
open("ask").read()
memory[:1] = b"2"
memory.flush()
open("reply", "w").close()
' > /dev/null 2>&1 & cat reply"#;

#[test]
#[ignore = "slow"]
fn an_undeleted_space_has_the_last_write_through_a_map() {
    let site = Site::local(1, "");
    site.shell("dev", MAPPER);
    site.knot("backup now dev");
    site.shell("dev", ": > ask; cat reply");
    site.knot("space delete dev");
    site.knot("undelete space dev");
    site.knot("space start dev");
    assert_eq!(site.shell("dev", "cat mapped"), "2\n");
}

#[test]
#[ignore = "slow"]
fn a_recovery_takes_the_newest_backup_and_a_lost_volume_from_an_earlier_one() {
    let mut site = Site::local(2, "volumes: {data: /data}\nbackup: {before: test ! -e broken}");
    // Only root can create the device.
    site.shell("dev", "echo old | tee thesis deleted data/work; mknod null c 1 3 || :");
    site.knot("backup now dev");
    site.shell("dev", "echo more >> data/work; touch broken");
    assert!(site.refused("backup now dev").contains("`before` exited"));
    let report = site.cluster.servers[0].try_command(&["doctor"]).unwrap_err();
    assert!(report.contains("`backup.before`"), "{report}");
    site.shell("dev", "echo new > thesis; rm deleted");
    for volume in fs::read_dir(site.cluster.servers[0].data.join("volumes")).unwrap() {
        fs::remove_dir_all(volume.unwrap().path()).unwrap();
    }
    site.knot("space stop dev");
    site.through = 1;
    assert_eq!(site.wait_for_backup("stopped")["complete"], false);
    site.cluster.kill(0);

    let plan = site.knot("space recover dev --to beta --force --dry-run");
    assert!(plan.contains("missing files come from the backup"), "{plan}");
    site.knot("space recover dev --to beta --force --yes");
    site.knot("space start dev");
    assert_eq!(site.shell("dev", "test ! -e deleted; cat thesis data/work"), "new\nold\nmore\n");
    let shown = site.knot("space show dev");
    assert!(shown.contains("from the incomplete backup"), "{shown}");
}
