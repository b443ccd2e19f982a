//! `knot space terminal`: a shell on this terminal, which is always restored afterwards.

use std::os::fd::OwnedFd;
use std::process::Child;

use axum::extract::Path;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::response::Response;
use parking_lot::Mutex;
use rustix::process::{Signal, kill_process};
use rustix::termios::{Termios, tcgetattr};
use serde_json::{Value, json};

use super::exec::{end, pid, text};
use super::server::{Script, TestServer, space};
use super::{knot, run};
use knot_test_support::screen::{Screen, put_on, resize};

/// Output of each terminal and number of input bytes that it accepted, by id. They outlive their
/// viewers.
static TERMINALS: Mutex<Vec<(String, Vec<u8>, u64)>> = Mutex::new(Vec::new());

/// Changes a terminal, and returns its output and number of accepted input bytes.
fn terminal(id: &str, change: impl FnOnce(&mut Vec<u8>, &mut u64)) -> (Vec<u8>, u64) {
    let mut all = TERMINALS.lock();
    if !all.iter().any(|(other_id, ..)| other_id == id) {
        all.push((id.to_owned(), Vec::new(), 0));
    }
    let (_, output, acked) = all.iter_mut().find(|(other_id, ..)| other_id == id).unwrap();
    change(output, acked);
    (output.clone(), *acked)
}

/// Returns the list of terminals: one that exists already.
pub(crate) fn list() -> Value {
    let terminal = json!({
        "id": "0199c5a4-2f4e-7c51-b6a3-0d1f5e8c9a77", "name": "build", "command": "make",
        "size": {"columns": 80, "rows": 24}, "viewers": 1, "since": "2026-01-01T00:00:00.000Z",
    });
    json!({ "terminals": [terminal] })
}

/// The server's side of a terminal.
pub(crate) async fn serve(
    Path((_, id)): Path<(String, String)>,
    upgrade: WebSocketUpgrade,
) -> Response {
    upgrade.on_upgrade(async move |mut socket| {
        shell(&mut socket, &id).await;
    })
}

async fn print(socket: &mut WebSocket, id: &str, text: &str) -> Option<()> {
    terminal(id, |output, _| output.extend_from_slice(text.as_bytes()));
    socket.send(Message::Binary(text.to_owned().into())).await.ok()
}

/// A shell that prints what it receives. Some keys make it end or lose the connection.
async fn shell(socket: &mut WebSocket, id: &str) -> Option<()> {
    let view = text(socket.recv().await)?;
    if view["create"].is_object() {
        let (size, term) = (&view["size"], &view["create"]["environment"]["TERM"]);
        let greeting = format!("{}x{} {term}\r\n", size["columns"], size["rows"]);
        terminal(id, |output, _| *output = greeting.into_bytes());
    }
    let (output, acked) = terminal(id, |_, _| ());
    let from = view["resume_at"].as_u64().unwrap_or_default();
    let attached = json!({
        "resume_at": from, "live_from": output.len(), "acked": acked, "size": view["size"], "active": true,
    });
    socket.send(Message::Text(json!({ "attached": attached }).to_string().into())).await.ok()?;
    let rest = output[usize::try_from(from).unwrap()..].to_vec();
    socket.send(Message::Binary(rest.into())).await.ok()?;
    loop {
        match socket.recv().await?.ok()? {
            Message::Binary(keys) => {
                for key in &keys {
                    let (_, acked) = terminal(id, |_, acked| *acked += 1);
                    let ack = json!({ "ack": acked }).to_string();
                    match key {
                        b'q' => {
                            let closed =
                                json!({"reason": "ended", "detail": "", "exit": {"code": 3}});
                            return end(socket, json!({ "closed": closed })).await;
                        }
                        b's' => {
                            let closed = json!({"reason": "space_stopped", "detail": "the space has stopped"});
                            return end(socket, json!({ "closed": closed })).await;
                        }
                        // Lose the connection, with output that has not been sent.
                        b'x' => {
                            terminal(id, |output, _| {
                                output.extend_from_slice(b"missed output\r\n")
                            });
                            return None;
                        }
                        b'v' => print(socket, id, "\x1b[?1049hvim").await?,
                        key => print(socket, id, &format!("key [{key}]\r\n")).await?,
                    }
                    socket.send(Message::Text(ack.into())).await.ok()?;
                }
            }
            message => {
                let size = text(Some(Ok(message)))?["resize"].clone();
                if size.is_object() {
                    let line = format!("now {}x{}\r\n", size["columns"], size["rows"]);
                    print(socket, id, &line).await?;
                }
            }
        }
    }
}

/// A user at a terminal on which `knot` runs.
struct TerminalUser {
    screen: Screen,
    line: OwnedFd,
    before: Termios,
    child: Child,
    _server: TestServer,
}

impl TerminalUser {
    fn open() -> Self {
        Self::run(Script::default(), &["space", "terminal", "dev"])
    }

    fn run(script: Script, arguments: &[&str]) -> Self {
        let server = TestServer::start(script);
        let (screen, line) = Screen::new();
        resize(&line, 100, 30);
        let before = tcgetattr(&line).unwrap();
        let child = put_on(&mut knot(&server, arguments), &line).spawn().unwrap();
        Self { screen, line, before, child, _server: server }
    }

    fn types(&mut self, keys: &str) {
        self.screen.types(keys);
    }

    /// Waits until the screen shows a text, and returns everything that it showed until then.
    #[track_caller]
    fn sees(&mut self, text: &str) -> String {
        self.screen.sees(text)
    }

    fn assert_terminal_is_restored(&self) {
        let now = tcgetattr(&self.line).unwrap();
        assert_eq!(now.local_modes, self.before.local_modes);
        assert_eq!(now.output_modes, self.before.output_modes);
        assert_eq!(now.input_modes, self.before.input_modes);
    }
}

#[test]
fn keys_are_forwarded_and_the_exit_status_is_printed() {
    let mut user = TerminalUser::open();
    user.sees("100x30 \"xterm-256color\"");
    user.types("\u{3}");
    user.sees("key [3]");
    resize(&user.line, 120, 40);
    kill_process(pid(&user.child), Signal::WINCH).unwrap();
    user.sees("now 120x40");
    user.types("q");
    user.sees("knot: the terminal of dev ended: the shell exited with status 3");
    assert_eq!(user.child.wait().unwrap().code(), Some(3));
    user.assert_terminal_is_restored();
}

#[test]
fn a_lost_connection_is_replaced_and_the_screen_continues() {
    let mut user = TerminalUser::open();
    user.sees("100x30");
    user.types("a");
    user.sees("key [97]\r\n");
    // Input without a connection is sent with the next one.
    user.types("xb");
    let seen = user.sees("key [98]\r\n");
    assert_eq!(seen.matches("missed output").count(), 1, "{seen:?}");
    assert!(seen.starts_with("missed output"), "no message about the lost connection: {seen:?}");
    user.types("q");
    user.sees("knot: the terminal of dev ended: the shell exited with status 3");
    assert_eq!(user.child.wait().unwrap().code(), Some(3));
}

#[test]
fn a_space_that_stops_leaves_a_usable_terminal() {
    let mut user = TerminalUser::open();
    user.sees("100x30");
    user.types("v");
    user.sees("vim");
    user.types("s");
    let seen = user.sees("the terminal of dev ended: the space has stopped");
    assert!(seen.contains("\u{1b}[?1049l"), "{seen:?}");
    assert_eq!(user.child.wait().unwrap().code(), Some(125));
    user.assert_terminal_is_restored();
}

#[test]
fn enter_tilde_and_dot_detach_from_a_terminal() {
    let mut user = TerminalUser::open();
    user.sees("100x30");
    user.types("\r~.");
    let seen = user.sees("attach again with `knot space terminal dev --join");
    assert!(seen.contains("keeps running"), "{seen:?}");
    assert_eq!(user.child.wait().unwrap().code(), Some(0));
    user.assert_terminal_is_restored();
}

#[test]
fn exec_it_runs_a_command_on_this_terminal() {
    let command = ["space", "exec", "-it", "dev", "--", "tty"];
    let mut user = TerminalUser::run(Script::default(), &command);
    user.sees("100x30 xterm-256color");
    user.types("\u{3}");
    user.sees("keys b\"\\x03\"");
    resize(&user.line, 120, 40);
    kill_process(pid(&user.child), Signal::WINCH).unwrap();
    user.sees("now 120x40");
    assert_eq!(user.child.wait().unwrap().code(), Some(4));
    user.assert_terminal_is_restored();
    let server = TestServer::start(Script::default());
    let (status, _, errors) = run(knot(&server, &command));
    assert!(status != 0 && errors.contains("omit -t"), "{status} {errors}");
}

#[test]
fn the_escape_keys_leave_exec_on_a_terminal() {
    let mut user =
        TerminalUser::run(Script::default(), &["space", "exec", "-t", "dev", "--", "freezes"]);
    user.sees("ready");
    user.types("\u{3}\r~.");
    let status = knot_test_support::wait::bounded(user.child.id(), || user.child.wait());
    assert_eq!(status.unwrap().code(), Some(129));
    user.assert_terminal_is_restored();
}

#[test]
fn terminals_are_listed_and_ended_by_name() {
    let server = TestServer::start(Script::default());
    let (status, listed, _) = run(knot(&server, &["space", "terminals", "dev"]));
    assert!(status == 0 && listed.contains("build  make     80x24"), "{listed}");
    let ended = run(knot(&server, &["space", "terminal", "dev", "--end", "build"]));
    assert_eq!((ended.0, ended.1.as_str()), (0, "Ended terminal build\n"), "{ended:?}");
    let path = "/spaces/dev/terminals/0199c5a4-2f4e-7c51-b6a3-0d1f5e8c9a77";
    assert!(server.requests().contains(&format!("DELETE {path}")), "{:?}", server.requests());
    let (status, _, errors) = run(knot(&server, &["space", "terminal", "dev", "--end", "other"]));
    assert!(status == 2 && errors.contains("knot space terminals dev"), "{errors}");
}

#[test]
fn a_signal_leaves_a_usable_terminal() {
    let mut user = TerminalUser::open();
    user.sees("100x30");
    kill_process(pid(&user.child), Signal::TERM).unwrap();
    user.sees("keeps running: signal 15 ended this program");
    assert_eq!(user.child.wait().unwrap().code(), Some(143));
    user.assert_terminal_is_restored();
}

#[test]
fn progress_is_one_line_that_is_erased() {
    let states = [
        space("stopped", "stopped", "1.2"),
        space("running", "provisioning", "1.3"),
        space("running", "running", "1.3"),
    ];
    let mut user = TerminalUser::run(Script::states(&states), &["space", "start", "dev"]);
    let seen = user.sees("(after ");
    let drawn = seen.replace("\u{1b}[K", "|");
    assert!(!drawn.trim_end().contains('\n'), "{drawn:?}");
    assert!(drawn.starts_with("\r|dev: provisioning ("), "{drawn:?}");
    assert!(drawn.contains("\r|dev is running on alpha (after "), "{drawn:?}");
    assert_eq!(user.child.wait().unwrap().code(), Some(0));
}
