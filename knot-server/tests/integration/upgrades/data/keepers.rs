//! The data that releases have since 749dd5d: copies and images on a keeper, addresses of services, and a journal.

use std::process::Command;

use knot_test_support::{
    budget, daemon::Daemon, engine::have_programs, images::import_base, leftovers::kill_all_below,
    namespaces::Switch, wait::eventually,
};
use serde_json::{Value, json};

use super::{Site, has_keepers, output, releases};

#[test]
#[ignore = "slow, often"]
fn spaces_continue_on_the_keeper_of_each_release() {
    budget::take_servers(2);
    for commit in releases().into_iter().filter(|commit| has_keepers(commit)) {
        continue_on_keeper(&commit);
    }
}

fn continue_on_keeper(commit: &str) {
    let programs = ["curl", "dockerd", "/usr/bin/busybox"];
    let Some(_network) = Switch::enter().filter(|_| have_programs(&programs)) else { return };
    let engine = Daemon::start(Vec::new());
    let mut site = Site::from_archive(commit, "keepers");
    site.mount_at_origin();
    let load = ["--host", &engine.host(), "load", "--input"];
    output(Command::new("docker").args(load).arg(site.path("kept-images.tar"))).unwrap();
    site.servers[1].set("KNOT_DOCKER_HOST", engine.host());
    let resume = |site: &Site, space: &str| {
        eventually("the keeper's offer", || {
            site.json(1, &format!("space show {space}"))["continuation"].is_object().then_some(())
        });
        site.knot(1, &format!("space continue {space}"));
    };

    // The home is down, and no registry has the image.
    site.start(1);
    resume(&site, "kept");
    let script =
        "cd /etc; cat same changed /data/file link; test ! -e removed; test ! -e /.previous";
    assert_eq!(site.shell(1, "kept", script), "image\nkept\nkept\nkept\n");

    // Today's home adds to the copy that its release has begun.
    site.start(0);
    site.knot(0, "space start notes");
    site.shell(0, "notes", "echo today >other");
    site.knot(0, "backup now notes");
    site.servers[0].kill();
    kill_all_below(&site.servers[0].data);
    resume(&site, "notes");
    assert_eq!(site.shell(1, "notes", "cat file other"), "home of notes\ntoday\n");
}

/// Checks that each service of the restored space `project` has its rows and its own address.
pub(super) fn check_addresses(site: &Site, engine: &Daemon) {
    import_base(Some(&engine.host()), "registry.example/base:1");
    site.knot(0, "space start project");
    let script = "busybox wget -qO- db:5432/starts test-db:5432/starts
        busybox wget -qO- 127.0.0.1:5432/starts || echo none on localhost";
    // The release has written the first line of each.
    assert_eq!(site.shell(0, "project", script), "db\ndb\ntest-db\ntest-db\nnone on localhost\n");
}

/// Checks the journal of `task`. The first server has stored its commands, and the second one its file.
pub(super) fn check_journal(site: &Site) {
    let review = eventually("the entries of all servers", || {
        Some(site.json(2, "space review task --no-diff"))
            .filter(|one| one["unreachable"] == json!([]))
    });
    let entries = |part: &str, last: &str| -> Value {
        let entries = review[part].as_array().unwrap().iter();
        entries.map(|entry| json!([entry["token"], entry["text"], entry[last]])).collect()
    };
    assert_eq!(
        entries("commands", "exit_code"),
        json!([["bot", "sh -c 'echo confined >file'", 0], ["bot", "sh -c 'exit 3'", 3]])
    );
    assert_eq!(entries("files", "outcome"), json!([["bot", "copied", "written"]]));
    assert_eq!(review["has_gaps"], false);
}
