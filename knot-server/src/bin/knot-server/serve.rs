//! `knot-server run`: signals, restarts after damage, and the exit code.

use std::{process::ExitCode, time::Duration};

use knot_core::with_causes;
use knot_server::{
    dev,
    node::{self, End, Stop},
};
use knot_server_operations::config::Config;
use tokio::{
    runtime::Builder,
    signal::unix::{SignalKind, signal},
};

use crate::commands::Failure;

/// The exit code after which a supervisor must not restart the server.
const NEEDS_OPERATOR: u8 = 78;
/// How long blocking tasks may continue after a run.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn run(config: &Config, until_input_ends: bool) -> Result<ExitCode, Failure> {
    let stop = stop_on_signal()?;
    if until_input_ends {
        dev::stop_when_input_ends(stop.hurry.clone());
    }
    tokio::task::block_in_place(|| run_until_stopped(config, &stop))
}

fn run_until_stopped(config: &Config, stop: &Stop) -> Result<ExitCode, Failure> {
    loop {
        // Each run has its own runtime, so none of its tasks or sockets outlives it.
        let runtime =
            Builder::new_multi_thread().enable_all().thread_stack_size(STACK_SIZE).build()?;
        let end = runtime.block_on(node::run(config, stop));
        runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        match end {
            Ok(End::Restart) if !stop.requested.is_cancelled() => {}
            Ok(_) => return Ok(ExitCode::SUCCESS),
            Err(error) if error.needs_operator() => {
                eprintln!("knot-server: {}", with_causes(&error));
                return Ok(NEEDS_OPERATOR.into());
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Follows signals. SIGTERM drains the server; SIGINT or a second SIGTERM also skips the waits.
pub(crate) fn stop_on_signal() -> Result<Stop, Failure> {
    let stop = Stop::default();
    let Stop { requested, hurry } = stop.clone();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        let twice = async {
            terminate.recv().await;
            requested.cancel();
            terminate.recv().await;
        };
        tokio::select! {
            () = twice => {}
            _ = interrupt.recv() => {}
        }
        hurry.cancel();
    });
    Ok(stop)
}
/// The stack of each thread. Without optimisation, the start of a space needs more than the default. Unused pages
/// cost no memory.
const STACK_SIZE: usize = 8 << 20;
