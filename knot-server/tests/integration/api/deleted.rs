//! Deleted spaces on servers that have missed their last changes.

use knot_core::{
    generation::Generation,
    id::{Author, Id},
    model::{ObservedState, Space, Volume},
};
use knot_facts::retained_home::RetainedHome;
use knot_records::{BackupReason, Snapshot, SpaceBackups, SpaceStatus, VolumeStatus};
use serde_json::json;
use uuid::Uuid;

use crate::api::{
    fixture::{Cluster, Server, start_server, wait_until},
    space_backups::Stored,
};

async fn wait_for_last_state(server: &Server, space: &str) {
    let id: Id<Space> = space.parse().unwrap();
    wait_until(&server.replica, || matches!(server.replica.last_state(id), Ok(Some(_)))).await;
}

#[tokio::test]
async fn a_server_that_was_away_undeletes_the_last_state_for_the_last_owner() {
    let mut cluster = Cluster::start().await;
    cluster.a.root().await.create_template("rust").await;
    let (anna, bert) = (cluster.a.create_user("anna").await, cluster.a.create_user("bert").await);
    let given = anna.create_space("given", "rust").await;
    let shared = anna.create_space("shared", "rust").await;
    let plain = anna.create_space("plain", "rust").await;
    anna.post("/spaces/shared/shares", json!({"user": "bert"})).await.ok();

    cluster.partition().await;
    anna.post("/spaces/given/transfer", json!({"user": "bert"})).await.ok();
    bert.post(&format!("/spaces/{given}/accept"), json!({})).await.ok();
    anna.post("/spaces/shared/unshare", json!({"user": "bert"})).await.ok();
    anna.patch("/spaces/plain", json!({"name": "renamed", "note": "kept"})).await.ok();
    let new = anna.create_space("new", "rust").await;
    for (owner, space) in [(&bert, &given), (&anna, &shared), (&anna, &plain), (&anna, &new)] {
        owner.delete(&format!("/spaces/{space}")).await.ok();
    }
    cluster.heal().await;
    for space in [&given, &shared, &plain, &new] {
        wait_for_last_state(&cluster.b, space).await;
    }
    for user in [&anna, &bert] {
        let [at_a, at_b] = cluster.clients(user).await;
        assert_eq!(at_a.get("/deleted").await.ok(), at_b.get("/deleted").await.ok());
    }

    let (anna, bert) = (anna.through(&cluster.b), bert.through(&cluster.b));
    let undelete = |space: &str| format!("/spaces/{space}/undelete");
    anna.post(&undelete(&given), json!({})).await.problem("not_found");
    for (owner, space) in [(&bert, &given), (&anna, &shared), (&anna, &plain), (&anna, &new)] {
        owner.post(&undelete(space), json!({})).await.ok();
    }
    let of_bert = bert.get("/spaces").await.ok();
    let names = of_bert["spaces"].as_array().unwrap().iter().map(|space| &space["name"]);
    assert_eq!(Vec::from_iter(names), ["given"]);
    assert_eq!(anna.get("/spaces/renamed").await.ok()["note"], "kept");
}

#[tokio::test]
async fn a_share_stays_revoked_if_both_partitions_undelete_its_space() {
    let mut cluster = Cluster::start().await;
    cluster.a.root().await.create_template("rust").await;
    let anna = cluster.a.create_user("anna").await;
    let old = anna.create_space("app", "rust").await;
    for guest in ["bert", "carl"] {
        cluster.a.create_user(guest).await;
        anna.post("/spaces/app/shares", json!({"user": guest})).await.ok();
    }
    let [at_a, at_b] = cluster.clients(&anna).await;

    cluster.partition().await;
    at_a.post("/spaces/app/unshare", json!({"user": "bert"})).await.ok();
    for (anna, guests) in [(&at_a, "carl"), (&at_b, "bert, carl")] {
        anna.delete(&format!("/spaces/{old}")).await.ok();
        let done = anna.post(&format!("/spaces/{old}/undelete"), json!({})).await.ok().to_string();
        assert!(done.contains(&format!("no longer shared with {guests}:")), "{done}");
    }
    cluster.heal().await;
    for anna in [&at_a, &at_b] {
        assert_eq!(anna.get("/spaces/app").await.ok()["shares"], json!([]));
    }
}

#[tokio::test]
async fn a_server_that_has_missed_the_end_of_grants_undeletes_none_of_them() {
    let mut cluster = Cluster::start().await;
    let template = "name: web\nplatform: docker\nimage: x\nany_port: true\n";
    cluster.a.root().await.apply(template).await.ok();
    let (anna, bert) = (cluster.a.create_user("anna").await, cluster.a.create_user("bert").await);
    let old = anna.create_space("app", "web").await;
    anna.post("/spaces/app/shares", json!({"user": "bert"})).await.ok();
    anna.put("/spaces/app/consent", json!({})).await.ok();
    anna.put("/spaces/app/ports/80", json!({"access": "public"})).await.ok();
    anna.put("/spaces/app/ports/81/users/bert", json!({})).await.ok();
    let [at_a, at_b] = cluster.clients(&anna).await;

    cluster.partition().await;
    at_a.post("/spaces/app/unshare", json!({"user": "bert"})).await.ok();
    at_a.delete("/spaces/app/ports/80").await.ok();
    at_b.delete(&format!("/spaces/{old}")).await.ok();
    let done = at_b.post(&format!("/spaces/{old}/undelete"), json!({})).await.ok();
    for note in [
        "It is no longer shared with bert:",
        "Port 80 is no longer shared with the public:",
        "Port 81 is no longer shared with bert:",
        "only after `knot space consent`",
    ] {
        assert!(done.to_string().contains(note), "{done}");
    }
    cluster.heal().await;
    let new = done["id"].as_str().unwrap();
    bert.get(&format!("/spaces/{new}")).await.problem("not_found");
    assert_eq!(at_a.get("/spaces/app/ports").await.ok()["ports"], json!([]));
    assert!(cluster.a.space(new).is_apart(), "the guest may have left a program behind");
}

#[tokio::test]
async fn a_server_that_has_missed_the_end_of_a_forward_or_a_consent_undeletes_neither() {
    let mut cluster = Cluster::start().await;
    let template = "name: web\nplatform: docker\nimage: x\nany_port: true\n";
    cluster.a.root().await.apply(template).await.ok();
    let anna = cluster.a.create_user("anna").await;
    let secret = json!({"name": "API_KEY", "kind": "variable", "value": "abcdef", "scope": ["*"]});
    anna.post("/me/secrets", secret).await.ok();
    let old = anna.create_space("app", "web").await;
    anna.create_space("db", "web").await;
    anna.put("/spaces/app/forwards/5432", json!({"space": "db", "port": 5432})).await.ok();
    let [at_a, at_b] = cluster.clients(&anna).await;

    cluster.partition().await;
    at_a.delete("/spaces/app/forwards/5432").await.ok();
    at_a.delete("/spaces/app/consent").await.ok();
    at_b.delete(&format!("/spaces/{old}")).await.ok();
    let done = at_b.post(&format!("/spaces/{old}/undelete"), json!({})).await.ok();
    for note in ["Port 5432 no longer leads to another space", "only after `knot space consent`"] {
        assert!(done.to_string().contains(note), "{done}");
    }
    cluster.heal().await;
    let new = cluster.a.space(done["id"].as_str().unwrap());
    assert_eq!((new.forwards.len(), new.consent.is_none()), (0, true));
}

#[tokio::test]
async fn a_new_server_changes_spaces_by_name_and_undeletes_earlier_ones() {
    let cluster = Cluster::start().await;
    let root = cluster.a.root().await;
    root.create_template("rust").await;
    let old = root.create_space("old", "rust").await;
    root.create_space("work", "rust").await;
    root.delete("/spaces/old").await.ok();

    let (gamma, _link) = cluster.join("gamma").await;
    wait_for_last_state(&gamma, &old).await;
    let root = root.through(&gamma);
    root.patch("/spaces/work", json!({"note": "by name"})).await.ok();
    root.post("/spaces/old/undelete", json!({})).await.ok();
}

#[tokio::test]
async fn a_space_that_was_undeleted_and_given_away_no_longer_answers_its_former_owner() {
    let server = start_server().await;
    server.root().await.create_template("rust").await;
    let (anna, bert) = (server.create_user("anna").await, server.create_user("bert").await);
    let old = anna.create_space("box", "rust").await;
    anna.delete("/spaces/box").await.ok();
    anna.get("/spaces/box/review").await.ok();
    let new = anna.post("/spaces/box/undelete", json!({})).await.ok()["id"].take();
    assert_eq!(anna.post("/spaces/box/undelete", json!({})).await.ok()["id"], new);
    let path = format!("/spaces/{}", new.as_str().unwrap());
    anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
    bert.post(&format!("{path}/accept"), json!({})).await.ok();
    anna.get("/spaces/box/review").await.problem("not_found");
    anna.get(&format!("/spaces/{old}/review")).await.ok();
    for key in ["box", old.as_str()] {
        let refusal = anna.post(&format!("/spaces/{key}/undelete"), json!({})).await;
        assert!(refusal.text.contains("now has another owner"), "{}", refusal.text);
    }
}

#[tokio::test]
async fn an_undelete_by_name_says_how_to_get_the_other_space_of_that_name() {
    let cluster = Cluster::start().await;
    let root = cluster.a.root().await;
    root.create_template("rust").await;
    for _ in 0..2 {
        let space = root.create_space("app", "rust").await;
        root.delete(&format!("/spaces/{space}")).await.ok();
    }
    let first = root.post("/spaces/app/undelete", json!({})).await.ok().to_string();
    let listed = root.get("/deleted").await.ok();
    let other = listed["deleted"][0]["id"].as_str().unwrap();
    assert!(first.contains(&format!("run `knot undelete space {other}`")), "{first}");
    let second = root.post(&format!("/spaces/{other}/undelete"), json!({})).await.ok().to_string();
    assert!(!second.contains("knot undelete"), "{second}");
}

#[tokio::test]
async fn an_undelete_takes_an_outdated_backup_only_after_the_retention_and_says_so() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    let stored = Stored::create(&server).await;
    for (name, is_offered, expected) in [
        ("retained", true, "Files: volumes and the home directory"),
        ("expired", false, "later changes are missing"),
    ] {
        let space = root.create_space(name, "rust").await;
        stored.give_to(&server, &space).await;
        root.delete(&format!("/spaces/{space}")).await.ok();
        let record = RetainedHome { is_offered };
        record.publish(&server.replica, space.parse().unwrap()).await.unwrap();
        let (state, generation) = (ObservedState::Gone, Generation { term: 1, n: 1 });
        let status = SpaceStatus { state, generation, ..SpaceStatus::default() };
        server.publish_status(&space, status).await;
        let done = root.post(&format!("/spaces/{space}/undelete"), json!({})).await.ok();
        assert!(done.to_string().contains(expected), "{done}");
        let new = server.space(done["id"].as_str().unwrap());
        assert_eq!(new.pending_fill().is_none(), is_offered);
    }
}

#[tokio::test]
async fn a_space_that_was_undeleted_from_an_outdated_backup_is_shared_only_after_a_start() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    server.create_user("bert").await;
    let space = root.create_space("app", "rust").await;
    let stored = Stored::create(&server).await;
    stored.give_to(&server, &space).await;
    root.delete("/spaces/app").await.ok();
    let generation = Generation { term: 1, n: 1 };
    let status = |state| SpaceStatus { state, generation, ..SpaceStatus::default() };
    server.publish_status(&space, status(ObservedState::Gone)).await;
    let done = root.post("/spaces/app/undelete", json!({})).await.ok();
    let share = async || root.post("/spaces/app/shares", json!({"user": "bert"})).await;
    share().await.problem("not_running");
    server.publish_status(done["id"].as_str().unwrap(), status(ObservedState::Stopped)).await;
    share().await.ok();
}

#[tokio::test]
async fn an_undelete_passes_over_the_backup_of_a_stop_if_the_files_have_changed_since() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    let (stored, replica) = (Stored::create(&server).await, &server.replica);
    for (name, outdated, expected) in
        [("saved", None, "Files: backup of"), ("edited", Some(replica.now()), "Files: volumes")]
    {
        let key = root.create_space(name, "rust").await;
        let (space, reason) = (key.parse().unwrap(), BackupReason::Stopped);
        let snapshot = Snapshot { space, reason, problems: Vec::new(), ..stored.snapshot.clone() };
        let record =
            SpaceBackups { snapshots: vec![snapshot], outdated, ..SpaceBackups::default() };
        replica.publish_record(SpaceBackups::subject(space), &record).await.unwrap();
        root.delete(&format!("/spaces/{key}")).await.ok();
        RetainedHome { is_offered: true }.publish(replica, space).await.unwrap();
        let status = SpaceStatus { state: ObservedState::Gone, ..SpaceStatus::default() };
        server.publish_status(&key, status).await;
        let done = root.post(&format!("/spaces/{key}/undelete"), json!({})).await.ok();
        assert!(done.to_string().contains(expected), "{done}");
    }
}

#[tokio::test]
async fn an_undelete_takes_a_volume_of_the_home_that_names_another_server() {
    let server = start_server().await;
    let (root, replica) = (server.root().await, &server.replica);
    root.create_template("rust").await;
    let key = root.create_space("app", "rust").await;
    let space: Id<Space> = key.parse().unwrap();
    let volume = Volume::id_of(space, "data");
    let declared = replica.put(volume, Author::Server(replica.me()), move |edit| {
        edit.set(Volume::name, "data".to_owned());
        edit.set(Volume::space, space);
        edit.set(Volume::server, Id::from_uuid(Uuid::new_v4()));
        Ok(())
    });
    declared.await.unwrap();
    let engine = Volume::engine_id_of(volume, replica.get(space).unwrap().volumes_reset_at);
    let status = VolumeStatus { engine_id: Some(engine.to_string()), ..VolumeStatus::default() };
    replica.publish_record(volume, &status).await.unwrap();
    root.delete(&format!("/spaces/{key}")).await.ok();
    let done = root.post(&format!("/spaces/{key}/undelete"), json!({})).await.ok();
    assert!(done.to_string().contains("Files: volumes"), "{done}");
    let new: Id<Space> = done["id"].as_str().unwrap().parse().unwrap();
    assert_eq!(replica.get(new).unwrap().given_volumes, [Volume::id_of(new, "data")].into());
}

#[tokio::test]
async fn an_undelete_with_a_backup_is_a_recovery_until_the_home_has_removed_the_space() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    let stored = Stored::create(&server).await;
    for (name, is_gone) in [("gone", true), ("unknown", false)] {
        let space = root.create_space(name, "rust").await;
        let before = server.space(&space).placement;
        stored.give_to(&server, &space).await;
        root.delete(&format!("/spaces/{space}")).await.ok();
        if is_gone {
            let status = SpaceStatus { state: ObservedState::Gone, ..SpaceStatus::default() };
            server.publish_status(&space, status).await;
        }
        let done = root.post(&format!("/spaces/{space}/undelete"), json!({})).await.ok();
        let new = server.space(done["id"].as_str().unwrap());
        assert!(new.pending_fill().is_some());
        assert_eq!(new.placement.term, before.term + u64::from(!is_gone));
        assert_eq!(new.recovery_after(before), (!is_gone).then_some(&new.fill));
    }
}

#[tokio::test]
async fn an_undelete_names_the_backup_if_the_home_with_the_files_does_not_answer() {
    let mut cluster = Cluster::start().await;
    let root = cluster.a.root().await;
    root.create_template("rust").await;
    let stored = Stored::create(&cluster.a).await;
    let new = json!({"name": "dev", "template": "rust", "server": "beta"});
    let space = root.post("/spaces", new).await.ok()["id"].as_str().unwrap().to_owned();
    stored.give_to(&cluster.a, &space).await;
    root.delete(&format!("/spaces/{space}")).await.ok();
    let record = RetainedHome { is_offered: true };
    record.publish(&cluster.b.replica, space.parse().unwrap()).await.unwrap();
    cluster.partition().await;

    let done = root.post(&format!("/spaces/{space}/undelete"), json!({})).await.ok().to_string();
    let expected =
        "the home directory, but only if beta answers again; otherwise incomplete backup of";
    assert!(done.contains(expected), "{done}");
}

#[tokio::test]
async fn a_server_that_may_have_missed_a_share_undeletes_a_space_apart() {
    let mut cluster = Cluster::start().await;
    let root = cluster.a.root().await;
    root.create_template("web").await;
    let (first, second) =
        (root.create_space("first", "web").await, root.create_space("second", "web").await);
    let [_, at_b] = cluster.clients(&root).await;
    for (space, is_cut_off) in [(first, false), (second, true)] {
        if is_cut_off {
            cluster.partition().await;
        }
        at_b.delete(&format!("/spaces/{space}")).await.ok();
        let done = at_b.post(&format!("/spaces/{space}/undelete"), json!({})).await.ok();
        assert_eq!(cluster.b.space(done["id"].as_str().unwrap()).is_apart(), is_cut_off);
        assert_eq!(done.to_string().contains("may have shared it"), is_cut_off, "{done}");
    }
}

#[tokio::test]
async fn a_space_of_a_removed_server_is_undeleted_on_another_one() {
    let cluster = Cluster::start().await;
    let root = cluster.a.root().await;
    root.create_template("rust").await;
    let stored = Stored::create(&cluster.a).await;
    for name in ["saved", "unsaved"] {
        let new = json!({"name": name, "template": "rust", "server": "beta"});
        let space = root.post("/spaces", new).await.ok()["id"].as_str().unwrap().to_owned();
        if name == "saved" {
            stored.give_to(&cluster.a, &space).await;
        }
        root.delete(&format!("/spaces/{space}")).await.ok();
    }
    root.delete("/servers/beta?abandon=true").await.ok();
    for name in ["saved", "unsaved"] {
        let done = root.post(&format!("/spaces/{name}/undelete"), json!({})).await.ok();
        let new = cluster.a.space(done["id"].as_str().unwrap());
        assert_eq!(new.placement.server, cluster.a.replica.me());
        assert_eq!(new.pending_fill().is_some(), name == "saved");
    }
}

#[tokio::test]
async fn only_who_can_undelete_a_space_discards_its_files() {
    let server = start_server().await;
    server.root().await.create_template("rust").await;
    let (anna, bert) = (server.create_user("anna").await, server.create_user("bert").await);
    let space = anna.create_space("app", "rust").await;
    anna.post("/spaces/app/shares", json!({"user": "bert"})).await.ok();
    let path = format!("/spaces/{space}/discard");
    anna.post(&path, json!({})).await.problem("not_found");
    anna.delete("/spaces/app").await.ok();
    RetainedHome { is_offered: true }
        .publish(&server.replica, space.parse().unwrap())
        .await
        .unwrap();
    let files = async || anna.get("/deleted").await.ok()["deleted"][0]["files"].clone();
    bert.post(&path, json!({})).await.problem("not_found");
    assert_eq!(files().await, "volumes and the home directory");
    anna.post(&path, json!({})).await.ok();
    assert_eq!(files().await, "none");
}
