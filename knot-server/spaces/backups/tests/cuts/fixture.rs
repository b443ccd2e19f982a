//! A replica with a writer, and a clock that the test sets.

use std::{sync::Arc, time::Duration};

use knot_backups::{
    bucket::Bucket,
    cuts::{
        Error, Moment, Signer, Source, Target, Writer,
        read::{Report, read_into},
        retention, write_base,
    },
    settings::generate_key,
};
use knot_core::{
    clock::Timestamp,
    id::{Author, Id, ServerId},
    model::{self, BackupSettings, Group},
    net::identity::Identity,
    replica::{Replica, Service},
    store::memory::MemoryStore,
};
use uuid::Uuid;

use crate::faulty_store::FaultyStore;

pub(crate) const DAY: Duration = Duration::from_secs(86_400);

pub(crate) struct Site {
    pub(crate) replica: Replica,
    pub(crate) store: Arc<FaultyStore>,
    pub(crate) target: Target,
    pub(crate) source: Source,
    pub(crate) writer: Writer,
    pub(crate) now: Timestamp,
    _service: Service,
}

fn replica() -> (Service, Replica) {
    Service::start(ServerId(Uuid::new_v4()), model::schema(), Box::new(MemoryStore::new())).unwrap()
}

pub(crate) fn group(name: &str) -> Id<Group> {
    Group::id_of(name, 0)
}

pub(crate) async fn restore(source: &Source) -> (Replica, Report) {
    let (service, replica) = replica();
    let report = read_into(&replica, source, &mut |_, _| ()).await.unwrap();
    service.stop().await;
    (replica, report)
}

impl Site {
    /// Returns a site with one document and one base, in January 2020.
    pub(crate) async fn new() -> Self {
        let ((_service, replica), now) = (replica(), Timestamp(1_578_000_000_000));
        let (store, key) = (Arc::<FaultyStore>::default(), generate_key());
        let target = Target {
            bucket: Bucket::new(store.clone()),
            signer: Signer::of(&Identity::generate().unwrap()).unwrap(),
            recipients: [key.to_public().to_string()].into(),
        };
        let source = Source { key: Some(key), ..target.source() };
        let writer = Writer::new(replica.clone(), &Arc::default(), now);
        let mut site = Self { replica, store, target, source, writer, now, _service };
        site.edit("first").await;
        site.base().await.unwrap();
        site
    }

    /// Creates or changes a document, unless it was deleted, and a record about it.
    pub(crate) async fn edit(&self, name: &str) {
        let edit = self.replica.put(group(name), Author::Server(self.replica.me()), |group| {
            group.set(Group::description, format!("{}+", group.description));
            Ok(())
        });
        edit.await.ok();
        self.replica.publish_record(group(name), &self.now).await.unwrap();
    }

    pub(crate) async fn delete(&self, name: &str) {
        self.replica.delete(group(name), Author::Server(self.replica.me())).await.ok();
    }

    fn next_moment(&mut self) -> Moment {
        self.now = self.now.plus(Duration::from_secs(30));
        Moment { time: self.now, ..Moment::default() }
    }

    pub(crate) async fn log(&mut self) -> Result<(), Error> {
        let moment = self.next_moment();
        self.writer.log(&self.target, moment).await
    }

    /// Begins a series as a server does: with a log, and then the base.
    pub(crate) async fn base(&mut self) -> Result<(), Error> {
        self.writer.begin_series(self.now.plus(Duration::from_secs(1)));
        self.log().await?;
        let moment = self.next_moment();
        write_base(&self.replica, &self.target, self.writer.series(), moment).await
    }

    pub(crate) fn restart(&mut self) {
        self.writer = Writer::new(self.replica.clone(), &Arc::new(self.replica.cut()), self.now);
    }

    pub(crate) async fn pass_days(&mut self, days: usize) {
        for _ in 0..days {
            self.now = self.now.plus(DAY);
            self.edit("first").await;
            self.base().await.unwrap();
        }
    }

    pub(crate) async fn prune(&self) -> Result<u64, Error> {
        let settings =
            BackupSettings { keep_days: 5, keep_weeks: 4, keep_months: 12, ..Default::default() };
        retention::prune(&self.source, &settings, None, self.now).await
    }

    /// Replaces an object of the current series by nonsense.
    pub(crate) async fn corrupt(&self, file: &str) {
        let (bucket, name) = (&self.target.bucket, format!("cut/{}/{file}", self.writer.series()));
        let mut bytes = bucket.read(&name, u64::MAX).await.unwrap().to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        bucket.delete(&name).await.unwrap();
        bucket.create(&name, bytes.into()).await.unwrap();
    }

    /// Checks that a restore has exactly the replica's data, deleted content included.
    pub(crate) async fn assert_restorable(&self) -> Report {
        let (restored, report) = restore(&self.source).await;
        assert!(report.is_complete(), "{report:?}");
        assert_eq!(restored.root(), self.replica.root());
        for deleted in self.replica.all_deleted::<Group>() {
            assert_eq!(*restored.deleted(deleted.id()).unwrap(), *deleted);
        }
        report
    }
}
