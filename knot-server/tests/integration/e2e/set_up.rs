//! Tests of what goes wrong in the first hour. The module `install` has the path without mistakes.

use std::{fs, process::Command};

use knot_test_support::{
    cluster::TestCluster,
    commands::{describe, stdout},
    files::path,
    ports::port,
    programs::{knot_server, run_server},
    wait::eventually,
};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::json;

#[test]
#[ignore = "slow, often"]
fn a_failed_join_can_be_repeated_with_other_flags() {
    let cluster = TestCluster::start_custom(1, |_, _| ());
    let alpha = &cluster.servers[0];
    let (token, data) = (alpha.succeed(&["token"]), cluster.directory.path().join("two"));
    let (member, quic) = (alpha.quic.to_string(), format!("127.0.0.1:{}", port()));
    let join = |flags: &[&str]| {
        let line = ["join", &member, token.trim(), "--data", path(&data), "--quic", &quic];
        describe(&knot_server(&[&line, flags].concat()))
    };
    let nowhere = format!("redis://127.0.0.1:{}", port());
    for (flags, expected) in [
        (&["--name", "alpha", "--zone", "wrong"][..], "already a member"),
        (&["--http-certificate", "/nonexistent", "--http-key", "/nonexistent"], "/nonexistent"),
        (&["--store", &nowhere], "redis://"),
    ] {
        let output = join(flags);
        assert!(output.contains("status: 1") && output.contains(expected), "{output}");
        assert!(!data.join("knot.toml").exists());
    }
    assert!(join(&["--name", "two"]).contains("two has joined"));
    let stored: toml::Table = fs::read_to_string(data.join("knot.toml")).unwrap().parse().unwrap();
    assert_eq!(json!(stored), json!({"name": "two", "quic": {"listen": quic}}));

    let missing = cluster.post(0, "/users", json!({"name": "anna", "groups": ["backend"]}));
    assert!(missing.problem("not_found").contains("`knot group create backend`"));
    assert_eq!(cluster.post(0, "/users", json!({"name": "anna"})).ok()["user"]["invited"], true);
    let removed = alpha.succeed(&["remove", "two"]);
    assert!(removed.contains("`knot user reset NAME`:\n  anna\n"), "{removed}");

    let invite = json!({"name": "three", "host": "knot3.example.org"});
    let invited = cluster.post(0, "/servers/tokens", invite).ok();
    let flags =
        format!("{} --name three --host knot3.example.org", invited["token"].as_str().unwrap());
    assert!(invited["command"].as_str().unwrap().contains(&flags), "{invited}");
}

#[test]
fn tls_can_be_turned_on_after_init_and_its_mistakes_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let [data, certificate, key] = ["data", "cert", "key"].map(|name| directory.path().join(name));
    let [http, quic, ssh, metrics] = [(); 4].map(|()| format!("127.0.0.1:{}", port()));
    let flags = ["--data", path(&data), "--quic", &quic, "--ssh", &ssh, "--metrics", &metrics];
    let init = describe(&knot_server(&[&["init"][..], &flags].concat()));
    for expected in ["http://127.0.0.1:3000/sign-in/link?code=", "Turn on TLS", "Set up backups"] {
        assert!(init.contains(expected), "{init}");
    }

    // As `openssl req -x509` creates it.
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let pair = KeyPair::generate().unwrap();
    fs::write(&certificate, params.self_signed(&pair).unwrap().pem()).unwrap();
    fs::write(&key, pair.serialize_pem()).unwrap();
    let file = data.join("knot.toml");
    let tls = format!("[http]\nlisten = '{http}'\ncertificate = {certificate:?}\nkey = {key:?}\n");
    fs::write(&file, fs::read_to_string(&file).unwrap() + &tls).unwrap();
    let _server = run_server(&data, &[]);
    eventually("`doctor` to list only the other steps", || {
        let doctor = knot_server(&["doctor", "--data", path(&data)]);
        let text = describe(&doctor);
        (doctor.status.success() && text.contains("backups") && !text.contains("TLS")).then_some(())
    });
    for (address, expected) in [
        (format!("https://{http}"), "this is a CA certificate"),
        (http, "this port expects https://"),
    ] {
        let mut login = Command::new(crate::knot());
        login.args(["login", &address, "--token", "x"]).env_clear();
        login.env("HOME", directory.path()).env("SSL_CERT_FILE", &certificate);
        eventually(expected, || {
            describe(&login.output().unwrap()).contains(expected).then_some(())
        });
    }
}

#[test]
fn both_programs_describe_themselves() {
    let directory = tempfile::tempdir().unwrap();
    for (program, command, page) in [
        (crate::knot(), "port-forward", "knot-space-create.1"),
        (crate::SERVER, "doctor", "knot-server-init.1"),
    ] {
        let run = |arguments: &[&str]| stdout(Command::new(program).args(arguments).env_clear());
        for shell in ["bash", "zsh", "fish"] {
            assert!(run(&["completion", shell]).contains(command), "{shell}");
        }
        assert!(run(&["manual-pages"]).contains(".SH SYNOPSIS"));
        run(&["manual-pages", path(directory.path())]);
        assert!(fs::read_to_string(directory.path().join(page)).unwrap().contains(".SH OPTIONS"));
    }
}
