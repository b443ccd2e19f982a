//! Where engines differ: their identity, their architecture, the states of containers, and their versions.

use std::{process::Command, sync::Arc};

use knot_drivers::Docker;
use knot_engine::{Driver, Ended, Platform, Progress, State};
use knot_test_support::{podman, tools::tool};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixListener,
};
use uuid::Uuid;

use crate::drivers::fixture::{Fixture, agent_bytes, check, foreign_agent};

macro_rules! dialects {
    ($($name:ident),* $(,)?) => {
        mod docker {
            $(#[test] #[ignore = "slow, often"] fn $name() { super::check(super::Platform::Docker, super::$name); })*
        }
        mod podman_service {
            $(#[test] #[ignore = "slow"] fn $name() { super::check(super::Platform::Podman, super::$name); })*
        }
    };
}

dialects!(
    servers_on_one_engine_see_the_same_identity,
    a_pruned_volume_is_not_replaced_by_an_empty_one,
    an_engine_of_another_architecture_is_refused,
    an_engine_gets_the_agent_of_its_architecture
);

async fn servers_on_one_engine_see_the_same_identity(fixture: &Fixture) {
    let other = fixture.other_home();
    let (first, second) = tokio::join!(fixture.driver.identity(), other.identity());
    let identity = first.unwrap();
    assert!(identity.is_some());
    assert_eq!(second.unwrap(), identity);
    assert_eq!(fixture.restarted().identity().await.unwrap(), identity);
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    assert_eq!(other.host_name().await.unwrap().as_deref(), Some(host.trim()));
    let (own, others) = (fixture.driver.marks().unwrap(), other.marks().unwrap());
    let [first, second] = [(); 2].map(|()| Uuid::new_v4());
    for mark in [Some(first), Some(first), Some(second), None] {
        own.set_mark(mark).await.unwrap();
        for one in [first, second] {
            assert_eq!(others.has_mark(one).await.unwrap(), mark == Some(one));
        }
        assert!(
            fixture.driver.list_volumes().await.unwrap().unwrap().is_empty(),
            "it is an orphan"
        );
    }
}

async fn a_pruned_volume_is_not_replaced_by_an_empty_one(fixture: &Fixture) {
    let mut spec = fixture.spec(1);
    spec.mounts[0].volume.has_files = true;
    let error = fixture.start(&spec).await.unwrap_err().to_string();
    assert!(error.contains("has just disappeared from the engine"), "{error}");
    assert_eq!(fixture.driver.list_volumes().await.unwrap().unwrap(), []);
    assert_eq!(fixture.list().await, []);
    fixture.driver.ensure_volume(&fixture.volume_spec()).await.unwrap();
    let started = fixture.start(&spec).await.unwrap();
    fixture.driver.stop(&started, super::GRACE).await.unwrap();
}

/// Returns a driver whose own agent is for another architecture than the engine's.
fn foreign_driver(fixture: &Fixture) -> Docker {
    let agent = foreign_agent().leak();
    match fixture.platform {
        Platform::Podman => Docker::podman(fixture.owner, Some(podman::address()), agent),
        _ => Docker::new(fixture.owner, None, agent),
    }
}

async fn an_engine_gets_the_agent_of_its_architecture(fixture: &Fixture) {
    let driver = foreign_driver(fixture).with_other_agents(|| vec![agent_bytes()].leak());
    let started = driver.start(&fixture.spec(1), &Progress::ignored()).await.unwrap();
    assert!(!fixture.running(&started).await.is_empty());
    driver.stop(&started, super::GRACE).await.unwrap();
}

async fn an_engine_of_another_architecture_is_refused(fixture: &Fixture) {
    let driver = foreign_driver(fixture);
    let error = driver.start(&fixture.spec(1), &Progress::ignored()).await.unwrap_err();
    assert_eq!(error.code(), "agent", "{error}");
    assert!(
        error.to_string().contains("built for linux/s390x, which this engine on linux/"),
        "{error}"
    );
    assert_eq!(fixture.list().await, []);
}

/// Runs the drivers' tests for Podman again, in a process that starts Podman 5.
#[test]
#[ignore = "slow"]
fn version_5_of_podman_passes_the_suite() {
    if tool("podman/bin/podman").is_none() {
        return;
    }
    let mut suite = Command::new(std::env::current_exe().unwrap());
    let output = suite
        .args(["--ignored", "podman_service"])
        .env(podman::VERSION_5, "true")
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !report.contains(" 0 passed"), "{report}");
}

#[test]
#[ignore = "slow"]
fn podman_service_has_the_selected_version() {
    check(Platform::Podman, async |fixture| {
        let version = fixture.driver.probe().await.unwrap().version;
        assert!(
            std::env::var_os(podman::VERSION_5).is_none() || version.starts_with("5."),
            "{version}"
        );
    });
}

/// A stand-in for an engine, for answers that a real one gives only for an instant, or after an upgrade.
struct Scripted {
    /// The status and body for each path, without its query. Of several, each but the last is used once.
    answers: Arc<Mutex<Vec<Answer>>>,
    directory: tempfile::TempDir,
}

type Answer = (String, u16, Value);

fn take_answer(answers: &mut Vec<Answer>, path: &str) -> Option<Answer> {
    let first = answers.iter().position(|(known, ..)| known == path)?;
    let has_more = answers[first + 1..].iter().any(|(known, ..)| known == path);
    Some(if has_more { answers.remove(first) } else { answers[first].clone() })
}

impl Scripted {
    fn start() -> Self {
        let engine = Self { answers: Arc::default(), directory: tempfile::tempdir().unwrap() };
        let listener = UnixListener::bind(engine.directory.path().join("socket")).unwrap();
        let answers = Arc::clone(&engine.answers);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut lines = BufReader::new(stream).lines();
                let request = lines.next_line().await.unwrap().unwrap();
                while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                let path = request.split([' ', '?']).nth(1).unwrap();
                let found = take_answer(&mut answers.lock(), path);
                let (_, status, body) =
                    found.unwrap_or((String::new(), 400, json!({"message": path})));
                let response =
                    format!("HTTP/1.1 {status} Scripted\r\nconnection: close\r\n\r\n{body}");
                lines.get_mut().write_all(response.as_bytes()).await.unwrap();
            }
        });
        engine
    }

    /// Forgets all answers, and reports this range of versions of the API.
    fn install(&self, oldest: &str, newest: &str, system: &str) {
        let version =
            json!({"MinAPIVersion": oldest, "ApiVersion": newest, "Os": system, "Arch": "amd64"});
        *self.answers.lock() = vec![("/version".to_owned(), 200, version)];
    }

    fn answer(&self, path: &str, status: u16, body: Value) {
        self.answers.lock().push((path.to_owned(), status, body));
    }

    fn driver(&self, fixture: &Fixture) -> Docker {
        let host = format!("unix://{}/socket", self.directory.path().display());
        Docker::podman(fixture.owner, Some(host), agent_bytes())
    }
}

/// Returns what an engine shows of the container of a new space.
fn name_and_labels(fixture: &Fixture) -> (String, Value) {
    let space = Uuid::new_v4();
    let labels = json!({
        "knot.cluster": fixture.owner.cluster, "knot.home": fixture.owner.home,
        "knot.space": space, "knot.generation": "1.1", "knot.config-hash": "first",
    });
    (format!("/knot-lab-{}-1-1", &space.simple().to_string()[24..]), labels)
}

#[test]
fn a_container_that_ends_while_the_engine_reads_it_keeps_its_status() {
    check(Platform::Manual, async |fixture| {
        let engine = Scripted::start();
        engine.install("1.24", "1.41", "linux");
        let (name, labels) = name_and_labels(fixture);
        let listed = json!([{"Id": "a", "Names": [name], "State": "exited", "Labels": labels}]);
        let details = json!({"Id": "a", "State": {"Status": "exited", "ExitCode": 3}});
        for (path, body) in [("json", listed), ("a/json", details)] {
            let path = format!("/v1.41/containers/{path}");
            engine.answer(&path, 500, json!({"message": "read /proc/7/cgroup: no such process"}));
            engine.answer(&path, 200, body);
        }
        let found = engine.driver(fixture).list().await.unwrap();
        assert_eq!(found[0].state, State::Ended(Ended { status: Some(3), ..Ended::default() }));
    });
}

#[test]
fn no_state_of_one_container_fails_the_list() {
    check(Platform::Manual, async |fixture| {
        let engine = Scripted::start();
        engine.install("1.24", "1.41", "linux");
        let killed = State::Ended(Ended { status: Some(137), ..Ended::default() });
        let broken = State::Ended(Ended { detail: Some("broken".to_owned()), ..Ended::default() });
        let cases = [
            ("running", Some(true), State::Running),
            ("stopping", Some(false), State::Running),
            ("initialized", Some(false), State::Created),
            ("stopped", Some(false), killed.clone()),
            ("unknown", Some(false), killed),
            ("hibernating", Some(true), State::Running),
            ("exited", None, broken),
        ];
        let mut listed = Vec::new();
        for (status, is_running, _) in &cases {
            let (name, labels) = name_and_labels(fixture);
            listed.push(json!({"Id": status, "Names": [name], "State": status, "Labels": labels}));
            let path = format!("/v1.41/containers/{status}/json");
            let state = json!({
                "Status": status, "Running": is_running, "ExitCode": 137, "Health": {"Status": "reset"},
            });
            match is_running {
                Some(_) => engine.answer(&path, 200, json!({"Id": status, "State": state})),
                None => engine.answer(&path, 500, json!({"message": "broken"})),
            }
        }
        engine.answer("/v1.41/containers/json", 200, listed.into());
        let found = engine.driver(fixture).list().await.unwrap();
        let states: Vec<_> = found.into_iter().map(|instance| instance.state).collect();
        assert_eq!(states, cases.map(|(.., expected)| expected));
    });
}

#[test]
fn an_engine_error_fails_a_stop_only_if_the_container_remains() {
    check(Platform::Manual, async |fixture| {
        let engine = Scripted::start();
        let (name, labels) = name_and_labels(fixture);
        for (later, succeeds) in [
            (&[Some("exited"), None][..], true),
            (&[Some("running")], false),
            (&[Some("exited")], false),
        ] {
            engine.install("1.24", "1.41", "linux");
            let listed =
                json!([{"Id": "one", "Names": [name], "State": "running", "Labels": labels}]);
            engine.answer("/v1.41/containers/json", 200, listed);
            for request in ["/v1.41/containers/one/stop", "/v1.41/containers/one"] {
                engine.answer(request, 500, json!({"message": "netavark: no static ips provided"}));
            }
            for status in [Some("running")].iter().chain(later) {
                let (code, body) = match status {
                    Some(status) => {
                        (200, json!({"State": {"Status": status}, "Config": {"Labels": labels}}))
                    }
                    None => (404, json!({"message": "no such container"})),
                };
                engine.answer("/v1.41/containers/one/json", code, body);
            }
            let driver = engine.driver(fixture);
            let instance = driver.list().await.unwrap().remove(0);
            let stopped = driver.stop(&instance, std::time::Duration::ZERO).await;
            assert_eq!(stopped.is_ok(), succeeds, "{later:?}: {stopped:?}");
        }
    });
}

#[test]
fn requests_follow_the_version_of_an_engine_that_is_upgraded() {
    check(Platform::Manual, async |fixture| {
        let engine = Scripted::start();
        let driver = engine.driver(fixture);
        for (oldest, newest, spoken) in
            [("1.12", "1.41", "1.41"), ("1.44", "1.52", "1.52"), ("1.90", "1.99", "1.90")]
        {
            engine.install(oldest, newest, "linux");
            engine.answer(&format!("/v{spoken}/containers/json"), 200, json!([]));
            // The first request after an upgrade still has the old version.
            driver.list().await.ok();
            assert_eq!(driver.list().await.unwrap(), []);
        }
    });
}

#[test]
fn an_engine_for_windows_is_refused() {
    check(Platform::Manual, async |fixture| {
        let engine = Scripted::start();
        engine.install("1.24", "1.41", "windows");
        let error =
            engine.driver(fixture).start(&fixture.spec(1), &Progress::ignored()).await.unwrap_err();
        assert!(error.to_string().contains("this engine on windows/amd64 cannot run"), "{error}");
    });
}
