//! Neither a guest nor a new owner gets the unused volumes and previous changes of a space.

use knot_core::{
    id::Id,
    model::{Repository, Space, Volume},
};
use knot_records::VolumeStatus;
use reqwest::StatusCode;
use serde_json::json;

use super::{
    aside::{assert_is_for_no_guest, record},
    new_volume, patch, server_with_users, space_with_archived,
};
use crate::api::fixture::Server;

/// Gives a space an unused volume or previous changes, as its home would.
pub(super) async fn set_aside(server: &Server, space: Id<Space>, name: &'static str) -> Id<Volume> {
    let (id, home) = (Volume::id_of(space, name), Id::from_uuid(server.replica.me().0));
    let put = server.replica.put(id, server.author(), move |edit| {
        edit.set(Volume::name, name.to_owned());
        edit.set(Volume::space, space);
        edit.set(Volume::platform, "docker".to_owned());
        edit.set(Volume::server, home);
        edit.set(Volume::dropped, name == "old");
        Ok(())
    });
    put.await.unwrap();
    let engine = Volume::engine_id_of(id, server.replica.get(space).unwrap().volumes_reset_at);
    let status = VolumeStatus { engine_id: Some(engine.to_string()), ..VolumeStatus::default() };
    server.replica.publish_record(id, &status).await.unwrap();
    id
}

#[tokio::test]
async fn a_guest_who_may_change_volumes_attaches_none() {
    let (server, anna, bert) = server_with_users().await;
    let root = server.root().await;
    let (space, _) = space_with_archived(&server, &anna, &[]).await;
    let old = set_aside(&server, space, "old").await;
    let role = json!({"permissions": ["see-spaces", "change-spaces"]});
    root.put("/roles/keeper", role).await.ok();
    patch(&root, "/users/bert", json!({"roles": ["user", "keeper"]})).await.ok();
    anna.post("/spaces/web/stop", json!({})).await.ok();
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.ok();
    let cache = anna.post("/volumes", new_volume("cache")).await.ok()["id"].take();
    let at = |path: &str| json!({"space": space, "path": path});
    for (path, body) in [
        (format!("/volumes/{old}/attach"), at("/old")),
        (format!("/volumes/{}/attach", cache.as_str().unwrap()), at("/cache")),
    ] {
        let refused = bert.post(&path, body).await.problem("forbidden");
        assert!(refused["detail"].to_string().contains("before web was shared"), "{refused}");
    }
}

#[tokio::test]
async fn a_shared_space_gets_only_volumes_that_are_new_or_that_its_guests_have_had() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &[]).await;
    let attach = async |volume: &str| {
        let wanted = json!({"space": "web", "path": format!("/{}", volume.replace(':', "-"))});
        anna.post(&format!("/volumes/{volume}/attach"), wanted).await
    };
    for name in ["new", "used"] {
        anna.post("/volumes", new_volume(name)).await.ok();
    }
    attach("used").await.ok();
    anna.post("/volumes/used/detach", json!(null)).await.ok();
    set_aside(&server, space, "old").await;
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.ok();
    attach("new").await.ok();
    assert_is_for_no_guest(attach("used").await);
    assert_is_for_no_guest(attach("web:old").await);

    record(&server, space, 1, &["volumes/old".to_owned()]).await;
    attach("web:old").await.ok();
    anna.post("/spaces/web/unshare", json!({"user": "bert"})).await.ok();
    attach("used").await.ok();
}

#[tokio::test]
async fn a_space_is_not_shared_until_it_has_mounted_an_attached_volume_with_earlier_files() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &[]).await;
    let old = set_aside(&server, space, "old").await;
    anna.post("/volumes/web:old/attach", json!({"space": "web", "path": "/old"})).await.ok();
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.problem("not_running");
    let mounted = server.replica.edit(old, server.author(), |edit| {
        edit.set(Volume::is_returning, false);
        Ok(())
    });
    mounted.await.unwrap();
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.ok();
}

#[tokio::test]
async fn a_space_is_not_shared_while_a_request_of_release_0_4_waits() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &[]).await;
    let old = set_aside(&server, space, "old").await;
    let request = server.replica.edit(old, server.author(), |edit| {
        edit.set(Volume::replaces, "data".to_owned());
        Ok(())
    });
    request.await.unwrap();
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.problem("not_running");
}

#[tokio::test]
async fn a_guest_cannot_rebuild_a_space_whose_configuration_could_name_an_unused_volume() {
    let (server, anna, bert) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &[]).await;
    let edit = server.replica.edit(space, server.author(), |edit| {
        let url = "https://git.example/app".to_owned();
        edit.set(Space::repository, Some(Repository { url, ..Repository::default() }));
        Ok(())
    });
    edit.await.unwrap();
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.ok();
    set_aside(&server, space, ".previous-1").await;
    bert.post("/spaces/web/rebuild", json!({})).await.ok();
    set_aside(&server, space, "old").await;
    let refused = bert.post("/spaces/web/rebuild", json!({})).await.problem("forbidden");
    assert!(refused["detail"].to_string().contains("unused volume old"), "{refused}");
    anna.post("/spaces/web/rebuild", json!({})).await.ok();
}

#[tokio::test]
async fn a_space_changes_hands_only_without_its_old_files() {
    for name in ["old", ".previous-1"] {
        let (server, anna, bert) = server_with_users().await;
        let (space, _) = space_with_archived(&server, &anna, &[]).await;
        let offer = async || anna.post("/spaces/web/transfer", json!({"user": "bert"})).await;
        offer().await.ok();
        set_aside(&server, space, name).await;
        let refused = offer().await.problem("volume_in_use");
        let advice = format!("`knot volume delete web:{name}`");
        assert!(refused["detail"].to_string().contains(&advice), "{refused}");
        bert.post("/spaces/web/accept", json!({})).await.problem("volume_in_use");
        let deleted = anna.delete(&format!("/volumes/web:{name}")).await;
        assert_eq!(deleted.status, StatusCode::NO_CONTENT, "{}", deleted.text);
        bert.post("/spaces/web/accept", json!({})).await.ok();
    }
}

#[tokio::test]
async fn the_heir_of_a_deleted_user_gets_no_old_files() {
    for name in ["old", ".previous-1"] {
        let (server, anna, bert) = server_with_users().await;
        let (root, (space, _)) =
            (server.root().await, space_with_archived(&server, &anna, &[]).await);
        set_aside(&server, space, name).await;
        let refused = root.delete("/users/anna?spaces_to=bert").await.problem("volume_in_use");
        let advice = format!("`knot volume delete anna+web:{name}`");
        assert!(refused["detail"].to_string().contains(&advice), "{refused}");
        root.delete(&format!("/volumes/anna+web:{name}")).await.ok();
        root.delete("/users/anna?spaces_to=bert").await.ok();
        bert.get("/spaces/web").await.ok();
    }
}
