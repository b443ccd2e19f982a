//! `knot-server backup`: sets up the cluster's backups, and inspects them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::{Args, Subcommand};
use knot_api::{BackupSchedule, counted, size};
use knot_backups::{
    bucket::Location,
    cuts::{Error, Kit, Series, read},
};
use knot_core::{clock::Timestamp, file};
use knot_input::{Invalid, duration, keyword, text};
use knot_server::node;
use knot_server_monitoring::health::span;
use knot_server_operations::{
    config::{Config, Flags},
    control::{self, BackupReply, BackupRequest, DataReply, DataRequest, Request},
    data,
    recovery::{open_backups, parse_time},
};
use tokio::time::sleep;

use crate::{
    commands::{Failure, unexpected},
    progress,
};

const NEW_PASSWORD: &str =
    "Volumes have a new password: add it to each kit with `knot-server backup setup --kit FILE`";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long `backup now` waits while no server writes anything, and at most.
const WAIT: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(3_600));

/// The server through which a command works.
#[derive(Args)]
pub(crate) struct Local {
    /// Data directory of any server [default: /var/lib/knot]
    #[arg(long, env = "KNOT_DATA", value_name = "DIR", global = true)]
    data: Option<PathBuf>,
}

impl Local {
    pub(crate) fn config(&self) -> Result<Config, Failure> {
        Ok(crate::settings::load(&Flags { data: self.data.clone(), ..Flags::default() })?)
    }
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Set the backup store, and write a recovery kit
    Setup(Setup),
    /// Back up all cluster data now, and wait until it is stored
    Now,
    /// List the backups in the backup store
    List {
        #[command(flatten)]
        with: WithKit,
        /// List what the backup store had at this time, as `restore --until` reads it
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        until: Option<Timestamp>,
    },
    /// Download all backups of cluster data, and check them
    Verify(WithKit),
    /// Delete the backups that the schedule no longer keeps
    Prune,
    /// Check that a recovery kit opens the newest backup, and has the passwords of all volumes
    CheckKey {
        /// Recovery kit
        #[arg(long, value_name = "FILE")]
        kit: PathBuf,
    },
    /// Also encrypt backups for an age key of your own
    AddKey {
        /// Public key: age1…
        recipient: String,
        /// Holder or place of the secret key
        label: String,
    },
    /// No longer encrypt backups for a key
    RemoveKey {
        /// Label or public key
        key: String,
    },
    /// Replace the keys that servers have, and begin new volume repositories
    RotateKeys,
    /// Show or change when backups and drills run
    Schedule(Schedule),
}

#[derive(Args)]
pub(crate) struct Setup {
    /// s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or a directory that all
    /// servers share [default: the current store]
    store: Option<String>,
    /// File for the recovery kit; an existing kit keeps its key
    #[arg(long, value_name = "FILE")]
    kit: PathBuf,
    /// Where you keep the kit [default: the file's name]
    #[arg(long)]
    label: Option<String>,
    /// Option of the backup store, such as endpoint, region, access_key_id or secret_access_key; @FILE
    /// reads the value from a file
    #[arg(long = "option", short, value_name = "KEY=VALUE", value_parser = parse_option)]
    options: Vec<(String, String)>,
}

#[derive(Args)]
pub(crate) struct WithKit {
    /// Use this recovery kit instead of a server's key
    #[arg(long, value_name = "FILE")]
    pub(crate) kit: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct Schedule {
    /// Time between two backups of the changes, such as 30s
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    log_interval: Option<u64>,
    /// Time between two backups of everything, such as 1d
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    base_interval: Option<u64>,
    /// Time between two drills; with `off`, no server can open new backups
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    drill_interval: Option<u64>,
    /// Days for which all backups are kept
    #[arg(long, value_name = "N", value_parser = |text: &str| duration::parse_count(text, duration::DAY))]
    keep_days: Option<u64>,
    /// Weeks for which one backup each is kept
    #[arg(long, value_name = "N", value_parser = |text: &str| duration::parse_count(text, duration::WEEK))]
    keep_weeks: Option<u64>,
    /// Months for which one backup each is kept
    #[arg(long, value_name = "N")]
    keep_months: Option<u64>,
    /// Raise an alarm if a restore takes longer
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    rto_goal: Option<u64>,
    /// Raise an alarm if the last backup is older
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds)]
    rpo_goal: Option<u64>,
}

fn parse_option(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    let value = match value.strip_prefix('@') {
        Some(path) => text::read_file(path.as_ref())
            .map_err(|error| format!("cannot read {path}: {error}"))?,
        None => value.to_owned(),
    };
    Ok((keyword::normal(key), value.trim_end().to_owned()))
}

fn parse_seconds(text: &str) -> Result<u64, Invalid> {
    if keyword::normal(text) == "off" { Ok(0) } else { duration::parse_seconds(text) }
}

pub(crate) async fn run(config: &Config, command: Command) -> Result<(), Failure> {
    match command {
        Command::Setup(setup) => set_up(config, setup).await?,
        Command::Now => now(config).await?,
        Command::List { with, until } => list(config, &with, until).await?,
        Command::Verify(with) => {
            let kit = with.open(config).await?;
            naming_typos(&kit, verify(&kit).await).await?;
        }
        Command::CheckKey { kit } => {
            let kit = read_kit(&kit)?;
            naming_typos(&kit, check_key(&kit).await).await?;
        }
        Command::Schedule(new) => schedule(config, &new).await?,
        Command::Prune => {
            let pruned =
                progress::show("Pruning", |_| request(config, BackupRequest::Prune)).await?;
            let kept = counted(pruned.state.points.len(), "complete backup");
            println!("Freed {}, and kept {kept}", size(pruned.freed));
        }
        Command::AddKey { recipient, label } => {
            let store = request(config, BackupRequest::Show).await?.kit.store;
            request(
                config,
                BackupRequest::SetUp(store, [(keyword::normal(&recipient), label)].into()),
            )
            .await?;
            println!("The key opens all new backups. To use it, put it into a kit as `key`");
        }
        Command::RemoveKey { key } => {
            request(config, BackupRequest::RemoveKey(key)).await?;
            println!("The key opens no new backups\n{NEW_PASSWORD}");
        }
        Command::RotateKeys => {
            request(config, BackupRequest::RotateKeys).await?;
            println!("{NEW_PASSWORD}");
        }
    }
    Ok(())
}

pub(crate) async fn request(
    config: &Config,
    request: BackupRequest,
) -> Result<BackupReply, Failure> {
    match data::run(config, DataRequest::Backups(request)).await.map_err(Failure)? {
        DataReply::Backups(reply) => Ok(*reply),
        _ => Err(unexpected()),
    }
}

pub(crate) fn read_kit(path: &Path) -> Result<Kit, Failure> {
    let failed =
        |error| Failure(format!("cannot read the recovery kit {}: {error}", path.display()));
    Ok(text::read_file(path).map_err(failed)?.parse()?)
}

/// Adds to a failure which field of the kit does not match the store, if one does not.
pub(crate) async fn naming_typos<T>(kit: &Kit, result: Result<T, Failure>) -> Result<T, Failure> {
    let Err(Failure(message)) = result else { return result };
    Err(Failure(match kit.mismatch().await {
        Some(mismatch) => format!("{mismatch}\n{message}"),
        None => message,
    }))
}

impl WithKit {
    pub(crate) async fn open(&self, config: &Config) -> Result<Kit, Failure> {
        match &self.kit {
            Some(path) => read_kit(path),
            None => Ok(request(config, BackupRequest::Show).await?.kit),
        }
    }
}

/// Returns the address of a store with its scheme in lower case. A directory stays as it is.
fn store_url(text: &str) -> String {
    if text.contains("://") { keyword::normal_prefix(text) } else { text.to_owned() }
}

async fn set_up(config: &Config, setup: Setup) -> Result<(), Failure> {
    let (identity, path) = (data::load_identity(&config.data).map_err(Failure)?, &setup.kit);
    let mut store = match setup.store {
        Some(url) => Location { url: store_url(&url), options: BTreeMap::new() },
        None => request(config, BackupRequest::Show).await?.kit.store,
    };
    store.options.extend(setup.options);
    let write = |kit: &Kit| {
        let written = file::replace(path, kit.printed().as_bytes());
        written.map_err(|error| Failure(format!("cannot write {}: {error}", path.display())))
    };
    // No backup may be encrypted for a key that is not on disk yet.
    if !path.exists() {
        write(&Kit::generate(&identity, store.clone())?)?;
    }
    let kit = read_kit(path)?;
    if kit.cluster != identity.cluster {
        return Err(Failure(format!(
            "{} is the kit of another cluster: choose another file",
            path.display()
        )));
    }
    let label =
        setup.label.unwrap_or_else(|| path.file_name().unwrap_or_default().display().to_string());
    let reply =
        request(config, BackupRequest::SetUp(store, [(kit.recipient()?, label)].into())).await?;
    println!("Backups go to {}", reply.kit.store.url);
    write(&Kit { key: kit.key, ..reply.kit })?;
    println!(
        "The recovery kit is {}. Without it, nobody can restore a lost cluster",
        path.display()
    );
    println!("Print it or move it to a safe place, then delete it here");
    // A network file system may show a new file only later, so this is only a warning.
    if let Some(fault) = &reply.state.not_shared {
        eprintln!("Warning: {fault}");
    }
    Ok(())
}

async fn now(config: &Config) -> Result<(), Failure> {
    control::request(&config.data, &Request::Status).await?;
    let (began, before) = (Instant::now(), request(config, BackupRequest::Now).await?.state);
    let stored = async {
        loop {
            let state = request(config, BackupRequest::Show).await?.state;
            let is_stuck = state.last_backup == before.last_backup && began.elapsed() > WAIT.0;
            match state.errors.first_key_value() {
                _ if !state.backup_pending => return Ok(state),
                Some((server, error)) if is_stuck => {
                    return Err(Failure(format!("{server}: {error}")));
                }
                _ if began.elapsed() > WAIT.1 => {
                    return Err(Failure(
                        "the backup is not complete: see `knot-server doctor`".into(),
                    ));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    };
    let state = progress::show("Backing up", |_| stored).await?;
    let bytes = state.points.first().map_or(0, |point| point.size);
    println!("Stored all cluster data: {} in {}", size(bytes), span(began.elapsed()));
    println!("To back up the files of a space too, run `knot backup now SPACE` first");
    state.errors.iter().for_each(|(server, error)| eprintln!("Warning: {server}: {error}"));
    if let Some(fault) = &state.not_shared {
        eprintln!("Warning: {fault}");
    }
    Ok(())
}

async fn list(config: &Config, with: &WithKit, until: Option<Timestamp>) -> Result<(), Failure> {
    let (kit, mut labels, own) = match &with.kit {
        Some(path) => (read_kit(path)?, BTreeMap::new(), "this kit"),
        None => {
            let BackupReply { kit, state, .. } = request(config, BackupRequest::Show).await?;
            (kit, state.recipients, "drills")
        }
    };
    let keys: String = labels.iter().map(|(key, label)| format!("\n{key}  {label}")).collect();
    labels.insert(kit.recipient()?, own.to_owned());
    let all = Series::list(&open_backups(&kit, until).await?).await?;
    let rows = all.iter().map(|series| row(series, &labels)).collect();
    let heading = ["FROM", "UNTIL", "SERVER", "DOCUMENTS", "SIZE", "KEYS"];
    println!("{}", (knot_cli::plain_table(heading, rows) + &keys).trim_end());
    Ok(())
}

fn row(series: &Series, labels: &BTreeMap<String, String>) -> [String; 6] {
    let manifest = series.manifest.clone().unwrap_or_default();
    let label = |key: &String| labels.get(key).cloned().unwrap_or_else(|| format!("{key:.12}…"));
    [
        series.id.time.to_string(),
        series.logs.values().last().map(|log| log.created.to_string()).unwrap_or_default(),
        manifest.moment.server,
        series.manifest.as_ref().map_or("changes only".to_owned(), |one| one.documents.to_string()),
        size(series.base.iter().chain(series.logs.values()).map(|object| object.size).sum()),
        manifest.recipients.iter().map(label).collect::<Vec<_>>().join(", "),
    ]
}

async fn verify(kit: &Kit) -> Result<(), Failure> {
    let (source, mut intact, mut faults) = (open_backups(kit, None).await?, 0, 0);
    for series in Series::list(&source).await? {
        let errors = progress::show("Reading", |_| read::verify(&source, &series)).await?;
        let is_recipient = series.manifest.as_ref().zip(kit.recipient().ok());
        let is_recipient = is_recipient.is_some_and(|(one, key)| one.recipients.contains(&key));
        if errors.is_empty() {
            println!("{}  intact", series.id.time);
            intact += usize::from(is_recipient);
        } else if !is_recipient && errors.iter().all(|error| matches!(error, Error::OtherKey(_))) {
            println!("{}  not checked: it needs another key", series.id.time);
        } else {
            errors.iter().for_each(|error| println!("{}  {error}", series.id.time));
            faults += errors.len();
        }
    }
    match (intact, faults) {
        (0, 0) => Err(Error::Empty.into()),
        (_, 0) => Ok(()),
        _ => Err(Failure(format!(
            "found {}: run `knot-server backup now`, and find out who else writes to the store",
            counted(faults, "unusable object")
        ))),
    }
}

async fn check_key(kit: &Kit) -> Result<(), Failure> {
    let source = open_backups(kit, None).await?;
    let all = Series::list(&source).await?;
    let newest = all.iter().rfind(|series| series.manifest.is_some()).ok_or(Error::Empty)?;
    if let Some(error) = progress::show("Reading", |_| read::verify(&source, newest)).await?.first()
    {
        return Err(Failure(format!(
            "the kit does not open the newest backup: {error}; see `knot-server backup list`"
        )));
    }
    progress::show("Checking the passwords", |_| node::check_passwords(kit, &source)).await?;
    println!("The kit opens the newest backup, of {}", newest.id.time);
    Ok(())
}

async fn schedule(config: &Config, new: &Schedule) -> Result<(), Failure> {
    let new = BackupSchedule {
        log_interval: new.log_interval,
        base_interval: new.base_interval,
        drill_interval: new.drill_interval,
        keep_days: new.keep_days,
        keep_weeks: new.keep_weeks,
        keep_months: new.keep_months,
        rto_goal: new.rto_goal,
        rpo_goal: new.rpo_goal,
    };
    let change = if new == BackupSchedule::default() {
        BackupRequest::Show
    } else {
        BackupRequest::Schedule(new)
    };
    for (name, value) in
        knot_server_monitoring::backups::describe(&request(config, change).await?.state.schedule)
    {
        println!("{name:12}{value}");
    }
    Ok(())
}
