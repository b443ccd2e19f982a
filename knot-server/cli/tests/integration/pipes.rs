//! Terminals and pipes get the same text.

use axum::{Json, Router, routing::get};
use knot_test_support::screen::{Screen, resize};
use serde_json::json;

use crate::server::{Script, TestServer, space};
use crate::{knot, read};

/// Follows the output on a terminal, which has no end of its own.
const END: &str = "<end>";

/// Starts a server whose space has a failed set-up, a service with a port, and a withheld secret.
fn server() -> TestServer {
    let mut dev = space("running", "running", "1.3");
    dev["repository"] =
        json!({"url": "https://git.example/app", "missing_secrets": ["API_KEY", "NPM_TOKEN"]});
    dev["setup"] = json!({
        "problems": ["the build failed"], "steps": [{"name": "build", "failed": true}],
        "services": ["db"], "service_states": [{"name": "db", "state": "running"}],
    });
    let ports = Json(json!({"any_port": false, "ports": [{
        "number": 5433, "protocol": "tcp", "access": "public", "service": "db", "service_port": 5432,
    }]}));
    let consent = Json(json!({"state": "missing", "secrets": ["NPM_TOKEN"]}));
    let routes = Router::new()
        .route("/api/v1/spaces/dev/ports", get(ports.clone()))
        .route("/api/v1/spaces/11/ports", get(ports))
        .route("/api/v1/spaces/{name}/consent", get(consent))
        .route("/api/v1/editor", get(Json(json!({"releases": []}))));
    TestServer::with_routes(Script::states(&[dev]), routes)
}

/// Returns the exit code, stdout and stderr of a command whose stdout is a pipe.
fn in_pipe(arguments: &[&str]) -> (i32, String, String) {
    read(&knot(&server(), arguments).output().unwrap())
}

/// Like [`in_pipe`], on a wide terminal without colours.
fn on_terminal(arguments: &[&str]) -> (i32, String, String) {
    let (server, (mut screen, line)) = (server(), Screen::new());
    resize(&line, 500, 30);
    let mut command = knot(&server, arguments);
    command.env("TERM", "xterm").env("NO_COLOR", "1").stdout(line.try_clone().unwrap());
    let (status, _, errors) = read(&command.output().unwrap());
    rustix::io::write(&line, END.as_bytes()).unwrap();
    (status, screen.sees(END).replace(END, "").replace("\r\n", "\n"), errors)
}

/// Returns a result without what depends on time: the duration in stdout, and the progress in stderr.
fn timeless((status, output, errors): (i32, String, String)) -> (i32, String, Option<String>) {
    let output = match output.split_once(" (after ") {
        Some((before, rest)) => format!("{before}{}", rest.split_once(')').unwrap().1),
        None => output,
    };
    (status, output, errors.lines().find(|line| line.starts_with("knot: ")).map(str::to_owned))
}

#[test]
fn a_terminal_and_a_pipe_get_the_same_text() {
    for (line, expected) in [
        ("space ls", vec!["dev set-up failed "]),
        (
            "space show dev",
            vec!["State: set-up failed", "db (running)", "5433 db:5432", "secrets: API_KEY; see"],
        ),
        (
            "space start dev",
            vec!["dev is running with a failed set-up on alpha Problem: the build"],
        ),
        ("space start dev --no-wait", vec!["dev is running with a failed set-up on alpha, and"]),
        ("port list dev", vec![" db:5432 "]),
        ("editor ls", vec!["`knot editor add`"]),
    ] {
        let arguments = Vec::from_iter(line.split(' '));
        let piped = timeless(in_pipe(&arguments));
        assert_eq!(piped, timeless(on_terminal(&arguments)), "{line}");
        let words = Vec::from_iter(piped.1.split_whitespace()).join(" ");
        for part in expected {
            assert!(words.contains(part), "{line} lacks `{part}`: {piped:?}");
        }
    }
}
