//! `knot space exec`: forwards bytes, signals and exit statuses unchanged.

use std::future::pending;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Stdio};

use axum::extract::Path;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::StatusCode;
use axum::response::Response;
use knot_lasting::{Budget, MAX_PATIENCE, Reader, Stream, Writer};
use knot_protocol::agent::{Command, CommandSpec, Exit, FromAgent, Open, ToAgent};
use knot_protocol::wire::{self, MAX_AGENT_FRAME};
use knot_test_support::wait::bounded;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::lasting::carry;
use super::server::{Script, TestServer, problem};
use super::{knot, read, run};

/// The options that run a command in the space, on a lasting stream, and in its service, on a plain WebSocket.
const PLACES: [&[&str]; 2] =
    [&["space", "exec", "dev"], &["space", "exec", "dev", "--service", "db"]];

const MISSING: &str = "no program is called missing: check its name";

/// The server and the agent of a lasting command: a few commands, which the test names in the first word.
pub(crate) async fn serve(Path(name): Path<String>, upgrade: WebSocketUpgrade) -> Response {
    if name == "stopped" {
        return problem(StatusCode::CONFLICT, "not_running", "stopped is not running: start it");
    }
    upgrade.on_upgrade(|socket| async move {
        let (stream, reader, writer) = Stream::agent(&Budget::new(16 << 20));
        let watched = stream.clone();
        tokio::spawn(async move { watched.watch(MAX_PATIENCE).await });
        let command = async {
            let Open::Exec(spec) = stream.opened().await? else { panic!("not a command") };
            let mut session = Session { reader, writer };
            let last = run_command(&spec, &mut session).await?;
            session.send(last).await?;
            session.writer.finish();
            // The client closes the link.
            pending::<Option<()>>().await
        };
        tokio::select! {
            () = carry(socket, stream.clone()) => {}
            _ = command => {}
        }
    })
}

/// The agent's end of a command.
struct Session {
    reader: Reader,
    writer: Writer,
}

impl Session {
    async fn receive(&mut self) -> Option<ToAgent> {
        wire::read_frame(&mut self.reader, MAX_AGENT_FRAME).await.ok()?
    }

    async fn send(&mut self, frame: FromAgent) -> Option<()> {
        wire::write_frame(&mut self.writer, &frame, MAX_AGENT_FRAME).await.ok()
    }

    async fn print(&mut self, text: &str) -> Option<()> {
        self.send(FromAgent::Stdout(text.to_owned().into())).await
    }
}

/// Returns the last frame of a command; `None` if its connection is lost.
async fn run_command(spec: &CommandSpec, session: &mut Session) -> Option<FromAgent> {
    let Command::Program(words) = &spec.command else { panic!("not a program") };
    let exit = |code| Some(FromAgent::Exit(Exit::Code(code)));
    match words[0].as_str() {
        "cat" => loop {
            match session.receive().await? {
                ToAgent::Stdin(data) => session.send(FromAgent::Stdout(data)).await?,
                other => {
                    assert_eq!(other, ToAgent::StdinEof);
                    return exit(0);
                }
            }
        },
        "both" => {
            session.print("to output\n").await?;
            session.send(FromAgent::Stderr("to errors\n".into())).await?;
            exit(42)
        }
        "tty" => {
            let (size, kind) = (spec.terminal.as_ref()?, &spec.environment["TERM"]);
            session.print(&format!("{}x{} {kind}\r\n", size.columns, size.rows)).await?;
            let ToAgent::Stdin(keys) = session.receive().await? else { return None };
            session.print(&format!("keys {keys:?}\r\n")).await?;
            let ToAgent::Resize(size) = session.receive().await? else { return None };
            session.print(&format!("now {}x{}\r\n", size.columns, size.rows)).await?;
            exit(4)
        }
        "killed" => Some(FromAgent::Exit(Exit::Signal(9))),
        "missing" => Some(FromAgent::Failed(MISSING.to_owned())),
        "lost" => None,
        "endless" => loop {
            session.print(&"y".repeat(8192)).await?;
        },
        // Answers the first three signals, and then behaves like a frozen agent.
        "freezes" => {
            session.print("ready\n").await?;
            let mut answers = 0..3;
            loop {
                if matches!(session.receive().await?, ToAgent::Signal(_))
                    && answers.next().is_some()
                {
                    session.print("handled\n").await?;
                }
            }
        }
        "signals" => {
            session.print("ready\n").await?;
            loop {
                if let ToAgent::Signal(number) = session.receive().await? {
                    return Some(FromAgent::Exit(Exit::Signal(number)));
                }
            }
        }
        other => panic!("{other}"),
    }
}

/// The server's side of a command in a service, with most of the same commands.
pub(crate) async fn serve_service(upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(async |socket| {
        run_in_service(socket).await;
    })
}

async fn run_in_service(mut socket: WebSocket) -> Option<()> {
    let open = text(socket.recv().await)?;
    match open["command"][0].as_str()? {
        "cat" => loop {
            match socket.recv().await?.ok()? {
                Message::Binary(data) => out(&mut socket, 1, &data).await?,
                message => {
                    assert_eq!(text(Some(Ok(message)))?, json!({ "end_of_input": true }));
                    return end(&mut socket, json!({ "exit": { "code": 0 } })).await;
                }
            }
        },
        "both" => {
            out(&mut socket, 1, b"to output\n").await?;
            out(&mut socket, 2, b"to errors\n").await?;
            end(&mut socket, json!({ "exit": { "code": 42 } })).await
        }
        "killed" => end(&mut socket, json!({ "exit": { "signal": 9 } })).await,
        "missing" => end(&mut socket, json!({ "failed": MISSING })).await,
        "lost" => None,
        "signals" => {
            out(&mut socket, 1, b"ready\n").await?;
            loop {
                let message = text(socket.recv().await)?;
                if let Some(signal) = message["signal"].as_i64() {
                    return end(&mut socket, json!({ "exit": { "signal": signal } })).await;
                }
            }
        }
        other => panic!("{other}"),
    }
}

pub(crate) fn text(message: Option<Result<Message, axum::Error>>) -> Option<Value> {
    match message?.ok()? {
        Message::Text(text) => serde_json::from_str(&text).ok(),
        _ => Some(Value::Null),
    }
}

async fn out(socket: &mut WebSocket, stream: u8, data: &[u8]) -> Option<()> {
    socket.send(Message::Binary([&[stream], data].concat().into())).await.ok()
}

/// Sends the outcome, and reads until the client closes the connection.
pub(crate) async fn end(socket: &mut WebSocket, how: Value) -> Option<()> {
    socket.send(Message::Text(how.to_string().into())).await.ok()?;
    socket.send(Message::Close(None)).await.ok()?;
    while let Some(Ok(_)) = socket.recv().await {}
    Some(())
}

#[test]
fn all_bytes_are_forwarded_unchanged() {
    let server = TestServer::start(Script::default());
    let bytes: Vec<u8> =
        (0..3_000_000u32).map(|number| (number.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    for place in PLACES {
        let mut cat = knot(&server, &[place, &["--", "cat"]].concat());
        let mut child = cat
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut input, sent) = (child.stdin.take().unwrap(), bytes.clone());
        let writer = std::thread::spawn(move || input.write_all(&sent));
        let output = bounded(child.id(), || child.wait_with_output()).unwrap();
        writer.join().unwrap().unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
        assert!(
            output.stdout == bytes,
            "{} of {} bytes came back",
            output.stdout.len(),
            bytes.len()
        );
    }
}

#[test]
fn stdout_and_stderr_are_separate_and_the_status_is_the_commands() {
    let server = TestServer::start(Script::default());
    for place in PLACES {
        let exec = |command| run(knot(&server, &[place, &["--", command]].concat()));
        assert_eq!(exec("both"), (42, "to output\n".to_owned(), "to errors\n".to_owned()));
        assert_eq!(exec("killed").0, 137);
    }
}

#[test]
fn commands_that_cannot_run_exit_with_125() {
    let server = TestServer::start(Script::default());
    for (line, expected) in [
        ("dev -- missing", MISSING),
        ("dev --service db -- missing", MISSING),
        ("stopped -- cat", "connections do not start the space stopped: start it"),
    ] {
        let words = Vec::from_iter(["space", "exec"].into_iter().chain(line.split(' ')));
        let (status, _, errors) = run(knot(&server, &words));
        assert_eq!((status, errors), (125, format!("knot: {expected}\n")));
    }
    let lost = ["space", "exec", "--reconnect-timeout", "0", "dev", "--", "lost"];
    let (status, _, errors) = run(knot(&server, &lost));
    assert_eq!(status, 125);
    assert!(
        errors.contains("was lost") && errors.contains("may still be running in dev"),
        "{errors}"
    );
}

#[test]
fn a_lost_command_in_a_service_names_the_service_and_says_that_it_cannot_resume() {
    let server = TestServer::start(Script::default());
    let arguments = ["space", "exec", "dev", "--service", "db", "--", "lost"];
    let (status, _, errors) = run(knot(&server, &arguments));
    assert_eq!(status, 125);
    assert!(errors.contains("cannot resume") && errors.contains("service db of dev"), "{errors}");
}

#[test]
fn signals_are_forwarded_to_the_command() {
    let server = TestServer::start(Script::default());
    for place in PLACES {
        for (signal, status) in [(Signal::INT, 130), (Signal::TERM, 143)] {
            let mut command = knot(&server, &[place, &["--", "signals"]].concat());
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let mut ready = [0; 6];
            child.stdout.as_mut().unwrap().read_exact(&mut ready).unwrap();
            kill_process(pid(&child), signal).unwrap();
            assert_eq!(child.wait().unwrap().code(), Some(status));
        }
    }
}

#[test]
fn the_third_signal_without_a_response_ends_knot() {
    let server = TestServer::start(Script::default());
    let mut command = knot(&server, &["space", "exec", "dev", "--", "freezes"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();
    let status = bounded(child.id(), || {
        for expected in ["ready", "handled", "handled", "handled"] {
            assert_eq!(output.next().unwrap().unwrap(), expected);
            kill_process(pid(&child), Signal::INT).unwrap();
        }
        // Another signal, because two equal ones may arrive as one.
        kill_process(pid(&child), Signal::TERM).unwrap();
        assert!(errors.next().unwrap().unwrap().contains("press Ctrl-C again"));
        kill_process(pid(&child), Signal::INT).unwrap();
        child.wait().unwrap()
    });
    assert_eq!(status.code(), Some(130));
}

#[test]
fn a_closed_stdout_ends_the_command_quietly() {
    let server = TestServer::start(Script::default());
    let mut endless = knot(&server, &["space", "exec", "dev", "--", "endless"]);
    let mut child = endless.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut first = [0; 8];
    child.stdout.take().unwrap().read_exact(&mut first).unwrap();
    let (status, _, errors) = read(&child.wait_with_output().unwrap());
    assert_eq!((status, errors.as_str()), (141, ""));
}

pub(crate) fn pid(child: &Child) -> Pid {
    Pid::from_child(child)
}
