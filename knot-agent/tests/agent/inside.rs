//! The commands inside a space, and the agent's side of the editor's extension.

use knot_protocol::{
    agent::{
        CommandSpec, Exit, FromAgent, Launch, MonitorConfig, PlannedStop, RUNTIME_VARIABLE,
        TerminalSize,
        workspace::{DevContainer, Hook, Stage, Workspace},
    },
    clock::Timestamp,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
};

use crate::fixture::{Agent, Link, Server, Session, connected_agent, run, shell, within};

/// Stands in for the extension.
pub(crate) struct Window(BufReader<UnixStream>);

impl Window {
    pub(crate) async fn open(link: &Link) -> Self {
        let path = output(link, "printf %s \"$KNOT_SOCKET\"").await;
        let mut window = Self(BufReader::new(UnixStream::connect(path).await.unwrap()));
        window.send(json!("window")).await;
        window
    }

    pub(crate) async fn send(&mut self, message: Value) {
        self.0.get_mut().write_all(format!("{message}\n").as_bytes()).await.unwrap();
    }

    /// Returns the next value that a message has at this JSON pointer.
    pub(crate) async fn next(&mut self, pointer: &str) -> Value {
        loop {
            let mut line = String::new();
            within(pointer, self.0.read_line(&mut line)).await.unwrap();
            let message: Value = serde_json::from_str(&line).unwrap();
            if let Some(value) = message.pointer(pointer) {
                return value.clone();
            }
        }
    }
}

async fn output(link: &Link, script: &str) -> String {
    String::from_utf8(run(link, &shell(script)).await.output).unwrap()
}

#[tokio::test]
async fn a_window_learns_of_a_stop_and_opens_files() {
    let (server, _agent, link) = connected_agent().await;
    let (mut stop, now) = (PlannedStop::default(), Timestamp::now().0);
    (stop.at, stop.latest) = (Timestamp(now + 500_000), Timestamp(now + 900_000));
    server.monitor(MonitorConfig { stop: Some(stop), ..MonitorConfig::default() });
    let mut window = Window::open(&link).await;
    assert_eq!(window.next("/state/warning/may_postpone").await, json!(true));

    let edit = shell("cd /; PATH=${KNOT_SOCKET%/*}; code --wait 'a b'");
    let mut session = Session::open(&link.connection, &edit).await;
    let task = json!({"open": {"places": [{"path": "/a b", "position": null}], "wait": true}});
    assert_eq!(window.next("/order").await, json!({"id": 1, "task": task}));
    window.send(json!({"work": {"has_focus": true}})).await;
    window.send(json!({"done": {"id": 1, "outcome": {"Ok": ""}}})).await;
    assert_eq!(session.read_to_end().await.exit, Some(Exit::Code(0)));

    for (id, line) in [(2, "xdg-open file:///dev/nul%6C"), (3, "knot-browser /dev/null")] {
        let script = format!("PATH=${{KNOT_SOCKET%/*}}; {line}");
        let mut session = Session::open(&link.connection, &shell(&script)).await;
        assert_eq!(window.next("/order/task/open/places/0/path").await, json!("/dev/null"));
        window.send(json!({"done": {"id": id, "outcome": {"Ok": ""}}})).await;
        assert_eq!(session.read_to_end().await.exit, Some(Exit::Code(0)));
    }

    // git must not commit a message that the user has not finished.
    let mut session = Session::open(&link.connection, &shell("knot-editor message")).await;
    assert_eq!(window.next("/order/task/open/wait").await, json!(true));
    drop(window);
    assert_eq!(session.read_to_end().await.exit, Some(Exit::Code(1)));
}

#[tokio::test]
async fn an_installed_command_wins_even_at_the_end_of_the_path() {
    let (_server, _agent, link) = connected_agent().await;
    let script = r"printf '#!/bin/sh\necho full $1' >~/knot; chmod +x ~/knot
        PATH=${KNOT_SOCKET%/*}:$HOME; knot login; knot-space --help";
    let printed = output(&link, script).await;
    assert!(printed.starts_with("full login\nUsage: knot"), "{printed}");
}

#[tokio::test]
async fn each_terminal_and_window_sees_one_run_of_the_attach_command() {
    let count = ["sh", "-c", "echo >>~/runs; echo run $(wc -l <~/runs)"].map(str::to_owned);
    let (name, programs) = ("postAttachCommand".to_owned(), vec![count.to_vec()]);
    let hooks = vec![Hook { stage: Stage::PostAttach, name, programs }];
    let container = Some(DevContainer { hooks, ..DevContainer::default() });
    let workspace = Some(Box::new(Workspace { container, ..Workspace::default() }));
    let mut server = Server::start(1, "a");
    let launch = Launch { servers: vec![server.address.clone()], workspace, ..Launch::default() };
    let _agent = Agent::with_settings(launch, &[]);
    let link = server.link().await;

    let terminal = Some(TerminalSize { columns: 80, rows: 24 });
    let login = CommandSpec { terminal, ..CommandSpec::default() };
    let mut session = Session::open(&link.connection, &login).await;
    let mut seen = String::new();
    while !seen.contains("[postAttachCommand] run 1") {
        if let FromAgent::Stdout(bytes) = session.next().await.unwrap() {
            seen += &String::from_utf8_lossy(&bytes);
        }
    }
    link.report("the end of the first run", |report| {
        report.workspace.iter().flat_map(|one| &one.steps).any(|step| step.millis.is_some())
    })
    .await;
    let mut window = Window::open(&link).await;
    assert_eq!(window.next("/output").await, "[postAttachCommand] run 2\n");
}

#[tokio::test]
async fn an_agent_without_a_driver_keeps_its_files_among_the_users_state_until_it_ends() {
    let [temporary, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let variables = [
        ("TMPDIR", temporary.path().to_str().unwrap()),
        ("XDG_STATE_HOME", state.path().to_str().unwrap()),
    ];
    let entries = || std::fs::read_dir(state.path().join("knot-agent")).unwrap().count();
    // The second agent removes the directory and the lock of the first one.
    for (signal, left) in [(Signal::KILL, 2), (Signal::TERM, 0)] {
        let mut server = Server::start(1, "a");
        let mut agent = Agent::with(vec![server.address.clone()], &variables);
        let link = server.link().await;
        let script = r#"ls -A "${TMPDIR:?}"
            test -S "$KNOT_SOCKET" && "${KNOT_SOCKET%/*}"/knot-space --version"#;
        let printed = output(&link, script).await;
        assert!(printed.starts_with("knot-agent "), "{printed}");
        assert_eq!(entries(), 2);
        agent.signal(signal);
        within("the agent to end", agent.0.wait()).await.unwrap();
        assert_eq!(entries(), left);
    }
}

#[tokio::test]
async fn with_a_directory_from_its_driver_the_agent_keeps_nothing_among_temporary_files() {
    let [temporary, own] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    // The second path is too long for a socket.
    for runtime in ["run".to_owned(), "long".repeat(30)].map(|name| own.path().join(name)) {
        std::fs::create_dir(&runtime).unwrap();
        let variables = [
            ("TMPDIR", temporary.path().to_str().unwrap()),
            (RUNTIME_VARIABLE, runtime.to_str().unwrap()),
        ];
        let mut server = Server::start(1, "a");
        let _agent = Agent::with(vec![server.address.clone()], &variables);
        let link = server.link().await;
        let script = r#"ls -A "${TMPDIR:?}"; printenv KNOT_AGENT_RUNTIME
            test -S "$KNOT_SOCKET" && "${KNOT_SOCKET%/*}"/knot-space --version"#;
        let printed = output(&link, script).await;
        assert!(printed.starts_with("knot-agent "), "{printed}");
    }
}

#[tokio::test]
async fn a_page_is_offered_where_the_user_is() {
    const PAGE: &str = "https://id.example/?to=http%3A%2F%2Flocalhost%3A81";
    let (_server, _agent, link) = connected_agent().await;
    let open = format!("${{KNOT_SOCKET%/*}}/knot-browser '{PAGE}'");
    let status = |script: String| format!("unset KNOT_EDITOR_BROWSER; {script}; echo $?");

    // Node.js detaches the browser from the terminal, and discards its output.
    let mut detached = shell(&status(format!("setsid -w {open} >/dev/null 2>&1")));
    detached.terminal = Some(TerminalSize { columns: 80, rows: 24 });
    let shown = Session::open(&link.connection, &detached).await.read_to_end().await.output;
    let shown = String::from_utf8(shown).unwrap();
    assert!(shown.contains(&format!("\x1b]7770;{PAGE}\x1b\\")), "{shown:?}");

    let printed = output(&link, &status(format!("{open} 2>&1"))).await;
    assert!(
        printed.starts_with(&format!("knot: a program asks you to open {PAGE}\n")),
        "{printed}"
    );
    assert!(printed.contains("--deliver") && printed.ends_with("\n0\n"), "{printed}");
    assert_eq!(output(&link, &status(format!("{open} 2>/dev/null"))).await, "1\n");

    let mut window = Window::open(&link).await;
    window.next("/state").await;
    let mut session = Session::open(&link.connection, &shell(&format!("{open} 2>/dev/null"))).await;
    assert_eq!(window.next("/order/task/browse/url").await, PAGE);
    window.send(json!({"done": {"id": 1, "outcome": {"Ok": ""}}})).await;
    assert_eq!(session.read_to_end().await.exit, Some(Exit::Code(0)));
}
