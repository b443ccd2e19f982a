//! The sweep on a real engine, among containers with the names and labels of releases.

use bollard::query_parameters::{CreateContainerOptionsBuilder, RemoveContainerOptions};
use knot_engine::{Kept, Platform};
use serde_json::json;
use uuid::Uuid;

use crate::drivers::{
    faults::{assert_starts, on},
    fixture::{Fixture, check},
};

on!(docker, Docker: a_sweep_removes_all_orphans_and_nothing_else);
on!(podman_service, Podman: a_sweep_removes_all_orphans_and_nothing_else);

/// Creates a container with the labels of all roles, so that its name decides. Returns its id.
async fn create(fixture: &Fixture, name: &str, home: Uuid, served: &str) -> String {
    let body = json!({
        "Image": fixture.spec(1).image, "Entrypoint": ["/nothing"],
        "HostConfig": {"NetworkMode": "none"},
        "Labels": {
            "knot.cluster": fixture.owner.cluster, "knot.scratch": home,
            "knot.service.home": home, "knot.service.space": fixture.space,
            "knot.gate.home": home, "knot.gate.space": fixture.space,
            "knot.service.container": served, "knot.gate.container": served,
        },
    });
    let options = CreateContainerOptionsBuilder::new().name(name).build();
    let body: bollard::models::ContainerCreateBody = serde_json::from_value(body).unwrap();
    fixture.engine.as_ref().unwrap().create_container(Some(options), body).await.unwrap().id
}

async fn a_sweep_removes_all_orphans_and_nothing_else(fixture: &Fixture) {
    let (engine, own, other) = (fixture.engine.as_ref().unwrap(), fixture.owner.home, Uuid::nil());
    let running = assert_starts(fixture, &fixture.spec(1)).await;
    let system = format!("knot-scratch-pad.system.{}.1", Uuid::new_v4().simple());
    let stopped = create(fixture, &system, own, "").await;
    let (mut ids, mut expected) = (vec![stopped.clone()], vec![system]);
    for (name, home, served, stays) in [
        ("knot-scratch-ID", own, "", false),
        ("knot-scratch-ID", other, "", true),
        ("knot_gate_ID", own, "gone", false),
        ("knot_gate_ID", own, &stopped, false),
        ("knot_gate_ID", own, &running.id.0, true),
        ("knot_gate_ID", other, "gone", true),
        ("knot_service_db_ID", own, "gone", false),
        ("knot_service_db_ID", own, &stopped, false),
        ("knot_service_db_ID", own, &running.id.0, true),
        ("knot_service_db_ID", other, "gone", true),
        ("knot-service-db.system.ID.1.service", own, "gone", true),
    ] {
        let name = name.replace("ID", &Uuid::new_v4().simple().to_string());
        ids.push(create(fixture, &name, home, served).await);
        // The system of a service only loses its claim.
        expected.extend(stays.then(|| name.trim_end_matches(".service").to_owned()));
    }
    fixture.restarted().remove_unused(Kept::All).await;
    let mut left = Vec::new();
    for id in ids {
        if let Ok(found) = engine.inspect_container(&id, None).await {
            left.push(found.name.unwrap().trim_start_matches('/').to_owned());
            engine.remove_container(&id, None::<RemoveContainerOptions>).await.unwrap();
        }
    }
    assert_eq!(left, expected);
    assert_eq!(fixture.list().await, [running]);
}
