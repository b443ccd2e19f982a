//! What Docker and Podman make of an image: its user, its entry point and its other settings.

use std::{collections::HashMap, fs, os::unix::fs::MetadataExt as _, time::Duration};

use bollard::{
    container::LogOutput,
    exec::StartExecResults,
    models::ExecConfig,
    query_parameters::{
        ListNetworksOptionsBuilder, ListVolumesOptionsBuilder, RemoveImageOptions,
        RemoveVolumeOptions,
    },
};
use futures_util::TryStreamExt as _;
use knot_core::model::PullPolicy;
use knot_drivers::Docker;
use knot_engine::{
    BindMount, Driver, Instance, InstanceSpec, Kept, Mount, Platform, Progress, VolumeSpec,
};
use serde_json::json;
use uuid::Uuid;

use crate::drivers::fixture::{Fixture, agent_bytes, check};

macro_rules! images {
    ($($name:ident),* $(,)?) => {
        mod docker {
            $(#[test] #[ignore = "slow, often"] fn $name() { super::check(super::Platform::Docker, super::$name); })*
        }
        mod podman_service {
            $(#[test] #[ignore = "slow"] fn $name() { super::check(super::Platform::Podman, super::$name); })*
        }
    };
}

images!(
    new_directories_belong_to_the_user_and_all_others_keep_their_owners,
    every_notation_of_a_user_gets_a_volume_and_a_home,
    used_volumes_keep_their_owners_and_unused_ones_go_to_the_user,
    a_volume_can_be_below_var_run,
    a_template_can_run_the_entry_point,
    shared_memory_follows_the_memory_limit,
    no_space_can_change_the_agent_of_another,
);

const PASSWD: &str = "root:x:0:0::/root:/bin/sh\nada:x:1500:1600::/home/ada:/bin/sh\n";

/// Runs a test with a busybox image. `files` are pairs of a path and its owner: a directory ends in
/// `/`, and a link has `>` before its target. `settings` are lines of a Dockerfile.
async fn with_image(
    fixture: &Fixture,
    files: &[(&str, u64)],
    settings: &[&str],
    test: impl AsyncFnOnce(InstanceSpec),
) {
    if !knot_test_support::engine::have_programs(&["/bin/busybox", fixture.platform.as_str()]) {
        return;
    }
    let name = format!("localhost/knot-images-{}", Uuid::new_v4().simple());
    let mut tar = tar::Builder::new(Vec::new());
    tar.append_path_with_name("/bin/busybox", "bin/busybox").unwrap();
    let base = [("etc/passwd>users", 0), ("etc/users", 0), ("etc/group", 0), ("etc/name", 0)];
    for (path, owner) in base.iter().chain(files) {
        let text = match *path {
            "etc/users" => PASSWD,
            "etc/group" => "root:x:0:\nstaff:x:50:\n",
            // Podman 4.3 fails if two imports of the same layer run at once.
            "etc/name" => &name,
            _ => "",
        };
        let mut header = tar::Header::new_gnu();
        header.set_uid(*owner);
        header.set_gid(*owner);
        header.set_mode(0o755);
        header.set_size(text.len() as u64);
        if let Some((path, target)) = path.split_once('>') {
            header.set_entry_type(tar::EntryType::Symlink);
            tar.append_link(&mut header, path, target).unwrap();
            continue;
        }
        if path.ends_with('/') {
            header.set_entry_type(tar::EntryType::Directory);
        }
        tar.append_data(&mut header, path, text.as_bytes()).unwrap();
    }
    let engine = fixture.engine.as_ref().unwrap();
    import(fixture, &name, settings, &tar.into_inner().unwrap());
    test(InstanceSpec { image: name.clone(), mounts: Vec::new(), ..fixture.spec(1) }).await;
    for instance in fixture.list().await {
        stop(fixture, &instance).await;
    }
    // This fails if a scratch container is left.
    engine.remove_image(&name, None::<RemoveImageOptions>, None).await.unwrap();
}

/// Imports an image with the engine's own command.
fn import(fixture: &Fixture, name: &str, settings: &[&str], layer: &[u8]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, layer).unwrap();
    let mut import = std::process::Command::new(fixture.platform.as_str());
    if fixture.platform == Platform::Podman {
        import.args(["--url", &knot_test_support::podman::address()]);
    }
    import.arg("import").args(settings.iter().flat_map(|setting| ["--change", setting]));
    let output = import.arg(file.path()).arg(name).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

fn volume(path: &str) -> Mount {
    Mount { volume: VolumeSpec { id: Uuid::new_v4(), ..VolumeSpec::default() }, path: path.into() }
}

fn next(spec: &InstanceSpec) -> InstanceSpec {
    let mut spec = spec.clone();
    spec.launch.generation.n += 1;
    spec
}

async fn stop(fixture: &Fixture, instance: &Instance) {
    fixture.driver.stop(instance, Duration::ZERO).await.unwrap();
}

/// Runs a script in an instance, as `user` or else as the image's. Returns stdout and stderr.
async fn shell(fixture: &Fixture, instance: &Instance, user: Option<&str>, script: &str) -> String {
    let engine = fixture.engine.as_ref().unwrap();
    let config = ExecConfig {
        cmd: Some(["/bin/busybox", "sh", "-c", script].map(str::to_owned).into()),
        user: user.map(str::to_owned),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        ..ExecConfig::default()
    };
    let id = engine.create_exec(&instance.id.0, config).await.unwrap().id;
    let StartExecResults::Attached { output, .. } = engine.start_exec(&id, None).await.unwrap()
    else {
        panic!("not attached")
    };
    output.map_ok(|chunk: LogOutput| chunk.to_string()).try_collect().await.unwrap()
}

/// Asserts the owners of paths, each given as `UID:GID PATH`.
async fn assert_owners(fixture: &Fixture, instance: &Instance, expected: &[&str]) {
    let paths: Vec<_> = expected.iter().map(|line| line.split_once(' ').unwrap().1).collect();
    let script = format!("stat -c '%u:%g %n' {}", paths.join(" "));
    let found = shell(fixture, instance, Some("0"), &script).await;
    assert_eq!(found.lines().collect::<Vec<_>>(), expected);
}

async fn new_directories_belong_to_the_user_and_all_others_keep_their_owners(fixture: &Fixture) {
    let files = [
        ("home/", 0),
        ("home/ada/", 1500),
        ("home/ada/.profile", 1500),
        ("opt/", 0),
        ("empty/", 0),
        ("full/", 0),
        ("full/file", 70),
        ("link>opt/target", 0),
        ("opt/target/", 0),
        ("database/", 70),
    ];
    with_image(fixture, &files, &["USER ada"], async |mut spec| {
        let host = tempfile::tempdir().unwrap();
        let paths =
            "/home/ada /home/ada/.cache/pip /opt/a/b /opt/a/b/c/d /empty /full /link /database";
        spec.mounts = paths.split(' ').map(volume).collect();
        let source = host.path().to_str().unwrap().to_owned();
        spec.bind_mounts = vec![BindMount { source, path: "/srv/x/host".into(), read_only: false }];
        for spec in [next(&spec), next(&next(&spec))] {
            let started = fixture.start(&spec).await.unwrap();
            let owners = [
                "0:0 /home",
                "1500:1500 /home/ada",
                "1500:1500 /home/ada/.profile",
                "1500:1600 /home/ada/.cache",
                "1500:1600 /home/ada/.cache/pip",
                "0:0 /opt",
                "1500:1600 /opt/a",
                "1500:1600 /opt/a/b",
                "1500:1600 /opt/a/b/c",
                "1500:1600 /opt/a/b/c/d",
                "1500:1600 /opt/target",
                "1500:1600 /empty",
                "0:0 /full",
                "70:70 /full/file",
                "1500:1600 /srv/x",
                "0:0 /.knot/agent",
            ];
            assert_owners(fixture, &started, &owners).await;
            // Podman does not reveal the owner of an empty directory.
            if fixture.platform == Platform::Docker {
                assert_owners(fixture, &started, &["70:70 /database"]).await;
            }
            assert_eq!(host.path().metadata().unwrap().uid(), rustix::process::getuid().as_raw());
            stop(fixture, &started).await;
        }
    })
    .await;
}

async fn every_notation_of_a_user_gets_a_volume_and_a_home(fixture: &Fixture) {
    for (setting, owner, home) in [
        ("USER ada:staff", "1500:50", "/home/ada"),
        ("USER 1500", "1500:1600", "/home/ada"),
        ("USER 4321", "4321:0", "/.knot/home"),
        ("USER 4321:4322", "4321:4322", "/.knot/home"),
    ] {
        with_image(fixture, &[], &[setting], async |spec| {
            let spec = InstanceSpec { mounts: vec![volume("/data")], ..spec };
            let started = fixture.start(&spec).await.unwrap();
            let script = "touch /data/x ~/x && stat -c '%u:%g %n' /data ~ /data/x; \
                          { chmod 777 /.knot/agent || mv /.knot/agent /.knot/x; } 2>&- || echo safe";
            let expected = format!("{owner} /data\n{owner} {home}\n{owner} /data/x\nsafe\n");
            assert_eq!(shell(fixture, &started, None, script).await, expected, "{setting}");
        })
        .await;
    }
}

async fn used_volumes_keep_their_owners_and_unused_ones_go_to_the_user(fixture: &Fixture) {
    with_image(fixture, &[("empty/", 0)], &["USER ada"], async |mut spec| {
        let host = tempfile::tempdir().unwrap();
        fs::create_dir(host.path().join("inner")).unwrap();
        // A helper creates everything as root, as earlier versions did for all spaces.
        spec.launch.helper = true;
        spec.mounts = "/new /empty /used /outer /outer/a/inner".split(' ').map(volume).collect();
        let helper = fixture.start(&spec).await.unwrap();
        let script = "touch /used/file; seq 200000 >/outer/a/inner/file; ln -s /host /used/link";
        assert_eq!(shell(fixture, &helper, None, script).await, "");
        assert_owners(fixture, &helper, &["0:0 /new", "0:0 /outer/a"]).await;
        stop(fixture, &helper).await;

        let mut spec = next(&spec);
        spec.launch.helper = false;
        spec.mounts.push(volume("/used/b/later"));
        // That engine refuses a mount behind an absolute link, and so never follows it.
        let can_follow = std::env::var_os("KNOT_TEST_DOCKER_28").is_none();
        spec.mounts.extend(can_follow.then(|| volume("/used/link/inner/x")));
        let source = host.path().to_str().unwrap().to_owned();
        spec.bind_mounts = vec![BindMount { source, path: "/host".into(), read_only: false }];
        let started = fixture.start(&spec).await.unwrap();
        let is_podman_5 = fixture.platform == Platform::Podman
            && std::env::var_os(knot_test_support::podman::VERSION_5).is_some();
        let owners = [
            "1500:1600 /new",
            "1500:1600 /empty",
            "0:0 /used",
            "0:0 /used/file",
            "1500:1600 /used/b",
            "1500:1600 /used/b/later",
            // Podman 5 ignores an upload that changes the top directory of a volume.
            if is_podman_5 { "0:0 /outer" } else { "1500:1600 /outer" },
            "1500:1600 /outer/a",
            "0:0 /outer/a/inner",
        ];
        assert_owners(fixture, &started, &owners).await;
        let inner = host.path().join("inner").metadata().unwrap();
        assert_eq!(inner.uid(), rustix::process::getuid().as_raw(), "the link was followed");
    })
    .await;
}

async fn a_volume_can_be_below_var_run(fixture: &Fixture) {
    with_image(fixture, &[("run/", 0), ("var/", 0), ("var/run>/run", 0)], &[], async |mut spec| {
        spec.mounts = vec![volume("/var/run/db")];
        for expected in ["1\n", "1\n1\n"] {
            spec = next(&spec);
            let started = fixture.start(&spec).await.unwrap();
            let script = "echo 1 >> /var/run/db/starts; cat /run/db/starts";
            assert_eq!(shell(fixture, &started, None, script).await, expected);
            stop(fixture, &started).await;
        }
    })
    .await;
}

async fn a_template_can_run_the_entry_point(fixture: &Fixture) {
    let mut settings = vec![
        r#"ENTRYPOINT ["/bin/busybox", "echo"]"#,
        r#"CMD ["from", "the image"]"#,
        "WORKDIR /app",
    ];
    // Docker 20.10 cannot import an image with this setting.
    settings.extend((fixture.platform == Platform::Podman).then_some("STOPSIGNAL 3"));
    with_image(fixture, &[("app/", 0)], &settings, async |mut spec| {
        for (entrypoint, command, expected) in [
            (false, vec![], json!([])),
            (true, vec![], json!(["/bin/busybox", "echo", "from", "the image"])),
            (true, vec!["mine".to_owned()], json!(["/bin/busybox", "echo", "mine"])),
        ] {
            spec = InstanceSpec { entrypoint, command, ..next(&spec) };
            let started = fixture.start(&spec).await.unwrap();
            let environment = fixture.environment(&started).await;
            assert_eq!(environment["KNOT_AGENT_COMMAND"], expected.to_string());
            let directory = environment.get("KNOT_AGENT_DIRECTORY").map(String::as_str);
            assert_eq!(directory, entrypoint.then_some("/app"));
            let arguments = shell(fixture, &started, None, "cat /proc/1/cmdline").await;
            assert_eq!(arguments, "/.knot/agent\0");
            let engine = fixture.engine.as_ref().unwrap();
            let config = engine.inspect_container(&started.id.0, None).await.unwrap().config;
            let signal = config.unwrap().stop_signal.unwrap();
            assert!(matches!(&*signal, "SIGTERM" | "15"), "{signal}");
            stop(fixture, &started).await;
        }
    })
    .await;
}

async fn shared_memory_follows_the_memory_limit(fixture: &Fixture) {
    let machine = fixture.engine.as_ref().unwrap().info().await.unwrap().mem_total.unwrap();
    with_image(fixture, &[], &[], async |mut spec| {
        for (memory, shm_size, mebibytes) in [
            (Some(1 << 30), None, 512),
            (Some(32 << 20), None, 64),
            (Some(1 << 30), Some(16 << 20), 16),
            (None, None, machine >> 21),
        ] {
            spec = InstanceSpec { memory, shm_size, ..next(&spec) };
            let started = fixture.start(&spec).await.unwrap();
            let script = "echo $(($(stat -f -c '%b * %S' /dev/shm) >> 20))";
            assert_eq!(shell(fixture, &started, None, script).await, format!("{mebibytes}\n"));
            stop(fixture, &started).await;
        }
    })
    .await;
}

async fn no_space_can_change_the_agent_of_another(fixture: &Fixture) {
    with_image(fixture, &[], &[], async |spec| {
        let first = fixture.start(&spec).await.unwrap();
        for capabilities in [vec![], vec!["SYS_ADMIN".to_owned()]] {
            let mut other = InstanceSpec { capabilities, ..spec.clone() };
            other.launch.space = Uuid::new_v4();
            let other = fixture.start(&other).await.unwrap();
            shell(fixture, &other, None, "mount -o remount,rw /.knot; rm /.knot/agent").await;
        }
        let version = shell(fixture, &first, None, "/.knot/agent --version").await;
        assert_eq!(version, "knot-agent stand-in\n");
    })
    .await;
}

#[test]
#[ignore = "slow, often"]
fn the_network_and_the_agent_are_kept_for_the_next_start() {
    check(Platform::Docker, async |fixture| {
        let engine = fixture.engine.as_ref().unwrap();
        let filters =
            HashMap::from([("label", vec![format!("knot.cluster={}", fixture.owner.cluster)])]);
        let kept = async || {
            let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
            let networks = engine.list_networks(Some(options)).await.unwrap();
            let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
            let volumes = engine.list_volumes(Some(options)).await.unwrap().volumes;
            (networks.len(), volumes.into_iter().flatten().map(|one| one.name).collect::<Vec<_>>())
        };
        let driver = Docker::new(fixture.owner, None, agent_bytes());
        let driver = driver.keeping_unused(Duration::from_secs(3_600));
        let start_and_stop = async |n| {
            let spec = InstanceSpec { mounts: Vec::new(), ..fixture.spec(n) };
            let started = driver.start(&spec, &Progress::ignored()).await.unwrap();
            driver.stop(&started, Duration::ZERO).await.unwrap();
        };
        start_and_stop(1).await;
        driver.remove_unused(Kept::Expired).await;
        let (networks, volumes) = kept().await;
        assert_eq!((networks, volumes.len()), (1, 1));
        // As `docker volume prune` does.
        engine.remove_volume(&volumes[0], None::<RemoveVolumeOptions>).await.unwrap();
        start_and_stop(2).await;
        assert_eq!(kept().await, (1, volumes));
        driver.remove_unused(Kept::All).await;
        assert_eq!(kept().await, (0, Vec::new()));
    });
}

#[test]
#[ignore = "slow"]
fn a_job_for_nomad_has_the_pull_policy_and_the_shared_memory() {
    check(Platform::Nomad, async |fixture| {
        let (pull, memory) = (Some(PullPolicy::Always), Some(1 << 30));
        let image = "localhost:1/nothing:1".to_owned();
        let spec = InstanceSpec { pull, memory, image, mounts: Vec::new(), ..fixture.spec(1) };
        assert_eq!(fixture.start(&spec).await.unwrap_err().code(), "image");
        let job = fixture.job().unwrap();
        let config = &job["TaskGroups"][0]["Tasks"][0]["Config"];
        assert_eq!(
            (&config["force_pull"], &config["shm_size"]),
            (&json!(true), &json!(f64::from(512 << 20)))
        );
    });
}
