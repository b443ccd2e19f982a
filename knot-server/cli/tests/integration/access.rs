//! Streams that end because the user loses access to their space.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use axum::extract::ws::{CloseFrame, Message, WebSocketUpgrade, close_code};
use axum::{Router, http::StatusCode, routing::get};
use serde_json::json;

use crate::server::{Script, TestServer, problem};
use crate::{knot, run};

#[test]
fn a_followed_log_fails_if_its_space_is_no_longer_visible() {
    let server = TestServer::start(Script::default());
    let (status, output, errors) = run(knot(&server, &["space", "logs", "given", "--follow"]));
    assert!(status == 4 && output.ends_with("end\n"), "{errors}");
}

#[test]
fn the_tools_of_mcp_name_the_cause() {
    let close = get(|upgrade: WebSocketUpgrade| async move {
        upgrade.on_upgrade(|mut socket| async move {
            let frame = CloseFrame { code: close_code::AWAY, reason: "it was given away".into() };
            socket.send(Message::Close(Some(frame))).await.ok();
            while let Some(Ok(_)) = socket.recv().await {}
        })
    });
    let unconfined = get(async || problem(StatusCode::NOT_FOUND, "not_found", "not confined"));
    let routes = Router::new()
        .route("/api/v1/me/confinement", unconfined)
        .route("/api/v1/spaces/{name}/files", close.clone())
        .route("/api/v1/spaces/{name}/connect", close);
    let server = TestServer::with_routes(Script::default(), routes);
    let mut command = knot(&server, &["mcp", "--unconfined"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut replies = BufReader::new(child.stdout.take().unwrap()).lines();
    for (name, arguments) in [
        ("read_file", json!({"space": "given", "path": "/file"})),
        ("write_file", json!({"space": "given", "path": "/file", "content": "text"})),
        ("list_files", json!({"space": "given", "path": "/"})),
        ("read_port", json!({"space": "given", "port": 80})),
    ] {
        let params = json!({"name": name, "arguments": arguments});
        let call = json!({"jsonrpc": "2.0", "id": name, "method": "tools/call", "params": params});
        writeln!(child.stdin.as_mut().unwrap(), "{call}").unwrap();
        let reply = replies.next().unwrap().unwrap();
        assert!(reply.contains("not_found") && reply.contains("it was given away"), "{reply}");
    }
    child.wait().unwrap();
}
