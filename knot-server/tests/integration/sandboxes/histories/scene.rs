//! A confined space with a git host, the steps of its history, and git's verdict on its review.
//!
//! The gate, the journals and the scripts are real, and a task runs the space's as an agent would. The space's home
//! never answers the server that makes the review, so its pushes count only through their copies.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    fs,
    net::Ipv4Addr,
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use knot_api::review::{ProposedBranch, Review};
use knot_core::{
    agent::{Command, Exit, FromAgent, MAX_CHUNK, Open},
    id::{Id, ServerId},
    model::Space,
    secrets::Keyring,
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use knot_facts::journal::{Holders, Journals, Line};
use knot_test_support::forge::Forge;
use parking_lot::Mutex;
use serde_json::json;
use tokio::{io::DuplexStream, net::TcpListener, process};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::{
    api::fixture::{Client, Server, start_server},
    life::cluster::until,
};

const STEPS: &str = include_str!("steps.sh");
pub(super) const SECRET: &str = "hush-0123456789";

/// The journal of a space's home, which is lost on drop.
pub(super) struct Home {
    pub(super) journals: Journals,
    _spreading: AbortOnDropHandle<()>,
    _directory: tempfile::TempDir,
}

/// The server that makes the review, as a home with this id sees it.
pub(super) struct Holder(pub(super) ServerId, pub(super) Journals);

impl Holders for Holder {
    fn linked(&self) -> Vec<ServerId> {
        vec![ServerId::default()]
    }

    fn send(
        &self,
        _: ServerId,
        writer: Option<ServerId>,
        space: Id<Space>,
        lines: Vec<Line>,
    ) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.1.keep(writer.unwrap_or(self.0), space, lines).await.is_ok() })
    }
}

impl Home {
    pub(super) fn new(keyring: &Keyring, holder: &Journals) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let journals = Journals::new(directory.path().to_owned(), keyring.clone());
        let spreading = journals.clone().spread(Holder(ServerId(Uuid::new_v4()), holder.clone()));
        let spreading = AbortOnDropHandle::new(tokio::spawn(spreading));
        Self { journals, _spreading: spreading, _directory: directory }
    }
}

/// A confined space with the repositories `app` and `lib`.
pub(super) struct Scene {
    pub(super) server: Server,
    pub(super) anna: Client,
    pub(super) space: Id<Space>,
    pub(super) journals: Journals,
    pub(super) home: Arc<Mutex<Home>>,
    urls: [String; 2],
    pub(super) directory: tempfile::TempDir,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Scene {
    /// The names of the repositories end in `suffix`.
    pub(super) async fn start(forge: &Forge, suffix: impl Display) -> Self {
        let urls = ["app", "lib"].map(|name| {
            let path = format!("team/{name}{suffix}");
            forge.commit(&path, &[("README", "hello\n")]);
            forge.url(&path)
        });
        let server = start_server().await;
        let keyring = server.app.keys.keyring().clone();
        let journals = Journals::new(server.directory.path().join("journals"), keyring.clone());
        server.app.journals.get_or_init(|| journals.clone());
        let team = forge.url("team");
        let template = format!(
            "name: box\nplatform: docker\nimage: x\noutgoing: any\nrepositories: ['{team}']\n"
        );
        server.root().await.apply(&template).await.ok();
        let anna = server.create_user("anna").await;
        let secret = json!({"name": "forge", "kind": "token", "value": SECRET, "scope": [team]});
        anna.post("/me/secrets", secret).await.ok();
        let limits = json!({"templates": ["box"], "repositories": urls, "push": ["bot/*"]});
        let token = anna.post("/me/tokens", json!({"name": "bot", "confined": limits})).await.ok();
        let bot = Client { token: token["secret"].as_str().map(str::to_owned), ..anna.clone() };
        let wanted = json!({"name": "work", "template": "box", "repository": {"url": urls[0]}});
        let created = bot.post("/spaces", wanted).await.ok();
        let space: Id<Space> = created["id"].as_str().unwrap().parse().unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (directory, host) = (tempfile::tempdir().unwrap(), forge.address);
        let gate = format!("http://{}/http/{host}/", listener.local_addr().unwrap());
        fs::create_dir(directory.path().join("home")).unwrap();
        for (home, way) in [("home", gate), (".", format!("http://bert:{SECRET}@{host}/"))] {
            let settings = format!("[url \"{way}\"]\ninsteadOf = http://{host}/\n");
            fs::write(directory.path().join(home).join(".gitconfig"), settings).unwrap();
        }
        let home = Arc::new(Mutex::new(Home::new(&keyring, &journals)));
        let serving = Arc::clone(&home);
        let gate = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let record = knot_git_gate::Recorder::for_journal(&serving.lock().journals, space);
                tokio::spawn(knot_git_gate::serve(keyring.clone(), space, stream, record));
            }
        });
        let (agents, root) = (Arc::clone(&server.agents), directory.path().to_owned());
        let agent = tokio::spawn(async move {
            loop {
                let (_, session) = agents.next_session_unbounded().await;
                let root = root.clone();
                tokio::spawn(async move { answer(session, &root).await });
            }
        });
        let tasks = [gate, agent].map(AbortOnDropHandle::new);
        Self { server, anna, space, journals, home, urls, directory, _tasks: tasks }
    }

    pub(super) async fn step(&self, mut verb: &str, number: usize) {
        if matches!(verb, "move" | "continue") {
            self.wait_for_copies().await;
            *self.home.lock() = Home::new(self.server.app.keys.keyring(), &self.journals);
            if verb == "move" {
                return;
            }
            verb = "restore";
        }
        let mut shell = program("sh", self.directory.path());
        shell.args(["-c", STEPS, "sh", verb, &number.to_string()]);
        let output = shell.env("APP", &self.urls[0]).env("LIB", &self.urls[1]).output().await;
        let output = output.unwrap();
        assert!(output.status.success(), "{verb}: {}", String::from_utf8_lossy(&output.stderr));
    }

    pub(super) async fn wait_for_copies(&self) {
        let journals = self.home.lock().journals.clone();
        let written = journals.read(self.space).await.unwrap();
        let are_copied = async || {
            let mut copies = self.journals.read_copies(self.space).await;
            copies.extend(self.journals.read(self.space).await.unwrap());
            let missing = written.iter().find(|line| !copies.contains(line));
            missing.map_or(Ok(()), |line| Err(format!("no copy of {line:?}")))
        };
        until(are_copied).await.unwrap();
    }

    pub(super) async fn review(&self) -> Review {
        self.wait_for_copies().await;
        serde_json::from_value(self.anna.get("/spaces/work/review").await.ok()).unwrap()
    }

    /// Compares the review with the verdict of git, and returns it.
    pub(super) async fn judge(&self) -> Review {
        self.step("judge", 0).await;
        self.judge_again().await
    }

    /// Like [`Self::judge`], if no repository has changed since.
    pub(super) async fn judge_again(&self) -> Review {
        let mut expected = BTreeMap::new();
        for file in fs::read_dir(self.directory.path().join("expected")).unwrap() {
            let file = file.unwrap();
            let name = format!("bot/{}", file.file_name().to_string_lossy());
            expected.insert(name, fs::read_to_string(file.path()).unwrap());
        }
        let (review, mut shown) = (self.review().await, BTreeMap::new());
        for branch in &review.branches {
            shown.insert(branch.branch.clone(), summary(branch));
        }
        assert!(expected.contains_key("bot/first"));
        assert_eq!(shown, expected);
        review
    }

    pub(super) async fn git_in_space(&self, arguments: &str) -> String {
        let mut git = program("git", &self.directory.path().join("space"));
        let output = git.args(arguments.split(' ')).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    pub(super) fn write(&self, path: &str, content: &str) {
        fs::write(self.directory.path().join("space").join(path), content).unwrap();
    }
}

/// Returns the commits and the diff of a branch that was compared with `main`.
fn summary(branch: &ProposedBranch) -> String {
    let changes = &branch.changes;
    assert_eq!((branch.target.as_deref(), &changes.problem), (Some("main"), &None));
    let [target, base, diff] =
        [&branch.target_commit, &changes.base, &changes.diff].map(|one| one.clone().unwrap());
    let lines = changes.lines();
    let headers = (0..lines.len()).filter(|at| lines[*at].starts_with("diff --git "));
    assert!(headers.map(Some).eq(changes.files.iter().map(|file| file.position)), "{changes:?}");
    assert!(changes.is_from_host, "{changes:?}");
    let commits = BTreeSet::from_iter(changes.commits.iter().map(|one| format!("{}\n", one.id)));
    let commits = String::from_iter(commits);
    format!("{}\n{target}\n{base}\n{commits}{diff}{}", branch.commit, changes.submodule_diff)
}

/// Returns a program with none of this machine's settings.
fn program(name: &str, directory: &Path) -> process::Command {
    let mut program = process::Command::new(name);
    program.current_dir(directory).env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    program.envs([
        ("GIT_CONFIG_NOSYSTEM", "1"),
        ("GIT_TERMINAL_PROMPT", "0"),
        ("GIT_CONFIG_PARAMETERS", "'user.name=bot' 'user.email=bot@git.example'"),
    ]);
    program
}

/// Runs the command of a session in the space's checkout. The programs in `bin` come first.
async fn answer(mut session: DuplexStream, root: &Path) {
    let open: Option<Open> = read_frame(&mut session, MAX_AGENT_FRAME).await.unwrap();
    let Some(Open::Exec(spec)) = open else { panic!("expected a command") };
    let Command::Program(words) = spec.command else { panic!("expected a program") };
    let mut command = program(&words[0], &root.join("space"));
    command.env("PATH", format!("{}/bin:{}", root.display(), std::env::var("PATH").unwrap()));
    let output = command.args(&words[1..]).env("HOME", root.join("home")).output().await.unwrap();
    let mut frames = Vec::new();
    for part in output.stdout.chunks(MAX_CHUNK) {
        frames.push(FromAgent::Stdout(Bytes::copy_from_slice(part)));
    }
    frames.push(FromAgent::Stderr(Bytes::from(output.stderr)));
    frames.push(FromAgent::Exit(Exit::Code(output.status.code().unwrap())));
    for frame in &frames {
        write_frame(&mut session, frame, MAX_AGENT_FRAME).await.unwrap();
    }
}

pub(super) fn forge() -> Option<Forge> {
    let forge = Forge::start(Ipv4Addr::LOCALHOST.into())?;
    forge.protect("team", SECRET);
    Some(forge)
}
