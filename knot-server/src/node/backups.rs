//! This server's part in the backups of cluster data.
//!
//! Every server stores its own identity, and looks for a claim on it. One server of each connected
//! group also writes the data and runs the drills: the first by rendezvous hash that can use the store.

pub(super) mod drills;
mod turn;

use std::{pin::pin, sync::Arc, time::Duration};

use knot_backups::{
    bucket::{Bucket, Location},
    cuts::{
        Error, Signer, Target,
        claim::Claim,
        server_files::StoredFiles,
        sharing,
        status::{Published as _, Writing},
    },
    settings,
};
use knot_core::{
    clock::Timestamp,
    id::Author,
    model::{BackupSettings, Server},
    net::ClusterStatus,
    replica::{Cut, Doc, Replica},
};
use knot_facts::rendezvous;
use knot_server_operations::recovery::files;
use tokio::{
    task::block_in_place,
    time::{Instant, sleep, timeout},
};

use self::turn::Turn;
use super::Node;

/// How often to check whether something is due.
const TICK: Duration = Duration::from_millis(250);
/// Time limit for one step, in case the store hangs.
const STEP_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// How long a step may take before another server takes over.
const PATIENCE: Duration = Duration::from_secs(20);
/// How much longer it may take before `doctor` reports the store.
const SILENCE: Duration = Duration::from_secs(40);
const NO_RESPONSE: &str = "the backup store does not respond; check it, and the network";
/// How often a server takes a cut from which it could continue the writer's logs.
const STANDBY_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// How long a server leaves the replacement of compromised keys to the writer. The writer may not know
/// of the compromise: a server's tombstone can overtake the change that marks it.
const ROTATION_DELAY: Duration = Duration::from_secs(10);

/// The cluster's settings, ready for use.
struct Setup {
    settings: Doc<BackupSettings>,
    location: Location,
    target: Target,
}

impl Setup {
    fn read(node: &Node, settings: Doc<BackupSettings>) -> Result<Self, Error> {
        let keyring = node.net.keyring();
        let location = settings::location(keyring)?;
        let mut target = Target {
            bucket: Bucket::open(&location, node.identity.cluster)?,
            signer: Signer::of(&node.identity)?,
            recipients: settings.recipients.keys().cloned().collect(),
        };
        if settings.drill_interval > 0 {
            target.recipients.insert(settings::drill_key(keyring)?.to_public().to_string());
        }
        Ok(Self { settings, location, target })
    }

    fn log_interval(&self) -> Duration {
        Duration::from_secs(self.settings.log_interval)
    }

    /// Returns whether backups with this setup can continue those with another one.
    fn continues(&self, other: &Self) -> bool {
        self.location == other.location && self.target.recipients == other.target.recipients
    }
}

struct Task {
    node: Node,
    setup: Option<Arc<Setup>>,
    /// When this server last looked after its own objects, and why that failed.
    upkeep: Option<(Instant, Option<String>)>,
    stored_files: Option<StoredFiles>,
    sharing: sharing::Check,
    /// The last two cuts for standby, the older one first, and the time of the newer one.
    standby: Option<([Arc<Cut>; 2], Instant)>,
    turn: Option<Turn>,
    /// Since when this server has known that the current keys are compromised.
    compromised_since: Option<Instant>,
}

/// Runs until the future is dropped.
pub(super) async fn run(node: Node) {
    let mut task = Task {
        node,
        setup: None,
        upkeep: None,
        stored_files: None,
        sharing: sharing::Check::default(),
        standby: None,
        turn: None,
        compromised_since: None,
    };
    offer(&task.node.replica, task.has_current_data()).await;
    task.node.freshness.wait_for_peer(&task.node.replica).await;
    loop {
        let settings = task.node.replica.get(BackupSettings::id());
        let mut error = None;
        if let Some(settings) =
            settings.filter(|one| !one.store.is_empty() && task.has_current_data())
        {
            error = task.step_in_time(settings).await;
            report(&task.node.replica, task.turn.as_ref(), error.clone()).await;
        } else {
            task.turn = None;
        }
        offer(&task.node.replica, error.is_none() && task.has_current_data()).await;
        sleep(TICK).await;
    }
}

/// Tells the peers whether they can leave the backups to this server.
async fn offer(replica: &Replica, can_write: bool) {
    if !replica.presence(Writing::SUBJECT).contains(&(replica.me(), can_write)) {
        replica.publish_presence(Writing::SUBJECT, Some(&can_write)).await.ok();
    }
}

impl Task {
    fn has_current_data(&self) -> bool {
        self.node.freshness.now().may_act() && !*self.node.net.removed().borrow()
    }

    /// A server that has failed still counts itself, so it finds out when the store works again.
    fn is_chosen(&self) -> bool {
        let (replica, me) = (&self.node.replica, self.node.replica.me());
        let offers = replica.presence::<bool>(Writing::SUBJECT).into_iter();
        let able = offers.filter_map(|(server, can_write)| can_write.then_some(server));
        rendezvous::choose(self.node.identity.cluster, able.chain([me])) == Some(me)
    }

    /// Withdraws the offer during a slow step. The step continues, since two writers do no harm.
    async fn step_in_time(&mut self, settings: Doc<BackupSettings>) -> Option<String> {
        let replica = self.node.replica.clone();
        let mut step = pin!(self.step(settings));
        if let Ok(error) = timeout(PATIENCE, &mut step).await {
            return error;
        }
        offer(&replica, false).await;
        if let Ok(error) = timeout(SILENCE, &mut step).await {
            return error;
        }
        report(&replica, None, Some(NO_RESPONSE.to_owned())).await;
        timeout(STEP_TIMEOUT, step).await.unwrap_or_else(|_| Some(NO_RESPONSE.to_owned()))
    }

    /// Does what is due. Returns the reason if this server cannot use the store.
    async fn step(&mut self, settings: Doc<BackupSettings>) -> Option<String> {
        let setup = match self.follow(settings) {
            Ok(setup) => setup,
            Err(error) => return Some(error.to_string()),
        };
        if self.upkeep.as_ref().is_none_or(|(last, _)| last.elapsed() >= setup.log_interval()) {
            let error = self.keep_up(&setup).await.err().map(|error| error.to_string());
            self.upkeep = Some((Instant::now(), error));
        }
        if let Some(own) = &self.stored_files {
            self.sharing.step(&self.node.replica, &setup.location, &setup.target.bucket, own).await;
        }
        let since = self.standby_cut();
        if self.is_chosen() && self.has_current_data() {
            let turn = self.turn.get_or_insert_with(|| Turn::new(self.node.clone(), &since));
            turn.step(&setup).await;
        } else {
            self.turn = None;
        }
        self.turn.as_ref().and_then(Turn::error).or_else(|| self.upkeep.clone()?.1)
    }

    /// Applies changed settings. Another store or other recipients need a new base.
    fn follow(&mut self, settings: Doc<BackupSettings>) -> Result<Arc<Setup>, Error> {
        if let Some(setup) =
            self.setup.as_ref().filter(|one| one.settings.heads() == settings.heads())
        {
            return Ok(Arc::clone(setup));
        }
        let setup = Arc::new(Setup::read(&self.node, settings)?);
        if !self.setup.replace(Arc::clone(&setup)).is_some_and(|old| setup.continues(&old)) {
            (self.turn, self.stored_files) = (None, None);
            self.sharing = sharing::Check::default();
        }
        self.upkeep = None;
        Ok(setup)
    }

    async fn keep_up(&mut self, setup: &Setup) -> Result<(), Error> {
        let Node { config, identity, net, .. } = &self.node;
        drills::clear_scratch(&self.node);
        let claim = Claim::latest(&setup.target.source(), identity.server).await?;
        if claim.is_some_and(|claim| claim.number > identity.restore) {
            net.restore_cluster_status(ClusterStatus::Replaced);
            return Ok(());
        }
        let files = block_in_place(|| files::collect(config))?;
        let is_stored = match &self.stored_files {
            Some(stored) => stored.is_current(&setup.target, &files).await?,
            None => false,
        };
        if !is_stored {
            // Not for the key of drills: each server could then read the private keys of all others.
            let recipients = setup.settings.recipients.keys().cloned().collect();
            let target = Target { recipients, ..setup.target.clone() };
            self.stored_files = Some(files.write(&target, identity.server).await?);
            tracing::info!("identity backed up");
        }
        let since = self.compromised_since.unwrap_or_else(Instant::now);
        self.compromised_since = self.are_keys_compromised(&setup.settings).then_some(since);
        let is_due = |since: Instant| self.is_chosen() || since.elapsed() >= ROTATION_DELAY;
        if self.compromised_since.is_some_and(is_due) {
            settings::rotate_keys(net.keyring(), Author::Server(identity.server)).await?;
        }
        Ok(())
    }

    /// Returns whether a compromised server knew the keys of backups, and would not know new ones.
    fn are_keys_compromised(&self, settings: &BackupSettings) -> bool {
        let keyring = self.node.net.keyring();
        let removed = self.node.replica.all_deleted::<Server>();
        removed.iter().filter(|server| server.compromised).any(|server| {
            let known = keyring.openable_by(server.id());
            known.contains(&settings.drill_key.key())
                && keyring.newest_key().is_some_and(|newest| !known.contains(&newest))
        })
    }

    /// Returns a cut from five to ten minutes ago, or from the start of this run.
    fn standby_cut(&mut self) -> Arc<Cut> {
        let cut = || Arc::new(self.node.replica.cut());
        let ([older, newer], taken) = self.standby.get_or_insert_with(|| {
            let first = cut();
            ([Arc::clone(&first), first], Instant::now())
        });
        if taken.elapsed() >= STANDBY_INTERVAL {
            (*older, *taken) = (std::mem::replace(newer, cut()), Instant::now());
        }
        Arc::clone(older)
    }
}

/// Publishes this server's successes and its error.
async fn report(replica: &Replica, turn: Option<&Turn>, error: Option<String>) {
    let before = Writing::own(replica);
    if let (None, Some(error)) = (&before.error, &error) {
        tracing::warn!(error, "cannot write backups");
    }
    let since = if before == Writing::default() { Timestamp::now() } else { before.since };
    let mut status = Writing { since, error, ..before.clone() };
    if let Some(turn) = turn {
        turn.add_to(&mut status);
    }
    if status != before {
        // The replica logs a failing database, and the next tick tries again.
        status.publish(replica).await.ok();
    }
}
