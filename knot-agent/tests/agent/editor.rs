//! The start of the editor, with the real Node.js and a stand-in for code-server.

use std::{env, fs, path::Path, process::Command};

use flate2::{Compression, write::GzEncoder};
use knot_protocol::{
    agent::{
        Answer,
        query::{EditorState, Query},
    },
    wire::{MAX_AGENT_FRAME, read_frame},
};
use quinn::RecvStream;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    fixture::{Agent, Link, Server, open, runs, until, within},
    inside::Window,
    pulse::pulse,
};

/// Forks twice, as code-server does for its extensions. The last process describes itself to each request.
const PROGRAM: &str = r#"
const { argv, env, pid } = process;
const socket = argv.find((word) => word.startsWith("--socket=")).slice(9);
if (argv.at(-2) === "forked") {
  require("fs").rmSync(socket, { force: true });
  const reply = JSON.stringify({ pid, socket, root: __dirname, env });
  require("net").createServer((peer) => peer.on("error", () => {}).once("data", () => peer.end(reply))).listen(socket);
} else {
  require("child_process").fork(__filename, [...argv.slice(2), "forked"]).on("exit", process.exit);
}
setInterval(() => require("fs").existsSync(env.TMPDIR) || process.exit(), 100);
"#;

struct Space {
    link: Link,
    archive: Vec<u8>,
    _parts: (Server, Agent, TempDir),
}

impl Space {
    /// Each start of the editor runs the shell script `before` first.
    async fn new(before: &str, variables: &[(&str, &str)]) -> Option<Self> {
        let Ok(node) = Command::new("node").args(["-p", "process.execPath"]).output() else {
            assert!(env::var_os("CI").is_none(), "node is missing: CI must have it");
            eprintln!("SKIPPED: node is missing");
            return None;
        };
        let node = String::from_utf8(node.stdout).unwrap();
        let script = format!("#!/bin/sh\n{before}\nexec '{}' \"$@\"\n", node.trim());
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        for (path, text) in [("editor/lib/node", script.as_str()), ("editor/index.js", PROGRAM)] {
            let mut header = tar::Header::new_gnu();
            header.set_size(u64::try_from(text.len()).unwrap());
            header.set_mode(0o755);
            archive.append_data(&mut header, path, text.as_bytes()).unwrap();
        }
        let archive = archive.into_inner().unwrap().finish().unwrap();
        let (mut server, temporary) = (Server::start(1, "a"), tempfile::tempdir().unwrap());
        let mut all = vec![("TMPDIR", temporary.path().to_str().unwrap())];
        all.extend_from_slice(variables);
        let agent = Agent::with(vec![server.address.clone()], &all);
        let link = server.link().await;
        link.report("queries", |report| report.answers_queries).await;
        Some(Self { link, archive, _parts: (server, agent, temporary) })
    }

    /// Returns the editor's reply, or why it has failed.
    async fn visit(&self) -> Result<Value, String> {
        let query = Query::Editor([(env::consts::ARCH.to_owned(), "a".repeat(64))].into());
        for _ in 0..5 {
            let (mut send, mut receive) = open(&self.link.connection, &query.open()).await;
            let _: Option<Answer> =
                within("the answer", read_frame(&mut receive, MAX_AGENT_FRAME)).await.unwrap();
            match next_state(&mut receive).await {
                EditorState::Connected => {
                    send.write_all(b"?").await.unwrap();
                    let reply = within("the reply", receive.read_to_end(1 << 20)).await.unwrap();
                    return Ok(serde_json::from_slice(&reply).unwrap());
                }
                EditorState::Wanted(_) => {
                    send.write_all(&self.archive).await.unwrap();
                    send.finish().ok();
                    assert_eq!(next_state(&mut receive).await, EditorState::Coming);
                }
                EditorState::Failed(why) => return Err(why),
                _ => {}
            }
        }
        panic!("the editor is still starting");
    }
}

async fn next_state(receive: &mut RecvStream) -> EditorState {
    within("a state", read_frame(receive, MAX_AGENT_FRAME)).await.unwrap().unwrap()
}

#[tokio::test]
async fn an_editor_that_has_lost_its_socket_or_its_files_is_replaced() {
    let Some(space) = Space::new("", &[]).await else { return };
    for lost in ["socket", "root"] {
        let old = space.visit().await.unwrap();
        assert_eq!(space.visit().await.unwrap()["pid"], old["pid"]);
        fs::remove_dir_all(Path::new(old[lost].as_str().unwrap()).parent().unwrap()).unwrap();
        assert_ne!(space.visit().await.unwrap()["pid"], old["pid"]);
        let process = u32::try_from(old["pid"].as_u64().unwrap()).unwrap();
        until("the end of the old editor", || !runs(process)).await;
    }
}

#[tokio::test]
async fn the_editor_has_no_temporary_files_even_if_the_agents_directory_has_a_long_path() {
    let state = tempfile::tempdir().unwrap();
    let long = state.path().join("long".repeat(30));
    let variables = [("XDG_STATE_HOME", long.to_str().unwrap())];
    let Some(space) = Space::new("", &variables).await else { return };
    let reply = space.visit().await.unwrap();
    assert_eq!(fs::read_dir(reply["env"]["TMPDIR"].as_str().unwrap()).unwrap().count(), 0);
}

#[tokio::test]
async fn the_editor_ends_with_an_agent_that_is_killed() {
    let Some(space) = Space::new("", &[]).await else { return };
    let process = u32::try_from(space.visit().await.unwrap()["pid"].as_u64().unwrap()).unwrap();
    let (_server, agent, _temporary) = &space._parts;
    agent.signal(rustix::process::Signal::KILL);
    until("the end of the editor", || !runs(process)).await;
}

#[tokio::test]
async fn a_start_is_tried_three_times() {
    let fail = "echo >>~/starts; n=$(wc -l <~/starts); [ $n -gt 4 ] || exit 1";
    let Some(space) = Space::new(fail, &[("LD_LIBRARY_PATH", "")]).await else { return };
    let why = space.visit().await.unwrap_err();
    assert!(why.contains("status 1"), "{why}");
    space.visit().await.unwrap();
}

#[tokio::test]
async fn the_editor_starts_without_the_variables_that_load_code_and_gets_them_back() {
    let variables = [
        ("NODE_OPTIONS", "--require missing"),
        ("LD_PRELOAD", "libc.so.6"),
        ("LD_LIBRARY_PATH", "/project"),
    ];
    // The second image needs its library path.
    for expected in ["", "/project"] {
        let check = format!(r#"[ "$LD_PRELOAD$LD_LIBRARY_PATH" = "{expected}" ] || exit 127"#);
        let Some(space) = Space::new(&check, &variables).await else { return };
        let reply = space.visit().await.unwrap();
        for (name, value) in variables {
            assert_eq!(reply["env"][name], value);
        }
    }
}

#[tokio::test]
async fn an_open_window_counts_as_use_only_while_its_user_works() {
    let Some(space) = Space::new("", &[]).await else { return };
    space.visit().await.unwrap();
    let mut window = Window::open(&space.link).await;
    window.next("/state").await;
    let idle = async {
        space.visit().await.unwrap();
        while pulse(&space.link).await.idle == 0 {
            space.visit().await.unwrap();
        }
    };
    within("idleness despite the editor's traffic", idle).await;
    let used = async {
        while pulse(&space.link).await.idle > 0 {
            window.send(json!({"work": {"has_focus": false}})).await;
        }
    };
    within("work to count as use", used).await;
}
