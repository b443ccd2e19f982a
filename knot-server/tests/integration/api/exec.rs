//! Command sessions: the tests play the client on a WebSocket, and the agent on its stream.

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use knot_core::{
    agent::{self, Exit, FromAgent, MAX_CHUNK, ToAgent},
    wire::{self, MAX_AGENT_FRAME},
};
use knot_server_state::app::ReachError;
use serde_json::{Value, json};
use tokio::{io::DuplexStream, net::TcpStream};
use tokio_tungstenite::{
    MaybeTlsStream, WebSocketStream,
    tungstenite::{self, Message, client::IntoClientRequest as _},
};

use crate::api::fixture::{Client, Server, start_server, within};

type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

async fn connect(
    server: &Server,
    space: &str,
    headers: &[(&'static str, String)],
) -> Result<Socket, (u16, Value)> {
    let address = format!("ws://{}/api/v1/spaces/{space}/exec", server.address);
    let mut request = address.into_client_request().unwrap();
    for (name, value) in headers {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    match within(tokio_tungstenite::connect_async(request)).await {
        Ok((socket, _)) => Ok(socket),
        Err(tungstenite::Error::Http(response)) => {
            let body = response.body().clone().unwrap_or_default();
            Err((response.status().as_u16(), serde_json::from_slice(&body).unwrap_or_default()))
        }
        Err(error) => panic!("{error}"),
    }
}

async fn session(
    server: &Server,
    client: &Client,
    open: Value,
) -> (Socket, DuplexStream, agent::CommandSpec) {
    let mut socket = connect(server, "web", &[bearer(client)]).await.unwrap();
    socket.send(Message::text(open.to_string())).await.unwrap();
    let (_, mut agent) = server.agents.next_session().await;
    let open = within(wire::read_frame(&mut agent, MAX_AGENT_FRAME)).await.unwrap().unwrap();
    let agent::Open::Exec(spec) = open else { panic!("{open:?}") };
    (socket, agent, spec)
}

fn bearer(client: &Client) -> (&'static str, String) {
    ("authorization", format!("Bearer {}", client.token.as_deref().unwrap()))
}

async fn server_with_space() -> (Server, Client) {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("rust").await;
    root.create_space("web", "rust").await;
    (server, root)
}

async fn receive(agent: &mut DuplexStream) -> Option<ToAgent> {
    within(wire::read_frame(agent, MAX_AGENT_FRAME)).await.unwrap()
}

async fn send(agent: &mut DuplexStream, frame: FromAgent) {
    within(wire::write_frame(agent, &frame, MAX_AGENT_FRAME)).await.unwrap();
}

/// Returns the next message, except pings.
async fn next_message(socket: &mut Socket) -> Message {
    within(async {
        loop {
            match socket.next().await.unwrap().unwrap() {
                Message::Ping(_) => {}
                message => return message,
            }
        }
    })
    .await
}

/// Returns the next message, and asserts that the server closes the connection after it.
async fn last_message(socket: &mut Socket) -> Value {
    let Message::Text(text) = next_message(socket).await else { panic!("expected a text message") };
    assert!(matches!(next_message(socket).await, Message::Close(_)));
    serde_json::from_str(&text).unwrap()
}

const OPEN_SHELL: fn() -> Value =
    || json!({"command": [], "environment": {}, "directory": null, "terminal": null});

#[tokio::test]
async fn a_command_in_a_service_counts_as_use_and_reaches_only_a_home_that_is_ready() {
    let (server, root) = server_with_space().await;
    let home = async || {
        let mut socket = connect(&server, "web/services/db", &[bearer(&root)]).await.unwrap();
        let (_, mut agent) = server.agents.next_session().await;
        let sign = within(wire::read_frame(&mut agent, MAX_AGENT_FRAME)).await.unwrap();
        assert!(matches!(sign, Some(agent::Open::Rename { .. })), "{sign:?}");
        socket.send(Message::text(OPEN_SHELL().to_string())).await.unwrap();
        (socket, server.agents.next_session().await.1)
    };
    let (mut socket, closed) = home().await;
    drop(closed);
    let last = last_message(&mut socket).await.to_string();
    assert!(last.contains("in service db") && last.contains("has closed the stream"), "{last}");

    let (mut socket, mut ready) = home().await;
    wire::write_frame(&mut ready, &agent::Answer::Ready, MAX_AGENT_FRAME).await.unwrap();
    let open = within(wire::read_frame(&mut ready, MAX_AGENT_FRAME)).await.unwrap();
    assert_eq!(open, Some(agent::Open::Exec(agent::CommandSpec::default())));
    send(&mut ready, FromAgent::Exit(Exit::Code(3))).await;
    assert_eq!(last_message(&mut socket).await, json!({"exit": {"code": 3}}));

    server.agents.fail_with(ReachError::NotRunning);
    let (_, problem) = connect(&server, "web/services/db", &[bearer(&root)]).await.unwrap_err();
    assert_eq!(problem["code"], "not_running");
}

#[tokio::test]
async fn streams_and_the_exit_status_of_a_command_are_forwarded() {
    let (server, root) = server_with_space().await;
    let open = json!({
        "command": ["sh", "-c", "cat"],
        "environment": {"A": "b"},
        "directory": "/tmp",
        "terminal": {"columns": 80, "rows": 24},
    });
    let (mut socket, mut agent, opened) = session(&server, &root, open).await;
    let arguments = ["sh", "-c", "cat"].map(str::to_owned).to_vec();
    assert_eq!(opened.command, agent::Command::Program(arguments));
    assert_eq!(opened.environment.get("A").map(String::as_str), Some("b"));
    assert_eq!(opened.directory.as_deref(), Some("/tmp"));
    assert_eq!(opened.terminal, Some(agent::TerminalSize { columns: 80, rows: 24 }));

    socket.send(Message::binary(&b"hello"[..])).await.unwrap();
    socket.send(Message::text(r#"{"resize":{"columns":100,"rows":30}}"#)).await.unwrap();
    socket.send(Message::text(r#"{"signal":15}"#)).await.unwrap();
    socket.send(Message::text(r#"{"end_of_input":true}"#)).await.unwrap();
    for frame in [
        ToAgent::Stdin(Bytes::from_static(b"hello")),
        ToAgent::Resize(agent::TerminalSize { columns: 100, rows: 30 }),
        ToAgent::Signal(15),
        ToAgent::StdinEof,
    ] {
        assert_eq!(receive(&mut agent).await, Some(frame));
    }
    send(&mut agent, FromAgent::Stdout(Bytes::from_static(b"out"))).await;
    send(&mut agent, FromAgent::Stderr(Bytes::from_static(b"err"))).await;
    send(&mut agent, FromAgent::Exit(Exit::Code(3))).await;
    assert_eq!(next_message(&mut socket).await, Message::binary(&b"\x01out"[..]));
    assert_eq!(next_message(&mut socket).await, Message::binary(&b"\x02err"[..]));
    assert_eq!(last_message(&mut socket).await, json!({"exit": {"code": 3}}));
    assert!(server.app.sessions_ended(crate::api::fixture::TIMEOUT).await);
}

#[tokio::test]
async fn the_client_learns_how_the_session_ended() {
    let (server, root) = server_with_space().await;
    let (mut socket, mut agent, _) = session(&server, &root, OPEN_SHELL()).await;
    send(&mut agent, FromAgent::Exit(Exit::Signal(9))).await;
    assert_eq!(last_message(&mut socket).await, json!({"exit": {"signal": 9}}));

    let (mut socket, mut agent, _) = session(&server, &root, OPEN_SHELL()).await;
    send(&mut agent, FromAgent::Failed("no such program".to_owned())).await;
    assert_eq!(last_message(&mut socket).await, json!({"failed": "no such program"}));

    let (mut socket, agent, _) = session(&server, &root, OPEN_SHELL()).await;
    drop(agent);
    let lost = last_message(&mut socket).await;
    assert!(lost["failed"].as_str().unwrap().contains("lost"), "{lost}");

    let (mut socket, _agent, _) = session(&server, &root, OPEN_SHELL()).await;
    socket.send(Message::text("{}")).await.unwrap();
    assert!(last_message(&mut socket).await["failed"].is_string());

    let mut socket = connect(&server, "web", &[bearer(&root)]).await.unwrap();
    socket.send(Message::text("{}")).await.unwrap();
    assert!(
        last_message(&mut socket).await["failed"].as_str().unwrap().contains("nothing was run")
    );
}

#[tokio::test]
async fn a_disconnected_client_ends_the_session() {
    let (server, root) = server_with_space().await;
    for sends_close in [true, false] {
        let (mut socket, mut agent, _) = session(&server, &root, OPEN_SHELL()).await;
        if sends_close {
            socket.close(None).await.unwrap();
        }
        drop(socket);
        assert_eq!(receive(&mut agent).await, None, "the agent's stream is still open");
    }
}

#[tokio::test]
async fn a_draining_server_ends_its_sessions_with_a_reason() {
    let (server, root) = server_with_space().await;
    let (mut socket, _agent, _) = session(&server, &root, OPEN_SHELL()).await;
    server.app.drain.cancel();
    let outcome = last_message(&mut socket).await;
    assert!(outcome["failed"].as_str().unwrap().contains("another server"), "{outcome}");
    let (status, problem) = connect(&server, "web", &[bearer(&root)]).await.unwrap_err();
    assert_eq!((status, &problem["code"]), (503, &json!("draining")));
    drop(socket);
    assert!(server.app.sessions_ended(crate::api::fixture::TIMEOUT).await);
}

#[tokio::test]
async fn losing_access_ends_the_session() {
    let (server, root) = server_with_space().await;
    let anna = server.create_user("anna").await;
    root.post("/spaces/web/shares", json!({"user": "anna"})).await.ok();
    let (mut annas, mut annas_agent, _) = session(&server, &anna, OPEN_SHELL()).await;
    let (mut roots, mut roots_agent, _) = session(&server, &root, OPEN_SHELL()).await;
    root.post("/spaces/web/unshare", json!({"user": "anna"})).await.ok();
    let outcome = last_message(&mut annas).await;
    assert!(outcome["failed"].as_str().unwrap().contains("no longer shared"), "{outcome}");
    assert_eq!(receive(&mut annas_agent).await, None, "the agent's stream is still open");
    send(&mut roots_agent, FromAgent::Stdout(Bytes::from_static(b"on"))).await;
    assert_eq!(next_message(&mut roots).await, Message::binary(&b"\x01on"[..]));
}

#[tokio::test]
async fn a_disabled_account_and_a_stop_are_named() {
    let (server, root) = server_with_space().await;
    let anna = server.create_user("anna").await;
    root.post("/spaces/web/shares", json!({"user": "anna"})).await.ok();
    root.post("/spaces/web/start", json!({})).await.ok();
    let (mut socket, _agent, _) = session(&server, &anna, OPEN_SHELL()).await;
    root.post("/users/anna/disable", json!({})).await.ok();
    let outcome = last_message(&mut socket).await;
    assert_eq!(outcome["failed"], "your account was disabled: ask an admin");

    let (mut socket, mut agent, _) = session(&server, &root, OPEN_SHELL()).await;
    root.post("/spaces/web/stop", json!({})).await.ok();
    send(&mut agent, FromAgent::Exit(Exit::Signal(15))).await;
    let line = next_message(&mut socket).await.into_data();
    assert!(line.starts_with(b"\x02knot: the space was stopped"), "{line:?}");
    assert_eq!(last_message(&mut socket).await, json!({"exit": {"signal": 15}}));
}

#[tokio::test]
async fn a_new_owner_and_a_deleted_token_are_named() {
    let server = start_server().await;
    server.root().await.create_template("rust").await;
    let (anna, bert) = (server.create_user("anna").await, server.create_user("bert").await);
    let id = anna.create_space("web", "rust").await;
    let (mut socket, _agent, _) = session(&server, &anna, OPEN_SHELL()).await;
    anna.post("/spaces/web/transfer", json!({"user": "bert"})).await.ok();
    bert.post(&format!("/spaces/{id}/accept"), json!({})).await.ok();
    let outcome = last_message(&mut socket).await;
    assert!(outcome["failed"].as_str().unwrap().contains("given to another user"), "{outcome}");

    let (mut socket, _agent, _) = session(&server, &bert, OPEN_SHELL()).await;
    let tokens = bert.get("/me/credentials").await.ok()["tokens"].clone();
    bert.delete(&format!("/me/tokens/{}", tokens[0]["id"].as_str().unwrap())).await.ok();
    let outcome = last_message(&mut socket).await;
    assert_eq!(outcome["failed"], "your API token was deleted: sign in again");
}

#[tokio::test]
async fn a_deleted_space_is_named() {
    let (server, root) = server_with_space().await;
    let (mut socket, agent, _) = session(&server, &root, OPEN_SHELL()).await;
    root.delete("/spaces/web").await.ok();
    drop(agent);
    assert_eq!(last_message(&mut socket).await["failed"], "the space was deleted");
}

#[tokio::test]
async fn sessions_of_disabled_features_end_and_are_rejected() {
    let (server, root) = server_with_space().await;
    let file = |features: &str| {
        format!("name: rust\nplatform: docker\nimage: busybox\nfeatures: {features}\n")
    };
    let open_terminal = json!({
        "command": [], "environment": {}, "directory": null,
        "terminal": {"columns": 80, "rows": 24},
    });
    let failure = async |open: &Value| {
        let mut socket = connect(&server, "web", &[bearer(&root)]).await.unwrap();
        socket.send(Message::text(open.to_string())).await.unwrap();
        let (_, mut agent) = server.agents.next_session().await;
        let outcome = last_message(&mut socket).await;
        assert_eq!(receive(&mut agent).await, None, "the agent got a frame");
        outcome["failed"].as_str().unwrap().to_owned()
    };
    let (mut terminal, _agent, _) = session(&server, &root, open_terminal.clone()).await;
    let (mut command, _other_agent, _) = session(&server, &root, OPEN_SHELL()).await;
    let cause = async |socket: &mut Socket| last_message(socket).await["failed"].to_string();
    root.apply(&file("{terminal: false}")).await.ok();
    assert!(cause(&mut terminal).await.contains("disables terminal"));
    assert!(failure(&open_terminal).await.contains("disables terminal"));
    assert_eq!(root.get("/spaces/web").await.ok()["disabled_features"], json!(["terminal"]));
    session(&server, &root, OPEN_SHELL()).await;
    root.apply(&file("{terminal: true, exec: false}")).await.ok();
    assert!(cause(&mut command).await.contains("disables exec"));
    assert!(failure(&OPEN_SHELL()).await.contains("disables exec"));
    session(&server, &root, open_terminal).await;
}

#[tokio::test]
async fn large_data_arrives_complete_and_a_slow_reader_blocks_the_writer() {
    let (server, root) = server_with_space().await;
    let (mut socket, mut agent, _) = session(&server, &root, OPEN_SHELL()).await;
    // To the agent: messages larger than a frame are split.
    let sent: Vec<u8> = (0..300_000_u32).map(|n| n as u8).collect();
    socket.send(Message::binary(sent.clone())).await.unwrap();
    let mut received = Vec::new();
    while received.len() < sent.len() {
        let Some(ToAgent::Stdin(data)) = receive(&mut agent).await else { panic!("input") };
        assert!(data.len() <= MAX_CHUNK);
        received.extend_from_slice(&data);
    }
    assert!(received == sent);

    // From the agent: while the client does not read, the agent cannot write. No data is lost.
    const CHUNKS: usize = 4_000;
    let (progress, written) = tokio::sync::watch::channel(0);
    let writer = tokio::spawn(async move {
        for number in 0..CHUNKS {
            let data = Bytes::from(vec![number as u8; MAX_CHUNK]);
            wire::write_frame(&mut agent, &FromAgent::Stdout(data), MAX_AGENT_FRAME).await.unwrap();
            progress.send_replace(number + 1);
        }
        wire::write_frame(&mut agent, &FromAgent::Exit(Exit::Code(0)), MAX_AGENT_FRAME)
            .await
            .unwrap();
        agent
    });
    let mut stalled = written.clone();
    let pause = std::time::Duration::from_secs(1);
    // The agent writes until all buffers are full.
    while tokio::time::timeout(pause, stalled.changed()).await.is_ok() {}
    let buffered = *written.borrow();
    assert!(buffered < CHUNKS, "all {CHUNKS} chunks were written without a reader");
    let mut bytes = 0;
    loop {
        match next_message(&mut socket).await {
            Message::Binary(data) => {
                assert_eq!(data[1], ((bytes / MAX_CHUNK) % 256) as u8);
                bytes += data.len() - 1;
            }
            Message::Text(text) => {
                assert_eq!(text.as_str(), r#"{"exit":{"code":0}}"#);
                break;
            }
            other => panic!("{other}"),
        }
    }
    assert_eq!(bytes, CHUNKS * MAX_CHUNK);
    writer.await.unwrap();
}

#[tokio::test]
async fn rejected_sessions_have_distinct_codes() {
    let (server, root) = server_with_space().await;
    let anna = server.create_user("anna").await;
    let error = |result: Result<Socket, (u16, Value)>| {
        let (status, problem) = result.unwrap_err();
        (status, problem["code"].as_str().unwrap_or_default().to_owned())
    };
    let rejected = error(connect(&server, "web", &[bearer(&anna)]).await);
    assert_eq!(rejected, (404, "not_found".to_owned()));
    assert_eq!(error(connect(&server, "web", &[]).await), (401, "unauthenticated".to_owned()));

    let signed_in = json!({"user": "root", "password": crate::api::fixture::PASSWORD});
    let signed_in = server.anonymous().post("/sign-in", signed_in).await;
    let cookie = signed_in.headers.get_all("set-cookie").iter();
    let cookie = cookie.map(|value| value.to_str().unwrap().split(';').next().unwrap());
    let cookie = ("cookie", cookie.collect::<Vec<_>>().join("; "));
    for origin in ["https://evil.example".to_owned(), "null".to_owned()] {
        let headers = [cookie.clone(), ("origin", origin)];
        assert_eq!(
            error(connect(&server, "web", &headers).await),
            (403, "cross_origin".to_owned())
        );
    }
    let rejected = error(connect(&server, "web", std::slice::from_ref(&cookie)).await);
    assert_eq!(rejected, (403, "cross_origin".to_owned()));
    connect(&server, "web", &[cookie, ("origin", server.url(""))]).await.unwrap();

    root.get("/spaces/web/exec").await.problem("websocket_only");
    server.agents.fail_with(ReachError::NotRunning);
    let rejected = error(connect(&server, "web", &[bearer(&root)]).await);
    assert_eq!(rejected, (409, "not_running".to_owned()));
    server.agents.fail_with(ReachError::NoAgent { why: "it last spoke a minute ago".to_owned() });
    let rejected = error(connect(&server, "web", &[bearer(&root)]).await);
    assert_eq!(rejected, (502, "agent_unreachable".to_owned()));
}

#[tokio::test]
async fn the_exit_status_arrives_while_input_is_still_being_sent() {
    let (server, root) = server_with_space().await;
    let (socket, mut agent, _) = session(&server, &root, OPEN_SHELL()).await;
    let (mut sink, mut stream) = socket.split();
    // Send more than all buffers can hold, to a command that reads nothing.
    let sender = tokio::spawn(async move {
        for _ in 0..64 {
            sink.send(Message::binary(vec![0; 256 << 10])).await.ok();
        }
        sink.send(Message::Close(None)).await.ok();
    });
    receive(&mut agent).await;
    send(&mut agent, FromAgent::Exit(Exit::Code(0))).await;
    // The client reads nothing until the server has closed its end.
    within(sender).await.unwrap();
    assert!(server.app.sessions_ended(crate::api::fixture::TIMEOUT).await);
    let outcome = within(async {
        loop {
            match stream.next().await {
                Some(Ok(Message::Text(text))) => return text.to_string(),
                Some(Ok(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    });
    assert_eq!(outcome.await, r#"{"exit":{"code":0}}"#);
}
