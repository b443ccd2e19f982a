//! Faults of each engine: a start fails with the cause, and succeeds once the fault is fixed.

use std::{net::TcpListener, os::unix::fs::symlink, process::Command, time::Duration};

use knot_core::{
    generation::Generation,
    model::{Port, Protocol},
};
use knot_drivers::{Docker, Local};
use knot_engine::{
    Driver, Error, Instance, InstanceSpec, Platform, Progress, StartError, State, VolumeError,
};
use knot_test_support::{podman, ports::port};

use crate::drivers::{
    GRACE,
    fixture::{Fixture, agent_bytes, check, isolation},
};

/// Declares tests on an engine. Only those on Docker are in the quick tier.
macro_rules! on {
    (docker, Docker: $($name:ident),* $(,)?) => {
        mod docker {
            $(#[test] #[ignore = "slow, often"] fn $name() { super::check(super::Platform::Docker, super::$name); })*
        }
    };
    ($module:ident, $platform:ident: $($name:ident),* $(,)?) => {
        mod $module {
            $(#[test] #[ignore = "slow"] fn $name() { super::check(super::Platform::$platform, super::$name); })*
        }
    };
}
pub(super) use on;

on!(docker, Docker:
    a_missing_image_is_reported, a_port_in_use_is_reported, an_engine_that_is_down_is_reported,
    the_engine_gets_all_settings_of_the_spec,
);
on!(podman_service, Podman:
    a_missing_image_is_reported, a_port_in_use_is_reported, an_engine_that_is_down_is_reported,
    the_engine_gets_all_settings_of_the_spec,
);
on!(nomad, Nomad: a_missing_image_is_reported, a_port_in_use_is_reported);

pub(super) async fn assert_fails(fixture: &Fixture, spec: &InstanceSpec, code: &str) -> StartError {
    let error = fixture.start(spec).await.expect_err(code);
    assert_eq!(error.code(), code, "{error}");
    assert_eq!(fixture.list().await, [], "an instance is left: {error}");
    error
}

pub(super) async fn assert_starts(fixture: &Fixture, spec: &InstanceSpec) -> Instance {
    let started = fixture.start(spec).await.unwrap();
    assert_eq!(started.state, State::Running);
    started
}

async fn a_missing_image_is_reported(fixture: &Fixture) {
    let mut spec = fixture.spec(1);
    spec.image = "localhost:1/nothing:1".to_owned();
    let error = assert_fails(fixture, &spec, "image").await;
    assert!(error.to_string().contains("localhost:1/nothing:1"), "{error}");
    assert_starts(fixture, &fixture.spec(2)).await;
}

async fn a_port_in_use_is_reported(fixture: &Fixture) {
    let port = port();
    let listener = TcpListener::bind(("0.0.0.0", port)).unwrap();
    let with_port = |n| {
        let mut spec = fixture.spec(n);
        spec.launch.servers[0].address = ([192, 0, 2, 1], 1).into();
        spec.published = vec![Port { number: 80, protocol: Protocol::Tcp, published: Some(port) }];
        spec
    };
    let error = fixture.start(&with_port(1)).await.unwrap_err();
    assert_eq!(error.code(), "port-taken", "{error}");
    drop(listener);
    assert_eq!(fixture.list().await, []);
    assert_starts(fixture, &with_port(2)).await;
}

/// The engine's socket is missing at first. Then it links to the socket of the real engine.
async fn an_engine_that_is_down_is_reported(fixture: &Fixture) {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("socket");
    let host = Some(format!("unix://{}", socket.display()));
    let (real, driver) = match fixture.platform {
        Platform::Podman => (podman::address(), Docker::podman(fixture.owner, host, agent_bytes())),
        _ => (
            "unix:///var/run/docker.sock".to_owned(),
            Docker::new(fixture.owner, host, agent_bytes()),
        ),
    };
    let error = driver.start(&fixture.spec(1), &Progress::ignored()).await.unwrap_err();
    assert_eq!(error.code(), "engine-unreachable", "{error}");
    assert!(matches!(driver.list().await, Err(Error::Unreachable { .. })));
    symlink(real.trim_start_matches("unix://"), socket).unwrap();
    let started = driver.start(&fixture.spec(1), &Progress::ignored()).await.unwrap();
    assert_eq!(fixture.list().await, [started]);
}

async fn the_engine_gets_all_settings_of_the_spec(fixture: &Fixture) {
    let engine = fixture.engine.as_ref().unwrap();
    let (directory, port) = (tempfile::tempdir().unwrap(), port());
    let mut spec = fixture.spec(1);
    spec.launch.servers[0].address = ([192, 0, 2, 1], 1).into();
    spec.memory = Some(64 << 20);
    spec.bind_mounts = vec![knot_engine::BindMount {
        source: directory.path().to_str().unwrap().to_owned(),
        path: "/srv/data".to_owned(),
        read_only: true,
    }];
    spec.published = vec![Port { number: 80, protocol: Protocol::Http, published: Some(port) }];
    spec.capabilities = vec!["NET_ADMIN".to_owned(), "-SETFCAP".to_owned()];
    spec.devices = vec!["/dev/null:/dev/nothing:r".to_owned()];
    let started = assert_starts(fixture, &spec).await;
    let found = engine.inspect_container(&started.id.0, None).await.unwrap();
    let labels = found.config.as_ref().unwrap().labels.clone().unwrap();
    assert_eq!(labels["knot.space"], fixture.space.to_string());
    assert_eq!(labels["knot.generation"], "1.1");
    let host = found.host_config.unwrap();
    assert_eq!(host.memory, Some(64 << 20));
    assert_eq!(host.restart_policy.unwrap().name.unwrap().to_string(), "no");
    let published = host.port_bindings.unwrap()["80/tcp"].clone().unwrap();
    assert_eq!(published[0].host_port, Some(port.to_string()));
    let all = |list: Option<Vec<String>>| list.unwrap_or_default().join(" ");
    assert!(all(host.cap_add).contains("NET_ADMIN"));
    assert!(all(host.cap_drop).contains("SETFCAP"));
    let devices = host.devices.unwrap_or_default();
    assert!(
        devices.iter().any(|device| device.path_in_container.as_deref() == Some("/dev/nothing"))
            // Podman adds devices, but does not list them.
            || fixture.platform == Platform::Podman
    );
    let mounts = found.mounts.unwrap();
    let data =
        mounts.iter().find(|mount| mount.destination.as_deref() == Some("/srv/data")).unwrap();
    assert_eq!(data.rw, Some(false));
    if fixture.platform == Platform::Podman {
        // Podman creates a missing host directory.
        return;
    }
    spec.bind_mounts[0].source = "/nowhere/at/all".to_owned();
    spec.launch.generation = Generation { term: 1, n: 2 };
    fixture.driver.stop(&started, GRACE).await.unwrap();
    assert_fails(fixture, &spec, "mount").await;
}

#[test]
fn local_reports_a_full_disk_and_starts_once_there_is_space() {
    let directory = tempfile::tempdir().unwrap();
    let mount = |options: &str| {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", options, "knot"]).arg(directory.path());
        mount.status().is_ok_and(|status| status.success())
    };
    if !mount("size=64k") {
        let ci = std::env::var("CI").is_ok_and(|ci| ci == "true");
        assert!(!ci, "CI must be able to mount a file system");
        eprintln!("SKIPPED: only root can mount a small disk");
        return;
    }
    let result = std::panic::catch_unwind(|| {
        check(Platform::Local, async |fixture| {
            let owner = fixture.owner;
            let local = Local::new(owner, directory.path().to_owned(), agent_bytes(), isolation());
            let error = local.start(&fixture.spec(1), &Progress::ignored()).await.unwrap_err();
            assert_eq!(error.code(), "disk-full", "{error}");
            assert_eq!(local.list().await.unwrap(), []);
            assert!(mount("remount,size=64m"));
            let started = local.start(&fixture.spec(1), &Progress::ignored()).await.unwrap();
            assert_eq!(started.state, State::Running);
            local.stop(&started, Duration::ZERO).await.unwrap();
        });
    });
    Command::new("umount").arg(directory.path()).status().unwrap();
    if let Err(panic) = result {
        std::panic::resume_unwind(panic);
    }
}

#[test]
fn local_rejects_csi_volumes() {
    check(Platform::Local, async |fixture| {
        let mut spec = fixture.spec(1);
        spec.mounts[0].volume.kind = Some("csi:disks".to_owned());
        assert_fails(fixture, &spec, "volume").await;
    });
}

#[test]
fn manual_returns_the_agent_command_until_the_space_is_stopped() {
    check(Platform::Manual, async |fixture| {
        assert_eq!(fixture.driver.agent_command(fixture.space).await.unwrap(), None);
        let started = assert_starts(fixture, &fixture.spec(1)).await;
        let command = fixture.restarted().agent_command(fixture.space).await.unwrap().unwrap();
        let output = Command::new("sh")
            .arg("-c")
            .arg(command.replace("./knot-agent", "printenv KNOT_AGENT_LAUNCH GREETING"))
            .output()
            .unwrap();
        let output = String::from_utf8(output.stdout).unwrap();
        let (launch, greeting) = output.trim().split_once('\n').unwrap();
        let launch: knot_core::agent::Launch = serde_json::from_str(launch).unwrap();
        assert_eq!((launch, greeting), (fixture.spec(1).launch, "good morning"));
        let volume = fixture.volume_spec();
        assert!(matches!(
            fixture.driver.ensure_volume(&volume).await,
            Err(VolumeError::Kind { .. })
        ));
        fixture.driver.stop(&started, GRACE).await.unwrap();
        assert_eq!(fixture.driver.agent_command(fixture.space).await.unwrap(), None);
    });
}

/// Builders pass on the output of a repository's commands in this way.
#[tokio::test]
async fn endless_output_is_written_by_the_chunk_and_leaves_the_thread_to_other_tasks() {
    for lines in [1, 16_000] {
        let (write, written) = std::sync::mpsc::channel();
        let progress = Progress::new(move |text| write.send(text.lines().count()).unwrap());
        let chunk = vec!["y".to_owned(); lines];
        assert_eq!(futures_util::FutureExt::now_or_never(progress.flood(&chunk)), None);
        assert_eq!(Vec::from_iter(written.try_iter()), [lines]);
    }
}
