//! A container engine in memory, whose volumes are directories. It outlives its server.
//!
//! It passes the drivers' conformance suite, and is stricter than Docker: no space starts while another instance
//! runs with one of its volumes.

mod client;
mod journal;
mod pauses;
mod systems;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use knot_core::{agent::Launch, sim::quic::Network};
use knot_engine::{
    Driver, Ended, Error, Instance, InstanceSpec, Labels, Owner, Platform, StartError, State,
    StopError, Stopped, VolumeError, VolumeSpec, error::EngineErrorExt as _,
};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::{client::Client, journal::Change};
use crate::{
    agent::Agent,
    faults::Faults,
    oracle::{Oracle, read_files},
    story::{NAMES, Story},
};

/// The platform that the engine stands for.
pub(crate) const PLATFORM: Platform = Platform::Docker;
/// The mount point of the volume with which users work.
pub(crate) const DATA: &str = "/data";
/// The mount point of a system. Users work there if the space has no volume at [`DATA`].
const ROOT: &str = "/";
/// The exit status of a container that was running when its machine lost power.
const MISSED_END: i32 = 255;
/// The exit status of a container whose agent was killed.
const KILLED: i32 = 137;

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

type MarksByServer = BTreeMap<Uuid, Option<Uuid>>;

/// The containers and volumes of an engine.
#[derive(Default)]
pub(crate) struct Contents {
    containers: Vec<Container>,
    volumes: BTreeSet<Uuid>,
    /// The volumes with which an instance has run. All others are empty.
    used: BTreeSet<Uuid>,
    /// The volumes in which users have worked, each with the last space that has run there.
    pub(crate) workplaces: BTreeMap<Uuid, Uuid>,
    /// Those of them that a server has removed with files.
    pub(crate) removed: Vec<(Uuid, Uuid)>,
    /// Whether the programs of a space write a file when they are stopped.
    pub(crate) writes_at_stops: bool,
    /// The number of agents so far. Each one gets its own port.
    agents: u16,
    /// The changes that a power cut can undo, oldest first.
    journal: Vec<Change>,
    /// All engines that take marks report the same identity.
    pub(crate) marks: Option<Arc<Mutex<MarksByServer>>>,
    /// The tests that wait for the next pause of a space.
    awaited_pauses: BTreeMap<Uuid, oneshot::Sender<()>>,
}

impl Contents {
    /// Returns whether the volume has existed.
    fn forget(&mut self, volume: Uuid) -> bool {
        self.used.remove(&volume);
        self.volumes.remove(&volume)
    }
}

struct Container {
    labels: Labels,
    is_helper: bool,
    /// The volumes, by their mount points.
    mounts: BTreeMap<String, Uuid>,
    program: Program,
    /// The number of callers that need it paused. The last one resumes it, unless its server is killed.
    pauses: usize,
    is_paused: bool,
}

enum Program {
    Created(Box<Launch>),
    Started(Agent),
    /// With this exit status.
    Killed(i32),
}

impl Container {
    fn instance(&self) -> Instance {
        let ended = |status| State::Ended(Ended { status: Some(status), ..Ended::default() });
        let state = match &self.program {
            Program::Created(_) => State::Created,
            Program::Started(agent) if agent.has_exited() => ended(i32::from(!self.is_helper)),
            Program::Started(_) => State::Running,
            Program::Killed(status) => ended(*status),
        };
        Instance { id: self.labels.instance_id(), labels: self.labels.clone(), state }
    }

    fn agent(&self) -> Option<&Agent> {
        match &self.program {
            Program::Started(agent) => Some(agent),
            _ => None,
        }
    }

    /// Returns the volume with which users work.
    fn workplace(&self) -> Option<Uuid> {
        self.mounts.get(DATA).or(self.mounts.get(ROOT)).copied()
    }

    fn has(&self, volume: Uuid) -> bool {
        self.mounts.values().any(|mounted| *mounted == volume)
    }

    fn runs(&self) -> bool {
        self.agent().is_some_and(|agent| !agent.has_exited())
    }
}

impl Engine {
    /// Returns a driver for one run of the server. Once `killed` is cancelled, its calls neither act nor return.
    pub(crate) fn driver(self: &Arc<Self>, killed: CancellationToken) -> Arc<dyn Driver> {
        self.driver_of(self.owner, killed)
    }

    /// Like [`Engine::driver`], for any server.
    pub(crate) fn driver_of(
        self: &Arc<Self>,
        owner: Owner,
        killed: CancellationToken,
    ) -> Arc<dyn Driver> {
        Arc::new(Client { engine: Arc::clone(self), owner, killed })
    }

    /// Returns the address of an instance's agent, which no other agent has had.
    pub(crate) fn address(&self, instance: &Instance) -> Option<SocketAddr> {
        let containers = &self.contents.lock().containers;
        Some(containers.iter().find(|one| one.labels == instance.labels)?.agent()?.address)
    }

    /// Returns all instances, including helpers and those that have ended.
    pub(crate) fn instances(&self) -> Vec<Instance> {
        self.contents.lock().containers.iter().map(Container::instance).collect()
    }

    /// Enters the copy of a space that counts, if it runs here and is not paused. Returns the directory of its volume.
    pub(crate) fn enter(&self, space: Uuid) -> Option<PathBuf> {
        let mut mounts = self.mounts(space)?;
        mounts.remove(DATA).or(mounts.remove(ROOT))
    }

    /// Like [`Engine::enter`], but returns the directories of all volumes, by their mount points.
    pub(crate) fn mounts(&self, space: Uuid) -> Option<BTreeMap<String, PathBuf>> {
        let contents = self.contents.lock();
        let container = contents.containers.iter().find(|one| {
            let is_wanted = one.labels.space == space && one.runs() && !one.is_paused;
            is_wanted && self.oracle.lock().counts(space, one.labels.generation)
        })?;
        container.agent()?.activity.touch();
        Some(container.mounts.iter().map(|(at, id)| (at.clone(), self.path(*id))).collect())
    }

    /// Lets a program of a space take one step in its volume, which no pause interrupts. Returns whether it could.
    pub(crate) fn act(&self, space: Uuid, step: impl FnOnce(&Path)) -> bool {
        let containers = &self.contents.lock().containers;
        let found = containers.iter().find(|one| one.labels.space == space && !one.is_paused);
        found.map(|one| step(&self.path(one.mounts[DATA]))).is_some()
    }

    /// Ends all containers without a word to their servers.
    pub(crate) fn lose_power(&self) {
        self.contents.lock().containers.iter_mut().for_each(|one| self.kill(one, MISSED_END));
    }

    /// Kills the agent of a space, if it runs here.
    pub(crate) fn crash(&self, space: Uuid) {
        let containers = &mut self.contents.lock().containers;
        if let Some(found) =
            containers.iter_mut().find(|one| one.labels.space == space && one.runs())
        {
            self.tell_of(space, format!("{} crashes", found.labels.generation));
            self.kill(found, KILLED);
        }
    }

    fn kill(&self, container: &mut Container, status: i32) {
        let Some(agent) = container.agent() else { return };
        self.network.disconnect(agent.address);
        self.oracle.lock().ended(container.labels.space, container.labels.generation);
        container.program = Program::Killed(status);
    }

    /// Deletes all containers and volumes of an engine without power.
    pub(crate) fn lose_disk(&self) {
        let mut contents = self.contents.lock();
        contents.containers.clear();
        contents.used.clear();
        contents.workplaces.clear();
        contents.journal.clear();
        for volume in std::mem::take(&mut contents.volumes) {
            self.oracle.lock().volume_lost(&read_files(&self.path(volume)));
            self.delete(volume);
        }
        self.oracle.lock().keeper_lost(self.server);
    }

    /// Returns whether a volume exists, and no container has it.
    pub(crate) fn is_unused(&self, volume: Uuid) -> bool {
        let contents = self.contents.lock();
        contents.volumes.contains(&volume) && !contents.containers.iter().any(|one| one.has(volume))
    }

    /// Deletes a volume without a word to the server, as a prune does.
    pub(crate) fn lose_volume(&self, volume: Uuid) {
        assert!(self.contents.lock().forget(volume), "the engine lacks the volume");
        self.contents.lock().workplaces.remove(&volume);
        self.contents.lock().journal.clear();
        self.oracle.lock().volume_lost(&read_files(&self.path(volume)));
        self.delete(volume);
    }

    fn path(&self, volume: Uuid) -> PathBuf {
        self.disk.join(volume.to_string())
    }

    /// Moves a volume out of the oracle's sight. Unlike a deletion, that cannot fail because a thread still writes.
    /// Returns its new place.
    fn delete(&self, volume: Uuid) -> PathBuf {
        let aside = self.disk.with_file_name(Uuid::new_v4().to_string());
        fs::rename(self.path(volume), &aside).unwrap();
        aside
    }

    fn tell(&self, event: String) {
        self.story.add(format_args!("{}: {event}", NAMES[self.server]));
    }

    /// Tells an event that concerns only one space or volume.
    fn tell_of(&self, subject: Uuid, event: String) {
        self.story.add_about(Some(subject), format_args!("{}: {event}", NAMES[self.server]));
    }

    fn check_room(&self) -> Result<(), Error> {
        match self.faults.lock().is_full {
            true => Err(Error::DiskFull { platform: PLATFORM, cause: "no room".to_owned() }),
            false => Ok(()),
        }
    }

    /// Creates a container, unless it exists.
    fn create(&self, labels: &Labels, spec: &InstanceSpec) -> Result<(), StartError> {
        spec.check()?;
        if let Some(found) =
            self.instances().into_iter().find(|one| one.labels.space == labels.space)
        {
            return check_reuse(found, labels);
        }
        self.check_room()?;
        self.contents.lock().journal.push(Change::Created(labels.clone()));
        self.contents.lock().containers.push(Container {
            labels: labels.clone(),
            is_helper: spec.launch.helper,
            mounts: mounts_of(spec),
            program: Program::Created(Box::new(spec.launch.clone())),
            pauses: 0,
            is_paused: false,
        });
        Ok(())
    }

    /// Starts the agent of a container, unless it has been started.
    fn run(&self, labels: &Labels) -> Result<Instance, StartError> {
        let Contents { containers, used, workplaces, agents, .. } = &mut *self.contents.lock();
        let Some(at) = containers.iter().position(|one| one.labels == *labels) else {
            return Err(PLATFORM.unknown("start a container", "it was removed").into());
        };
        let Container { program: Program::Created(launch), mounts, is_helper, .. } =
            &containers[at]
        else {
            return Ok(containers[at].instance());
        };
        let Labels { space, generation, .. } = *labels;
        let is_in_the_way = |other: &&Container| {
            let shares = mounts.values().any(|volume| other.has(*volume));
            shares && other.runs() && !is_helper
        };
        if let Some(other) = containers.iter().find(is_in_the_way) {
            let cause = format!("{} uses the volume", other.labels);
            self.tell_of(space, "a start finds its volume in use".to_owned());
            containers.remove(at);
            return Err(StartError::Mount { cause });
        }
        if !is_helper {
            self.tell_of(space, format!("{generation} starts"));
            let volume = containers[at].workplace().filter(|volume| used.contains(volume));
            let files = volume.map(|volume| read_files(&self.path(volume)));
            self.oracle.lock().started(space, generation, files);
            workplaces.extend(containers[at].workplace().map(|volume| (volume, space)));
        }
        used.extend(mounts.values());
        *agents += 1;
        let address = SocketAddr::from(([10, 255, 0, u8::try_from(self.server).unwrap()], *agents));
        let volumes = mounts.values().map(|id| (*id, self.path(*id))).collect();
        let agent = Agent::start(&self.network, self.server, address, (**launch).clone(), volumes);
        containers[at].program = Program::Started(agent);
        Ok(containers[at].instance())
    }

    fn stop(&self, wanted: &Instance) -> Result<Stopped, StopError> {
        let Contents { containers, writes_at_stops, journal, .. } = &mut *self.contents.lock();
        let Some(at) = containers.iter().position(|one| one.instance().id == wanted.id) else {
            return Ok(Stopped::Gone);
        };
        if containers[at].labels != wanted.labels {
            let (id, wanted) = (wanted.id.to_string(), Box::new(wanted.labels.clone()));
            return Err(StopError::Foreign { id, wanted });
        }
        let container = containers.remove(at);
        journal.push(Change::removal_of(&container));
        if !container.is_helper {
            let Labels { space, generation, .. } = container.labels;
            if *writes_at_stops && container.runs() && self.oracle.lock().counts(space, generation)
            {
                let content = format!("{:.4}/{generation}", space.to_string());
                let volume = container.workplace().expect("the space keeps no files");
                fs::write(self.path(volume).join("stop"), &content).unwrap();
                self.oracle.lock().written(space, "stop", &content);
            }
            self.tell_of(space, format!("{generation} is removed"));
            self.oracle.lock().ended(space, generation);
        }
        Ok(match container.instance().state {
            State::Created => Stopped::NeverStarted,
            State::Running => Stopped::Ended(Ended { status: Some(0), ..Ended::default() }),
            State::Ended(ended) => Stopped::Ended(ended),
        })
    }

    fn ensure_volume(&self, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let volume = spec.id;
        if !self.contents.lock().volumes.contains(&volume) {
            if spec.has_files {
                return Err(VolumeError::Missing { name: spec.name.clone() });
            }
            self.check_room()?;
            self.tell_of(volume, format!("volume {:.8} is created", volume.to_string()));
            fs::create_dir_all(self.path(volume)).unwrap();
            self.contents.lock().volumes.insert(volume);
            self.contents.lock().journal.retain(|change| !change.removes(volume));
        }
        Ok(())
    }

    fn remove_volume(&self, volume: Uuid) -> Result<(), VolumeError> {
        let mut contents = self.contents.lock();
        if let Some(user) = contents.containers.iter().find(|one| one.has(volume)) {
            return Err(VolumeError::InUse { volume, by: user.labels.to_string() });
        }
        let was_used = contents.used.contains(&volume);
        if contents.forget(volume) {
            self.tell_of(volume, format!("volume {:.8} is removed", volume.to_string()));
            let files = read_files(&self.path(volume));
            let aside = self.delete(volume);
            let space = contents.workplaces.get(&volume).copied().filter(|_| !files.is_empty());
            contents.removed.extend(space.map(|space| (volume, space)));
            contents.journal.push(Change::VolumeRemoved { volume, was_used, aside });
            self.oracle.lock().volume_removed(&files);
        }
        Ok(())
    }
}

/// Returns the volumes of a specification and its system, by their mount points.
fn mounts_of(spec: &InstanceSpec) -> BTreeMap<String, Uuid> {
    let system = spec.system.as_ref().map(|system| (ROOT.to_owned(), system.volume.id));
    spec.mounts.iter().map(|mount| (mount.path.clone(), mount.volume.id)).chain(system).collect()
}

/// Returns an error unless a start may use the instance of its space that it has found.
fn check_reuse(found: Instance, wanted: &Labels) -> Result<(), StartError> {
    match found.state {
        _ if found.labels.owner != wanted.owner => Err(StartError::Elsewhere(found.into())),
        _ if found.labels.generation < wanted.generation => Err(StartError::Older(found.into())),
        _ if found.labels.generation > wanted.generation => Err(StartError::Newer(found.into())),
        _ if found.labels.config_hash != wanted.config_hash => Err(StartError::ConfigHash {
            wanted: wanted.config_hash.clone(),
            found: found.labels.config_hash,
        }),
        State::Ended(ended) => Err(StartError::Ended { ended }),
        _ => Ok(()),
    }
}
