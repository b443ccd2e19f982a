//! The old home of a recovered space returns, with or without newer work.

use knot_test_support::wait::eventually;
use serde_json::Value;

use super::fixture::{Keepers, ON_REQUEST};

const READ: &str = "cat notes data/notes";

/// Returns a script that appends a line to a file in the home directory, and to one in the volume.
fn append(line: &str) -> String {
    format!("echo {line} | tee -a notes >>data/notes")
}

/// Waits until `dev` names the newer work on a server, and no other.
fn wait_for_notice(site: &Keepers, server: usize) {
    let copies = eventually("the notice", || {
        site.cluster.space(site.through, "dev")["other_copies"].as_array().cloned()
    });
    assert!(copies.len() == 1 && copies[0]["server"] == site.name(server), "{copies:?}");
    let shown = site.knot("space show dev");
    let command = format!("knot backup restore dev --backup {:.12} --new ", site.newer_work());
    assert!(shown.contains(&command), "{shown}");
    assert!(site.knot("backup ls dev").contains("newer work"));
}

fn assert_no_notice(site: &Keepers) {
    assert_eq!(awaited_work(site), "");
}

/// Checks that the space lists no newer work, and returns why some may still appear.
fn awaited_work(site: &Keepers) -> String {
    let space = site.space();
    assert_eq!(space["other_copies"], Value::Null);
    let files = &space["files"];
    let why = files["unsaved_archives"].as_str().or(files["awaited_work"].as_str());
    why.unwrap_or_default().to_owned()
}

/// Fetches the only newer work.
fn fetch(site: &Keepers, current: &str, other: &str) {
    fetch_one(site, current, other);
    assert_no_notice(site);
}

/// Fetches newer work, and checks the lines of both copies.
fn fetch_one(site: &Keepers, current: &str, other: &str) {
    let generation = || site.cluster.space(site.through, "dev")["generation"].take();
    let before = generation();
    site.fetch_newer_work();
    assert_eq!(site.shell("other", READ), other.repeat(2));
    assert_eq!(site.shell("dev", READ), current.repeat(2));
    assert_eq!(generation(), before);
}

#[test]
#[ignore = "slow"]
fn both_sides_recover() {
    let mut site = Keepers::start(3);
    let keeper = site.save(&append("before"));
    site.cluster.set_blocked(1, 2, true);
    site.lose(0);
    site.cluster.isolate(1);
    site.cluster.isolate(2);
    for n in [1, 2] {
        // The client of `site` would wait for its writes on the other side.
        let mut request = serde_json::json!({"server": site.name(n), "force": true});
        if n != keeper {
            request["volumes"] = "empty".into();
        }
        site.cluster.post(n, "/spaces/dev/recover", request).ok();
        site.cluster.wait_for(n, "dev", "generation", "2.1");
        site.cluster.wait_for(n, "dev", "observed", "running");
        let mut knot = site.cluster.client(n);
        knot.args(["space", "exec", "dev", "--", "sh", "-ec"]).arg(append(&site.name(n)));
        assert!(knot.status().unwrap().success());
    }
    let id_of = |n| site.cluster.space(n, "dev")["home_id"].as_str().unwrap().to_owned();
    let (winner, loser) = if id_of(1) > id_of(2) { (1, 2) } else { (2, 1) };

    site.cluster.heal();
    site.through = loser;
    wait_for_notice(&site, loser);
    for n in [1, 2] {
        site.cluster.wait_for(n, "dev", "home", &site.name(winner));
    }
    let lines = |n| format!("{}{}\n", if n == keeper { "before\n" } else { "" }, site.name(n));
    fetch_one(&site, &lines(winner), &lines(loser));
    // The first home is lost, but still a member.
    assert!(awaited_work(&site).contains("alpha may have newer work"));
}

#[test]
#[ignore = "slow"]
fn newer_work_is_fetched_after_an_undelete_and_dismissed_after_a_recovery() {
    let mut site = Keepers::start_with(2, ON_REQUEST, |_, _| ());
    site.save(&append("before"));
    site.shell("dev", &append("old"));
    site.cluster.kill(0);
    site.through = 1;
    site.knot("space delete dev --no-wait");
    site.knot("undelete space dev");
    site.continue_space();
    site.cluster.run(0);
    wait_for_notice(&site, 0);
    fetch(&site, "before\n", "before\nold\n");

    site.save(&append("saved"));
    site.cluster.kill(1);
    site.through = 0;
    // The agent may still reach alpha, so this needs force.
    site.knot("space recover dev --force --to alpha --with-empty-volumes");
    site.cluster.run(1);
    wait_for_notice(&site, 1);
    site.knot(&format!("backup rm dev {}", site.newer_work()));
    assert_no_notice(&site);
    let backup = site.wait_for_backup("archived")["id"].as_str().unwrap().to_owned();
    let notes = site.knot(&format!("backup get dev home/notes - --backup {backup}"));
    assert_eq!(notes, "before\nsaved\n");
}
