//! Tests of shared spaces: who can connect, and what happens when access ends.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    os::unix::net::UnixStream,
    process::Command,
    time::{Duration, Instant},
};

use crate::ssh::client::{Client, Piped, stdout};
use crate::ssh::forwards::{connect, echo_server, try_exchange};
use crate::ssh::users::SshUser;
use knot_core::clock::Timestamp;
use knot_test_support::commands::succeed;
use knot_test_support::ports::port;
use knot_test_support::wait::{TIMEOUT, eventually};

/// Creates a user with a new key, and a configuration of OpenSSH that signs in with it.
fn create_user(client: &Client, name: &str) -> SshUser {
    client.keygen(name, &["-t", "ed25519"]);
    client.write_config(name);
    SshUser::create(client, name)
}

/// Returns the error for a user whose key is valid, but who may not use the space.
fn rejection(client: &Client, key: &str, login: &str) -> String {
    let output = client.program("ssh", key, &[&format!("{login}@gate"), "true"]).output().unwrap();
    assert_eq!(output.status.code(), Some(255), "{login} was accepted");
    String::from_utf8(output.stderr).unwrap()
}

/// A user's session in `admin+dev`, with forwarded ports.
struct SharedSession {
    session: Piped,
    /// An open connection into the space, through the local forward.
    connection: TcpStream,
    /// A port in the space that is forwarded to the client.
    remote_port: u16,
}

impl SharedSession {
    fn start(client: &Client, key: &str) -> Self {
        let (_, address) = echo_server();
        let (local, remote_port) = (port(), port());
        let (local_forward, remote_forward) = (
            format!("{local}:127.0.0.1:{}", address.port()),
            format!("{remote_port}:127.0.0.1:{}", address.port()),
        );
        let mut command = client.program(
            "ssh",
            key,
            &["-L", &local_forward, "-R", &remote_forward, "admin+dev@gate", "echo up; exec cat"],
        );
        let mut session = Piped::start(command.stderr(std::process::Stdio::piped()));
        assert_eq!(session.line(), "up");
        let mut connection = connect(local);
        connection.write_all(b"begun").unwrap();
        eventually("the remote forward to work", || {
            TcpStream::connect(("127.0.0.1", remote_port)).ok()
        });
        Self { session, connection, remote_port }
    }

    /// Waits until the session and its forwards have ended. Returns the session's stderr.
    fn wait_for_end(mut self, after: &str) -> String {
        let started = Instant::now();
        let _input = self.session.0.stdin.take();
        let mut stderr = String::new();
        self.session.0.stderr.as_mut().unwrap().read_to_string(&mut stderr).unwrap();
        assert_eq!(self.session.0.wait().unwrap().code(), Some(255), "{after}: {stderr}");
        println!("{after}: ended after {:?}", started.elapsed());
        self.connection.set_read_timeout(Some(TIMEOUT)).unwrap();
        let result = self.connection.read(&mut [0; 8]);
        assert!(
            matches!(result, Ok(0) | Err(_)),
            "{after}: the connection into the space is still open"
        );
        eventually("the port in the space to close", || {
            TcpStream::connect(("127.0.0.1", self.remote_port)).err()
        });
        stderr
    }
}

#[test]
#[ignore = "slow, often"]
fn users_can_connect_to_a_space_only_while_it_is_shared_with_them() {
    let Some(client) = Client::start() else { return };
    let [anna, _] = ["anna", "berta"].map(|name| create_user(&client, name));
    let connect_as = |key: &str, login: &str| {
        client
            .program("ssh", key, &[&format!("{login}@gate"), "echo $KNOT_SPACE"])
            .output()
            .unwrap()
    };

    // A space that the user may not know of gets the same response as one that does not exist.
    for name in ["anna", "berta"] {
        let hidden = rejection(&client, name, "admin+dev");
        let unknown = rejection(&client, name, "admin+nothing");
        assert_eq!(hidden.replace("dev", "nothing"), unknown);
        assert!(unknown.contains("there is no space `admin+nothing`"), "{unknown}");
        for login in ["nobody+nothing", "nothing"] {
            assert_eq!(rejection(&client, name, login), unknown.replace("admin+nothing", login));
        }
    }
    client.cluster.knot(1, &["space", "share", "dev", "anna"]);
    for login in ["admin+dev", "dev"] {
        assert_eq!(stdout(&connect_as("anna", login), login), "dev\n");
    }
    let rejected = rejection(&client, "berta", "admin+dev");
    assert!(rejected.contains("there is no space `admin+dev`"), "{rejected}");

    // When access ends, the user's open session ends with all its forwards.
    let session = SharedSession::start(&client, "anna");
    client.cluster.knot(1, &["space", "unshare", "dev", "anna"]);
    let stderr = session.wait_for_end("unshared");
    assert!(stderr.contains("knot: ") && stderr.contains("no longer shared with you"), "{stderr}");
    let rejected = rejection(&client, "anna", "admin+dev");
    assert!(rejected.contains("there is no space `admin+dev`"), "{rejected}");

    for name in ["anna", "berta"] {
        client.cluster.knot(1, &["space", "share", "dev", name]);
    }
    // A key ends no share, so the space does not restart.
    let mut owner_session = Piped::start(&mut client.ssh(&["dev@gate", "echo up; exec cat"]));
    assert_eq!(owner_session.line(), "up");
    let session = SharedSession::start(&client, "anna");
    anna.remove_key();
    let stderr = session.wait_for_end("the key was removed");
    assert!(stderr.contains("your key was removed"), "{stderr}");
    assert!(rejection(&client, "anna", "admin+dev").contains("Permission denied"));
    owner_session.types("still here\n");
    assert_eq!(owner_session.line(), "still here");

    let session = SharedSession::start(&client, "berta");
    client.cluster.knot(1, &["user", "delete", "berta"]);
    let stderr = session.wait_for_end("the user was removed");
    assert!(stderr.contains("knot: "), "{stderr}");
    assert!(rejection(&client, "berta", "admin+dev").contains("Permission denied"));
}

#[test]
#[ignore = "slow, often"]
fn an_ssh_agent_reaches_a_shared_space_only_with_its_owners_consent() {
    let Some(client) = Client::start() else { return };
    create_user(&client, "anna");
    client.write_knot_config();
    let socket = client.directory.join("agent.sock");
    let _agent = Piped::start(Command::new("ssh-agent").arg("-D").arg("-a").arg(&socket));
    eventually("the SSH agent to start", || UnixStream::connect(&socket).ok());
    let key = client.directory.join("key");
    succeed(Command::new("ssh-add").arg(key).env("SSH_AUTH_SOCK", &socket), &[]);
    // Through the gateway, and through `knot`.
    let ways = |line: &str| {
        let mut both =
            [client.ssh(&["-A", "dev@gate", line]), client.with_login(&["-A", "dev.knot", line])];
        for way in &mut both {
            way.env("SSH_AUTH_SOCK", &socket);
        }
        both
    };
    let probe = "ssh-add -l >/dev/null 2>&1 && echo signs || echo refused";

    let line = format!("{probe}; while read -r _; do {probe}; done");
    let mut sessions = ways(&line).map(|mut way| Piped::start(&mut way));
    assert_eq!(sessions.each_mut().map(Piped::line), ["signs", "signs"]);
    client.cluster.knot(1, &["space", "share", "dev", "anna"]);
    for session in &mut sessions {
        session.types("\n");
        assert_eq!(session.line(), "refused");
    }
    for mut way in ways(probe) {
        let output = way.output().unwrap();
        assert_eq!(stdout(&output, "no consent"), "refused\n");
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(said.contains("SSH agent: the space may not use your secrets"), "{said}");
    }

    client.cluster.knot(1, &["space", "consent", "dev"]);
    for mut way in ways(probe) {
        assert_eq!(stdout(&way.output().unwrap(), "a consent"), "signs\n");
    }
    let mut guest = client.program("ssh", "anna", &["-A", "admin+dev@gate", "true"]);
    let said = guest.env("SSH_AUTH_SOCK", &socket).output().unwrap().stderr;
    assert!(String::from_utf8_lossy(&said).contains("belongs to another user"), "{said:?}");
}

#[test]
#[ignore = "slow, often"]
fn a_disabled_user_is_disconnected_from_every_server() {
    let Some(client) = Client::with_servers(2, "shell", true) else { return };
    create_user(&client, "anna");
    client.cluster.knot(1, &["space", "share", "dev", "anna"]);
    let sessions = ["gate1", "gate2"].map(|gate| {
        let login = format!("admin+dev@{gate}");
        let mut session = eventually("the gateway to know the user", || {
            let mut command = client.program("ssh", "anna", &[&login, "echo up; exec cat"]);
            let mut session = Piped::start(command.stderr(std::process::Stdio::piped()));
            (session.line() == "up").then_some(session)
        });
        let input = session.0.stdin.take();
        (session, input)
    });
    client.cluster.knot(1, &["user", "disable", "anna"]);
    for (mut session, _input) in sessions {
        let mut stderr = String::new();
        session.0.stderr.as_mut().unwrap().read_to_string(&mut stderr).unwrap();
        assert_eq!(session.0.wait().unwrap().code(), Some(255), "{stderr}");
        assert!(stderr.contains("knot: "), "{stderr}");
    }
    assert!(rejection(&client, "anna", "admin+dev").contains("Permission denied"));
}

#[test]
fn the_data_of_a_disabled_user_stops_before_the_goodbye() {
    let Some(client) = Client::start() else { return };
    create_user(&client, "anna");
    client.cluster.knot(1, &["space", "share", "dev", "anna"]);
    let mut direct = SharedSession::start(&client, "anna");
    let mut jump = client.program("ssh", "anna", &["-J", "dev@gate", "dev", "echo up; exec cat"]);
    let mut jumped = Piped::start(jump.stderr(std::process::Stdio::piped()));
    assert_eq!(jumped.line(), "up");

    client.cluster.knot(1, &["user", "disable", "anna"]);
    for session in [&mut direct.session, &mut jumped] {
        let mut goodbye = String::new();
        BufReader::new(session.0.stderr.as_mut().unwrap()).read_line(&mut goodbye).unwrap();
        assert!(goodbye.starts_with("knot: your account was disabled"), "{goodbye}");
        session.0.stdin.as_mut().unwrap().write_all(b"late\n").ok();
        assert_eq!(session.line(), "");
    }
    assert_eq!(try_exchange(direct.connection, b"late").unwrap_or_default(), b"");
}

#[test]
#[ignore = "slow, often"]
fn a_key_works_only_within_its_scopes_and_until_it_expires() {
    let Some(client) = Client::start() else { return };
    let file = client.directory.join("key.pub");
    let add = |flags: &[&str]| {
        client.cluster.json(1, &[&["key", "add", file.to_str().unwrap()], flags].concat())
    };
    add(&["--scope", "see-spaces"]);
    let rejected = rejection(&client, "key", "dev");
    assert!(rejected.contains("you may not enter it"), "{rejected}");

    // The space is not isolated.
    let key = add(&["--scope", "own-spaces", "--scope", "host-policy", "--days", "1"]);
    assert!(key["expires"].is_string(), "{key}");
    let session = SharedSession::start(&client, "key");
    add(&[
        "--scope",
        "all",
        "--expires",
        &Timestamp::now().plus(Duration::from_secs(2)).to_string(),
    ]);
    let stderr = session.wait_for_end("the key has expired");
    assert!(stderr.contains("has expired"), "{stderr}");
    assert!(rejection(&client, "key", "dev").contains("Permission denied"));
    assert_eq!(client.cluster.json(1, &["key", "ls"])["keys"][0]["expired"], true);
}
