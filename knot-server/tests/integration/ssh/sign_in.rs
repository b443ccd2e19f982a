//! Tests of SSH sign-in: keys, certificates, names of spaces, and the limits for unauthenticated
//! connections.

use std::{io::Read as _, net::TcpStream, process::Command};

use crate::ssh::client::{Client, Piped, stdout};
use crate::ssh::users::import_namesake;
use knot_test_support::wait::{TIMEOUT, eventually};

#[test]
fn keys_can_be_added_used_and_removed() {
    let Some(client) = Client::start() else { return };
    let listed = client.cluster.json(1, &["key", "ls"]);
    assert_eq!(listed["keys"][0]["label"], "laptop");
    let output = Command::new("ssh-keygen")
        .args(["-l", "-f"])
        .arg(client.directory.join("key.pub"))
        .output()
        .unwrap();
    let fingerprint = listed["keys"][0]["fingerprint"].as_str().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(fingerprint));

    for (name, arguments) in
        [("ecdsa", &["-t", "ecdsa", "-b", "384"][..]), ("rsa", &["-t", "rsa", "-b", "2048"])]
    {
        client.keygen(name, arguments);
        client.write_config(name);
        let unregistered = client.program("ssh", name, &["dev@gate", "true"]).output().unwrap();
        assert_eq!(unregistered.status.code(), Some(255), "{name}");
        assert!(String::from_utf8_lossy(&unregistered.stderr).contains("Permission denied"));
        client.add_key(&format!("{name}.pub"));
        let output = client.program("ssh", name, &["dev@gate", "echo in"]).output().unwrap();
        assert_eq!(stdout(&output, name), "in\n");
    }
    let sha1 = client
        .program("ssh", "rsa", &["-o", "PubkeyAcceptedAlgorithms=ssh-rsa", "dev@gate", "true"])
        .output()
        .unwrap();
    assert_eq!(sha1.status.code(), Some(255), "RSA with SHA-1 was accepted");

    // Removing a key ends its open connections, but no others.
    let mut other_session = Piped::start(&mut client.ssh(&["dev@gate", "echo up; exec cat"]));
    let mut rsa_session =
        Piped::start(&mut client.program("ssh", "rsa", &["dev@gate", "echo up; exec cat"]));
    assert_eq!((rsa_session.line(), other_session.line()), ("up".to_owned(), "up".to_owned()));
    let keys = client.cluster.json(1, &["key", "ls"]);
    let rsa = keys["keys"].as_array().unwrap().iter().find(|key| key["kind"] == "ssh-rsa");
    client.cluster.knot(1, &["key", "remove", rsa.unwrap()["fingerprint"].as_str().unwrap()]);
    // `wait` would close stdin, and so end the session.
    let _input = rsa_session.0.stdin.take();
    assert_eq!(rsa_session.0.wait().unwrap().code(), Some(255));
    other_session.types("still here\n");
    assert_eq!(other_session.line(), "still here");
    let rejected = client.program("ssh", "rsa", &["dev@gate", "true"]).output().unwrap();
    assert_eq!(rejected.status.code(), Some(255));
}

#[test]
fn private_and_short_keys_are_rejected_with_a_reason() {
    let Some(client) = Client::start() else { return };
    client.keygen("short", &["-t", "rsa", "-b", "1024"]);
    for (file, expected) in [("key", "private key"), ("short.pub", "1024 bits")] {
        let path = client.directory.join(file);
        let output = client.cluster.client(1).args(["key", "add"]).arg(path).output().unwrap();
        assert!(!output.status.success());
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains(expected), "{file}: {stderr}");
    }
}

#[test]
#[ignore = "slow, often"]
fn certificates_of_a_registered_ca_are_accepted() {
    let Some(client) = Client::start() else { return };
    let ca = client.keygen("authority", &["-t", "ed25519", "-C", "team"]);
    let public = client.directory.join("authority.pub");
    let add = ["authority", "add", public.to_str().unwrap()];
    let authority = client.cluster.json(1, &add);
    assert_eq!(authority["label"], "team");
    let sign = |name: &str, arguments: &[&str]| {
        let key = client.keygen(name, &["-t", "ed25519"]);
        client.write_config(name);
        let public = format!("{}.pub", key.display());
        let base = ["-q", "-s", ca.to_str().unwrap(), "-I", name];
        client.run_keygen(&[&base[..], arguments, &[public.as_str()]].concat());
        client.program("ssh", name, &["dev@gate", "echo in"]).output().unwrap()
    };
    assert_eq!(stdout(&sign("good", &["-n", "admin", "-V", "+1h"]), "certificate"), "in\n");
    let from_loopback = ["-n", "admin", "-V", "+1h", "-O", "source-address=127.0.0.0/8"];
    assert_eq!(stdout(&sign("here", &from_loopback), "certificate for here"), "in\n");
    for (name, arguments) in [
        ("other", &["-n", "somebody", "-V", "+1h"][..]),
        ("over", &["-n", "admin", "-V", "20200101:20200102"]),
        ("early", &["-n", "admin", "-V", "+1d:+2d"]),
        ("nobody", &["-V", "+1h"]),
        ("forced", &["-n", "admin", "-V", "+1h", "-O", "force-command=id"]),
        ("elsewhere", &["-n", "admin", "-V", "+1h", "-O", "source-address=192.0.2.0/24"]),
        ("verified", &["-n", "admin", "-V", "+1h", "-O", "verify-required"]),
        ("unknown", &["-n", "admin", "-V", "+1h", "-O", "critical:new@example.org=x"]),
        ("host", &["-h", "-n", "admin", "-V", "+1h"]),
    ] {
        let output = sign(name, arguments);
        assert_eq!(output.status.code(), Some(255), "{name} was accepted");
    }
    // The CA's own key cannot be used to sign in.
    client.write_config("authority");
    let ca_key = client.program("ssh", "authority", &["dev@gate", "true"]).output().unwrap();
    assert_eq!(ca_key.status.code(), Some(255));

    // Removing the CA ends connections that its certificates opened, and rejects new ones.
    let mut session =
        Piped::start(&mut client.program("ssh", "good", &["dev@gate", "echo up; exec cat"]));
    assert_eq!(session.line(), "up");
    let fingerprint = authority["fingerprint"].as_str().unwrap();
    client.cluster.knot(1, &["authority", "delete", fingerprint]);
    let _input = session.0.stdin.take();
    assert_eq!(session.0.wait().unwrap().code(), Some(255));
    let rejected = client.program("ssh", "good", &["dev@gate", "true"]).output().unwrap();
    assert_eq!(rejected.status.code(), Some(255), "a certificate of the removed CA was accepted");

    // `same-name-two-people`: if two users have the name, the certificate signs in neither.
    client.cluster.json(1, &add);
    let accepted = client.program("ssh", "good", &["dev@gate", "echo in"]).output().unwrap();
    assert_eq!(stdout(&accepted, "certificate of the CA that was added again"), "in\n");
    import_namesake(&client, "admin");
    for login in ["dev@gate", "admin+dev@gate"] {
        let rejected = client.program("ssh", "good", &[login, "true"]).output().unwrap();
        assert_eq!(rejected.status.code(), Some(255), "{login}: an ambiguous name was accepted");
    }
}

#[test]
fn the_written_ssh_configuration_works_unchanged() {
    let Some(client) = Client::start() else { return };
    client.write_knot_config();
    let written = client.write_knot_config();
    assert_eq!(written.matches("Host *.knot\n").count(), 1, "{written}");
    for host in ["dev.knot", "admin+dev.knot", "dev@knot-1.knot-server"] {
        let output =
            client.program("ssh", "written", &[host, "echo $KNOT_SPACE"]).output().unwrap();
        assert_eq!(stdout(&output, host), "dev\n");
    }
}

#[test]
fn a_space_can_be_reached_by_alternative_name_and_id() {
    let Some(client) = Client::start() else { return };
    client.cluster.knot(1, &["space", "edit", "dev", "--alt", "web=8080"]);
    let id = client.cluster.json(1, &["space", "show", "dev"])["id"].as_str().unwrap().to_owned();
    for name in ["web", "admin+web", "admin+dev", &id] {
        let output = client.ssh(&[&format!("{name}@gate"), "echo $KNOT_SPACE"]).output().unwrap();
        assert_eq!(stdout(&output, name), "dev\n");
    }
    let unknown_owner = client.ssh(&["nobody+dev@gate", "true"]).output().unwrap();
    assert_eq!(unknown_owner.status.code(), Some(255));
}

#[test]
#[ignore = "slow, often"]
fn unauthenticated_connections_are_limited_in_number_and_time() {
    let Some(client) = Client::start() else { return };
    let (host, port) = client.address(1);
    let connect = || {
        let mut stream = TcpStream::connect(format!("{host}:{port}")).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut greeting = [0; 4];
        let greeted = stream.read_exact(&mut greeting).is_ok();
        assert!(!greeted || &greeting == b"SSH-");
        greeted.then_some(stream)
    };
    let mut connections: Vec<_> = (0..20).map(|_| connect().unwrap()).collect();
    assert!(connect().is_some(), "the 21st connection must wait until another has timed out");
    drop(connections.split_off(1));
    eventually("new connections to be accepted again", || {
        client.run("true").status.success().then_some(())
    });
    // The server closes a connection that sends nothing.
    let mut rest = Vec::new();
    connections[0].read_to_end(&mut rest).unwrap();
}
