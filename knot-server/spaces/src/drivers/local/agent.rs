//! The agent as a program on disk, and as a child process.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::{fs::OpenOptionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use knot_core::agent::{ADDRESSES_VARIABLE, TREES_VARIABLE, files::HOME};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{
    embedded, failed,
    files::{self, SpaceDirectory},
    homes,
    isolation::Level,
    process::Process,
    sandbox::Sandbox,
    volumes, with_path,
};
use crate::drivers::{InstanceSpec, Owner, StartError};

/// Variables that a space inherits from the server's environment. All others may be secret.
const INHERITED: [&str; 4] = ["PATH", "LANG", "LC_ALL", "TZ"];
/// Variables that a space inherits in addition if it is not isolated, and so runs as the server's
/// user.
const INHERITED_BY_USER: [&str; 4] = ["USER", "LOGNAME", "SHELL", "TMPDIR"];
/// Name of the file with the addresses of servers, next to the agent. All spaces can read it.
pub(super) const ADDRESSES: &str = "addresses";
/// How often to try to start a program while its file is busy.
const MAX_SPAWN_ATTEMPTS: u32 = 50;

/// The agent of a space, and what it is started with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AgentCommand {
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<String>,
    pub(super) home: PathBuf,
    /// All environment variables except for `HOME`.
    pub(super) environment: BTreeMap<String, String>,
    /// Maximum number of processes and threads, if the space has a Unix user for itself.
    pub(super) max_processes: u64,
}

impl AgentCommand {
    /// Returns the command for a space that is isolated at this level, if at all.
    pub(super) fn new(
        program: PathBuf,
        directory: &SpaceDirectory,
        spec: &InstanceSpec,
        owner: Owner,
        level: Option<Level>,
    ) -> serde_json::Result<Self> {
        let inherited_by_user = INHERITED_BY_USER.iter().filter(|_| level.is_none());
        let mut environment: BTreeMap<_, _> = INHERITED
            .iter()
            .chain(inherited_by_user)
            .filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?)))
            .collect();
        if level == Some(Level::Files) {
            // The space cannot use `/tmp`.
            let temporary = directory.temporary().to_string_lossy().into_owned();
            environment.insert("TMPDIR".to_owned(), temporary);
        }
        environment.extend(spec.full_environment(owner)?);
        let addresses = program.with_file_name(ADDRESSES).to_string_lossy().into_owned();
        environment.insert(ADDRESSES_VARIABLE.to_owned(), addresses);
        let (home, max_processes) = (directory.home(), spec.process_limit());
        Ok(Self { program, arguments: Vec::new(), home, environment, max_processes })
    }

    /// Tells the agent the paths of its home and volumes below `data`. A helper gets the home that it
    /// serves, and with it the Unix user of that space.
    pub(super) fn with_trees(
        mut self,
        data: &Path,
        spec: &InstanceSpec,
    ) -> serde_json::Result<Self> {
        if let Some(home) = &spec.home {
            self.home = homes::path(data, home);
        }
        let ids = spec.mounts.iter().map(|mount| mount.volume.id);
        let mut trees: BTreeMap<_, _> = ids.map(|id| (id, volumes::data(data, id))).collect();
        trees.insert(HOME, self.home.clone());
        self.environment.insert(TREES_VARIABLE.to_owned(), serde_json::to_string(&trees)?);
        Ok(self)
    }

    /// Returns the files that the spaces of all users share: the agent, and the addresses of servers.
    pub(super) fn shared_files(&self) -> [PathBuf; 2] {
        [self.program.clone(), self.program.with_file_name(ADDRESSES)]
    }

    /// Returns the command for a process that is already isolated, or that need not be.
    pub(super) fn to_command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(&self.arguments)
            .env_clear()
            .env("HOME", &self.home)
            .envs(&self.environment)
            .current_dir(&self.home)
            .stdin(Stdio::null());
        command
    }
}

/// Writes the agent to `directory` if this build of it is not there yet, and returns its path.
pub(super) fn install(directory: &Path, agent: &[u8]) -> io::Result<PathBuf> {
    // Concurrent starts would write the same temporary file.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let path = directory.join(format!("knot-agent-{:016x}", knot_agent_binary::hash_of(agent)));
    let _installing = INSTALLING.lock();
    let is_installed = fs::metadata(&path).is_ok_and(|found| found.len() == agent.len() as u64);
    if !is_installed {
        files::create_private_dir(directory)?;
        files::copy_atomically(&path, embedded::reader(agent), 0o755)?;
    }
    // A sandbox can show only files that exist when it is built.
    let addresses = directory.join(ADDRESSES);
    if !addresses.exists() {
        files::write_atomically(&addresses, b"{}", 0o644)?;
    }
    Ok(path)
}

/// Starts the agent, or the launcher with this sandbox, as the leader of its own process group. Its
/// output goes to `log`.
pub(super) fn spawn(
    mut command: Command,
    sandbox: Option<&Sandbox>,
    log: &Path,
) -> Result<(Child, Process), StartError> {
    // The agent must append, so that the server can truncate the file in between.
    let open = || {
        OpenOptions::new().append(true).create(true).mode(0o600).open(log).and_then(|log| {
            log.set_len(0)?;
            Ok((log.try_clone()?, log))
        })
    };
    let (output, errors) = open().map_err(with_path(log)).map_err(failed("open the log"))?;
    command.stdout(output).stderr(errors).process_group(0);
    let mut child = retry_while_busy(|| command.spawn()).map_err(|error| {
        let program = Path::new(command.get_program());
        StartError::Agent { cause: with_path(program)(error).to_string() }
    })?;
    match identify(&mut child, sandbox) {
        Ok(process) => Ok((child, process)),
        Err(error) => {
            // Its id was not reused, because it is a child that was not waited for. The signal
            // fails only if the process has ended.
            let _ = child.kill().and_then(|()| child.wait());
            Err(failed("start the agent's process")(error).into())
        }
    }
}

/// Completes a start. Without the result, the server could not recognise the process later.
fn identify(child: &mut Child, sandbox: Option<&Sandbox>) -> io::Result<Process> {
    let process = Process::of(child.id())?.ok_or_else(|| io::Error::other("it is not in /proc"))?;
    if let (Some(sandbox), Some(mut stdin)) = (sandbox, child.stdin.take()) {
        stdin.write_all(&sandbox.to_bytes()?)?;
    }
    Ok(process)
}

/// Tries to start a program, and retries while its file is busy: when another thread forks, its
/// child may briefly hold open a file that was just written.
pub(super) fn retry_while_busy<T>(mut start: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    for _ in 1..MAX_SPAWN_ATTEMPTS {
        match start() {
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                std::thread::park_timeout(Duration::from_millis(20));
            }
            done => return done,
        }
    }
    start()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_starts_all_get_the_whole_agent() {
        let (directory, agent) = (tempfile::tempdir().unwrap(), vec![7; 4 << 20]);
        let together = std::sync::Barrier::new(8);
        let start = || {
            together.wait();
            let path = install(directory.path(), &agent).unwrap();
            assert!(fs::read(path).unwrap() == agent);
        };
        std::thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(start))));
    }
}
