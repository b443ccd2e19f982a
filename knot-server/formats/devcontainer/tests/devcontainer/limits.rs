//! The limits of services, and the notices that need no action.

use knot_devcontainer::{Recipe, as_harmless};

use crate::{compose::repository, fixture::omitted};

#[test]
fn both_spellings_give_a_service_its_limits() {
    let compose = "services:
  app: {image: i}
  short: {image: i, mem_limit: 200m, cpus: 0.5, pids_limit: 50, shm_size: 128m}
  long: {image: i, deploy: {resources: {limits: {memory: 200M, cpus: '0.5', pids: 50}}}}
  free: {image: i, pids_limit: -1, mem_reservation: 1g}";
    let repository = repository("", compose);
    let recipe: Recipe = serde_json::from_str(&repository.label().unwrap()).unwrap();
    for limits in ["short", "long"].map(|name| recipe.limits_of(name)) {
        assert_eq!(
            [limits.memory, limits.millicpus, limits.processes],
            [200 << 20, 500, 50].map(Some)
        );
    }
    assert_eq!(recipe.limits_of("short").shm_size, Some(128 << 20));
    assert_eq!(recipe.limits_of("free"), Default::default());
    assert_eq!(omitted(&repository.plan()), ["free: mem_reservation: 1g"]);
}

#[test]
fn harmless_notices_leave_room_for_the_others() {
    let ports = Vec::from_iter((1..200).map(|port| format!("'{port}:80'"))).join(", ");
    let native = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let compose = format!(
        "services:
  app: {{image: i, ports: [{ports}], platform: linux/{native}}}
  db: {{image: i, platform: linux/s390x}}"
    );
    let mut plan = repository("", &compose).plan();
    plan.omissions.retain(|one| as_harmless(&one.why).is_none());
    assert_eq!(omitted(&plan), ["db: platform: linux/s390x"]);
}

#[test]
fn the_limits_that_a_release_has_stored_wait_for_a_rebuild() {
    let stored = r#"{"project": {"services": [
        {"name": "db", "layer": {"requests": [["mem_limit", {"amount": ["memory", 1]}]]}}
    ]}}"#;
    assert_eq!(serde_json::from_str::<Recipe>(stored).unwrap().limits_of("db").memory, None);
}

#[test]
fn an_exposed_port_needs_no_grant() {
    let compose = "services:
  app: {image: i, expose: [3000, 80], ports: [80]}
  db: {image: i, expose: [5432]}";
    let mut repository = repository("", compose);
    repository.ceiling.any_port = false;
    let mut plan = repository.plan();
    plan.omissions.retain(|one| as_harmless(&one.why).is_none());
    assert_eq!(omitted(&plan), ["port 80"]);
}
