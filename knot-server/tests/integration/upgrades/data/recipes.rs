//! The data that releases have since 216484d: a repository's system, volumes that a space no longer uses, newer work, an
//! undeleted space and a review.

use std::fs;

use knot_test_support::wait::eventually;

use super::Site;

/// Checks the restored space `built`: it has its system, and its set-up does not run again.
pub(super) fn check_system(site: &Site) {
    site.knot(0, "space start built --wait=setup");
    let script = "cat notes /etc/same /etc/changed /etc/created; test ! -e /etc/removed; test ! -e /.previous";
    assert_eq!(site.shell(0, "built", script), "uncommitted\nimage\nbuilt\nset-up\n");
}

/// Checks that the restored space `renamed` can get back the rows from before an emptying, and from before a rebuild.
pub(super) fn check_volumes(site: &Site) {
    let rows = |service: &str| {
        site.shell(0, "renamed", &format!("busybox wget -qO- {service}:5432/starts"))
    };
    site.knot(0, "space start renamed");
    assert!(!rows("db").contains("before") && !rows("test-db").contains("before"));
    site.knot(0, "volume reattach renamed:repo-db-old-1 --to repo-db");
    assert!(rows("db").contains("before the emptying"));
    site.knot(0, "volume reattach renamed:repo-test-db --to repo-fresh");
    assert!(rows("test-db").contains("before the rebuild"));
}

/// Checks the recovered space `forked`, and the work that its old home had.
pub(super) fn check_newer_work(site: &Site) {
    site.knot(1, "space start forked");
    assert_eq!(site.shell(1, "forked", "cat file"), "saved\n");
    site.knot(1, "space fetch-copy forked --new fetched");
    assert_eq!(site.shell(1, "fetched", "cat file"), "newer\n");
}

pub(super) fn check_undeleted(site: &Site) {
    site.knot(2, "space start revived");
    site.check_space(2, "revived");
}

/// Checks the starting commit and the pushed branch of `reviewed`. Its git host is gone.
pub(super) fn check_review(site: &Site) {
    let commits = fs::read_to_string(site.path("home/reviewed.commits")).unwrap();
    eventually("the review", || {
        let review = site.json(2, "space review reviewed --no-diff").to_string();
        commits.lines().chain(["bot/mend"]).all(|part| review.contains(part)).then_some(())
    });
}
