//! `doctor`: lets the servers try their engines, and explains what is wrong.

use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
};

use clap::Args;
use knot_api::counted;
use knot_server_monitoring::health::{Finding, Severity};
use knot_server_operations::{
    config::{Config, Flags},
    control::{
        self, Request,
        trials::{self, EngineTrial, TrialState},
    },
};

use crate::{
    commands::Failure,
    operations::{ask_once_started, explain, overview, print_steps},
};

/// The options of `doctor`.
#[derive(Args)]
pub(crate) struct Doctor {
    /// Start throwaway containers even on servers that run no routine trials
    #[arg(long, conflicts_with = "no_trial")]
    trial: bool,
    /// Start no containers, and report the results of the last trials
    #[arg(long)]
    no_trial: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pub(crate) flags: Flags,
}

pub(crate) async fn run(config: &Config, options: &Doctor) -> Result<ExitCode, Failure> {
    let mut trials = Vec::new();
    if !options.no_trial {
        ask_once_started(config, &Request::Status).await?;
        if io::stderr().is_terminal() {
            eprintln!("Asking the servers for trials of their engines; --no-trial skips that");
        }
        trials = trials::run(&config.data, options.trial).await?;
    }
    let overview = overview(config).await?;
    let mut findings = overview.findings();
    findings.extend(list(&trials, TrialState::Unanswered).as_deref().map(unanswered));
    let steps = control::checklist(&config.data).await?;
    if options.json {
        println!(
            "{:#}",
            serde_json::json!({"findings": findings, "trials": trials, "steps": steps})
        );
    } else {
        if findings.is_empty() {
            println!("Checked {}: nothing is wrong", counted(overview.servers.len(), "server"));
        }
        print!("{}", findings.iter().map(explain).collect::<Vec<_>>().join("\n"));
        print_trials(&trials);
        print_steps(&steps);
    }
    let has_problem = findings.iter().any(|finding| finding.severity == Severity::Problem);
    Ok(if has_problem { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn print_trials(trials: &[EngineTrial]) {
    for (state, label) in [
        (TrialState::Tried, "Tried containers on"),
        (TrialState::Skipped, "Not tried without --trial"),
        (TrialState::Unavailable, "No trial is available on"),
    ] {
        if let Some(engines) = list(trials, state) {
            println!("{label}: {engines}");
        }
    }
}

/// Lists the engines in this state, if there are any.
fn list(trials: &[EngineTrial], state: TrialState) -> Option<String> {
    let chosen = trials.iter().filter(|one| one.state == state);
    let names = Vec::from_iter(chosen.map(|one| format!("{} ({})", one.server, one.platform)));
    (!names.is_empty()).then(|| names.join(", "))
}

fn unanswered(engines: &str) -> Finding {
    Finding {
        key: "unanswered-trials".to_owned(),
        severity: Severity::Warning,
        what: format!("These trials have returned no result: {engines}."),
        effect: "A blocked path or a missing protection may go unnoticed.".to_owned(),
        remedy: "Run `knot-server doctor --trial` on these servers.".to_owned(),
    }
}
