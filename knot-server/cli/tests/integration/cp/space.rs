//! A space whose files OpenSSH's SFTP server serves, behind a relay that can change each packet.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::StatusCode;
use axum::routing::get;
use bytes::{Bytes, BytesMut};
use knot_protocol::sftp::{Code, Field, Request, Response, Status, read_packet};
use knot_test_support::engine::have;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;

use crate::server::{Script, TestServer, problem};
use crate::{knot, run};

const OPENSSH: &str = "/usr/lib/openssh/sftp-server";

/// Changes the response to a request. `None` ends the connection.
type Change = dyn Fn(&Request, Response) -> Option<Response> + Send + Sync;

/// The space `dev` with its home directory, and a local directory.
pub(super) struct Space {
    server: TestServer,
    top: TempDir,
}

pub(super) fn status(code: Code, message: &'static str) -> Response {
    Response::Status { status: Status { code, message: message.into() } }
}

impl Space {
    pub(super) fn start(
        change: impl Fn(&Request, Response) -> Option<Response> + Send + Sync + 'static,
    ) -> Option<Self> {
        Self::with_requests(|request| request, change)
    }

    /// Like [`Space::start`], and changes the requests too.
    pub(super) fn with_requests(
        redirect: fn(Request) -> Request,
        change: impl Fn(&Request, Response) -> Option<Response> + Send + Sync + 'static,
    ) -> Option<Self> {
        if !have("OpenSSH's sftp-server", Path::new(OPENSSH).exists()) {
            return None;
        }
        let top = tempfile::tempdir().unwrap();
        shell(top.path(), "mkdir here there");
        let (home, change): (_, Arc<Change>) = (top.path().join("there"), Arc::new(change));
        let files = get(move |upgrade: WebSocketUpgrade| async move {
            upgrade.on_upgrade(move |socket| async move {
                relay(socket, &home, redirect, &*change).await;
            })
        });
        let routes = Router::new().route("/api/v1/spaces/dev/files", files);
        Some(Self { server: TestServer::with_routes(Script::default(), routes), top })
    }

    /// Starts another server for the same files. It loses its first connection after a megabyte, and then drains.
    pub(super) fn failing_server(&self) -> TestServer {
        let (home, is_used) = (self.top.path().join("there"), Arc::new(AtomicBool::new(false)));
        let files = get(move |upgrade: WebSocketUpgrade| async move {
            if is_used.swap(true, SeqCst) {
                return problem(StatusCode::SERVICE_UNAVAILABLE, "draining", "it is stopping");
            }
            upgrade.on_upgrade(move |socket| async move {
                relay(socket, &home, |request| request, &in_first_megabyte).await;
            })
        });
        let routes = Router::new().route("/api/v1/spaces/dev/files", files);
        TestServer::with_routes(Script::default(), routes)
    }

    pub(super) fn address(&self) -> &str {
        &self.server.address
    }

    pub(super) fn here(&self) -> PathBuf {
        self.top.path().join("here")
    }

    /// Runs a script in the local directory, and returns its output.
    pub(super) fn local(&self, script: &str) -> String {
        shell(&self.here(), script)
    }

    /// Runs a script in the space's home directory, and returns its output.
    pub(super) fn remote(&self, script: &str) -> String {
        shell(&self.top.path().join("there"), script)
    }

    /// Runs `knot cp` in the local directory, checks its status, and returns all that it prints.
    pub(super) fn cp(&self, arguments: &str, expected: i32) -> String {
        let mut command = knot(&self.server, &["cp"]);
        command.args(arguments.split(' ')).current_dir(self.here());
        let (status, output, errors) = run(command);
        assert_eq!(status, expected, "{arguments}: {output}{errors}");
        output + &errors
    }
}

fn in_first_megabyte(request: &Request, response: Response) -> Option<Response> {
    match request {
        Request::Read { offset: 1_000_000.., .. } | Request::Write { offset: 1_000_000.., .. } => {
            None
        }
        _ => Some(response),
    }
}

fn shell(directory: &Path, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).env("LC_ALL", "C").current_dir(directory);
    let (status, output, errors) = run(command);
    assert_eq!(status, 0, "{script}: {output}{errors}");
    output
}

async fn relay(
    mut socket: WebSocket,
    home: &Path,
    redirect: fn(Request) -> Request,
    change: &Change,
) -> Option<()> {
    let mut server = tokio::process::Command::new(OPENSSH);
    server.current_dir(home).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut server = server.spawn().unwrap();
    let (mut input, mut output) = (server.stdin.take()?, server.stdout.take()?);
    let mut received = Bytes::new();
    loop {
        let mut rest = received.clone();
        let Ok(packet) = <Bytes as Field>::take(&mut rest) else {
            let Message::Binary(more) = socket.recv().await?.ok()? else { return None };
            let mut joined = BytesMut::from(&*received);
            joined.extend_from_slice(&more);
            received = joined.freeze();
            continue;
        };
        received = rest;
        let (id, request) = Request::decode(packet).unwrap();
        let request = redirect(request.unwrap());
        input.write_all(&request.encode(id)).await.unwrap();
        let (id, response) = Response::decode(read_packet(&mut output).await.unwrap()).unwrap();
        let response = change(&request, response.unwrap())?;
        socket.send(Message::Binary(response.encode(id).into())).await.ok()?;
    }
}
