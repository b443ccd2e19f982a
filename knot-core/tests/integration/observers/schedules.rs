//! What observers show after partitions, restores and stalls.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use knot_core::{
    id::DocId,
    observer::Status,
    prelude::*,
    schema::Entity as _,
    sim::quic::{self, NetworkConditions, Storage},
    wire,
};
use quinn::ConnectionError;
use tempfile::tempdir;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::fixture::{
    Flag, OBSERVER, PATIENCE, Salary, Site, drain, eventually, expected, levels, reaches, schema,
    shows,
};

#[test]
fn observer_moves_to_a_server_that_is_behind() {
    quic::run(async {
        let (site, directory) = (Site::new(2).await, tempdir().unwrap());
        site.set(0, "edited", 1).await;
        site.set(0, "deleted", 1).await;
        let (subject, publisher) = (site.flags(0).get("edited").unwrap().id(), site.0.id(0));
        let publish = async |n: u8| site.0.replica(0).unwrap().publish_record(subject, &n).await;
        publish(1).await.unwrap();
        let ticket = site.invite().await;

        site.partition(&[&[0, OBSERVER], &[1]]);
        site.set(0, "edited", 2).await;
        site.set(0, "new", 1).await;
        site.flags(0).delete("deleted").await.unwrap();
        publish(2).await.unwrap();
        let observer = site.observe(directory.path(), &ticket).await;
        assert_eq!(levels(&observer), expected(&[("edited", 2), ("new", 1)]));
        observer.stop().await;

        site.partition(&[&[0], &[1, OBSERVER]]);
        let observer = site.observe(directory.path(), &ticket).await;
        let mut updates = observer.all::<Flag>().watch();
        drain(&mut updates).await;
        reaches(&observer, |status| *status == Status::MemberBehind(site.0.id(1).unwrap())).await;
        site.flags(1).edit("edited", |flag| flag.note = "concurrent".into()).await.unwrap();
        site.set(1, "deleted", 7).await;
        site.set(1, "other", 1).await;
        shows(&observer, &[("edited", 2), ("new", 1), ("other", 1)]).await;
        assert_eq!(drain(&mut updates).await, [("other".to_owned(), Some(1))]);
        assert_eq!(observer.records::<u8>(subject), [(publisher.unwrap(), 2)]);

        site.0.network().heal();
        reaches(&observer, |status| matches!(status, Status::Current(_))).await;
        assert!(
            eventually(|| !observer.all::<Flag>().get("edited").unwrap().note.is_empty()).await
        );
        assert_eq!(drain(&mut updates).await, [("edited".to_owned(), Some(2))]);
        publish(3).await.unwrap();
        assert!(eventually(|| observer.records::<u8>(subject) == [(publisher.unwrap(), 3)]).await);
    });
}

#[test]
fn observer_revoked_during_a_partition() {
    quic::run(async {
        let (site, directory) = (Site::new(2).await, tempdir().unwrap());
        let ticket = site.invite().await;
        site.partition(&[&[0], &[1, OBSERVER]]);
        let observer = site.observe(directory.path(), &ticket).await;
        site.grants(0).revoke(ticket.grant()).await.unwrap();
        site.set(0, "after", 1).await;

        // The other side has not learned of it, and even extends the grant.
        site.grants(1).grant::<Salary>(ticket.grant()).await.unwrap();
        site.set(1, "unaware", 1).await;
        shows(&observer, &[("unaware", 1)]).await;

        // The revoking side refuses at once.
        site.partition(&[&[0, OBSERVER], &[1]]);
        let second = site.place(Observer::in_memory().with::<Flag>(), 2);
        let refused = second.join(&ticket.to_string()).await.unwrap_err();
        assert!(refused.to_string().contains("revoked"), "{refused}");
        reaches(&observer, |status| *status == Status::Revoked).await;
        assert_eq!(levels(&observer), expected(&[("unaware", 1)]));
        observer.stop().await;

        // An observer that stays on the other side is cut off when that side learns of it.
        site.partition(&[&[0], &[1, OBSERVER]]);
        let observer = site.observe(directory.path(), &ticket).await;
        reaches(&observer, |status| matches!(status, Status::MemberCutOff(..))).await;
        site.0.network().heal();
        reaches(&observer, |status| *status == Status::Revoked).await;
        site.set(1, "unaware", 2).await;
        site.settle().await;
        assert!(eventually(|| site.grants(0).connected() + site.grants(1).connected() == 0).await);
        assert_eq!(levels(&observer)["unaware"], 1);
        assert!(site.grants(1).list().is_empty());
    });
}

#[test]
fn observer_misses_a_deletion() {
    quic::run(async {
        let (site, directory) = (Site::new(1).await, tempdir().unwrap());
        for key in ["kept", "gone", "again", "later"] {
            site.set(0, key, 1).await;
        }
        let ticket = site.invite().await;
        site.observe(directory.path(), &ticket).await.stop().await;

        site.partition(&[&[0]]);
        site.flags(0).delete("gone").await.unwrap();
        site.flags(0).delete("again").await.unwrap();
        site.set(0, "again", 2).await;
        let observer = site.observe(directory.path(), &ticket).await;
        let (flags, mut updates) = (observer.all::<Flag>(), observer.all::<Flag>().watch());
        let by_level = flags.index(|flag| [flag.level]);
        assert_eq!((drain(&mut updates).await.len(), by_level.key(1).count()), (4, 4));
        reaches(&observer, |status| matches!(status, Status::Disconnected(_))).await;
        site.flags(0).delete("later").await.unwrap();

        site.0.network().heal();
        observer.wait_until_current(PATIENCE).await.unwrap();
        assert_eq!(levels(&observer), expected(&[("again", 2), ("kept", 1)]));
        let reported = [("again", None), ("again", Some(2)), ("gone", None), ("later", None)];
        assert_eq!(drain(&mut updates).await, reported.map(|(key, level)| (key.to_owned(), level)));
        assert_eq!((by_level.key(1).count(), by_level.count()), (1, 2));
        observer.stop().await;

        site.partition(&[&[0]]);
        let observer = site.observe(directory.path(), &ticket).await;
        assert_eq!(levels(&observer), expected(&[("again", 2), ("kept", 1)]));
    });
}

#[test]
fn an_observer_that_takes_no_patches_is_refused() {
    quic::run(async {
        let site = Site::new(1).await;
        let connection = site.dial(&site.invite().await, b"knot-observer/1", 2).await.unwrap();
        let (mut send, _receive) = connection.open_bi().await.unwrap();
        let rules = BTreeMap::<String, String>::new();
        let hello = BTreeMap::from([("kinds", BTreeMap::from([("flag", rules)]))]);
        wire::write_frame(&mut send, &hello, 1_000).await.unwrap();
        let reason = connection.closed().await.to_string();
        assert!(reason.contains("too old; upgrade it"), "{reason}");
    });
}

#[test]
fn stalled_observer_costs_bounded_memory() {
    quic::run(async {
        let site = Site::new(1).await;
        let ticket = site.invite().await;
        // Without reordering, nothing is sent twice.
        site.0.network().set_conditions(NetworkConditions { delay: 5..=5, loss: 0, duplicates: 0 });
        let healthy = site.place(Observer::in_memory().with::<Flag>(), 1);
        let healthy = healthy.join(&ticket.to_string()).await.unwrap();
        // This one asks for everything, and reads nothing.
        let (stalled, _send, _unread) = site.ask_for_flags(&ticket, 2).await;
        assert!(eventually(|| site.grants(0).connected() == 2).await);

        // No virtual time passes during these writes, so both fall out of the member's queue.
        for n in 0..40 {
            let edit = move |flag: &mut Flag| (flag.level, flag.note) = (n, "x".repeat(50_000));
            site.flags(0).upsert(n.to_string(), edit).await.unwrap();
        }
        for n in 0..20_000 {
            let subject = DocId { kind: Flag::KIND, uuid: Uuid::from_u128(n) };
            site.0.replica(0).unwrap().publish_presence(subject, Some(&1)).await.unwrap();
        }
        site.set(0, "last", 1).await;
        reaches(&healthy, |status| !status.is_connected()).await;
        healthy.wait_until_current(PATIENCE).await.unwrap();
        assert_eq!(levels(&healthy).len(), 41);

        let ConnectionError::ApplicationClosed(close) =
            timeout(PATIENCE, stalled.closed()).await.unwrap()
        else {
            panic!("the member did not close the connection");
        };
        assert_eq!(close.reason, "the observer did not keep up");
        assert_eq!(site.grants(0).connected(), 1);
        // Of 2 MB, the member has only produced what fits into one window.
        let sent = site.received(2);
        assert!(sent < 1_000_000, "{sent}");
    });
}

fn copy_directory(from: &Path, to: &Path) {
    fs::read_dir(to).unwrap().for_each(|file| fs::remove_file(file.unwrap().path()).unwrap());
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

#[test]
fn cluster_restored_behind_its_observer() {
    quic::run(async {
        let [data, backup, directory] = [(); 3].map(|()| tempdir().unwrap());
        let mut site = Site::with(schema(), vec![Storage::Directory(data.path().into())]).await;
        site.set(0, "edited", 1).await;
        site.set(0, "deleted", 1).await;
        let ticket = site.invite().await;
        site.0.stop(0).await;
        copy_directory(data.path(), backup.path());
        site.0.start_again(0).unwrap();
        site.set(0, "edited", 2).await;
        site.set(0, "lost", 1).await;
        site.flags(0).delete("deleted").await.unwrap();
        let observer = site.observe(directory.path(), &ticket).await;
        let (flags, mut updates) = (observer.all::<Flag>(), observer.all::<Flag>().watch());
        let by_level = flags.index(|flag| [flag.level]);
        assert_eq!((drain(&mut updates).await.len(), by_level.count()), (2, 2));

        site.0.stop(0).await;
        copy_directory(backup.path(), data.path());
        site.0.start_again(0).unwrap();
        let status = reaches(&observer, |status| *status == Status::ClusterBehind).await;
        assert!(status.to_string().contains("call `start_over`"), "{status}");
        site.set(0, "edited", 3).await;
        site.set(0, "new", 1).await;
        shows(&observer, &[("edited", 2), ("lost", 1), ("new", 1)]).await;
        sleep(Duration::from_secs(100)).await;
        assert_eq!(observer.status(), Status::ClusterBehind);
        assert_eq!(drain(&mut updates).await, [("new".to_owned(), Some(1))]);

        observer.start_over().await;
        observer.wait_until_current(PATIENCE).await.unwrap();
        let restored = expected(&[("deleted", 1), ("edited", 3), ("new", 1)]);
        assert_eq!((levels(&observer), by_level.key(1).count()), (restored.clone(), 2));
        let reported = [("deleted", Some(1)), ("edited", Some(3)), ("lost", None)];
        assert_eq!(drain(&mut updates).await, reported.map(|(key, level)| (key.to_owned(), level)));
        observer.stop().await;
        let observer = site.observe(directory.path(), &ticket).await;
        assert_eq!(levels(&observer), restored);
        observer.wait_until_current(PATIENCE).await.unwrap();
    });
}

#[test]
fn an_observer_continues_once_the_member_with_its_last_edits_is_removed() {
    quic::run(async {
        let (mut site, directory) = (Site::new(3).await, tempdir().unwrap());
        site.set(0, "dark", 1).await;
        let ticket = site.invite().await;
        site.partition(&[&[0, OBSERVER], &[1, 2]]);
        site.set(0, "dark", 2).await;
        site.set(0, "lost", 1).await;
        site.observe(directory.path(), &ticket).await.stop().await;
        let known = site.flags(0).list().into_iter().map(|flag| (flag.id(), flag.heads().to_vec()));
        let mut changes = site.0.replica(1).unwrap().watch_since(known);
        site.0.stop(0).await;
        site.0.network().heal();

        let observer = site.observe(directory.path(), &ticket).await;
        site.set(1, "dark", 3).await;
        reaches(&observer, |status| *status == Status::ClusterBehind).await;
        assert_eq!(levels(&observer), expected(&[("dark", 2), ("lost", 1)]));
        let lost = Id::<knot_core::model::Server>::from_uuid(site.0.id(0).unwrap().0);
        site.0.replica(2).unwrap().all().delete(lost).await.unwrap();
        shows(&observer, &[("dark", 3)]).await;
        observer.wait_until_current(PATIENCE).await.unwrap();
        site.set(2, "dark", 4).await;
        shows(&observer, &[("dark", 4)]).await;

        assert!(timeout(PATIENCE, changes.next()).await.is_err());
        changes.stop_awaiting();
        assert!(
            matches!(changes.next().await, knot_core::replica::Event::Changed(flag) if flag.level == 4)
        );
    });
}

#[test]
fn an_observer_learns_of_members_and_leaves_a_removed_one() {
    quic::run(async {
        let (mut site, directory) = (Site::new(3).await, tempdir().unwrap());
        let ticket = site.invite().await;
        site.partition(&[&[0, 1, OBSERVER], &[2]]);
        let observer = site.observe(directory.path(), &ticket).await;
        let removed = Id::<knot_core::model::Server>::from_uuid(site.0.id(2).unwrap().0);
        site.0.replica(0).unwrap().all().delete(removed).await.unwrap();
        site.0.rebind(1, 1);
        site.0.announce(0, 1).await.unwrap();
        site.set(0, "dark", 1).await;
        shows(&observer, &[("dark", 1)]).await;

        // The removed server does not know it, has the CA's key, and is in the ticket.
        site.partition(&[&[0, 1], &[2, OBSERVER]]);
        site.set(2, "dark", 666).await;
        let status = reaches(&observer, |status| matches!(status, Status::Refused(_))).await;
        assert!(status.to_string().contains("not a known member"), "{status}");

        site.set(0, "dark", 2).await;
        assert!(eventually(|| site.flags(1).get("dark").is_some_and(|flag| flag.level == 2)).await);
        site.partition(&[&[0], &[1, OBSERVER], &[2]]);
        shows(&observer, &[("dark", 2)]).await;
    });
}

#[test]
fn a_member_that_is_far_behind_keeps_no_track_of_an_observer() {
    quic::run(async {
        let site = Site::new(2).await;
        let ticket = site.invite().await;
        site.partition(&[&[0, OBSERVER], &[1]]);
        for n in 0..2_100 {
            site.set(0, &n.to_string(), 1).await;
        }
        let observer = site.place(Observer::in_memory().with::<Flag>(), 1);
        let observer = observer.join(&ticket.to_string()).await.unwrap();

        site.partition(&[&[0], &[1, OBSERVER]]);
        site.set(1, "other", 1).await;
        reaches(&observer, |status| *status == Status::ClusterBehind).await;
        assert!(levels(&observer).len() >= 2_100);
        site.partition(&[&[0, 1]]);
        site.settle().await;
        site.partition(&[&[0], &[1, OBSERVER]]);
        reaches(&observer, |status| matches!(status, Status::MemberCutOff(..))).await;
        assert_eq!(levels(&observer).len(), 2_101);
    });
}

#[test]
fn damage_on_a_member_does_not_take_its_observer_back() {
    quic::run(async {
        let [data, directory] = [(); 2].map(|()| tempdir().unwrap());
        let mut site = Site::with(schema(), vec![Storage::Directory(data.path().into())]).await;
        let ticket = site.invite().await;
        site.set(0, "dark", 1).await;
        site.set(0, "dark", 2).await;
        // An idle store writes its views, so that the next start does not read the changes.
        sleep(Duration::from_secs(1)).await;
        site.0.stop(0).await;
        let database = rusqlite::Connection::open(data.path().join("knot.db")).unwrap();
        let damage = "UPDATE changes SET sum = x'00' WHERE (document, number) = (
            SELECT key, max(number) FROM documents JOIN changes ON document = key WHERE kind = 'flag')";
        assert_eq!(database.execute(damage, []), Ok(1));
        drop(database);

        site.0.start_again(0).unwrap();
        let observer = site.observe(directory.path(), &ticket).await;
        assert!(eventually(|| site.flags(0).get("dark").unwrap().level == 1).await);
        reaches(&observer, |status| *status == Status::ClusterBehind).await;
        assert_eq!(levels(&observer)["dark"], 2);
    });
}
