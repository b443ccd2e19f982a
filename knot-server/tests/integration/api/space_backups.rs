//! Access to the backups of a space.

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use knot_backups::{bucket::Location, settings, volumes::Source};
use knot_core::{
    agent::files::{Entry, Item, Kind, Stamp},
    clock::Timestamp,
    generation::Generation,
    id::Id,
    model::{ObservedState, Ownership, Role, Space, Tree},
};
use knot_facts::{first_trees, migrations::owners};
use knot_records::{BackupFailure, Snapshot, SpaceBackups, SpaceStatus};
use knot_server_rules::spaces::backups::paths::Paths;
use reqwest::Method;
use serde_json::json;
use tempfile::TempDir;

use crate::api::{
    fixture::{HttpResponse, Server, start_server},
    repositories::page,
};

const TEMPLATE: &str = "name: box\nplatform: docker\nimage: x\nvolumes: {data: /data}\n";

/// A backup store with one incomplete snapshot, which has the file `home/page.html`.
pub(crate) struct Stored {
    pub(crate) snapshot: Snapshot,
    pub(crate) directory: TempDir,
}

pub(crate) struct OnePage;

impl Source for OnePage {
    fn trees(&self) -> Vec<Tree> {
        vec![Tree::Home]
    }

    fn read(&self, _: Tree, _: Vec<Stamp>) -> BoxStream<'_, Result<Item, String>> {
        let page =
            Entry { path: "page.html".into(), kind: Kind::File { size: 8 }, ..Entry::default() };
        let items =
            [Item::Entry(Entry::default()), Item::Entry(page), Item::Data("<script>".into())];
        stream::iter(items.map(Ok)).boxed()
    }
}

impl Stored {
    pub(crate) async fn create(server: &Server) -> Self {
        Self::of(server, &OnePage).await
    }

    /// Like [`Self::create`], with other files.
    pub(crate) async fn of(server: &Server, source: &impl Source) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let location =
            Location { url: directory.path().display().to_string(), ..Location::default() };
        settings::set_up(server.app.keys.keyring(), server.author(), &location, [].into())
            .await
            .unwrap();
        let draft = server.app.backups.writer().await.unwrap().write(source, None).await.unwrap();
        let snapshot = Snapshot { problems: vec!["home/diary".to_owned()], ..Snapshot::default() };
        Self { snapshot: draft.commit(String::new(), snapshot).await.unwrap(), directory }
    }

    /// Records the snapshot as one of a space, and returns its id.
    pub(crate) async fn give_to(&self, server: &Server, space: &str) -> String {
        let record =
            SpaceBackups { snapshots: vec![self.snapshot.clone()], ..SpaceBackups::default() };
        let subject = SpaceBackups::subject(space.parse().unwrap());
        server.replica.publish_record(subject, &record).await.unwrap();
        self.snapshot.reference.id.clone()
    }

    /// Like [`Self::give_to`], with the owner and the shares that a home would record now.
    pub(crate) async fn write_now(&mut self, server: &Server, space: &str) -> String {
        let (doc, snapshot) = (server.space(space), &mut self.snapshot);
        (snapshot.space, snapshot.owner) = (space.parse().unwrap(), Some(doc.owner()));
        snapshot.guests = doc.numbered_shares();
        self.give_to(server, space).await
    }
}

#[tokio::test]
async fn only_users_who_may_enter_a_space_read_its_backups() {
    let server = start_server().await;
    let (root, anna, bert) =
        (server.root().await, server.create_user("anna").await, server.create_user("bert").await);
    root.apply(TEMPLATE).await.ok();
    let (mut stored, space) =
        (Stored::create(&server).await, anna.create_space("dev", "box").await);
    let id = stored.give_to(&server, &space).await;
    let file = |space: &str| format!("/spaces/{space}/backups/{id}/file?path=home/page.html");

    let download = anna.request(Method::GET, &file(&space)).send().await.unwrap();
    for (name, start) in [
        ("content-type", "application/octet-stream"),
        ("content-disposition", "attachment;"),
        ("content-security-policy", "sandbox;"),
        ("x-content-type-options", "nosniff"),
    ] {
        assert!(download.headers()[name].to_str().unwrap().starts_with(start), "{name}");
    }
    assert_eq!(download.text().await.unwrap(), "<script>");
    for (path, expected) in [
        ("home", "`home` is a directory"),
        ("home/none", "has no file `home/none`: see"),
        ("page.html", "write the whole path"),
    ] {
        let refused = anna.get(&format!("/spaces/{space}/backups/{id}/file?path={path}")).await;
        let problem = refused.problem("not_found").to_string();
        assert!(problem.contains(expected), "{problem}");
    }
    bert.get(&file(&bert.create_space("own", "box").await)).await.problem("not_found");

    root.put("/roles/watcher", json!({"permissions": ["see-spaces"]})).await.ok();
    let role = server.replica.list::<Role>()[0].id().to_string();
    let watcher = server.create_user_with("carl", &[&role]).await;
    watcher.get(&file(&space)).await.problem("forbidden");
    let list = format!("/spaces/{space}/backups");
    assert_eq!(watcher.get(&list).await.ok()["backups"][0]["problems"], json!([]));
    assert_eq!(anna.get(&list).await.ok()["backups"][0]["problems"], json!(["home/diary"]));

    anna.post("/spaces/dev/shares", json!({"user": "bert"})).await.ok();
    stored.write_now(&server, &space).await;
    let restore = format!("{list}/latest/restore");
    bert.post(&restore, json!({})).await.problem("forbidden");
    bert.post(&restore, json!({"name": "copy"})).await.ok();
    let part = bert.post(&restore, json!({"name": "part", "path": "home/page.html"})).await.ok();
    let part = server.space(part["id"].as_str().unwrap());
    assert_eq!(Vec::from_iter(first_trees::of(&part)), [(Tree::Home, Tree::Home)]);
    bert.post(&restore, json!({"name": "none", "path": "home/none"})).await.problem("not_found");
    root.apply(&format!("{TEMPLATE}features: {{exec: false}}\n")).await.ok();
    anna.get(&file(&space)).await.problem("forbidden");
}

#[tokio::test]
async fn the_home_directory_is_the_recorded_one_whatever_the_names_of_volumes() {
    let server = start_server().await;
    let root = server.root().await;
    root.apply(&TEMPLATE.replace("/data}", "/data, home: /srv}")).await.ok();
    let id: Id<Space> = root.create_space("dev", "box").await.parse().unwrap();
    let space = server.replica.get(id).unwrap();
    let in_backup = || Paths::of(&server.replica, &space).in_backup(b"~/notes").ok();
    assert_eq!(in_backup(), None);
    let status = SpaceStatus { user_home: Some("/data/anna".to_owned()), ..SpaceStatus::default() };
    server.replica.publish_record(space.id(), &status).await.unwrap();
    assert_eq!(in_backup(), Some(b"volumes/data/anna/notes".to_vec()));
}

#[tokio::test]
async fn incomplete_overdue_and_failed_backups_are_troubles() {
    let server = start_server().await;
    let root = server.root().await;
    root.apply(TEMPLATE).await.ok();
    let (stored, space) = (Stored::create(&server).await, root.create_space("dev", "box").await);
    let trouble = || knot_facts::backups::troubles(&server.replica, Timestamp::now()).pop();
    assert_eq!(trouble(), None);
    stored.give_to(&server, &space).await;
    let id = trouble().filter(|one| one.why.contains("is incomplete, because")).unwrap().space;

    let generation = Generation { term: 1, n: 1 };
    let stopped =
        SpaceStatus { state: ObservedState::Stopped, generation, ..SpaceStatus::default() };
    server.replica.publish_record(id, &stopped).await.unwrap();
    server
        .replica
        .publish_record(SpaceBackups::subject(id), &SpaceBackups::default())
        .await
        .unwrap();
    // Only time passes between these two.
    assert_eq!(knot_facts::backups::troubles(&server.replica, Timestamp(1)), []);
    assert!(trouble().unwrap().why.contains("due since 1970"));
    let failure = Some(BackupFailure { time: Timestamp::now(), cause: "full".to_owned() });
    let record = SpaceBackups { failure, ..SpaceBackups::default() };
    server.replica.publish_record(SpaceBackups::subject(id), &record).await.unwrap();
    assert_eq!(trouble().unwrap().why, "the last backup failed: full");
}

#[tokio::test]
async fn a_new_owner_gets_no_backup_of_a_former_one() {
    let server = start_server().await;
    let (root, anna, bert) =
        (server.root().await, server.create_user("anna").await, server.create_user("bert").await);
    root.apply(TEMPLATE).await.ok();
    let (mut stored, space) =
        (Stored::create(&server).await, anna.create_space("dev", "box").await);
    let (before, path) = (server.space(&space), format!("/spaces/{space}"));
    stored.snapshot.files_of = before.volumes_reset_at;
    // The clock of the home is an hour ahead.
    stored.snapshot.time = Timestamp(Timestamp::now().0 + 3_600_000);
    let backup = format!("{path}/backups/{}", stored.give_to(&server, &space).await);
    let files = format!("{backup}/directory?path=home");
    anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
    bert.post(&format!("{path}/accept"), json!({})).await.ok();

    // Even a complete backup from after the last run, because `knot rm` works on a stopped space.
    let last = Snapshot {
        owner: Some(before.owner()),
        problems: Vec::new(),
        gaps: None,
        ..stored.snapshot.clone()
    };
    let (snapshots, ended) = (vec![last], Generation { term: 1, n: 1 });
    let record = SpaceBackups { snapshots, ended, ..SpaceBackups::default() };
    let subject = SpaceBackups::subject(space.parse().unwrap());
    server.replica.publish_record(subject, &record).await.unwrap();
    bert.get(&files).await.problem("not_found");
    root.get(&files).await.ok();

    // Release 0.2 records no owner.
    for owner in [Some(before.owner()), None] {
        stored.snapshot.owner = owner;
        stored.give_to(&server, &space).await;
        bert.get(&files).await.problem("not_found");
        for body in [json!({}), json!({"name": "copy"})] {
            bert.post(&format!("{backup}/restore"), body).await.problem("not_found");
        }
        root.get(&files).await.ok();
    }
    stored.snapshot.time.0 += 1;
    stored.give_to(&server, &space).await;
    bert.get(&files).await.ok();

    stored.snapshot.time.0 -= 1;
    stored.give_to(&server, &space).await;
    bert.delete(&path).await.ok();
    let undelete = format!("{path}/undelete");
    bert.post(&undelete, json!({})).await.problem("forbidden");
    let done = root.post(&undelete, json!({})).await.ok().to_string();
    assert!(done.contains("files that a former owner has deleted"), "{done}");
}

#[tokio::test]
async fn a_guest_gets_only_backups_that_began_after_the_share() {
    let server = start_server().await;
    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.apply(TEMPLATE).await.ok();
    // Even a guest whose role lets him restore and recover spaces.
    let permissions = json!({"permissions": ["own-spaces", "see-spaces", "change-spaces"]});
    root.put("/roles/mover", permissions).await.ok();
    let role = server.replica.list::<Role>()[0].id().to_string();
    let bert = server.create_user_with("bert", &[&role]).await;
    let (mut stored, space) =
        (Stored::create(&server).await, anna.create_space("dev", "box").await);
    // The clock of the home is a day ahead.
    stored.snapshot.time = Timestamp(Timestamp::now().0 + 24 * 3_600_000);
    let id = stored.write_now(&server, &space).await;
    let change = async |verb: &str| {
        anna.post(&format!("/spaces/dev/{verb}"), json!({"user": "bert"})).await.ok();
    };
    let list = "/spaces/anna+dev/backups";
    let assert_hidden = async || {
        assert_eq!(bert.get(list).await.ok()["backups"], json!([]));
        for backup in [id.as_str(), "latest"] {
            for read in ["directory?path=home", "file?path=home/page.html"] {
                bert.get(&format!("{list}/{backup}/{read}")).await.problem("not_found");
            }
            for body in [json!({}), json!({"name": "copy"})] {
                let refused = bert.post(&format!("{list}/{backup}/restore"), body).await;
                let problem = refused.problem("not_found").to_string();
                assert!(problem.contains("you had no access to dev"), "{problem}");
            }
            for client in [&anna, &root] {
                client.get(&format!("{list}/{backup}/directory?path=home")).await.ok();
            }
        }
        bert.post("/spaces/anna+dev/copy", json!({"name": "copy"})).await.problem("forbidden");
        let refused = anna.post(&format!("{list}/{id}/restore"), json!({})).await;
        assert!(refused.problem("forbidden").to_string().contains("its guests would get"));
    };
    change("shares").await;
    assert_hidden().await;
    let browser = server.sign_in_browser("bert").await;
    let tab = page(&browser, &format!("/spaces/{space}/backups")).await;
    assert!(tab.contains("no backups that you can use"), "{tab}");

    // Now the clock is far behind.
    stored.snapshot.time = Timestamp(1);
    stored.write_now(&server, &space).await;
    change("shares").await;
    assert_eq!(bert.get(list).await.ok()["backups"][0]["id"], id);
    bert.get(&format!("{list}/latest/directory?path=home")).await.ok();

    // The owner may tidy up between two shares.
    change("unshare").await;
    change("shares").await;
    assert_hidden().await;

    stored.write_now(&server, &space).await;
    anna.delete("/spaces/dev").await.ok();
    anna.post("/spaces/dev/undelete", json!({})).await.ok();
    for _ in 0..2 {
        change("unshare").await;
        change("shares").await;
        assert_hidden().await;
    }
}

#[tokio::test]
async fn nobody_gets_a_space_that_has_not_run_since_a_restore() {
    let server = start_server().await;
    let (root, anna, bert) =
        (server.root().await, server.create_user("anna").await, server.create_user("bert").await);
    root.apply(TEMPLATE).await.ok();
    let (mut stored, space) =
        (Stored::create(&server).await, anna.create_space("dev", "box").await);
    let id = stored.write_now(&server, &space).await;
    let to_bert = async |path: &str| anna.post(path, json!({"user": "bert"})).await;
    let assert_refused = |refused: HttpResponse| {
        assert!(refused.text.contains("has not run since it got"), "{}", refused.text);
        refused.problem("not_running");
    };
    to_bert("/spaces/dev/transfer").await.ok();
    let restore = format!("/spaces/dev/backups/{id}/restore");
    anna.post(&restore, json!({})).await.ok();
    assert!(server.space(&space).offers.is_empty());
    // A home fetches the files from a keeper without a start. Another server has made an offer meanwhile.
    let to = bert.get("/me").await.ok()["id"].as_str().unwrap().parse().unwrap();
    let filled =
        server.replica.edit::<Space, _>(space.parse().unwrap(), server.author(), move |edit| {
            edit.set(Space::filled, edit.fill.placement);
            edit.put(Space::offers, &to, edit.ownership);
            Ok(())
        });
    filled.await.unwrap();

    assert_refused(to_bert("/spaces/dev/shares").await);
    assert_refused(to_bert("/spaces/dev/transfer").await);
    assert_refused(bert.post("/spaces/anna+dev/accept", json!({})).await);
    assert_refused(root.delete("/users/anna?spaces_to=bert").await);
    anna.post("/spaces/dev/copy", json!({"name": "copy", "start": false})).await.ok();
    assert_refused(to_bert("/spaces/copy/shares").await);
    anna.post(&restore, json!({"name": "new"})).await.ok();
    to_bert("/spaces/new/shares").await.ok();

    anna.delete("/spaces/dev").await.ok();
    let undeleted = anna.post("/spaces/dev/undelete", json!({})).await.ok()["id"].take();
    let undeleted = undeleted.as_str().unwrap();
    assert_refused(to_bert(&format!("/spaces/{undeleted}/shares")).await);
    let generation = Generation { term: server.space(undeleted).placement.term, n: 1 };
    let status = SpaceStatus { state: ObservedState::Stopped, generation, ..Default::default() };
    let has_failed = SpaceStatus { earlier_run: Some(Generation::default()), ..status.clone() };
    server.publish_status(undeleted, has_failed).await;
    assert_refused(to_bert(&format!("/spaces/{undeleted}/shares")).await);
    server.replica.publish_record(undeleted.parse::<Id<Space>>().unwrap(), &status).await.unwrap();
    to_bert(&format!("/spaces/{undeleted}/shares")).await.ok();
}

/// Begins an ownership as release 0.2 does, without a list of former owners.
async fn begin_ownership(server: &Server, space: &str, term: u64, user: &str) {
    let user = server.root().await.get(&format!("/users/{user}")).await.ok();
    let user = user["id"].as_str().unwrap().parse().unwrap();
    let edit =
        server.replica.edit::<Space, _>(space.parse().unwrap(), server.author(), move |edit| {
            edit.set(Space::ownership, Ownership { term, user });
            Ok(())
        });
    edit.await.unwrap();
}

#[tokio::test]
async fn the_history_tells_whose_backups_release_0_2_has_written() {
    const DAY: i64 = 24 * 3_600_000;
    let server = start_server().await;
    let (root, anna, bert) =
        (server.root().await, server.create_user("anna").await, server.create_user("bert").await);
    root.apply(TEMPLATE).await.ok();
    let (mut stored, space) =
        (Stored::create(&server).await, anna.create_space("dev", "box").await);
    let (term, path) = (server.space(&space).placement.term, format!("/spaces/{space}"));
    let (id, now) = (space.parse().unwrap(), Timestamp::now().0);
    (stored.snapshot.generation, stored.snapshot.time) =
        (Generation { term, n: 1 }, Timestamp(now - DAY));
    let backup = format!("{path}/backups/{}", stored.give_to(&server, &space).await);
    let files = format!("{backup}/directory?path=home");
    anna.get(&files).await.ok();

    // A takeover of the account begins an ownership of the same user.
    begin_ownership(&server, &space, 3, "anna").await;
    owners::publish(&server.replica, id).await.map_err(|failure| failure.0).unwrap();
    anna.get(&files).await.ok();

    begin_ownership(&server, &space, 4, "bert").await;
    bert.get(&files).await.problem("not_found");
    for (term, time, is_open) in [
        (term + 1, now - DAY, true),
        (term, now + DAY, true),
        (term, now + 60_000, false),
        (term, now - DAY, false),
    ] {
        (stored.snapshot.generation.term, stored.snapshot.time) = (term, Timestamp(time));
        stored.give_to(&server, &space).await;
        owners::publish(&server.replica, id).await.map_err(|failure| failure.0).unwrap();
        root.get(&files).await.ok();
        let list = bert.get(&format!("{path}/backups")).await.ok();
        let problems = if is_open { json!(["home/diary"]) } else { json!([]) };
        assert_eq!(list["backups"][0]["problems"], problems);
        if is_open {
            bert.get(&files).await.ok();
            continue;
        }
        for read in [
            files.clone(),
            format!("{backup}/file?path=home/page.html"),
            format!("{path}/backups/latest/directory?path=home"),
        ] {
            bert.get(&read).await.problem("not_found");
        }
        for body in [json!({}), json!({"name": "copy"})] {
            bert.post(&format!("{backup}/restore"), body).await.problem("not_found");
        }
    }
    bert.delete(&path).await.ok();
    bert.post(&format!("{path}/undelete"), json!({})).await.problem("forbidden");
}

#[tokio::test]
async fn a_backup_whose_owner_is_unknown_is_withheld() {
    let server = start_server().await;
    let (root, anna, bert) =
        (server.root().await, server.create_user("anna").await, server.create_user("bert").await);
    root.apply(TEMPLATE).await.ok();
    let (mut stored, space) =
        (Stored::create(&server).await, anna.create_space("dev", "box").await);
    begin_ownership(&server, &space, 2, "bert").await;
    stored.snapshot.generation.term = server.space(&space).placement.term + 1;
    let backup = stored.give_to(&server, &space).await;
    let files = format!("/spaces/{space}/backups/{backup}/directory?path=home");
    bert.get(&files).await.problem("not_found");
    root.get(&files).await.ok();
    owners::publish(&server.replica, space.parse().unwrap())
        .await
        .map_err(|failure| failure.0)
        .unwrap();
    bert.get(&files).await.ok();
}
