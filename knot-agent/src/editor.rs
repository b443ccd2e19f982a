//! The editor in the browser: finds or receives its files, starts it at the first request, and connects to it.
//!
//! It listens on a Unix socket, so it is not among the space's ports, and other spaces cannot reach it.

pub(crate) mod preferences;
mod release;

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use knot_protocol::agent::{CommandSpec, query::EditorState};
use knot_protocol::net::lanes::Receiver;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    sync::{Mutex, Semaphore},
    task::JoinHandle,
    time::{Instant, sleep, timeout_at},
};
use uuid::Uuid;

use self::{preferences::Preferences, release::Copies};
use crate::{
    interpreter::program,
    output::{Sink, Tail},
    script::{Error, Shell},
};

/// The place of its settings and extensions, below a directory that outlasts a stop.
pub(crate) const DATA: &str = ".local/share/code-server";
/// The place of the script that keeps the space's variables, below the scratch directory.
const PRELOAD: &str = "run/environment.cjs";
/// How long a request waits for the start. The browser then gets a page that asks again.
const START_PATIENCE: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// knot checks the rights, and serves the space's other ports. The editor asks nothing of other hosts by itself.
const FLAGS: &str = "--auth=none --socket-mode=600 --disable-proxy --disable-telemetry --disable-update-check \
    --disable-workspace-trust --disable-getting-started-override --ignore-last-opened";

/// The editor of this space.
#[derive(Debug)]
pub(crate) struct Editor {
    shell: Shell,
    /// The directory that it opens.
    folder: PathBuf,
    /// The directory with its settings and extensions.
    data: PathBuf,
    /// A directory that only this run of the agent uses.
    scratch: PathBuf,
    preferences: Option<Arc<Preferences>>,
    copies: Copies,
    receiving: Semaphore,
    running: Mutex<Option<Run>>,
}

/// One run of the editor's program.
#[derive(Debug)]
struct Run {
    /// Ends with the program, and returns why it has ended.
    task: JoinHandle<String>,
    has_page: bool,
}

/// The editor cannot be reached now.
pub(crate) type Unavailable = EditorState;

impl Editor {
    /// `kept` is a directory that outlasts a stop.
    pub(crate) fn new(
        shell: Shell,
        folder: PathBuf,
        kept: &Path,
        preferences: Option<Arc<Preferences>>,
    ) -> Self {
        let scratch =
            std::env::temp_dir().join(format!("knot-editor-{:08x}", Uuid::new_v4().as_fields().0));
        let (data, copies) = (kept.join(DATA), Copies::new(&scratch));
        let (receiving, running) = (Semaphore::new(1), Mutex::default());
        Self { shell, folder, data, scratch, preferences, copies, receiving, running }
    }

    /// Connects to the editor. If it does not run, starts the release for this machine among these.
    pub(crate) async fn connect(
        &self,
        releases: &BTreeMap<String, String>,
    ) -> Result<UnixStream, Unavailable> {
        let (socket, end) = (self.scratch.join("run/socket"), Instant::now() + START_PATIENCE);
        let mut running = self.running.lock().await;
        running.take_if(|run| run.task.is_finished());
        if running.is_none() {
            *running = Some(Run { task: self.start(releases, &socket)?, has_page: false });
        }
        loop {
            if let Some(run) = running.as_mut().filter(|run| !run.has_page) {
                run.has_page =
                    timeout_at(end, has_page(&socket)).await.is_ok_and(|has| has.unwrap_or(false));
            }
            if running.as_ref().is_some_and(|run| run.has_page)
                && let Ok(stream) = UnixStream::connect(&socket).await
            {
                return Ok(stream);
            } else if let Some(ended) = running.take_if(|run| run.task.is_finished()) {
                return Err(EditorState::Failed(ended.task.await.unwrap_or_default()));
            } else if Instant::now() >= end {
                return Err(EditorState::Coming);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Unpacks the archive with this checksum from a stream, once `accept` has asked for it.
    pub(crate) async fn receive(
        &self,
        checksum: &str,
        accept: impl Future<Output = bool>,
        archive: Receiver,
    ) -> EditorState {
        let Ok(_turn) = self.receiving.try_acquire() else { return EditorState::Coming };
        if !accept.await {
            return EditorState::Coming;
        }
        let unpacked = async {
            self.create_scratch()?;
            self.copies.unpack(checksum, archive).await
        };
        match unpacked.await {
            Ok(()) => EditorState::Coming,
            Err(error) => EditorState::Failed(format!(
                "cannot copy the editor into the space: {error}; it needs about 500 MB there"
            )),
        }
    }

    fn start(
        &self,
        releases: &BTreeMap<String, String>,
        socket: &Path,
    ) -> Result<JoinHandle<String>, Unavailable> {
        let architecture = std::env::consts::ARCH;
        let checksum = releases.get(architecture).ok_or_else(|| {
            EditorState::Failed(format!(
                "the cluster has no editor for {architecture}: ask an admin to add one"
            ))
        })?;
        let root = self.copies.find(checksum)?;
        let failed = |error| {
            EditorState::Failed(format!(
                "cannot prepare the editor in {}: {error}",
                self.scratch.display()
            ))
        };
        self.create_scratch().map_err(failed)?;
        let base = [
            root.join("lib/node").display().to_string(),
            root.display().to_string(),
            format!("--user-data-dir={}", self.data.display()),
            format!("--config={}", self.scratch.join("run/config.yaml").display()),
        ];
        let mut words = base.to_vec();
        words.insert(1, format!("--require={}", self.scratch.join(PRELOAD).display()));
        words.extend(FLAGS.split(' ').map(str::to_owned));
        words.extend([format!("--socket={}", socket.display()), self.folder.display().to_string()]);
        let spec = CommandSpec { environment: self.variables(), ..program(&words) };
        let (shell, data, preferences) =
            (self.shell.clone(), self.data.clone(), self.preferences.clone());
        Ok(tokio::spawn(async move {
            if let Some(preferences) = preferences {
                preferences.write_settings(&data).await;
                tokio::spawn(async move { preferences.install_extensions(&base, &data).await });
            }
            let job = shell.start(&spec, Sink::Nowhere, Sink::Nowhere, &Tail::default());
            match async { job?.finished().await }.await {
                Ok(_) => "the editor has ended: open it again".to_owned(),
                Err(error) => explain(&error),
            }
        }))
    }

    /// Returns the variables with which the editor turns links to `localhost` into the space's ports.
    fn variables(&self) -> BTreeMap<String, String> {
        let resolved = self.shell.context.resolve(&program(&["/proc/self/exe"])).ok();
        let pattern =
            resolved.and_then(|mut all| all.environment.remove(OsStr::new("KNOT_PORT_URL")));
        let pattern =
            pattern.map(|pattern| pattern.to_string_lossy().replace("{port}", "{{port}}"));
        pattern.map(|pattern| ("VSCODE_PROXY_URI".to_owned(), pattern)).into_iter().collect()
    }

    fn create_scratch(&self) -> io::Result<()> {
        let run = self.scratch.join("run");
        if !run.exists() {
            DirBuilder::new().recursive(true).mode(0o711).create(&self.scratch)?;
            DirBuilder::new().mode(0o700).create(&run)?;
            self.shell.context.give(&run)?;
        }
        create_once(&self.scratch.join(PRELOAD), include_bytes!("editor/environment.cjs"))?;
        // Otherwise the first start would write a password into it, while extensions are installed.
        create_once(&run.join("config.yaml"), b"auth: none\n")
    }

    /// Removes the files of this run.
    pub(crate) fn clean_up(&self) {
        fs::remove_dir_all(&self.scratch).ok();
    }
}

/// Writes a file, unless it exists.
fn create_once(path: &Path, content: &[u8]) -> io::Result<()> {
    match fs::File::create_new(path) {
        // The next attempt must not find a partial file.
        Ok(mut file) => io::Write::write_all(&mut file, content).inspect_err(|_| {
            fs::remove_file(path).ok();
        }),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns whether the editor serves its page. It listens a moment before it does.
async fn has_page(socket: &Path) -> io::Result<bool> {
    let (mut stream, mut reply) = (UnixStream::connect(socket).await?, [0; 12]);
    stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").await?;
    stream.read_exact(&mut reply).await?;
    Ok(!reply.ends_with(b"404"))
}

/// Returns why the editor has failed, for users.
fn explain(error: &Error) -> String {
    let cause = error.to_string();
    let signs = ["GLIBC", "shared librar", "Error relocating", "No such file", "not found"];
    let is_loading = matches!(
        error,
        Error::Start(_) | Error::Exit(knot_protocol::agent::Exit::Code(1 | 126 | 127), _)
    );
    match is_loading && signs.iter().any(|sign| cause.contains(sign)) && !cause.contains("ENOENT") {
        true => format!(
            "the editor cannot run in this image: it needs glibc 2.28 or later and libstdc++, as in Debian 10 or \
             Ubuntu 20.04, and Alpine lacks them. Use a terminal, or another image ({cause})"
        ),
        false => format!("the editor has failed: {cause}"),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, io::ErrorKind};

    use super::create_once;

    #[test]
    fn an_existing_file_is_kept_and_other_failures_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        create_once(&path, b"first").unwrap();
        create_once(&path, b"second").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "first");
        let error = create_once(&directory.path().join("missing/file"), b"").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::NotFound);
    }
}
