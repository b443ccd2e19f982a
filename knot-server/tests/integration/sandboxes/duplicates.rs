//! A copy that a confined token has requested, while the owner takes the original over.

use knot_test_support::commands::describe;

use super::world::{ENTRANCE, World};

#[test]
#[ignore = "slow"]
fn a_take_over_ends_the_copy_that_a_token_has_begun() {
    let Some(world) = World::start("local") else { return };
    world
        .cluster
        .apply(ENTRANCE, "name: kept\nplatform: local\nvolumes: {work: /work}\noutgoing: any\n");
    let token = world.confined_token("bot", "--template kept");
    world.with_token(&token).knot("space create job --template kept --start");
    // A local space cannot be paused, so its copy cannot complete while this file changes.
    let busy = "until [ -e work/private ]; do date +%N > work/busy; sleep 0.2; done";
    let wait = "until [ -e work/busy ]; do sleep 0.1; done";
    world.shell("job", &format!("setsid sh -c '{busy}' >/dev/null 2>&1 & {wait}"));
    world.with_token(&token).knot("space copy job loot --no-wait");
    world.knot("space take-over job");
    world.shell("job", "touch work/private");
    let started = world.with_token(&token).output(&["space", "start", "loot"]);
    assert!(!started.status.success(), "{}", describe(&started));
}
