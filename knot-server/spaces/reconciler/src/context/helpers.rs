//! Helpers: instances whose agent only serves the files of volumes that no running space has. Builders
//! are helpers too.
//!
//! To a driver, a helper is a space with a random id. No document or record names it, so a server
//! removes every helper that it finds and is not using.
//!
//! In containers, a helper runs as root, so that it can set owners. A start of the space removes
//! its helpers first, because some volumes allow only one writer.
//!
//! A broken template does not stop a helper. On Docker and Podman, it runs in
//! `localhost/knot-empty`, an image without files that the driver imports. If the template's
//! network fails, it uses the owner's. Nomad cannot import an image, so a helper there falls back
//! on the revision with which the space last ran.
//!
//! A helper serves `knot cp` without the space's mounts. It resolves paths and links itself, within
//! the space's trees. An engine would follow the links of a system to place mounts, and could so
//! cover the agent.

use std::{collections::HashMap, sync::Arc, time::Duration};

use knot_core::{
    agent::Launch,
    generation::Generation,
    id::Id,
    model::Space,
    net::{ExpectedHelper, KeyPair, Net},
};
use knot_engine::{Driver, Instance, InstanceSpec, Progress, State};
use knot_facts::{
    failure::Failure,
    freshness::DataFreshness,
    setbacks::{self, Setback},
};
use parking_lot::Mutex;
use quinn::Connection;
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use uuid::Uuid;

use super::{attempt::AttemptError, engines::Engines};
use crate::plan::LINK_DEADLINE;

/// The label that tells a helper from a space, in place of a config hash.
const CONFIG_HASH: &str = "helper";
/// Maximum time to start a helper, including the image download.
const START_DEADLINE: Duration = Duration::from_secs(15 * 60);
/// Time that a helper has to exit before it is killed.
const STOP_GRACE: Duration = Duration::from_secs(1);
/// How long an engine may take to remove a helper.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to look for helpers that were left behind.
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
/// How often to check whether a helper that has not connected still runs.
const EXIT_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How much of the output of a helper that has exited is read, in bytes.
const OUTPUT_LEN: usize = 1024;
/// The setback of a helper that has started.
const NOT_CONNECTED: &str = "a helper has started, but has not reached its server over UDP yet; an admin can \
                             try that path with `knot-server doctor`";

/// The helpers that this server is using.
#[derive(Default)]
pub(crate) struct Helpers {
    active: Arc<Mutex<HashMap<Uuid, Active>>>,
    /// Held while a reserve of disk is renewed.
    renewing: Arc<tokio::sync::Mutex<()>>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

#[derive(Clone)]
struct Active {
    /// The space that must not start while the helper exists.
    blocks: Option<Id<Space>>,
    /// Whether the owner of that space uses the helper.
    is_rescue: bool,
    /// Whether the owner has begun to change files through it.
    is_writer: bool,
    /// Whether the helper relies on the owner changing no file.
    is_reader: bool,
    /// The space whose users wait for the helper.
    serves: Option<Id<Space>>,
    /// The instance of the blocked space with which the helper dies.
    tied_to: Option<Generation>,
    stop: CancellationToken,
    removed: CancellationToken,
}

/// The right to start one helper. From now on, a start of the space interrupts it.
pub(crate) struct Reservation {
    id: Uuid,
    state: Active,
    active: Arc<Mutex<HashMap<Uuid, Active>>>,
}

impl Reservation {
    /// Returns whether the right has ended.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.state.stop.is_cancelled()
    }

    /// Shows the helper's setbacks to the users of a space, also if it does not block the space.
    pub(crate) fn serving(mut self, space: Id<Space>) -> Self {
        self.state.serves = Some(space);
        self
    }

    /// Lets the right end with an instance of the space.
    pub(crate) fn tie_to(&mut self, instance: Generation) {
        self.state.tied_to = Some(instance);
        self.active.lock().insert(self.id, self.state.clone());
    }

    /// Returns the right to start a further helper, which is interrupted with this one.
    pub(crate) fn another(&self) -> Self {
        let (id, removed) = (Uuid::new_v4(), CancellationToken::new());
        let state = Active { stop: self.state.stop.child_token(), removed, ..self.state.clone() };
        self.active.lock().insert(id, state.clone());
        Self { id, state, active: Arc::clone(&self.active) }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.active.lock().remove(&self.id);
        self.state.removed.cancel();
    }
}

/// A connected helper. Dropping it removes the instance in the background.
pub(crate) struct Helper {
    /// The id that the helper has in place of a space's.
    pub(crate) id: Uuid,
    pub(crate) connection: Connection,
    stop: DropGuard,
    removed: CancellationToken,
}

impl Helper {
    /// Removes the instance, and waits until that is done.
    pub(crate) async fn close(self) {
        drop(self.stop);
        self.removed.cancelled().await;
    }
}

impl Helpers {
    /// Announces a helper. `blocks` is the space that would use the same files, if there is one.
    pub(crate) fn reserve(&self, blocks: Option<Id<Space>>) -> Reservation {
        let (id, stop, removed) =
            (Uuid::new_v4(), self.stop.child_token(), CancellationToken::new());
        let state = Active {
            blocks,
            is_rescue: false,
            is_writer: false,
            is_reader: false,
            serves: blocks,
            tied_to: None,
            stop,
            removed,
        };
        self.active.lock().insert(id, state.clone());
        Reservation { id, state, active: Arc::clone(&self.active) }
    }

    /// Announces a helper that reads the files of a space, until their owner [changes one](Self::mark_as_writer).
    /// Returns `None` if the owner has begun to.
    pub(crate) fn reserve_reader(&self, space: Id<Space>) -> Option<Reservation> {
        let mut reservation = self.reserve(Some(space));
        reservation.state.is_reader = true;
        self.active.lock().insert(reservation.id, reservation.state.clone());
        // A writer marks itself before it interrupts readers, so one of the two sees the other.
        (!self.has_writer(space)).then_some(reservation)
    }

    /// Announces the helper through which an owner reaches the files of a space. It waits for an earlier one, because
    /// each relies on being the only writer.
    pub(crate) async fn reserve_rescue(&self, space: Id<Space>) -> Reservation {
        let mut reservation = self.reserve(Some(space));
        reservation.state.is_rescue = true;
        loop {
            self.wait_for_rescue(space).await;
            let mut active = self.active.lock();
            if rescue(&active, space).is_none() {
                active.insert(reservation.id, reservation.state.clone());
                return reservation;
            }
        }
    }

    /// Waits until the owner of a space uses no helper.
    pub(crate) async fn wait_for_rescue(&self, space: Id<Space>) {
        let next = || rescue(&self.active.lock(), space);
        while let Some(helper) = next() {
            helper.removed.cancelled().await;
        }
    }

    /// Notes that the owner of a space changes files through a helper. That lasts until the helper is removed.
    /// Waits until all readers are gone, so that none gets a part of the changes.
    pub(crate) async fn mark_as_writer(&self, space: Id<Space>, helper: Uuid) {
        self.active.lock().entry(helper).and_modify(|one| one.is_writer = true);
        self.interrupt_if(space, |one| one.is_reader).await;
    }

    /// Returns whether the owner of a space may be changing its files through a helper.
    pub(crate) fn has_writer(&self, space: Id<Space>) -> bool {
        self.active.lock().values().any(|one| one.is_writer && one.blocks == Some(space))
    }

    /// Renews an engine's reserve of disk for helpers, in the background.
    pub(crate) fn keep_reserve(&self, driver: Arc<dyn Driver>) {
        let Ok(renewing) = Arc::clone(&self.renewing).try_lock_owned() else { return };
        self.tasks.spawn(async move {
            if let Some(engine) = driver.rescue()
                && let Err(error) = engine.keep_reserve().await
            {
                tracing::warn!(%error, "keeping a reserve of disk failed");
            }
            drop(renewing);
        });
    }

    /// Starts a helper with the image and the volumes of `spec`, and waits until it has connected.
    pub(crate) async fn start(
        &self,
        reservation: Reservation,
        net: &Net,
        driver: Arc<dyn Driver>,
        spec: InstanceSpec,
    ) -> Result<Helper, AttemptError> {
        let (key, replica) = (KeyPair::generate().map_err(Failure::from)?, net.keyring().replica());
        // Only a builder runs programs of the space.
        let reader = reservation.state.serves.filter(|_| spec.launch.builder);
        let mut servers = net.offer_addresses(reader).await;
        servers.retain(|server| server.id == replica.me().0);
        let launch = Launch {
            space: reservation.id,
            name: "helper".to_owned(),
            generation: Generation::default().next(1),
            key: key.to_base64(),
            servers,
            helper: true,
            ..spec.launch.clone()
        };
        let spec = InstanceSpec { launch, config_hash: CONFIG_HASH.to_owned(), ..spec };
        let (id, Active { stop, removed, .. }) = (reservation.id, reservation.state.clone());
        let (stop, (sender, started)) = (stop.drop_guard(), oneshot::channel());
        let setback = reservation.state.serves.map(|space| setbacks::channel(replica, space));
        let expected = net.expect_helper(key.public());
        self.tasks.spawn(run(
            reservation,
            driver,
            spec,
            expected,
            setback.unwrap_or_default(),
            sender,
        ));
        let interrupted =
            |_| Failure("the helper was stopped, because the space needs its files".to_owned());
        Ok(Helper { id, connection: started.await.map_err(interrupted)??, stop, removed })
    }

    /// Removes the helpers that use the files of a space, and waits until they are gone.
    pub(crate) async fn interrupt(&self, space: Id<Space>) {
        self.interrupt_if(space, |_| true).await;
    }

    async fn interrupt_if(&self, space: Id<Space>, is_meant: fn(&Active) -> bool) {
        let blocks = |helper: &&Active| helper.blocks == Some(space) && is_meant(helper);
        let helpers: Vec<_> = self.active.lock().values().filter(blocks).cloned().collect();
        helpers.iter().for_each(|helper| helper.stop.cancel());
        for helper in helpers {
            helper.removed.cancelled().await;
        }
    }

    /// Gives up the helpers that have died with an instance. Otherwise only a timeout would end their connections.
    pub(crate) fn abandon(&self, space: Id<Space>, instance: Generation) {
        let is_tied = |one: &&Active| one.blocks == Some(space) && one.tied_to == Some(instance);
        self.active.lock().values().filter(is_tied).for_each(|helper| helper.stop.cancel());
    }

    /// Removes the helpers that were left behind. Once `stop` is cancelled, it removes all others.
    pub(crate) async fn supervise(
        &self,
        engines: &Engines,
        freshness: &DataFreshness,
        stop: &CancellationToken,
    ) {
        while stop.run_until_cancelled(sleep(SWEEP_INTERVAL)).await.is_some() {
            if freshness.now().may_act() {
                stop.run_until_cancelled(self.sweep(engines)).await;
            }
        }
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    async fn sweep(&self, engines: &Engines) {
        for (platform, driver) in engines.drivers() {
            let is_left = |(on, instance): &(_, _)| on == platform && self.is_unused(instance);
            if engines.watch().borrow().instances.values().flatten().any(is_left) {
                self.remove_unused(&**driver).await;
            }
        }
    }

    /// Removes the helpers that were left behind on an engine. They keep their volumes in use.
    pub(crate) async fn remove_unused(&self, driver: &dyn Driver) {
        for instance in driver.list().await.unwrap_or_default() {
            if self.is_unused(&instance) {
                remove(driver, instance.labels.space).await;
            }
        }
    }

    fn is_unused(&self, Instance { labels, .. }: &Instance) -> bool {
        labels.config_hash == CONFIG_HASH && !self.active.lock().contains_key(&labels.space)
    }
}

fn rescue(active: &HashMap<Uuid, Active>, space: Id<Space>) -> Option<Active> {
    active.values().find(|one| one.is_rescue && one.blocks == Some(space)).cloned()
}

/// Owns a helper from its start to its removal.
async fn run(
    reservation: Reservation,
    driver: Arc<dyn Driver>,
    spec: InstanceSpec,
    expected: ExpectedHelper,
    setback: Setback,
    started: oneshot::Sender<Result<Connection, AttemptError>>,
) {
    let stop = &reservation.state.stop;
    if let Some(result) =
        stop.run_until_cancelled(connect(&*driver, &spec, expected, setback)).await
    {
        let connection = result.as_ref().ok().cloned();
        started.send(result).ok();
        if let Some(connection) = connection {
            stop.run_until_cancelled(connection.closed()).await;
            connection.close(0_u32.into(), b"done");
        }
    }
    remove(&*driver, reservation.id).await;
}

async fn connect(
    driver: &dyn Driver,
    spec: &InstanceSpec,
    expected: ExpectedHelper,
    setback: Setback,
) -> Result<Connection, AttemptError> {
    let late = |_| Failure("the helper did not start in time: check the engine".to_owned());
    timeout(START_DEADLINE, driver.start(spec, &Progress::ignored())).await.map_err(late)??;
    setback.send_replace(Some(NOT_CONNECTED.to_owned()));
    let connection = tokio::select! {
        biased;
        connection = timeout(LINK_DEADLINE, expected.connection()) => connection,
        why = exit_of(driver, spec.launch.space) => return Err(AttemptError::Interrupted(why)),
    };
    connection.ok().flatten().ok_or_else(|| {
        AttemptError::Interrupted(format!(
            "the helper did not connect over UDP within {} s, at {}; an admin can try that path \
             with `knot-server doctor`",
            LINK_DEADLINE.as_secs(),
            addresses_of(&spec.launch)
        ))
    })
}

/// Waits until a helper has exited, and describes that with the last line of its output.
async fn exit_of(driver: &dyn Driver, id: Uuid) -> String {
    loop {
        sleep(EXIT_CHECK_INTERVAL).await;
        let instances = driver.list().await.unwrap_or_default();
        if let Some(instance) = instances.iter().find(|found| found.labels.space == id)
            && let State::Ended(ended) = &instance.state
        {
            let output = driver.logs(instance, OUTPUT_LEN).await.unwrap_or_default();
            let output = String::from_utf8_lossy(&output);
            let line = output.trim().lines().next_back().unwrap_or("it wrote nothing");
            return format!(
                "the helper {ended} before it connected: {}; an admin can check its server with \
                 `knot-server doctor`",
                line.replace(char::is_control, " ")
            );
        }
    }
}

/// Describes the addresses that a helper tries.
fn addresses_of(launch: &Launch) -> String {
    let all =
        launch.servers.iter().flat_map(|one| [&one.address].into_iter().chain(&one.candidates));
    let described = all.map(|address| match address.ip().is_loopback() {
        true => format!("port {} of its own machine", address.port()),
        false => address.to_string(),
    });
    Vec::from_iter(described).join(" or ")
}

/// Removes a helper. If that fails, the next sweep tries again.
async fn remove(driver: &dyn Driver, id: Uuid) {
    let removed = timeout(REMOVAL_TIMEOUT, async {
        driver.wait_for_dropped_start(id).await;
        for instance in driver.list().await?.iter().filter(|found| found.labels.space == id) {
            driver.stop(instance, STOP_GRACE).await?;
        }
        Ok(driver.remove_leftovers(id).await?)
    });
    if let Err(Failure(why)) = removed.await.unwrap_or_else(|late| Err(late.into())) {
        tracing::warn!(helper = %id, why, "removing a helper failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_ends_only_the_helpers_of_its_instance() {
        let (helpers, first) = (Helpers::default(), Generation { term: 1, n: 1 });
        let [space, other] = [1, 2].map(|n| Id::<Space>::from_uuid(Uuid::from_u128(n)));
        let tied = |space, instance| {
            let mut reservation = helpers.reserve(Some(space));
            reservation.tie_to(instance);
            reservation
        };
        let ended = [tied(space, first), tied(space, first).another()];
        let spared = [tied(other, first), tied(space, first.next(1)), helpers.reserve(Some(space))];
        helpers.abandon(space, first);
        assert!(ended.iter().all(Reservation::is_interrupted));
        assert!(!spared.iter().any(Reservation::is_interrupted));
    }
}
