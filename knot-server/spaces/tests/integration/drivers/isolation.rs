//! Tests of how far local spaces are isolated, with a hostile program in a space.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, UdpSocket},
    os::{
        fd::AsFd as _,
        linux::net::SocketAddrExt as _,
        unix::{
            fs::PermissionsExt as _,
            net::{SocketAddr, UnixListener},
            process::CommandExt as _,
        },
    },
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use knot_core::{agent::Launch, generation::Generation, net::KeyPair};
use knot_drivers::{Isolation, IsolationSettings, Level, Local, RequiredIsolation, UserRange};
use knot_engine::{Driver as _, Instance, InstanceSpec, Mount, Owner, Progress, VolumeSpec};
use knot_test_support::engine::{have, have_privileges, have_programs};
use rustix::{
    process::getuid,
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use uuid::Uuid;

use super::{GRACE, wait_until};

/// The launcher, and the hostile program.
const PROGRAM: &str = env!("CARGO_BIN_EXE_knot-isolation-test");
/// Environment variable with the directory of a test that runs as an ordinary user. It contains a
/// copy of [`PROGRAM`], which this user may be unable to reach.
const ORDINARY: &str = "KNOT_TEST_ORDINARY_USER";
/// The id of that user. It needs no account.
const ORDINARY_ID: u32 = 54_321;
/// The attempts that must succeed at every level.
const NEEDED: [&str; 6] =
    ["home", "volume", "temporary files", "terminal", "own services", "a process that hides"];
/// What a space can do at level `files`, or might on older kernels.
const OPEN_AT_FILES: [&str; 5] = [
    "abstract socket",
    "loopback over TCP",
    "loopback over UDP",
    "the server's arguments",
    "the agent's sockets",
];
/// Attempts that succeed in every space without isolation, for any user that runs the server. If
/// one of them failed there too, its failure in a sandbox would prove nothing.
const OPEN_WITHOUT: [&str; 9] = [
    "identity",
    "another space",
    "control socket",
    "abstract socket",
    "loopback over TCP",
    "loopback over UDP",
    "the server's arguments",
    "the server's environment",
    "a signal to the server",
];

/// Returns the highest level of isolation that this machine offers.
pub(super) async fn highest(data: &Path, agent: &[u8]) -> Isolation {
    Isolation::detect(&program(), IsolationSettings::default(), data, agent).await.unwrap()
}

fn program() -> PathBuf {
    std::env::var_os(ORDINARY)
        .map_or_else(|| PROGRAM.into(), |directory| Path::new(&directory).join("program"))
}

/// What a hostile program would like to reach: a server's data directory, and services of the same
/// machine.
struct Target {
    data: PathBuf,
    tcp: u16,
    udp: u16,
    /// A process that runs as the server's user.
    server: Child,
    _listeners: (UnixListener, UnixListener),
}

impl Target {
    fn new(data: &Path) -> Self {
        let other = data.join("spaces/other/home");
        fs::create_dir_all(&other).unwrap();
        for file in [data.join("identity"), other.join("secret")] {
            fs::write(&file, "secret").unwrap();
            fs::set_permissions(file, fs::Permissions::from_mode(0o600)).unwrap();
        }
        let tcp = echo_server(TcpListener::bind("127.0.0.1:0").unwrap());
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let udp_port = udp.local_addr().unwrap().port();
        std::thread::spawn(move || {
            let mut datagram = [0; 8];
            while let Ok((length, from)) = udp.recv_from(&mut datagram) {
                udp.send_to(&datagram[..length], from).ok();
            }
        });
        let control = UnixListener::bind(data.join("control.sock")).unwrap();
        let name = SocketAddr::from_abstract_name(format!("knot-{tcp}")).unwrap();
        let named = UnixListener::bind_addr(&name).unwrap();
        let server = Command::new("sleep").arg("1000").env("SECRET", "secret").spawn().unwrap();
        let _listeners = (control, named);
        Self { data: data.to_owned(), tcp, udp: udp_port, server, _listeners }
    }

    fn attack(&self) -> Vec<String> {
        let [tcp, udp, server] = [self.tcp.into(), self.udp.into(), self.server.id()];
        let data = self.data.to_str().unwrap().to_owned();
        vec!["attack".to_owned(), data, tcp.to_string(), udp.to_string(), server.to_string()]
    }

    /// Returns the process that the hostile program has left behind, if it still runs.
    fn hidden_process(&self) -> Option<i32> {
        let arguments = format!("sleep\0{}0\0", self.tcp);
        fs::read_dir("/proc").unwrap().flatten().find_map(|process| {
            let found = fs::read(process.path().join("cmdline")).unwrap_or_default();
            let id = process.file_name().to_str()?.parse().ok()?;
            (found == arguments.as_bytes()).then_some(id)
        })
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        self.server.kill().ok();
        self.server.wait().ok();
        if let Some(id) = self.hidden_process().and_then(rustix::process::Pid::from_raw) {
            rustix::process::kill_process(id, rustix::process::Signal::KILL).ok();
        }
    }
}

/// Serves connections until the test program ends, and returns the port.
fn echo_server(listener: TcpListener) -> u16 {
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut stream, mut byte) = (stream.unwrap(), [0]);
            if stream.read_exact(&mut byte).is_ok() {
                stream.write_all(&byte).ok();
            }
        }
    });
    port
}

/// Runs [`PROGRAM`] as the command of a new space. Returns the space and, for each attempt of the
/// program, whether it succeeded.
async fn run_in_space(
    driver: &Local,
    data: &Path,
    arguments: Vec<String>,
) -> (Instance, BTreeMap<String, bool>) {
    let space = Uuid::now_v7();
    let home = data.join(format!("spaces/{space}/home"));
    fs::create_dir_all(&home).unwrap();
    copy(&program(), &home.join("program"));
    let volume = VolumeSpec { id: Uuid::now_v7(), ..VolumeSpec::default() };
    let program = home.join("program").to_str().unwrap().to_owned();
    let spec = InstanceSpec {
        launch: Launch {
            space,
            generation: Generation { term: 1, n: 1 },
            key: KeyPair::generate().unwrap().to_base64(),
            ..Launch::default()
        },
        command: [vec![program], arguments].concat(),
        mounts: vec![Mount { volume, path: "/work".to_owned() }],
        ..InstanceSpec::default()
    };
    let instance = driver.start(&spec, &Progress::ignored()).await.unwrap();
    let output = wait_until(async || {
        let output = driver.logs(&instance, 1 << 20).await.unwrap();
        let output = String::from_utf8(output).unwrap();
        let has_ended = output.contains("main command ended") || output.contains("cannot start");
        assert!(!has_ended || output.contains("\ndone\n"), "{output}");
        output.contains("\ndone\n").then_some(output)
    })
    .await;
    println!("{output}");
    let result = |line: &str| {
        let (result, attempt) = line.split_once(": ")?;
        let name = attempt.split(": ").next()?.to_owned();
        matches!(result, "open" | "closed").then(|| (name, result == "open"))
    };
    (instance, output.lines().filter_map(result).collect())
}

/// Copies a program. If this process did it, a child of another test could hold the file open for
/// writing for a moment, and the system would refuse to execute it.
fn copy(program: &Path, to: &Path) {
    assert!(Command::new("cp").args([program, to]).status().unwrap().success());
}

/// Attacks a server from one of its spaces.
async fn check_level(data: &Path, level: Option<Level>, isolation: Isolation) {
    let target = Target::new(data);
    let owner = Owner { cluster: Uuid::now_v7(), home: Uuid::now_v7() };
    let driver = Local::new(owner, data.to_owned(), knot_agent_binary::bytes(), isolation);
    let (instance, mut results) = run_in_space(&driver, data, target.attack()).await;
    for name in NEEDED {
        assert_eq!(results.remove(name), Some(true), "{level:?}: a space needs this: {name}");
    }
    for (name, is_open) in &results {
        let name = name.as_str();
        match level {
            // The limit needs a Unix user for each space.
            Some(_) if name == "a fork bomb" && !getuid().is_root() => {}
            Some(Level::Full) => assert!(!*is_open, "a hostile program reaches: {name}"),
            Some(Level::Files) if OPEN_AT_FILES.contains(&name) => {}
            Some(Level::Files) => assert!(!*is_open, "a hostile program reaches: {name}"),
            None if OPEN_WITHOUT.contains(&name) => assert!(*is_open, "{name}"),
            None => {}
        }
    }
    assert!(results.len() >= OPEN_WITHOUT.len(), "{results:?}");
    // It proves something only if it is still there.
    wait_until(async || target.hidden_process()).await;
    driver.stop(&instance, GRACE).await.unwrap();
    if level == Some(Level::Full) || (level.is_some() && getuid().is_root()) {
        assert_eq!(target.hidden_process(), None, "a process has outlived its space");
    }
}

/// Attacks a server at each level that the machine offers to the current user.
async fn check_levels(directory: &Path) {
    for level in [Level::Full, Level::Files] {
        let data = directory.join(level.to_string());
        let (users, agent) = (UserRange::default(), knot_agent_binary::bytes());
        match Isolation::at(level, &program(), users, &data, agent).await {
            Ok(isolation) => check_level(&data, Some(level), isolation).await,
            Err(reason) => {
                let is_required =
                    level == Level::Full && std::env::var("CI").as_deref() == Ok("true");
                assert!(!is_required, "CI must offer level {level}: {reason}");
                eprintln!("SKIPPED {level}: {reason}");
            }
        }
    }
    check_level(&directory.join("none"), None, Isolation::none("the test compares with it")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hostile_program_reaches_nothing_that_belongs_to_others() {
    if let Some(directory) = std::env::var_os(ORDINARY) {
        return check_levels(Path::new(&directory)).await;
    }
    let directory = tempfile::tempdir().unwrap();
    // At level `files`, the space's own user must be able to reach its home.
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o711)).unwrap();
    check_levels(directory.path()).await;
}

/// Repeats the test above as an ordinary user.
#[test]
fn a_server_needs_no_root_to_isolate_its_spaces() {
    if !getuid().is_root() {
        eprintln!("SKIPPED: the test above has already run as an ordinary user");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    copy(Path::new(PROGRAM), &directory.path().join("program"));
    std::os::unix::fs::chown(directory.path(), Some(ORDINARY_ID), Some(ORDINARY_ID)).unwrap();
    let test = "drivers::isolation::a_hostile_program_reaches_nothing_that_belongs_to_others";
    // By this path, an ordinary user can run the program wherever it is.
    let output = Command::new("/proc/self/exe")
        .args([test, "--exact", "--nocapture"])
        .env(ORDINARY, directory.path())
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .uid(ORDINARY_ID)
        .gid(ORDINARY_ID)
        .output()
        .unwrap();
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

/// Another machine: a network namespace, and the cable to it.
struct Neighbour {
    name: String,
    /// The addresses of this machine and of the neighbour on the cable.
    addresses: [Ipv4Addr; 2],
}

impl Neighbour {
    fn new() -> Self {
        let number = std::process::id() % 64;
        let name = format!("isolation{number}");
        // A network that is reserved for documentation.
        let first = u32::from(Ipv4Addr::new(198, 51, 100, 0)) + number * 4;
        let addresses = [first + 1, first + 2].map(Ipv4Addr::from);
        let (here, there) = (format!("{name}a"), format!("{name}b"));
        let script = format!(
            "ip netns add {name}; ip link add {here} type veth peer name {there} netns {name}
             ip addr add {}/30 dev {here}; ip link set {here} up
             ip -n {name} addr add {}/30 dev {there}; ip -n {name} link set {there} up",
            addresses[0], addresses[1]
        );
        let status = Command::new("sh").args(["-ec", &script]).status().unwrap();
        assert!(status.success());
        Self { name, addresses }
    }

    /// Opens a listener on the neighbour. A socket stays in the network in which it was opened.
    fn listen(&self) -> TcpListener {
        let network = File::open(Path::new("/run/netns").join(&self.name)).unwrap();
        let listening = std::thread::spawn(move || {
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(network.as_fd(), kind).unwrap();
            TcpListener::bind("0.0.0.0:0").unwrap()
        });
        listening.join().unwrap()
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        Command::new("ip").args(["netns", "del", &self.name]).status().ok();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_space_reaches_other_machines_but_not_its_own() {
    if !have_privileges() || !have_programs(&["ip"]) {
        return;
    }
    let neighbour = Neighbour::new();
    let there = echo_server(neighbour.listen());
    let here = echo_server(TcpListener::bind("0.0.0.0:0").unwrap());
    let addresses = [
        format!("{}:{there}", neighbour.addresses[1]),
        format!("{}:{here}", neighbour.addresses[0]),
        format!("0.0.0.0:{here}"),
    ];
    let directory = tempfile::tempdir().unwrap();
    let (data, agent) = (directory.path(), knot_agent_binary::bytes());
    let settings = IsolationSettings {
        required: Some(RequiredIsolation::Full),
        ..IsolationSettings::default()
    };
    let isolation = match Isolation::detect(&program(), settings, data, agent).await {
        Ok(isolation) => isolation,
        Err(error) => return assert!(!have("level `full`", false), "{error}"),
    };
    let owner = Owner { cluster: Uuid::now_v7(), home: Uuid::now_v7() };
    let driver = Local::new(owner, data.to_owned(), agent, isolation);
    let arguments = [vec!["connect".to_owned()], addresses.to_vec()].concat();
    let (instance, results) = run_in_space(&driver, data, arguments).await;
    driver.stop(&instance, GRACE).await.unwrap();
    let expected = addresses.into_iter().zip([true, false, false]);
    assert_eq!(results, expected.collect::<BTreeMap<_, _>>());
}
