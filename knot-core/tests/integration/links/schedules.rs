//! Generated schedules of removals, new keys, restarts and simultaneous dials, with delayed tasks.
//!
//! After each round of steps, exactly the members must be linked, and all tables of links must
//! agree. Nothing may pass between a removed server and the member that has removed it.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    sync::Arc,
    time::Duration,
};

use knot_core::{
    net::{ClusterStatus, KeyPair, identity::Identity},
    replica::Watch,
    schema::Schema,
    sim::quic::{self, Cluster, NetworkConditions, Trace},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::{TempDir, tempdir};
use tokio::time::{Instant, sleep};

use super::fixture::{MOMENT, SECOND, cluster, publish, remove};

/// The number of schedules, unless `KNOT_SIM_CASES` sets another.
const CASES: u64 = 16;
const SERVERS: usize = 4;
/// The first servers remove others, and are never removed. So each removal reaches all members.
const REMOVERS: usize = 2;
const ROUNDS: usize = 4;
/// How long the links may take to become right after a round.
const BOUND: Duration = Duration::from_secs(60);
/// How long they must then stay right. A handshake may still have been under way.
const STEADY: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct Schedule {
    network: NetworkConditions,
    longest_delay: Duration,
    /// Each step follows a pause.
    rounds: Vec<Vec<(Duration, Step)>>,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Stops a server, and starts it again.
    Restart(usize),
    /// Kills a server, and starts it again.
    Crash(usize),
    /// Cuts a server off until its links are silent.
    Pause(usize),
    /// Lets a server and all others dial each other at once.
    Dial(usize),
    /// Starts the rotation of a server's key, or finishes the one from an earlier round.
    NewKey(usize),
    Remove {
        by: usize,
        at: usize,
    },
}

impl Schedule {
    fn generate(rng: &mut StdRng) -> Self {
        let latency = [5, 40, 150, 300][rng.random_range(0..4)];
        let longest_delay = [20, 200, 600][rng.random_range(0..3)];
        let delay = latency / 2..=latency;
        let network = NetworkConditions { delay, loss: rng.random_range(0..3), duplicates: 1 };
        // About as long as a handshake takes.
        let pause = Duration::from_millis(3 * latency + longest_delay / 2);
        let rounds = (0..ROUNDS).map(|_| round(rng, pause)).collect();
        Self { network, longest_delay: Duration::from_millis(longest_delay), rounds }
    }
}

/// Returns a step that ends a server's links, and others that meet its handshakes.
fn round(rng: &mut StdRng, pause: Duration) -> Vec<(Duration, Step)> {
    let first = rng.random_range(0..SERVERS);
    let mut steps = vec![(Duration::ZERO, unlink(rng, first))];
    for _ in 0..rng.random_range(1..=4) {
        let at = if rng.random_ratio(3, 4) { first } else { rng.random_range(0..SERVERS) };
        let step = match rng.random_range(0..10) {
            0..2 => unlink(rng, at),
            2..4 => Step::NewKey(at),
            4..7 if at >= REMOVERS => Step::Remove { by: rng.random_range(0..REMOVERS), at },
            _ => Step::Dial(at),
        };
        let at_once = rng.random_ratio(1, 3);
        steps.push((if at_once { Duration::ZERO } else { pause.mul_f64(rng.random()) }, step));
    }
    steps
}

fn unlink(rng: &mut StdRng, at: usize) -> Step {
    [Step::Restart, Step::Restart, Step::Crash, Step::Pause][rng.random_range(0..4)](at)
}

struct World {
    cluster: Cluster,
    rng: StdRng,
    removed: BTreeSet<usize>,
    /// The data directory of each server that rotates its key, and the round in which it began.
    rotations: BTreeMap<usize, (TempDir, usize)>,
    /// Servers, each with a watch of the presence that it must never receive.
    forbidden: Vec<(usize, Watch)>,
}

impl World {
    async fn play(&mut self, schedule: &Schedule) -> Result<(), String> {
        self.cluster.network().set_conditions(schedule.network.clone());
        self.cluster.delay_tasks(schedule.longest_delay);
        for (round, steps) in schedule.rounds.iter().enumerate() {
            for (pause, step) in steps {
                sleep(*pause).await;
                self.take(*step, round).await;
            }
            self.settle().await.map_err(|error| format!("after round {round}: {error}"))?;
        }
        Ok(())
    }

    async fn take(&mut self, step: Step, round: usize) {
        match step {
            Step::Restart(at) => {
                self.cluster.stop(at).await;
                self.cluster.start_again(at).unwrap();
            }
            Step::Crash(at) => {
                self.cluster.kill(at).await;
                self.cluster.start_again(at).unwrap();
            }
            Step::Pause(at) => {
                let others = Vec::from_iter((0..SERVERS).filter(|other| *other != at));
                self.cluster.network().partition(SERVERS, &[&others]);
                sleep(3 * SECOND).await;
                self.cluster.network().heal();
            }
            Step::Dial(at) => {
                let others = (0..SERVERS).filter(|other| *other != at);
                for (from, to) in others.flat_map(|other| [(at, other), (other, at)]) {
                    let net = self.cluster.net(from).unwrap();
                    let address = self.cluster.address(to).unwrap().to_string();
                    tokio::spawn(async move { net.connect(&address).await });
                }
            }
            Step::NewKey(at) | Step::Remove { at, .. } if self.removed.contains(&at) => {}
            Step::NewKey(at) => self.rotate(at, round).await,
            Step::Remove { by, at } => {
                remove(&self.cluster, by, at).await;
                self.removed.insert(at);
                self.forbid(by, at).await;
                self.forbid(at, by).await;
            }
        }
    }

    async fn rotate(&mut self, at: usize, round: usize) {
        let net = self.cluster.net(at).unwrap();
        let identity = match self.rotations.get(&at) {
            Some((_, began)) if *began == round => return,
            // All members know the new key, even if a restart has lost their confirmations.
            Some(_) => {
                let (directory, _) = self.rotations.remove(&at).unwrap();
                net.finish_rotation(directory.path(), true).await.unwrap();
                Identity::load(directory.path()).unwrap()
            }
            None => {
                let directory = tempdir().unwrap();
                self.cluster.identity(at).unwrap().save(directory.path()).unwrap();
                let next = Some(Arc::new(KeyPair::from_seed(&self.rng.random()).unwrap()));
                let identity = Identity { next, ..Identity::load(directory.path()).unwrap() };
                identity.replace(directory.path()).unwrap();
                net.rotate_key(directory.path()).await.unwrap();
                self.rotations.insert(at, (directory, round));
                identity
            }
        };
        self.cluster.set_identity(at, identity);
    }

    /// Publishes presence that one server must never receive.
    async fn forbid(&mut self, from: usize, to: usize) {
        self.forbidden.push((to, publish(&self.cluster, from, to).await));
    }

    async fn settle(&mut self) -> Result<(), String> {
        let began = Instant::now();
        let mut last_wrong = began;
        while last_wrong.elapsed() < STEADY {
            sleep(MOMENT).await;
            match self.check().await {
                Err(error) if began.elapsed() > BOUND => return Err(error),
                Err(_) => last_wrong = Instant::now(),
                Ok(()) => {}
            }
        }
        for (at, watch) in &mut self.forbidden {
            if watch.try_next().is_some() {
                return Err(format!("server {at} has received presence from after a removal"));
            }
        }
        Ok(())
    }

    async fn check(&self) -> Result<(), String> {
        let Self { cluster, removed, .. } = self;
        cluster.check_links().await.map_err(|failure| failure.to_string())?;
        let root = |at| cluster.replica(at).unwrap().root();
        for at in 0..SERVERS {
            let net = cluster.net(at).unwrap();
            let (status, is_removed) = (*net.cluster_status().borrow(), removed.contains(&at));
            if status != if is_removed { ClusterStatus::Removed } else { ClusterStatus::Member } {
                return Err(format!("server {at} has the status {status:?}"));
            }
            if is_removed {
                continue;
            }
            for peer in (0..SERVERS).filter(|peer| *peer != at) {
                let status = net.links().watch().borrow().get(&cluster.id(peer).unwrap()).copied();
                let expected = (!removed.contains(&peer)).then_some(true);
                if status.map(|status| status.linked && status.up) != expected {
                    return Err(format!("server {at} shows server {peer} as {status:?}"));
                }
            }
            if root(at) != root(0) {
                return Err(format!("server {at} holds other data than server 0"));
            }
        }
        Ok(())
    }
}

/// Plays the schedule of a seed, and returns its datagrams.
fn play(seed: u64) -> Trace {
    let mut rng = StdRng::seed_from_u64(seed);
    let schedule = Schedule::generate(&mut rng);
    quic::run(async {
        let cluster = cluster(seed, SERVERS, Schema::new()).await;
        let (removed, rotations, forbidden) = Default::default();
        let mut world = World { cluster, rng, removed, rotations, forbidden };
        if let Err(error) = world.play(&schedule).await {
            panic!("{schedule:?}\n{error}\nTo replay this, set KNOT_SIM_SEED={seed}");
        }
        world.cluster.network().trace()
    })
}

#[test]
fn only_members_are_linked_and_all_tables_agree() {
    let variable = |name| env::var(name).ok().map(|value| value.parse::<u64>().unwrap());
    let all = 0..variable("KNOT_SIM_CASES").unwrap_or(CASES);
    for seed in variable("KNOT_SIM_SEED").map_or(all, |seed| seed..seed + 1) {
        println!("seed {seed}");
        play(seed);
    }
}

#[test]
fn a_seed_replays_its_schedule() {
    for seed in [1, 4] {
        let (first, second) = (play(seed), play(seed));
        let differs = first.datagrams.iter().zip(&second.datagrams).find(|(a, b)| a != b);
        assert_eq!((differs, first.count), (None, second.count), "seed {seed}");
    }
}
