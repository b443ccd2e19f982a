//! Users of all roles work through HAProxy with round robin, while the servers' network is divided in
//! every possible way.

use std::{collections::BTreeSet, fs, path::Path, process::Command, thread, time::Duration};

use knot_api::CAUSALITY_HEADER;
use knot_test_support::{
    office::{Desk, Office, PARTITIONS, ROLES, Tool},
    wait::eventually,
};
use reqwest::Method;
use serde_json::{Value, json};

use crate::recovery::volumes::fixture::set_aside;

/// The number of requests of each user during each partition.
const STEPS: usize = 8;
const HEALED: [u8; 3] = [0; 3];

#[test]
#[ignore = "slow"]
fn users_who_alternate_between_the_sides_get_their_answers() {
    let Some(office) = Office::open(Path::new(crate::knot())) else { return };
    office.apply("name: files\nplatform: local\nvolumes:\n  work: /work\n");
    let tools = [Tool::Program, Tool::Browser, Tool::Command].into_iter();
    let mut desks: Vec<_> =
        tools.flat_map(|tool| ROLES.map(|role| Desk::new(&office, tool, role))).collect();

    for (name, sides) in PARTITIONS {
        office.partition(HEALED);
        office.partition(sides);
        thread::scope(|scope| {
            for desk in &mut desks {
                scope.spawn(move || {
                    let failures: Vec<_> = (0..STEPS).filter_map(|_| desk.step().err()).collect();
                    assert!(failures.is_empty(), "{} during {name}: {failures:#?}", desk.name);
                });
            }
        });
    }
    let shared = create_on_every_side(&office);

    office.partition(HEALED);
    let created = desks.iter().flat_map(|desk| desk.created.iter().cloned());
    let created: BTreeSet<_> = created.chain([shared.clone()]).collect();
    for n in 0..3 {
        eventually("every acknowledged space, and no other", || {
            let list = office.get(n, "/spaces");
            let spaces = list["spaces"].as_array()?.iter();
            // Auditors cannot create spaces, so the admin has created one for each of them.
            let spaces = spaces.filter(|space| !text(&space["name"]).starts_with("auditor"));
            let mut ids: Vec<_> = spaces.map(|space| text(&space["id"])).collect();
            ids.sort_unstable();
            ids.iter().eq(&created).then_some(())
        });
    }
    check_files(&office, &shared);
    check_late_write(&office, &shared);
}

/// Creates a space with one key through each of three separate servers, and saves a file in each copy.
fn create_on_every_side(office: &Office) -> String {
    let space = json!({"name": "shared", "template": "files", "start": true});
    let ids = [0, 1, 2].map(|n| {
        let request = office.request(n, Method::POST, "/spaces").header("idempotency-key", "one");
        let id = text(&office.cluster.send(request.json(&space)).unwrap().ok()["id"]).to_owned();
        eventually("the copy to run", || {
            (office.get(n, &format!("/spaces/{id}"))["observed"] == "running").then_some(())
        });
        fs::write(
            office.cluster.servers[n].data.join(format!("spaces/{id}/home/work/saved")),
            n.to_string(),
        )
        .unwrap();
        id
    });
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    ids[0].clone()
}

/// One copy must keep running, and the files of the two others must be archived.
fn check_files(office: &Office, id: &str) {
    eventually("two archives", || {
        let archived = set_aside(&office.get(0, &format!("/spaces/{id}/backups")));
        let servers =
            BTreeSet::from_iter(archived.iter().map(|one| one["set"]["keeper"].to_string()));
        (servers.len() == 2).then_some(())
    });
    let homes = [0, 1, 2].map(|n| office.get(n, &format!("/spaces/{id}")));
    assert!(
        homes.iter().all(|one| one["home"] == homes[0]["home"] && one["observed"] == "running")
    );
    for (n, server) in office.cluster.servers.iter().enumerate() {
        let mut find = Command::new("find");
        find.arg(&server.data).args(["-name", "saved", "-exec", "cat", "{}", ";"]);
        assert_eq!(find.output().unwrap().stdout, n.to_string().as_bytes());
    }
}

/// A write that the network delays by 300 ms is read back through another server.
fn check_late_write(office: &Office, id: &str) {
    let (path, mut attempt) = (format!("/spaces/{id}"), 0);
    // Otherwise the write would wait for a second server, until all others count as down.
    let policy = office.request(0, Method::PUT, "/write-policy").json(&json!({"copies": 1}));
    office.cluster.send(policy).unwrap().ok();
    // On a busy machine, the delay can grow until the server counts as down. The answer then says so.
    eventually("an answer that is not marked", || {
        attempt += 1;
        office.partition(HEALED);
        office.switch.partition(PARTITIONS[0].1);
        let note = json!({"note": format!("attempt {attempt}")});
        let written =
            office.cluster.send(office.request(0, Method::PATCH, &path).json(&note)).unwrap();
        let read = office.request(1, Method::GET, &path).header("prefer", "knot-available");
        let read = read.header(CAUSALITY_HEADER, &written.headers[CAUSALITY_HEADER]);
        let answer = thread::scope(|scope| {
            let answer = scope.spawn(|| office.cluster.send(read).unwrap());
            thread::park_timeout(Duration::from_millis(300));
            office.switch.partition(HEALED);
            answer.join().unwrap()
        });
        let is_marked = answer.headers.contains_key("knot-behind");
        assert!(is_marked || answer.body["note"] == note["note"], "{answer:?}");
        (!is_marked).then_some(())
    });
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}
