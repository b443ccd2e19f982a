//! Spaces whose agent a user starts by hand, on a machine without an engine that knot can use.
//!
//! There is nothing to query. A generation counts as running from its start until it is stopped,
//! and the connection of its agent shows the rest. After the stop, no server accepts the agent's
//! key. The driver stores one file for each space, below `manual/` in the data directory. It
//! contains the command that starts the agent.
//!
//! The agent has a day to connect, instead of a minute. There is no separate state for "waiting for
//! a user", because that is what `starting` means. Killing, crash detection, limits, logs and
//! volumes do not work, and templates that declare volumes are rejected.
//!
//! An agent's key lives as long as its process. So a second run of the same command is rejected:
//! restart the space to get a new command.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use knot_engine::{
    Driver, Ended, Engine, Error, Instance, InstanceSpec, Labels, LeftoversError, Owner, Platform,
    Progress, StartError, State, StopError, Stopped, VolumeError, VolumeSpec,
    error::EngineErrorExt as _,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{fence::check, local::files};
use crate::Archive;

/// The driver for the spaces of one server that users start by hand.
pub struct Manual {
    inner: Arc<Inner>,
}

struct Inner {
    owner: Owner,
    directory: PathBuf,
    /// Held while a file is read and then changed.
    lock: Mutex<()>,
}

/// What is stored for a started space.
#[derive(Serialize, Deserialize)]
struct Record {
    labels: Labels,
    /// The shell command that starts the agent. Secret, because it contains the agent's key.
    line: String,
}

impl Manual {
    /// Creates a driver that keeps its files below `data`. Nothing is written yet.
    #[must_use]
    pub fn new(owner: Owner, data: &Path) -> Self {
        let (directory, lock) = (data.join("manual"), Mutex::default());
        Self { inner: Arc::new(Inner { owner, directory, lock }) }
    }

    async fn blocking<T: Send + 'static, E: From<Error> + Send + 'static>(
        &self,
        action: &'static str,
        work: impl FnOnce(&Inner) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let inner = Arc::clone(&self.inner);
        tokio::task::spawn_blocking(move || work(&inner)).await.unwrap_or_else(|failure| {
            Err(failed(action)(io::Error::other(failure.to_string())).into())
        })
    }
}

impl Inner {
    fn path(&self, space: Uuid) -> PathBuf {
        self.directory.join(format!("{space}.json"))
    }

    fn read(&self, space: Uuid) -> io::Result<Option<Record>> {
        files::read_json(&self.path(space))
    }

    fn list(&self) -> io::Result<Vec<Instance>> {
        let entries = match fs::read_dir(&self.directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut found = Vec::new();
        for entry in entries {
            let name = entry?.file_name();
            let space = name.to_str().and_then(|name| name.strip_suffix(".json"));
            let Some(Ok(space)) = space.map(Uuid::try_parse) else { continue };
            match self.read(space) {
                Ok(Some(record)) if record.labels.owner == self.owner => {
                    found.push(instance(record.labels));
                }
                Ok(_) => {}
                Err(failure) => {
                    tracing::error!(%space, %failure, "unreadable state, space left alone");
                }
            }
        }
        Ok(found)
    }

    fn start_space(&self, spec: &InstanceSpec) -> Result<Instance, StartError> {
        let labels = spec.labels(self.owner);
        let failed = failed("write the agent's command");
        let _guard = self.lock.lock();
        let present =
            self.read(labels.space).map_err(failed)?.map(|record| instance(record.labels));
        if let Some(instance) = check(&labels, present.into_iter().collect())? {
            return Ok(instance);
        }
        let line = agent_command(spec, self.owner).map_err(failed)?;
        files::create_private_dir(&self.directory).map_err(failed)?;
        let record = Record { labels, line };
        files::write_json(&self.path(record.labels.space), &record).map_err(failed)?;
        Ok(instance(record.labels))
    }

    fn stop_space(&self, instance: &Instance) -> Result<Stopped, StopError> {
        let failed = failed("remove the agent's command");
        let _guard = self.lock.lock();
        let Some(record) = self.read(instance.labels.space).map_err(failed)? else {
            return Ok(Stopped::Gone);
        };
        instance.expect(Some(&record.labels))?;
        fs::remove_file(self.path(record.labels.space)).map_err(failed)?;
        Ok(Stopped::Ended(Ended::default()))
    }
}

fn instance(labels: Labels) -> Instance {
    Instance { id: labels.instance_id(), labels, state: State::Running }
}

/// Returns the shell command that starts the agent.
fn agent_command(spec: &InstanceSpec, owner: Owner) -> io::Result<String> {
    let mut command = String::new();
    for (name, value) in spec.full_environment(owner)? {
        let value = shlex::try_quote(&value).map_err(io::Error::other)?;
        command.push_str(&format!("{name}={value} "));
    }
    command.push_str("./knot-agent");
    Ok(command)
}

fn failed(action: &'static str) -> impl Fn(io::Error) -> Error + Copy {
    Platform::Manual.failed(action)
}

fn no_volumes(volume: &VolumeSpec) -> VolumeError {
    VolumeError::Kind {
        name: volume.name.clone(),
        kind: volume.kind.clone().unwrap_or_else(|| "any".to_owned()),
        platform: Platform::Manual,
    }
}

impl Driver for Manual {
    fn platform(&self) -> Platform {
        Platform::Manual
    }

    fn probe(&self) -> BoxFuture<'_, Result<Engine, Error>> {
        Box::pin(async { Ok(Engine { name: "manual".to_owned(), version: "none".to_owned() }) })
    }

    fn start<'a>(
        &'a self,
        spec: &'a InstanceSpec,
        progress: &'a Progress,
    ) -> BoxFuture<'a, Result<Instance, StartError>> {
        Box::pin(async move {
            spec.check()?;
            if let Some(mount) = spec.mounts.first() {
                return Err(no_volumes(&mount.volume).into());
            }
            let spec = spec.clone();
            let instance =
                self.blocking("start the space", move |inner| inner.start_space(&spec)).await?;
            progress.line("the agent can now be started by hand");
            Ok(instance)
        })
    }

    fn stop<'a>(
        &'a self,
        instance: &'a Instance,
        _grace: Duration,
    ) -> BoxFuture<'a, Result<Stopped, StopError>> {
        let instance = instance.clone();
        Box::pin(self.blocking("stop the space", move |inner| inner.stop_space(&instance)))
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<Instance>, Error>> {
        Box::pin(self.blocking("list spaces", |inner| inner.list().map_err(failed("list spaces"))))
    }

    fn ensure_volume<'a>(
        &'a self,
        volume: &'a VolumeSpec,
    ) -> BoxFuture<'a, Result<(), VolumeError>> {
        Box::pin(async move { Err(no_volumes(volume)) })
    }

    fn remove_volume(&self, _volume: Uuid) -> BoxFuture<'_, Result<(), VolumeError>> {
        Box::pin(async { Ok(()) })
    }

    fn remove_leftovers(&self, space: Uuid) -> BoxFuture<'_, Result<(), LeftoversError>> {
        Box::pin(self.blocking("remove the space", move |inner| {
            match inner.read(space).map_err(failed("read the state of the space"))? {
                Some(record) => Err(LeftoversError::InUse(Box::new(record.labels))),
                None => Ok(()),
            }
        }))
    }

    fn logs<'a>(
        &'a self,
        _instance: &'a Instance,
        _bytes: usize,
    ) -> BoxFuture<'a, Result<Vec<u8>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn agent_command(&self, space: Uuid) -> BoxFuture<'_, Result<Option<String>, Error>> {
        Box::pin(self.blocking("read the agent's command", move |inner| {
            let read = inner.read(space).map_err(failed("read the agent's command"));
            Ok(read?.filter(|record| record.labels.owner == inner.owner).map(|record| record.line))
        }))
    }

    fn agent_download<'a>(&'a self, server: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            // The first call compresses the agents, which takes a while.
            let agents = tokio::task::spawn_blocking(|| Some((Archive::own()?, Archive::others())));
            let (agent, others) = agents.await.ok()??;
            let url = agent.url_by_machine(others, server);
            Some(format!(
                "curl -fsS {url} | tar -xzO agent > knot-agent && chmod +x knot-agent && "
            ))
        })
    }
}
