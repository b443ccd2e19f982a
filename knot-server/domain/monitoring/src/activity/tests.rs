//! The failure schedules of the activity log. A, B and C are three servers that copy from each other.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::{BoxFuture, FutureExt as _};
use tempfile::TempDir;
use uuid::Uuid;

use super::*;

/// How long a test waits before it fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The servers that a server reaches.
struct Reachable {
    me: ServerId,
    peers: Vec<(ServerId, Log)>,
    /// Those that were asked for entries.
    senders: Mutex<BTreeSet<ServerId>>,
}

impl Peers for Reachable {
    fn linked(&self) -> Vec<ServerId> {
        self.peers.iter().map(|(server, _)| *server).collect()
    }

    fn to_export(&self) -> Vec<ServerId> {
        vec![self.me]
    }

    fn ask(&self, peer: ServerId, query: LogQuery) -> BoxFuture<'_, Result<LogReply, String>> {
        let (_, log) = self.peers.iter().find(|(server, _)| *server == peer).unwrap();
        self.senders.lock().extend(matches!(query, LogQuery::Entries(..)).then_some(peer));
        log.answer(self.me, query).map(Ok).boxed()
    }
}

fn server(n: u128) -> ServerId {
    ServerId(Uuid::from_u128(n))
}

fn open(dir: &TempDir, n: u128) -> Log {
    Log::open(&dir.path().join(format!("{n}.db")), server(n), &format!("s{n}")).unwrap()
}

fn entry(action: &str) -> ActivityEntry {
    ActivityEntry { action: action.to_owned(), ..ActivityEntry::default() }
}

fn everything() -> Filter {
    Filter::new(None, None, None, None, false)
}

async fn actions(log: &Log) -> Vec<String> {
    let page = log.newest(everything(), None, 10_000).await.unwrap();
    page.entries.into_iter().map(|entry| entry.action).collect()
}

/// Lets a log copy from others until it has `count` entries. Returns those that have sent any.
async fn copy_until(log: &Log, from: &[(ServerId, &Log)], count: usize) -> BTreeSet<ServerId> {
    let me = ServerId(log.0.server.id.parse().unwrap());
    let peers = from.iter().map(|(server, log)| (*server, (*log).clone())).collect();
    let peers = Reachable { me, peers, senders: Mutex::default() };
    let arrived = async {
        while actions(log).await.len() < count {
            tokio::task::yield_now().await;
        }
    };
    let done = tokio::time::timeout(TIMEOUT, async {
        tokio::select! {
            () = log.copy_from(&peers) => {}
            () = arrived => {}
        }
    });
    done.await.unwrap_or_else(|_| panic!("expected {count} entries"));
    peers.senders.into_inner()
}

#[tokio::test]
async fn only_their_author_sends_entries_that_several_peers_have() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b, c] = [1, 2, 3].map(|n| open(&dir, n));
    b.record(entry("at-b")).await;
    copy_until(&c, &[(server(2), &b)], 1).await;
    assert_eq!(copy_until(&a, &[(server(3), &c), (server(2), &b)], 1).await, [server(2)].into());
}

/// `log-after-partition`: an auditor follows the log at A, while B is cut off. C passes on what it
/// gets from B.
#[tokio::test]
async fn log_after_partition() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b, c] = [1, 2, 3].map(|n| open(&dir, n));
    a.record(entry("before")).await;
    let mut cursor = a.newest(everything(), None, 1).await.unwrap().latest;
    for n in 0..50 {
        b.record(entry(&format!("at-b-{n}"))).await;
    }
    a.record(entry("at-a")).await;
    copy_until(&c, &[(server(2), &b)], 50).await;
    copy_until(&a, &[(server(3), &c), (server(2), &b)], 52).await;

    let mut seen = Vec::new();
    loop {
        let page = a.after(everything(), cursor.clone(), 7).await.unwrap();
        seen.extend(page.entries.into_iter().map(|entry| entry.action));
        if page.latest == cursor {
            break;
        }
        cursor = page.latest;
    }
    let expected: BTreeSet<_> =
        (0..50).map(|n| format!("at-b-{n}")).chain(["at-a".to_owned()]).collect();
    assert_eq!(seen.len(), expected.len(), "{seen:?}");
    assert_eq!(seen.into_iter().collect::<BTreeSet<_>>(), expected);
}

/// `log-cut-or-restored`: the last entries of B's log are deleted at B, which then copies from A.
#[tokio::test]
async fn log_cut_or_restored() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b] = [1, 2].map(|n| open(&dir, n));
    for n in 0..20 {
        b.record(entry(&format!("at-b-{n}"))).await;
    }
    copy_until(&a, &[(server(2), &b)], 20).await;
    let chain = b.with_store(|store| {
        store.connection.execute_batch("DELETE FROM entries WHERE number > 12")?;
        Ok(*store.chains.keys().next().unwrap())
    });
    let chain = chain.await.unwrap();
    // Its last query may still use the database.
    while Arc::strong_count(&b.0) > 1 {
        tokio::task::yield_now().await;
    }
    drop(b);

    let b = open(&dir, 2);
    b.record(entry("new-run")).await;
    copy_until(&b, &[(server(1), &a)], 21).await;
    let reported = Filter::new(None, None, Some("lose-log"), None, false);
    let reported = a.newest(reported, None, 10).await.unwrap().entries;
    let objects: Vec<_> = reported.iter().flat_map(|entry| &entry.objects).collect();
    assert_eq!(objects[0].id, server(2).to_string());
    assert_eq!(objects[1].name, format!("{chain:016x}-13 to 20"));
    assert_eq!(actions(&a).await.iter().filter(|action| action.starts_with("at-b")).count(), 20);
}

/// `log-flood`: many sign-ins fail. Nothing else is lost, and the log has a few entries for them.
#[tokio::test]
async fn log_flood() {
    let dir = tempfile::tempdir().unwrap();
    let a = open(&dir, 1);
    a.record(entry("create-space")).await;
    for n in 0..10_000 {
        let (outcome, address) = (ActivityOutcome::Refused, format!("10.0.0.{}", n % 3));
        a.record(ActivityEntry { outcome, address, ..entry("sign-in") }).await;
    }
    let stop = CancellationToken::new();
    stop.cancel();
    let alone = Reachable { me: server(1), peers: Vec::new(), senders: Mutex::default() };
    a.clone().run(Arc::new(alone), None, stop).await;
    let entries = a.newest(everything(), None, 1_000).await.unwrap().entries;
    assert!(entries.iter().any(|entry| entry.action == "create-space"));
    let refused = entries.iter().filter(|entry| entry.action == "sign-in");
    let counts: Vec<_> = refused.map(|entry| entry.count).collect();
    assert!(counts.len() < 100, "{counts:?}");
    assert_eq!(counts.iter().sum::<u32>(), 10_000);
}

#[tokio::test]
async fn a_changed_entry_is_not_copied() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b] = [1, 2].map(|n| open(&dir, n));
    b.record(entry("first")).await;
    copy_until(&a, &[(server(2), &b)], 1).await;
    b.record(entry("second")).await;
    let change = "UPDATE entries SET previous = zeroblob(32) WHERE number = 2";
    b.with_store(move |store| Ok(store.connection.execute_batch(change)?)).await.unwrap();
    // The report is the second entry.
    copy_until(&a, &[(server(2), &b)], 2).await;
    assert_eq!(actions(&a).await, ["change-log", "first"]);
}

#[tokio::test]
async fn filters_select_entries_by_name_and_id() {
    let dir = tempfile::tempdir().unwrap();
    let a = open(&dir, 1);
    let anna = Some(object("user", "7".to_owned(), "anna"));
    let web = vec![object("space", "8".to_owned(), "web")];
    a.record(ActivityEntry { user: anna.clone(), objects: web, ..entry("start-space") }).await;
    a.record(ActivityEntry { user: anna, ..entry("sign-in") }).await;
    for (user, object, action, expected) in [
        (Some("anna"), None, None, 2),
        (Some("7"), Some("web"), None, 1),
        (None, Some("8"), Some("start-space"), 1),
        (Some("anna"), Some("web"), Some("sign-in"), 0),
        (Some("web"), None, None, 0),
    ] {
        let filter = Filter::new(user, object, action, None, false);
        let found = a.newest(filter, None, 10).await.unwrap().entries.len();
        assert_eq!(found, expected, "{user:?} {object:?} {action:?}");
    }
}

/// The index of a burst is written later. A crash or a query can come first, or further bursts.
#[test]
fn searches_find_the_entries_of_bursts() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Store::open(&dir.path().join("log.db"), server(1)).unwrap();
    let append = |store: &mut Store, count: i64| {
        let body = |n: i64| {
            let objects = vec![object("space", (n % 10).to_string(), "a \"quoted\" name")];
            entry::Body::new(Timestamp(n), &ActivityEntry { objects, ..entry("change-space") })
        };
        store.append(&Vec::from_iter((0..count).map(body))).unwrap();
    };
    let found = |store: &mut Store, object| {
        let filter = Filter::new(None, Some(object), None, None, false);
        store.newest(&filter, None, 100_000).unwrap().entries.len()
    };
    let mut store = open();
    for count in [500, 10, 500] {
        append(&mut store, count);
    }
    drop(store);
    let mut store = open();
    assert_eq!((found(&mut store, "3"), found(&mut store, "a \"quoted\" name")), (101, 1_010));
    for _ in 0..5 {
        append(&mut store, 4_000);
    }
    assert!((4_000..=terms::MAX_WAITING_ENTRIES).contains(&store.unindexed().unwrap()));
    assert_eq!((found(&mut store, "3"), store.unindexed().unwrap()), (2_101, 0));
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_indexed_without_a_query() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(&dir, 1);
    let waiting = || log.0.store.lock().unindexed().unwrap();
    log.write(vec![entry("change-space"); 200]).await;
    assert_eq!(waiting(), 200);
    tokio::time::timeout(BURST_GAP * 3, log.index_bursts()).await.unwrap_err();
    assert_eq!(waiting(), 0);
}
