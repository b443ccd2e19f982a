//! The files that a space has set aside, among its backups: who sees, restores and removes them.

use std::collections::BTreeSet;

use futures_util::stream::BoxStream;
use knot_backups::{keepers, volumes::Source};
use knot_core::{
    agent::files::{Item, Stamp},
    clock::Timestamp,
    generation::Generation,
    id::Id,
    model::{Space, Tree, Volume},
};
use knot_facts::aside::removal_of_home;
use knot_records::{AsideReason, AsideRecord, AsideSet, ServerStatus, SpaceStatus, VolumeStatus};
use serde_json::{Value, json};
use uuid::Uuid;

use super::{old_files::set_aside, patch, server_with_users, space_with_archived};
use crate::api::{
    fixture::{Client, HttpResponse, Server},
    pages::open,
    space_backups::{OnePage, Stored},
};

/// The ids of archives on their engine.
const ARCHIVES: [Uuid; 3] = [Uuid::from_u128(1), Uuid::from_u128(2), Uuid::from_u128(3)];

/// Records that the present owner's disks were set aside together. A larger `time` is a later one, and makes the id.
pub(super) async fn record(
    server: &Server,
    space: Id<Space>,
    time: i64,
    disks: &[String],
) -> String {
    let (replica, subject) = (&server.replica, AsideRecord::subject(space));
    let mut record: AsideRecord = replica.record(subject, replica.me()).unwrap_or_default();
    let (id, doc) = (time.to_string().repeat(32), replica.get(space).unwrap());
    record.add(AsideSet {
        id: id.clone(),
        reason: AsideReason::Moved,
        owner: Some(doc.owner()),
        space,
        guests: doc.numbered_shares(),
        time: Some(Timestamp(time * 1_000)),
        disks: disks.iter().cloned().collect(),
        ..AsideSet::default()
    });
    record.homes.extend(disks.iter().filter(|name| name.starts_with("home")).cloned());
    replica.publish_record(subject, &record).await.unwrap();
    id
}

async fn list(client: &Client, space: Id<Space>) -> Vec<Value> {
    let list = client.get(&format!("/spaces/{space}/backups")).await.ok();
    list["backups"].as_array().unwrap().clone()
}

async fn restore(client: &Client, space: Id<Space>, id: &str, body: Value) -> HttpResponse {
    client.post(&format!("/spaces/{space}/backups/{id}/restore"), body).await
}

#[track_caller]
pub(super) fn assert_is_for_no_guest(response: HttpResponse) {
    let refused = response.problem("forbidden");
    assert!(refused["detail"].to_string().contains("its guests would get"), "{refused}");
}

/// Returns the pending requests, as `VOLUME=DISK`.
fn requests(server: &Server, space: Id<Space>) -> Vec<String> {
    let space = server.replica.get(space).unwrap();
    let all = space.volume_restores.iter();
    all.map(|(name, of)| format!("{name}={}", of.id.split_once('@').unwrap().0)).collect()
}

#[tokio::test]
async fn the_owner_lists_restores_and_removes_sets() {
    let (server, anna, bert) = server_with_users().await;
    let (space, data) = space_with_archived(&server, &anna, &ARCHIVES).await;
    let first = record(&server, space, 1, &[ARCHIVES[0].to_string()]).await;
    let second = record(&server, space, 2, &[ARCHIVES[1].to_string()]).await;
    let rows = list(&anna, space).await;
    let reasons = Vec::from_iter(rows.iter().map(|row| row["reason"].clone()));
    assert_eq!(reasons, ["moved", "moved", "unknown"]);
    assert_eq!((&rows[0]["id"], &rows[0]["keeper"]), (&json!(second), &json!("alpha")));
    assert_eq!(rows[2]["set_aside"]["volumes"][0]["engine_id"], json!(ARCHIVES[2]));
    assert_eq!(anna.get("/volumes").await.ok()["volumes"].as_array().unwrap().len(), 1);

    restore(&bert, space, &first, json!({})).await.problem("not_found");
    restore(&anna, space, "latest", json!({})).await.problem("not_found");
    restore(&anna, space, &first, json!({"name": "new"})).await.problem("not_found");
    restore(&anna, space, &first, json!({"service": "db"})).await.problem("invalid_value");
    for (id, archive) in [(&first, ARCHIVES[0]), (&second, ARCHIVES[1])] {
        restore(&anna, space, &id[..12], json!({})).await.ok();
        assert_eq!(requests(&server, space), [format!("data={archive}")]);
    }
    assert_eq!(list(&anna, space).await[0]["set_aside"]["requested"], true);

    let path = format!("/spaces/{space}/backups/{second}");
    bert.delete(&path).await.problem("not_found");
    anna.delete(&path).await.ok();
    let discarded = BTreeSet::from([ARCHIVES[1].to_string()]);
    assert_eq!(server.replica.get(data).unwrap().discard, discarded);
    assert!(requests(&server, space).is_empty());
    let after = anna.get(&format!("/spaces/{space}/backups")).await.ok();
    assert_eq!(after["deleting"], json!([ARCHIVES[1]]));
    assert_eq!(list(&anna, space).await.len(), 2);
    anna.delete(&path).await.problem("not_found");

    let old = ServerStatus { version: "0.4.0".to_owned(), ..ServerStatus::default() };
    server.replica.publish_record(server.replica.me().document(), &old).await.unwrap();
    restore(&anna, space, &first, json!({})).await.problem("not_supported");
}

#[tokio::test]
async fn a_new_space_waits_for_the_backup_of_a_set_only_if_one_can_come() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &ARCHIVES[..1]).await;
    let id = record(&server, space, 1, &[ARCHIVES[0].to_string()]).await;
    let refused = restore(&anna, space, &id, json!({"name": "new"})).await.problem("not_found");
    assert!(refused["detail"].to_string().contains("backups are not set up"), "{refused}");
    keepers::set_enabled(server.app.keys.keyring(), server.author(), true).await.unwrap();
    restore(&anna, space, &id, json!({"name": "new"})).await.problem("backup_pending");
}

#[tokio::test]
async fn an_unused_volume_goes_only_into_one_in_use() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &[]).await;
    let old = set_aside(&server, space, "old").await;
    set_aside(&server, space, ".previous-1").await;
    let rows = list(&anna, space).await;
    assert_eq!(rows.len(), 1);
    let id = rows[0]["id"].as_str().unwrap();
    for volumes in [json!([]), json!(["old"]), json!(["old=old"]), json!(["none=data"])] {
        restore(&anna, space, id, json!({"volumes": volumes})).await.problem("invalid_value");
    }
    restore(&anna, space, id, json!({"volumes": ["old=data"]})).await.ok();
    assert_eq!(requests(&server, space), ["data=volumes/old"]);
    anna.delete(&format!("/spaces/{space}/backups/{id}")).await.ok();
    assert_eq!(server.replica.get(old).unwrap().discard.len(), 1);
}

#[tokio::test]
async fn the_page_names_what_a_set_replaces_and_offers_only_real_choices() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &ARCHIVES[..1]).await;
    let path = format!("/spaces/{space}/backups");
    let page = open(&server, &path, Some("anna")).await.text;
    assert!(page.contains("data-replaced=\"data\""), "{page}");
    assert!(!page.contains("Put the files of"), "{page}");
    set_aside(&server, space, "old").await;
    let page = open(&server, &path, Some("anna")).await.text;
    assert_eq!(page.matches("data-replaced=").count(), 1, "{page}");
    assert!(
        page.contains("Put the files of old") && !page.contains("Restore one volume"),
        "{page}"
    );
}

/// The volume `old`, with one file.
struct OldVolume;

impl Source for OldVolume {
    fn trees(&self) -> Vec<Tree> {
        vec![Tree::Volume("old".to_owned())]
    }

    fn read(&self, tree: Tree, known: Vec<Stamp>) -> BoxStream<'_, Result<Item, String>> {
        OnePage.read(tree, known)
    }
}

#[tokio::test]
async fn the_advice_for_a_path_outside_the_space_fits_its_volume() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &[]).await;
    let stored = Stored::of(&server, &OldVolume).await;
    let id = stored.give_to(&server, &space.to_string()).await;
    let advises = async |expected: &str| {
        let refused = restore(&anna, space, &id, json!({"path": "volumes/old/page.html"})).await;
        assert!(refused.text.contains(expected), "{}", refused.text);
    };
    advises("no place for it; download").await;
    let old = set_aside(&server, space, "old").await;
    advises("`--volume old=NAME`").await;
    let used = server.replica.edit(old, server.author(), |edit| {
        edit.set(Volume::dropped, false);
        edit.set(Volume::service, "db".to_owned());
        Ok(())
    });
    used.await.unwrap();
    advises("`--service db`").await;
}

#[tokio::test]
async fn a_home_directory_returns_only_from_a_backup() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &ARCHIVES[..1]).await;
    let id = record(&server, space, 1, &[ARCHIVES[0].to_string(), "home-1".to_owned()]).await;
    let refused = restore(&anna, space, &id, json!({})).await.problem("not_found");
    assert!(refused["detail"].to_string().contains("`--volume`"), "{refused}");
    restore(&anna, space, &id, json!({"volumes": ["data"]})).await.ok();
    anna.delete(&format!("/spaces/{space}/backups/{id}")).await.ok();
    let request = removal_of_home(server.replica.me(), "home-1");
    assert!(server.replica.get(space).unwrap().settled_copies.contains(&request));
    assert!(list(&anna, space).await.is_empty());
}

#[tokio::test]
async fn a_guest_who_may_change_volumes_gets_no_set() {
    let (server, anna, bert) = server_with_users().await;
    let root = server.root().await;
    let (space, _) = space_with_archived(&server, &anna, &ARCHIVES[..1]).await;
    root.put("/roles/keeper", json!({"permissions": ["see-spaces", "change-spaces"]})).await.ok();
    patch(&root, "/users/bert", json!({"roles": ["user", "keeper"]})).await.ok();
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.ok();
    let id = record(&server, space, 1, &[ARCHIVES[0].to_string()]).await;
    assert!(list(&bert, space).await.is_empty());
    for read in ["directory", "file", "archive", "versions"] {
        let path = format!("/spaces/{space}/backups/{id}/{read}");
        let refused = bert.get(&path).await.problem("not_found");
        assert!(refused["detail"].to_string().contains("has no backup"), "{refused}");
    }
    for body in [json!({}), json!({"volumes": ["data"]}), json!({"name": "new"})] {
        restore(&bert, space, &id, body).await.problem("not_found");
    }
    bert.delete(&format!("/spaces/{space}/backups/{id}")).await.problem("not_found");
    restore(&anna, space, &id, json!({})).await.ok();
}

#[tokio::test]
async fn a_shared_space_gets_only_sets_that_all_its_guests_have_had() {
    let (server, anna, _) = server_with_users().await;
    let root = server.root().await;
    let (space, _) = space_with_archived(&server, &anna, &ARCHIVES).await;
    let change = async |verb: &str| {
        anna.post(&format!("/spaces/web/{verb}"), json!({"user": "bert"})).await.ok();
    };
    let earlier = record(&server, space, 1, &[ARCHIVES[0].to_string()]).await;
    change("shares").await;
    let later = record(&server, space, 2, &[ARCHIVES[1].to_string()]).await;
    let unknown = list(&anna, space).await[2]["id"].as_str().unwrap().to_owned();
    for (client, id) in [(&anna, &earlier), (&anna, &unknown), (&root, &earlier)] {
        for body in [json!({}), json!({"volumes": ["data"]})] {
            assert_is_for_no_guest(restore(client, space, id, body).await);
        }
    }
    assert!(requests(&server, space).is_empty());

    // The owner may tidy up between two shares.
    change("unshare").await;
    change("shares").await;
    assert_is_for_no_guest(restore(&anna, space, &later, json!({})).await);
    let last = record(&server, space, 3, &[ARCHIVES[2].to_string()]).await;
    restore(&anna, space, &last, json!({})).await.ok();
    change("unshare").await;
    restore(&anna, space, &earlier, json!({})).await.ok();
}

#[tokio::test]
async fn a_share_of_an_undeleted_space_is_newer_than_all_sets_from_before() {
    let (server, anna, _) = server_with_users().await;
    let (space, _) = space_with_archived(&server, &anna, &ARCHIVES[..1]).await;
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.ok();
    let id = record(&server, space, 1, &[ARCHIVES[0].to_string()]).await;
    anna.delete("/spaces/web").await.ok();
    let undeleted = anna.post("/spaces/web/undelete", json!({})).await.ok();
    let space: Id<Space> = undeleted["id"].as_str().unwrap().parse().unwrap();
    let status =
        VolumeStatus { archived: [ARCHIVES[0].to_string()].into(), ..VolumeStatus::default() };
    server.replica.publish_record(Volume::id_of(space, "data"), &status).await.unwrap();
    anna.post("/spaces/web/shares", json!({"user": "bert"})).await.ok();
    assert_is_for_no_guest(restore(&anna, space, &id, json!({})).await);
}

#[tokio::test]
async fn a_shared_space_does_not_continue_with_the_files_of_its_twin() {
    let (server, anna, _) = server_with_users().await;
    let key = anna.create_space("web", "rust").await;
    let (generation, driver) = (Generation { term: 1, n: 1 }, "local".to_owned());
    server.publish_status(&key, SpaceStatus { generation, driver, ..SpaceStatus::default() }).await;
    let space: Id<Space> = key.parse().unwrap();
    let twice = server.replica.edit(space, server.author(), |edit| {
        edit.put(Space::copies, &Id::from_uuid(edit.placement.server.0), edit.placement);
        edit.put(Space::copies, &Id::default(), edit.volumes_reset_at);
        Ok(())
    });
    twice.await.unwrap();
    let change =
        async |verb: &str| anna.post(&format!("/spaces/web/{verb}"), json!({"user": "bert"})).await;
    change("shares").await.ok();
    let shown = anna.get("/spaces/web").await.ok();
    let id = shown["other_copies"][0]["id"].as_str().unwrap();
    assert_is_for_no_guest(restore(&anna, space, id, json!({})).await);
    change("unshare").await.ok();
    restore(&anna, space, id, json!({})).await.ok();
    change("shares").await.problem("not_running");
}

#[tokio::test]
async fn a_new_owner_restores_only_what_was_set_aside_since() {
    for is_undeleted in [false, true] {
        let (server, anna, bert) = server_with_users().await;
        let (mut space, _) = space_with_archived(&server, &anna, &ARCHIVES).await;
        record(&server, space, 1, &[ARCHIVES[0].to_string()]).await;
        anna.post("/spaces/web/transfer", json!({"user": "bert"})).await.ok();
        bert.post("/spaces/web/accept", json!({})).await.ok();
        let own = record(&server, space, 2, &[ARCHIVES[1].to_string()]).await;
        if is_undeleted {
            bert.delete("/spaces/web").await.ok();
            let undeleted = bert.post("/spaces/web/undelete", json!({})).await.ok();
            space = undeleted["id"].as_str().unwrap().parse().unwrap();
            let archived = ARCHIVES.iter().map(Uuid::to_string).collect();
            let status = VolumeStatus { archived, ..VolumeStatus::default() };
            server.replica.publish_record(Volume::id_of(space, "data"), &status).await.unwrap();
        }
        let (root, rows) = (server.root().await, list(&bert, space).await);
        assert_eq!((rows.len(), &rows[0]["refusal"]), (3, &Value::Null));
        restore(&bert, space, &own, json!({})).await.ok();
        // One set is anna's, and the owner of the other is unknown.
        for row in &rows[1..] {
            let id = row["id"].as_str().unwrap();
            let refused = restore(&bert, space, id, json!({})).await.problem("forbidden");
            assert_eq!(refused["detail"], row["refusal"]);
            restore(&bert, space, id, json!({"name": "new"})).await.problem("forbidden");
            restore(&root, space, id, json!({})).await.ok();
            bert.delete(&format!("/spaces/{space}/backups/{id}")).await.ok();
        }
    }
}

#[tokio::test]
async fn an_archive_of_a_deleted_space_is_removed_by_its_engine_id() {
    let (server, anna, bert) = server_with_users().await;
    let (_, data) = space_with_archived(&server, &anna, &ARCHIVES[..1]).await;
    anna.delete("/spaces/web").await.ok();
    let path = |archive: Uuid| format!("/spaces/web/backups/{archive}");
    bert.delete(&path(ARCHIVES[0])).await.problem("not_found");
    anna.delete(&path(ARCHIVES[1])).await.problem("not_found");
    anna.delete(&path(ARCHIVES[0])).await.ok();
    assert!(server.replica.get(data).unwrap().discard.contains(&ARCHIVES[0].to_string()));
}
