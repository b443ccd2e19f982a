//! A copy that a confined token has requested, while the owner takes the original over.

use knot_test_support::{commands::describe, wait::eventually};

use super::world::{ENTRANCE, World};
use crate::machine::fixture::output;

#[test]
#[ignore = "slow"]
fn a_take_over_ends_the_copy_that_a_token_has_begun() {
    let Some(world) = World::start("local") else { return };
    let token = world.confined_token("bot", "--template open");
    world.knot_as(&token, "space create job --template open --start");
    // A local space cannot be paused, so its copy cannot complete while this file changes.
    let busy = "until [ -e private ]; do date +%N > busy; sleep 0.2; done";
    world.shell("job", &format!("setsid sh -c '{busy}' >/dev/null 2>&1 &"));
    world.knot_as(&token, "space copy job loot --no-wait");
    eventually("the copy to begin", || {
        let copy = world.cluster.get(ENTRANCE, "/spaces/loot").ok();
        (copy["observed"] != "created").then_some(())
    });
    world.knot("space take-over job");
    world.shell("job", "touch private");
    let started = output(world.command(&token).args(["space", "start", "loot"]));
    assert!(!started.status.success(), "{}", describe(&started));
}
