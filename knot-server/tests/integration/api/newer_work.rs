//! The notice about newer work that a recovery has left behind.

use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use knot_backups::volumes::{Source, newer_work::differs};
use knot_core::{
    agent::files::{Entry, Item, Kind, Stamp},
    id::Id,
    model::{Space, Tree},
};
use knot_records::{BackupReason, Snapshot, SpaceBackups};
use serde_json::json;

use super::{
    fixture::{Server, start_server},
    space_backups::Stored,
};

/// A home directory, with the name and the content of each file.
struct Home(&'static [(&'static str, &'static str)]);

impl Source for Home {
    fn trees(&self) -> Vec<Tree> {
        vec![Tree::Home]
    }

    fn read(&self, _: Tree, _: Vec<Stamp>) -> BoxStream<'_, Result<Item, String>> {
        let mut items = vec![Item::Entry(Entry::default())];
        for &(name, content) in self.0 {
            let kind = Kind::File { size: content.len() as u64 };
            items.push(Item::Entry(Entry { path: name.into(), kind, ..Entry::default() }));
            items.push(Item::Data(content.into()));
        }
        items.push(Item::End);
        stream::iter(items).map(Ok).boxed()
    }
}

async fn write(server: &Server, home: Home) -> Snapshot {
    let draft = server.app.backups.writer().await.unwrap().write(&home, None).await.unwrap();
    draft.commit(String::new(), Snapshot::default()).await.unwrap()
}

#[tokio::test]
async fn only_other_names_or_contents_are_newer_work() {
    let server = start_server().await;
    let _store = Stored::create(&server).await;
    let open = async |home: Home| {
        let snapshot = write(&server, home).await;
        server.app.backups.open(&snapshot.reference).await.unwrap()
    };
    let (restored, empty) = (open(Home(&[("a", "1")])).await, open(Home(&[])).await);
    for (home, expected) in
        [(Home(&[("a", "1")]), false), (Home(&[("a", "2")]), true), (Home(&[("b", "1")]), true)]
    {
        assert_eq!(differs(&open(home).await, Some(&restored)).await.unwrap(), expected);
    }
    assert!(differs(&empty, Some(&restored)).await.unwrap());
    assert!(differs(&restored, None).await.unwrap());
    assert!(!differs(&empty, None).await.unwrap());
}

#[tokio::test]
async fn only_the_owners_fetch_ends_the_notice() {
    let server = start_server().await;
    let (root, anna, bert) =
        (server.root().await, server.create_user("anna").await, server.create_user("bert").await);
    root.apply("name: box\nplatform: docker\nimage: x\nvolumes: {data: /data}\n").await.ok();
    let (_store, key) = (Stored::create(&server).await, anna.create_space("dev", "box").await);
    let (space, files_of): (Id<Space>, _) = (key.parse().unwrap(), server.space(&key).placement);
    let recovery = server.replica.edit(space, server.author(), move |edit| {
        let placement = edit.next_placement(files_of.server);
        edit.set(Space::placement, placement);
        Space::recover_volumes(edit, placement, None);
        Ok(())
    });
    recovery.await.unwrap();
    assert!(server.space(&key).recovery_after(files_of).is_some());
    let (written, reason) = (write(&server, Home(&[("a", "1")])).await, BackupReason::Archived);
    let (id, path) = (written.reference.id.clone(), format!("/spaces/{key}"));
    let listed = async || anna.get("/spaces").await.text.contains(&id);
    assert!(!listed().await);
    let snapshots = vec![Snapshot { space, reason, files_of, newer_work: true, ..written }];
    let record = SpaceBackups { snapshots, ..SpaceBackups::default() };
    server.replica.publish_record(SpaceBackups::subject(space), &record).await.unwrap();
    assert!(listed().await);
    assert_eq!(anna.get(&format!("{path}/backups")).await.ok()["backups"][0]["newer_work"], true);

    anna.post("/spaces/dev/shares", json!({"user": "bert"})).await.ok();
    let fetch = format!("{path}/backups/{id}/restore");
    bert.delete(&format!("{path}/backups/{id}")).await.problem("forbidden");
    // The old home may have files that the owner has deleted before the share.
    bert.post(&fetch, json!({"name": "old"})).await.problem("forbidden");
    root.post(&fetch, json!({"name": "old"})).await.ok();
    assert_eq!(anna.get(&path).await.ok()["other_copies"][0]["backup"], id);
    let before = server.space(&key).volumes_reset_at;
    anna.post(&fetch, json!({"name": "old"})).await.ok();
    assert!(!listed().await);
    assert_eq!(server.space(&key).volumes_reset_at, before);
}
