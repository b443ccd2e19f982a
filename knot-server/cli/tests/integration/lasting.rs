//! Commands on lasting streams: which replies end them, and what their agents learn.

use std::collections::VecDeque;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Stdio};
use std::sync::Arc;

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::StatusCode;
use axum::routing::get;
use knot_lasting::{Budget, Link, MAX_PATIENCE, Reply, Stream};
use knot_protocol::agent::{Exit, FromAgent, ToAgent};
use knot_protocol::wire::{self, MAX_AGENT_FRAME};
use knot_test_support::wait::{bounded, eventually};
use parking_lot::Mutex;
use rustix::process::{Signal, kill_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, split};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::exec::pid;
use super::server::{Script, TestServer, problem};
use super::{knot, read};

/// This input breaks a link, unless it is [`Step::Carry`].
const INPUT: &[u8] = b"the input";

/// The server's response to one request.
#[derive(Clone, Copy)]
enum Step {
    /// A link that works.
    Carry,
    /// A link that loses the input.
    Break,
    /// The same, after this text.
    BreakWith(&'static str),
    Refuse(&'static str),
    Problem(StatusCode, &'static str),
}

/// `knot space exec` with a command that prints `ready` and its first input, and exits with 3.
struct Scene {
    child: Child,
    /// The command. It ends once its output is delivered or refused.
    command: JoinHandle<()>,
    steps: Arc<Mutex<VecDeque<Step>>>,
    _servers: (TestServer, Runtime),
}

impl Scene {
    fn start(steps: &[Step], options: &[&str]) -> Self {
        let (stream, mut reader, mut writer) = Stream::agent(&Budget::new(0));
        let (agent, watched, opened) = (Runtime::new().unwrap(), stream.clone(), stream.clone());
        agent.spawn(async move { watched.watch(MAX_PATIENCE).await });
        let command = agent.spawn(async move {
            let delivered = writer.delivered();
            opened.opened().await.unwrap();
            let ready = FromAgent::Stdout("ready\n".into());
            wire::write_frame(&mut writer, &ready, MAX_AGENT_FRAME).await.unwrap();
            let first = wire::read_frame::<_, ToAgent>(&mut reader, MAX_AGENT_FRAME).await;
            if let Ok(Some(ToAgent::Stdin(input))) = first {
                for frame in [FromAgent::Stdout(input), FromAgent::Exit(Exit::Code(3))] {
                    wire::write_frame(&mut writer, &frame, MAX_AGENT_FRAME).await.unwrap();
                }
                writer.finish();
            }
            delivered.await;
        });
        let steps = Arc::new(Mutex::new(VecDeque::from(steps.to_vec())));
        let remaining = Arc::clone(&steps);
        let respond = move |upgrade: WebSocketUpgrade| {
            let (step, stream) = (remaining.lock().pop_front().unwrap(), stream.clone());
            async move {
                match step {
                    Step::Problem(status, code) => problem(status, code, code),
                    _ => upgrade.on_upgrade(move |socket| async move {
                        serve(socket, stream, step).await;
                    }),
                }
            }
        };
        let routes = Router::new().route("/api/v1/spaces/dev/lasting/exec", get(respond));
        let server = TestServer::with_routes(Script::default(), routes);
        let mut exec = knot(&server, &["space", "exec"]);
        exec.args(options).args(["dev", "--", "once"]);
        exec.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = exec.spawn().unwrap();
        let (id, mut line) = (child.id(), String::new());
        let mut output = BufReader::new(child.stdout.as_mut().unwrap());
        bounded(id, || output.read_line(&mut line)).unwrap();
        assert_eq!(line, "ready\n");
        Self { child, command, steps, _servers: (server, agent) }
    }

    /// Sends the input, and returns the result. `knot` must have used all steps.
    fn finish(mut self) -> (i32, String, String) {
        self.child.stdin.as_mut().unwrap().write_all(INPUT).unwrap();
        let child = self.child;
        let result = read(&bounded(child.id(), || child.wait_with_output()).unwrap());
        assert!(self.steps.lock().is_empty(), "{result:?}");
        result
    }
}

/// Makes a WebSocket the link of a stream, until either ends.
pub(crate) async fn carry(socket: WebSocket, stream: Stream) {
    serve(socket, stream, Step::Carry).await;
}

/// Plays one step on a WebSocket.
async fn serve(mut socket: WebSocket, stream: Stream, step: Step) -> Option<()> {
    let reply = match step {
        Step::Refuse(why) => Reply::Refused(why.to_owned()),
        _ => Reply::Attached(Uuid::from_u128(1)),
    };
    socket
        .send(Message::binary(wire::encode_frame(&reply, MAX_AGENT_FRAME).unwrap()))
        .await
        .ok()?;
    if matches!(reply, Reply::Attached(_)) {
        let (mut near, far) = duplex(1 << 16);
        let (reader, writer) = split(far);
        tokio::spawn(stream.carry(Link::new(reader, writer)));
        let mut buffer = vec![0; 1 << 16];
        loop {
            tokio::select! {
                message = socket.recv() => {
                    let Message::Binary(data) = message?.ok()? else { return None };
                    let has_input = data.windows(INPUT.len()).any(|part| part == INPUT);
                    if has_input && !matches!(step, Step::Carry) {
                        break;
                    }
                    near.write_all(&data).await.ok()?;
                }
                count = near.read(&mut buffer) => match count.ok()? {
                    0 => break,
                    count => socket.send(Message::binary(buffer[..count].to_vec())).await.ok()?,
                },
            }
        }
    }
    if let Step::BreakWith(text) = step {
        socket.send(Message::text(text)).await.ok()?;
    }
    socket.send(Message::Close(None)).await.ok()?;
    while let Some(Ok(_)) = socket.recv().await {}
    Some(())
}

#[test]
fn a_command_continues_after_failures_that_may_pass() {
    for failure in [
        Step::Problem(StatusCode::INTERNAL_SERVER_ERROR, "internal"),
        Step::Problem(StatusCode::UNAUTHORIZED, "unauthenticated"),
        Step::Refuse("the connection has continued through another server"),
    ] {
        let result = Scene::start(&[Step::Break, failure, Step::Carry], &[]).finish();
        assert_eq!(result, (3, "the input".to_owned(), String::new()));
    }
}

#[test]
fn a_command_that_cannot_continue_says_why() {
    let forbidden = Step::Problem(StatusCode::FORBIDDEN, "forbidden");
    let stopped = Step::Problem(StatusCode::CONFLICT, "not_running");
    let refused = Step::Refuse("it was away for too long");
    let cases: [(&[Step], &[&str], &str); 5] = [
        (&[Step::Break, forbidden, forbidden], &[], "knot: cannot reconnect: forbidden\n"),
        (&[Step::Break, refused, refused], &[], "cannot reconnect: it was away for too long"),
        (&[Step::Break, stopped, stopped], &[], "knot: the space is no longer running\n"),
        (&[Step::BreakWith("the space was stopped")], &[], "knot: the space was stopped\n"),
        (&[Step::Break], &["--reconnect-timeout", "0"], "may still be running in dev"),
    ];
    for (steps, options, expected) in cases {
        let (status, _, errors) = Scene::start(steps, options).finish();
        assert!(status == 125 && errors.contains(expected), "{status}: {errors}");
    }
}

#[test]
fn the_stream_of_a_killed_knot_ends_at_once() {
    let mut scene = Scene::start(&[Step::Carry, Step::Carry], &[]);
    scene.child.kill().unwrap();
    scene.child.wait().unwrap();
    eventually("the agent to learn of it", || scene.command.is_finished().then_some(()));
    assert!(scene.steps.lock().is_empty());
}

#[test]
fn a_hangup_closes_the_stream_and_then_ends_knot() {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
    // `knot` inherits an ignored SIGHUP from `nohup`, and must keep ignoring it.
    let is_ignored = u128::from_str_radix(ignored.trim(), 16).unwrap() & 1 == 1;
    let mut scene = Scene::start(&[Step::Carry], &[]);
    kill_process(pid(&scene.child), Signal::HUP).unwrap();
    if is_ignored {
        assert_eq!(scene.finish().0, 3);
        return;
    }
    // A wait would close stdin.
    let _input = scene.child.stdin.take();
    let status = bounded(scene.child.id(), || scene.child.wait()).unwrap();
    assert_eq!(status.signal(), Some(Signal::HUP.as_raw()));
    eventually("the agent to learn of it", || scene.command.is_finished().then_some(()));
}
