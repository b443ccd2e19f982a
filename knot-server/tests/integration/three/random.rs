//! A randomised test: sends random requests through random servers, while servers are killed and
//! partitioned. Then the partitions heal, and all servers must agree on the state of every space.
//!
//! The test prints its seed. `KNOT_THREE_SEED` sets the seed, and `KNOT_THREE_SECONDS` the
//! duration.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

use reqwest::Method;
use serde_json::{Value, json};

use knot_test_support::{
    cluster::{TestCluster, instances_below},
    files::path,
    wait::eventually,
};

/// Default duration.
const DEFAULT_SECONDS: u64 = 25;
/// Maximum number of spaces.
const MAX_SPACES: usize = 6;

/// A seeded random number generator (splitmix64, Steele et al. 2014).
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    fn below(&mut self, n: usize) -> usize {
        usize::try_from(self.next() % u64::try_from(n).unwrap()).unwrap()
    }
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

/// Checks continuously whether two instances of a space run at once.
struct Monitor {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<(u32, Vec<String>)>,
}

impl Monitor {
    fn start(cluster: &TestCluster) -> Self {
        let directory = path(cluster.directory.path()).to_owned();
        let stop = Arc::new(AtomicBool::new(false));
        let stop_requested = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let (mut checks, mut duplicates) = (0, Vec::new());
            while !stop_requested.load(Ordering::Relaxed) {
                checks += 1;
                // Reading all processes takes a while. Only instances that two readings in a row
                // found ran at the same moment.
                let running: BTreeSet<_> = instances_below(&directory)
                    .intersection(&instances_below(&directory))
                    .cloned()
                    .collect();
                let mut by_space: BTreeMap<_, Vec<_>> = BTreeMap::new();
                for instance in running {
                    by_space.entry(instance.1.clone()).or_default().push(instance);
                }
                let double = by_space.into_values().filter(|instances| instances.len() > 1);
                duplicates.extend(double.map(|instances| format!("{instances:?}")));
                std::thread::park_timeout(Duration::from_millis(50));
            }
            (checks, duplicates)
        });
        Self { stop, thread }
    }

    /// Returns the number of checks, and the instances that ran at once.
    fn end(self) -> (u32, Vec<String>) {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().unwrap()
    }
}

/// The requests that the servers acknowledged.
#[derive(Default)]
struct Acknowledged {
    created: BTreeSet<String>,
    deleted: BTreeSet<String>,
    /// Spaces that may have been deleted: the request got no response.
    maybe_deleted: BTreeSet<String>,
    requests: u32,
    rejected: BTreeMap<String, u32>,
}

#[test]
#[ignore = "slow, often"]
fn random_requests_and_faults_leave_a_consistent_state() {
    let seed = env_number("KNOT_THREE_SEED").unwrap_or_else(|| {
        let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
        u64::try_from(now.as_millis()).unwrap()
    });
    println!("KNOT_THREE_SEED={seed}");
    let mut random = Random(seed);
    let mut cluster = TestCluster::start();
    let monitor = Monitor::start(&cluster);
    let mut acknowledged = Acknowledged::default();
    let duration = Duration::from_secs(env_number("KNOT_THREE_SECONDS").unwrap_or(DEFAULT_SECONDS));
    let started = Instant::now();
    let mut faults = 0;
    while started.elapsed() < duration {
        if random.below(8) == 0 {
            faults += 1;
            fault(&mut cluster, &mut random);
        } else {
            request(&cluster, &mut random, &mut acknowledged);
        }
        let pause = Duration::from_millis(u64::try_from(random.below(120)).unwrap());
        std::thread::park_timeout(pause);
    }
    cluster.heal();
    for n in 0..3 {
        if !cluster.servers[n].is_up() {
            cluster.run(n);
        }
    }
    cluster.wait_until_connected();
    let healed = Instant::now();
    let mut shown = String::new();
    let spaces = eventually("all servers to agree on the state of every space", || {
        // The last line before a timeout says what was stuck.
        let show = |why: &String| {
            if *why != shown {
                println!("not settled: {why}");
                shown.clone_from(why);
            }
        };
        settled_spaces(&cluster).inspect_err(show).ok()
    });
    let elapsed = healed.elapsed();
    let (checks, duplicates) = monitor.end();
    assert_eq!(
        duplicates,
        Vec::<String>::new(),
        "two instances of a space ran at once (seed {seed})"
    );

    let listed: BTreeSet<_> = spaces.keys().cloned().collect();
    let accounted = &(&listed | &acknowledged.deleted) | &acknowledged.maybe_deleted;
    let lost: Vec<_> = acknowledged.created.difference(&accounted).collect();
    assert!(lost.is_empty(), "acknowledged spaces were lost (seed {seed}): {lost:?}");
    let returned: Vec<_> = acknowledged.deleted.intersection(&listed).collect();
    assert!(returned.is_empty(), "deleted spaces came back (seed {seed}): {returned:?}");
    println!(
        "{} requests, {} rejected {:?}, {faults} faults, {} spaces left, consistent {:.1} s after healing, {checks} checks",
        acknowledged.requests,
        acknowledged.rejected.values().sum::<u32>(),
        acknowledged.rejected,
        spaces.len(),
        elapsed.as_secs_f64()
    );
}

fn fault(cluster: &mut TestCluster, random: &mut Random) {
    let n = random.below(3);
    match random.below(5) {
        0 if cluster.servers.iter().filter(|server| server.is_up()).count() > 1 => cluster.kill(n),
        0 | 1 => {
            if let Some(stopped) = (0..3).find(|n| !cluster.servers[*n].is_up()) {
                cluster.run(stopped);
            }
        }
        2 => {
            cluster.set_blocked(n, (n + 1) % 3, true);
            cluster.set_blocked(n, (n + 2) % 3, true);
        }
        3 => cluster.set_blocked(n, (n + 1) % 3, true),
        _ => cluster.heal(),
    }
}

/// Sends one request through a running server. The server may reject it, but not with an internal
/// error.
fn request(cluster: &TestCluster, random: &mut Random, acknowledged: &mut Acknowledged) {
    let reachable: Vec<_> = (0..3).filter(|n| cluster.servers[*n].is_up()).collect();
    let Some(n) = reachable.get(random.below(reachable.len().max(1))).copied() else { return };
    let deleted = &acknowledged.deleted | &acknowledged.maybe_deleted;
    let existing: Vec<_> = acknowledged.created.difference(&deleted).cloned().collect();
    let create = existing.is_empty() || (existing.len() < MAX_SPACES && random.below(4) == 0);
    let (id, response) = if create {
        let name = format!("s{}", acknowledged.created.len());
        let start = random.below(2) == 0;
        let body = json!({"name": name, "template": "shell", "start": start});
        (String::new(), cluster.try_request(n, Method::POST, "/spaces", Some(body)))
    } else {
        let id = existing[random.below(existing.len())].clone();
        let post = |action: &str, body| {
            cluster.try_request(n, Method::POST, &format!("/spaces/{id}/{action}"), Some(body))
        };
        let response = match random.below(12) {
            0..=3 => post("start", Value::Null),
            4..=6 => post("stop", Value::Null),
            7 | 8 => post("restart", Value::Null),
            9 => {
                let response =
                    cluster.try_request(n, Method::DELETE, &format!("/spaces/{id}"), None);
                match &response {
                    Some(response) if response.status.is_success() => {
                        acknowledged.deleted.insert(id.clone())
                    }
                    Some(_) => false,
                    None => acknowledged.maybe_deleted.insert(id.clone()),
                };
                response
            }
            _ => {
                let to = cluster.servers[random.below(3)].name.clone();
                post("move", json!({"server": to, "volumes": "empty"}))
            }
        };
        (id, response)
    };
    acknowledged.requests += 1;
    let Some(response) = response else { return };
    if response.status.is_success() {
        if id.is_empty() {
            acknowledged.created.insert(response.body["id"].as_str().unwrap().to_owned());
        }
        return;
    }
    let code = response.body["code"].as_str().unwrap_or_default().to_owned();
    // A rejection must have a code, and must not be the server's fault.
    assert!(
        !code.is_empty() && code != "internal" && code != "storage_failed",
        "{}: {}",
        response.status,
        response.body
    );
    *acknowledged.rejected.entry(code).or_default() += 1;
}

/// Returns all spaces by id if all servers show the same and no space is changing, or else what differs.
fn settled_spaces(cluster: &TestCluster) -> Result<BTreeMap<String, Value>, String> {
    let lists: Option<Vec<_>> = (0..3).map(|n| list(cluster, n)).collect();
    let mut lists = lists.ok_or("a server does not answer")?;
    let summary = |space: &Value| -> Value {
        let fields =
            ["id", "name", "desired", "observed", "home", "term", "generation", "moving_to"];
        fields.iter().map(|field| space[field].clone()).collect()
    };
    for id in lists.iter().flat_map(BTreeMap::keys) {
        let views: Vec<_> = lists.iter().map(|list| list.get(id).map(summary)).collect();
        if views.iter().any(|view| *view != views[0]) {
            return Err(format!("the servers show {}", json!(views)));
        }
    }
    let spaces = lists.swap_remove(0);
    for space in spaces.values() {
        let state = space["observed"].as_str().unwrap_or_default();
        let is_settled = match space["desired"] == "running" {
            true => state == "running" || (state == "failed" && space["cause"].is_string()),
            false => ["created", "stopped"].contains(&state),
        };
        if !is_settled || !space["moving_to"].is_null() {
            return Err(format!("{} is changing", summary(space)));
        }
    }
    let running: BTreeSet<_> = spaces
        .values()
        .filter(|space| space["observed"] == "running")
        .map(|space| {
            let field = |name: &str| space[name].as_str().unwrap().to_owned();
            (field("home_id"), field("id"), field("generation"))
        })
        .collect();
    let instances = cluster.all_instances();
    if instances != running {
        return Err(format!("{instances:?} run instead of {running:?}"));
    }
    Ok(spaces)
}

fn list(cluster: &TestCluster, n: usize) -> Option<BTreeMap<String, Value>> {
    let response = cluster.try_request(n, Method::GET, "/spaces", None)?;
    let spaces = response.body["spaces"].as_array()?.iter();
    Some(spaces.map(|space| (space["id"].as_str().unwrap().to_owned(), space.clone())).collect())
}
