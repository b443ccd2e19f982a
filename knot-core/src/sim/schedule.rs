//! Schedules: sequences of operations and faults that proptest generates and shrinks.

use std::{fmt::Debug, sync::Arc, time::Duration};

use proptest::prelude::*;

use super::{
    Delivery, Failure, Fault, Network, Operation, Simulation, Traffic, tally::Answer,
    workload::Workload,
};
use crate::doc::LayerPolicy;

/// How long a step waits until enough servers hold its edit.
const DURABLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Schedules with at most this many steps end sooner once their replicas are equal.
const MAX_SHORT_STEPS: usize = 24;
/// How long their replicas must stay equal. That is long enough for a comparison to start.
const SHORT_STABLE_PERIOD: Duration = Duration::from_millis(400);

/// The setup of a simulation, and everything that happens in it.
#[derive(Clone, Debug)]
pub struct Schedule<O> {
    /// The seed for everything that the schedule leaves open.
    pub seed: u64,
    /// The number of servers.
    pub servers: usize,
    /// The number of linked peers up to which servers send updates to each of them. With more,
    /// updates spread along a tree.
    pub direct: usize,
    /// How the network delivers messages.
    pub network: Network,
    /// The size of the documents' layers.
    pub layering: LayerPolicy,
    /// The steps, in order.
    pub steps: Vec<Step<O>>,
}

/// A step of a schedule. Servers are given by index, modulo their number.
#[derive(Clone, Debug)]
pub enum Step<O> {
    /// Performs an operation on a server.
    Ask(usize, O),
    /// Performs an operation on a server, and waits until this many servers hold the edit.
    AskDurable(usize, O, usize),
    /// Lets this many milliseconds pass.
    Wait(u64),
    /// Partitions the network: two servers are connected if their bits are equal.
    Partition(u8),
    /// Ends the partition.
    Heal,
    /// Breaks the connection between two servers.
    Break(usize, usize),
    /// Kills a server.
    Crash(usize),
    /// Starts a server that is not running.
    Start(usize),
    /// Makes a server's next commit fail.
    Fail(usize, Fault),
    /// Makes all commits of a server fail until it is killed.
    Fill(usize),
    /// Copies a server's disk.
    Backup(usize),
    /// Replaces a server's disk with its last copy, if there is one.
    Restore(usize),
    /// Sets a server's wall clock wrong by this many seconds.
    Clock(usize, i32),
    /// Suspends all machines for this many days.
    Sleep(u8),
}

impl<O> Schedule<O> {
    /// A value of `direct` with which no updates spread along a tree.
    pub(super) const ALL_DIRECT: usize = 30;
}

impl<O> Step<O> {
    /// Returns the servers on each side of a partition.
    pub(super) fn sides(bits: u8, servers: usize) -> [Vec<usize>; 2] {
        [0, 1].map(|bit| (0..servers).filter(|at| (bits >> (at % 8)) & 1 == bit).collect())
    }
}

/// Returns a strategy for schedules of 2 to 5 servers with these operations and all faults.
pub fn schedule<O: Operation>() -> impl Strategy<Value = Schedule<O>> {
    long(O::strategy())
}

pub(super) fn long<O: Clone + Debug + 'static>(
    operation: BoxedStrategy<O>,
) -> impl Strategy<Value = Schedule<O>> {
    let steps = prop::collection::vec(step(operation), 1..60);
    let direct = prop_oneof![3 => Just(Schedule::<O>::ALL_DIRECT), 2 => Just(0), 1 => 1_usize..3];
    (any::<u64>(), 2_usize..=5, direct, network(), layering(), steps).prop_map(
        |(seed, servers, direct, network, layering, steps)| Schedule {
            seed,
            servers,
            direct,
            network,
            layering,
            steps,
        },
    )
}

/// Returns the default layer size, or one so small that documents have many layers.
fn layering() -> impl Strategy<Value = LayerPolicy> {
    let short = (1_usize..6, 1_usize..4)
        .prop_map(|(full, loose)| LayerPolicy { max_changes: full, max_unchunked: loose });
    prop_oneof![1 => Just(LayerPolicy::default()), 2 => short]
}

fn network() -> impl Strategy<Value = Network> {
    let loose = (0_u8..=30, 0_u8..=30)
        .prop_map(|(loss, twice)| Delivery::Loose { loss, duplicates: twice });
    let carriage = prop_oneof![2 => Just(Delivery::Ordered), 1 => loose];
    let delay = prop_oneof![Just(1..=20), Just(1..=200), Just(20..=800)];
    (delay, carriage).prop_map(|(delay, carriage)| Network { delay, delivery: carriage })
}

fn step<O: Clone + Debug + 'static>(operation: BoxedStrategy<O>) -> impl Strategy<Value = Step<O>> {
    let at = || 0_usize..5;
    let fault = prop_oneof![Just(Fault::Fails), Just(Fault::InDoubt)];
    prop_oneof![
        40 => (at(), operation.clone()).prop_map(|(at, operation)| Step::Ask(at, operation)),
        8 => (at(), operation, 1_usize..=5)
            .prop_map(|(at, operation, servers)| Step::AskDurable(at, operation, servers)),
        16 => prop_oneof![4 => 0_u64..100, 2 => 100_u64..2_000, 1 => 2_000_u64..15_000]
            .prop_map(Step::Wait),
        3 => (1_u8..31).prop_map(Step::Partition),
        2 => Just(Step::Heal),
        3 => (at(), at()).prop_map(|(a, b)| Step::Break(a, b)),
        3 => at().prop_map(Step::Crash),
        4 => at().prop_map(Step::Start),
        4 => (at(), fault).prop_map(|(at, fault)| Step::Fail(at, fault)),
        1 => at().prop_map(Step::Fill),
        2 => at().prop_map(Step::Backup),
        1 => at().prop_map(Step::Restore),
        1 => (at(), any::<i32>()).prop_map(|(at, seconds)| Step::Clock(at, seconds)),
        1 => (1_u8..40).prop_map(Step::Sleep),
    ]
}

/// In one of this many schedules, all documents leave memory before each step.
const COLD_SHARE: u64 = 3;

/// The result of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// How long the replicas took to become equal after all faults had ended.
    pub settled: Duration,
    /// The messages that the servers sent.
    pub traffic: Traffic,
}

/// Runs a schedule, ends all faults, waits until the replicas are equal, and checks their state.
///
/// # Errors
/// Fails if something that must always hold was violated; see [`Failure`].
pub fn run<O: Operation>(schedule: &Schedule<O>) -> Result<Report, Failure> {
    play(schedule, &Workload::declared()).map(|passed| passed.report)
}

/// A schedule that has passed.
pub(super) struct Passed {
    pub(super) report: Report,
    /// The name and the result of each operation.
    pub(super) answers: Vec<(String, Answer)>,
}

pub(super) fn play<O>(schedule: &Schedule<O>, workload: &Workload<O>) -> Result<Passed, Failure> {
    let count = schedule.servers.max(1);
    let Schedule { seed, network, layering, .. } = schedule;
    let mut simulation = Simulation::with_layering(
        *seed,
        count,
        workload.schema.clone(),
        network.clone(),
        *layering,
    )?;
    simulation.set_always(Arc::clone(&workload.always));
    workload.indexed.iter().for_each(|indexed| simulation.check_index(*indexed));
    simulation.set_direct(schedule.direct);
    workload.earlier.iter().try_for_each(|earlier| simulation.mix_versions(earlier.clone()))?;
    for number in 0..workload.observers {
        let earlier = workload.earlier.as_ref().filter(|_| number % 2 == 0);
        simulation.add_observer(earlier.unwrap_or(&workload.schema).clone());
    }
    let (mut backups, mut requests) = (vec![None; count], Vec::new());
    for step in &schedule.steps {
        if seed.is_multiple_of(COLD_SHARE) {
            simulation.empty_caches();
        }
        match step {
            Step::Ask(at, operation) => {
                requests
                    .push((operation, simulation.ask(at % count, (workload.action)(operation))));
            }
            Step::AskDurable(at, operation, servers) => {
                let action = (workload.action)(operation);
                let request = simulation.ask_durable(at % count, action, *servers, DURABLE_TIMEOUT);
                requests.push((operation, request));
            }
            Step::Wait(millis) => simulation.run(Duration::from_millis(*millis))?,
            Step::Partition(bits) => {
                let [one, other] = Step::<O>::sides(*bits, count);
                simulation.partition(&[&one, &other]);
            }
            Step::Heal => simulation.heal(),
            Step::Break(a, b) if a % count != b % count => {
                simulation.break_link(a % count, b % count)
            }
            Step::Break(..) => {}
            Step::Crash(at) => simulation.crash(at % count),
            Step::Start(at) => simulation.start(at % count)?,
            Step::Fail(at, fault) => simulation.fail_next_commit(at % count, *fault),
            Step::Fill(at) => simulation.fill_disk(at % count),
            Step::Backup(at) => {
                if let Some(slot) = backups.get_mut(at % count) {
                    *slot = simulation.backup(at % count);
                }
            }
            Step::Restore(at) => {
                if let Some(backup) = backups.get(at % count).cloned().flatten() {
                    simulation.restore(at % count, backup)?;
                }
            }
            Step::Clock(at, seconds) => {
                simulation.set_clock(at % count, i64::from(*seconds) * 1_000)
            }
            Step::Sleep(days) => simulation.advance(Duration::from_secs(u64::from(*days) * 86_400)),
        }
    }
    let settled = match schedule.steps.len() {
        ..=MAX_SHORT_STEPS => simulation.settle_for(SHORT_STABLE_PERIOD)?,
        _ => simulation.settle()?,
    };
    let replicas: Vec<_> = (0..count).filter_map(|at| simulation.replica(at)).collect();
    let in_the_end = |why| Failure::new(format!("after all faults have ended, {why}"));
    (workload.converged)(&replicas).map_err(in_the_end)?;
    let answers = requests.into_iter().map(|(operation, request)| {
        ((workload.name)(operation).to_owned(), simulation.answer(request))
    });
    let report = Report { settled, traffic: simulation.traffic().clone() };
    Ok(Passed { report, answers: answers.collect() })
}
