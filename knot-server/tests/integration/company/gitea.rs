//! A real Gitea, on the network of the thread that starts it.

use std::{
    fs::{self, File},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use knot_test_support::{
    commands::{Process, stdout},
    engine::have_programs,
    logs::print_if_failed,
    ports::port,
    tools::tool,
    wait::eventually,
};
use serde_json::{Value, json};
use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/company/gitea.sh");
/// Gitea's only user, an admin.
pub(super) const USER: &str = "anna";
pub(super) const PASSWORD: &str = "tea-for-two-1";

/// The PEM files for HTTPS.
pub(super) struct Tls {
    pub(super) certificate: PathBuf,
    pub(super) key: PathBuf,
}

/// A running Gitea. It is stopped on drop.
pub(super) struct Gitea {
    /// The public address, without a final slash.
    pub(super) url: String,
    /// An access token of [`USER`] with all scopes.
    pub(super) token: String,
    /// The address of its SSH server, for the user `git`.
    pub(super) ssh: SocketAddr,
    /// Like `url`, but needs no name server.
    direct: String,
    process: Process,
    directory: TempDir,
}

impl Gitea {
    /// Starts Gitea under the name `host`. Returns `None` if it is not installed.
    pub(super) fn start(host: &str, listen: SocketAddr, tls: Option<&Tls>) -> Option<Self> {
        let program = tool("gitea/bin/gitea")?;
        have_programs(&["curl", "git", "ssh-keygen"]).then_some(())?;
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{host}:{}", listen.port());
        let ssh = SocketAddr::new(listen.ip(), port());
        let directory = tempfile::tempdir().unwrap();
        let log = File::create(directory.path().join("output")).unwrap();
        let mut command = Command::new(SCRIPT);
        command.arg(program).arg(&url).arg(listen.ip().to_string());
        command.args([listen, ssh].map(|address| address.port().to_string())).arg(PASSWORD);
        command.args(tls.into_iter().flat_map(|tls| [&tls.certificate, &tls.key]));
        command.current_dir(&directory).stdin(Stdio::null());
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let (process, direct) = (Process(command.spawn().unwrap()), format!("{scheme}://{listen}"));
        let mut gitea = Self { url, token: String::new(), ssh, direct, process, directory };
        eventually("Gitea to listen", || {
            assert_eq!(gitea.process.0.try_wait().unwrap(), None);
            TcpStream::connect(listen).and_then(|_| TcpStream::connect(gitea.ssh)).ok()
        });
        let token = fs::read_to_string(gitea.directory.path().join("token")).unwrap();
        gitea.token.push_str(token.trim());
        Some(gitea)
    }

    /// Sends a request that must succeed to a route below `/api/v1`, as [`USER`]. Returns null for an empty response.
    #[track_caller]
    pub(super) fn api(&self, method: &str, route: &str, body: &Value) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-sSk", "--fail-with-body", "--noproxy", "*", "-m", "120", "-X", method]);
        curl.args(["--user", &format!("{USER}:{PASSWORD}"), "--json", &body.to_string()]);
        let text = stdout(curl.arg(format!("{}/api/v1{route}", self.direct)));
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Creates a private repository whose branch `main` has the files of a directory. Returns its address.
    pub(super) fn create_repository(&self, name: &str, files: &Path) -> String {
        const PUSH: &str = r#"git init -q -b main; git add .
            git -c user.name=anna -c user.email=anna@example.org commit -qm Begin
            git -c http.sslVerify=false -c http.proxy= push -q "$0" main"#;
        self.api("POST", "/user/repos", &json!({"name": name, "private": true}));
        let remote = self.direct.replace("://", &format!("://{USER}:{}@", self.token));
        let mut push = Command::new("sh");
        push.args(["-ec", PUSH, &format!("{remote}/{USER}/{name}")]).current_dir(files);
        push.env("GIT_DIR", self.directory.path().join(format!("{name}.git")));
        push.envs([("GIT_WORK_TREE", "."), ("GIT_CONFIG_GLOBAL", "/dev/null")]);
        stdout(&mut push);
        format!("{}/{USER}/{name}", self.url)
    }
}

impl Drop for Gitea {
    fn drop(&mut self) {
        print_if_failed("Gitea", &self.directory.path().join("output"));
    }
}
