//! git judges the review: after a generated history, each branch has the diff of `git diff main...branch` in a fresh clone.
//!
//! The gate, the journals and the scripts are real, and a task runs the space's as an agent would. The space's home
//! never answers the server that makes the review, so its pushes count only through their copies.
//!
//! `KNOT_REVIEWS_SEED` is the first seed, and `KNOT_REVIEWS_COUNT` the number of histories.

use std::{
    collections::BTreeMap, fmt::Display, fs, net::Ipv4Addr, ops::Range, path::Path, sync::Arc,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use knot_api::review::{ProposedBranch, Review};
use knot_core::{
    agent::{Command, Exit, FromAgent, MAX_CHUNK, Open},
    clock::Timestamp,
    id::{Id, ServerId},
    model::{Space, SpaceStatus, WorkspaceStatus},
    secrets::Keyring,
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use knot_facts::{
    journal::{Extract, Holders, Journals, Kind, Line},
    secrets::git,
};
use knot_server::app::ReachError;
use knot_test_support::{engine::have_programs, forge::Forge};
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::Xoshiro256PlusPlus, seq::IndexedRandom as _};
use serde_json::json;
use tokio::{io::DuplexStream, net::TcpListener, process};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::{
    api::fixture::{Client, Server, fetch, start_server},
    life::cluster::until,
};

const STEPS: &str = include_str!("histories.sh");
const SECRET: &str = "hush-0123456789";
const LENGTH: usize = 20;
/// The verbs of the script, and two that give the space a new home. Frequent ones stand twice.
const VERBS: [&str; 20] = [
    "commit",
    "switch",
    "push",
    "push",
    "delete",
    "rebase",
    "rebase",
    "merge",
    "shallow",
    "submodule",
    "disguise",
    "main_moves",
    "main_moves",
    "main_runs_ahead",
    "main_is_rewritten",
    "main_merges",
    "colleague_helps",
    "back_up",
    "move",
    "continue",
];

/// The journal of a space's home, which is lost on drop.
struct Home {
    journals: Journals,
    _spreading: AbortOnDropHandle<()>,
    _directory: tempfile::TempDir,
}

/// The server that makes the review, as a home with this id sees it.
struct Holder(ServerId, Journals);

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
    fn new(keyring: &Keyring, holder: &Journals) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let journals = Journals::new(directory.path().to_owned(), keyring.clone());
        let spreading = journals.clone().spread(Holder(ServerId(Uuid::new_v4()), holder.clone()));
        let spreading = AbortOnDropHandle::new(tokio::spawn(spreading));
        Self { journals, _spreading: spreading, _directory: directory }
    }
}

/// A confined space with the repositories `app` and `lib`.
struct Scene {
    server: Server,
    anna: Client,
    space: Id<Space>,
    journals: Journals,
    home: Arc<Mutex<Home>>,
    urls: [String; 2],
    directory: tempfile::TempDir,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Scene {
    /// The names of the repositories end in `suffix`.
    async fn start(forge: &Forge, suffix: impl Display) -> Self {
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
        let template = format!("name: box\nplatform: docker\nimage: x\nrepositories: ['{team}']\n");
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
                let record = serving.lock().journals.for_git(space);
                tokio::spawn(git::serve(keyring.clone(), space, stream, record));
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

    async fn step(&self, mut verb: &str, number: usize) {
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

    async fn wait_for_copies(&self) {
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

    async fn review(&self) -> Review {
        self.wait_for_copies().await;
        serde_json::from_value(self.anna.get("/spaces/work/review").await.ok()).unwrap()
    }

    /// Compares the review with the verdict of git, and returns it.
    async fn judge(&self) -> Review {
        self.step("judge", 0).await;
        self.judge_again().await
    }

    /// Like [`Self::judge`], if no repository has changed since.
    async fn judge_again(&self) -> Review {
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

    async fn git_in_space(&self, arguments: &str) -> String {
        let mut git = program("git", &self.directory.path().join("space"));
        let output = git.args(arguments.split(' ')).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    fn write(&self, path: &str, content: &str) {
        fs::write(self.directory.path().join("space").join(path), content).unwrap();
    }
}

/// Returns the commits and the diff of a branch that was compared with `main`.
fn summary(branch: &ProposedBranch) -> String {
    let changes = &branch.changes;
    assert_eq!((branch.target.as_deref(), &changes.problem), (Some("main"), &None));
    let [target, base, diff] =
        [&branch.target_commit, &changes.base, &changes.diff].map(|one| one.clone().unwrap());
    format!("{}\n{target}\n{base}\n{diff}{}", branch.commit, changes.submodule_diff)
}

/// Returns the seeds of the histories; `count` of them by default.
fn seeds(count: u64) -> Range<u64> {
    let variable = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |number| number.parse().unwrap())
    };
    let first = variable("KNOT_REVIEWS_SEED", 0);
    first..first + variable("KNOT_REVIEWS_COUNT", count)
}

/// Returns the verb and the number of each step of a history.
fn history(seed: u64) -> Vec<(&'static str, usize)> {
    let (mut random, mut steps) = (Xoshiro256PlusPlus::seed_from_u64(seed), Vec::new());
    for position in 0..=LENGTH {
        let verb = if position == 0 { "begin" } else { *VERBS.choose(&mut random).unwrap() };
        steps.push((verb, 100 * position + random.random_range(0..100_usize)));
    }
    eprintln!("KNOT_REVIEWS_SEED={seed}: {steps:?}");
    steps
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

/// Runs the command of a session in the space's checkout.
async fn answer(mut session: DuplexStream, root: &Path) {
    let open: Option<Open> = read_frame(&mut session, MAX_AGENT_FRAME).await.unwrap();
    let Some(Open::Exec(spec)) = open else { panic!("expected a command") };
    let Command::Program(words) = spec.command else { panic!("expected a program") };
    let mut command = program(&words[0], &root.join("space"));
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

fn forge() -> Option<Forge> {
    let forge = Forge::start(Ipv4Addr::LOCALHOST.into())?;
    forge.protect("team", SECRET);
    Some(forge)
}

#[tokio::test]
#[ignore = "slow"]
async fn each_branch_shows_what_git_would_merge() {
    let Some((plain, filtering)) = forge().zip(forge()) else { return };
    filtering.imitate_gitlab();
    for seed in seeds(4) {
        let forge = if seed % 2 == 0 { &plain } else { &filtering };
        let scene = Scene::start(forge, format!("{seed}.git")).await;
        for (verb, number) in history(seed) {
            scene.step(verb, number).await;
        }
        scene.write("draft", "not pushed\n");
        let running = scene.judge().await;
        assert!(running.branches.iter().all(|branch| !branch.changes.is_from_host), "{running:?}");
        let unpushed = running.unpushed.unwrap();
        assert!(unpushed.lines().contains(&"+not pushed"), "{unpushed:?}");
        scene.server.agents.fail_with(ReachError::NotRunning);
        scene.judge_again().await;
        scene.server.stop.cancel();
    }
}

/// Returns the number of requests that a host like GitLab gets in a job.
async fn requests_of_a_job(is_direct: bool) -> Option<usize> {
    let forge = forge().filter(|_| have_programs(&["git-lfs"]))?;
    forge.imitate_gitlab();
    let (scene, mut count) = (Scene::start(&forge, ".git").await, 0);
    if is_direct {
        let root = scene.directory.path();
        fs::copy(root.join(".gitconfig"), root.join("home/.gitconfig")).unwrap();
    }
    for (verb, number) in [
        ("begin", 12),
        ("push", 108),
        ("main_moves", 213),
        ("push", 308),
        ("submodule", 412),
        ("rebase", 500),
        ("large", 608),
        ("main_moves", 714),
        ("push", 808),
    ] {
        let before = forge.requests("").len();
        scene.step(verb, number).await;
        if verb != "main_moves" {
            count += forge.requests("").len() - before;
        }
    }
    assert_eq!(forge.large_files().len(), 5);
    scene.server.stop.cancel();
    Some(count)
}

#[tokio::test]
#[ignore = "slow"]
async fn the_gate_costs_the_git_host_no_further_requests() {
    let Some(direct) = requests_of_a_job(true).await else { return };
    let through_gate = requests_of_a_job(false).await.unwrap();
    assert!(through_gate <= direct, "{through_gate} for {direct}");
}

#[tokio::test]
async fn a_journal_outlives_one_holder_after_the_other() {
    let server = start_server().await;
    let (directory, space) = (tempfile::tempdir().unwrap(), Id::<Space>::default());
    let new =
        |name: &str| Journals::new(directory.path().join(name), server.app.keys.keyring().clone());
    let (mut holder, writer, lines) =
        (new("first"), ServerId(Uuid::new_v4()), vec![Line::default()]);
    holder.keep(writer, space, lines.clone()).await.unwrap();
    for name in ["second", "third"] {
        let next = new(name);
        let spreading = holder.spread(Holder(ServerId(Uuid::new_v4()), next.clone()));
        let _spreading = AbortOnDropHandle::new(tokio::spawn(spreading));
        let is_copied = async || {
            let copies = next.read_copies(space).await;
            if copies == lines { Ok(()) } else { Err(format!("{name} has {copies:?}")) }
        };
        until(is_copied).await.unwrap();
        holder = next;
    }
    // The lines still count as their writer's.
    holder.keep(writer, space, lines.clone()).await.unwrap();
    assert_eq!(holder.read_copies(space).await, lines);
}

#[tokio::test]
async fn a_stopped_space_shows_what_git_would_merge_now() {
    let Some(mut forge) = forge() else { return };
    forge.imitate_gitlab();
    let scene = Scene::start(&forge, ".git").await;
    // The space pushes again without a fetch, after `main` has merged its first commit.
    for (verb, number) in [("begin", 12), ("main_merges", 113), ("submodule", 412)] {
        scene.step(verb, number).await;
    }

    scene.server.agents.fail_with(ReachError::NotRunning);
    let review = scene.judge().await;
    let is_sure =
        |branch: &ProposedBranch| branch.changes.is_from_host && branch.changes.notes.is_empty();
    assert!(review.branches.iter().all(is_sure), "{review:?}");
    assert!(review.commands.is_empty() && !review.has_gaps, "{review:?}");
    let problem = review.unpushed.unwrap().problem.unwrap();
    assert!(
        problem.contains("commits are left out") && problem.contains("only its pushed branches"),
        "{problem}"
    );
    // Only now does the home know a checkout that a fetch can read.
    let mut workspace = WorkspaceStatus::default();
    workspace.reported.folder = "/workspaces/app".to_owned();
    let status = SpaceStatus { workspace: Some(Box::new(workspace)), ..SpaceStatus::default() };
    scene.server.replica.publish_record(scene.space, &status).await.unwrap();
    assert!(scene.review().await.unpushed.unwrap().problem.unwrap().contains("without a start"));

    for (verb, number) in [("main_runs_ahead", 513), ("main_merges", 514), ("colleague_helps", 614)]
    {
        scene.step(verb, number).await;
        scene.judge().await;
    }

    forge.stop();
    let changes = scene.review().await.branches.remove(0).changes;
    assert!(
        changes.diff.is_none() && changes.notes[0].contains("has not confirmed"),
        "{changes:?}"
    );
    let problem = changes.problem.unwrap();
    assert!(problem.starts_with("the git host has not named the target's commit: "), "{problem}");
}

#[tokio::test]
async fn a_review_names_what_its_diffs_do_not_show() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    for (verb, number) in
        [("begin", 12), ("cross", 114), ("work_tree", 200), ("lib_runs_ahead", 300)]
    {
        scene.step(verb, number).await;
    }
    let review = scene.judge().await;
    let notes = Vec::from_iter(review.branches.iter().map(|branch| branch.changes.notes.concat()));
    assert!(notes[0].contains("several merge bases") && notes[1].is_empty(), "{review:?}");
    let notes = review.unpushed.unwrap().notes.concat();
    assert!(notes.contains("/apart are left out") && !notes.contains("in lib/"), "{notes}");

    scene.step("withhold", 412).await;
    let notes = scene.review().await.branches.remove(0).changes.notes.concat();
    assert!(notes.contains("to long are left out: it has more than 8 MiB"), "{notes}");
    assert!(notes.contains("of the submodule lib is not pushed"), "{notes}");

    scene.step("break_files", 500).await;
    let unpushed = scene.review().await.unpushed.unwrap();
    let (lines, notes) = (unpushed.lines(), unpushed.notes.concat());
    assert!(lines.contains(&"+in draft") && lines.contains(&"+in file0"), "{unpushed:?}");
    assert!(notes.contains("a.broken are left") && notes.contains("a.wide are left"), "{notes}");

    scene.server.agents.fail_with(ReachError::NotRunning);
    let notes = scene.review().await.branches.remove(0).changes.notes.concat();
    assert!(notes.contains("to long are left out") && notes.contains("not be pushed"), "{notes}");
}

#[tokio::test]
async fn a_commit_that_the_submodules_own_repository_lacks_is_named_also_after_a_stop() {
    let Some(forge) = forge() else { return };
    forge.imitate_gitlab();
    let scene = Scene::start(&forge, ".git").await;
    for (verb, number) in [("begin", 12), ("misplace", 412)] {
        scene.step(verb, number).await;
    }
    let running = scene.review().await.branches.remove(0).changes;
    assert!(running.notes.concat().contains("of the submodule lib is not pushed"), "{running:?}");

    scene.server.agents.fail_with(ReachError::NotRunning);
    let stopped = scene.review().await.branches.remove(0).changes;
    assert!(stopped.is_from_host && !running.is_from_host, "{stopped:?}");
    assert_eq!((stopped.notes, stopped.submodule_diff), (running.notes, running.submodule_diff));
}

#[tokio::test]
async fn the_review_of_a_space_that_was_given_away_says_what_it_lacks() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    for (verb, number) in [("begin", 12), ("submodule", 412)] {
        scene.step(verb, number).await;
    }
    scene.wait_for_copies().await;
    let (root, bert) = (scene.server.root().await, scene.server.create_user("bert").await);
    let path = format!("/spaces/{}", scene.space);
    scene.anna.post(&format!("{path}/take-over"), json!({})).await.ok();
    scene.anna.post(&format!("{path}/transfer"), json!({"user": "bert"})).await.ok();
    bert.post(&format!("{path}/accept"), json!({})).await.ok();

    let review: Review =
        serde_json::from_value(root.get(&format!("{path}/review")).await.ok()).unwrap();
    for branch in &review.branches {
        assert!(branch.changes.notes[0].contains("has changed its owner"), "{branch:?}");
    }
    // Only the space's own repository has a ref that can replace the target.
    let lib = review.branches.iter().find(|branch| branch.repository.contains("team/lib")).unwrap();
    let problem = lib.changes.problem.as_deref().unwrap();
    assert!(problem.contains("has not named the target's commit"), "{problem}");
}

#[tokio::test]
async fn a_rebase_a_lost_home_and_a_nested_repository_hide_nothing() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    // The colleague adds `file1`, and the space removes it again after its rebase.
    let story =
        [("begin", 12), ("main_moves", 113), ("rebase", 200), ("push", 301), ("submodule", 412)];
    for (verb, number) in story.into_iter().chain([("continue", 500), ("disguise", 600)]) {
        scene.step(verb, number).await;
    }
    scene.git_in_space("init -q tool").await;
    scene.write("tool/main.rs", "nested\n");
    scene.write("lib/README", "uncommitted\n");
    scene.write("big", &"x".repeat(9 << 20));

    let review = scene.judge().await;
    assert!(review.branches[0].changes.lines().contains(&"--- a/file1"), "{review:?}");
    assert!(review.branches[0].changes.submodule_diff.contains("b/lib/file0"), "{review:?}");
    assert!(review.branches[0].changes.notes.is_empty(), "{review:?}");
    let unpushed = review.unpushed.unwrap();
    let added = unpushed.lines().into_iter().filter(|line| line.starts_with('+'));
    assert_eq!(
        Vec::from_iter(added),
        ["+++ b/lib/README", "+uncommitted", "+++ b/tool/main.rs", "+nested"]
    );
    assert!(matches!(&unpushed.notes[..], [note] if note.contains("big")), "{unpushed:?}");

    let browser = scene.server.sign_in_browser("root").await;
    let address = format!("http://{}/spaces/{}/review", scene.server.address, scene.space);
    let load = async || {
        fetch(browser.http.get(address.as_str()).header("cookie", &browser.cookies)).await.text
    };
    let page = load().await;
    assert!(page.contains("can forge them"), "{page}");
    let (branches, rest) = page.split_once("<h2>Not pushed</h2>").unwrap();
    assert!(branches.contains("bot/first into main") && branches.contains("--- a/file1"), "{page}");
    assert!(rest.contains("+nested") && !branches.contains("+nested"), "{page}");

    // The branches need neither the token nor a running space.
    let token = scene.server.replica.get(scene.space).unwrap().confined_to.unwrap();
    assert!(scene.anna.delete(&format!("/me/tokens/{token}")).await.status.is_success());
    scene.server.agents.fail_with(ReachError::NotRunning);
    let stopped = scene.review().await;
    assert_eq!(stopped.branches.len(), review.branches.len());
    for (now, before) in stopped.branches.iter().zip(&review.branches) {
        assert_eq!((&now.commit, &now.target_commit), (&before.commit, &before.target_commit));
        assert_eq!((&now.changes.diff, &now.changes.problem), (&before.changes.diff, &None));
    }
    let page = load().await;
    assert!(!page.contains("can forge them"), "{page}");
    assert!(page.contains("<code>knot space fetch</code> gets"), "{page}");
}

#[tokio::test]
async fn the_database_alone_keeps_the_branches_and_the_starting_commit() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge, 0).await;
    let replica = &scene.server.replica;
    let about = Line::about(replica, &replica.get(scene.space).unwrap()).unwrap();
    let mut bases = Vec::new();
    for (verb, number) in [("begin", 12), ("submodule", 412)] {
        let journals = scene.home.lock().journals.clone();
        let _publishing = AbortOnDropHandle::new(tokio::spawn(journals.clone().publish_extracts()));
        scene.step(verb, number).await;
        // Each home takes the first commit that it sees for the starting commit.
        let head = scene.git_in_space("rev-parse HEAD").await;
        journals.add(scene.space, about.with(Kind::Base, head.clone(), String::new(), ""));
        bases.push(head);
        assert_eq!(scene.review().await.has_gaps, verb != "begin");

        let mut written = journals.read(scene.space).await.unwrap();
        written.retain(|line| match line.kind {
            Kind::Base => verb == "begin",
            kind => kind == Kind::Push && line.text.starts_with("refs/heads/"),
        });
        let are_published = async || {
            let mut lines = Vec::new();
            for extract in Extract::all(replica, scene.space, Timestamp(i64::MAX)) {
                extract.complete(&mut lines);
            }
            let missing = written.iter().find(|line| !lines.contains(line));
            missing.map_or(Ok(()), |line| Err(format!("no record of {line:?}")))
        };
        until(are_published).await.unwrap();

        *scene.home.lock() = Home::new(scene.server.app.keys.keyring(), &scene.journals);
        let data = scene.server.directory.path();
        fs::rename(data.join("journals"), data.join(format!("lost-{verb}"))).unwrap();
    }
    let review = scene.judge().await;
    assert!(review.has_gaps, "{review:?}");
    assert_eq!((review.base.as_ref(), review.is_base_unconfirmed), (bases.first(), false));
}
