//! `knot-server restore`: recreates a lost server, or merges the backups into a living one.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use knot_backups::{
    cuts::{
        self, Kit, Series, Signer, Source, Target, claim::Claim, read::Report, retention::pinned,
        server_files::ServerFiles,
    },
    settings,
};
use knot_core::{
    clock::Timestamp,
    file,
    id::{Author, DocId, Id, ServerId},
    model::{Secret, Server, Space, Token, User},
    net::{
        identity::{self, Identity},
        removed_servers::responding_servers,
    },
    replica::{Doc, Replica},
    secrets::{Keyring, SessionKeys},
};
use knot_facts::freshness::{DataFreshness, mark_restored};
use knot_server_rules::undo::{RewindOptions, Rewound};

use super::{Error, Operator, Progress, as_of::AsOf, files, open_backups, scratch::Scratch};
use crate::{
    config::{self, Config, Flags, StoreLocation},
    control::{DataReply, DataRequest, Import},
    data::{self, DATABASE, Lock, rebuild, removal_marker},
};

/// The scratch directory within the data directory, whose parent may not be writable.
const SCRATCH: &str = "restoring";
/// Accounts that changed this shortly before a total loss are listed.
const RECENT: Duration = Duration::from_secs(3_600);

/// What to restore.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Options {
    /// Name or id of the lost server [default: the only one]
    #[arg(long, value_name = "NAME")]
    pub server: Option<String>,
    /// No server is left: trust the backups without waiting for a peer, and sign out all users
    #[arg(long)]
    pub all_lost: bool,
    /// With --all-lost: also recover the spaces of all other servers on this one
    #[arg(long, requires = "all_lost")]
    pub all_spaces: bool,
    /// Replace a server that was already restored
    #[arg(long)]
    pub again: bool,
    /// Undo the edits and deletions after this time, such as 2026-03-01T14:05+01:00; access that was
    /// granted later is removed, and access that was removed does not return
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub as_of: Option<Timestamp>,
    /// With --as-of: also delete what was created since
    #[arg(long, requires = "as_of")]
    pub delete_newer: bool,
    /// With --as-of, on a living server: only show what would be undone
    #[arg(long, requires = "as_of", conflicts_with_all = ["server", "all_lost", "again"])]
    pub dry_run: bool,
    /// After an attack: read the backup store as it was at this time, and permanently ignore all later
    /// backups
    #[arg(long, value_name = "TIME", value_parser = parse_time, requires = "all_lost")]
    pub until: Option<Timestamp>,
    /// Continue even if the backups lack some data
    #[arg(long)]
    pub allow_incomplete: bool,
}

impl Options {
    fn going_back(&self) -> Option<AsOf> {
        let options = RewindOptions { dry_run: self.dry_run, delete_newer: self.delete_newer };
        Some(AsOf { time: self.as_of?, options })
    }
}

/// Parses the time of an option.
///
/// # Errors
/// Says what is expected.
pub fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let time = text.trim().parse::<jiff::Timestamp>().map(|time| Timestamp(time.as_millisecond()));
    time.map_err(
        |_| "expected a time with its offset, such as 2026-03-01T14:05Z or 2026-03-01T14:05+01:00",
    )
}

/// The result of a restore.
#[derive(Debug, Default)]
pub struct Restored {
    /// What the backups had.
    pub report: Report,
    /// The data that a living server has gained.
    pub merged: Option<Import>,
    /// What `--as-of` has undone.
    pub rewound: Option<Rewound>,
    /// After a total loss: the users whose accounts or tokens changed shortly before it.
    pub changed_accounts: BTreeSet<String>,
}

/// Recreates a lost server in the data directory, with its old id and keys. Flags override its
/// old configuration.
///
/// # Errors
/// The backups cannot be read, or a check fails. The directory has no new server then.
pub async fn restore(
    kit: &Kit,
    flags: &Flags,
    options: &Options,
    progress: Progress<'_>,
) -> Result<Restored, Error> {
    restore_with(kit, flags, options, Operator { progress, agrees: None }).await
}

/// Like [`restore`], for an operator who can be asked.
///
/// # Errors
/// As for [`restore`], or the operator declines.
pub async fn restore_with(
    kit: &Kit,
    flags: &Flags,
    options: &Options,
    operator: Operator<'_>,
) -> Result<Restored, Error> {
    let (data, progress) = (Config::load(flags)?.data, operator.progress);
    let has_identity = Identity::exists(&data);
    let was_interrupted = data.join(SCRATCH).exists() && !has_identity;
    if data.join(DATABASE).exists() && !was_interrupted {
        return Err(Error::Occupied(data));
    }
    let scratch = Scratch::create(&data.join(SCRATCH))?;
    let _lock = Lock::take(&data)?;
    let source = open_backups(kit, options.until).await?;
    if let Some(until) = options.until {
        check_until(kit, &source, until).await?;
    }
    let (report, servers) = download(kit, &scratch, &source, options, progress).await?;
    let server = choose(servers, options.server.as_deref())?;
    let id = ServerId(server.id().uuid());
    if has_identity && Identity::load(&data)?.server != id {
        return Err(Error::Occupied(data));
    }
    let files = ServerFiles::read(&source, id).await?;
    let files = files.ok_or_else(|| Error::NoIdentity(server.name.clone()))?;
    progress("Checking that the server is lost");
    let identity = next_identity(&source, &server, &files, options).await?;
    let config = configure(&files, flags, &data, &scratch.config.data)?;

    progress("Preparing the server");
    identity.save(&scratch.config.data)?;
    let since = report.newest.time.minus(RECENT);
    let changed_accounts = take_over(&scratch.config, &identity, kit, options, since).await?;
    let rewound = match options.going_back() {
        Some(as_of) => Some(as_of.rewind(&scratch.config, &scratch, &source, operator).await?),
        None => None,
    };
    write_claim(&source, &identity, &data, options, progress).await?;
    install(&scratch.config.data, &config, options).map_err(Error::file(&data))?;
    data::protect(&data)?;
    Ok(Restored { report, merged: None, rewound, changed_accounts })
}

/// Adds what only the backups have to the server of a data directory, which may be running. Nothing
/// is rolled back, except with `--as-of`.
///
/// # Errors
/// The backups cannot be read or merged.
pub async fn merge(
    kit: &Kit,
    config: &Config,
    options: &Options,
    progress: Progress<'_>,
) -> Result<Restored, Error> {
    merge_with(kit, config, options, Operator { progress, agrees: None }).await
}

/// Like [`merge`], for an operator who can be asked.
///
/// # Errors
/// As for [`merge`], or the operator declines. The backups are merged then, and nothing is undone.
pub async fn merge_with(
    kit: &Kit,
    config: &Config,
    options: &Options,
    operator: Operator<'_>,
) -> Result<Restored, Error> {
    let (identity, progress) = (Identity::load(&config.data)?, operator.progress);
    if identity.cluster != kit.cluster {
        return Err(cuts::Error::Kit("it belongs to another cluster".to_owned()).into());
    }
    // The server must be able to read the scratch directory.
    data::protect(&config.data)?;
    let scratch = Scratch::create(&config.data.join(SCRATCH))?;
    let source = open_backups(kit, None).await?;
    let (report, _) = download(kit, &scratch, &source, options, progress).await?;
    let mut restored = Restored { report, ..Restored::default() };
    if !options.dry_run {
        progress("Merging");
        identity.save(&scratch.config.data)?;
        let import = DataRequest::Import { folder: scratch.config.data.clone() };
        if let DataReply::Imported(done) = data::run(config, import).await.map_err(Error::Step)? {
            restored.merged = Some(done);
        }
    }
    if let Some(as_of) = options.going_back() {
        restored.rewound = Some(as_of.rewind(config, &scratch, &source, operator).await?);
    }
    Ok(restored)
}

/// Returns an error if the store had no base at that time.
async fn check_until(kit: &Kit, source: &Source, until: Timestamp) -> Result<(), Error> {
    if Series::list(source).await?.iter().any(|series| series.manifest.is_some()) {
        return Ok(());
    }
    let objects = kit.source()?.bucket.list("cut").await.map_err(cuts::Error::from)?;
    let later = objects.iter().filter(|object| object.created >= until).count();
    Err(Error::NothingBefore { until, later })
}

async fn download(
    kit: &Kit,
    scratch: &Scratch,
    source: &Source,
    options: &Options,
    progress: Progress<'_>,
) -> Result<(Report, Vec<Doc<Server>>), Error> {
    if let Some(as_of) = options.going_back() {
        as_of.check(kit, source).await?;
    }
    let filled = scratch.fill(source, progress, Replica::list::<Server>);
    match pinned(&source.bucket, filled).await? {
        (report, _) if !report.is_complete() && !options.allow_incomplete => {
            Err(Error::Incomplete(report.into()))
        }
        read => Ok(read),
    }
}

fn choose(mut servers: Vec<Doc<Server>>, name: Option<&str>) -> Result<Doc<Server>, Error> {
    servers.retain(|server| server.key.is_some());
    let known = servers.iter().map(|one| format!("{} ({})", one.name, one.id())).collect();
    servers.retain(|one| name.is_none_or(|name| one.name == name || one.id().to_string() == name));
    let [server] = servers.try_into().map_err(|_| Error::WhichServer(known))?;
    Ok(server)
}

/// Returns the identity of the lost server, with a restore number above all earlier ones.
async fn next_identity(
    source: &Source,
    server: &Server,
    files: &ServerFiles,
    options: &Options,
) -> Result<Identity, Error> {
    let identity = Identity::parse(&files.identity, identity::FILE_NAME.as_ref())?;
    let claim = Claim::latest(source, identity.server).await?;
    if let Some(claim) = claim.clone().filter(|_| !options.again) {
        return Err(Error::Claimed(claim));
    }
    let responding = responding_servers(&identity, std::slice::from_ref(server)).await;
    if let Some(name) = responding.map_err(Error::step)?.pop() {
        return Err(Error::Responds(name));
    }
    let latest = claim.map(|claim| claim.number).unwrap_or_default().max(server.restore);
    Ok(Identity { restore: latest.max(identity.restore).next(rand::random()), ..identity })
}

/// Returns the old configuration with the flags, unless the operator has supplied a file.
fn configure(
    files: &ServerFiles,
    flags: &Flags,
    data: &Path,
    scratch: &Path,
) -> Result<Config, Error> {
    let old = scratch.join(config::FILE);
    let text = files::place(files, data).map_err(Error::file(data))?;
    file::replace(&old, text.as_bytes()).map_err(Error::file(&old))?;
    let file = flags.config.clone().or((!data.join(config::FILE).exists()).then_some(old));
    let config = Config::load(&Flags { config: file, ..flags.clone() })?;
    if config.store == StoreLocation::Sqlite { Ok(config) } else { Err(Error::RemoteStore) }
}

/// Records the restore in the data. After a total loss, returns the accounts changed `since`.
async fn take_over(
    scratch: &Config,
    identity: &Identity,
    kit: &Kit,
    options: &Options,
    since: Timestamp,
) -> Result<BTreeSet<String>, Error> {
    let (database, replica) = data::open(scratch, identity)?;
    let (author, number) = (Author::Server(identity.server), identity.restore);
    let keyring = Keyring::new(replica.clone(), Arc::clone(&identity.sealing));
    let edit = replica.edit(Id::<Server>::from_uuid(identity.server.0), author, move |server| {
        server.set(Server::restore, number);
        Ok(())
    });
    edit.await?;
    let mut changed = BTreeSet::new();
    if options.all_lost {
        // The kit may name a copy of the store, or newer credentials.
        settings::set_up(&keyring, author, &kit.store, [].into()).await.map_err(Error::step)?;
        // The last revocations may be lost.
        SessionKeys::new(keyring).delete_all(author).await?;
        changed = changed_accounts(&replica, since).await;
    }
    if options.all_spaces {
        adopt_spaces(&replica).await?;
    }
    database.stop().await;
    Ok(changed)
}

/// Makes this server the home of all spaces. At its start, it recovers those that its engines lack.
async fn adopt_spaces(replica: &Replica) -> Result<(), Error> {
    let me = replica.me();
    for space in replica.list::<Space>().iter().filter(|space| space.placement.server != me) {
        let edit = replica.edit(space.id(), Author::Server(me), move |space| {
            space.set(Space::placement, space.next_placement(me));
            Ok(())
        });
        edit.await?;
    }
    Ok(())
}

async fn changed_accounts(replica: &Replica, since: Timestamp) -> BTreeSet<String> {
    let users = replica.list::<User>().into_iter().map(|one| (DocId::from(one.id()), one.id()));
    let tokens = replica.list::<Token>().into_iter().map(|one| (one.id().into(), one.user));
    let secrets =
        replica.list::<Secret>().into_iter().filter_map(|one| Some((one.id().into(), one.owner?)));
    let mut names = BTreeSet::new();
    for (doc, user) in users.chain(tokens).chain(secrets) {
        let Ok(history) = replica.history(doc).await else { continue };
        if history
            .heads()
            .iter()
            .filter_map(|head| history.change(head))
            .any(|one| one.time >= since)
        {
            names.extend(replica.get(user).map(|user| user.name.clone()));
        }
    }
    names
}

async fn write_claim(
    source: &Source,
    identity: &Identity,
    data: &Path,
    options: &Options,
    progress: Progress<'_>,
) -> Result<(), cuts::Error> {
    let (bucket, signer) = (source.bucket.clone(), Signer::of(identity)?);
    let target = Target { bucket, signer, recipients: [].into() };
    let place = format!("{}:{}", config::host_name(), data.display());
    let claim =
        Claim { number: identity.restore, time: Timestamp::now(), place, until: options.until };
    if options.until.is_some() {
        progress("Voiding the later backups");
        let mut count = |done, total| {
            progress(&format!("Put back {done} of {total} overwritten or deleted objects"));
        };
        claim.enforce(source, &target, identity.server, &mut count).await?;
    }
    match claim.write(&target, identity.server).await {
        // A full or read-only store must not prevent a restore.
        Err(error) if options.until.is_none() => {
            tracing::warn!(%error, "the restore is not noted in the store: do not restore this server twice");
            Ok(())
        }
        written => written,
    }
}

/// Moves the restored server into its data directory. No server starts without an identity, so
/// that comes last.
fn install(scratch: &Path, config: &Config, options: &Options) -> std::io::Result<()> {
    let data = &config.data;
    file::remove(&data.join(identity::FILE_NAME))?;
    config.write_if_missing()?;
    removal_marker::remove(data)?;
    mark_restored(data)?;
    if options.all_lost {
        DataFreshness::new(data).confirm()?;
    }
    for name in rebuild::FILES.into_iter().chain([identity::FILE_NAME]) {
        match scratch.join(name) {
            from if from.exists() => file::rename(&from, &data.join(name))?,
            _ => file::remove(&data.join(name))?,
        }
    }
    Ok(())
}
