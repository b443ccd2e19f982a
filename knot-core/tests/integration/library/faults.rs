//! Mistakes of an embedder, and calls that must not succeed without an effect.

use std::sync::Arc;

use bytes::Bytes;
use knot_core::{
    id::{Author, ServerId},
    model,
    net::{self, identity::Identity},
    prelude::*,
    replica::{Batch, EditError, Service},
    schema::{Entity, MergeRule, Schema, View},
    store::{
        self, Store as _, StoredDocument, Transaction, memory::MemoryStore, sqlite::SqliteStore,
    },
    sync::{self, DocChanges},
};
use uuid::Uuid;

use super::fixture::{Flag, at, check_replicates, exchange, flag_replicas, replica, until};
use crate::cluster::fixture::any_port;

async fn check_survives_panics(flags: &Collection<Flag>) {
    let edits = (0..40).map(|n| {
        let flags = flags.clone();
        tokio::spawn(async move {
            let edit = flags.upsert("dark", move |flag| {
                flag.percent += 1;
                assert!(n % 4 > 0, "edit {n} is wrong");
            });
            (n, edit.await)
        })
    });
    for edit in edits.collect::<Vec<_>>() {
        match edit.await.unwrap() {
            (n, Err(Error::Edit(EditError::Panicked(message)))) => {
                assert_eq!(message, format!("edit {n} is wrong"));
            }
            (n, other) => assert!(other.is_ok() && n % 4 > 0, "{n}: {other:?}"),
        }
    }
    assert_eq!(flags.get("dark").unwrap().percent, 30);
}

/// Some closures run on the caller's thread, and the others on that of the replica.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_in_an_edit_fails_only_that_edit() {
    let directory = tempfile::tempdir().unwrap();
    let node = at(&directory).create().await.unwrap();
    check_survives_panics(&node.all()).await;
    let [in_memory] = flag_replicas();
    check_survives_panics(&in_memory.all()).await;
    node.stop().await;
}

#[tokio::test]
async fn an_undeclared_type_is_refused() {
    let ([declared], undeclared) = (flag_replicas(), replica(Schema::new()));
    let id = declared.all::<Flag>().upsert("dark", |flag| flag.percent = 41).await.unwrap().id;
    exchange(&declared, &undeclared).await;

    let put = undeclared.put(id, Author::Server(undeclared.me()), |flag| {
        flag.set(Flag::percent, flag.percent + 1);
        Ok(())
    });
    assert!(matches!(put.await, Err(EditError::Undeclared(Flag::KIND))));
    let flags = undeclared.all::<Flag>();
    for refused in [
        flags.upsert("dark", |flag| flag.percent += 1).await.map(drop),
        flags.edit(id, |flag| flag.percent += 1).await.map(drop),
        flags.insert(|flag| flag.on = true).await.map(drop),
        flags.delete("dark").await.map(drop),
    ] {
        assert!(refused.unwrap_err().to_string().contains(".with::<T>()"));
    }
    let mut batch = Batch::new(Author::Server(undeclared.me()));
    batch.put(id, |_| Ok(()));
    assert!(matches!(undeclared.commit(batch).await, Err(EditError::Undeclared(_))));
    assert_eq!(undeclared.root(), declared.root());
}

entity! { struct Parking("space") { floor: Field<i8> } }
entity! { struct Host("server") { cores: Field<u8> } }
entity! { struct Banner("flag") { text: Field<String> } }

#[tokio::test]
async fn own_kinds_may_be_named_space() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let one = at(&directories[0]).with::<Parking>().create().await.unwrap();
    let ticket = one.invite().await.unwrap();
    let two = at(&directories[1]).with::<Parking>().join(ticket).await.unwrap();
    let id = one.all::<Parking>().upsert("b7", |space| space.floor = -2).await.unwrap().id;
    for node in [&one, &two] {
        // The first reader takes it for one of knot's spaces.
        let as_knots = Id::<model::Space>::from_uuid(id.uuid());
        until("the space arrives", || node.replica().get(as_knots).is_some()).await;
        assert_eq!(node.all::<Parking>().get("b7").unwrap().floor, -2);
    }
    let edited = two.all::<Parking>().edit("b7", |space| space.floor).await.unwrap();
    assert_eq!(edited.value, -2);
    check_replicates(&one, &two).await;
}

#[tokio::test]
async fn a_second_declaration_of_a_kind_is_rejected() {
    let schema = model::schema().with::<Host>();
    let started = Service::start(ServerId(Uuid::now_v7()), schema, Box::new(MemoryStore::new()));
    assert!(matches!(started, Err(store::Error::Redeclared(Host::KIND))));

    let (identity, socket) = (Identity::generate().unwrap(), net::bind(any_port()).unwrap());
    let own_hosts = replica(Schema::new().with::<Host>());
    let started = net::Service::start(Arc::new(identity), own_hosts, socket);
    assert!(matches!(started, Err(net::Error::ReservedKind)));

    let directory = tempfile::tempdir().unwrap();
    let error = at(&directory).with::<Banner>().create().await.unwrap_err();
    assert_eq!(error.to_string(), "two types have the kind `flag`: give your type another kind");
}

#[tokio::test]
async fn removal_wins_keeps_other_conflicts() {
    let [left, right, third] = flag_replicas();
    for (replica, access) in [(&left, "public"), (&right, "private")] {
        let flags = replica.all::<Flag>();
        let both = [(80, access.to_owned()), (443, access.to_owned())];
        flags.upsert("dark", move |flag| flag.ports.extend(both)).await.unwrap();
    }
    third.all::<Flag>().upsert("dark", |_| ()).await.unwrap();
    third.all::<Flag>().revoke("dark", Flag::ports, 443_u16).await.unwrap();
    for (one, other) in [(&left, &right), (&right, &third), (&third, &left)] {
        exchange(one, other).await;
    }
    for replica in [&left, &right, &third] {
        let flag = replica.all::<Flag>().get("dark").unwrap();
        let conflicts: Vec<_> = flag.conflicts().map(|(key, values)| (key, values.len())).collect();
        assert_eq!(conflicts, [("ports/80", 2)]);
        assert_eq!(flag.ports.keys().collect::<Vec<_>>(), [&80]);
    }
}

#[tokio::test]
async fn stored_views_without_such_conflicts_are_rebuilt() {
    assert_eq!(Schema::new().with::<Flag>().rule(Flag::KIND, "ports/80"), MergeRule::RemovalWins);
    let directory = tempfile::tempdir().unwrap();
    let store = || SqliteStore::open(&directory.path().join("db")).unwrap();
    let start = || {
        let schema = Schema::new().with::<Flag>();
        Service::start(ServerId(Uuid::nil()), schema, Box::new(store())).unwrap()
    };
    let ((service, left), [right]) = (start(), flag_replicas());
    for (replica, access) in [(&left, "public"), (&right, "private")] {
        let flags = replica.all::<Flag>();
        flags.upsert("dark", move |flag| flag.ports.insert(80, access.to_owned())).await.unwrap();
    }
    exchange(&left, &right).await;
    let flag = left.all::<Flag>().get("dark").unwrap();
    service.stop().await;

    // The view as earlier releases stored it: with the plain version, and without the conflict.
    let view = Some(Arc::new(View { fields: flag.fields().clone(), ..View::default() }));
    let (doc, heads) = (flag.id().into(), flag.heads().to_vec());
    let documents = vec![StoredDocument { doc, heads, view, schema: Flag::VERSION }];
    let mut old = store();
    old.open().unwrap();
    old.commit(&Transaction { documents, ..Transaction::default() }).unwrap();
    old.maintain().unwrap();
    drop(old);

    let (service, left) = start();
    assert_eq!(left.all::<Flag>().get("dark").unwrap().conflicts().count(), 1);
    service.stop().await;
}

#[tokio::test]
async fn success_without_effect() {
    let [left, right] = flag_replicas();
    let author = Author::Server(left.me());
    let created = left.create::<Flag, _>(author, |_| Ok(())).await.unwrap().id;
    let put = left.put::<Flag, _>(Id::from_natural_key(&[b"put"]), author, |flag| {
        flag.remove(Flag::editors, &"anna".to_owned());
        Ok(())
    });
    let put = put.await.unwrap().id;
    let inserted = left.all::<Flag>().insert(|flag| flag.on = false).await.unwrap().id;
    exchange(&left, &right).await;
    for id in [created, put, inserted] {
        assert!(right.get(id).unwrap().fields().is_empty());
    }

    let changes = vec![DocChanges { doc: created.into(), changes: vec![Bytes::from("no change")] }];
    let merged = left.merge(sync::Updates { changes, ..sync::Updates::default() }).await;
    assert!(matches!(&merged, Err(EditError::Invalid(why)) if why.contains(&created.to_string())));
    assert_eq!(left.root(), right.root());
}
