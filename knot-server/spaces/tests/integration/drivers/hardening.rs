//! Containers keep to themselves: without new privileges, with a limit on processes, and on Docker
//! and Podman on a network of their user.

use std::{
    collections::HashMap,
    fs,
    net::UdpSocket,
    process::{Command, Output},
    sync::Arc,
    time::Duration,
};

use bollard::query_parameters::{ContainerArchiveInfoOptionsBuilder, ListNetworksOptionsBuilder};
use futures_util::future::join_all;
use knot_core::{
    agent::{ADDRESSES_PATH, Launch},
    generation::Generation,
};
use knot_drivers::Docker;
use knot_engine::{
    Driver, Instance, InstanceSpec, Platform, Progress,
    openings::{Opening, Openings, Transport},
};
use knot_test_support::{engine, podman, wait::TIMEOUT};
use serde_json::json;
use uuid::Uuid;

use crate::drivers::{
    GRACE,
    fixture::{Fixture, agent_bytes, check},
};

macro_rules! hardening {
    ($($name:ident),* $(,)?) => {
        mod docker {
            $(#[test] #[ignore = "slow, often"] fn $name() { super::check(super::Platform::Docker, super::$name); })*
        }
        mod podman_service {
            $(#[test] #[ignore = "slow"] fn $name() { super::check(super::Platform::Podman, super::$name); })*
        }
    };
}

hardening!(
    programs_gain_no_privileges_unless_the_template_allows_it,
    the_number_of_processes_is_limited,
    a_container_is_never_on_the_hosts_network_by_itself,
    only_spaces_of_the_same_user_reach_each_other,
    the_agent_reaches_servers_that_advertise_loopback,
    a_running_container_gets_the_new_addresses_of_servers,
    the_network_of_a_user_goes_with_the_last_space,
    concurrent_starts_and_stops_of_a_user_succeed,
);

/// Returns the spec of another space of a user.
fn spec_of(fixture: &Fixture, user: Uuid) -> InstanceSpec {
    let mut spec = fixture.spec(1);
    spec.launch.space = Uuid::new_v4();
    spec.mounts.clear();
    spec.user = Some(user);
    spec
}

async fn start(fixture: &Fixture, spec: &InstanceSpec) -> Instance {
    fixture.start(spec).await.unwrap()
}

/// Returns the networks of the test's cluster.
async fn networks(fixture: &Fixture) -> Vec<String> {
    let label = vec![format!("knot.cluster={}", fixture.owner.cluster)];
    let filters = HashMap::from([("label", label)]);
    let options = ListNetworksOptionsBuilder::new().filters(&filters).build();
    let found = fixture.engine.as_ref().unwrap().list_networks(Some(options)).await.unwrap();
    found.into_iter().filter_map(|network| network.name).collect()
}

/// Returns the network of an instance, and its address there.
async fn network_of(fixture: &Fixture, instance: &Instance) -> (String, String) {
    let engine = fixture.engine.as_ref().unwrap();
    let found = engine.inspect_container(&instance.id.0, None).await.unwrap();
    let networks = found.network_settings.unwrap().networks.unwrap();
    let (name, settings) = networks.into_iter().next().unwrap();
    (name, settings.ip_address.unwrap_or_default())
}

/// Only root can run a program on the network of a container.
fn have_root() -> bool {
    engine::have_privileges() && engine::have_programs(&["nsenter", "iptables"])
}

/// Runs a script with bash on an instance's network.
async fn run_on_network(fixture: &Fixture, instance: &Instance, script: &str) -> Output {
    let process = fixture.running(instance).await[0].to_string();
    let shell = ["--target", &process, "--net", "timeout", "3", "bash", "-c", script];
    Command::new("nsenter").args(shell).output().unwrap()
}

async fn programs_gain_no_privileges_unless_the_template_allows_it(fixture: &Fixture) {
    for (n, allow_sudo) in [(1, false), (2, true)] {
        let started = start(fixture, &InstanceSpec { allow_sudo, ..fixture.spec(n) }).await;
        let process = fixture.running(&started).await[0];
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let flag = format!("NoNewPrivs:\t{}\n", u8::from(!allow_sudo));
        assert!(status.contains(&flag), "{status}");
        fixture.driver.stop(&started, GRACE).await.unwrap();
    }
}

async fn the_number_of_processes_is_limited(fixture: &Fixture) {
    for (n, max_processes, limit) in [(1, None, 4_096), (2, Some(100), 100)] {
        let started = start(fixture, &InstanceSpec { max_processes, ..fixture.spec(n) }).await;
        let engine = fixture.engine.as_ref().unwrap();
        let found = engine.inspect_container(&started.id.0, None).await.unwrap();
        assert_eq!(found.host_config.unwrap().pids_limit, Some(limit));
        fixture.driver.stop(&started, GRACE).await.unwrap();
    }
}

async fn a_container_is_never_on_the_hosts_network_by_itself(fixture: &Fixture) {
    let engine = fixture.engine.as_ref().unwrap();
    let host = Some("host".to_owned());
    for (n, address, network) in
        [(1, [127, 0, 0, 1], None), (2, [192, 0, 2, 1], None), (3, [127, 0, 0, 1], host.clone())]
    {
        let mut spec = InstanceSpec { network: network.clone(), ..fixture.spec(n) };
        spec.launch.servers[0].address = (address, 1).into();
        let started = start(fixture, &spec).await;
        let found = engine.inspect_container(&started.id.0, None).await.unwrap();
        let mode = found.host_config.unwrap().network_mode;
        assert_eq!(mode == host, network == host, "{address:?}: {mode:?}");
        fixture.driver.stop(&started, GRACE).await.unwrap();
    }
}

async fn only_spaces_of_the_same_user_reach_each_other(fixture: &Fixture) {
    if !have_root() {
        return;
    }
    let (anna, bert) = (Uuid::new_v4(), Uuid::new_v4());
    let first = start(fixture, &spec_of(fixture, anna)).await;
    let second = start(fixture, &spec_of(fixture, anna)).await;
    let other = start(fixture, &spec_of(fixture, bert)).await;
    let (network, address) = network_of(fixture, &first).await;
    assert_eq!(network_of(fixture, &second).await.0, network);
    assert_ne!(network_of(fixture, &other).await.0, network);
    let _gap = Gap::open(&address);
    // Nothing listens on the port, so a machine that can be reached refuses the connection.
    let connect = format!("exec 3<>/dev/tcp/{address}/9");
    for (from, is_reached) in [(&second, true), (&other, false)] {
        let output = run_on_network(fixture, from, &connect).await;
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(message.contains("refused"), is_reached, "{output:?}");
    }
}

/// Suspends the engine's own isolation of an address, as Docker does while it creates a network.
struct Gap<'a>(&'a str);

impl<'a> Gap<'a> {
    fn open(address: &'a str) -> Self {
        let gap = Self(address);
        assert!(gap.change_rules("--insert"));
        gap
    }

    fn change_rules(&self, how: &str) -> bool {
        ["--source", "--destination"].into_iter().all(|side| {
            let rule = ["--wait", how, "FORWARD", side, self.0, "--jump", "ACCEPT"];
            Command::new("iptables").args(rule).status().unwrap().success()
        })
    }
}

impl Drop for Gap<'_> {
    fn drop(&mut self) {
        self.change_rules("--delete");
    }
}

async fn the_agent_reaches_servers_that_advertise_loopback(fixture: &Fixture) {
    if !have_root() {
        return;
    }
    let server = UdpSocket::bind("0.0.0.0:0").unwrap();
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    let port = server.local_addr().unwrap().port();
    let own = [Opening::port(Transport::Udp, port)];
    let driver = match fixture.platform {
        Platform::Podman => Docker::podman(fixture.owner, Some(podman::address()), agent_bytes()),
        _ => Docker::new(fixture.owner, None, agent_bytes()),
    };
    let driver =
        driver.with_openings(Arc::new(move || Openings { own: own.into(), ..Openings::default() }));
    let started = driver.start(&fixture.spec(1), &Progress::ignored()).await.unwrap();
    let environment = fixture.environment(&started).await;
    let launch: Launch = serde_json::from_str(&environment["KNOT_AGENT_LAUNCH"]).unwrap();
    let host = launch.host.unwrap();
    let send = format!("echo hello > /dev/udp/{host}/{port}");
    let output = run_on_network(fixture, &started, &send).await;
    assert!(output.status.success(), "{output:?}");
    let mut packet = [0; 16];
    let length = server.recv(&mut packet).expect("the packet arrives");
    assert_eq!(&packet[..length], b"hello\n");
}

async fn a_running_container_gets_the_new_addresses_of_servers(fixture: &Fixture) {
    let started = start(fixture, &fixture.spec(1)).await;
    let options = ContainerArchiveInfoOptionsBuilder::new().path(ADDRESSES_PATH).build();
    for json in [&b"{ }"[..], b"{}"] {
        fixture.driver.write_addresses(&started, json).await.unwrap();
        let engine = fixture.engine.as_ref().unwrap();
        let file = engine.get_container_archive_info(&started.id.0, Some(options.clone())).await;
        let file = file.unwrap();
        assert_eq!((file.size, file.file_mode), (json.len().try_into().unwrap(), 0o644));
    }
}

async fn the_network_of_a_user_goes_with_the_last_space(fixture: &Fixture) {
    let user = Uuid::new_v4();
    let first = start(fixture, &spec_of(fixture, user)).await;
    let second = start(fixture, &spec_of(fixture, user)).await;
    let (network, _) = network_of(fixture, &first).await;
    assert!(network.ends_with(&user.to_string()), "{network}");
    fixture.driver.stop(&first, GRACE).await.unwrap();
    assert_eq!(networks(fixture).await, [network]);
    fixture.driver.stop(&second, GRACE).await.unwrap();
    assert_eq!(networks(fixture).await, [""; 0]);
    // A start that fails leaves no network either.
    let mut spec = spec_of(fixture, user);
    spec.devices = vec!["/dev/no-such-device".to_owned()];
    fixture.start(&spec).await.unwrap_err();
    assert_eq!(networks(fixture).await, [""; 0]);
}

/// Two servers share the engine. Each stop may remove the network that the next start needs.
async fn concurrent_starts_and_stops_of_a_user_succeed(fixture: &Fixture) {
    let (user, servers) = (Uuid::new_v4(), [fixture.restarted(), fixture.other_home()]);
    let twice = servers.iter().chain(&servers);
    join_all(twice.map(|server| start_and_stop(&**server, spec_of(fixture, user)))).await;
    assert_eq!(networks(fixture).await, [""; 0]);
}

async fn start_and_stop(server: &dyn Driver, mut spec: InstanceSpec) {
    for n in 1..=3 {
        spec.launch.generation = Generation { term: 1, n };
        let started = server.start(&spec, &Progress::ignored()).await.unwrap();
        server.stop(&started, Duration::ZERO).await.unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn a_job_that_is_built_from_fields_is_hardened_too() {
    check(Platform::Nomad, async |fixture| {
        let started = start(fixture, &fixture.spec(1)).await;
        let job = fixture.job().unwrap();
        let config = &job["TaskGroups"][0]["Tasks"][0]["Config"];
        assert_eq!(config["security_opt"], json!(["no-new-privileges"]));
        assert_eq!(config["pids_limit"], 4_096.0);
        assert_eq!(config["network_mode"], fixture.nomad().network(), "{config}");
        fixture.driver.stop(&started, GRACE).await.unwrap();
    });
}
