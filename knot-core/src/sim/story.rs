//! Tells a schedule in words.

use std::{fmt, time::Duration};

use super::{Delivery, Fault, Network, Schedule, Step};
use crate::doc::LayerPolicy;

/// One line for the setup, and a numbered line for each step. Steps without a pause between them
/// happen at the same moment.
impl<O: fmt::Debug> fmt::Display for Schedule<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { servers, direct, network, layering, steps, .. } = self;
        write!(f, "{servers} servers start.")?;
        if network.delay != Network::default().delay {
            write!(f, " Messages take {} to {} ms.", network.delay.start(), network.delay.end())?;
        }
        if let Delivery::Loose { loss, duplicates } = network.delivery {
            write!(f, " Messages overtake each other, {loss}% are lost, {duplicates}% repeated.")?;
        }
        if *direct < servers.saturating_sub(1) {
            f.write_str(" Updates spread along a tree.")?;
        }
        if *layering != LayerPolicy::default() {
            write!(f, " A layer holds {} changes.", layering.max_changes)?;
        }
        for (number, step) in (1..).zip(steps) {
            write!(f, "\n{number:3}. {}", sentence(step, (*servers).max(1)))?;
        }
        Ok(())
    }
}

fn sentence<O: fmt::Debug>(step: &Step<O>, count: usize) -> String {
    let server = |at: &usize, deed: &str| format!("Server {}{deed}", at % count);
    match step {
        Step::Ask(at, operation) => server(at, &format!(": {operation:?}")),
        Step::AskDurable(at, operation, copies) => {
            server(at, &format!(": {operation:?}, and wait until {copies} servers have it"))
        }
        Step::Wait(millis) => format!("Time passes: {:?}.", Duration::from_millis(*millis)),
        Step::Partition(bits) => match Step::<O>::sides(*bits, count) {
            [one, other] if one.is_empty() || other.is_empty() => "The network heals.".to_owned(),
            [one, other] => format!("The network splits into servers {one:?} and {other:?}."),
        },
        Step::Heal => "The network heals.".to_owned(),
        Step::Break(at, peer) => server(at, &format!(" loses its link to {}.", peer % count)),
        Step::Crash(at) => server(at, " crashes."),
        Step::Start(at) => server(at, " starts, unless it is running."),
        Step::Fail(at, Fault::Fails) => server(at, " will fail to write its next commit."),
        Step::Fail(at, Fault::InDoubt) => {
            server(at, " will write its next commit, but get an error.")
        }
        Step::Fill(at) => server(at, " runs out of disk space."),
        Step::Backup(at) => server(at, " is backed up."),
        Step::Restore(at) => server(at, " is restored from its last backup."),
        Step::Clock(at, seconds) => server(at, &format!(" gets a clock that is {seconds} s off.")),
        Step::Sleep(days) => format!("All machines sleep for {days} days."),
    }
}
