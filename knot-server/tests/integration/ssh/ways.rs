//! The two ways of `ssh SPACE.knot`: through `knot` with the API token, and through a gateway with a key.

use std::process::{Command, Output};

use knot_test_support::{commands::output, ports::port, wait::eventually};

use crate::ssh::{
    client::{Client, Piped, stdout},
    forwards::{connect, echo_server, exchange},
};

/// Returns the stderr of an `ssh` that must have failed by itself.
fn refusal(output: Output) -> String {
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(255), 0), "{stderr}");
    stderr
}

#[test]
#[ignore = "slow, often"]
fn the_token_signs_in_and_a_key_takes_over_if_it_cannot() {
    let Some(client) = Client::start() else { return };
    client.write_knot_config();
    for host in ["dev.knot", "admin+dev.knot"] {
        let ran = output(&mut client.with_login(&[host, "echo $KNOT_SPACE; exit 7"]));
        assert_eq!((ran.status.code(), &*ran.stdout), (Some(7), &b"dev\n"[..]), "{ran:?}");
    }
    let log = client.cluster.knot(1, "activity --action enter-by-ssh");
    assert_eq!(log.matches("by SSH").count(), 2, "{log}");
    let mistyped = refusal(output(&mut client.with_login(&["dve.knot", "true"])));
    assert!(mistyped.contains("did you mean `dev`?"), "{mistyped}");

    // One connection passes both forwards.
    let ((_server, echo), local, remote) = (echo_server(), port(), port());
    let forwards =
        [format!("-L{local}:127.0.0.1:{remote}"), format!("-R{remote}:127.0.0.1:{}", echo.port())];
    let _forwarding =
        Piped::start(&mut client.with_login(&["-N", &forwards[0], &forwards[1], "dev.knot"]));
    assert_eq!(exchange(connect(remote), b"out"), b"out");
    assert_eq!(exchange(connect(local), b"in and out"), b"in and out");

    let key = client.directory.join("key");
    let narrow = client.cluster.json(1, "token create narrow --scope templates");
    for token in ["revoked", narrow["secret"].as_str().unwrap()] {
        let ssh =
            |arguments: &[&str]| output(client.with_login(arguments).env("KNOT_TOKEN", token));
        let without_key = refusal(ssh(&["dev.knot", "true"]));
        assert!(without_key.contains("trying your SSH keys"), "{without_key}");
        assert!(without_key.contains("Permission denied"), "{without_key}");
        let with_key = ssh(&["-i", key.to_str().unwrap(), "dev.knot", "echo in"]);
        assert_eq!(stdout(&with_key, token), "in\n");
    }

    // The configuration is for another cluster than the login.
    client.keygen("other", &["-t", "ed25519"]);
    let other = std::fs::read_to_string(client.directory.join("other.pub")).unwrap();
    let pin = client.home().join(".ssh/knot_known_hosts");
    std::fs::write(pin, format!("knot-cluster {other}")).unwrap();
    let foreign = refusal(output(&mut client.with_login(&["dev.knot", "true"])));
    assert!(foreign.contains("Host key verification failed"), "{foreign}");
}

#[test]
#[ignore = "slow, often"]
fn a_jump_from_a_login_leads_to_a_gateway_and_outlasts_its_space() {
    let Some(client) = Client::start() else { return };
    client.write_knot_config();
    client.cluster.json(1, "space create other --template shell --start");
    let key = client.directory.join("key");
    // The jump does not get this key, so only the token can sign it in.
    let through = |jump: &str, line: &str| {
        client.with_login(&["-i", key.to_str().unwrap(), "-J", jump, "other.knot", line])
    };
    let from_nowhere = output(&mut through("nothing.knot", "echo $KNOT_SPACE"));
    assert_eq!(stdout(&from_nowhere, "a jump"), "other\n");

    let mut chain = client.program(
        "ssh",
        "written",
        &["-J", "dev.knot,other.knot", "dev.knot", "echo $KNOT_SPACE"],
    );
    chain.env("KNOT_URL", client.cluster.url(1)).env("KNOT_TOKEN", client.cluster.token());
    assert_eq!(stdout(&output(&mut chain), "a chain"), "dev\n");

    // Others may reach a forwarded port, so the token must not sign them in.
    let local = port();
    let forward = format!("-L{local}:other.knot:22");
    let _forwarding = Piped::start(&mut client.with_login(&["-N", &forward, "dev.knot"]));
    drop(connect(local));
    let (local, pin) = (format!("-p{local}"), client.home().join(".ssh/knot_known_hosts"));
    let pin = format!("-oUserKnownHostsFile={}", pin.display());
    let stranger =
        [local.as_str(), pin.as_str(), "-oHostKeyAlias=knot-cluster", "127.0.0.1", "true"];
    let stderr = refusal(output(&mut client.with_login(&stranger)));
    assert!(stderr.contains("Permission denied"), "{stderr}");

    let mut jumped = Piped::start(&mut through("dev.knot", "echo $KNOT_SPACE; exec cat"));
    assert_eq!(jumped.line(), "other");
    for verb in ["stop", "delete"] {
        client.cluster.knot(1, &["space", verb, "dev"]);
        jumped.types("still here\n");
        assert_eq!(jumped.line(), "still here", "{verb}");
    }
}

#[test]
fn a_client_without_a_key_gets_one_jump_and_nothing_else() {
    let Some(client) = Client::shared("shell") else { return };
    client.keygen("unknown", &["-t", "ed25519"]);
    client.write_config("unknown");
    let ssh = |arguments: &[&str]| -> Command { client.program("ssh", "unknown", arguments) };
    let (_server, echo) = echo_server();
    let (echo, listen) = (echo.to_string(), format!("{}:{echo}", port()));
    let refused: [&[&str]; 3] = [
        &["+jump@gate", "echo in"],
        &["-W", &echo, "+jump@gate"],
        &["-N", "-oExitOnForwardFailure=yes", "-R", &listen, "+jump@gate"],
    ];
    for arguments in refused {
        let stderr = refusal(output(&mut ssh(arguments)));
        assert!(!stderr.contains("Permission denied"), "{arguments:?}: {stderr}");
    }
    // The nested connection needs a key, whether or not its space exists.
    for host in [client.space.as_str(), "nothing"] {
        let stderr = refusal(output(&mut ssh(&["-J", "+jump@gate", "-l", "+jump", host, "true"])));
        assert!(stderr.contains("Permission denied"), "{host}: {stderr}");
    }

    let socket = client.directory.join("master");
    let shared = format!("-oControlPath={}", socket.display());
    let _master = Piped::start(&mut ssh(&[&shared, "-M", "-N", "+jump@gate"]));
    eventually("the control socket", || socket.exists().then_some(()));
    // Without its master, `ssh` must not connect by itself.
    let jump = || ssh(&[&shared, "-oProxyCommand=false", "-W", "nothing:22", "+jump@gate"]);
    let mut first = Piped::start(&mut jump());
    assert!(first.line().starts_with("SSH-2.0-"));
    refusal(output(&mut jump()));
}

#[test]
#[ignore = "slow, often"]
fn a_reconnection_without_a_terminal_undoes_no_stop() {
    let template = "name: lazy\nplatform: local\nstart_on_connect: true\n";
    let Some(mut client) = Client::with_servers(2, template, true) else { return };
    client.write_knot_config();
    client.cluster.wait_for_space("dev");
    let way = |client: &Client, lasts: bool, option: &str, line: &str| match lasts {
        true => client.with_login(&[option, "dev.knot", line]),
        false => client.ssh(&[option, "dev@gate2", line]),
    };
    // The two ways use different servers.
    for lasts in [true, false] {
        let mut editor = Piped::start(&mut way(&client, lasts, "-T", "echo up; exec cat"));
        assert_eq!(editor.line(), "up");
        client.cluster.knot(1, "space stop dev");
        assert_eq!(editor.line(), "");
        let is_refused = |client: &Client| {
            let stderr = refusal(output(&mut way(client, !lasts, "-T", "true")));
            assert!(
                stderr.contains("reconnection") && stderr.contains("knot space start dev"),
                "{stderr}"
            );
        };
        is_refused(&client);
        if !lasts {
            // The memory outlasts the server that has carried the connection.
            client.cluster_mut().kill(2);
            client.cluster_mut().restart(2);
            is_refused(&client);
        }
        stdout(&output(&mut way(&client, !lasts, "-tt", "true")), "a terminal");
    }
    // This stop ends no connection.
    client.cluster.knot(1, "space stop dev");
    assert_eq!(stdout(&output(&mut way(&client, true, "-T", "echo in")), "a script"), "in\n");
}
