//! Trials on real engines, with the real agent.

use std::collections::HashMap;

use bollard::query_parameters::{
    ListContainersOptionsBuilder, ListNetworksOptionsBuilder, ListVolumesOptionsBuilder,
};
use futures_util::FutureExt as _;
use knot_drivers::Docker;
use knot_engine::{
    Driver, Kept, Platform,
    trial::{Protection, Scrutiny, Verdict},
};
use knot_test_support::{engine::have_privileges, podman};

use crate::drivers::{
    faults::on,
    fixture::{Fixture, check},
    wait_until,
};

on!(docker, Docker:
    a_trial_runs_only_if_needed_and_leaves_nothing,
    a_sweep_removes_an_interrupted_trial,
    a_trial_that_fails_gives_no_verdict,
);
on!(podman_service, Podman:
    a_trial_runs_only_if_needed_and_leaves_nothing,
    a_sweep_removes_an_interrupted_trial,
);

fn with_real_agent(fixture: &Fixture) -> Docker {
    let agent = knot_agent_binary::bytes();
    match fixture.platform {
        Platform::Podman => Docker::podman(fixture.owner, Some(podman::address()), agent),
        _ => Docker::new(fixture.owner, None, agent),
    }
}

/// Returns the numbers of the cluster's containers, networks and volumes.
async fn count(fixture: &Fixture) -> [usize; 3] {
    let engine = fixture.engine.as_ref().unwrap();
    let filters =
        HashMap::from([("label", vec![format!("knot.cluster={}", fixture.owner.cluster)])]);
    let containers = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
    let networks = ListNetworksOptionsBuilder::new().filters(&filters).build();
    let volumes = ListVolumesOptionsBuilder::new().filters(&filters).build();
    [
        // The client cannot read some passing states of Podman.
        engine.list_containers(Some(containers)).await.map_or(usize::MAX, |all| all.len()),
        engine.list_networks(Some(networks)).await.unwrap().len(),
        engine.list_volumes(Some(volumes)).await.unwrap().volumes.unwrap_or_default().len(),
    ]
}

async fn a_trial_runs_only_if_needed_and_leaves_nothing(fixture: &Fixture) {
    if !have_privileges() {
        return;
    }
    let (driver, all) = (with_real_agent(fixture), Protection::ALL);
    assert!(driver.protections(&all, Scrutiny::IfDoubtful).await.unwrap().is_empty());
    let found = driver.protections(&all, Scrutiny::Always).await.unwrap();
    assert!(all.iter().all(|one| found[one] == Verdict::Passed), "{found:?}");
    assert_eq!(count(fixture).await, [0; 3]);
    let again = driver.protections(&all, Scrutiny::Always).now_or_never();
    assert_eq!(again.expect("no request to the engine").unwrap(), found);
}

async fn a_sweep_removes_an_interrupted_trial(fixture: &Fixture) {
    let (driver, all) = (with_real_agent(fixture), Protection::ALL);
    tokio::select! {
        found = driver.protections(&all, Scrutiny::Always) => panic!("not interrupted: {found:?}"),
        () = wait_until(async || (count(fixture).await == [2, 2, 0]).then_some(())) => {}
    }
    let restarted = fixture.restarted();
    // The engine may still work on the last request.
    wait_until(async || {
        restarted.remove_unused(Kept::All).await;
        (count(fixture).await == [0; 3]).then_some(())
    })
    .await;
}

/// The stand-in agent exits without listening, so nothing would reach it.
async fn a_trial_that_fails_gives_no_verdict(fixture: &Fixture) {
    let error = fixture.driver.trial(&fixture.spec(1).launch).await.unwrap_err();
    assert!(error.to_string().contains("exited with status 0"), "{error}");
    assert_eq!(count(fixture).await, [0; 3]);
}
