//! A request for a backup checks the rights again after each wait.

use std::pin::pin;

use futures_util::FutureExt as _;
use knot_core::{id::Id, model::Space};
use knot_records::{BackupReason, OldFiles, Snapshot, SpaceBackups};
use knot_server_rules::spaces::backups::{aside, find_readable};
use knot_server_state::{
    access::Caller,
    app::open_backups::Slot,
    problem::{Code, Problem},
};
use serde_json::json;

use super::{server_with_users, space_with_archived};
use crate::api::{
    fixture::{Client, Server, wait_until},
    space_backups::Stored,
};

/// anna's space `web`, which has a complete backup of its volume `data`.
struct Scene {
    server: Server,
    anna: Client,
    bert: Client,
    space: Id<Space>,
    stored: Stored,
}

impl Scene {
    async fn start() -> Self {
        let (server, anna, bert) = server_with_users().await;
        let file = "name: rust\nplatform: docker\nimage: busybox\nvolumes: {data: /data}\n";
        server.root().await.apply(file).await.ok();
        let (space, _) = space_with_archived(&server, &anna, &[]).await;
        let mut stored = Stored::create(&server).await;
        stored.snapshot = Snapshot {
            reference: stored.snapshot.reference.clone(),
            files_of: server.replica.get(space).unwrap().volumes_reset_at,
            roots: [("volumes/data".to_owned(), 1)].into(),
            ..Snapshot::default()
        };
        stored.write_now(&server, &space.to_string()).await;
        Self { server, anna, bert, space, stored }
    }

    fn backup(&self) -> &str {
        &self.stored.snapshot.reference.id
    }

    fn caller(&self, client: &Client) -> Caller {
        Caller::by_token(&self.server.app, client.token.as_deref().unwrap()).unwrap()
    }

    async fn change(&self, verb: &str) {
        self.anna.post(&format!("/spaces/web/{verb}"), json!({"user": "bert"})).await.ok();
    }

    /// Takes all slots of a user, so that the next request waits before it opens its backup.
    fn take_slots(&self, caller: &Caller) -> Vec<Slot> {
        let next = || self.server.app.open_backups.wait(caller.user).now_or_never()?.ok();
        std::iter::from_fn(next).collect()
    }

    /// Waits for the request of a backup, lets `meanwhile` happen, and records the backup as the home would.
    async fn back_up_after(&self, meanwhile: impl Future<Output = ()>) {
        let (replica, subject) = (&self.server.replica, SpaceBackups::subject(self.space));
        wait_until(replica, || replica.get(self.space).unwrap().backup_request > 0).await;
        meanwhile.await;
        let reason = BackupReason::BeforeRestore;
        let mut written = Snapshot { reason, ..self.stored.snapshot.clone() };
        written.reference.id = "ab".repeat(32);
        let snapshots = vec![self.stored.snapshot.clone(), written];
        let record = SpaceBackups { snapshots, served: 1, ..SpaceBackups::default() };
        replica.publish_record(subject, &record).await.unwrap();
    }
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Problem>, code: Code) {
    assert_eq!(result.err().map(|problem| problem.code), Some(code));
}

#[tokio::test]
async fn the_restore_of_a_volume_follows_what_has_changed_during_its_backup() {
    for (change, refusal) in
        [("", None), ("share", Some("forbidden")), ("disable", Some("unauthenticated"))]
    {
        let scene = Scene::start().await;
        let meanwhile = async {
            match change {
                "share" => scene.change("shares").await,
                "disable" => {
                    scene.server.root().await.post("/users/anna/disable", json!({})).await.ok();
                }
                _ => {}
            }
        };
        let path = format!("/spaces/web/backups/{}/restore", scene.backup());
        let restore = scene.anna.post(&path, json!({"volumes": ["data"]}));
        let (response, ()) = tokio::join!(restore, scene.back_up_after(meanwhile));
        match refusal {
            Some(code) => response.problem(code),
            None => response.ok(),
        };
        let space = scene.server.replica.get(scene.space).unwrap();
        assert_eq!(space.volume_restores.is_empty(), refusal.is_some(), "{change}");
    }
}

#[tokio::test]
async fn old_files_in_a_backup_do_not_prevent_the_restore_of_another_volume() {
    let mut scene = Scene::start().await;
    scene.change("shares").await;
    let other_guests = scene.server.replica.get(scene.space).unwrap().numbered_shares();
    let old = OldFiles { volumes: ["data-old-1".to_owned()].into(), other_guests };
    scene.stored.snapshot.old_files = Some(Box::new(old));
    scene.stored.give_to(&scene.server, &scene.space.to_string()).await;
    assert_eq!(scene.bert.get("/spaces/web/backups").await.ok()["backups"], json!([]));
    let path = format!("/spaces/web/backups/{}/restore", scene.backup());
    let refused = scene.anna.post(&path, json!({})).await.problem("forbidden");
    assert!(refused["detail"].to_string().contains("its guests, in data-old-1;"), "{refused}");
    let restore = scene.anna.post(&path, json!({"volumes": ["data"]}));
    let (response, ()) = tokio::join!(restore, scene.back_up_after(async {}));
    response.ok();
}

#[tokio::test]
async fn a_share_stops_a_restore_that_waits_for_its_backup_to_open() {
    let scene = Scene::start().await;
    let caller = scene.caller(&scene.anna);
    let slots = scene.take_slots(&caller);
    let mut restore =
        pin!(aside::restore(&scene.server.app, &caller, ("web", scene.backup()), None));
    assert!(restore.as_mut().now_or_never().is_none());
    scene.change("shares").await;
    drop(slots);
    assert_refused(restore.await, Code::Forbidden);
}

#[tokio::test]
async fn a_guest_gets_no_backup_of_a_share_that_has_ended_during_the_request() {
    let mut scene = Scene::start().await;
    let key = scene.space.to_string();
    scene.change("shares").await;
    scene.stored.write_now(&scene.server, &key).await;
    let (app, caller) = (&scene.server.app, scene.caller(&scene.bert));
    let found = find_readable(app, &caller, &key, scene.backup(), b"volumes/data").await.unwrap();
    found.confirm(app, &caller).await.unwrap();
    for verb in ["unshare", "shares"] {
        scene.change(verb).await;
        assert_refused(found.confirm(app, &caller).await, Code::NotFound);
    }
}
