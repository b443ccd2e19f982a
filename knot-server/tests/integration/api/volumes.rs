//! Volumes: creating, attaching and deleting them. Records take the place of engines.

mod aside;
mod old_files;
mod waits;

use knot_core::{
    id::{Author, Id},
    model::{Placement, Reattach, Space, Volume},
};
use knot_records::{ServerStatus, VolumeStatus};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::api::fixture::{Client, HttpResponse, Server, fetch, start_server};

async fn patch(client: &Client, path: &str, body: Value) -> HttpResponse {
    fetch(client.request(Method::PATCH, path).json(&body)).await
}

/// Starts a server with a template, and creates the users `anna` and `bert`.
async fn server_with_users() -> (Server, Client, Client) {
    let server = start_server().await;
    server.root().await.create_template("rust").await;
    let (anna, bert) = (server.create_user("anna").await, server.create_user("bert").await);
    (server, anna, bert)
}

fn new_volume(name: &str) -> Value {
    json!({"name": name, "server": "alpha", "platform": "docker"})
}

#[tokio::test]
async fn a_user_can_create_attach_detach_and_delete_a_volume() {
    let (server, anna, bert) = server_with_users().await;
    let created = anna.post("/volumes", new_volume("cache")).await;
    assert_eq!(created.status, StatusCode::CREATED);
    let created = created.ok();
    assert_eq!((&created["state"], &created["space"]), (&json!("wanted"), &json!("")));
    let id: Id<Volume> = created["id"].as_str().unwrap().parse().unwrap();
    let engine_id = Some(id.to_string());
    let present = VolumeStatus { engine_id, ..VolumeStatus::default() };
    server.replica.publish_record(id, &present).await.unwrap();
    assert_eq!(anna.get("/volumes").await.ok()["volumes"][0]["state"], "present");
    // A cause alone does not change the state.
    let cause = Some("it cannot be resized any more".to_owned());
    let with_cause = VolumeStatus { cause, ..present.clone() };
    server.replica.publish_record(id, &with_cause).await.unwrap();
    assert_eq!(anna.get("/volumes").await.ok()["volumes"][0]["state"], "present");
    server.replica.publish_record(id, &VolumeStatus { lost: true, ..present }).await.unwrap();
    assert_eq!(anna.get("/volumes").await.ok()["volumes"][0]["state"], "missing");
    assert_eq!(bert.get("/volumes").await.ok()["volumes"], json!([]));
    anna.post("/volumes", new_volume("cache")).await.problem("name_taken");
    let no_engine = json!({"name": "x", "server": "alpha", "platform": "nomad"});
    anna.post("/volumes", no_engine).await.problem("no_engine");
    let with_size =
        json!({"name": "x", "server": "alpha", "platform": "docker", "size": 1_000_000});
    anna.post("/volumes", with_size).await.problem("not_supported");

    anna.create_space("web", "rust").await;
    let attach = json!({"space": "web", "path": "/cache"});
    bert.post("/volumes/cache/attach", attach.clone()).await.problem("not_found");
    for path in ["cache", "/", "/a/../b", "", "/.knot", "/.knot/x"] {
        let attach = json!({"space": "web", "path": path});
        anna.post("/volumes/cache/attach", attach).await.problem("invalid_value");
    }
    let attached = anna.post("/volumes/cache/attach", attach.clone()).await.ok();
    assert_eq!((&attached["space"], &attached["path"]), (&json!("web"), &json!("/cache")));
    anna.post("/volumes/cache/attach", attach).await.problem("volume_in_use");
    anna.delete("/volumes/cache").await.problem("volume_in_use");
    anna.post("/volumes/cache/detach", json!(null)).await.ok();
    assert_eq!(anna.delete("/volumes/cache").await.status, StatusCode::NO_CONTENT);
    assert!(server.replica.tombstone(id).is_some());
}

#[tokio::test]
async fn two_mounts_of_a_space_cannot_share_a_path() {
    let (server, anna, _) = server_with_users().await;
    let root = server.root().await;
    root.put("/host-policy/mount:%2Fsrv%2Fx", json!(null)).await.ok();
    let file = "name: full\nplatform: docker\nimage: busybox\nvolumes: {data: /data}\nmounts: {/srv: /srv/x}\n";
    root.apply(file).await.ok();
    anna.create_space("web", "full").await;
    anna.create_space("other", "full").await;
    for name in ["one", "two"] {
        anna.post("/volumes", new_volume(name)).await.ok();
    }
    let attach = async |name: &str, space: &str, path: &str| {
        anna.post(&format!("/volumes/{name}/attach"), json!({"space": space, "path": path})).await
    };
    for (path, conflict) in [("/data", "volume data"), ("/srv", "bind mount")] {
        let rejected = attach("one", "web", path).await.problem("invalid_value");
        assert!(rejected["detail"].as_str().unwrap().contains(conflict), "{rejected}");
    }
    attach("one", "web", "/cache").await.ok();
    let rejected = attach("two", "web", "/cache").await.problem("invalid_value");
    assert!(rejected["detail"].as_str().unwrap().contains("volume one"), "{rejected}");
    attach("two", "other", "/cache").await.ok();
    root.apply("name: plain\nplatform: local\n").await.ok();
    anna.create_space("here", "plain").await;
    anna.post("/volumes", new_volume("three")).await.ok();
    let rejected = attach("three", "here", "/cache").await.problem("invalid_value");
    assert!(rejected["detail"].as_str().unwrap().contains("runs on local"), "{rejected}");
}

#[tokio::test]
async fn a_templates_volume_cannot_be_detached_from_its_space() {
    let (server, anna, _) = server_with_users().await;
    let space = anna.create_space("web", "rust").await;
    let id = Volume::id_of(space.parse().unwrap(), "data");
    let space_id = space.parse().unwrap();
    let author = Author::Server(server.replica.me());
    let me = server.replica.me();
    let put = server.replica.put(id, author, move |edit| {
        edit.set(Volume::name, "data".to_owned());
        edit.set(Volume::space, space_id);
        edit.set(Volume::platform, "docker".to_owned());
        edit.set(Volume::server, Id::from_uuid(me.0));
        Ok(())
    });
    put.await.unwrap();
    assert_eq!(patch(&anna, "/volumes/web:data", json!({"keep": true})).await.ok()["keep"], true);
    patch(&anna, "/volumes/web:data", json!({"size": 5})).await.problem("not_supported");
    let rejected = anna.delete("/volumes/web:data").await.problem("volume_in_use");
    let detail = rejected["detail"].as_str().unwrap();
    assert!(detail.contains("in use by its space") && !detail.contains("detach"), "{detail}");
    anna.post("/volumes/web:data/detach", json!(null)).await.problem("volume_in_use");

    let next = anna.create_space("next", "rust").await;
    server.replica.delete(space_id, author).await.unwrap();
    let attach = json!({"space": next, "path": "/old"});
    let response = server.root().await.post(&format!("/volumes/{id}/attach"), attach).await;
    assert!(response.text.contains("belongs to a deleted space"), "{}", response.text);
}

/// Creates a space of `anna` that has started over and has these archived volumes.
async fn space_with_archived(
    server: &Server,
    anna: &Client,
    archived: &[Uuid],
) -> (Id<Space>, Id<Volume>) {
    let space: Id<Space> = anna.create_space("web", "rust").await.parse().unwrap();
    let (id, me) = (Volume::id_of(space, "data"), server.replica.me());
    let author = Author::Server(me);
    let put = server.replica.put(id, author, move |edit| {
        edit.set(Volume::name, "data".to_owned());
        edit.set(Volume::space, space);
        edit.set(Volume::platform, "docker".to_owned());
        edit.set(Volume::server, Id::from_uuid(me.0));
        Ok(())
    });
    put.await.unwrap();
    let volumes_reset_at = Placement { term: 1, server: me };
    let edit = server.replica.edit(space, author, move |edit| {
        edit.set(Space::volumes_reset_at, volumes_reset_at);
        Ok(())
    });
    edit.await.unwrap();
    let engine_id = Some(Volume::engine_id_of(id, volumes_reset_at).to_string());
    let archived = archived.iter().map(Uuid::to_string).collect();
    let status = VolumeStatus { engine_id, archived, ..VolumeStatus::default() };
    server.replica.publish_record(id, &status).await.unwrap();
    (space, id)
}

#[tokio::test]
async fn a_dropped_volume_that_has_only_archives_is_not_wanted() {
    let (server, anna, _) = server_with_users().await;
    let (_, id) = space_with_archived(&server, &anna, &[]).await;
    let archived = [Uuid::from_u128(7).to_string()].into();
    let status = VolumeStatus { archived, ..VolumeStatus::default() };
    server.replica.publish_record(id, &status).await.unwrap();
    let root = server.root().await;
    assert_eq!(root.get("/volumes").await.ok()["volumes"][0]["state"], "wanted");
    let edit = server.replica.edit(id, Author::Server(server.replica.me()), |edit| {
        edit.set(Volume::dropped, true);
        Ok(())
    });
    edit.await.unwrap();
    assert_eq!(root.get("/volumes").await.ok()["volumes"][0]["state"], "removed");
}

#[tokio::test]
async fn a_volume_whose_files_another_one_has_is_not_listed_as_removed() {
    let (server, anna, _) = server_with_users().await;
    let (_, id) = space_with_archived(&server, &anna, &[Uuid::from_u128(7)]).await;
    let edit = server.replica.edit(id, Author::Server(server.replica.me()), |edit| {
        edit.set(Volume::dropped, true);
        edit.set(Volume::exchanged, true);
        Ok(())
    });
    edit.await.unwrap();
    let states = |list: Value| {
        Vec::from_iter(list["volumes"].as_array().unwrap().iter().map(|one| one["state"].clone()))
    };
    // The mark hides no files.
    assert_eq!(states(anna.get("/volumes").await.ok()), ["present"]);
    let archived = [Uuid::from_u128(7).to_string()].into();
    let status = VolumeStatus { archived, ..VolumeStatus::default() };
    server.replica.publish_record(id, &status).await.unwrap();
    assert!(states(anna.get("/volumes").await.ok()).is_empty());
}

#[tokio::test]
async fn a_volume_for_replaced_files_is_listed_only_while_it_has_them() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &[]).await;
    for (name, exchanged) in [("data-old-1", true), ("data-old-2", false)] {
        let id = Volume::id_of(space, name);
        let put = server.replica.put(id, Author::Server(server.replica.me()), move |edit| {
            edit.set(Volume::name, name.to_owned());
            edit.set(Volume::space, space);
            edit.set(Volume::dropped, true);
            edit.set(Volume::reattach, Some(Reattach::default()));
            edit.set(Volume::successor, "data".to_owned());
            edit.set(Volume::exchanged, exchanged);
            Ok(())
        });
        put.await.unwrap();
        server.replica.publish_record(id, &VolumeStatus::default()).await.unwrap();
    }
    let list = anna.get("/volumes").await.ok();
    let names = list["volumes"].as_array().unwrap().iter().map(|one| one["name"].clone());
    assert_eq!(Vec::from_iter(names), ["data", "data-old-2"]);
}

#[tokio::test]
async fn the_volumes_of_a_deleted_space_are_marked() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &[Uuid::from_u128(7)]).await;
    let root = server.root().await;
    let marks = |list: Value| -> Vec<bool> {
        let rows = list["volumes"].as_array().unwrap();
        rows.iter().map(|row| row["cause"] == "its space is deleted").collect()
    };
    assert_eq!(marks(root.get("/volumes").await.ok()), [false]);
    server.replica.delete(space, Author::Server(server.replica.me())).await.unwrap();
    assert_eq!(marks(root.get("/volumes").await.ok()), [true, true]);
}

#[tokio::test]
async fn an_undeleted_space_has_each_volume_once_unless_the_earlier_one_is_kept() {
    let (server, anna, _) = server_with_users().await;
    let (_, old) = space_with_archived(&server, &anna, &[]).await;
    anna.delete("/spaces/web").await.ok();
    // No home ends the earlier document, as after an undelete from a backup.
    let new = anna.post("/spaces/web/undelete", json!({})).await.ok()["id"].take();
    let list = anna.get("/volumes").await.ok();
    let spaces = list["volumes"].as_array().unwrap().iter().map(|one| one["space_id"].clone());
    assert_eq!(Vec::from_iter(spaces), [new]);

    let kept = patch(&anna, &format!("/volumes/{old}"), json!({"keep": true})).await.ok();
    assert_eq!(kept["cause"], "from before its space was undeleted");
    assert_eq!(anna.get("/volumes").await.ok()["volumes"].as_array().unwrap().len(), 2);
    let attach = json!({"space": "web", "path": "/old"});
    let refused = anna.post(&format!("/volumes/{old}/attach"), attach).await;
    assert!(refused.text.contains("before its space was undeleted"), "{}", refused.text);
}

#[tokio::test]
async fn only_admins_see_orphaned_volumes() {
    let (server, anna, _) = server_with_users().await;
    let id = Id::<knot_core::model::Server>::from_uuid(server.replica.me().0);
    let orphan = ("docker".to_owned(), "knot-x-1".to_owned());
    let status = ServerStatus { orphan_volumes: [orphan].into(), ..ServerStatus::default() };
    server.replica.publish_record(id, &status).await.unwrap();
    assert_eq!(anna.get("/volumes").await.ok()["orphans"], json!([]));
    let orphan = json!({"server": "alpha", "platform": "docker", "engine_id": "knot-x-1"});
    assert_eq!(server.root().await.get("/volumes").await.ok()["orphans"], json!([orphan]));
}

#[tokio::test]
async fn a_retained_volume_is_named_as_the_list_shows_it() {
    let (server, anna, bert) = server_with_users().await;
    let archive = Uuid::from_u128(7);
    let (_, first) = space_with_archived(&server, &anna, &[archive]).await;
    anna.delete("/spaces/web").await.ok();
    let listed = anna.get("/volumes").await.ok()["volumes"][0].clone();
    let engine = listed["engine_id"].as_str().unwrap();
    assert_ne!(engine, first.to_string());
    for key in ["web:data", "anna+web:data", engine] {
        let path = format!("/volumes/{key}");
        assert_eq!(patch(&anna, &path, json!({"keep": false})).await.ok()["id"], first.to_string());
        bert.delete(&path).await.problem("not_found");
    }
    for key in ["data".to_owned(), archive.to_string()] {
        let refused = anna.delete(&format!("/volumes/{key}")).await.problem("not_found");
        assert!(refused["detail"].as_str().unwrap().contains("SPACE:NAME"), "{refused}");
    }

    let (successor, second) = space_with_archived(&server, &anna, &[]).await;
    // The request could be a repeated one for the space that was just deleted.
    anna.delete("/volumes/web:data").await.problem("ambiguous_name");
    let request = anna.request(Method::DELETE, "/volumes/web:data");
    fetch(request.header("prefer", "knot-current-names")).await.problem("volume_in_use");
    anna.delete(&format!("/spaces/{successor}")).await.ok();
    anna.delete("/volumes/web:data").await.problem("ambiguous_name");
    anna.delete(&format!("/volumes/{engine}")).await.ok();
    assert!(server.replica.get(first).is_none() && server.replica.get(second).is_some());
    anna.delete("/volumes/web:data").await.ok();
    assert!(server.replica.get(second).is_none());
}
