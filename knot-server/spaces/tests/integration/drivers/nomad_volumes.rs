//! Tests volumes on a Nomad with two nodes.

use std::{collections::BTreeMap, fs, time::Duration};

use knot_engine::{Driver, InstanceSpec, Mount, Platform, Progress, VolumeError, VolumeSpec};
use knot_test_support::nomad::{CSI_KEY, csi};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{
    GRACE,
    faults::{assert_fails, assert_starts, on},
    fixture::{Fixture, check},
};

on!(nomad, Nomad:
    host_volumes_stay_together_and_can_be_replaced, host_volumes_go_to_nodes_with_room,
    a_stuck_volume_claim_is_reported, a_job_follows_its_owner_unless_volumes_hold_it,
    a_plugin_gets_the_current_secrets_and_no_error_shows_them,
    a_start_continues_from_a_spare_registration,
);

fn host_volume(id: Uuid, name: &str) -> Mount {
    let volume = VolumeSpec { id, name: name.to_owned(), ..VolumeSpec::default() };
    Mount { volume, path: format!("/{name}") }
}

async fn listed(fixture: &Fixture) -> Vec<Uuid> {
    let volumes = fixture.driver.list_volumes().await.unwrap().unwrap();
    volumes.iter().map(|volume| volume.id).collect()
}

async fn host_volumes_stay_together_and_can_be_replaced(fixture: &Fixture) {
    let [work, cache, restored] = [(); 3].map(|()| Uuid::now_v7());
    let with = |n, mounts| InstanceSpec { mounts, ..fixture.spec(n) };
    let first = assert_starts(fixture, &with(1, vec![host_volume(work, "work")])).await;
    fixture.write_work(&first, "kept").await;
    let error = fixture.driver.remove_volume(work).await.unwrap_err();
    assert!(matches!(error, VolumeError::InUse { .. }), "{error}");
    fixture.driver.stop(&first, GRACE).await.unwrap();

    let added = host_volume(cache, "cache");
    fixture.driver.ensure_volume(&added.volume).await.unwrap();
    let second = assert_starts(fixture, &with(2, vec![added, host_volume(work, "work")])).await;
    assert_eq!(fixture.read_work(&second).await.as_deref(), Some("kept"));
    fixture.driver.stop(&second, GRACE).await.unwrap();

    let third = assert_starts(fixture, &with(3, vec![host_volume(restored, "work")])).await;
    assert_eq!(fixture.read_work(&third).await, None);
    assert_eq!(listed(fixture).await, [work, cache, restored]);
    let stored = fixture.nomad().host_volume(&work.to_string()).unwrap();
    assert_eq!(stored["ID"], fixture.driver.list_volumes().await.unwrap().unwrap()[0].name);
    fixture.driver.remove_volume(work).await.unwrap();
    assert!(!fs::exists(stored["HostPath"].as_str().unwrap()).unwrap());
    assert_eq!(listed(fixture).await, [cache, restored]);
}

async fn host_volumes_go_to_nodes_with_room(fixture: &Fixture) {
    // Each node has 64 GiB.
    let [one, other, third] = [(); 3].map(|()| {
        let mounts = vec![host_volume(Uuid::now_v7(), "work")];
        let mut spec = InstanceSpec { mounts, memory: Some(33 << 30), ..fixture.spec(1) };
        spec.launch.space = Uuid::now_v7();
        spec
    });
    let (first, second) =
        tokio::join!(assert_starts(fixture, &one), assert_starts(fixture, &other));
    let error = fixture.start(&third).await.unwrap_err();
    assert_eq!(error.code(), "no-room", "{error}");
    assert!(error.to_string().contains("too little memory"), "{error}");
    assert_eq!(listed(fixture).await.len(), 2, "a volume is left on a full node");
    for instance in [first, second] {
        fixture.driver.stop(&instance, GRACE).await.unwrap();
    }

    let mounts = vec![one.mounts[0].clone(), host_volume(other.mounts[0].volume.id, "other")];
    let error = assert_fails(fixture, &InstanceSpec { mounts, ..third }, "engine").await;
    assert!(error.to_string().contains("on different nodes"), "{error}");
}

async fn a_stuck_volume_claim_is_reported(fixture: &Fixture) {
    let first = assert_starts(fixture, &fixture.spec(1)).await;
    fixture.write_work(&first, "kept").await;
    let name = fixture.driver.list_volumes().await.unwrap().unwrap().remove(0).name;
    let directory = fixture.nomad().directory.join("disks").join(name);
    fs::write(directory.with_extension("stuck"), "").unwrap();
    fixture.driver.stop(&first, GRACE).await.unwrap();
    let impatient = fixture.nomad_with(|settings| settings.release = Duration::from_secs(1));
    let error = impatient.start(&fixture.spec(2), &Progress::ignored()).await.unwrap_err();
    assert_eq!(error.code(), "volume-claimed", "{error}");
    let error = impatient.remove_volume(fixture.volume).await.unwrap_err();
    assert!(matches!(error, VolumeError::Claimed { .. }), "{error}");

    fs::remove_file(directory.with_extension("stuck")).unwrap();
    let second = assert_starts(fixture, &fixture.spec(3)).await;
    assert_eq!(fixture.read_work(&second).await.as_deref(), Some("kept"));
    fixture.driver.stop(&second, GRACE).await.unwrap();
    fixture.driver.remove_volume(fixture.volume).await.unwrap();
    assert!(!directory.exists());
}

async fn a_plugin_gets_the_current_secrets_and_no_error_shows_them(fixture: &Fixture) {
    let with = |settings| fixture.nomad_with(|_| {}).with_csi(settings);
    let volume = fixture.volume_spec();
    let error = with(BTreeMap::new()).ensure_volume(&volume).await.unwrap_err().to_string();
    assert!(error.contains("clusterID") && error.contains("nomad.csi.disks"), "{error}");
    let error = with(csi("another-key")).ensure_volume(&volume).await.unwrap_err().to_string();
    assert!(error.contains("key *** not found"), "{error}");

    fixture.driver.ensure_volume(&volume).await.unwrap();
    let name = fixture.driver.list_volumes().await.unwrap().unwrap().remove(0).name;
    let directory = fixture.nomad().directory.join("disks").join(name);
    fs::write(directory.with_extension("key"), "another-key").unwrap();
    let not_started = fixture.start(&fixture.spec(1)).await.unwrap_err().to_string();
    let not_removed = fixture.driver.remove_volume(volume.id).await.unwrap_err().to_string();
    for error in [not_started, not_removed] {
        assert!(error.contains("nomad.csi") && !error.contains(CSI_KEY), "{error}");
    }
    with(csi("another-key")).remove_volume(volume.id).await.unwrap();
    assert!(!directory.exists());
}

async fn a_start_continues_from_a_spare_registration(fixture: &Fixture) {
    fixture.driver.ensure_volume(&fixture.volume_spec()).await.unwrap();
    let name = fixture.driver.list_volumes().await.unwrap().unwrap().remove(0).name;
    let nomad = fixture.nomad();
    // A server has died after it has removed the real registration.
    let [real, spare] = ["", "-spare"].map(|end| format!("volume/csi/{name}{end}?namespace=knot"));
    let mut volume = nomad.get(&real);
    volume["ID"] = json!(format!("{name}-spare"));
    volume["Context"]["mark"] = json!("kept");
    nomad.send("PUT", &spare, &json!({ "Volumes": [volume] }));
    nomad.send("DELETE", &real, &Value::Null);
    assert_eq!(listed(fixture).await, [fixture.volume]);

    let directory = nomad.directory.join("disks").join(&name);
    fs::write(directory.with_extension("watched"), "").unwrap();
    let error = fixture.start(&fixture.spec(1)).await.unwrap_err().to_string();
    assert!(error.contains(&format!("detach volume 0001-{name}")), "{error}");
    fs::remove_file(directory.with_extension("watched")).unwrap();
    assert_starts(fixture, &fixture.spec(2)).await;
    assert_eq!(fs::read_to_string(directory.with_extension("mount")).unwrap(), "ext4 noatime");
    assert_eq!(nomad.get(&real)["Context"]["mark"], "kept");
    assert_eq!(nomad.request(&nomad.address, "GET", &spare, &Value::Null).0, 404);
}

async fn a_job_follows_its_owner_unless_volumes_hold_it(fixture: &Fixture) {
    let driver = fixture.nomad_with(|settings| {
        settings.namespace_per_user = true;
        settings.token = Some(fixture.nomad().token("management"));
    });
    let [anna, bert] = [(); 2].map(|()| Uuid::now_v7());
    let run = async |spec: InstanceSpec, user| {
        let spec = InstanceSpec { user: Some(user), ..spec };
        let started = driver.start(&spec, &Progress::ignored()).await.unwrap();
        assert_eq!(driver.list().await.unwrap(), std::slice::from_ref(&started));
        driver.stop(&started, Duration::ZERO).await.unwrap();
        fixture.job().unwrap()["Namespace"].clone()
    };
    assert_eq!(run(fixture.spec(1), anna).await, format!("knot-{anna}"));
    // Nomad collects a stopped job after some hours.
    fixture.nomad().purge(&fixture.space.to_string());
    assert_eq!(run(fixture.spec(2), bert).await, format!("knot-{anna}"));
    let without_volumes = InstanceSpec { mounts: Vec::new(), ..fixture.spec(3) };
    assert_eq!(run(without_volumes, bert).await, format!("knot-{bert}"));
    driver.remove_leftovers(fixture.space).await.unwrap();
    driver.remove_volume(fixture.volume).await.unwrap();
    assert_eq!(fixture.job(), None);
}
