//! Lasting SSH connections: how long a shell is silent after its server has failed, and the agent's memory for an idle
//! one. `ssh` and `loss` measure their speed.

use std::time::{Duration, Instant};

use knot_test_support::wait::{bounded, eventually};
use rustix::process::Signal;

use crate::{
    BenchResult,
    dev::{Cluster, run},
    figures::Times,
    ssh::{Client, Shell},
    table::{self, Aim, Figure},
    terminals::agents,
    usage::Memory,
};

/// The extent of a run.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    /// Number of failures of each kind.
    rounds: usize,
    /// Number of idle connections.
    connections: usize,
}

pub(crate) const FULL: Sizes = Sizes { rounds: 9, connections: 100 };
pub(crate) const QUICK: Sizes = Sizes { rounds: 3, connections: 30 };

/// The server that carries each new connection.
const VICTIM: usize = 0;
const HOME: usize = 1;
const SERVERS: [usize; 3] = [VICTIM, HOME, 2];
const SPACE: &str = "dev";
/// Number of connections that do not count, because the agent allocates some memory only once.
const WARMUP_CONNECTIONS: usize = 5;

#[derive(Clone, Copy)]
enum Fault {
    Death,
    Freeze,
}

pub(crate) fn measure(sizes: Sizes) -> BenchResult<()> {
    println!("Lasting SSH connections, through three servers of `knot-server dev`");
    let mut cluster = Cluster::start()?;
    cluster.apply("plain", "platform: local\n")?;
    let create = ["space", "create", SPACE, "--template", "plain", "--start", "--server"];
    run(cluster.knot(VICTIM).args(create).arg(cluster.field(HOME, "name")))?;
    memory(&cluster, sizes.connections)?;
    for (fault, label, aim) in [
        (Fault::Death, "Silence in a shell after `kill -9` of its server", 1),
        (Fault::Freeze, "The same after its server freezes", 5),
    ] {
        let (mut openings, mut silences) = (Times::default(), Times::default());
        for _ in 0..sizes.rounds {
            round(&mut cluster, fault, &mut openings, &mut silences)?;
        }
        let aim = Aim::Below(Figure::Time(Duration::from_secs(aim)));
        table::times(label, silences.median(), ("Opening a shell", openings.median()), aim);
        println!("  the longest of {}: {}", sizes.rounds, Figure::Time(silences.max()));
    }
    Ok(())
}

/// Prints the agent's own memory for each connection with a terminal.
fn memory(cluster: &Cluster, connections: usize) -> BenchResult<()> {
    let (client, agents) = (Client::lasting(cluster, &SERVERS, SPACE)?, agents(cluster)?);
    let used = || -> BenchResult<u64> {
        agents.iter().map(|pid| Memory::of(&pid.to_string()).map(|memory| memory.own)).sum()
    };
    let open = |count: usize| -> BenchResult<Vec<Shell>> {
        (0..count).map(|_| Shell::open(&client)).collect()
    };
    let _first = open(WARMUP_CONNECTIONS)?;
    let before = used()?;
    let _others = open(connections)?;
    let each = used()?.saturating_sub(before) as f64 / connections as f64;
    let each = Figure::Amount(each / 1e3, "KB");
    println!(
        "  the agent's memory for each of {connections} idle connections: {each}; the aim is 200 KB"
    );
    Ok(())
}

/// Opens a shell, lets its server fail, and waits for the next echo.
fn round(
    cluster: &mut Cluster,
    fault: Fault,
    openings: &mut Times,
    silences: &mut Times,
) -> BenchResult<()> {
    for n in SERVERS {
        eventually("each server to reach the space", || {
            run(cluster.knot(n).args(["--no-failover", "space", "exec", SPACE, "--", "true"])).ok()
        });
    }
    // A new client does not know of earlier failures.
    let client = Client::lasting(cluster, &SERVERS, SPACE)?;
    let began = Instant::now();
    let mut shell = Shell::open(&client)?;
    openings.add(began);
    let began = Instant::now();
    match fault {
        Fault::Death => cluster.kill(VICTIM),
        Fault::Freeze => cluster.signal(VICTIM, Signal::STOP),
    }
    let echoed = bounded(shell.ssh.id(), || shell.key());
    silences.add(began);
    match fault {
        Fault::Death => cluster.restart(VICTIM),
        Fault::Freeze => cluster.signal(VICTIM, Signal::CONT),
    }
    echoed
}
