//! Tests of forwarded ports, sockets and SSH agents, and of jump hosts.

use std::{
    io::{Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    os::unix::net::{UnixListener, UnixStream},
    process::Command,
    thread::JoinHandle,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::ssh::client::{Client, Piped, stdout};
use knot_test_support::{commands::succeed, ports::port, wait::eventually};

/// Starts a server that reads one connection at a time to its end, and sends everything back.
pub(crate) fn echo_server() -> (JoinHandle<()>, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serving = std::thread::spawn(move || {
        for stream in listener.incoming().take(64) {
            let mut stream = stream.unwrap();
            let mut text = Vec::new();
            // The sender notices a broken connection. A connection whose input has ended can still
            // send.
            if stream.read_to_end(&mut text).is_ok() {
                stream.write_all(&text).ok();
            }
        }
    });
    (serving, address)
}

pub(crate) fn exchange(stream: TcpStream, text: &[u8]) -> Vec<u8> {
    try_exchange(stream, text).expect("the connection must not break")
}

/// Sends a text, and returns the response. Returns `None` if the connection breaks.
pub(crate) fn try_exchange(mut stream: TcpStream, text: &[u8]) -> Option<Vec<u8>> {
    stream.write_all(text).ok()?;
    stream.shutdown(Shutdown::Write).ok()?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).ok()?;
    Some(response)
}

pub(crate) fn connect(port: u16) -> TcpStream {
    eventually("the forwarded port to accept connections", || {
        TcpStream::connect(("127.0.0.1", port)).ok()
    })
}

/// Sends a text through a SOCKS proxy, and returns the response.
pub(crate) fn exchange_through_socks(port: u16, to: SocketAddr, text: &[u8]) -> Vec<u8> {
    let mut stream = connect(port);
    stream.write_all(&[5, 1, 0]).unwrap();
    let mut reply = [0; 2];
    stream.read_exact(&mut reply).unwrap();
    assert_eq!(reply, [5, 0]);
    let port = to.port().to_be_bytes();
    stream.write_all(&[5, 1, 0, 1, 127, 0, 0, 1, port[0], port[1]]).unwrap();
    let mut reply = [0; 10];
    stream.read_exact(&mut reply).unwrap();
    assert_eq!(reply[1], 0, "{reply:?}");
    exchange(stream, text)
}

#[test]
fn ports_are_forwarded_both_ways() {
    let Some(client) = Client::shared("shell") else { return };
    let text: Vec<u8> = (0..=255_u8).cycle().take(700_001).collect();
    let (_server, address) = echo_server();
    let (local, socks, closed) = (port(), port(), port());
    let local_forward = format!("{local}:127.0.0.1:{}", address.port());
    let closed_forward = format!("{closed}:127.0.0.1:1");
    let _connection = Piped::start(&mut client.ssh(&[
        "-N",
        "-L",
        &local_forward,
        "-L",
        &closed_forward,
        "-D",
        &socks.to_string(),
        "space",
    ]));
    assert!(exchange(connect(local), &text) == text);
    assert!(exchange_through_socks(socks, address, &text) == text);
    let result = connect(closed).read(&mut [0; 8]);
    assert!(!matches!(result, Ok(1..)), "a connection to a closed port returned data");

    // A remote forward with port 0: the gateway chooses a port and reports it to the client.
    let (_server, address) = echo_server();
    let remote = format!("0:127.0.0.1:{}", address.port());
    let mut command = client.ssh(&["-o", "LogLevel=INFO", "-R", &remote, "space", "cat"]);
    command.stderr(std::process::Stdio::piped());
    let mut connection = Piped::start(&mut command);
    let (mut message, mut byte) = (Vec::new(), [0]);
    let stderr = connection.0.stderr.as_mut().unwrap();
    while stderr.read(&mut byte).unwrap() == 1 && byte[0] != b'\n' {
        message.push(byte[0]);
    }
    let message = String::from_utf8(message).unwrap();
    let port =
        message.strip_prefix("Allocated port ").and_then(|message| message.split(' ').next());
    let port: u16 = port.and_then(|port| port.parse().ok()).unwrap_or_else(|| panic!("{message}"));
    // Local spaces share this machine's network.
    let response = exchange(connect(port), &text);
    assert!(response == text, "{} of {} bytes", response.len(), text.len());
    drop(connection);
    eventually("the port to close", || TcpStream::connect(("127.0.0.1", port)).err());
}

#[test]
fn stdin_and_stdout_can_be_forwarded_to_a_port() {
    let Some(client) = Client::shared("shell") else { return };
    let (_server, address) = echo_server();
    let mut client_process =
        Piped::start(&mut client.ssh(&["-W", &format!("127.0.0.1:{}", address.port()), "space"]));
    client_process.types("over the wire\n");
    drop(client_process.0.stdin.take());
    assert_eq!(client_process.line(), "over the wire");
}

#[test]
fn sockets_are_forwarded_both_ways() {
    let Some(client) = Client::shared("shell") else { return };
    let (local_socket, remote_socket) =
        (client.directory.join("here.sock"), client.directory.join("there.sock"));
    let target = client.directory.join("target.sock");
    let listener = UnixListener::bind(&target).unwrap();
    let serving = std::thread::spawn(move || {
        for stream in listener.incoming().take(2) {
            let mut stream = stream.unwrap();
            let mut text = String::new();
            stream.read_to_string(&mut text).unwrap();
            stream.write_all(text.to_uppercase().as_bytes()).unwrap();
        }
    });
    let path = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    let local_forward = format!("{}:{}", path(&local_socket), path(&target));
    let remote_forward = format!("{}:{}", path(&remote_socket), path(&target));
    let _connection = Piped::start(&mut client.ssh(&[
        "-N",
        "-L",
        &local_forward,
        "-R",
        &remote_forward,
        "space",
    ]));
    for socket in [&local_socket, &remote_socket] {
        let mut stream = eventually("the forwarded socket", || UnixStream::connect(socket).ok());
        stream.write_all(b"through a socket").unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        assert_eq!(text, "THROUGH A SOCKET");
    }
    serving.join().unwrap();
}

#[test]
fn an_ssh_agent_can_be_forwarded_into_the_space() {
    let Some(client) = Client::shared("shell") else { return };
    let socket = client.directory.join("agent.sock");
    let mut agent = Piped::start(Command::new("ssh-agent").arg("-D").arg("-a").arg(&socket));
    eventually("the SSH agent to start", || UnixStream::connect(&socket).ok());
    let key = client.directory.join("key");
    succeed(Command::new("ssh-add").arg(key).env("SSH_AUTH_SOCK", &socket), &[]);
    let mut command = client.ssh(&["-A", "space", "ssh-add -l; test -S \"$SSH_AUTH_SOCK\""]);
    let output = stdout(&command.env("SSH_AUTH_SOCK", &socket).output().unwrap(), "ssh-add");
    assert!(output.contains("laptop (ED25519)"), "{output}");
    let without = client.stdout_of("echo \"[$SSH_AUTH_SOCK]\"");
    assert_eq!(without.trim(), "[]");
    agent.0.kill().ok();
}

#[test]
fn a_space_can_be_reached_through_a_jump_host() {
    let Some(client) = Client::start() else { return };
    client.cluster.json(1, &["space", "create", "other", "--template", "shell", "--start"]);
    // The login name for the jump host does not matter.
    let mut command = client.ssh(&["-J", "gate", "other", "echo $KNOT_SPACE"]);
    assert_eq!(stdout(&command.output().unwrap(), "jump"), "other\n");
    let mut command_as_admin =
        client.ssh(&["-J", "dev@gate", "admin+other.knot", "echo $KNOT_SPACE; exit 4"]);
    let output = command_as_admin.output().unwrap();
    assert_eq!((output.status.code(), &*output.stdout), (Some(4), &b"other\n"[..]));
    let refusal = |gate: &str, host: &str| {
        let unknown = client.ssh(&["-J", gate, host, "true"]).output().unwrap();
        assert_eq!(unknown.status.code(), Some(255));
        String::from_utf8_lossy(&unknown.stderr).into_owned()
    };
    for (host, part) in [
        ("nowhere", "there is no space `nowhere` that you can use: `knot space ls`"),
        ("ohter.knot", "there is no space `ohter` that you can use: did you mean `other`?"),
        ("admin+ohter.knot", "did you mean `admin+other`?"),
    ] {
        let message = refusal("gate", host);
        assert!(message.contains(part), "{host}: {message}");
    }
    // Through a space, any other name is a host in its network. This one is too long to be sent to a name server.
    let message = refusal("dev@gate", &format!("{}.knot", "a".repeat(64)));
    assert!(message.contains("forwarding failed") && !message.contains("no space"), "{message}");
}

/// Sends a signal to all processes of a space, including its agent.
fn signal_space(client: &Client, id: &str, signal: Signal) {
    let directory = client.cluster.directory.path().to_str().unwrap();
    let mut signalled = 0;
    for process in std::fs::read_dir("/proc").unwrap().flatten() {
        let environment = knot_test_support::leftovers::environment_of(&process.path());
        let text = String::from_utf8_lossy(&environment);
        let instance = text.split('\0').find_map(|pair| pair.strip_prefix("KNOT_INSTANCE="));
        if instance.is_some_and(|instance| instance.contains(id)) && text.contains(directory) {
            let pid = process.file_name().to_str().unwrap().parse().unwrap();
            kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
            signalled += 1;
        }
    }
    assert!(signalled > 0, "no process of {id} is running");
}

/// The client requests a listener in a space whose agent is suspended. Meanwhile, traffic to
/// another space over the same connection continues.
#[test]
fn a_slow_listener_does_not_block_other_channels() {
    let Some(client) = Client::start() else { return };
    client.cluster.json(1, &["space", "create", "other", "--template", "shell", "--start"]);
    let dev = client.cluster.json(1, &["space", "show", "dev"])["id"].as_str().unwrap().to_owned();
    let socket = client.directory.join("master");
    let control_path = format!("ControlPath={}", socket.display());
    let _master = Piped::start(&mut client.ssh(&[
        "-o",
        &control_path,
        "-o",
        "ControlMaster=yes",
        "-N",
        "dev@gate",
    ]));
    eventually("the control socket", || socket.exists().then_some(()));
    let config = client.directory.join("key.config");
    let jump =
        format!("ProxyCommand=ssh -F {} -o {control_path} -W other:22 dev@gate", config.display());
    let mut other_session = Piped::start(&mut client.ssh(&["-o", &jump, "dev@other", "exec cat"]));
    let mut exchange_line = |text: &str| {
        other_session.types(&format!("{text}\n"));
        assert_eq!(other_session.line(), text);
    };
    exchange_line("before");

    signal_space(&client, &dev, Signal::STOP);
    let (_server, address) = echo_server();
    let listen = |port: u16| {
        let to = format!("{port}:127.0.0.1:{}", address.port());
        let mut command =
            client.ssh(&["-o", &control_path, "-O", "forward", "-R", &to, "dev@gate"]);
        Piped::start(&mut command)
    };
    let ports: Vec<u16> = (0..4).map(|_| port()).collect();
    let mut requests: Vec<Piped> = ports.iter().map(|port| listen(*port)).collect();
    let mut port_zero = listen(0);
    // All five requests get a reply and other traffic continues, although the space does not
    // respond.
    let mut replies = eventually("a reply to every request", || {
        exchange_line("during");
        let all = requests.iter_mut().chain([&mut port_zero]);
        all.map(|request| request.0.try_wait().unwrap()).collect::<Option<Vec<_>>>()
    });
    exchange_line("during");
    assert!(
        !replies.pop().unwrap().success(),
        "without the agent, the gateway cannot choose a port"
    );

    // The listeners with a fixed port start once the space continues.
    signal_space(&client, &dev, Signal::CONT);
    for (port, reply) in ports.iter().zip(replies) {
        assert!(reply.success());
        assert_eq!(exchange(connect(*port), b"late"), b"late");
    }
    exchange_line("after");
}
