//! `knot` behind the book's load balancers, which keep it on a server that is cut off.

use std::{
    fs,
    io::{BufReader, Write as _},
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    process::{ChildStdout, Command, Stdio},
};

use knot_test_support::{
    balancer::{Balancer, Product},
    cluster::TestCluster,
    commands::{Process, stdout},
    namespaces::Switch,
    terminal_user::TerminalUser,
    wait::{bounded, eventually},
};
use serde_json::{Value, json};

#[test]
#[ignore = "slow"]
fn knot_leaves_a_server_that_is_cut_off_behind_each_balancer() {
    let Some(_switch) = Switch::enter() else { return };
    // Spaces share the test's network.
    let cluster =
        TestCluster::start_custom(3, |_, server| server.set("KNOT_LOCAL_ISOLATION", "none"));
    let id = cluster.create_running_space("dev", 0);
    // The agent connects to two of the three servers.
    let cut_off = eventually("the agent's second link", || {
        [(1, 2), (2, 1)].into_iter().find_map(|(linked, other)| {
            (cluster.space(linked, &id)["route"]["direct"] == true).then_some(other)
        })
    });
    for n in 1..3 {
        cluster.wait_for(n, &id, "observed", "running");
    }
    let products = [Product::HaProxy, Product::Nginx, Product::Caddy];
    let balancers: Vec<_> =
        products.into_iter().filter_map(|product| choosing(&cluster, product, cut_off)).collect();
    // Without a balancer, `knot` learns the other addresses.
    let addresses = balancers.iter().map(|one| one.address).chain([cluster.http(cut_off)]);
    let users: Vec<_> = addresses.map(|address| begin_work(&cluster, address)).collect();
    cluster.isolate(cut_off);
    for continue_work in users {
        continue_work();
    }
}

/// Starts a balancer that sends this test to server `n`.
///
/// The balancer listens on the switch. From such an address without TLS, `knot` learns no others.
fn choosing(cluster: &TestCluster, product: Product, n: usize) -> Option<Balancer> {
    let directory = cluster.directory.path().join(format!("{product:?}"));
    fs::create_dir(&directory).unwrap();
    let servers = [0, 1, 2].map(|n| cluster.http(n));
    let mut balancer = Balancer::start_hashing(product, &directory, servers)?;
    // A connection to a local address also comes from that address.
    for host in 100..200_u8 {
        balancer.address.set_ip([10, 0, 0, host].into());
        let address = format!("10.0.0.{host}/32");
        stdout(Command::new("ip").args(["address", "replace", &address, "dev", "lo"]));
        let url = format!("http://{}/api/v1/servers", balancer.address);
        let request = cluster.http_client.get(url).bearer_auth(cluster.token());
        let list = cluster.send(request).unwrap().body;
        let is_chosen =
            |one: &Value| one["is_self"] == true && one["name"] == cluster.servers[n].name;
        if list["servers"].as_array().unwrap().iter().any(is_chosen) {
            return Some(balancer);
        }
    }
    panic!("{product:?} sends no client to server {n}");
}

/// Starts the commands that keep running. The result checks them, and new ones, after the cut.
fn begin_work(cluster: &TestCluster, address: SocketAddr) -> impl FnOnce() {
    let knot = move |line: &str| {
        let mut command = cluster.client(0);
        command.env("KNOT_URL", format!("http://{address}")).env("NO_PROXY", "*");
        command.args(line.split(' ')).current_dir(&cluster.directory);
        command
    };
    let mut terminal = TerminalUser::at(&mut knot("space terminal dev"));
    terminal.types("echo before-$((1 + 1))\n");
    terminal.sees("before-2");
    let (tcp, udp) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
    tcp.set_nonblocking(true).unwrap();
    udp.set_nonblocking(true).unwrap();
    let forward = |flags: &str, to: SocketAddr| {
        let mut running =
            Running::start(knot(&format!("port-forward {flags} dev 0:{}", to.port())));
        let local: SocketAddr = running.read()["local"].as_str().unwrap().parse().unwrap();
        (running, local)
    };
    let forwards = [
        forward("--json", tcp.local_addr().unwrap()),
        forward("--json --udp", udp.local_addr().unwrap()),
    ];
    let (to_tcp, to_udp) = (forwards[0].1, forwards[1].1);
    let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
    let check_ports = move |mark: u8| {
        // These fail over at the same time.
        let connections = [(); 3].map(|()| TcpStream::connect(to_tcp).unwrap());
        for _ in &connections {
            eventually("a forwarded connection", || tcp.accept().ok());
        }
        eventually("a forwarded datagram", || {
            sender.send_to(&[mark], to_udp).unwrap();
            let mut received = [0];
            while received != [mark] {
                udp.recv(&mut received).ok()?;
            }
            Some(())
        });
    };
    check_ports(1);
    move || {
        assert!(!knot("--no-failover space logs dev").output().unwrap().status.success());
        // A second `mkdir` would fail.
        let name = format!("once-{}", address.port());
        for line in [
            format!("space exec dev -- mkdir {name}"),
            format!("cp -r dev:{name} {name}"),
            "space logs dev".to_owned(),
        ] {
            stdout(&mut knot(&line));
        }
        for mut user in [terminal, TerminalUser::at(&mut knot("space terminal dev"))] {
            user.types("echo after-$((1 + 2))\n");
            user.sees("after-3");
        }
        check_ports(2);
        drop(forwards);
        for tool in ["run_command", "start_command"] {
            check_tool(Running::start(knot("mcp --unconfined")), tool);
        }
    }
}

/// Calls a tool twice at the same time.
fn check_tool(mut mcp: Running, tool: &str) {
    for id in 1..=2 {
        let mut params = json!({"name": tool, "arguments": {"space": "dev", "command": "true"}});
        if tool == "start_command" {
            params["arguments"]["name"] = json!("job");
        }
        let call = json!({"jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params});
        writeln!(mcp.process.0.stdin.as_mut().unwrap(), "{call}").unwrap();
    }
    for _ in 1..=2 {
        let reply = mcp.read();
        assert_eq!(reply["result"]["isError"], false, "{tool}: {reply}");
    }
}

/// A command that keeps running, and prints JSON.
struct Running {
    process: Process,
    output: BufReader<ChildStdout>,
}

impl Running {
    fn start(mut command: Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self { output: BufReader::new(child.stdout.take().unwrap()), process: Process(child) }
    }

    /// Returns the next value.
    fn read(&mut self) -> Value {
        let mut values =
            serde_json::Deserializer::from_reader(&mut self.output).into_iter::<Value>();
        bounded(self.process.0.id(), || values.next().unwrap().unwrap())
    }
}
