//! A request that writes several documents needs one commit, so that no crash can cut it short.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use knot_core::{
    doc::Stored,
    id::DocId,
    store::{Contents, Error, Store, Transaction, memory::MemoryStore},
};
use knot_server_rules::accounts::users;
use serde_json::json;

use super::fixture::{PASSWORD, start_server_on};

/// A store that counts the commits with documents.
struct Counting(MemoryStore, Arc<AtomicUsize>);

impl Store for Counting {
    fn open(&mut self) -> Result<Contents, Error> {
        self.0.open()
    }

    fn load(&mut self, doc: DocId, all_layers: bool) -> Result<Stored, Error> {
        self.0.load(doc, all_layers)
    }

    fn has_tombstone(&mut self, doc: DocId) -> Result<bool, Error> {
        self.0.has_tombstone(doc)
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), Error> {
        let has_documents = !transaction.changes.is_empty() || !transaction.tombstones.is_empty();
        self.1.fetch_add(has_documents.into(), SeqCst);
        self.0.commit(transaction)
    }

    fn maintain(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

#[tokio::test]
async fn writes_to_several_documents_are_one_commit() {
    let commits = Arc::<AtomicUsize>::default();
    let store = Box::new(Counting(MemoryStore::new(), Arc::clone(&commits)));
    let server = start_server_on(Some(store), "alpha", &["docker"]).await;
    let since_last = || commits.swap(0, SeqCst);
    since_last();
    users::ensure_admin(&server.replica, "root", PASSWORD).await.unwrap();
    assert_eq!(since_last(), 1, "an admin with a password");

    let (root, anna) = (server.root().await, server.create_user("anna").await);
    root.create_template("rust").await;
    for name in ["red", "blue"] {
        root.post("/groups", json!({"name": name})).await.ok();
    }
    // More spaces than a causality token covers.
    for n in 0..33 {
        anna.create_space(&format!("s{n}"), "rust").await;
    }
    since_last();
    root.post("/users", json!({"name": "bert", "groups": ["red", "blue"]})).await.ok();
    assert_eq!(since_last(), 1, "a user in two groups");
    assert!(root.delete("/users/anna?spaces_to=bert").await.status.is_success());
    assert_eq!(since_last(), 1, "a user whose spaces get another owner");
    assert_eq!(root.get("/spaces/s32").await.ok()["owner"], "bert");

    assert!(root.delete("/users/bert?spaces_to=root").await.status.is_success());
    since_last();
    root.post("/users/bert/undelete", json!({})).await.ok();
    assert_eq!(since_last(), 1, "a user, and the groups that name it");
    assert_eq!(root.get("/users/bert").await.ok()["groups"], json!(["blue", "red"]));
}
