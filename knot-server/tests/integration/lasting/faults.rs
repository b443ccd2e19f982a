//! The commands of `knot`, and plain `ssh` at a gateway, continue after a server has died or frozen.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use knot_test_support::{
    cluster::TestCluster,
    files::files_below,
    ports::port,
    wait::{bounded, eventually},
};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{laptop::Laptop, site::Site};
use crate::{
    machine::fixture::ssh,
    ssh::{
        client::{Piped, write_random_file},
        forwards::connect,
    },
};

/// Writes a file that takes most of a minute on a slow uplink, and leaves an echo server on port 7000.
const STARTUP: &str = r#"set -e
head -c 8M /dev/urandom >large
perl -MIO::Socket::INET -e '
    $server = IO::Socket::INET->new(LocalAddr => "127.0.0.1:7000", Listen => 5) or die;
    exit if fork;
    while ($client = $server->accept) {
        next if fork;
        syswrite $client, $_ while sysread $client, $_, 4096;
        exit;
    }' >/dev/null
"#;

/// The number of lines that are sent at once. Two batches fit into a pipe.
const BATCH: u32 = 4_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Death,
    Freeze,
}

#[test]
#[ignore = "slow"]
fn open_streams_outlive_a_killed_and_a_frozen_server() {
    let Some(mut site) = Site::start(3, &["perl"], STARTUP) else { return };
    let bot = site.cluster.knot(0, "--copies 3 token create bot --confined --template box");
    let bot = bot.trim();
    site.cluster.user(0).with_token(bot).knot("space create sandbox --template box --start");
    (0..3).for_each(|n| drop(site.cluster.wait_for(n, "sandbox", "observed", "running")));
    for fault in [Fault::Death, Fault::Freeze] {
        survive(&mut site, bot, fault);
    }
}

/// Opens a stream of each kind through one server, which then fails. All must finish without it.
fn survive(site: &mut Site, bot: &str, fault: Fault) {
    println!("{fault:?}");
    let name = format!("{fault:?}");
    let (gateway, victim) = gateway_and_relay(&site.cluster);
    let laptop = site.laptop(&name, victim, &site.cluster.token());

    let cat = |client: &str| format!("echo {client} >>{name}.runs; exec cat");
    let mut exec = laptop.knot(&["space", "exec", "dev", "--", "sh", "-c", &cat("exec")]);
    let mut commands =
        [Echo::of(&mut exec), Echo::of(at_gateway(&site.cluster, gateway).arg(cat("ssh")))];
    let mut forwarded = Echo::forwarded(&laptop);
    for echo in commands.iter_mut().chain([&mut forwarded]) {
        echo.send();
        echo.check();
    }
    let call = Call::begin(&site.cluster, [victim, gateway], bot, &name);
    site.uplink.set_slow(true);
    let mut copies = Copying::begin_both(site, &laptop, &name);

    commands.iter_mut().chain([&mut forwarded]).for_each(Echo::send);
    match fault {
        Fault::Death => site.cluster.kill(victim),
        Fault::Freeze => site.cluster.servers[victim].signal(Signal::STOP),
    }
    for copy in &mut copies {
        assert_eq!(copy.knot.0.try_wait().unwrap(), None, "a copy has ended early");
    }
    site.uplink.set_slow(false);

    for echo in commands.iter_mut().chain([&mut forwarded]) {
        echo.send();
        echo.check();
    }
    copies.into_iter().for_each(Copying::finish);
    call.finish(&site.cluster, gateway);

    // A frozen server now delivers what it has held.
    match fault {
        Fault::Death => site.run(victim),
        Fault::Freeze => {
            site.cluster.servers[victim].signal(Signal::CONT);
            site.cluster.wait_until_connected();
        }
    }
    for echo in commands.iter_mut().chain([&mut forwarded]) {
        echo.send();
        echo.check();
    }
    commands.into_iter().for_each(Echo::finish);
    let runs = fs::read_to_string(site.files.join(format!("{name}.runs"))).unwrap();
    let mut runs = Vec::from_iter(runs.lines());
    runs.sort_unstable();
    assert_eq!(runs, ["exec", "ssh"]);
    check_review(&site.cluster, gateway, &name);
}

/// Returns the server without a link to the agent of `dev`, and the one through which it reaches the agent.
fn gateway_and_relay(cluster: &TestCluster) -> (usize, usize) {
    eventually("the agent to be linked to two servers", || {
        let routes = [0, 1, 2].map(|n| cluster.space(n, "dev")["route"].clone());
        let links = routes.iter().filter(|route| route["direct"] == true).count();
        let gateway = routes.iter().position(|route| route["direct"] == false)?;
        let relay = routes[gateway]["via"][0].as_str()?;
        let relay = cluster.servers.iter().position(|server| server.name == relay)?;
        (links == 2).then_some((gateway, relay))
    })
}

/// Returns plain `ssh` to `dev`, at the gateway of the n-th server.
fn at_gateway(cluster: &TestCluster, n: usize) -> Command {
    let listed = cluster.get(n, "/servers").ok();
    let mut servers = listed["servers"].as_array().unwrap().iter();
    let server = servers.find(|one| one["name"] == cluster.servers[n].name.as_str()).unwrap();
    let (_, port) = server["ssh"].as_str().unwrap().rsplit_once(':').unwrap();
    ssh(cluster.directory.path(), &["-p", port], "dev@gateway")
}

/// A stream to a program in the space that sends everything back. Its lines are numbered.
struct Echo {
    client: Piped,
    input: Box<dyn Write>,
    output: BufReader<Box<dyn Read>>,
    sent: u32,
    received: u32,
}

impl Echo {
    fn new(client: Piped, input: Box<dyn Write>, output: Box<dyn Read>) -> Self {
        Self { client, input, output: BufReader::new(output), sent: 0, received: 0 }
    }

    /// Uses the input and the output of a command.
    fn of(command: &mut Command) -> Self {
        let mut client = Piped::start(command);
        let (input, output) = (client.0.stdin.take().unwrap(), client.0.stdout.take().unwrap());
        Self::new(client, Box::new(input), Box::new(output))
    }

    /// Uses a connection through `knot port-forward`.
    fn forwarded(laptop: &Laptop) -> Self {
        let local = port();
        let client = Piped::start(&mut laptop.knot(&format!("port-forward dev {local}:7000")));
        let connection = connect(local);
        Self::new(client, Box::new(connection.try_clone().unwrap()), Box::new(connection))
    }

    fn send(&mut self) {
        let lines = String::from_iter((self.sent..self.sent + BATCH).map(line));
        bounded(self.client.0.id(), || self.input.write_all(lines.as_bytes())).unwrap();
        self.sent += BATCH;
    }

    /// Waits until each line has come back once, and in order.
    fn check(&mut self) {
        bounded(self.client.0.id(), || {
            for n in self.received..self.sent {
                let mut found = String::new();
                self.output.read_line(&mut found).unwrap();
                assert_eq!(found, line(n));
            }
        });
        self.received = self.sent;
    }

    /// Ends the input of a command, which must then succeed without further output.
    fn finish(self) {
        let Self { mut client, input, output, .. } = self;
        drop(input);
        assert_eq!(bounded(client.0.id(), || std::io::read_to_string(output)).unwrap(), "");
        assert!(bounded(client.0.id(), || client.0.wait()).unwrap().success());
    }
}

fn line(n: u32) -> String {
    format!("{n}\n")
}

/// A running `knot cp`.
struct Copying {
    knot: Piped,
    source: PathBuf,
    /// The directory that receives the file.
    target: PathBuf,
}

impl Copying {
    /// Begins an upload and a download, and waits for the first bytes of each.
    fn begin_both(site: &Site, laptop: &Laptop, name: &str) -> [Self; 2] {
        write_random_file(&laptop.path("large"), 8 << 20);
        fs::create_dir(laptop.path(name)).unwrap();
        site.cluster.user(0).shell("dev", &format!("mkdir {name}"));
        let begin = |paths: String, source: PathBuf, target: PathBuf| {
            let mut knot = laptop.knot(&format!("cp --json {paths}"));
            Self { knot: Piped(knot.stdout(Stdio::piped()).spawn().unwrap()), source, target }
        };
        let both = [
            begin(format!("large dev:{name}"), laptop.path("large"), site.files.join(name)),
            begin(format!("dev:large {name}"), site.files.join("large"), laptop.path(name)),
        ];
        for copy in &both {
            eventually("the copy to begin", || has_data(&copy.target).then_some(()));
        }
        both
    }

    fn finish(mut self) {
        let output = self.knot.0.stdout.take().unwrap();
        let report = bounded(self.knot.0.id(), || std::io::read_to_string(output)).unwrap();
        assert!(self.knot.0.wait().unwrap().success(), "{report}");
        // A second session would have resumed the partial file.
        assert_eq!(serde_json::from_str::<Value>(&report).unwrap()["resumed"], 0, "{report}");
        let copy = self.target.join("large");
        assert!(fs::read(&copy).unwrap() == fs::read(&self.source).unwrap(), "{copy:?} differs");
        assert_eq!(files_below(&self.target), [copy]);
    }
}

fn has_data(directory: &Path) -> bool {
    files_below(directory).iter().any(|file| file.metadata().is_ok_and(|file| file.len() > 0))
}

/// A call of `run_command` in `knot mcp`, with a confined token. Its command waits until the test lets it end.
struct Call {
    mcp: Piped,
    name: String,
}

impl Call {
    /// Calls through the first of two servers, and waits until the command runs.
    fn begin(cluster: &TestCluster, servers: [usize; 2], token: &str, name: &str) -> Self {
        let urls = servers.map(|n| format!("http://{}", cluster.http(n)));
        let mut mcp = cluster.user(servers[0]).with_token(token).command("mcp");
        let mut mcp = Piped::start(mcp.env("KNOT_URL", urls.join(",")));
        let command = format!(
            "echo before; echo ran >>~/{name}.runs; until [ -e ~/{name}.go ]; do sleep 0.1; done; \
             cat ~/{name}.runs; exit 3"
        );
        let arguments = json!({"space": "sandbox", "command": command, "timeout": 600});
        let params = json!({"name": "run_command", "arguments": arguments});
        let call = json!({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params});
        mcp.types(&format!("{call}\n"));
        let has_begun = format!("until [ -e ~/{name}.runs ]; do sleep 0.1; done");
        cluster.user(servers[1]).shell("sandbox", &has_begun);
        Self { mcp, name: name.to_owned() }
    }

    /// Lets the command end through the n-th server, and checks the result.
    fn finish(mut self, cluster: &TestCluster, n: usize) {
        let go = format!("touch ~/{}.go", self.name);
        eventually("a route to the sandbox", || cluster.user(n).try_shell("sandbox", &go).ok());
        let reply: Value = serde_json::from_str(&self.mcp.line()).unwrap();
        let result = &reply["result"]["structuredContent"];
        assert!(result["stdout"] == "before\nran\n" && result["exit_code"] == 3, "{reply}");
    }
}

/// Checks that the review has the command of a call once, although one server saw it begin and another one end.
fn check_review(cluster: &TestCluster, n: usize, name: &str) {
    let codes = eventually("the end of the command in the review", || {
        let review = cluster.get(n, "/spaces/sandbox/review").ok();
        let commands = review["commands"].as_array()?.iter();
        let own = commands.filter(|one| one["text"].as_str().unwrap().contains(name));
        let codes = Vec::from_iter(own.map(|one| one["exit_code"].clone()));
        let is_complete = review["unreachable"].as_array()?.is_empty();
        (is_complete && codes.iter().any(Value::is_number)).then_some(codes)
    });
    assert_eq!(codes, [json!(3)]);
}
