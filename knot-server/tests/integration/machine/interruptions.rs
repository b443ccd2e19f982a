//! Spaces come back after their engine or machine has ended them.

use knot_test_support::{
    commands::{describe, output},
    leftovers::kill_all_below,
    wait::eventually,
};
use serde_json::json;

use super::fixture::{Kind, Site, until_exists};

#[test]
#[ignore = "slow"]
fn a_space_returns_unless_it_has_crashed_and_then_a_connection_starts_it() {
    for kind in Kind::all().into_iter().filter(|kind| kind.user == "ada") {
        let Some(mut site) = Site::start(kind) else { continue };
        site.run("dev", "");
        let returns = |site: &Site, generation: &str, cause: &str| {
            site.cluster.wait_for(0, "dev", "generation", generation);
            let space = site.cluster.wait_for(0, "dev", "observed", "running");
            assert!(space["cause"].as_str().unwrap().starts_with(cause), "{kind:?}: {space}");
            assert_eq!(site.containers("dev").len(), 1);
        };
        site.docker(&["stop", &site.containers("dev")[0]]);
        returns(&site, "1.2", "restarted because it was stopped from outside");

        let container = site.containers("dev").remove(0);
        site.cluster.kill(0);
        site.docker(&["kill", &container]);
        site.cluster.run(0);
        returns(&site, "1.3", "restarted because it ended while its engine or machine was down");

        for mut client in
            [site.ssh(&[], "dev"), site.admin.command(&["space", "exec", "dev", "--"])]
        {
            site.docker(&["kill", &site.containers("dev")[0]]);
            site.cluster.wait_for(0, "dev", "observed", "failed");
            let entered = output(client.args(["echo", "back"]));
            assert_eq!(entered.stdout, b"back\n", "{kind:?}: {}", describe(&entered));
        }
        assert!(site.cluster.space(0, "dev")["cause"].is_null());
    }
}

#[test]
#[ignore = "slow"]
fn after_a_reboot_spaces_start_a_few_at_a_time_and_none_twice() {
    let Some(mut site) = Site::start_on(Kind::LOCAL, None, 2) else { return };
    let names = ["a", "b", "c", "d", "e", "f"];
    let script =
        format!("startup_script: ${{{{ .space.first_boot | lower }}}} || {}", until_exists("go"));
    for name in names {
        site.run(name, &script);
    }
    site.run("recovered", "");
    let recovered = site.cluster.wait_for(1, "recovered", "observed", "running");
    let recovered = recovered["id"].as_str().unwrap();
    site.cluster.kill(0);
    kill_all_below(site.directory());
    site.cluster.wait_for(1, recovered, "observed", "unreachable");
    let request = json!({"server": "beta", "volumes": "empty"});
    site.cluster.post(1, &format!("/spaces/{recovered}/recover"), request).ok();
    site.cluster.wait_for(1, recovered, "generation", "2.1");

    site.cluster.run(0);
    let starts = || {
        let spaces = names.map(|name| site.cluster.space(0, name));
        let started = spaces.iter().filter(|space| space["generation"] == "1.2");
        let mut starts: Vec<_> =
            started.map(|space| space["name"].as_str().unwrap().to_owned()).collect();
        starts.sort();
        starts
    };
    let first =
        eventually("the first starts", || Some(starts()).filter(|starts| starts.len() >= 4));
    assert_eq!(first.len(), 4);
    for name in first.iter().map(String::as_str).chain(names) {
        eventually("the space to be entered", || {
            site.admin
                .output(&["space", "exec", name, "touch", "go"])
                .status
                .success()
                .then_some(())
        });
    }
    for name in names {
        assert_eq!(site.cluster.wait_for(0, name, "observed", "running")["generation"], "1.2");
    }
    let log = site.cluster.servers[0].log();
    let started_again = |line: &&str| line.contains(recovered) && line.contains("generation=1.2");
    assert_eq!(log.lines().find(started_again), None);
    assert_eq!(site.cluster.instances(recovered).len(), 1);
}
