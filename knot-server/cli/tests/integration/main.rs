//! Runs the `knot` program as users do, against a small server that implements the API.

#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "in a test they say what must be; clippy knows test functions only, not what they call"
)]

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};

use crate::server::{Script, TestServer, space};

mod access;
mod accounts;
mod cp;
mod cut_off;
mod exec;
mod failover;
mod lasting;
mod logs;
mod pipes;
mod server;
mod silence;
mod spaces;
mod terminal;

const TOKEN: &str = "good-token";

/// Returns a command that runs `knot` with an empty environment, except for the server's address, a
/// token and a config directory.
fn knot(server: &TestServer, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_knot"));
    command
        .args(arguments)
        .env_clear()
        .env("XDG_CONFIG_HOME", server.config.path())
        .env("KNOT_URL", &server.address)
        .env("KNOT_TOKEN", TOKEN)
        .stdin(Stdio::null());
    command
}

fn run(mut command: Command) -> (i32, String, String) {
    let output = command.output().unwrap();
    read(&output)
}

fn read(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

fn run_with_input(mut command: Command, input: &str) -> (i32, String, String) {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    read(&child.wait_with_output().unwrap())
}

#[test]
fn signing_in_stores_a_private_token_that_later_commands_use() {
    let server = TestServer::start(Script::default());
    let file = server.config.path().join("knot/config.toml");
    let mut login =
        knot(&server, &["login", &server.address, "--user", "anna", "--password-stdin"]);
    login.env_remove("KNOT_TOKEN").env_remove("KNOT_URL");
    let (status, output, errors) = run_with_input(login, "pass word\n");
    assert_eq!((status, errors.as_str()), (0, ""));
    assert_eq!(output, format!("Signed in to http://{} as anna\n", server.address));
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    let mut whoami = knot(&server, &["whoami"]);
    whoami.env_remove("KNOT_TOKEN").env_remove("KNOT_URL");
    assert_eq!(run(whoami).1, format!("anna (user) on http://{}\n", server.address));

    let mut logout = knot(&server, &["logout"]);
    logout.env_remove("KNOT_TOKEN").env_remove("KNOT_URL");
    assert_eq!(run(logout).0, 0);
    assert_eq!(server.requests().last().unwrap(), "DELETE /me/tokens/current");
    let mut whoami = knot(&server, &["whoami"]);
    whoami.env_remove("KNOT_TOKEN").env_remove("KNOT_URL");
    let (status, _, errors) = run(whoami);
    assert_eq!(status, 3);
    assert!(errors.starts_with("knot: not signed in to http://"), "{errors}");
}

#[test]
fn signing_out_fails_unless_it_revokes_the_token_or_need_not() {
    let server = TestServer::start(Script::default());
    let (config, address) = (tempfile::tempdir().unwrap(), server.address.clone());
    let with = |server: &TestServer, arguments: &[&str]| {
        let mut command = knot(server, arguments);
        command
            .env_remove("KNOT_TOKEN")
            .env_remove("KNOT_URL")
            .env("XDG_CONFIG_HOME", config.path());
        command
    };
    assert_eq!(run(with(&server, &["login", &address, "--token", TOKEN])).0, 0);
    assert!(run(with(&server, &["logout"])).1.contains("stays valid"));
    assert!(!server.requests().iter().any(|request| request.starts_with("DELETE")));

    let login = with(&server, &["login", &address, "--user", "anna", "--password-stdin"]);
    assert_eq!(run_with_input(login, "pass word\n").0, 0);
    let [strict, forced] =
        [&["logout"][..], &["logout", "--keep-token"]].map(|words| with(&server, words));
    drop(server);
    let (status, _, errors) = run(strict);
    assert!(status != 0 && errors.contains("still signed in"), "{errors}");
    assert!(run(forced).1.starts_with("Signed out"));
}

#[test]
fn a_stored_token_is_not_sent_to_another_server() {
    let server = TestServer::start(Script::default());
    let other = TestServer::start(Script::default());
    let mut login = knot(&server, &["login", &server.address, "--token", TOKEN]);
    login.env_remove("KNOT_TOKEN");
    assert_eq!(run(login).0, 0);
    let mut whoami = knot(&server, &["whoami", "--url", &other.address]);
    whoami.env_remove("KNOT_TOKEN").env_remove("KNOT_URL");
    assert_eq!(run(whoami).0, 3);
    assert_eq!(other.requests(), Vec::<String>::new());
}

#[test]
fn a_wrong_password_or_token_exits_with_3() {
    let server = TestServer::start(Script::default());
    let login = knot(&server, &["login", &server.address, "--user", "anna", "--password-stdin"]);
    let (status, _, errors) = run_with_input(login, "wrong\n");
    assert_eq!(status, 3);
    assert!(errors.contains("the name or the password is wrong"), "{errors}");

    let mut whoami = knot(&server, &["whoami"]);
    whoami.env("KNOT_TOKEN", "old-token");
    let (status, _, errors) = run(whoami);
    assert_eq!(status, 3);
    let expected_error = format!(
        "knot: the token is not valid; correct KNOT_TOKEN, or remove it and sign in with `knot login http://{}`\n",
        server.address
    );
    assert_eq!(errors, expected_error);
}

#[test]
fn errors_for_a_missing_server_or_terminal_name_a_remedy() {
    let server = TestServer::start(Script::default());
    let mut without_server = knot(&server, &["space", "ls"]);
    without_server.env_remove("KNOT_TOKEN").env_remove("KNOT_URL");
    let (status, _, errors) = run(without_server);
    assert_eq!(status, 3);
    assert!(errors.contains("knot login URL"), "{errors}");

    let (status, _, errors) = run(knot(&server, &["space", "terminal", "dev"]));
    assert_eq!(status, 2);
    assert!(errors.contains("knot space exec dev"), "{errors}");
}

#[test]
fn each_error_has_its_exit_code_and_one_line() {
    let server = TestServer::start(Script::default());
    for (arguments, expected, expected_message) in [
        (vec!["space", "show", "nowhere"], 4, "no space is called nowhere"),
        (vec!["space", "create", "taken", "--template", "t"], 5, "the name taken is in use"),
        (vec!["space", "show", "twice"], 5, "two spaces are called twice"),
        (vec!["space", "show", "broken"], 1, "the database is full"),
        (vec!["space", "show", "page"], 1, "is not a knot server"),
        (vec!["space", "show", "gateway"], 6, "cannot reach the server"),
        (vec!["space", "show", "moved"], 1, "use the address of"),
        (vec!["space", "show", ".."], 2, "invalid name"),
        (vec!["space", "create", "dev"], 2, "--repo URL or --template NAME"),
        (vec!["space", "start", "dev", "--timeout", "soon"], 2, "expected a duration"),
    ] {
        let (status, output, errors) = run(knot(&server, &arguments));
        assert_eq!((status, output.as_str()), (expected, ""), "{arguments:?}: {errors}");
        assert!(
            errors.starts_with("knot: ") && errors.contains(expected_message),
            "{arguments:?}: {errors}"
        );
        assert_eq!(errors.lines().count(), 1, "{arguments:?}: {errors}");
    }
}

#[test]
fn an_unreachable_server_exits_with_6() {
    let server = TestServer::start(Script::default());
    // A socket that does not listen reserves the port.
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = reserved.local_addr().unwrap();
    let (status, _, errors) = run(knot(&server, &["whoami", "--url", &address.to_string()]));
    assert_eq!(status, 6);
    let expected =
        format!("knot: cannot reach http://{address}: connection refused; check the address");
    assert!(errors.starts_with(&expected), "{errors}");
}

#[test]
fn a_server_without_tls_has_its_own_message() {
    let server = TestServer::start(Script::default());
    let (status, _, errors) =
        run(knot(&server, &["whoami", "--url", &format!("https://{}", server.address)]));
    assert_eq!(status, 6);
    assert!(errors.contains("does not use TLS"), "{errors}");
}

#[test]
fn json_output_contains_all_fields_and_problems() {
    let server = TestServer::start(Script::default());
    let (status, output, _) = run(knot(&server, &["space", "ls", "--json"]));
    assert_eq!(status, 0);
    let spaces: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(spaces["spaces"][0]["name"], "dev");
    assert_eq!(spaces["spaces"][0]["later_field"], 1, "a field of a later version is passed on");

    let (status, output, errors) = run(knot(&server, &["--json", "space", "show", "nowhere"]));
    assert_eq!((status, output.as_str()), (4, ""));
    let problem: Value = serde_json::from_str(errors.lines().last().unwrap()).unwrap();
    assert_eq!((&problem["code"], &problem["status"]), (&json!("not_found"), &json!(404)));

    let (_, _, errors) = run(knot(&server, &["space", "show", "--json"]));
    let problem: Value = serde_json::from_str(errors.lines().last().unwrap()).unwrap();
    assert_eq!(problem["code"], "usage");
}

#[test]
fn tables_are_aligned_and_have_no_colours_in_a_pipe() {
    let server = TestServer::start(Script::default());
    let (_, output, _) = run(knot(&server, &["space", "ls"]));
    let lines: Vec<&str> = output.lines().collect();
    assert!(!output.contains('\u{1b}'), "{output:?}");
    let column = lines[0].find("HOME").unwrap();
    assert!(lines[1][column..].starts_with("alpha"), "{output}");
    for command in [["volume", "ls"], ["server", "ls"], ["template", "ls"]] {
        let (status, output, errors) = run(knot(&server, &command));
        assert_eq!((status, errors.as_str()), (0, ""), "{command:?}");
        assert!(output.starts_with("NAME"), "{output}");
    }
}

#[test]
fn archived_volumes_are_listed_with_their_cause() {
    let server = TestServer::start(Script::default());
    let (_, output, _) = run(knot(&server, &["volume", "ls"]));
    let archived = output.lines().find(|line| line.contains("archived")).unwrap();
    assert!(
        archived.contains("knot-54") && archived.ends_with("another took its place"),
        "{output}"
    );
}

#[test]
fn a_template_file_is_applied_and_printed() {
    let server = TestServer::start(Script::default());
    let (status, output, errors) =
        run_with_input(knot(&server, &["template", "apply", "-"]), "name: rust\n");
    assert_eq!((status, errors.as_str()), (0, ""));
    assert_eq!(output, "Created rust, revision abc123\n");
    assert_eq!(run(knot(&server, &["template", "show", "rust", "--yaml"])).1, "name: rust\n");
    let (status, _, errors) = run(knot(&server, &["template", "apply", "/nowhere/t.yaml"]));
    assert_eq!(
        (status, errors.as_str()),
        (1, "knot: cannot read /nowhere/t.yaml: no such file or directory\n")
    );
}

#[test]
fn the_newest_causality_token_is_sent_with_the_next_command() {
    let server = TestServer::start(Script::default());
    for _ in 0..2 {
        assert_eq!(run(knot(&server, &["whoami", "--no-failover"])).0, 0);
    }
    let tokens = server.causality_tokens();
    assert_eq!(tokens, [None, Some("seen-1".to_owned())]);
}

#[test]
fn a_start_returns_once_the_space_is_running() {
    let server = TestServer::start(Script::states(&[
        space("stopped", "stopped", "1.2"),
        space("running", "stopped", "1.2"),
        space("running", "provisioning", "1.3"),
        space("running", "running", "1.3"),
    ]));
    let (status, output, errors) = run(knot(&server, &["space", "start", "dev"]));
    assert_eq!(status, 0, "{errors}");
    assert!(output.starts_with("dev is running on alpha (after "), "{output}");
    assert!(
        errors.contains("dev: stopped, waiting for alpha (")
            && errors.contains("dev: provisioning ("),
        "{errors}"
    );
}

#[test]
fn a_start_prints_the_current_step() {
    let mut building = space("running", "provisioning", "1.3");
    building["setup"] = json!({"steps": [{"name": "clone"}, {"name": "build", "running": true}]});
    let (stopped, running) =
        (space("stopped", "stopped", "1.2"), space("running", "running", "1.3"));
    let server = TestServer::start(Script::states(&[stopped, building, running]));
    let (status, _, errors) = run(knot(&server, &["space", "start", "dev"]));
    assert!(status == 0 && errors.contains("dev: provisioning, build ("), "{errors}");
}

#[test]
fn an_address_with_a_password_is_not_sent() {
    let server = TestServer::start(Script::default());
    let create = ["space", "create", "--repo", "https://anna:s3cret@git.example/app"];
    let (status, _, errors) = run(knot(&server, &create));
    assert!(status == 2 && !errors.contains("s3cret") && server.requests().is_empty(), "{errors}");
}

#[test]
fn a_restart_waits_for_a_new_generation() {
    let server = TestServer::start(Script::states(&[
        space("running", "running", "1.9"),
        space("running", "running", "1.9"),
        space("running", "stopping", "1.9"),
        space("running", "running", "1.10"),
    ]));
    let (status, output, errors) = run(knot(&server, &["space", "restart", "dev", "--json"]));
    assert_eq!((status, errors.as_str()), (0, ""));
    let space: Value = serde_json::from_str(&output).unwrap();
    assert_eq!(space["generation"], "1.10");
}

#[test]
fn outdated_spaces_are_listed_and_updated_in_batches() {
    let states = || {
        Script::states(&[
            space("running", "running", "1.1"),
            space("running", "running", "1.1"),
            space("running", "stopping", "1.1"),
            space("running", "running", "1.2"),
        ])
    };
    let server = TestServer::start(states());
    let (status, output, _) = run(knot(&server, &["template", "outdated", "rust"]));
    assert_eq!(status, 0);
    assert!(output.contains("dev") && output.contains("alpha"), "{output}");
    let (status, output, errors) = run(knot(&server, &["template", "update", "rust", "--json"]));
    assert_eq!((status, errors.as_str()), (0, ""));
    assert_eq!(serde_json::from_str::<Value>(&output).unwrap(), json!({ "updated": ["dev"] }));
    let restarts =
        server.requests().iter().filter(|one| one.as_str() == "POST /spaces/11/restart").count();
    assert_eq!(restarts, 1);

    let mut failed = space("running", "failed", "1.2");
    failed["cause"] = json!("no room");
    let server = TestServer::start(Script::states(&[
        space("running", "running", "1.1"),
        space("running", "running", "1.1"),
        failed,
    ]));
    let (status, _, errors) =
        run(knot(&server, &["template", "update", "rust", "--batch-size", "5"]));
    assert_eq!(status, 1);
    assert!(errors.contains("after 0 of 1 space:") && errors.contains("no room"), "{errors}");
}

#[test]
fn template_revisions_are_compared_line_by_line() {
    let server = TestServer::start(Script::default());
    let (status, output, _) = run(knot(&server, &["template", "diff", "rust", "abcdef"]));
    assert_eq!(status, 0);
    let expected = "image:\n  -rust:1\n  +rust:2\nstartup_script:\n  @@ -1,1 +1,1 @@\n  -a\n  +b\n";
    assert_eq!(output, expected);
}

#[test]
fn a_secret_is_read_from_stdin_and_group_members_are_printed() {
    let server = TestServer::start(Script::default());
    let set = knot(&server, &["variable", "set", "key", "--secret", "--zone", "eu"]);
    let (status, output, errors) = run_with_input(set, "hunter2\n");
    assert_eq!((status, errors.as_str()), (0, ""));
    assert_eq!(output, "Set key for eu; spaces use the new value from their next start\n");
    let (status, output, _) = run(knot(&server, &["group", "add", "science", "anna"]));
    assert_eq!((status, output.as_str()), (0, "Members of science: anna\n"));
}

#[test]
fn a_wait_survives_lost_connections() {
    let mut script = Script::states(&[
        space("stopped", "stopped", "1.2"),
        space("running", "provisioning", "1.3"),
        space("running", "starting", "1.3"),
        space("running", "running", "1.3"),
    ]);
    script.events_for_each_connection = Some(1);
    let server = TestServer::start(script);
    let (status, _, errors) = run(knot(&server, &["space", "start", "dev"]));
    assert_eq!(status, 0, "{errors}");
    let connections =
        server.requests().iter().filter(|request| request.as_str() == "GET /events").count();
    assert!(connections > 1, "{connections}");
}

#[test]
fn a_failed_start_prints_the_cause_and_exits_with_1() {
    let mut failed = space("running", "failed", "1.3");
    failed["cause"] = json!("the image x:1 is not there: correct the template");
    let server = TestServer::start(Script::states(&[space("stopped", "stopped", "1.2"), failed]));
    let (status, output, errors) = run(knot(&server, &["space", "start", "dev"]));
    assert_eq!((status, output.as_str()), (1, ""));
    let last = errors.lines().last().unwrap();
    assert_eq!(
        last,
        "knot: dev could not be started: the image x:1 is not there: correct the template; its owner \
         reaches any files on its server with `knot cp` and `knot rm`"
    );
}

#[test]
fn a_port_forward_to_a_failed_space_asks_for_one_start_and_prints_the_cause_if_refused() {
    let mut failed = space("running", "failed", "1.3");
    failed["cause"] = json!("the image x:1 is not there: correct the template");
    let server = TestServer::start(Script::states(&[failed]));
    let (status, output, errors) = run(knot(&server, &["port-forward", "dev", "0:80"]));
    assert_eq!((status, output.as_str()), (1, ""));
    let expected_message = "knot: dev failed: the image x:1 is not there: correct the template; start it again with \
                 `knot space start dev`\n";
    assert_eq!(errors, expected_message);
    assert_eq!(server.requests().iter().filter(|request| request.ends_with("/start")).count(), 1);
}

#[test]
fn a_wait_that_times_out_exits_with_7() {
    let server = TestServer::start(Script::states(&[
        space("stopped", "stopped", "1.2"),
        space("running", "provisioning", "1.3"),
    ]));
    let (status, _, errors) = run(knot(&server, &["space", "start", "dev", "--timeout", "1s"]));
    assert_eq!(status, 7);
    let last = errors.lines().last().unwrap();
    assert!(last.starts_with("knot: dev was not started within 1s (provisioning)"), "{errors}");
}

#[test]
fn no_wait_sends_one_request() {
    let server = TestServer::start(Script::states(&[space("running", "stopped", "1.2")]));
    let started = knot(&server, &["space", "start", "dev", "--wait=false", "--no-failover"]);
    let (status, output, errors) = run(started);
    assert_eq!((status, errors.as_str()), (0, ""));
    assert_eq!(output, "Request accepted; dev is stopped on alpha, and should be running\n");
    assert_eq!(server.requests(), ["POST /spaces/dev/start"]);
}

#[test]
fn a_deletion_returns_once_the_space_is_gone() {
    let mut script =
        Script::states(&[space("running", "running", "1.2"), space("running", "deleting", "1.2")]);
    script.ends_deleted = true;
    let server = TestServer::start(script);
    let (status, output, errors) = run(knot(&server, &["space", "delete", "dev"]));
    assert_eq!(status, 0, "{errors}");
    assert!(output.starts_with("Deleted dev (after "), "{output}");
}

#[test]
fn help_names_the_exit_codes() {
    let server = TestServer::start(Script::default());
    let (status, output, _) = run(knot(&server, &["help", "--all"]));
    assert_eq!(status, 0);
    assert!(output.contains("6  no server can be reached"), "{output}");
    assert_eq!(run(knot(&server, &["space"])).0, 2);
}

#[test]
fn the_version_has_the_number_and_the_commit() {
    let server = TestServer::start(Script::default());
    let (number, commit) = (env!("CARGO_PKG_VERSION"), env!("KNOT_COMMIT"));
    for argument in ["--version", "version"] {
        assert_eq!(run(knot(&server, &[argument])).1, format!("knot {number} ({commit})\n"));
    }
    let fields: Value =
        serde_json::from_str(&run(knot(&server, &["version", "--json"])).1).unwrap();
    assert_eq!(fields, json!({"version": number, "commit": commit}));
}

#[test]
fn a_closed_stdout_exits_quietly() {
    let server = TestServer::start(Script::default());
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut list = knot(&server, &["space", "ls"]);
    list.stdout(writer);
    let (status, _, errors) = run(list);
    assert_eq!((status, errors.as_str()), (141, ""));
}
