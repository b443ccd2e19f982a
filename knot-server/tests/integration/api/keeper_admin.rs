//! Keepers as admins see them: the switch, `doctor`, drills, and servers that leave.

use std::{collections::BTreeSet, fs, io, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use knot_backups::{
    keepers::{Keeper, Limits, Stream, Transport, passwords},
    volumes::Repositories,
};
use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::{Id, ServerId},
    model::{Fill, ObservedState, Placement, RestoreNumber, Space},
};
use knot_facts::{
    backups::{Coverage, due::Facts, members, standing},
    image_stock::{Held, Item, Needed, Role},
};
use knot_records::{AsideRecord, KeeperStatus, Snapshot, SpaceBackups, SpaceStatus};
use knot_server_monitoring::health::{
    Contact, Finding, Overview, SetUp, TURN_ON_KEEPERS,
    keepers::{
        drill::Home,
        leaving::{Loss, Losses, Outstanding, losses},
        show,
    },
};
use knot_test_support::files::files_below;
use serde_json::json;

use crate::api::{
    command::knot,
    fixture::{Client, Cluster, PASSWORD, Server, fetch, http, start_server, wait_until},
    space_backups::{OnePage, Stored},
};

const TEMPLATE: &str = "name: box\nplatform: docker\nimage: x\nvolumes: {data: /data}\n";

/// The way from a home to its only keeper.
struct Link {
    home: ServerId,
    keeper: Keeper,
}

impl Transport for Link {
    fn open(&self, _: ServerId, _: u64) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        let (home, keeper) = (self.home, self.keeper.clone());
        Box::pin(async move {
            let (near, far) = tokio::io::duplex(64 << 10);
            tokio::spawn(async move { keeper.answer(home, far).await });
            let near: Box<dyn Stream> = Box::new(near);
            Ok(near)
        })
    }
}

fn keeper_on(server: &Server) -> Keeper {
    let limits = Limits { reserve: Some(0), ..Limits::default() };
    Keeper::new(server.replica.clone(), server.replica.me(), server.directory.path(), limits)
}

/// An upgraded cluster, in which the space `dev` has 2 GiB of files on alpha.
struct Scene {
    cluster: Cluster,
    root: Client,
    space: String,
    backups: Repositories,
}

impl Scene {
    async fn start() -> Self {
        let cluster = Cluster::start().await;
        let root = cluster.a.root().await;
        root.apply(TEMPLATE).await.ok();
        let new = json!({"name": "dev", "template": "box", "server": "alpha", "start": true});
        let space = root.post("/spaces", new).await.ok()["id"].as_str().unwrap().to_owned();
        let (state, generation) = (ObservedState::Running, Generation { term: 1, n: 1 });
        let status = SpaceStatus { state, generation, disk: 2 << 30, ..SpaceStatus::default() };
        cluster.a.publish_status(&space, SpaceStatus { since: Timestamp::now(), ..status }).await;
        let link = Arc::new(Link { home: cluster.a.replica.me(), keeper: keeper_on(&cluster.b) });
        let backups = cluster.a.app.backups.clone();
        let backups = backups.with_keepers(keeper_on(&cluster.a), RestoreNumber::default(), link);
        let scene = Self { cluster, root, space, backups };
        for server in scene.cluster.servers() {
            scene.report(server, KeeperStatus::default()).await;
        }
        scene
    }

    async fn turn(&self, enabled: bool) {
        self.root.put("/keepers", json!({"enabled": enabled})).await.ok();
    }

    /// Publishes the status of a keeper, and waits until alpha has it.
    async fn report(&self, server: &Server, status: KeeperStatus) {
        let (alpha, id) = (&self.cluster.a.replica, server.replica.me());
        let subject = KeeperStatus::subject(id);
        server.replica.publish_record(subject, &status).await.unwrap();
        wait_until(alpha, || alpha.record::<KeeperStatus>(subject, id).as_ref() == Some(&status))
            .await;
    }

    /// Turns keepers on, and copies the space to beta. Returns beta's data directory.
    async fn keep(&self) -> PathBuf {
        self.turn(true).await;
        self.copy().await;
        self.cluster.b.directory.path().to_owned()
    }

    async fn copy(&self) {
        let (alpha, beta) = (&self.cluster.a, self.cluster.b.replica.me());
        let snapshot = Snapshot {
            space: self.space.parse().unwrap(),
            time: Timestamp::now(),
            files_of: alpha.space(&self.space).volumes_reset_at,
            ..Snapshot::default()
        };
        let subject = SpaceBackups::subject(snapshot.space);
        let writer = self.backups.writer_at(beta).await.unwrap();
        let draft = writer.write(&OnePage, None).await.unwrap();
        let snapshots = vec![draft.commit(String::new(), snapshot).await.unwrap()];
        let record = SpaceBackups { snapshots, keeper: Some(beta), ..SpaceBackups::default() };
        alpha.replica.publish_record(subject, &record).await.unwrap();
    }

    fn finding(&self, key: &str) -> Option<Finding> {
        let overview =
            Overview::collect(&self.cluster.a.replica, |_| Contact::Online { skew: None });
        overview.findings().into_iter().find(|finding| finding.key.starts_with(key))
    }

    fn advice(&self, title: &str) -> Option<String> {
        let steps = SetUp::of(&self.cluster.a.replica, true).steps();
        steps.into_iter().find(|step| step.title == title).map(|step| step.advice)
    }

    async fn drill_after(&self, hours: u64) {
        let Server { replica, directory, .. } = &self.cluster.a;
        let home = Home { replica, backups: &self.backups, data: directory.path() };
        home.drill_if_due(Timestamp::now().plus(Duration::from_secs(hours * 3_600))).await.unwrap();
        assert!(!directory.path().join("keeper-drill").exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admins_turn_keepers_on_and_off() {
    let (server, home) = (start_server().await, tempfile::tempdir().unwrap());
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    assert_eq!(anna.put("/keepers", json!({"enabled": true})).await.status, 403);
    assert_eq!(root.get("/keepers").await.ok()["mode"], "undecided");
    root.post("/keepers/drills", json!({})).await.problem("not_supported");

    let run =
        async |arguments: &[&str]| knot(&server, home.path(), arguments, PASSWORD).await.output;
    run(&["login", &server.url(""), "--user", "root", "--password-stdin"]).await;
    assert!(run(&["keepers", "on"]).await.starts_with("Keepers are on"));
    let log = root.get("/activity?user=root&action=set-keepers&fields=true").await.ok();
    assert_eq!(log["entries"][0]["objects"][0]["fields"][0]["field"], "enabled", "{log}");
    let cookies = server.sign_in_browser("root").await.cookies;
    let page = fetch(http().get(server.url("/backups")).header("cookie", cookies)).await;
    assert!(page.text.contains("id=\"keepers-off\""), "{}", page.text);

    assert!(run(&["keepers", "off", "--dry-run"]).await.contains("deletes all their copies"));
    assert_eq!(root.get("/keepers").await.ok()["mode"], "on");
    let keys = passwords(server.app.keys.keyring()).unwrap();
    assert!(run(&["keepers", "off"]).await.starts_with("Keepers are off"));
    assert_eq!(passwords(server.app.keys.keyring()).unwrap(), keys);
    let _store = Stored::create(&server).await;
    assert!(run(&["keepers"]).await.contains("store has taken over"));
}

#[tokio::test]
async fn an_upgraded_cluster_is_offered_keepers_until_it_decides() {
    let scene = Scene::start().await;
    let offer = scene.advice(TURN_ON_KEEPERS).unwrap();
    assert!(offer.contains("about 2 GiB of disk space, or 1 GiB on each"), "{offer}");
    for enabled in [false, true] {
        scene.turn(enabled).await;
        assert_eq!(scene.advice(TURN_ON_KEEPERS), None);
        assert_eq!(scene.advice("Set up backups").unwrap().contains("ransomware"), enabled);
    }
}

#[tokio::test]
async fn a_removed_home_is_a_problem_also_without_a_copy_of_its_spaces() {
    let scene = Scene::start().await;
    let new = json!({"name": "far", "template": "box", "server": "beta"});
    scene.root.post("/spaces", new).await.ok();
    assert_eq!(scene.finding("removed-home/"), None);
    let (alpha, beta) = (&scene.cluster.a, Id::from_uuid(scene.cluster.b.replica.me().0));
    knot_core::secrets::remove_server(alpha.app.keys.sessions(), beta, false, alpha.author())
        .await
        .unwrap();
    let what = scene.finding("removed-home/beta").unwrap().what;
    assert_eq!(what, "beta was removed, but is still the home of 1 space.");
}

#[tokio::test]
async fn one_copy_is_a_problem_unless_it_is_chosen_or_the_first() {
    let scene = Scene::start().await;
    scene.turn(true).await;
    assert_eq!(scene.root.get("/keepers").await.ok()["unkept"][0]["is_problem"], false);
    assert_eq!(scene.finding("keepers/one-copy"), None);

    let mut full = KeeperStatus::default();
    full.is_full = true;
    scene.report(&scene.cluster.b, full).await;
    let what = scene.finding("keepers/one-copy").unwrap().what;
    assert_eq!(what, "There is only one copy of 1 space: root/dev.");
    assert!(scene.finding("server/beta/keeper-full").is_some());
    let (alpha, beta) = (&scene.cluster.a.replica, &scene.cluster.b.replica);
    members::set_closed(beta, true).await.unwrap();
    wait_until(alpha, || members::is_closed(alpha, beta.me())).await;
    assert_eq!(scene.finding("server/beta/keeper-full"), None);
    assert!(show(beta).servers.last().unwrap().state().starts_with("accepts no copies"));

    scene.turn(false).await;
    assert_eq!(scene.finding("keepers/"), None);
    scene.turn(true).await;
    scene.root.apply(&format!("{TEMPLATE}backup: {{keepers: false}}\n")).await.ok();
    assert_eq!(scene.finding("keepers/"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_drill_finds_a_rotten_pack_and_passes_after_the_next_copy() {
    let scene = Scene::start().await;
    let data = scene.keep().await;
    scene.root.post("/keepers/drills", json!({})).await.ok();
    scene.drill_after(0).await;
    let state = scene.root.get("/keepers").await.ok();
    assert_eq!(state["drills"][0]["summary"], "alpha restored 1 space from keepers.");

    let is_pack =
        |file: &PathBuf| file.strip_prefix(&data).unwrap().iter().any(|name| name == "data");
    for pack in files_below(&data).into_iter().filter(is_pack) {
        let mut bytes = fs::read(&pack).unwrap();
        bytes[20] ^= 1;
        fs::write(pack, bytes).unwrap();
    }
    scene.drill_after(1).await;
    assert_eq!(scene.finding("server/alpha/keeper-drill"), None);
    scene.drill_after(25).await;
    let what = scene.finding("server/alpha/keeper-drill").unwrap().what;
    assert!(what.contains("root/dev (the copy on beta is damaged)"), "{what}");

    scene.copy().await;
    scene.drill_after(26).await;
    assert_eq!(scene.finding("server/alpha/keeper-drill"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaving_server_names_the_spaces_that_depend_on_it() {
    let scene = Scene::start().await;
    let (replica, dev) = (&scene.cluster.a.replica, BTreeSet::from(["root/dev".to_owned()]));
    let (alpha, beta) = (replica.me(), scene.cluster.b.replica.me());
    assert!(Outstanding::of(replica, alpha).is_empty());
    assert_eq!(losses(replica)[&alpha], Losses::from([(Loss::Last, dev.clone())]));
    scene.turn(true).await;
    assert_eq!(Outstanding::of(replica, alpha).waiting, dev);

    scene.keep().await;
    assert!(Outstanding::of(replica, alpha).is_empty());
    assert_eq!(Outstanding::of(replica, beta).stuck, dev);
    let (gamma, _link) = scene.cluster.join("gamma").await;
    scene.report(&gamma, KeeperStatus::default()).await;
    assert_eq!(Outstanding::of(replica, beta).waiting, dev);
    assert_eq!(losses(replica)[&beta], Losses::from([(Loss::Second, dev)]));

    let subject = SpaceBackups::subject(scene.space.parse().unwrap());
    let mut record: SpaceBackups = replica.record(subject, alpha).unwrap();
    scene.copy().await;
    record.snapshots.extend(replica.record::<SpaceBackups>(subject, alpha).unwrap().snapshots);
    replica.publish_record(subject, &record).await.unwrap();
    let older = BTreeSet::from(["root/dev (1 backup)".to_owned()]);
    assert_eq!(Outstanding::of(replica, beta).history, older);
    assert_eq!(losses(replica)[&beta][&Loss::History], older);

    // No server repeats this backup, as if a release or a deleted space had written it.
    record.snapshots[0].newer_work = true;
    replica.publish_record(subject, &record).await.unwrap();
    let id = scene.space.parse::<Id<Space>>().unwrap();
    let recovered = replica.edit(id, scene.cluster.a.author(), |edit| {
        edit.put(Space::recoveries, &Placement::default().to_string(), Fill::default());
        Ok(())
    });
    recovered.await.unwrap();
    let work = "root/dev (1 backup, with newer work that its owner has yet to fetch)";
    assert_eq!(Outstanding::of(replica, beta).history, BTreeSet::from([work.to_owned()]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaving_server_names_the_archives_that_it_has_yet_to_back_up() {
    let scene = Scene::start().await;
    scene.keep().await;
    let (replica, old_home) = (&scene.cluster.a.replica, &scene.cluster.b);
    let (alpha, beta) = (replica.me(), old_home.replica.me());
    let subject = SpaceBackups::subject(scene.space.parse().unwrap());
    let queued = vec![(Generation::default(), vec!["archive".to_owned()])];
    let record = SpaceBackups { queued, ..SpaceBackups::default() };
    old_home.publish_status(&scene.space, SpaceStatus::default()).await;
    old_home.replica.publish_record(subject, &record).await.unwrap();
    // The archive has no set, because an earlier release has queued it.
    let aside = AsideRecord { homes: ["archive".to_owned()].into(), ..AsideRecord::default() };
    let subject = AsideRecord::subject(scene.space.parse().unwrap());
    old_home.replica.publish_record(subject, &aside).await.unwrap();
    let coverage = Coverage::read(replica);
    let facts = || Facts::read(&coverage, scene.space.parse().unwrap(), beta);
    wait_until(replica, || facts().is_some_and(|facts| facts.archives.is_some())).await;

    // The present home can keep them.
    let archives = BTreeSet::from(["root/dev (archived files)".to_owned()]);
    assert_eq!(Outstanding::of(replica, beta).waiting, archives);
    assert_eq!(losses(replica)[&beta][&Loss::Archives], BTreeSet::from(["root/dev".to_owned()]));
    assert!(Outstanding::of(replica, alpha).is_empty());
    members::set_draining(replica, true).await.unwrap();
    let is_draining = |one: &members::Member| one.id == alpha && one.is_draining;
    wait_until(replica, || members::Member::all(replica).iter().any(is_draining)).await;
    let Outstanding { waiting, stuck, .. } = Outstanding::of(replica, beta);
    assert!(waiting.is_empty(), "{waiting:?}");
    assert_eq!(stuck, BTreeSet::from(["root/dev".to_owned()]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_keeper_is_needed_while_the_present_one_lacks_an_image() {
    let scene = Scene::start().await;
    scene.keep().await;
    let (gamma, _link) = scene.cluster.join("gamma").await;
    let (replica, former) = (&scene.cluster.a.replica, gamma.replica.me());
    let (subject, (slot, key, id)) =
        (Held::subject(scene.space.parse().unwrap()), Default::default());
    let images = vec![Item { role: Role::Named, slot, key, id, size: 1 }];
    gamma.replica.publish_record(subject, &Held { images, ..Held::default() }).await.unwrap();
    wait_until(replica, || replica.record::<Held>(subject, former).is_some()).await;
    assert!(Outstanding::of(replica, former).is_empty());

    let lacking = Held { failure: Some("it has no engine".to_owned()), ..Held::default() };
    scene.cluster.b.replica.publish_record(subject, &lacking).await.unwrap();
    wait_until(replica, || replica.all_records::<Held>(subject).len() == 2).await;
    assert_eq!(Outstanding::of(replica, former).waiting, BTreeSet::from(["root/dev".to_owned()]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_keeper_that_fetches_an_image_for_minutes_is_late() {
    let scene = Scene::start().await;
    scene.keep().await;
    let (home, keeper) = (&scene.cluster.a.replica, &scene.cluster.b.replica);
    let space = home.get::<Space>(scene.space.parse().unwrap()).unwrap();
    let image = |id: &str| {
        let (slot, key) = Default::default();
        Item { role: Role::Named, slot, key, id: id.to_owned(), size: 1 }
    };
    let needed = Needed { images: vec![image("new")], ..Needed::default() };
    home.publish_record(Needed::subject(space.id()), &needed).await.unwrap();
    let cases = [(vec![], 1), (vec![], 3), (vec![image("old")], 1), (vec![image("old")], 3)];
    for (images, minutes) in cases {
        let since = home.now().minus(Duration::from_secs(60 * minutes));
        let held = Held { images, failure: None, fetching_since: Some(since) };
        keeper.publish_record(Held::subject(space.id()), &held).await.unwrap();
        wait_until(home, || Held::of(home, space.id(), keeper.me()) == held).await;
        let problem = standing(home, &space).shortfall.filter(|one| one.is_problem);
        let is_named = problem.map(|one| one.why.contains("still fetching the images"));
        assert_eq!(is_named, (minutes == 3).then_some(true), "{held:?}");
    }
}
