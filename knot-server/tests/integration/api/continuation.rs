//! What the API, the pages and `knot` say about the copies of a space, and about continuing it.

use knot_backups::keepers;
use knot_core::{
    clock::Timestamp,
    generation::Generation,
    id::Id,
    model::{DesiredState, ObservedState, SnapshotRef, Space},
    net::AgentRoute,
};
use knot_facts::image_stock::{Held, Item, Needed, Role};
use knot_records::{
    BackupFailure, BackupReason, KeeperStatus, Snapshot, SnapshotGaps, SpaceBackups, SpaceStatus,
};
use knot_server_monitoring::health::{Contact, Overview};
use knot_server_state::app::ReachError;
use reqwest::header;
use serde_json::{Value, json};

use crate::api::{
    command::knot,
    fixture::{Answer, Client, Cluster, Server, fetch, http},
};

const VOLUME: &str = "volumes: {data: /data}\n";
const BUTTON: &str = "id=\"continue\"";

/// anna's space `api` on beta, which she shares with bert. Both use alpha.
struct Scene {
    cluster: Cluster,
    anna: Client,
    bert: Client,
    space: String,
}

impl Scene {
    async fn start(template_lines: &str) -> Self {
        let cluster = Cluster::start().await;
        let (anna, bert) =
            (cluster.a.create_user("anna").await, cluster.a.create_user("bert").await);
        let template =
            format!("name: box\nplatform: docker\nimage: x\noutgoing: any\n{template_lines}");
        cluster.a.root().await.apply(&template).await.ok();
        let space = create_on_beta(&anna, "api").await;
        anna.post("/spaces/api/shares", json!({"user": "bert"})).await.ok();
        cluster.sync().await;
        Self { cluster, anna, bert, space }
    }

    async fn set_keepers(&self, enabled: bool) {
        let alpha = &self.cluster.a;
        keepers::set_enabled(alpha.app.keys.keyring(), alpha.author(), enabled).await.unwrap();
    }

    /// Records that alpha keeps a snapshot of 14:02:10.
    async fn keep(&self) {
        self.set_keepers(true).await;
        for Server { replica, .. } in self.cluster.servers() {
            let mut status = KeeperStatus::default();
            status.room = 1 << 40;
            replica.publish_record(KeeperStatus::subject(replica.me()), &status).await.unwrap();
        }
        let [keeper, home] = self.cluster.servers().map(|server| server.replica.me());
        let repository = keepers::repository_name(home, Default::default(), keeper, "key");
        let snapshot = Snapshot {
            reference: SnapshotRef { repository, id: "ab".repeat(32) },
            space: self.space.parse().unwrap(),
            guests: self.cluster.a.space(&self.space).numbered_shares(),
            time: Timestamp(50_530_000),
            files_of: self.cluster.a.space(&self.space).volumes_reset_at,
            owner: Some(self.cluster.a.space(&self.space).owner()),
            roots: [("volumes/data".to_owned(), 1)].into(),
            ..Snapshot::default()
        };
        let subject = SpaceBackups::subject(snapshot.space);
        let record = SpaceBackups {
            snapshots: vec![snapshot],
            keeper: Some(keeper),
            ..SpaceBackups::default()
        };
        self.cluster.b.replica.publish_record(subject, &record).await.unwrap();
        self.cluster.sync().await;
    }

    /// Changes the home's record of the backups.
    async fn change_record(&self, change: impl FnOnce(&mut SpaceBackups)) {
        let (home, subject) =
            (&self.cluster.b.replica, SpaceBackups::subject(self.space.parse().unwrap()));
        let mut record: SpaceBackups = home.record(subject, home.me()).unwrap();
        change(&mut record);
        home.publish_record(subject, &record).await.unwrap();
    }

    /// Recovers the space on alpha, with empty volumes.
    async fn leave_beta_behind(&self) {
        let alpha = &self.cluster.a;
        let (server, id): (_, Id<Space>) = (alpha.replica.me(), self.space.parse().unwrap());
        let recovery = alpha.replica.edit(id, alpha.author(), move |edit| {
            let placement = edit.next_placement(server);
            edit.set(Space::placement, placement);
            Space::recover_volumes(edit, placement, None);
            Ok(())
        });
        recovery.await.unwrap();
        self.cluster.sync().await;
    }

    async fn field(&self, client: &Client, name: &str) -> Value {
        client.get(&format!("/spaces/{}?files=true", self.space)).await.ok()[name].clone()
    }

    async fn page(&self, user: &str) -> String {
        self.tab(user, "").await
    }

    async fn tab(&self, user: &str, path: &str) -> String {
        let browser = self.cluster.a.sign_in_browser(user).await;
        let request = http().get(self.cluster.a.url(&format!("/spaces/{}{path}", self.space)));
        let page = fetch(request.header(header::COOKIE, browser.cookies)).await;
        assert!(page.status.is_success(), "{}", page.text);
        page.text
    }
}

async fn create_on_beta(client: &Client, name: &str) -> String {
    let space = json!({"name": name, "template": "box", "server": "beta"});
    client.post("/spaces", space).await.ok()["id"].as_str().unwrap().to_owned()
}

#[track_caller]
fn assert_has(text: impl ToString, part: &str) {
    let text = text.to_string();
    assert!(text.contains(part), "`{part}` is missing from: {text}");
}

#[tokio::test]
async fn a_space_says_where_its_files_are_and_lists_do_not_change() {
    let scene = Scene::start(VOLUME).await;
    let list = scene.anna.get("/spaces").await.ok();
    scene.keep().await;
    let files = scene.field(&scene.anna, "files").await;
    assert_eq!(files["keeper"], "alpha");
    assert_has(&files["message"], "on beta; also on alpha, ");
    assert_has(scene.page("anna").await, "Backed up as they were <time");
    assert_eq!(scene.anna.get("/spaces/api/backups").await.ok()["backups"][0]["keeper"], "alpha");
    assert_eq!(scene.anna.get("/spaces").await.ok(), list);
    scene.set_keepers(false).await;
    assert_has(scene.field(&scene.anna, "files").await, "only on beta: keepers are turned off");
}

#[tokio::test]
async fn the_offer_needs_a_copy_and_a_space_that_cannot_be_reached() {
    let mut scene = Scene::start(VOLUME).await;
    let status = SpaceStatus { generation: Generation { term: 1, n: 1 }, ..SpaceStatus::default() };
    scene.cluster.b.publish_status(&scene.space, status).await;
    scene.cluster.partition().await;
    assert!(scene.field(&scene.anna, "continuation").await.is_null(), "there is no copy");
    scene.cluster.heal().await;
    scene.keep().await;
    assert!(scene.field(&scene.anna, "continuation").await.is_null(), "the home answers");

    scene.cluster.partition().await;
    let offer = scene.field(&scene.anna, "continuation").await;
    assert_has(&offer, "beta does not answer; continue on alpha with the files of 14:02:10 UTC (");
    assert_has(&offer, " old): run `knot space continue api`");
    assert_has(scene.page("anna").await, "Continue on alpha with the files of <time");
    assert_eq!(scene.field(&scene.anna, "home").await, "beta");

    scene.cluster.a.agents.routes.lock().insert(scene.space.parse().unwrap(), AgentRoute::Direct);
    assert!(scene.field(&scene.anna, "continuation").await.is_null(), "the agent answers");
}

#[tokio::test]
async fn the_offer_says_what_is_known_against_its_copy() {
    let mut scene = Scene::start(VOLUME).await;
    scene.keep().await;
    let torn = scene.change_record(|record| {
        let mut gaps = SnapshotGaps::default();
        gaps.changing_files = true;
        record.snapshots[0].gaps = Some(gaps.into());
        record.snapshots[0].problems.push("volumes/data/ledger: it has changed".to_owned());
    });
    torn.await;
    let (id, (slot, key)) = (scene.space.parse().unwrap(), Default::default());
    let images = vec![Item { role: Role::Named, slot, key, id: "image".to_owned(), size: 1 }];
    let needed = Needed { images: images.clone(), ..Needed::default() };
    scene.cluster.b.replica.publish_record(Needed::subject(id), &needed).await.unwrap();
    scene.cluster.sync().await;
    scene.cluster.partition().await;

    let damaged = "files that kept changing may be damaged";
    let all = format!("{damaged}; an image of the space is missing");
    for client in [&scene.anna, &scene.bert] {
        let offer = scene.field(client, "continuation").await;
        assert_has(&offer["message"], &format!(". Warning: {all}"));
        assert!(!offer.to_string().contains("ledger"), "{offer}");
    }
    assert_has(scene.page("anna").await, &all);

    let held = Held { images, ..Held::default() };
    scene.cluster.a.replica.publish_record(Held::subject(id), &held).await.unwrap();
    assert_eq!(scene.field(&scene.anna, "continuation").await["warnings"], json!([damaged]));

    scene.cluster.a.create_user("carl").await;
    scene.anna.post("/spaces/api/shares", json!({"user": "carl"})).await.ok();
    assert_has(
        scene.field(&scene.anna, "continuation").await,
        "will no longer be shared with carl, because",
    );
}

#[tokio::test]
async fn the_offer_and_doctor_know_that_backups_failed_before_the_home_was_lost() {
    let mut scene = Scene::start(VOLUME).await;
    scene.keep().await;
    let (state, generation) = (ObservedState::Running, Generation { term: 1, n: 1 });
    let status = SpaceStatus { state, generation, ..SpaceStatus::default() };
    scene.cluster.b.publish_status(&scene.space, status).await;
    let failure = Some(BackupFailure { time: Timestamp::now(), cause: "ledger".to_owned() });
    scene.change_record(|record| (record.failure, record.failures) = (failure, 2)).await;
    scene.cluster.partition().await;

    let warning = "later work is probably missing, because the last backup failed";
    assert_eq!(scene.field(&scene.anna, "continuation").await["warnings"], json!([warning]));
    assert_has(scene.page("anna").await, warning);
    let overview = Overview::collect(&scene.cluster.a.replica, |_| Contact::Online { skew: None });
    let outdated = overview.findings().into_iter().find(|one| one.key == "keepers/outdated");
    assert_has(outdated.unwrap().remedy, "Start the home");
}

#[tokio::test]
async fn guests_learn_whom_to_ask_and_confined_tokens_get_no_offer() {
    let mut scene = Scene::start("").await;
    let wanted = json!({"name": "bot", "confined": {"templates": ["box"]}});
    let token = scene.anna.post("/me/tokens", wanted).await.ok();
    let bot = Client { token: token["secret"].as_str().map(str::to_owned), ..scene.anna.clone() };
    let sandbox = format!("/spaces/{}?files=true", create_on_beta(&bot, "sandbox").await);
    scene.cluster.partition().await;
    assert!(bot.get(&sandbox).await.ok()["continuation"].is_null());

    let offer = scene.field(&scene.bert, "continuation").await;
    assert_has(&offer, "ask anna to continue on alpha");
    let path = format!("/spaces/{}/recover", scene.space);
    scene.bert.post(&path, json!({"term": offer["term"]})).await.problem("forbidden");
    let page = scene.page("bert").await;
    assert!(page.contains("Ask anna to continue on alpha") && !page.contains(BUTTON), "{page}");
    assert_has(scene.page("anna").await, BUTTON);
    let command = format!("knot space continue {}", scene.space);
    assert_has(scene.field(&scene.cluster.a.root().await, "continuation").await, &command);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_name_the_offer_and_one_accepts_it() {
    let (scene, home) = (Scene::start("").await, tempfile::tempdir().unwrap());
    let (alpha, token) = (&scene.cluster.a, scene.anna.token.as_deref().unwrap());
    let run = async |line: &str| {
        // beta still serves clients here.
        let flags = ["--token", token, "--no-failover"];
        let arguments = Vec::from_iter(flags.into_iter().chain(line.split(' ')));
        knot(alpha, home.path(), &arguments, "").await
    };
    assert_has(run("space continue api").await.errors, "its server beta answers");

    alpha.peers.set_reachable(scene.cluster.b.replica.me(), false);
    alpha.agents.fail_with(ReachError::NoAgent { why: "its home is silent".to_owned() });
    let advice = "run `knot space continue api`";
    assert_has(run("space show api").await.output, advice);
    for line in ["space exec api -- true", "space logs api", "space terminals api"] {
        assert_has(run(line).await.errors, advice);
    }

    let term = alpha.space(&scene.space).placement.term;
    for _ in 0..2 {
        let result = run("space continue api --no-wait").await;
        assert_eq!(result.code, Some(0), "{}", result.errors);
        let space = alpha.space(&scene.space);
        assert_eq!((space.placement.server, space.placement.term), (alpha.replica.me(), term + 1));
        assert_eq!(space.desired, DesiredState::Running);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_may_not_continue_a_space_learns_that() {
    let (mut scene, home) = (Scene::start("").await, tempfile::tempdir().unwrap());
    let secret = async |owner: &Client, wanted: Value| {
        owner.post("/me/tokens", wanted).await.ok()["secret"].as_str().unwrap().to_owned()
    };
    let root = scene.cluster.a.root().await;
    let reader = secret(&root, json!({"name": "reader", "scopes": ["see-spaces"]})).await;
    let bot = secret(&scene.anna, json!({"name": "bot", "confined": {"templates": ["box"]}})).await;
    let confined = Client { token: Some(bot.clone()), ..scene.anna.clone() };
    let sandbox = create_on_beta(&confined, "sandbox").await;
    scene.cluster.partition().await;
    for (token, why) in [(bot, "a confined token may not"), (reader, "with the scope")] {
        let arguments = ["--token", &token, "--no-failover", "space", "continue", &sandbox];
        assert_has(knot(&scene.cluster.a, home.path(), &arguments, "").await.errors, why);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_page_and_the_command_warn_before_a_space_with_a_silent_home_is_given_away() {
    let (scene, home) = (Scene::start(VOLUME).await, tempfile::tempdir().unwrap());
    let (alpha, token) = (&scene.cluster.a, scene.anna.token.as_deref().unwrap());
    let warning = "beta does not answer, so the new owner must wait for it";
    let page = scene.tab("anna", "/sharing").await;
    assert_has(&page, "keepers delete its earlier backups");
    assert!(!page.contains(warning) && !page.contains("knot 0.2"));

    alpha.peers.set_reachable(scene.cluster.b.replica.me(), false);
    let page = scene.tab("anna", "/sharing").await;
    let (_, question) = page.split_once("id=\"ask-transfer\"").unwrap();
    assert_has(question.split_once("</dialog>").unwrap().0, warning);
    let arguments = ["--token", token, "--no-failover", "space", "give", "api", "bert"];
    assert_has(knot(alpha, home.path(), &arguments, "").await.errors, warning);
}

#[tokio::test]
async fn only_an_admin_recovers_a_space_with_the_copy_of_a_former_owner() {
    let mut scene = Scene::start(VOLUME).await;
    scene.keep().await;
    let (root, path) = (scene.cluster.a.root().await, format!("/spaces/{}", scene.space));
    scene.anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
    scene.bert.post(&format!("{path}/accept"), json!({})).await.ok();
    scene.cluster.partition().await;
    for client in [&scene.bert, &root] {
        assert!(scene.field(client, "continuation").await.is_null());
    }
    let recover = format!("{path}/recover");
    for body in [json!({}), json!({"snapshot": "abab"})] {
        assert_has(scene.bert.post(&recover, body).await.problem("forbidden"), "ask an admin");
    }
    assert_has(root.get(&recover).await.ok(), "files that a former owner has deleted");
}

#[tokio::test]
async fn a_new_owner_continues_only_with_a_backup_from_after_the_gift() {
    let mut scene = Scene::start(VOLUME).await;
    scene.keep().await;
    let generation = Generation { term: 1, n: 1 };
    let status =
        SpaceStatus { state: ObservedState::Stopped, generation, ..SpaceStatus::default() };
    scene.cluster.b.publish_status(&scene.space, status).await;
    let stopped = scene.change_record(|record| {
        (record.ended, record.snapshots[0].generation) = (generation, generation);
        record.snapshots[0].roots = [("home".to_owned(), 1)].into();
    });
    stopped.await;
    // The home cannot report what the giver deletes there now.
    scene.cluster.partition().await;
    let path = format!("/spaces/{}", scene.space);
    scene.anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
    scene.bert.post(&format!("{path}/accept"), json!({})).await.ok();
    assert!(scene.field(&scene.bert, "continuation").await.is_null());
    let request = json!({"term": 1, "snapshot": "ab".repeat(32)});
    scene.bert.post(&format!("{path}/recover"), request).await.problem("forbidden");

    let owner = Some(scene.cluster.a.space(&scene.space).owner());
    scene.change_record(|record| record.snapshots[0].owner = owner).await;
    scene.cluster.heal().await;
    scene.cluster.partition().await;
    let offer = scene.field(&scene.bert, "continuation").await;
    assert_eq!((&offer["allowed"], &offer["warnings"]), (&json!(true), &json!([])));
}

#[tokio::test]
async fn a_store_withholds_a_former_owners_backup_from_after_the_last_run() {
    let scene = Scene::start(VOLUME).await;
    scene.keep().await;
    let stored = scene.change_record(|record| {
        (record.keeper, record.ended) = (None, Generation { term: 1, n: 1 });
        record.snapshots[0].reference.repository = "store".to_owned();
    });
    stored.await;
    let path = format!("/spaces/{}", scene.space);
    scene.anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
    scene.bert.post(&format!("{path}/accept"), json!({})).await.ok();
    scene.cluster.sync().await;
    let restored = scene.bert.post(&format!("{path}/backups/latest/restore"), json!({})).await;
    assert_has(restored.problem("not_found"), "had another owner then");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_place_of_a_backup_follows_the_released_columns() {
    let (scene, home) = (Scene::start(VOLUME).await, tempfile::tempdir().unwrap());
    scene.keep().await;
    let arguments = ["--token", scene.anna.token.as_deref().unwrap(), "backup", "ls", "api"];
    let output = knot(&scene.cluster.a, home.path(), &arguments, "").await.output;
    let words = Vec::from_iter(output.split_whitespace()).join(" ");
    assert_has(&words, "SIZE STATE PLACE");
    assert_has(&words, "complete alpha");
}

#[tokio::test]
async fn a_former_owners_newer_work_is_named_to_all_and_offered_to_those_who_may_fetch_it() {
    const FETCH: &str = "Fetch into a new space";
    for is_in_store in [false, true] {
        let scene = Scene::start(VOLUME).await;
        scene.keep().await;
        let files_of = scene.cluster.a.space(&scene.space).placement;
        scene.leave_beta_behind().await;
        let archived = scene.change_record(|record| {
            let work = &mut record.snapshots[0];
            (work.reason, work.files_of, work.newer_work) =
                (BackupReason::Archived, files_of, true);
            if is_in_store {
                work.reference.repository = "store".to_owned();
            }
        });
        archived.await;
        scene.cluster.sync().await;
        let (path, backup) = (format!("/spaces/{}", scene.space), "ab".repeat(32));
        scene.anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
        scene.bert.post(&format!("{path}/accept"), json!({})).await.ok();

        let copy = scene.field(&scene.bert, "other_copies").await[0].clone();
        assert_eq!(copy["backup"], backup);
        assert_has(&copy["refusal"], "ask an admin to fetch it, or share api with anna, who");
        let fetch = format!("{path}/backups/{backup}/restore");
        let refused = scene.bert.post(&fetch, json!({"name": "old"})).await.problem("not_found");
        assert_eq!(refused["detail"], copy["refusal"]);
        let page = scene.page("bert").await;
        assert!(page.contains("had another owner then") && !page.contains(FETCH), "{page}");

        scene.bert.post(&format!("{path}/shares"), json!({"user": "anna"})).await.ok();
        assert_has(scene.page("anna").await, FETCH);
        for client in [&scene.anna, &scene.cluster.a.root().await] {
            let copy = scene.field(client, "other_copies").await[0].clone();
            assert_eq!((&copy["backup"], &copy["refusal"]), (&json!(backup), &Value::Null));
            client.post(&fetch, json!({"name": "old"})).await.ok();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn giving_and_deleting_name_an_old_home_until_it_has_reported() {
    const WARNING: &str = "beta may have newer work";
    let (scene, home) = (Scene::start(VOLUME).await, tempfile::tempdir().unwrap());
    let errors = async |command: &str| {
        let mut arguments = vec!["--token", scene.anna.token.as_deref().unwrap(), "space"];
        arguments.extend(command.split(' '));
        knot(&scene.cluster.a, home.path(), &arguments, "").await.errors
    };
    let report = async |state: ObservedState| {
        let generation = Generation { term: 1, n: 1 };
        let status = SpaceStatus { state, generation, ..SpaceStatus::default() };
        scene.cluster.b.publish_status(&scene.space, status).await;
        scene.cluster.sync().await;
    };
    scene.keep().await;
    report(ObservedState::Running).await;
    assert!(!errors("give api bert").await.contains(WARNING));
    scene.leave_beta_behind().await;
    assert_has(scene.tab("anna", "/sharing").await, WARNING);
    assert_has(errors("give api bert").await, WARNING);

    report(ObservedState::Stopped).await;
    assert!(!errors("give api bert").await.contains(WARNING));
    report(ObservedState::Running).await;
    assert_has(errors("delete api --yes --wait=false").await, WARNING);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_waits_for_the_offer_if_the_loss_of_the_home_is_not_yet_noticed() {
    let (scene, home) = (Scene::start("").await, tempfile::tempdir().unwrap());
    let (alpha, token) = (&scene.cluster.a, scene.anna.token.as_deref().unwrap());
    let beta = scene.cluster.b.replica.me();
    alpha.peers.set_answer(beta, Answer::Lost);
    alpha.agents.fail_with(ReachError::NoAgent { why: "its home is silent".to_owned() });
    assert_eq!(scene.field(&scene.anna, "home_reachable").await, true);
    assert_eq!(scene.anna.get("/spaces/api?ask_home=true").await.ok()["home_reachable"], false);

    let first_question = alpha.peers.next_question();
    let notice_the_loss = async {
        first_question.await;
        alpha.peers.next_question().await;
        alpha.peers.set_reachable(beta, false);
    };
    let arguments = ["--token", token, "--no-failover", "space", "continue", "api", "--no-wait"];
    let (result, ()) = tokio::join!(knot(alpha, home.path(), &arguments, ""), notice_the_loss);
    assert_eq!(result.code, Some(0), "{}", result.errors);
    assert_eq!(alpha.space(&scene.space).placement.server, alpha.replica.me());
}

#[tokio::test]
async fn a_stalled_home_does_not_count_as_answering() {
    let scene = Scene::start("").await;
    let ask = async || scene.anna.get("/spaces/api?ask_home=true").await.ok();
    assert_eq!(ask().await["home_reachable"], true);
    let beta = scene.cluster.b.replica.me();
    knot_facts::servers::set_stalled(&scene.cluster.a.replica, [beta].into());
    assert_eq!(ask().await["home_reachable"], false);
}
