//! Recoveries with the files that keepers hold.

use std::fs;

use knot_backups::keepers;
use knot_core::{
    generation::Generation,
    model::{SnapshotRef, Source, Space},
    net::AgentRoute,
};
use knot_records::{KeeperStatus, Snapshot, SpaceBackups, SpaceStatus};
use serde_json::{Value, json};

use crate::api::{
    fixture::{
        Client, Cluster, HttpResponse, Server, link, start_server_named, wait_for_sync, wait_until,
    },
    space_backups::OnePage,
};

/// alpha and beta, and the space `dev` on a third server, which is lost.
struct Scene {
    cluster: Cluster,
    lost: Server,
    root: Client,
    id: String,
}

impl Scene {
    async fn start() -> Self {
        let (cluster, lost) =
            (Cluster::start().await, start_server_named("lost", &["docker"]).await);
        let (alpha, root) = (&cluster.a, cluster.a.root().await);
        root.apply("name: box\nplatform: docker\nimage: x\nvolumes: {data: /data}\n").await.ok();
        let linked = link(alpha, &lost).await;
        wait_for_sync(alpha, &lost).await;
        let new = json!({"name": "dev", "template": "box", "server": "lost"});
        let id = root.post("/spaces", new).await.ok()["id"].as_str().unwrap().to_owned();
        let generation = Generation { term: 1, n: 1 };
        lost.publish_status(&id, SpaceStatus { generation, ..SpaceStatus::default() }).await;
        wait_for_sync(alpha, &lost).await;
        linked.disconnect().await;
        keepers::set_enabled(alpha.app.keys.keyring(), alpha.author(), true).await.unwrap();
        let scene = Self { cluster, lost, root, id };
        for server in scene.cluster.servers() {
            scene.add_keeper(server).await;
        }
        scene
    }

    async fn add_keeper(&self, server: &Server) {
        let (id, alpha) = (server.replica.me(), &self.cluster.a.replica);
        server
            .replica
            .publish_record(KeeperStatus::subject(id), &KeeperStatus::default())
            .await
            .unwrap();
        self.cluster.sync().await;
        wait_until(alpha, || keepers::status(alpha, id).is_some()).await;
    }

    /// Writes the next snapshot of `dev` to a keeper.
    async fn keep_on(&self, keeper: &Server) -> SnapshotRef {
        let Server { app, replica, keepers, .. } = &self.cluster.a;
        keepers.add(keeper.replica.me());
        let writer = app.backups.writer_at(keeper.replica.me()).await.unwrap();
        let draft = writer.write(&OnePage, None).await.unwrap();
        let space = self.id.parse().unwrap();
        let guests = self.space().numbered_shares();
        let snapshot = Snapshot { space, guests, ..Snapshot::default() };
        let snapshot = draft.commit(String::new(), snapshot).await.unwrap();
        let subject = SpaceBackups::subject(space);
        let mut record: SpaceBackups = replica.record(subject, replica.me()).unwrap_or_default();
        record.snapshots.push(snapshot.clone());
        replica.publish_record(subject, &record).await.unwrap();
        snapshot.reference
    }

    async fn offer(&self) -> Value {
        self.root.get("/spaces/dev?files=true").await.ok()["continuation"].clone()
    }

    async fn accept(&self, offer: &Value) -> HttpResponse {
        self.recover(json!({"term": offer["term"], "snapshot": offer["snapshot"]})).await
    }

    async fn recover(&self, request: Value) -> HttpResponse {
        self.root.post("/spaces/dev/recover", request).await
    }

    fn set_reachable(&self, server: &Server, is_reachable: bool) {
        self.cluster.a.peers.set_reachable(server.replica.me(), is_reachable);
    }

    fn space(&self) -> Space {
        self.cluster.a.space(&self.id)
    }

    #[track_caller]
    fn assert_placed(&self, term: u64, home: &Server, snapshot: &SnapshotRef) {
        let space = self.space();
        assert_eq!((space.placement.term, space.placement.server), (term, home.replica.me()));
        assert_eq!(space.pending_fill(), Some(&Source::Snapshot(snapshot.clone())));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn continuing_twice_recovers_once_on_the_keeper_of_the_newest_files() {
    let scene = Scene::start().await;
    let [alpha, beta] = scene.cluster.servers();
    assert!(scene.offer().await.is_null());
    scene.keep_on(alpha).await;
    let offer = scene.offer().await;
    assert_eq!(offer["server"], "alpha");
    let newer = scene.keep_on(beta).await;
    let (first, second) = tokio::join!(scene.accept(&offer), scene.accept(&offer));
    assert_eq!(first.ok()["term"], second.ok()["term"]);
    scene.cluster.sync().await;
    scene.root.through(beta).post("/spaces/dev/recover", json!({"term": 1})).await.ok();
    scene.cluster.sync().await;
    scene.assert_placed(2, beta, &newer);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_ends_the_shares_that_are_newer_than_its_backup() {
    let scene = Scene::start().await;
    let alpha = &scene.cluster.a;
    let share =
        async |user: &str| scene.root.post("/spaces/dev/shares", json!({"user": user})).await;
    alpha.create_user("bert").await;
    alpha.create_user("carl").await;
    share("bert").await.ok();
    scene.keep_on(alpha).await;
    share("carl").await.ok();
    let offer = scene.offer().await;
    assert!(offer["warnings"].to_string().contains("be shared with carl, because"), "{offer}");
    assert_eq!(scene.accept(&offer).await.ok()["shares"], json!(["bert"]));
    share("carl").await.problem("not_running");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_offer_ends_when_the_space_or_its_home_can_be_reached() {
    let scene = Scene::start().await;
    scene.keep_on(&scene.cluster.b).await;
    let offer = scene.offer().await;
    scene.set_reachable(&scene.lost, true);
    scene.accept(&offer).await.problem("home_reachable");
    scene.set_reachable(&scene.lost, false);
    scene.cluster.a.agents.routes.lock().insert(scene.id.parse().unwrap(), AgentRoute::Direct);
    scene.accept(&offer).await.problem("home_reachable");
    assert!(scene.offer().await.is_null());
    assert_eq!(scene.space().placement.term, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn older_files_are_offered_but_never_substituted_while_the_keeper_is_away() {
    let scene = Scene::start().await;
    let [alpha, beta] = scene.cluster.servers();
    let older = scene.keep_on(alpha).await;
    scene.keep_on(beta).await;
    let stale = scene.offer().await;
    scene.set_reachable(beta, false);
    scene.accept(&stale).await.problem("volumes_not_movable");
    let preview = scene.root.get("/spaces/dev/recover").await.ok().to_string();
    assert!(preview.contains("beta has a newer backup"), "{preview}");
    scene.accept(&scene.offer().await).await.ok();
    scene.assert_placed(2, alpha, &older);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_space_keeps_its_home_until_its_backup_opens() {
    let scene = Scene::start().await;
    let [alpha, beta] = scene.cluster.servers();
    let snapshot = scene.keep_on(beta).await;
    let recover_all = || scene.root.post("/servers/lost/recover", json!({"volumes": "empty"}));
    scene.set_reachable(beta, false);
    assert!(scene.offer().await.is_null());
    assert!(recover_all().await.ok()["spaces"][0]["server"].is_null());
    alpha.keepers.disconnect(beta.replica.me());
    let file = format!("/spaces/dev/backups/{}/file?path=home/page.html", snapshot.id);
    let refusal = scene.root.get(&file).await.problem("upstream_failed").to_string();
    assert!(refusal.contains("the backup is on beta, which does not answer"), "{refusal}");
    scene.set_reachable(beta, true);
    scene.recover(json!({})).await.problem("upstream_failed");

    let data = alpha.keepers.add(beta.replica.me());
    let object =
        data.join(format!("kept/volumes/{}/snapshots/{}", snapshot.repository, snapshot.id));
    fs::rename(&object, data.join("aside")).unwrap();
    scene.accept(&scene.offer().await).await.problem("volumes_not_movable");
    scene.recover(json!({})).await.problem("upstream_failed");
    assert!(recover_all().await.ok()["spaces"][0]["server"].is_null());
    fs::rename(data.join("aside"), &object).unwrap();
    recover_all().await.ok();
    scene.assert_placed(2, beta, &snapshot);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_space_continues_again_if_its_new_home_is_lost_before_the_restore() {
    let scene = Scene::start().await;
    let [alpha, beta] = scene.cluster.servers();
    let snapshot = scene.keep_on(alpha).await;
    scene.recover(json!({"server": "beta"})).await.ok();
    scene.set_reachable(beta, false);
    scene.accept(&scene.offer().await).await.ok();
    scene.assert_placed(3, alpha, &snapshot);
}
