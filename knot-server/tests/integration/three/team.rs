//! Fifty users of all roles work through a load balancer, while one server is killed and another one
//! is partitioned. Each user checks every answer.
//!
//! With `KNOT_TEAM_SECONDS=600`, the test lasts at least that long.

mod member;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use knot_test_support::{
    balancer::{Balancer, Product},
    cluster::TestCluster,
    wait::eventually,
};
use serde_json::json;
use tokio::task::JoinHandle;

use self::member::{Member, ROLES, Tally};
use crate::api::fixture::Client;

const USERS: usize = 50;
/// Minimum number of answers in each phase.
const ANSWERS: usize = 150;
/// What happens at the beginning of each phase.
const PHASES: [fn(&mut TestCluster); 5] = [
    |_| (),
    |cluster| cluster.kill(1),
    |cluster| cluster.isolate(2),
    |cluster| cluster.run(1),
    |cluster| cluster.heal(),
];

#[test]
#[ignore = "slow"]
fn fifty_users_get_no_wrong_answer_while_servers_fail() {
    let mut cluster = TestCluster::start();
    let servers = [0, 1, 2].map(|n| cluster.http(n));
    let Some(balancer) = Balancer::start(Product::HaProxy, cluster.directory.path(), servers)
    else {
        return;
    };
    cluster.apply(0, "name: plain\nplatform: manual\n");
    let foreign = cluster.block_on(Client::admin(&cluster, 0).create_space("private", "plain"));
    (0..3).for_each(|n| cluster.wait_for_space(n, &foreign));

    let tally = Arc::new(Tally::default());
    let invite = |n: usize| {
        let (role, name) = (&ROLES[n % ROLES.len()], format!("member-{n}"));
        let link = cluster.post(0, "/users", json!({"name": name, "roles": [role.name]})).ok();
        cluster.block_on(Member::join(balancer.address, role, &link, Arc::clone(&tally)))
    };
    let members: Vec<_> = (0..USERS).map(invite).collect();
    let work = |member: Member| tokio::spawn(member.work(foreign.clone()));
    let working: Vec<_> = cluster.block_on(async { members.into_iter().map(work).collect() });

    let seconds = std::env::var("KNOT_TEAM_SECONDS").map_or(0, |text| text.parse().unwrap());
    let length = Duration::from_secs(seconds / PHASES.len() as u64);
    for begin in PHASES {
        begin(&mut cluster);
        let (began, before) = (Instant::now(), tally.answers.load(Relaxed));
        eventually("the users to get their answers", || {
            assert!(!working.iter().any(JoinHandle::is_finished), "a user got a wrong answer");
            let answers = tally.answers.load(Relaxed) - before;
            (answers >= ANSWERS && began.elapsed() >= length).then_some(())
        });
        println!("{tally:?}");
    }
    tally.done.store(true, Relaxed);
    eventually("the users to finish", || working.iter().all(JoinHandle::is_finished).then_some(()));

    for task in working {
        let Some(note) = cluster.block_on(task).unwrap() else { continue };
        eventually("all servers to show the last edit", || {
            (0..3).all(|n| note.is_in(&cluster.space(n, &note.space))).then_some(())
        });
    }
}
