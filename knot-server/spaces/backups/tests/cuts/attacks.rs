//! Restores after an attack by an intruder who has the cluster's keys, and copies of the store.

use std::sync::Arc;

use knot_backups::{
    bucket::Bucket,
    cuts::{
        Series, Source,
        claim::{Claim, without_voided},
        server_files::ServerFiles,
    },
};
use knot_core::{
    clock::Timestamp,
    id::ServerId,
    model::{Group, RestoreNumber},
};
use object_store::memory::InMemory;
use uuid::Uuid;

use crate::fixture::{Site, group, restore};

const SERVER: ServerId = ServerId(Uuid::nil());

/// Returns a time after all objects so far, and before all later ones.
async fn between_objects() -> Timestamp {
    let time = Timestamp(Timestamp::now().0 + 1);
    while Timestamp::now() < time {
        tokio::task::yield_now().await;
    }
    time
}

fn claim(until: Timestamp, time: Timestamp) -> Claim {
    let number = RestoreNumber::default().next(rand::random());
    Claim { number, time, place: String::new(), until: Some(until) }
}

fn files(config: &str) -> ServerFiles {
    let (identity, named, state) = Default::default();
    ServerFiles { identity, config: config.to_owned(), named, state }
}

impl Site {
    /// Writes to the store what `restore --until` writes.
    async fn restore_until(&self, until: Timestamp) {
        let source = without_voided(self.source.clone(), Some(until)).await.unwrap();
        let claim = claim(until, Timestamp::now());
        claim.enforce(&source, &self.target, SERVER, &mut |_, _| ()).await.unwrap();
        claim.write(&self.target, SERVER).await.unwrap();
    }

    /// Backs up a new document in a log and in a base.
    async fn plant(&mut self, name: &str) {
        self.edit(name).await;
        self.log().await.unwrap();
        self.base().await.unwrap();
    }

    /// Returns what a restore reads from a copy of the store.
    async fn copy(&self) -> Source {
        let (from, bucket) = (&self.target.bucket, Bucket::new(Arc::new(InMemory::new())));
        for object in from.list("").await.unwrap() {
            let content = from.read(&object.name, u64::MAX).await.unwrap();
            bucket.create(&object.name, content).await.unwrap();
        }
        without_voided(Source { bucket, ..self.source.clone() }, None).await.unwrap()
    }

    async fn assert_copy_has_only(&self, name: &str) {
        let (replica, report) = restore(&self.copy().await).await;
        assert!(report.is_complete(), "{report:?}");
        assert_eq!(
            Vec::from_iter(replica.list::<Group>().iter().map(|one| one.id())),
            [group(name)]
        );
    }
}

#[tokio::test]
async fn void_stays_void_in_a_copy_whatever_the_intruder_signs() {
    let mut site = Site::new().await;
    files("good").write(&site.target, SERVER).await.unwrap();
    let until = between_objects().await;
    site.plant("intruders").await;
    files("bad").write(&site.target, SERVER).await.unwrap();
    // The intruder voids all good backups, and takes the last restore number.
    site.restore_until(Timestamp(0)).await;
    let number = serde_json::from_value(u64::MAX.into()).unwrap();
    let last = Claim { number, ..claim(Timestamp(0), Timestamp(i64::MAX)) };
    last.write(&site.target, SERVER).await.unwrap();

    site.restore_until(until).await;
    site.assert_copy_has_only("first").await;
    let config =
        async || ServerFiles::read(&site.copy().await, SERVER).await.unwrap().unwrap().config;
    assert_eq!(config().await, "good");
    site.target.bucket.delete(&format!("server/{SERVER}/1.age")).await.unwrap();
    files("new").write(&site.target, SERVER).await.unwrap();
    assert_eq!(config().await, "new");
    assert_eq!(Claim::latest(&site.source, SERVER).await.unwrap().unwrap().number.count(), 1);
}

#[tokio::test]
async fn a_second_intruder_cannot_revive_the_first() {
    let mut site = Site::new().await;
    let first = between_objects().await;
    site.plant("intruders").await;
    site.restore_until(first).await;
    let second = between_objects().await;
    // This list names the first one.
    site.restore_until(Timestamp(0)).await;
    site.restore_until(second).await;
    site.assert_copy_has_only("first").await;
}

#[tokio::test]
async fn void_bases_displace_no_others_and_are_pruned_when_old() {
    let mut site = Site::new().await;
    let until = between_objects().await;
    site.pass_days(9).await;
    site.restore_until(until).await;
    assert_eq!(site.prune().await.unwrap(), 0);
    let last_void = site.writer.series();
    site.restart();
    site.pass_days(9).await;
    site.prune().await.unwrap();
    assert!(Series::list(&site.source).await.unwrap().iter().all(|one| one.id != last_void));
}

/// The first release with backups wrote only the claim.
#[tokio::test]
async fn the_period_of_a_claim_without_a_list_holds_in_a_copy() {
    let mut site = Site::new().await;
    let until = Timestamp(site.now.0 + 1);
    site.plant("intruders").await;
    claim(until, site.now).write(&site.target, SERVER).await.unwrap();
    site.assert_copy_has_only("first").await;
}
