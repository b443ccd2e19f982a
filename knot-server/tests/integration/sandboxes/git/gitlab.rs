//! The git gate against a host with the habits of GitLab. git judges: each scenario also runs without the gate.

use std::net::Ipv4Addr;

use knot_core::agent::gate_events::Event;
use knot_test_support::{engine::have_programs, forge::Forge};
use serde_json::{Value, json};

use super::{APP, SECRET, Scene};
use crate::api::fixture::{fetch, http};

/// The repository's name on the host. The token names it without `.git`.
const STORED: &str = "team/app.git";
const ATTRIBUTES: (&str, &str) = (".gitattributes", "*.bin filter=lfs -text\n");
/// The number of files in Git LFS. They fill more than one batch.
const FILES: usize = 150;

const CLONE: &str = "git clone -q ${HOST}team/app work; cd work";
const PULL: &str = "GIT_LFS_SKIP_SMUDGE=1 git clone -q ${HOST}team/app work; cd work; git lfs pull";
const UPLOAD: &str = "GIT_LFS_SKIP_SMUDGE=1 git clone -q ${HOST}team/app work; cd work
    for n in $(seq 150); do echo new $n >new$n.bin; done
    git add .; git commit -qm new; git push -q origin HEAD:bot/files";
/// Above its buffer, git probes first, and then sends chunks.
const PUSH: &str =
    "export GIT_LFS_SKIP_SMUDGE=1; git clone -q --depth 1 ${HOST}team/app work; cd work
    git -c protocol.version=0 fetch -q --unshallow
    awk 'BEGIN { srand(1); for (n = 0; n < 40000; n++) print rand() }' >noise
    git add noise; git commit -qm noise
    git -c http.postBuffer=70000 push -q origin HEAD:bot/a HEAD:bot/b; git push -q origin :bot/b";

/// The host's behaviour in a scenario.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Habit {
    Serves,
    /// Answers 429 after this number of requests for Git LFS.
    Limits(usize),
    /// Answers each request with 429.
    Refuses,
    LacksAFile,
}

/// The state of the clone and of the host after a scenario.
#[derive(Debug, PartialEq)]
struct Outcome {
    mentions_limit: bool,
    checkout: String,
    branches: String,
    large_files: Vec<String>,
}

fn gitlab() -> Option<Forge> {
    let forge = Forge::start_like_gitlab(Ipv4Addr::LOCALHOST.into())?;
    forge.commit(STORED, &[ATTRIBUTES]);
    forge.protect("team", SECRET);
    have_programs(&["git-lfs"]).then_some(forge)
}

/// Returns the settings with which git reaches the host through the gate, as those of an agent do.
fn through_the_gate(forge: &Forge) -> String {
    let host = forge.url("");
    format!(
        "HOST={host}; git lfs install --skip-repo; git config --global url.$GATE.insteadOf $HOST"
    )
}

/// Returns the outcome of a scenario, and the number of requests that the host has got.
async fn play(script: &str, habit: Habit, is_gated: bool) -> Option<(Outcome, usize)> {
    let forge = gitlab()?;
    let file = |n| (format!("{n}.bin"), forge.store_large_file(format!("file {n}\n").as_bytes()));
    let mut files = Vec::from_iter((0..FILES).map(file));
    match habit {
        Habit::Serves => {}
        Habit::Limits(requests) => forge.limit_after(requests),
        Habit::Refuses => forge.answer(APP, 429, ("retry-after", "1".to_owned())),
        Habit::LacksAFile => {
            let pointer = files[0].1.replace(&id_in(&files[0].1), &"0".repeat(64));
            files.push(("lost.bin".to_owned(), pointer));
        }
    }
    let files = Vec::from_iter(files.iter().map(|(name, text)| (name.as_str(), text.as_str())));
    forge.commit(STORED, &files);

    let scene = Scene::start(&forge.url(""), &["bot/*"]).await;
    let settings = match is_gated {
        true => through_the_gate(&forge),
        false => format!(
            "HOST={}; git lfs install --skip-repo
            git config --global credential.helper '!echo username=bot; echo password={SECRET}; :'",
            forge.url("")
        ),
    };
    let result = scene.sh(&format!("{settings}\n{script}")).await;
    let (Ok(output) | Err(output)) = &result;
    let is_possible = matches!(habit, Habit::Serves | Habit::Limits(_));
    assert_eq!(result.is_ok(), is_possible, "{habit:?}, gated: {is_gated}: {output}");
    assert_eq!(forge.limited_requests() > 0, matches!(habit, Habit::Limits(_)), "{script}");
    let outcome = Outcome {
        mentions_limit: output.contains("error: 429"),
        checkout: scene.sh("[ ! -d work ] || cksum work/*").await.unwrap(),
        branches: forge.git(STORED, &["for-each-ref", "--format=%(refname) %(tree)"]),
        large_files: forge.large_files(),
    };
    Some((outcome, forge.requests("").len()))
}

/// Returns the id in a pointer.
fn id_in(pointer: &str) -> String {
    pointer.lines().find_map(|line| line.strip_prefix("oid sha256:")).unwrap().to_owned()
}

#[tokio::test]
#[ignore = "slow"]
async fn git_has_the_same_results_with_and_without_the_gate() {
    // The limits begin at the first batch, or shortly before the last file.
    for (script, habit) in [
        (PUSH, Habit::Serves),
        (CLONE, Habit::Serves),
        (CLONE, Habit::Refuses),
        (CLONE, Habit::Limits(FILES)),
        (PULL, Habit::Limits(0)),
        (PULL, Habit::Limits(FILES)),
        (PULL, Habit::LacksAFile),
        (UPLOAD, Habit::Serves),
        (UPLOAD, Habit::Limits(FILES)),
    ] {
        let Some((direct, expected)) = play(script, habit, false).await else { return };
        let (gated, requests) = play(script, habit, true).await.unwrap();
        assert_eq!(gated, direct, "{habit:?}: {script}");
        assert!(requests * 10 <= expected * 11, "{requests} for {expected}, {habit:?}: {script}");
    }
}

#[tokio::test]
async fn an_upload_is_recorded_although_its_push_is_refused() {
    let Some(forge) = gitlab() else { return };
    let scene = Scene::start(&forge.url(""), &["bot/*"]).await;
    let script = format!(
        "{}; {CLONE}; printf content >a.bin; git add .; git commit -m a; git push origin HEAD:main",
        through_the_gate(&forge)
    );
    scene.refuses(&script, "nothing was pushed").await;
    let [oid] = <[String; 1]>::try_from(forge.large_files()).unwrap();
    let upload = Event::Uploaded { repository: forge.url(APP), oid, size: 7, is_confirmed: true };
    assert!(scene.events.lock().contains(&upload));
    let why = "the git gate has no locks".to_owned();
    let refused = Event::GitRefused { repository: forge.url(APP), why };
    scene.refuses("cd work; git lfs locks", "has no locks").await;
    assert!(!scene.events.lock().contains(&refused));
    scene.refuses("cd work; git lfs lock a.bin", "has no locks").await;
    assert!(scene.events.lock().contains(&refused));
}

#[tokio::test]
async fn a_request_on_a_new_connection_finds_the_redirect_again() {
    let Some(forge) = gitlab() else { return };
    let scene = Scene::start(&forge.url(""), &[]).await;
    let request = http().post(format!("{}{APP}/git-upload-pack", scene.gate));
    let listed =
        fetch(request.header("git-protocol", "version=2").body("0014command=ls-refs\n0000"));
    assert!(listed.await.text.contains("refs/heads/main"));
    assert_eq!(*scene.events.lock(), [Event::Fetched(forge.url(APP))]);
}

#[tokio::test]
async fn an_offer_serves_one_file_from_allowed_hosts() {
    let (Some(forge), Some(storage)) = (gitlab(), gitlab()) else { return };
    let [one, other] = ["one", "two"].map(|text| id_in(&forge.store_large_file(text.as_bytes())));
    let scene = Scene::start(&forge.url(""), &[]).await;
    let objects = format!("{}{STORED}/info/lfs/objects", scene.gate);
    let batch = json!({"operation": "download", "objects": [{"oid": one, "size": 3}]});
    let offered = fetch(http().post(format!("{objects}/batch")).json(&batch)).await;
    let offered: Value = serde_json::from_str(&offered.text).unwrap();
    let offer =
        offered["objects"][0]["actions"]["download"]["header"]["knot-offer"].as_str().unwrap();
    let get = |oid: &str| http().get(format!("{objects}/{oid}/3")).header("knot-offer", offer);
    let batches = || forge.requests("batch").len();

    assert_eq!((fetch(get(&one)).await.text.as_str(), batches()), ("one", 1));
    assert_eq!((fetch(get(&other)).await.text.as_str(), batches()), ("two", 2));
    assert!(forge.requests("storage").iter().all(|request| request.password.is_none()));
    assert!(scene.events.lock().contains(&Event::Fetched(forge.url("team/app (Git LFS)"))));

    storage.store_large_file(b"one");
    forge.answer("gitlab-lfs", 302, ("location", storage.url(&format!("storage/{one}"))));
    assert!(fetch(get(&one)).await.text.contains("`repositories` of the template"));
    assert!(storage.requests("").is_empty());
    let (team, cdn) = (forge.url("team"), storage.url(""));
    let template =
        format!("name: box\nplatform: docker\nimage: x\nrepositories: ['{team}', '{cdn}']\n");
    scene.server.root().await.apply(&template).await.ok();
    assert_eq!(fetch(get(&one)).await.text, "one");
    assert_eq!(storage.requests("")[0].password, None);

    storage.answer("storage", 302, ("location", "again".to_owned()));
    assert!(fetch(get(&one)).await.text.contains("redirects too often"));
}
