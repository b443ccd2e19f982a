//! A container engine in memory, whose volumes are directories. It outlives its server.
//!
//! It is stricter than Docker: a space shares its volumes with no other running instance, and cannot be paused.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    future::pending,
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use knot_core::sim::quic::Network;
use knot_engine::{
    Driver, Ended, Error, FoundVolume, Instance, InstanceSpec, Labels, LeftoversError, Owner,
    Platform, Progress, StartError, State, StopError, Stopped, VolumeError, VolumeSpec,
};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    agent::Agent,
    faults::{Call, Fault, Faults},
    oracle::{Oracle, read_files},
    story::{NAMES, Story},
};

/// The platform that the engine stands for.
pub(crate) const PLATFORM: Platform = Platform::Docker;
/// The mount point of the volume with which users work.
pub(crate) const DATA: &str = "/data";
/// How long a request takes to reach the engine, and an answer to return.
const LATENCY: Duration = Duration::from_millis(10);
/// How long a call hangs. Real drivers limit their requests too.
const HANG: Duration = Duration::from_secs(45);
/// The exit status of a container that was running when its machine lost power.
const MISSED_END: i32 = 255;

/// The engine of one machine.
pub(crate) struct Engine {
    pub(crate) server: usize,
    pub(crate) owner: Owner,
    /// The directory with the volumes.
    pub(crate) disk: PathBuf,
    pub(crate) network: Network,
    pub(crate) oracle: Arc<Mutex<Oracle>>,
    pub(crate) story: Story,
    pub(crate) faults: Mutex<Faults>,
    pub(crate) contents: Mutex<Contents>,
}

/// The containers and volumes of an engine.
#[derive(Default)]
pub(crate) struct Contents {
    containers: Vec<Container>,
    volumes: BTreeSet<Uuid>,
    /// The number of agents so far. Each one gets its own port.
    agents: u16,
}

struct Container {
    labels: Labels,
    is_helper: bool,
    volumes: BTreeMap<Uuid, PathBuf>,
    /// The directories of the volumes, by their mount points.
    mounts: BTreeMap<String, PathBuf>,
    /// `None` after a loss of power.
    agent: Option<Agent>,
}

impl Container {
    fn instance(&self) -> Instance {
        let ended = |status| State::Ended(Ended { status: Some(status), ..Ended::default() });
        let state = match &self.agent {
            None => ended(MISSED_END),
            Some(agent) if agent.has_exited() => ended(i32::from(!self.is_helper)),
            Some(_) => State::Running,
        };
        Instance { id: self.labels.instance_id(), labels: self.labels.clone(), state }
    }

    fn runs(&self) -> bool {
        self.instance().state == State::Running
    }
}

impl Engine {
    /// Returns a driver for one run of the server. Once `killed` is cancelled, its calls neither act nor return.
    pub(crate) fn driver(self: &Arc<Self>, killed: CancellationToken) -> Arc<dyn Driver> {
        Arc::new(Client { engine: Arc::clone(self), killed })
    }

    /// Returns all instances, including helpers and those that have ended.
    pub(crate) fn instances(&self) -> Vec<Instance> {
        self.contents.lock().containers.iter().map(Container::instance).collect()
    }

    /// Enters the copy of a space that counts, if it runs here. Returns the directory of its volume.
    pub(crate) fn enter(&self, space: Uuid) -> Option<PathBuf> {
        self.mounts(space)?.remove(DATA)
    }

    /// Like [`Engine::enter`], but returns the directories of all volumes, by their mount points.
    pub(crate) fn mounts(&self, space: Uuid) -> Option<BTreeMap<String, PathBuf>> {
        let contents = self.contents.lock();
        let container = contents.containers.iter().find(|one| {
            let is_wanted = one.labels.space == space && one.runs();
            is_wanted && self.oracle.lock().counts(space, one.labels.generation)
        })?;
        container.agent.as_ref()?.activity.touch();
        Some(container.mounts.clone())
    }

    /// Ends all containers without a word to their servers.
    pub(crate) fn lose_power(&self) {
        for container in &mut self.contents.lock().containers {
            if let Some(agent) = container.agent.take() {
                self.network.disconnect(agent.address);
                self.oracle.lock().ended(container.labels.space, container.labels.generation);
            }
        }
    }

    /// Deletes all containers and volumes of an engine without power.
    pub(crate) fn lose_disk(&self) {
        let mut contents = self.contents.lock();
        contents.containers.clear();
        for volume in std::mem::take(&mut contents.volumes) {
            self.delete(volume);
        }
        self.oracle.lock().disk_lost();
    }

    /// Deletes a volume without a word to the server, as a prune does.
    pub(crate) fn lose_volume(&self, volume: Uuid) {
        assert!(self.contents.lock().volumes.remove(&volume), "the engine lacks the volume");
        self.delete(volume);
        self.oracle.lock().disk_lost();
    }

    fn path(&self, volume: Uuid) -> PathBuf {
        self.disk.join(volume.to_string())
    }

    /// Moves a volume out of the oracle's sight. Unlike a deletion, that cannot fail because a thread still writes.
    fn delete(&self, volume: Uuid) {
        fs::rename(self.path(volume), self.disk.with_file_name(Uuid::new_v4().to_string()))
            .unwrap();
    }

    fn tell(&self, event: String) {
        self.story.add(format_args!("{}: {event}", NAMES[self.server]));
    }

    fn start(&self, spec: &InstanceSpec) -> Result<Instance, StartError> {
        spec.check()?;
        let (labels, is_helper) = (spec.labels(self.owner), spec.launch.helper);
        if let Some(found) =
            self.instances().into_iter().find(|one| one.labels.space == labels.space)
        {
            return reuse(found, labels);
        }
        let ids = spec.mounts.iter().map(|mount| mount.volume.id);
        let volumes = BTreeMap::from_iter(ids.map(|id| (id, self.ensure_volume(id))));
        let mut contents = self.contents.lock();
        let is_in_the_way = |other: &&Container| {
            let shares = other.volumes.keys().any(|id| volumes.contains_key(id));
            shares && other.runs() && !(is_helper && other.is_helper)
        };
        if let Some(other) = contents.containers.iter().find(is_in_the_way) {
            self.tell("a start finds its volume in use".to_owned());
            return Err(StartError::Mount { cause: format!("{} uses the volume", other.labels) });
        }
        contents.agents += 1;
        let address = ([10, 255, 0, u8::try_from(self.server).unwrap()], contents.agents);
        let (address, launch) = (SocketAddr::from(address), spec.launch.clone());
        let agent = Agent::start(&self.network, self.server, address, launch, volumes.clone());
        let mounts = spec.mounts.iter().map(|one| (one.path.clone(), self.path(one.volume.id)));
        let mounts = BTreeMap::from_iter(mounts);
        let files = mounts.get(DATA).map(|volume| read_files(volume)).unwrap_or_default();
        let container = Container { labels, is_helper, volumes, mounts, agent: Some(agent) };
        let instance = container.instance();
        if !is_helper {
            let Labels { space, generation, .. } = instance.labels;
            self.tell(format!("{generation} starts"));
            self.oracle.lock().started(space, generation, files);
        }
        contents.containers.push(container);
        Ok(instance)
    }

    fn stop(&self, wanted: &Instance) -> Result<Stopped, StopError> {
        let containers = &mut self.contents.lock().containers;
        let Some(at) = containers.iter().position(|one| one.instance().id == wanted.id) else {
            return Ok(Stopped::Gone);
        };
        if containers[at].labels != wanted.labels {
            let (id, wanted) = (wanted.id.to_string(), Box::new(wanted.labels.clone()));
            return Err(StopError::Foreign { id, wanted });
        }
        let container = containers.remove(at);
        if !container.is_helper {
            let Labels { space, generation, .. } = container.labels;
            self.tell(format!("{generation} is removed"));
            self.oracle.lock().ended(space, generation);
        }
        Ok(Stopped::Ended(match container.instance().state {
            State::Ended(ended) => ended,
            _ => Ended { status: Some(0), ..Ended::default() },
        }))
    }

    fn ensure_volume(&self, volume: Uuid) -> PathBuf {
        if self.contents.lock().volumes.insert(volume) {
            self.tell(format!("volume {:.8} is created", volume.to_string()));
            fs::create_dir_all(self.path(volume)).unwrap();
        }
        self.path(volume)
    }

    fn remove_volume(&self, volume: Uuid) -> Result<(), VolumeError> {
        let mut contents = self.contents.lock();
        if let Some(user) = contents.containers.iter().find(|one| one.volumes.contains_key(&volume))
        {
            return Err(VolumeError::InUse { volume, by: user.labels.to_string() });
        }
        if contents.volumes.remove(&volume) {
            self.tell(format!("volume {:.8} is removed", volume.to_string()));
            self.delete(volume);
            self.oracle.lock().volume_removed();
        }
        Ok(())
    }
}

/// Returns the result of a start that finds an instance of its space.
fn reuse(found: Instance, wanted: Labels) -> Result<Instance, StartError> {
    match found.state {
        _ if found.labels.generation < wanted.generation => Err(StartError::Older(found.into())),
        _ if found.labels.generation > wanted.generation => Err(StartError::Newer(found.into())),
        _ if found.labels.config_hash != wanted.config_hash => Err(StartError::ConfigHash {
            wanted: wanted.config_hash,
            found: found.labels.config_hash,
        }),
        State::Ended(ended) => Err(StartError::Ended { ended }),
        _ => Ok(found),
    }
}

/// The connection of one run of a server to its engine.
struct Client {
    engine: Arc<Engine>,
    killed: CancellationToken,
}

impl Client {
    /// Carries out a call, with the fault that a test has planned for it.
    fn call<'a, T: Send, E: From<Error> + Send>(
        &'a self,
        call: Call,
        effect: impl FnOnce(&Engine) -> Result<T, E> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, E>> {
        Box::pin(async move {
            self.travel().await;
            let fault = self.engine.faults.lock().next(call);
            if let Some(fault) = fault {
                self.engine.tell(format!("the call {call:?} {fault:?}"));
            }
            let acts = matches!(fault, None | Some(Fault::LosesAnswer | Fault::KillsAfter));
            let answer = acts.then(|| effect(&self.engine));
            match fault {
                Some(Fault::Hangs) => sleep(HANG).await,
                Some(Fault::KillsBefore | Fault::KillsAfter) => self.killed.cancel(),
                _ => {}
            }
            self.travel().await;
            answer.filter(|_| fault.is_none()).unwrap_or_else(|| {
                let cause = "the test has interrupted the call".to_owned();
                Err(Error::Unreachable { platform: PLATFORM, cause }.into())
            })
        })
    }

    /// Lets a request or an answer travel. Never returns if the server has been killed.
    async fn travel(&self) {
        sleep(LATENCY).await;
        if self.killed.is_cancelled() {
            pending().await
        }
    }
}

impl Driver for Client {
    fn platform(&self) -> Platform {
        PLATFORM
    }

    fn probe(&self) -> BoxFuture<'_, Result<knot_engine::Engine, Error>> {
        self.call(Call::Probe, |_| {
            Ok(knot_engine::Engine { name: "memory".to_owned(), version: "1".to_owned() })
        })
    }

    fn start<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        _: &'a Progress,
    ) -> BoxFuture<'a, Result<Instance, StartError>> {
        let call = if spec.launch.helper { Call::StartHelper } else { Call::Start };
        self.call(call, |engine| engine.start(spec))
    }

    fn stop<'a>(
        &'a self,
        instance: &'a Instance,
        _: Duration,
    ) -> BoxFuture<'a, Result<Stopped, StopError>> {
        let is_helper = |one: &Container| one.is_helper && one.labels == instance.labels;
        let is_helper = self.engine.contents.lock().containers.iter().any(is_helper);
        let call = if is_helper { Call::StopHelper } else { Call::Stop };
        self.call(call, |engine| engine.stop(instance))
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<Instance>, Error>> {
        self.call(Call::List, |engine| Ok(engine.instances()))
    }

    fn ensure_volume<'a>(
        &'a self,
        volume: &'a VolumeSpec,
    ) -> BoxFuture<'a, Result<(), VolumeError>> {
        self.call(Call::EnsureVolume, |engine| {
            engine.ensure_volume(volume.id);
            Ok(())
        })
    }

    fn remove_volume(&self, volume: Uuid) -> BoxFuture<'_, Result<(), VolumeError>> {
        self.call(Call::RemoveVolume, move |engine| engine.remove_volume(volume))
    }

    fn list_volumes(&self) -> BoxFuture<'_, Result<Option<Vec<FoundVolume>>, Error>> {
        self.call(Call::ListVolumes, |engine| {
            let created_by = engine.owner.home;
            let found = |id: &Uuid| FoundVolume { id: *id, created_by, name: id.to_string() };
            Ok(Some(engine.contents.lock().volumes.iter().map(found).collect()))
        })
    }

    fn remove_leftovers(&self, space: Uuid) -> BoxFuture<'_, Result<(), LeftoversError>> {
        self.call(Call::RemoveLeftovers, move |engine| {
            let found = engine.instances().into_iter().find(|one| one.labels.space == space);
            found.map_or(Ok(()), |found| Err(LeftoversError::InUse(found.labels.into())))
        })
    }

    fn logs<'a>(&'a self, _: &'a Instance, _: usize) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        self.call(Call::Logs, |_| Ok(Vec::new()))
    }
}
