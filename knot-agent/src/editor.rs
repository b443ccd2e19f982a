//! The editor in the browser: finds or receives its files, starts it at the first request, and connects to it.
//!
//! It listens on a Unix socket, so it is not among the space's ports, and other spaces cannot reach it.

mod extension;
mod page;
pub(crate) mod preferences;
mod release;
pub(crate) mod windows;
mod withheld;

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

use knot_protocol::agent::{files::OWN_PROGRAM, query::EditorState};
use rustix::fs::{Access, access};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    sync::{Mutex, Semaphore},
    task::JoinHandle,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::{preferences::Preferences, release::Copies, windows::Windows};
use crate::{
    interpreter::program,
    output::{Sink, Tail},
    script::{Error, Shell},
    stream::Receiver,
    temporary,
};

/// The place of its settings and extensions, below a directory that outlasts a stop.
pub(crate) const DATA: &str = ".local/share/code-server";
/// Environment variable of the editor and its terminals with the space's `BROWSER`, which VS Code would replace.
pub(crate) const BROWSER_VARIABLE: &str = "KNOT_EDITOR_BROWSER";
/// The variables that tell error overlays which editor to open. They do not find this one by themselves.
const OVERLAY_VARIABLES: [&str; 2] = ["LAUNCH_EDITOR", "REACT_EDITOR"];
/// The place of its socket, below the scratch directory.
const SOCKET: &str = "run/socket";
/// The place of the script that keeps the space's variables and watches the agent, below the scratch directory.
const PRELOAD: &str = "run/environment.cjs";
/// The place of the script that restores the [`withheld`] variables, below the scratch directory.
const RESTORE: &str = "run/withheld.cjs";
/// How long a request waits for the files and the start. The browser then gets a page that asks again.
const START_PATIENCE: Duration = Duration::from_secs(20);
/// How long the editor may take to accept a connection. The agent then ends it.
const ACCEPT_LIMIT: Duration = Duration::from_secs(180);
/// Maximum number of starts in a row. On a busy machine, code-server gives up waiting for its second process.
const MAX_STARTS: u8 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often to check whether the home has filled the shared volume.
const COPY_INTERVAL: Duration = Duration::from_millis(50);
/// knot checks the rights, and serves the space's other ports. The editor asks nothing of other hosts by itself.
const FLAGS: &str = "--auth=none --socket-mode=600 --disable-proxy --disable-telemetry --disable-update-check \
    --disable-workspace-trust --disable-getting-started-override --ignore-last-opened";

/// The editor of this space.
#[derive(Debug)]
pub(crate) struct Editor {
    pub(crate) windows: Windows,
    shell: Shell,
    /// The directory that it opens.
    folder: PathBuf,
    /// The directory with its settings and extensions.
    data: PathBuf,
    /// A directory that only this run of the agent uses, for the socket and small files.
    scratch: PathBuf,
    /// Another such directory, or the same one, with room for a copy of the editor.
    temporary: PathBuf,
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
    stop: CancellationToken,
    /// The directory of its release.
    root: PathBuf,
    /// The number of starts in a row, including this one.
    starts: u8,
    has_page: bool,
    /// When the first request since the last connection began to wait.
    awaited_since: Option<Instant>,
}

impl Run {
    /// Connects, if the editor serves its page by `end`. Fails if it once did, and has lost its socket or its files.
    async fn connect(&mut self, socket: &Path, end: Instant) -> io::Result<Option<UnixStream>> {
        if !self.has_page {
            self.has_page = matches!(timeout_at(end, has_page(socket)).await, Ok(Ok(true)));
        }
        if !self.has_page {
            return Ok(None);
        } else if matches!(self.root.try_exists(), Ok(false)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        match UnixStream::connect(socket).await {
            Ok(stream) => {
                (self.starts, self.awaited_since) = (0, None);
                Ok(Some(stream))
            }
            Err(error) => match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => Err(error),
                _ => Ok(None),
            },
        }
    }

    /// Ends the program if it still runs, and returns why it has ended.
    async fn end(&mut self) -> String {
        self.stop.cancel();
        (&mut self.task).await.unwrap_or_default()
    }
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
        let name = format!("{}editor-{:08x}", temporary::PREFIX, Uuid::new_v4().as_fields().0);
        let scratch = temporary::create(|parent| {
            access(parent, Access::WRITE_OK)?;
            let scratch = parent.join(&name);
            temporary::for_socket(&scratch, SOCKET).map(|_| scratch)
        });
        let temporary = temporary::for_programs().join(&name);
        let scratch = scratch.unwrap_or_else(|_| temporary.clone());
        let (data, copies) = (kept.join(DATA), Copies::new(&temporary));
        let (receiving, running) = (Semaphore::new(1), Mutex::default());
        Self {
            windows: Windows::default(),
            shell,
            folder,
            data,
            scratch,
            temporary,
            preferences,
            copies,
            receiving,
            running,
        }
    }

    /// Connects to the editor. If it does not run, starts the release for this machine among these.
    pub(crate) async fn connect(
        &self,
        releases: &BTreeMap<String, String>,
    ) -> Result<UnixStream, Unavailable> {
        let scratch = temporary::for_socket(&self.scratch, SOCKET);
        let scratch = scratch.as_ref().unwrap_or(&self.scratch);
        let (socket, end) = (scratch.join(SOCKET), Instant::now() + START_PATIENCE);
        let mut running = self.running.lock().await;
        let mut starts = 0;
        loop {
            let Some(run) = running.as_mut() else {
                match self.start(releases, &socket, starts + 1) {
                    // The browser would ask again only after seconds.
                    Err(EditorState::Coming) if Instant::now() < end => sleep(COPY_INTERVAL).await,
                    started => *running = Some(started?),
                }
                continue;
            };
            let since = *run.awaited_since.get_or_insert_with(Instant::now);
            let is_lost = run.task.is_finished()
                || match run.connect(&socket, end).await {
                    Ok(Some(stream)) => return Ok(stream),
                    Ok(None) => false,
                    Err(_) => true,
                };
            let is_late = Instant::now() >= end;
            if is_lost || (is_late && since.elapsed() >= ACCEPT_LIMIT) {
                let why = run.end().await;
                tracing::warn!(%why, "the editor has ended");
                starts = run.starts;
                *running = None;
                if !is_lost || starts >= MAX_STARTS {
                    return Err(EditorState::Failed(why));
                }
            } else if is_late {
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
            DirBuilder::new().recursive(true).mode(0o711).create(&self.temporary)?;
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
        starts: u8,
    ) -> Result<Run, Unavailable> {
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
        let serving = page::install(&self.scratch.join("page")).map_err(failed)?;
        for script in [serving, self.scratch.join(PRELOAD), self.scratch.join(RESTORE)] {
            words.insert(1, format!("--require={}", script.display()));
        }
        words.extend(FLAGS.split(' ').map(str::to_owned));
        let extensions = self.scratch.join("extensions");
        match extension::install(&root, &extensions) {
            Ok(()) => words.push(format!("--builtin-extensions-dir={}", extensions.display())),
            Err(error) => tracing::warn!(%error, "the editor lacks knot's extensions"),
        }
        words.extend([format!("--socket={}", socket.display()), self.folder.display().to_string()]);
        let mut variables = self.variables();
        variables.extend([page::variable(&root, &self.data)]);
        let (shell, data, preferences) =
            (self.shell.clone(), self.data.clone(), self.preferences.clone());
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            if let Some(preferences) = preferences {
                stopped.run_until_cancelled(preferences.write_settings(&data)).await;
                tokio::spawn(async move { preferences.install_extensions(&base, &data).await });
            }
            let mut spec = withheld::command(&shell, &words).await;
            spec.environment.extend(variables);
            let job = shell.start_with_input(&spec, Sink::Nowhere, Sink::Stderr, &Tail::default());
            let ended = async {
                // The editor ends with its input, which the kernel closes even if the agent is killed.
                let (job, _input) = job?;
                job.finished_or_stopped(&stopped).await
            };
            match ended.await {
                Ok(_) => "the editor has ended: open it again".to_owned(),
                Err(Error::Cancelled) => {
                    "the editor accepted no connection, so knot has ended it: read the space's log, and open it again".to_owned()
                }
                Err(error) => explain(&error),
            }
        });
        Ok(Run { task, stop, root, starts, has_page: false, awaited_since: None })
    }

    /// Returns the variables that lead links to `localhost` to the space's ports, and its programs to the user.
    fn variables(&self) -> BTreeMap<String, String> {
        let resolved = self.shell.context.resolve(&program(&[OWN_PROGRAM]));
        let all = resolved.map(|found| found.environment).unwrap_or_default();
        let value = |name: &str| Some(all.get(OsStr::new(name))?.to_string_lossy().into_owned());
        let ports = value("KNOT_PORT_URL").map(|pattern| pattern.replace("{port}", "{{port}}"));
        let overlays =
            OVERLAY_VARIABLES.map(|name| (name, value(name).or_else(|| Some("code".to_owned()))));
        [("VSCODE_PROXY_URI", ports), (BROWSER_VARIABLE, value("BROWSER"))]
            .into_iter()
            .chain(overlays)
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect()
    }

    fn create_scratch(&self) -> io::Result<()> {
        let run = self.scratch.join("run");
        if !run.exists() {
            DirBuilder::new().recursive(true).mode(0o711).create(&self.scratch)?;
            DirBuilder::new().mode(0o700).create(&run)?;
            self.shell.context.give(&run)?;
        }
        create_once(&self.scratch.join(PRELOAD), include_bytes!("editor/environment.cjs"))?;
        create_once(&self.scratch.join(RESTORE), include_bytes!("editor/withheld.cjs"))?;
        // Otherwise the first start would write a password into it, while extensions are installed.
        create_once(&run.join("config.yaml"), b"auth: none\n")
    }

    /// Removes the files of this run.
    pub(crate) fn clean_up(&self) {
        fs::remove_dir_all(&self.scratch).ok();
        fs::remove_dir_all(&self.temporary).ok();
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
