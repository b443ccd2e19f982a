//! Answers during partitions, relative to a healthy cluster: users of all roles work through HAProxy with
//! round robin, and each server has a network namespace. Needs root.

use std::{
    thread,
    time::{Duration, Instant},
};

use knot_test_support::office::{Desk, Office, PARTITIONS, ROLES, Tool};

use crate::{BenchResult, dev::program};

/// The time from one request of a user to the next, unless the first takes longer.
const PACE: Duration = Duration::from_millis(500);
/// How long answers are counted in each state of the network.
const PHASE: Duration = Duration::from_secs(20);
const TOOLS: [Tool; 4] = [Tool::Program, Tool::Browser, Tool::Command, Tool::StrictProgram];

pub(crate) fn measure() -> BenchResult<()> {
    // The office moves its thread into another network, and has a runtime of its own.
    thread::spawn(run).join().map_err(|_| "the cluster failed")?
}

fn run() -> BenchResult<()> {
    let Some(office) = Office::open(&program("knot")?) else { return Ok(()) };
    let mut desks: Vec<_> = TOOLS
        .into_iter()
        .flat_map(|tool| ROLES.map(|role| Desk::new(&office, tool, role)))
        .collect();
    println!(
        "Answers in {PHASE:?} of {} users for each tool, relative to a healthy cluster",
        ROLES.len()
    );
    let usual = count(&mut desks)?;
    println!("  healthy: {usual:?} answers for {TOOLS:?}");
    for (name, sides) in PARTITIONS {
        // The time that the servers need to notice the partition counts too.
        office.switch.partition(sides);
        let answers = count(&mut desks)?;
        office.partition([0; 3]);
        let shares = TOOLS.iter().zip(answers).zip(usual);
        let shares =
            shares.map(|((tool, got), usual)| format!("{tool:?} {} %", got * 100 / usual.max(1)));
        println!("  {name:>7}: {}", shares.collect::<Vec<_>>().join(", "));
    }
    Ok(())
}

/// Lets all users work for one phase. Returns the number of answers for each of [`TOOLS`].
fn count(desks: &mut [Desk<'_>]) -> BenchResult<[usize; 4]> {
    let end = Instant::now() + PHASE;
    let answers: Result<Vec<_>, _> = thread::scope(|scope| {
        let users = desks.iter_mut().map(|desk| scope.spawn(move || (desk.tool, work(desk, end))));
        users.collect::<Vec<_>>().into_iter().map(thread::ScopedJoinHandle::join).collect()
    });
    let answers = answers.map_err(|_| "a user got a wrong answer")?;
    Ok(TOOLS.map(|tool| answers.iter().filter(|one| one.0 == tool).map(|one| one.1).sum()))
}

fn work(desk: &mut Desk<'_>, end: Instant) -> usize {
    let mut answers = 0;
    while Instant::now() < end {
        let began = Instant::now();
        answers += usize::from(desk.step().is_ok());
        thread::park_timeout(PACE.saturating_sub(began.elapsed()));
    }
    answers
}
