//! `knot-server dev --repo`: one command from an address to the editor. Archives come from files and from loopback.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
};

use knot_core::net::identity::Identity;
use knot_test_support::{
    budget,
    commands::{outcome, succeed},
    dev::assign_ports,
    engine::{Bridge, have_docker, remove_labelled},
    files::path,
    forge::Forge,
    images::{Layer, Registry},
    leftovers::kill_all_below,
    ports::port,
    terminal_user::TerminalUser,
    tools::tool,
    wait::bounded,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    editor::ONLY_LOOPBACK,
    scene::{APP, CONFIG},
};
use crate::e2e::browser::Browser;

/// A directory in which a user runs `dev`, perhaps several times.
struct Trial {
    directory: TempDir,
    address: String,
    /// The labels of all that it has on Docker besides its cluster; `None` if it finds no engine.
    labels: Option<Vec<String>>,
    dev: Option<TerminalUser>,
    printed: String,
}

impl Trial {
    fn new(address: String, labels: Option<Vec<String>>) -> Self {
        budget::take_servers(1);
        let directory = tempfile::tempdir().unwrap();
        assign_ports(directory.path(), 1);
        Self { directory, address, labels, dev: None, printed: String::new() }
    }

    /// Ends the run before, and starts `dev --repo` with further options.
    fn run(&mut self, options: &[&str]) -> &mut TerminalUser {
        self.stop();
        let (data, mut dev) = (self.directory.path(), Command::new(crate::SERVER));
        dev.args(["dev", "--repo", &self.address, "--data", path(data)]).args(options);
        // Only then does a local space reach the git host on loopback.
        dev.env("KNOT_LOCAL_ISOLATION", "none").env("HOME", data).env_remove("XDG_CONFIG_HOME");
        let nowhere = format!("unix://{}/no-engine", path(data));
        dev.env("KNOT_PODMAN_HOST", &nowhere);
        dev.envs(self.labels.is_none().then_some(("KNOT_DOCKER_HOST", &nowhere)));
        self.dev.insert(TerminalUser::at(&mut dev))
    }

    /// Waits for the last link, which has this end. The output must have these parts.
    #[track_caller]
    fn link(&mut self, end: &str, parts: &[&str]) -> String {
        self.printed = self.dev.as_mut().unwrap().sees(&format!("{end}\r\n"));
        for part in parts {
            assert!(self.printed.contains(part), "{part}: {}", self.printed);
        }
        self.printed.split_whitespace().next_back().unwrap().to_owned()
    }

    /// Runs `knot` with the variables that `dev` has printed.
    fn knot(&self, line: &str) -> Result<String, String> {
        let words = self.printed.split_whitespace().filter(|word| word.starts_with("KNOT_"));
        let mut knot = Command::new(crate::knot());
        knot.envs(words.filter_map(|word| word.split_once('=')));
        knot.env("HOME", self.directory.path()).env_remove("XDG_CONFIG_HOME");
        outcome(knot.args(line.split(' ')).output().unwrap())
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.knot(&format!("--json {line}")).unwrap()).unwrap()
    }

    fn stop(&mut self) {
        if let Some(mut dev) = self.dev.take() {
            kill_process(Pid::from_child(&dev.child), Signal::TERM).ok();
            bounded(dev.child.id(), || dev.child.wait()).ok();
        }
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        self.stop();
        kill_all_below(self.directory.path());
        if let Some(labels) = &mut self.labels {
            let identity = Identity::load(&self.directory.path().join("knot-1")).ok();
            labels.extend(identity.map(|one| format!("knot.cluster={}", one.cluster)));
            remove_labelled(None, labels);
        }
    }
}

/// Writes the smallest archive that counts as a release of the editor.
pub(crate) fn small_editor(directory: &Path) -> PathBuf {
    let (top, archive) = (directory.join("editor"), directory.join("editor.tar.gz"));
    fs::create_dir_all(top.join("lib")).unwrap();
    fs::write(top.join("package.json"), r#"{"version": "4.0.0"}"#).unwrap();
    fs::write(top.join("lib/node"), [&b"\x7fELF"[..], &[0; 14], &[62, 0]].concat()).unwrap();
    let mut tar = Command::new("tar");
    succeed(tar.arg("-czf").arg(&archive).arg("-C").arg(directory).arg("editor"), &[]);
    archive
}

/// Serves a file on loopback until the runtime is dropped. Returns its address.
pub(crate) async fn mirror(file: &Path) -> String {
    let bytes = fs::read(file).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/editor.tar.gz", listener.local_addr().unwrap());
    let router = axum::Router::new().fallback(move || std::future::ready(bytes.clone()));
    tokio::spawn(axum::serve(listener, router).into_future());
    url
}

#[test]
#[ignore = "slow, often"]
fn without_an_engine_the_user_gets_the_checkout_and_then_the_editor() {
    let Some(forge) = Forge::start(Ipv4Addr::LOCALHOST.into()) else { return };
    forge.commit(APP, &[("README", "hello\n")]);
    let mut trial = Trial::new(forge.url(APP), None);
    let user = trial.run(&[]);
    user.sees("Download it? [Y/n]");
    user.types("n\n");
    let link = trial.link("/terminal", &["Neither Docker nor Podman", "needs your consent"]);
    assert_eq!(trial.knot("exec app -- cat README").unwrap(), "hello\n");
    assert_eq!(trial.json("host-policy ls")["allowed"], json!([]));

    let offline = format!("http://127.0.0.1:{}/editor.tar.gz", port());
    trial.run(&["--editor", &offline]);
    let reason = "has no editor: cannot add the editor: the archive did not arrive";
    let again = trial.link("/terminal", &[reason]);
    let page = |link: &str| link.split_once("&next=").unwrap().1.to_owned();
    assert_eq!(page(&again), page(&link), "the space is the same");

    let (files, runtime) = (tempfile::tempdir().unwrap(), tokio::runtime::Runtime::new().unwrap());
    let archive = small_editor(files.path());
    let url = runtime.block_on(mirror(&archive));
    let refusal = trial.knot(&format!("editor add {url}")).unwrap_err();
    assert!(refusal.contains("another SHA-256 checksum"), "{refusal}");
    assert_eq!(trial.json("editor ls")["arriving_bytes"], 0);

    trial.run(&["--editor", path(&archive)]);
    let last = trial.link("?then=editor", &[]);
    assert_eq!(page(&last), page(&link).replace("/terminal", "?then=editor"));
    assert_eq!(trial.json("editor ls")["releases"][0]["version"], "4.0.0");
}

#[test]
fn an_invalid_address_creates_nothing_and_is_not_quoted() {
    let directory = tempfile::tempdir().unwrap();
    let mut dev = Command::new(crate::SERVER);
    dev.args(["dev", "--repo", "http://anna:secret@127.0.0.1/", "--data"]).arg(directory.path());
    let refusal = outcome(dev.output().unwrap()).unwrap_err();
    assert!(refusal.contains("cannot open the repository"), "{refusal}");
    assert!(!refusal.contains("secret@"), "{refusal}");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

/// `without_an_engine_the_user_gets_the_checkout_and_then_the_editor` uses the remedy.
#[test]
fn a_git_host_that_isolation_hides_is_refused_before_anything_is_created() {
    let directory = tempfile::tempdir().unwrap();
    let mut dev = Command::new(crate::SERVER);
    let address = format!("http://localhost:{}/a/b.git", port());
    dev.args(["dev", "--repo", &address, "--data"]).arg(directory.path());
    let refusal = outcome(dev.env("KNOT_LOCAL_ISOLATION", "full").output().unwrap()).unwrap_err();
    assert!(refusal.contains("localhost is the space itself"), "{refusal}");
    assert!(refusal.contains("KNOT_LOCAL_ISOLATION=none"), "{refusal}");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
#[ignore = "slow"]
fn the_link_signs_in_and_opens_the_editor_in_a_development_container() {
    let Some(archive) = tool("code-server.tar.gz").filter(|_| have_docker()) else { return };
    budget::take_engine();
    let bridge = Bridge::create();
    let (Some(forge), Some(registry)) =
        (Forge::start(bridge.address), Registry::start(&[Vec::new()]))
    else {
        return;
    };
    let image = registry.push_image("glibc", &[Layer::Base, Layer::Glibc], json!({}));
    let config = json!({"image": image, "containerEnv": {"EXTENSIONS_GALLERY": "{}"}}).to_string();
    forge.commit(APP, &[(CONFIG, config.as_str()), ("index.html", "page\n")]);
    let mut trial = Trial::new(forge.url(APP), Some(vec![registry.label()]));
    let own = format!("registry:{}", registry.host());
    trial.run(&["--editor", path(&archive), "--image", &image, "--allow", &own]);
    let said = ["Allowed in the host policy: sudo, build", "Created the template repository"];
    let link = trial.link("?then=editor", &said);
    let policy = trial.json("host-policy ls");
    assert_eq!(policy["allowed"].as_array().unwrap().len(), 7);
    assert!(policy.to_string().contains("\"port:"), "{policy}");
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let Some(mut browser) = Browser::start_with(&[ONLY_LOOPBACK]).await else { return };
        browser.open(&link).await;
        browser.until("document.querySelector(\".explorer-item[aria-label*='index.html']\")").await;
        let has_chat = "document.querySelector('.auxiliarybar')?.offsetWidth > 0";
        assert_eq!(browser.value(has_chat).await, false, "the chat would take the focus");
    });

    // As without a network, the engine cannot fetch the image.
    trial.run(&["--image", &format!("localhost:{}/missing", port())]);
    trial.link("?then=editor", &["The container did not start", "The space is a local one"]);
}
