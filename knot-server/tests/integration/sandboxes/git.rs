//! The git gate, between the real git and `git http-backend`.

mod gitlab;

use std::{net::Ipv4Addr, sync::Arc};

use axum::{
    Json, Router,
    http::{HeaderMap, StatusCode},
    routing::{get, post},
};
use knot_core::agent::{
    credentials::{Reply, Request, Wanted},
    gate_events::{Event, PushOutcome},
};
use knot_facts::secrets::answer;
use knot_test_support::{commands::describe, engine::have_programs, forge::Forge, user::exec};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{net::TcpListener, process::Command};

use super::world::{ENTRANCE, World};
use crate::api::fixture::{Client, Server, fetch, http, start_server};

const APP: &str = "team/app";
const ASSETS: &str = "team/assets.git";
const SECRET: &str = "hush-0123456789";

/// A confined space whose token names [`APP`]. A listener takes the place of its agent.
struct Scene {
    server: Server,
    anna: Client,
    token: String,
    space: String,
    /// The gate's address for the root of the git host.
    gate: String,
    events: Arc<Mutex<Vec<Event>>>,
    home: TempDir,
}

impl Scene {
    /// `host` ends with a slash.
    async fn start(host: &str, push: &[&str]) -> Self {
        let server = start_server().await;
        let template = format!(
            "name: box\nplatform: docker\nimage: x\noutgoing: any\nrepositories: ['{host}team']\n"
        );
        server.root().await.apply(&template).await.ok();
        let anna = server.create_user("anna").await;
        for (name, path) in [("wide", "team"), ("forge", APP)] {
            let secret = json!({"name": name, "kind": "token", "value": SECRET, "scope": [format!("{host}{path}")]});
            anna.post("/me/secrets", secret).await.ok();
        }
        let limits =
            json!({"templates": ["box"], "repositories": [format!("{host}{APP}")], "push": push});
        let created =
            anna.post("/me/tokens", json!({"name": "bot", "confined": limits})).await.ok();
        let bot = Client { token: created["secret"].as_str().map(str::to_owned), ..anna.clone() };
        let space = bot.create_space("work", "box").await;
        let id = space.parse().unwrap();
        let token = server.replica.get::<knot_core::model::Space>(id).unwrap().confined_to.unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gate =
            format!("http://{}/{}", listener.local_addr().unwrap(), host.replace("://", "/"));
        let events = Arc::new(Mutex::new(Vec::new()));
        let (keyring, seen) = (server.app.keys.keyring().clone(), Arc::clone(&events));
        let record = knot_git_gate::Recorder::new(move |event| seen.lock().push(event));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                stream.set_nodelay(true).ok();
                tokio::spawn(knot_git_gate::serve(keyring.clone(), id, stream, record.clone()));
            }
        });
        Self {
            server,
            anna,
            token: token.to_string(),
            space,
            gate,
            events,
            home: tempfile::tempdir().unwrap(),
        }
    }

    /// Runs a script, and returns its output as a success or a failure.
    async fn sh(&self, script: &str) -> Result<String, String> {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("exec 2>&1; {script}")])
            .current_dir(self.home.path())
            .env_clear();
        shell.env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", self.home.path()).envs([
            ("GATE", self.gate.as_str()),
            ("GIT_CONFIG_NOSYSTEM", "1"),
            ("GIT_TERMINAL_PROMPT", "0"),
            ("GIT_CONFIG_PARAMETERS", "'user.name=bot' 'user.email=bot@git.example'"),
        ]);
        let output = shell.output().await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    async fn refuses(&self, script: &str, why: &str) {
        let output = self.sh(script).await.unwrap_err();
        assert!(output.contains(why), "{script}: {output}");
    }

    fn outcome(&self, branch: &str) -> Option<PushOutcome> {
        self.events.lock().iter().find_map(|event| match event {
            Event::Push { reference, outcome, .. } if reference.ends_with(branch) => {
                Some(outcome.clone())
            }
            _ => None,
        })
    }
}

fn forge() -> Option<Forge> {
    let forge = Forge::start(Ipv4Addr::LOCALHOST.into())?;
    forge.commit(APP, &[("README", "hello\n")]);
    forge.protect("team", SECRET);
    Some(forge)
}

#[tokio::test]
async fn a_new_space_gets_the_address_that_its_token_names() {
    let named = "https://git.example:3000/team/app";
    let scene = Scene::start("https://git.example:3000/", &[]).await;
    let limits = json!({"templates": ["box"], "repositories": [named]});
    let token =
        scene.anna.post("/me/tokens", json!({"name": "other", "confined": limits})).await.ok();
    let bot = Client { token: token["secret"].as_str().map(str::to_owned), ..scene.anna.clone() };
    let with_suffix = "https://git.example:3000/team/app.git";
    for (name, url, expected) in [
        ("port", "ssh://git@git.example:2222/team/app.git", named),
        ("account", "gitea@git.example:team/app", named),
        ("case", "https://git.example:3000/Team/App", named),
        ("suffix", with_suffix, with_suffix),
    ] {
        let wanted = json!({"name": name, "template": "box", "repository": {"url": url}});
        assert_eq!(bot.post("/spaces", wanted).await.ok()["repository"]["url"], expected);
    }
}

#[tokio::test]
async fn only_the_named_repository_and_branches_are_served() {
    let Some(forge) = forge() else { return };
    let main = forge.commit(APP, &[("second", "")]);
    forge.git(APP, &["config", "receive.advertisePushOptions", "true"]);
    let scene = Scene::start(&forge.url(""), &["bot/*"]).await;
    // Above its buffer, git probes first, and then sends chunks.
    let work = "git clone --depth 1 ${GATE}team/app.git .; git config http.postBuffer 70000
        git push origin HEAD:bot/small
        head -c 300000 /dev/urandom >noise; git add noise; git commit -m noise";
    scene.sh(work).await.unwrap();
    for refs in ["+HEAD:main", ":main", "HEAD:refs/tags/bot/v1", "HEAD:bot/both HEAD:main"] {
        scene.refuses(&format!("git push origin {refs}"), "only to the branches bot/*").await;
    }
    scene.refuses("git push -o merge origin HEAD:bot/option", "not accept push-options").await;
    scene
        .sh("git push origin HEAD:bot/fix; git -c protocol.version=0 fetch --unshallow")
        .await
        .unwrap();
    scene.refuses("git push origin HEAD:bot/fix/below", "remote rejected").await;
    assert_eq!(
        forge.git(APP, &["for-each-ref", "--format=%(refname:short)"]),
        "bot/fix\nbot/small\nmain"
    );
    assert_eq!(forge.git(APP, &["rev-parse", "main"]), main);
    assert_eq!(scene.outcome("bot/fix"), Some(PushOutcome::Accepted));
    for branch in ["main", "below"] {
        assert!(matches!(scene.outcome(branch), Some(PushOutcome::Refused(_))), "{branch}");
    }

    let before = forge.requests("").len();
    scene.refuses("git ls-remote ${GATE}team/app2", "may not use").await;
    for path in
        ["HEAD", "info/refs", "info/refs?service=git-upload-archive", "info/lfs/objects/a/1"]
    {
        let response = fetch(http().get(format!("{}{APP}/{path}", scene.gate))).await;
        assert_eq!(response.status.as_u16(), 403, "{path}");
    }
    assert_eq!(forge.requests("").len(), before);
    assert!(matches!(scene.events.lock().last(), Some(Event::GitRefused { .. })));
    let request = Request { wanted: Wanted::Token { url: forge.url("Team/App") }, for_clone: true };
    let reply = answer(scene.server.app.keys.keyring(), scene.space.parse().unwrap(), &request);
    assert!(matches!(reply, Reply::Denied { why } if why.contains(&forge.url(APP))));

    forge.answer(APP, 302, ("location", forge.url("moved")));
    scene.refuses("git fetch", "does not follow this redirect").await;
    assert!(forge.requests("moved").is_empty());
}

#[tokio::test]
#[ignore = "slow, often"]
async fn the_access_ends_with_the_secret_the_token_or_the_confinement() {
    let Some(forge) = forge() else { return };
    let scene = Scene::start(&forge.url(""), &[]).await;
    scene.sh("git clone ${GATE}team/app .").await.unwrap();
    scene.refuses("git push origin HEAD:bot/fix", "may not push").await;
    assert!(matches!(scene.outcome(""), Some(PushOutcome::Refused(_))));

    let (_hold, before) = (forge.hold(APP), forge.requests(APP).len());
    let delete = async {
        let has_arrived =
            async || (forge.requests(APP).len() > before).then_some(()).ok_or_else(String::new);
        crate::life::cluster::until(has_arrived).await.unwrap();
        assert!(scene.anna.delete("/me/secrets/forge").await.status.is_success());
    };
    assert!(tokio::join!(scene.sh("git fetch"), delete).0.is_err());
    // The secret with the wider scope does not take its place.
    scene.refuses("git fetch", "is gone").await;
    assert!(scene.anna.delete(&format!("/me/tokens/{}", scene.token)).await.status.is_success());
    scene.refuses("git fetch", "no longer valid").await;
    scene.anna.post("/spaces/work/take-over", json!({})).await.ok();
    scene.refuses("git fetch", "restart it with `knot space restart`").await;

    let app = forge.url(APP);
    for (mut limits, why) in [
        (json!({"push": ["a"]}), "no repository"),
        (json!({"repositories": [app], "push": ["a*b"]}), "invalid branch"),
        (json!({"repositories": [app], "secrets": ["wide"]}), "bypass"),
        (json!({"repositories": [forge.url("other/app")]}), "no template"),
        (json!({"repositories": [forge.ssh_url(APP)]}), "does not use SSH"),
    ] {
        limits["templates"] = json!(["box"]);
        let response =
            scene.anna.post("/me/tokens", json!({"name": "x", "confined": limits})).await;
        assert!(response.text.contains(why), "{}", response.text);
    }
}

/// Starts a host for one file in Git LFS. It repeats the credentials in its batches, as real hosts do.
async fn lfs_host() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let href = format!("{url}file");
    let batch = move |headers: HeaderMap, Json(mut batch): Json<Value>| async move {
        assert!(headers.contains_key("authorization"));
        let operation = batch["operation"].as_str().unwrap().to_owned();
        batch["objects"][0]["actions"][operation] =
            json!({"href": href, "header": {"Authorization": SECRET}});
        Json(batch)
    };
    let written = Arc::new(Mutex::new(String::new()));
    let read = Arc::clone(&written);
    let upload = move |headers: HeaderMap, body: String| async move {
        assert_eq!(headers["authorization"], SECRET);
        *written.lock() = body;
        StatusCode::OK
    };
    let file = get(move || async move { read.lock().clone() }).put(upload);
    let router = Router::new()
        .route("/team/app.git/info/lfs/objects/batch", post(batch))
        .route("/file", file);
    tokio::spawn(axum::serve(listener, router).into_future());
    url
}

#[tokio::test]
async fn large_files_pass_without_their_credentials() {
    const UPLOAD: &str =
        "git init; git remote add origin ${GATE}team/app; git commit --allow-empty -m first
        printf content | git lfs clean >pointer
        git lfs push --object-id origin $(sed -n 's/^oid sha256://p' pointer)";
    if !have_programs(&["git-lfs"]) {
        return;
    }
    let host = lfs_host().await;
    Scene::start(&host, &["bot/*"]).await.sh(UPLOAD).await.unwrap();
    let reader = Scene::start(&host, &[]).await;
    reader.refuses(UPLOAD, "may not push").await;
    let trace = reader
        .sh("rm -r .git/lfs; GIT_CURL_VERBOSE=1 GIT_TRACE=1 git lfs smudge <pointer >file")
        .await
        .unwrap();
    assert!(trace.contains("href") && !trace.contains(SECRET), "{trace}");
    assert_eq!(reader.sh("cat file").await.unwrap(), "content");
}

#[test]
#[ignore = "slow"]
fn a_space_without_a_network_clones_and_pushes() {
    let Some(world) = World::start("local") else { return };
    world.apply("closed", json!("none"));
    world.forge.commit(APP, &[("README", "hello\n")]);
    world.forge.protect("team", SECRET);
    let (url, assets) = (world.repository(APP), world.repository(ASSETS));
    let secret = json!({"name": "forge", "kind": "token", "value": SECRET, "scope": [url, assets]});
    world
        .cluster
        .try_request(ENTRANCE, reqwest::Method::POST, "/me/secrets", Some(secret))
        .unwrap()
        .ok();
    let limits = format!("--template closed --repo {url} --repo {assets} --push bot/*");
    let bot = world.confined_token("bot", &limits);
    world
        .with_token(&bot)
        .knot(&format!("space create work --template closed --repo {url} --start"));
    knot_test_support::wait::eventually("the clone", || {
        world.try_shell("work", "test -d .git").ok()
    });
    world.shell("work", "git push origin HEAD:bot/fix");
    world.forge.git(APP, &["rev-parse", "bot/fix"]);
    let refused = describe(&world.output(&exec("work", "git push origin HEAD:other")));
    assert!(refused.contains("only to the branches bot/*"), "{refused}");
    assert!(world.knot("space review work").contains("bot/fix"));

    // This space has no checkout, so its pushed commit comes from the git host.
    world.with_token(&bot).knot("space create bare --template closed --start");
    let script = format!(
        "cd /tmp; git clone -q {url} own; cd own
        git -c user.name=bot -c user.email=bot@git.example commit -q --allow-empty -m own
        git push -q origin HEAD:bot/own >&2; git rev-parse HEAD"
    );
    let commit = world.shell("bare", &script);
    world.knot("space stop bare");
    let clone = tempfile::tempdir().unwrap();
    let direct = world.forge.url(APP).replace("://", &format!("://anna:{SECRET}@"));
    let script = format!(
        "git init -q; git remote add origin {url}; git config url.{direct}.insteadOf {url}"
    );
    let mut shell = std::process::Command::new("sh");
    assert!(shell.args(["-ec", &script]).current_dir(clone.path()).status().unwrap().success());
    let fetched = world.command("space fetch bare").current_dir(clone.path()).output().unwrap();
    let said = describe(&fetched);
    assert!(fetched.status.code() == Some(1) && said.contains(commit.trim()), "{said}");
    assert!(said.contains("unpushed work is left out") && !said.contains("space start"), "{said}");
    let named =
        world.command("space fetch bare bot/own").current_dir(clone.path()).output().unwrap();
    assert!(named.status.success(), "{}", describe(&named));

    // Nothing listens on this port, and the space has no key.
    let over_ssh = format!("ssh://anna@git.example:1/{APP}.git");
    let script = format!(
        "git clone -q {over_ssh} copy && cd copy && git push -q origin HEAD:bot/ssh && git remote -v"
    );
    assert!(world.shell("work", &script).contains(&over_ssh));
    world.forge.git(APP, &["rev-parse", "bot/ssh"]);
    world.forge.commit(APP, &[("later", "news\n")]);
    let script = "cd copy && git -c protocol.version=0 pull -q && cat later";
    assert!(world.shell("work", script).contains("news"));
    let other = world.output(&exec("work", "git ls-remote ssh://127.0.0.1:1/other"));
    assert!(describe(&other).contains("Connection refused"), "{}", describe(&other));

    // git's configuration lists none of these spellings.
    let with_user = url.replace("git.example", "anna@git.example").replace(APP, "Team/App");
    assert!(world.shell("work", &format!("git ls-remote {with_user}")).contains("bot/ssh"));
    let other = describe(&world.output(&exec("work", &format!("git ls-remote {with_user}2"))));
    assert!(other.contains("unable to access 'http://git.example"), "{other}");
    if !have_programs(&["git-lfs"]) {
        return;
    }
    world.forge.imitate_gitlab();
    let pointer = world.forge.store_large_file(b"large\n");
    let files = [(".gitattributes", "*.bin filter=lfs -text\n"), ("a.bin", pointer.as_str())];
    world.forge.commit(ASSETS, &files);
    let with_password = assets.replace("git.example", "oauth2:x@Git.Example") + "/";
    let script = format!(
        "git lfs install --skip-repo >&2; git clone -q {with_password} assets; cd assets
        cat a.bin; git remote get-url origin; echo new >b.bin; git add b.bin
        git -c user.name=bot -c user.email=bot@git.example commit -qm new
        git push -q origin HEAD:bot/files >&2"
    );
    assert_eq!(world.shell("work", &script).trim(), format!("large\n{with_password}"));
    world.forge.git(ASSETS, &["rev-parse", "bot/files"]);
    assert_eq!(world.forge.large_files().len(), 2);
    let settings = world.shell("work", "cat assets/.git/config");
    assert!(!settings.contains("locksverify"), "{settings}");

    let taken = describe(&world.output("space take-over work"));
    assert!(taken.contains("until you run `knot space restart work`"), "{taken}");
}
