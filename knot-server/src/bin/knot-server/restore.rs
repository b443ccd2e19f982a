//! `knot-server restore` and `knot-server drill`, and what they print.

use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
    process::ExitCode,
};

use clap::Args;
use knot_api::counted;
use knot_core::net::identity::Identity;
use knot_drivers::outbound_settings::OutboundSettings;
use knot_server::node;
use knot_server_monitoring::{backups::drill_result, health::span};
use knot_server_operations::{
    config::{Config, Flags, NewConfig},
    control::BackupRequest,
    data::record_on_stopped,
    recovery::{self, Consent, Error, Operator, Options, Restored},
};
use knot_server_rules::undo::Rewound;

use crate::{
    backup::{Local, WithKit, naming_typos, read_kit, request},
    commands::Failure,
    keepers, progress, serve, settings,
};

#[derive(Args)]
pub(crate) struct Restore {
    /// Recovery kit
    kit: PathBuf,
    #[command(flatten)]
    options: Options,
    /// With --as-of: do not ask for confirmation on a terminal
    #[arg(long, short, requires = "as_of")]
    yes: bool,
    /// Run the restored server, as `knot-server run` does
    #[arg(long, conflicts_with = "dry_run")]
    run: bool,
    #[command(flatten, next_help_heading = "Settings that replace those of the lost server")]
    flags: Flags,
    #[command(flatten)]
    outbound: OutboundSettings,
}

#[derive(Args)]
pub(crate) struct Drill {
    #[command(flatten)]
    with: WithKit,
    /// Print JSON, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    local: Local,
}

pub(crate) async fn restore(
    Restore { kit, options, yes, run, flags, outbound }: &Restore,
) -> Result<ExitCode, Failure> {
    let (kit, config) = (&read_kit(kit)?, &settings::load_with(flags, outbound)?);
    let is_lost = options.server.is_some() || options.all_lost || options.again;
    let merges = options.dry_run || (Identity::exists(&config.data) && !is_lost);
    let asks = !yes && io::stdin().is_terminal() && io::stderr().is_terminal();
    let restored = progress::show("Listing the backups", async |step| {
        let operator = Operator { progress: &step, agrees: asks.then_some::<Consent<'_>>(&agrees) };
        match merges {
            true => recovery::merge_with(kit, config, options, operator).await,
            false => recovery::restore_with(kit, flags, options, operator).await,
        }
    });
    let restored = restored.await.map_err(|error| match error {
        Error::Incomplete(_) => Failure(format!(
            "{error}\nNothing was changed. To restore the rest, add --allow-incomplete"
        )),
        error => error.into(),
    });
    let restored = naming_typos(kit, restored).await?;
    print_result(&restored);
    let config = Config::load(flags)?.with_outbound(outbound);
    if !merges {
        if !outbound.values().is_empty() {
            let stored = Flags { data: Some(config.data.clone()), ..Flags::default() };
            NewConfig::load(&stored, None)?.with_outbound(outbound).save()?;
        }
        record_on_stopped(&config, "restore-server", Vec::new()).await;
        println!("Restored {} to {}", config.name, config.data.display());
        if !options.all_lost {
            println!(
                "It admits users once it has caught up with another server. If none is left, run `knot-server trust-data`"
            );
        }
    }
    if restored.rewound.is_some_and(|rewound| !rewound.is_complete()) {
        return Ok(ExitCode::FAILURE);
    } else if *run {
        return serve::run(&config, false);
    } else if !merges {
        println!(
            "Start it with `{}`",
            knot_server_operations::systemd::start_command(&config.data)
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints a dry run, and asks for confirmation. It blocks, so no progress line follows the question.
fn agrees(dry_run: &Rewound) -> bool {
    eprint!("{dry_run}\nContinue? [y/N] ");
    let answer = io::stdin().lines().next().and_then(Result::ok);
    answer.is_some_and(|answer| knot_input::keyword::boolean(&answer) == Ok(true))
}

fn print_result(Restored { report, merged, rewound, changed_accounts }: &Restored) {
    report.skipped.iter().for_each(|why| println!("Skipped: {why}"));
    if !report.is_complete() {
        println!("Incomplete: the backups lack {}", recovery::lacking(report));
    }
    println!("The backups have the edits up to {}", report.newest.time);
    for (server, since) in &report.newest.unreachable {
        println!(
            "Edits through {server} after {since} may be missing: {} could not reach it",
            report.newest.server
        );
    }
    if let Some(merged) = merged {
        let (changed, deleted) =
            (counted(merged.changed, "document"), counted(merged.deleted, "deletion"));
        println!("Merged what this server lacked: changes of {changed}, and {deleted}");
    }
    if let Some(rewound) = rewound {
        println!("{}", rewound.to_string().trim_end());
    }
    if !changed_accounts.is_empty() {
        let names = Vec::from_iter(changed_accounts.iter().cloned()).join(", ");
        println!(
            "Repeat any later revocations. These accounts changed in the hour before: {names}"
        );
    }
}

pub(crate) async fn drill(Drill { with, json, local }: &Drill) -> Result<ExitCode, Failure> {
    let config = &local.config()?;
    if with.kit.is_none()
        && let Some(status) = keepers::drill(config, *json).await?
    {
        return Ok(status);
    }
    let kit = &with.open(config).await?;
    let member = Identity::load(&config.data).ok().filter(|own| own.cluster == kit.cluster);
    let (is_member, own) = (member.is_some(), member.filter(|_| with.kit.is_none()));
    let run = async |step: Box<dyn Fn(&str)>| node::drill(kit, &config.data, own, &step).await;
    let drill = async {
        if *json {
            run(Box::new(|_| ())).await
        } else {
            progress::show("Listing the backups", run).await
        }
    };
    // Dropping the drill deletes its copy of the data.
    let drill = serve::stop_on_signal()?.requested.run_until_cancelled(drill).await;
    let mut drill = drill.ok_or(Failure("the drill was interrupted".to_owned()))??;
    if is_member
        && let Ok(reply) = request(config, BackupRequest::Show).await
        && let Some(fault) = reply.state.not_shared
    {
        let effect = drill.outcome.as_ref().err().map(|why| format!(". The drill found: {why}"));
        drill.outcome = Err(format!("{fault}{}", effect.unwrap_or_default()));
    }
    match &drill.outcome {
        _ if *json => println!("{:#}", serde_json::json!(drill_result(&drill))),
        Ok(proof) => {
            println!("The drill has passed: {}", proof.summary);
            println!("Time to restore (RTO):    {}", span(proof.rto));
            println!("Work lost at worst (RPO): {}", span(proof.rpo));
        }
        Err(why) => {
            println!("The drill has failed: {why}");
            kit.mismatch().await.inspect(|mismatch| println!("The cause may be that {mismatch}"));
        }
    }
    let status = if drill.outcome.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    if is_member {
        request(config, BackupRequest::RecordDrill(drill)).await?;
    }
    Ok(status)
}
