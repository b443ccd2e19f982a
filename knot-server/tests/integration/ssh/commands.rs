//! Tests of commands over SSH: exit status, input, output and environment.

use std::{
    io::Write as _,
    os::unix::process::ExitStatusExt as _,
    process::{Command, Stdio},
};

use crate::ssh::client::{Client, Piped, stdout};

#[test]
fn output_and_exit_status_of_a_command_are_forwarded() {
    let Some(client) = Client::shared("shell") else { return };
    let output = client.run("echo out; echo err >&2; exit 7");
    assert_eq!(
        (output.status.code(), &*output.stdout, &*output.stderr),
        (Some(7), &b"out\n"[..], &b"err\n"[..])
    );
    assert_eq!(client.run("true").status.code(), Some(0));
    assert_eq!(client.run("exit 255").status.code(), Some(255));
    // For a signal, OpenSSH's client only reports that there was no exit status.
    let killed = client.ssh(&["-v", "space", "kill -TERM $$"]).output().unwrap();
    assert_eq!(killed.status.code(), Some(255));
    let stderr = String::from_utf8_lossy(&killed.stderr);
    assert!(stderr.contains("exit-signal"), "{stderr}");

    // All input and output is forwarded unchanged.
    let text: Vec<u8> = (0..=255_u8).cycle().take(1_000_003).collect();
    let mut cat = client
        .ssh(&["space", "cat; echo end >&2"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut input = cat.stdin.take().unwrap();
    let sent = text.clone();
    let writing = std::thread::spawn(move || input.write_all(&sent).unwrap());
    let output = cat.wait_with_output().unwrap();
    writing.join().unwrap();
    assert!(output.stdout == text, "{} bytes came back", output.stdout.len());
    assert_eq!((output.status.code(), &*output.stderr), (Some(0), &b"end\n"[..]));

    // A command ends when the client disconnects.
    let mut endless = Piped::start(&mut client.ssh(&["space", "echo $$; exec yes"]));
    let process = endless.line();
    drop(endless);
    let has_ended = || (!std::path::Path::new(&format!("/proc/{process}")).exists()).then_some(());
    knot_test_support::wait::eventually("the command to end", has_ended);
}

#[test]
fn only_allowed_environment_variables_are_accepted() {
    let Some(client) = Client::shared("shell") else { return };
    let mut command = client.ssh(&[
        "-o",
        "SendEnv=LC_TEST GIT_AUTHOR_NAME COLORTERM SECRET_THING",
        "-o",
        "SetEnv=LD_PRELOAD=/none TZ=UTC",
        "space",
        "echo $LC_TEST-$GIT_AUTHOR_NAME-$COLORTERM-$SECRET_THING-$LD_PRELOAD-$TZ-$KNOT_SPACE; echo $SSH_CONNECTION",
    ]);
    command.env("LC_TEST", "a").env("GIT_AUTHOR_NAME", "b").env("COLORTERM", "c");
    command.env("SECRET_THING", "d");
    let output = stdout(&command.output().unwrap(), "echo");
    let mut lines = output.lines();
    assert_eq!(lines.next(), Some(&*format!("a-b-c---UTC-{}", client.space)));
    assert!(lines.next().unwrap().starts_with("127.0.0.1 "), "{output}");
}

#[test]
fn unknown_and_stopped_spaces_are_reported() {
    let Some(client) = Client::start() else { return };
    let unknown = client.ssh(&["nothing@gate", "true"]).output().unwrap();
    assert_eq!(unknown.status.code(), Some(255));
    let stderr = String::from_utf8_lossy(&unknown.stderr);
    assert!(stderr.contains("there is no space `nothing`"), "{stderr}");

    client.cluster.knot(1, &["space", "stop", "dev"]);
    let stopped = client.run("true");
    assert_eq!(stopped.status.code(), Some(255));
    let stderr = String::from_utf8_lossy(&stopped.stderr);
    assert!(
        stderr.contains("dev is not running: start it with `knot space start dev`"),
        "{stderr}"
    );
}

#[test]
fn a_connection_starts_a_stopped_space_if_its_template_allows_it() {
    let template = "name: lazy\nplatform: local\nstart_on_connect: true\n";
    let Some(client) = Client::with_template(template, false) else { return };
    let output = client.run("echo here");
    assert_eq!(stdout(&output, "echo"), "here\n");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stderr.contains("knot: dev is stopped: starting it\n"), "{stderr}");
    assert_eq!(client.cluster.json(1, &["space", "show", "dev"])["observed"], "running");

    // If the template disables SSH, open connections end, and new ones are rejected.
    client.write_knot_config();
    let line = "echo up; exec cat";
    let ways = [client.ssh(&["space", line]), client.with_login(&["dev.knot", line])];
    let open = ways.map(|mut ssh| {
        let mut session = Piped::start(ssh.stderr(Stdio::piped()));
        assert_eq!(session.line(), "up");
        session
    });
    // These open no channel. A local command runs after the sign-in.
    let idle = |host| ["-N", "-oPermitLocalCommand=yes", "-oLocalCommand=echo up", host];
    let idle = [client.ssh(&idle("space")), client.with_login(&idle("dev.knot"))].map(|mut ssh| {
        let mut connection = Piped::start(ssh.stderr(Stdio::piped()));
        assert_eq!(connection.line(), "up");
        connection
    });
    client
        .cluster
        .apply(1, "name: lazy\nplatform: local\nstart_on_connect: true\nfeatures: {ssh: false}\n");
    for mut session in open.into_iter().chain(idle) {
        assert_eq!(session.line(), "");
        let stderr = std::io::read_to_string(session.0.stderr.take().unwrap()).unwrap();
        assert!(stderr.contains("template disables ssh"), "{stderr}");
    }
    let disabled = client.run("true");
    assert_eq!(disabled.status.code(), Some(255));
    let stderr = String::from_utf8_lossy(&disabled.stderr);
    assert!(stderr.contains("template disables ssh"), "{stderr}");
}

#[test]
#[ignore = "slow, often"]
fn a_stopping_server_notifies_its_ssh_sessions() {
    let Some(client) = Client::start() else { return };
    let mut command = client.ssh(&["dev@gate", "echo up; exec sleep 100"]);
    command.stderr(Stdio::piped());
    let mut session = Piped::start(&mut command);
    assert_eq!(session.line(), "up");
    let _directory = std::sync::Arc::into_inner(client.cluster).unwrap().stop();
    let mut stderr = String::new();
    std::io::Read::read_to_string(session.0.stderr.as_mut().unwrap(), &mut stderr).unwrap();
    assert!(stderr.contains("knot: this server is stopping"), "{stderr}");
    let status = session.0.wait().unwrap();
    assert!(!status.success() && status.signal().is_none(), "{status}");
}

#[test]
fn the_bootstrap_of_a_remote_editor_works() {
    // VS Code's Remote-SSH sends a script to the stdin of a shell, and opens a SOCKS port in the
    // same connection. Then it connects to a server that the script left running, by port or
    // socket.
    let Some(client) = Client::shared("shell") else { return };
    let port = knot_test_support::ports::port();
    let mut shell = Piped::start(&mut client.ssh(&[
        "-T",
        "-D",
        &port.to_string(),
        "-o",
        "ExitOnForwardFailure=yes",
        "space",
        "bash --login -c bash",
    ]));
    let script = "echo \"start-$(uname -s)\"\n\
        rm -f /tmp/knot-ssh-$$.sock; echo \"pid-$$\"\n\
        read -r greeting; echo \"got-$greeting\"\nhello\n";
    shell.types(script);
    assert_eq!(shell.line(), "start-Linux");
    assert!(shell.line().starts_with("pid-"));
    assert_eq!(shell.line(), "got-hello");
    let (listener, address) = crate::ssh::forwards::echo_server();
    let response =
        crate::ssh::forwards::exchange_through_socks(port, address, b"over the socks port");
    assert_eq!(response, b"over the socks port");
    drop(listener);
    shell.types("exit 3\n");
    drop(shell.0.stdin.take());
    assert_eq!(shell.0.wait().unwrap().code(), Some(3));
}

#[test]
fn git_and_rsync_work() {
    let Some(client) = Client::shared("shell") else { return };
    let ssh = format!("ssh -F {}", client.directory.join("key.config").display());
    let home = client.stdout_of("pwd").trim().to_owned();
    if knot_test_support::engine::have("git", crate::ssh::client::runs("git", "--version")) {
        client.stdout_of("git init -q --bare repo.git");
        let checkout = client.directory.join("work");
        let git = |arguments: &[&str]| {
            let output = Command::new("git")
                .current_dir(&checkout)
                .args(["-c", "user.name=a", "-c", "user.email=a@example.org"])
                .args(arguments)
                .env("GIT_SSH_COMMAND", &ssh)
                .output()
                .unwrap();
            stdout(&output, "git")
        };
        std::fs::create_dir(&checkout).unwrap();
        git(&["init", "-q", "-b", "main"]);
        git(&["commit", "-q", "--allow-empty", "-m", "one"]);
        git(&["push", "-q", &format!("space:{home}/repo.git"), "main"]);
        assert!(client.stdout_of("git --git-dir repo.git log --format=%s main").contains("one"));
    }
    if knot_test_support::engine::have("rsync", crate::ssh::client::runs("rsync", "--version")) {
        let tree = client.directory.join("tree");
        std::fs::create_dir_all(tree.join("deep")).unwrap();
        crate::ssh::client::write_random_file(&tree.join("deep/file"), 300_000);
        let output = Command::new("rsync")
            .args(["-a", "-e", &ssh])
            .arg(&tree)
            .arg(format!("space:{home}/"))
            .output()
            .unwrap();
        stdout(&output, "rsync");
        let remote_sum = client.stdout_of("cksum < tree/deep/file");
        let local_file = std::fs::File::open(tree.join("deep/file")).unwrap();
        assert_eq!(remote_sum, crate::ssh::client::checksum(local_file));
    }
}
