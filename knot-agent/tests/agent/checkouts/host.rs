//! A stand-in for a git host on loopback. It serves repositories as static files, and the API of Git LFS.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
};

use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

/// The header for the user `dev` with the password `token`.
const LOGIN: &str = "Authorization: Basic ZGV2OnRva2Vu";

pub(super) struct Host {
    directory: TempDir,
    state: Arc<State>,
}

struct State {
    root: PathBuf,
    url: String,
    /// A part of the paths for which the host answers 404.
    hidden: Mutex<Option<&'static str>>,
    is_private: AtomicBool,
    paths: Mutex<Vec<String>>,
}

/// Runs a script in a directory, without the machine's settings of git, and returns its output.
#[track_caller]
pub(super) fn sh(directory: &Path, script: &str) -> String {
    let output = Command::new("sh")
        .args(["-ec", script])
        .current_dir(directory)
        .envs([("GIT_CONFIG_SYSTEM", "/dev/null"), ("GIT_CONFIG_GLOBAL", "/dev/null")])
        .envs(["GIT_AUTHOR_NAME", "GIT_COMMITTER_NAME"].map(|name| (name, "test")))
        .envs(["GIT_AUTHOR_EMAIL", "GIT_COMMITTER_EMAIL"].map(|name| (name, "test@knot.invalid")))
        .output()
        .unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

impl Host {
    pub(super) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let (root, url) =
            (directory.path().into(), format!("http://{}", listener.local_addr().unwrap()));
        let (hidden, is_private, paths) = Default::default();
        let state = Arc::new(State { root, url, hidden, is_private, paths });
        let shared = Arc::clone(&state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).serve(stream));
            }
        });
        Self { directory, state }
    }

    pub(super) fn url(&self, name: &str) -> String {
        format!("{}/{name}.git", self.state.url)
    }

    /// Creates a repository with the files that a script writes. Those named `*.bin` are in Git LFS. The
    /// script's function `submodule NAME` adds an earlier repository.
    pub(super) fn create(&self, name: &str, script: &str) {
        let script = format!(
            r#"submodule() {{
                mkdir "$1"
                git update-index --add --cacheinfo "160000,$(git -C "../$1" rev-parse HEAD),$1"
                printf '[submodule "%s"]\npath = %s\nurl = ../%s.git\n' "$1" "$1" "$1" >>.gitmodules
            }}
            git init -q {name}; cd {name}
            git lfs install --local; git lfs track '*.bin'
            {script}
            git add .; git commit -qm first; git update-server-info
            ln -s {name}/.git ../{name}.git"#
        );
        sh(self.directory.path(), &script);
    }

    /// Asks for [`LOGIN`] from now on.
    pub(super) fn protect(&self) {
        self.state.is_private.store(true, SeqCst);
    }

    pub(super) fn hide(&self, part: Option<&'static str>) {
        *self.state.hidden.lock() = part;
    }

    /// Returns the number of requests whose path has this part.
    pub(super) fn requests(&self, part: &str) -> usize {
        self.state.paths.lock().iter().filter(|path| path.contains(part)).count()
    }
}

impl State {
    async fn serve(self: Arc<Self>, stream: TcpStream) -> Option<()> {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut head).await.ok()? > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await.ok()?;
        let path = head.split([' ', '?']).nth(1)?;
        self.paths.lock().push(path.to_owned());
        let is_hidden = self.hidden.lock().is_some_and(|part| path.contains(part));
        if self.is_private.load(SeqCst) && !head.contains(LOGIN) {
            let refusal = "HTTP/1.1 401 Unauthorized\r\nconnection: close\r\ncontent-length: 0\r\n\
                           www-authenticate: Basic realm=\"host\"\r\n\r\n";
            return stream.write_all(refusal.as_bytes()).await.ok();
        }
        let content = match path.strip_suffix("/info/lfs/objects/batch") {
            _ if is_hidden => None,
            Some(repository) => Some(self.batch(repository, &body)),
            None => fs::read(self.root.join(&path[1..])).ok(),
        };
        let status = if content.is_some() { "200 OK" } else { "404 Not Found" };
        let content = content.unwrap_or_default();
        let head = format!(
            "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-type: application/vnd.git-lfs+json\r\n\
             content-length: {}\r\n\r\n",
            content.len()
        );
        stream.write_all(&[head.into_bytes(), content].concat()).await.ok()
    }

    /// Returns the address of each object that a request of Git LFS names.
    fn batch(&self, repository: &str, request: &[u8]) -> Vec<u8> {
        let mut objects = serde_json::from_slice::<Value>(request).unwrap()["objects"].take();
        let login = LOGIN.trim_start_matches("Authorization: ");
        for object in objects.as_array_mut().unwrap() {
            let id = object["oid"].as_str().unwrap();
            let href =
                format!("{}{repository}/lfs/objects/{}/{}/{id}", self.url, &id[..2], &id[2..4]);
            object["actions"] =
                json!({"download": {"href": href, "header": {"Authorization": login}}});
        }
        json!({"objects": objects}).to_string().into()
    }
}
