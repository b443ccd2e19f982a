//! Servers that respond, but cannot serve a request.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn};
use axum::routing::get;
use axum::{Json, Router};
use knot_test_support::engine::have_privileges;
use knot_test_support::ports::port;
use parking_lot::Mutex;
use tokio::{net::TcpListener, runtime::Runtime};

use super::server::{Script, TestServer, problem, space};
use super::silence::{run_at, serve};
use super::{TOKEN, run};

/// Returns routes that only show the space `dev`.
fn showing(home_reachable: bool) -> Router {
    let mut shown = space("running", "running", "1.1");
    shown["home_reachable"] = home_reachable.into();
    Router::new().route("/api/v1/spaces/dev", get(Json(shown)))
}

/// Runs `knot` with a server that refuses, and a healthy one. Returns stderr, and the requests of the latter.
fn after_refusal(code: &'static str, home_reachable: bool, line: &str) -> (String, Vec<String>) {
    let refuse = async move || problem(StatusCode::BAD_GATEWAY, code, "not here");
    let (first, _server) = serve(showing(home_reachable).fallback(refuse));
    let other = TestServer::start(Script::default());
    let (_, _, errors) = run_at(&first, &other, &Vec::from_iter(line.split(' ')));
    (errors, other.requests())
}

#[test]
fn only_what_has_not_begun_goes_to_another_server() {
    let (exec, stop) = ("space exec dev -- both", "space stop dev --no-wait");
    let lost = "space exec --reconnect-timeout 0 dev -- lost";
    for (code, home_reachable, line, request, expected) in [
        ("agent_unreachable", false, exec, "/exec", 1),
        ("agent_unreachable", true, exec, "/exec", 0),
        ("agent_unreachable", false, lost, "/exec", 1),
        ("agent_unreachable", false, "space terminals dev", "/terminals", 1),
        ("agent_unreachable", false, stop, "/stop", 0),
        ("storage_failed", false, stop, "/stop", 0),
        ("clock_wrong", true, stop, "/stop", 1),
        ("server_removed", true, stop, "/stop", 1),
    ] {
        let (errors, requests) = after_refusal(code, home_reachable, line);
        let count = requests.iter().filter(|one| one.ends_with(request)).count();
        assert_eq!(count, expected, "{code}, {line}: {requests:?} {errors}");
        assert_eq!(errors.contains("was removed"), code == "server_removed", "{errors}");
    }
}

#[test]
fn each_dns_record_of_a_shared_address_is_tried_once() {
    if !have_privileges() {
        return;
    }
    let (runtime, directory, port) =
        (Runtime::new().unwrap(), tempfile::tempdir().unwrap(), port());
    let (asked, mut hosts) = (Arc::new(Mutex::new(Vec::new())), String::new());
    for n in 1..=3_u8 {
        let asked = Arc::clone(&asked);
        // Whichever server comes third is not cut off.
        let gate = from_fn(move |request: Request, next: Next| {
            asked.lock().push(n);
            let is_third = asked.lock().len() == 3;
            async move {
                if is_third {
                    next.run(request).await
                } else {
                    problem(StatusCode::BAD_GATEWAY, "agent_unreachable", "not here")
                }
            }
        });
        let routes = showing(false)
            .route("/api/v1/spaces/{name}/lasting/exec", get(super::exec::serve).route_layer(gate));
        let listener =
            runtime.block_on(TcpListener::bind(SocketAddr::from(([127, 0, 0, n], port)))).unwrap();
        runtime.spawn(async move { axum::serve(listener, routes).await });
        hosts.push_str(&format!("127.0.0.{n} team.localhost\n"));
    }
    std::fs::write(directory.path().join("hosts"), hosts).unwrap();
    for (flags, expected, servers) in [("", 42, 3), ("--no-failover", 125, 1)] {
        let script =
            format!("mount --bind hosts /etc/hosts; exec \"$0\" {flags} space exec dev -- both");
        let mut knot = Command::new("unshare");
        knot.args(["--mount", "sh", "-ec", &script, env!("CARGO_BIN_EXE_knot")]);
        knot.current_dir(&directory).stdin(Stdio::null()).env_clear();
        knot.env("KNOT_URL", format!("team.localhost:{port}"));
        knot.envs([("KNOT_TOKEN", TOKEN), ("RESOLV_MULTI", "on"), ("PATH", "/usr/bin:/bin")]);
        let (status, _, errors) = run(knot);
        assert_eq!(status, expected, "{errors}");
        let mut asked = std::mem::take(&mut *asked.lock());
        asked.sort_unstable();
        asked.dedup();
        assert_eq!(asked.len(), servers, "{asked:?}");
    }
}

/// Runs a command at an address that refuses it without a route. Returns the exit status, and the numbers of
/// refusals and of requests with a route.
fn behind_balancer(code: &'static str, is_home_up: bool, flags: &[&str]) -> (i32, usize, usize) {
    let counts = Arc::new(Mutex::new((0, 0)));
    let counted = Arc::clone(&counts);
    let gate = from_fn(move |request: Request, next: Next| {
        let has_route = request.headers().contains_key("knot-route");
        let is_refused = !(has_route && is_home_up) && request.uri().path().ends_with("/exec");
        counted.lock().0 += usize::from(is_refused);
        counted.lock().1 += usize::from(has_route);
        async move {
            if is_refused {
                problem(StatusCode::BAD_GATEWAY, code, "not here")
            } else {
                next.run(request).await
            }
        }
    });
    let show = move |request: Request| {
        let mut shown = space("running", "running", "1.1");
        shown["home_reachable"] =
            (is_home_up && request.headers().contains_key("knot-route")).into();
        std::future::ready(Json(shown))
    };
    let routes = Router::new()
        .route("/readyz", get("ready"))
        .route("/api/v1/spaces/dev", get(show))
        .route("/api/v1/spaces/{name}/lasting/exec", get(super::exec::serve));
    let (address, _server) = serve(routes.layer(gate));
    let mut knot = Command::new(env!("CARGO_BIN_EXE_knot"));
    knot.args(flags).args(["space", "exec", "dev", "--", "both"]).stdin(Stdio::null());
    knot.env_clear().env("KNOT_URL", address).env("KNOT_TOKEN", TOKEN);
    let (status, _, _) = run(knot);
    let (refused, routed) = *counts.lock();
    (status, refused, routed)
}

#[test]
fn a_refused_command_takes_another_route_through_a_balancer() {
    for code in ["agent_unreachable", "rebuilding", "not_writable", "server_removed"] {
        let (status, refused, _) = behind_balancer(code, true, &[]);
        assert_eq!((status, refused), (42, 1), "{code}");
        assert_eq!(behind_balancer(code, true, &["--no-failover"]), (125, 1, 0), "{code}");
    }
}

#[test]
fn a_dead_home_costs_one_refusal_and_one_search() {
    let (status, refused, routed) = behind_balancer("agent_unreachable", false, &[]);
    assert_eq!((status, refused), (125, 1));
    assert!((1..=24).contains(&routed), "{routed}");
}
