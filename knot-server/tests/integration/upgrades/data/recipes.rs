//! The data that releases have since 216484d: a repository's system, volumes that a space no longer uses, newer work, an
//! undeleted space and a review.

use std::fs;

use knot_test_support::wait::eventually;

use super::Site;
use crate::recovery::volumes::fixture::set_aside;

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
    let take_back = |old: &str, to: &str| {
        let all = set_aside(&site.json(0, "backup ls renamed"));
        let found = all.iter().find(|one| one["name"] == old && one["unused"] == true).unwrap();
        let id = found["set"]["id"].as_str().unwrap();
        site.knot(0, &format!("backup restore renamed --backup {id} --volume {old}={to}"));
    };
    site.knot(0, "space start renamed");
    assert!(!rows("db").contains("before") && !rows("test-db").contains("before"));
    take_back("repo-db-old-1", "repo-db");
    assert!(rows("db").contains("before the emptying"));
    take_back("repo-test-db", "repo-fresh");
    assert!(rows("test-db").contains("before the rebuild"));
}

/// Checks the recovered space `forked`, and the work that its old home had.
pub(super) fn check_newer_work(site: &Site) {
    site.knot(1, "space start forked");
    assert_eq!(site.shell(1, "forked", "cat file"), "saved\n");
    let space = site.json(1, "space show forked");
    let id = space["other_copies"][0]["id"].as_str().unwrap();
    site.knot(1, &format!("backup restore forked --backup {id} --new fetched"));
    assert_eq!(site.shell(1, "fetched", "cat file"), "newer\n");
}

/// Checks that the lists have the archives of `forked`, and the unused volumes of `renamed`.
pub(super) fn check_set_aside(site: &Site) {
    let listed = |space: &str| set_aside(&site.json(1, &format!("backup ls {space}")));
    let archives =
        eventually("the archives", || Some(listed("forked")).filter(|all| all.len() == 2));
    assert_eq!(archives[0]["name"], "home directory");
    assert_eq!(archives[0]["set"], archives[1]["set"]);
    assert_eq!(archives[0]["set"]["keeper"], "gamma");
    let unused = listed("renamed");
    for name in ["repo-db-old-1", "repo-test-db"] {
        assert!(unused.iter().any(|one| one["name"] == name), "{name} is not in {unused:?}");
    }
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
