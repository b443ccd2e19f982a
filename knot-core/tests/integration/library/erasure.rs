//! Erased documents, and what the files still contain of them.

use std::{collections::BTreeSet, fs, time::Duration};

use knot_core::{
    id::{Author, ServerId},
    prelude::*,
    replica::{Service, UndeleteError},
    schema::Schema,
    sim::{Action, Network, Search, Simulation, Test},
    store::sqlite::SqliteStore,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::tempdir;
use uuid::Uuid;

use super::fixture::{at, files_with, until};
use crate::cluster::fixture::TIMEOUT;

entity! { struct Person("person") { name: Field<String> } }
entity! { struct Session("session") { token: Field<String> } retention = Duration::ZERO; }
entity! { struct Draft("draft") { text: Field<String> } retention = Duration::from_secs(600); }

#[tokio::test]
async fn an_erased_document_is_in_no_file_of_a_member_or_an_observer() {
    let root = tempdir().unwrap();
    let place = |name: &str| at(root.path().join(name)).with::<Person>().with::<Session>();
    let one = place("one").create().await.unwrap();
    let away = place("away").join(one.invite().await.unwrap()).await.unwrap();
    let people = one.all::<Person>();
    let name = |name: &'static str| move |person: &mut Person| person.name = name.into();
    let first = people.upsert("anna", name("SECRET of a deleted one")).await.unwrap().id;
    people.delete("anna").await.unwrap();
    people.upsert("anna", name("SECRET overwritten")).await.unwrap();
    let id = people.upsert("anna", name("SECRET current")).await.unwrap().id;
    people.upsert("bert", name("PUBLIC")).await.unwrap();
    one.all::<Session>()
        .upsert("anna", |session| session.token = "SECRET token".into())
        .await
        .unwrap();
    away.wait_until_current(TIMEOUT).await.unwrap();
    away.replica().publish_record(id, &"SECRET record").await.unwrap();
    one.wait_until_current(TIMEOUT).await.unwrap();
    away.stop().await;
    let ticket = one.invite_observer().of::<Person>().of::<Session>().await.unwrap();
    let observer = Observer::at(root.path().join("observer")).with::<Person>().with::<Session>();
    let _observer = observer.join(ticket).await.unwrap();
    for place in ["one", "away", "observer"] {
        assert_ne!(files_with(&root.path().join(place), "SECRET").len(), 0, "{place}");
    }

    one.all::<Session>().delete("anna").await.unwrap();
    people.erase("anna").await.unwrap();
    for text in ["deleted one", "overwritten", "current", "token"] {
        assert_eq!(
            files_with(&root.path().join("one"), &format!("SECRET {text}")).len(),
            0,
            "{text}"
        );
    }
    let undeleted = one.replica().undelete(first, Author::Server(one.id())).await;
    assert!(matches!(undeleted, Err(UndeleteError::NothingLeft(_))) && one.replica().is_erased(id));
    people.erase("anna").await.unwrap();
    assert!(matches!(people.erase("nobody").await, Err(Error::NotFound { .. })));

    let away = place("away").open().await.unwrap();
    away.all::<Person>().edit("anna", name("SECRET concurrent")).await.ok();
    until("no file has the bytes", || files_with(root.path(), "SECRET").is_empty()).await;
    assert!(files_with(root.path(), "PUBLIC").len() >= 3);
}

/// SQLite moves rows between pages, and can leave copies in their unused parts.
#[tokio::test]
async fn no_copy_of_a_row_stays_in_a_busy_database() {
    let (directory, mut rng) = (tempdir().unwrap(), StdRng::seed_from_u64(1));
    let store = Box::new(SqliteStore::open(&directory.path().join("db")).unwrap());
    let (service, replica) =
        Service::start(ServerId(Uuid::nil()), Schema::new().with::<Person>(), store).unwrap();
    let (mut next, mut live, mut erased) = (0, Vec::new(), BTreeSet::new());
    for _ in 0..150 {
        let writes = replica.batch(|batch| {
            live.extend(next..next + 8);
            next += 8;
            for _ in 0..24 {
                let person = live[rng.random_range(0..live.len())];
                let name = format!("<person {person}>").repeat(rng.random_range(1..25));
                batch.upsert(person.to_string(), |person: &mut Person| person.name = name);
            }
        });
        writes.await.unwrap();
        for _ in 0..3 {
            let person = live.swap_remove(rng.random_range(0..live.len()));
            replica.all::<Person>().erase(person.to_string()).await.ok();
            erased.insert(person);
        }
    }
    let found = || {
        let bytes = ["db", "db-wal"].map(|file| fs::read(directory.path().join(file)).unwrap());
        let text = String::from_utf8_lossy(&bytes.concat()).into_owned();
        // Random bytes can contain a shorter mark.
        let marks = text.split("<person ").filter_map(|rest| rest.split_once('>')?.0.parse().ok());
        BTreeSet::from_iter(marks)
    };
    until("no erased row is left", || found().is_disjoint(&erased)).await;
    assert!(found().len() > 400);
    service.stop().await;
}

#[test]
fn each_kind_keeps_deleted_content_for_its_own_time() {
    let schema = Schema::new().with::<Person>().with::<Draft>();
    let mut cluster = Simulation::new(1, 2, schema, Network::default()).unwrap();
    for action in [
        Action::upsert("a", |_: &mut Person| ()),
        Action::upsert("a", |_: &mut Draft| ()),
        Action::delete_key::<Person>("a"),
        Action::delete_key::<Draft>("a"),
    ] {
        cluster.ask(0, action);
        cluster.run(Duration::from_secs(1)).unwrap();
    }
    for expected in [(1, 1), (1, 0)] {
        cluster.advance(Duration::from_secs(400));
        cluster.run(Duration::from_secs(75)).unwrap();
        for replica in [0, 1].map(|at| cluster.replica(at).unwrap()) {
            assert_eq!(
                (replica.all_deleted::<Person>().len(), replica.all_deleted::<Draft>().len()),
                expected
            );
        }
    }
}

#[test]
fn kinds_with_short_retentions_converge_under_faults() {
    Test::new()
        .with::<Session>()
        .with::<Draft>()
        .observers(1)
        .operation("sign in", || {
            Action::upsert("a", |session: &mut Session| session.token.push('x'))
        })
        .operation("sign out", || Action::delete_key::<Session>("a"))
        .operation("write", || Action::upsert("a", |draft: &mut Draft| draft.text.push('x')))
        .operation("discard", || Action::delete_key::<Draft>("a"))
        .operation("erase", || Action::erase::<Draft>("a"))
        .always("no session stays", |db| db.all_deleted::<Session>().is_empty())
        .search(&Search::new(40).long_every(10).threads(1).from_environment())
        .unwrap();
}
