//! A git host: git's own `http-backend` and a real `sshd`, on one address of this machine.
//!
//! It records each HTTP request. Programs in spaces report what they do with requests for [`Forge::signal`].

mod gitlab;
mod http;
mod ssh;

use std::{
    fs,
    net::{IpAddr, SocketAddr, TcpListener},
    path::Path,
    process::Command,
    sync::Arc,
    thread::JoinHandle,
};

use axum::serve::ListenerExt as _;
use tempfile::TempDir;
use tokio::sync::oneshot;

pub use self::http::Request;
use self::{gitlab::GitLab, http::Rules};
use crate::{commands::succeed, engine::have_programs, ports::port, wait::eventually};

/// A git host. It is stopped on drop.
pub struct Forge {
    /// The address of HTTP.
    pub address: SocketAddr,
    ssh: SocketAddr,
    rules: Arc<Rules>,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    directory: TempDir,
}

/// Stalls requests until it is dropped.
pub struct Hold(Arc<Rules>, String);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.held.send_modify(|held| held.retain(|part| *part != self.1));
    }
}

impl Forge {
    /// Starts a host on the network of this thread. If a program is missing, returns `None`, or panics in CI.
    pub fn start(ip: IpAddr) -> Option<Self> {
        if !have_programs(&["git", "ssh-keygen", ssh::SERVER]) {
            return None;
        }
        let directory = tempfile::tempdir().unwrap();
        let [address, ssh] = [(); 2].map(|()| SocketAddr::new(ip, port()));
        let listeners = [address, ssh].map(|address| TcpListener::bind(address).unwrap());
        let rules = Arc::new(Rules::new(directory.path()));
        let (router, configuration) = (http::router(&rules), ssh::configure(directory.path()));
        let (stop, stopped) = oneshot::channel();
        let serve = async move {
            let [http, ssh] = listeners.map(|listener| {
                listener.set_nonblocking(true).unwrap();
                tokio::net::TcpListener::from_std(listener).unwrap()
            });
            // Nagle's algorithm would add a delay that real hosts lack.
            let http = http.tap_io(|stream| drop(stream.set_nodelay(true)));
            tokio::spawn(axum::serve(http, router).into_future());
            tokio::spawn(ssh::serve(ssh, configuration));
            stopped.await.ok();
        };
        let thread = std::thread::spawn(|| {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build().unwrap().block_on(serve);
        });
        Some(Self { address, ssh, rules, server: Some((stop, thread)), directory })
    }

    /// Like [`Forge::start`], for a host with the habits of GitLab. The name of each repository must end in `.git`, and
    /// Git LFS needs a [token](Forge::protect).
    pub fn start_like_gitlab(ip: IpAddr) -> Option<Self> {
        let forge = Self::start(ip)?;
        forge.imitate_gitlab();
        Some(forge)
    }

    /// Gives a running host the habits of [`Forge::start_like_gitlab`].
    pub fn imitate_gitlab(&self) {
        *self.rules.gitlab.lock() = Some(GitLab::default());
    }

    fn gitlab<T>(&self, action: impl FnOnce(&mut GitLab) -> T) -> T {
        action(self.rules.gitlab.lock().as_mut().expect("a host like GitLab"))
    }

    /// Stores a file in Git LFS, and returns its pointer.
    pub fn store_large_file(&self, content: &[u8]) -> String {
        let (oid, size) = (self.gitlab(|host| host.store(content.to_vec().into())), content.len());
        format!("version https://git-lfs.github.com/spec/v1\noid sha256:{oid}\nsize {size}\n")
    }

    /// Returns the ids of the files in Git LFS.
    pub fn large_files(&self) -> Vec<String> {
        self.gitlab(|host| host.files.keys().cloned().collect())
    }

    /// Serves this number of requests for Git LFS, and then answers 429 for a second.
    pub fn limit_after(&self, requests: usize) {
        self.gitlab(|host| host.allowed = Some(requests));
    }

    /// Returns the number of requests that this limit has refused.
    pub fn limited_requests(&self) -> usize {
        self.gitlab(|host| host.refusals)
    }

    /// Closes all connections, and refuses new ones.
    pub fn stop(&mut self) {
        if let Some((stop, thread)) = self.server.take() {
            drop(stop);
            thread.join().ok();
        }
    }

    /// Returns the HTTP address of a path, such as `team/app`.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    /// Returns the SSH address of a path. Only [authorised](Forge::authorise) keys can use it.
    pub fn ssh_url(&self, path: &str) -> String {
        let user = String::from_utf8(succeed(Command::new("id").arg("-un"), &[])).unwrap();
        format!("ssh://{}@{}/{path}", user.trim(), self.ssh)
    }

    /// Lets a public key read and write all repositories.
    pub fn authorise(&self, key: &str) {
        ssh::authorise(self.directory.path(), key);
    }

    /// Lets HTTP serve the paths that begin with `prefix` only to clients whose password is `token`.
    pub fn protect(&self, prefix: &str, token: &str) {
        self.rules.tokens.lock().insert(format!("/{prefix}"), token.to_owned());
    }

    /// Answers each request whose path contains `part` with a status and a header.
    pub fn answer(&self, part: &str, status: u16, header: (&'static str, String)) {
        self.rules.answers.lock().insert(part.to_owned(), (status, header));
    }

    /// Stalls the requests whose path contains `part`.
    #[must_use]
    pub fn hold(&self, part: &str) -> Hold {
        self.rules.held.send_modify(|held| held.push(part.to_owned()));
        Hold(Arc::clone(&self.rules), part.to_owned())
    }

    /// Returns a BusyBox command that requests `/signal/NAME`, and waits for the response.
    pub fn signal(&self, name: &str) -> String {
        format!("wget -q -O /dev/null {}", self.url(&format!("signal/{name}")))
    }

    /// Returns the requests so far whose path contains `part`, including stalled ones.
    pub fn requests(&self, part: &str) -> Vec<Request> {
        let requests = self.rules.requests.lock();
        requests.iter().filter(|request| request.path.contains(part)).cloned().collect()
    }

    /// Waits for this number of requests whose path contains `part`.
    #[track_caller]
    pub fn wait_for(&self, part: &str, count: usize) {
        eventually(part, || (self.requests(part).len() >= count).then_some(()));
    }

    /// Commits files to `main`, and creates the repository if necessary. Returns the commit.
    ///
    /// A file that begins with `#!` is executable. `Subproject commit ID` is a submodule.
    pub fn commit(&self, repository: &str, files: &[(&str, &str)]) -> String {
        self.commit_to(repository, "refs/heads/main", files)
    }

    /// Like [`Forge::commit`], but points another ref to the commit. Its parent is `main`.
    pub fn commit_to(&self, repository: &str, reference: &str, files: &[(&str, &str)]) -> String {
        let path = self.directory.path().join(repository);
        let mut stream = format!("commit {reference}\ncommitter forge <> now\ndata 4\nseed\n");
        if path.exists() {
            stream += "from refs/heads/main^0\n";
        } else {
            fs::create_dir_all(&path).unwrap();
            self.git(repository, &["init", "--bare", "--initial-branch=main", "--template="]);
        }
        for (name, content) in files {
            let mode = if content.starts_with("#!") { 755 } else { 644 };
            stream += &match content.strip_prefix("Subproject commit ") {
                Some(commit) => format!("M 160000 {commit} {name}\n"),
                None => format!("M {mode} inline {name}\ndata {}\n{content}\n", content.len()),
            };
        }
        succeed(git(&path).args(["fast-import", "--date-format=now"]), stream.as_bytes());
        self.git(repository, &["rev-parse", reference])
    }

    /// Runs git in a repository of the host, and returns its stdout without the last line break.
    #[track_caller]
    pub fn git(&self, repository: &str, arguments: &[&str]) -> String {
        let output = succeed(git(&self.directory.path().join(repository)).args(arguments), &[]);
        String::from_utf8(output).unwrap().trim_end().to_owned()
    }
}

impl Drop for Forge {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns a git command that has none of this machine's settings.
fn git(directory: &Path) -> Command {
    let mut git = Command::new("git");
    git.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    git.env("GIT_CONFIG_NOSYSTEM", "1").current_dir(directory);
    git
}
