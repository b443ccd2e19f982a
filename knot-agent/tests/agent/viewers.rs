//! Terminals that outlive the streams of their viewers.

use std::collections::HashSet;

use bytes::Bytes;
use knot_protocol::{
    agent::{
        Answer, Attach, Attached, Command, Exit, FromTerminal, NewTerminal, Open, Refusal,
        TerminalCreator, TerminalInfo, TerminalSize, ToTerminal,
    },
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use quinn::{RecvStream, SendStream};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::fixture::{Link, connected_agent, open, runs, shell, until, within};

const TERMINAL: Uuid = Uuid::from_u128(1);
const SIZE: TerminalSize = TerminalSize { columns: 80, rows: 24 };

async fn next<T: DeserializeOwned>(receive: &mut RecvStream) -> T {
    within("a frame", read_frame(receive, MAX_AGENT_FRAME)).await.unwrap().unwrap()
}

async fn request(link: &Link, what: Open) -> (Answer, SendStream, RecvStream) {
    let (send, mut receive) = open(&link.connection, &what).await;
    (next(&mut receive).await, send, receive)
}

async fn list(link: &Link) -> Vec<TerminalInfo> {
    let (answer, _send, mut receive) = request(link, Open::Terminals).await;
    assert_eq!(answer, Answer::Ready);
    next(&mut receive).await
}

/// One viewer's stream.
struct Viewer {
    attached: Attached,
    send: SendStream,
    receive: RecvStream,
}

impl Viewer {
    async fn attach(
        link: &Link,
        viewer: u128,
        script: Option<&str>,
        from: Option<u64>,
    ) -> Result<Self, (Refusal, String)> {
        let run = |script| NewTerminal {
            run: shell(script),
            name: "proof".to_owned(),
            creator: TerminalCreator::ConfinedToken,
        };
        let attach = Attach {
            terminal: TERMINAL,
            create: script.map(run),
            viewer: Uuid::from_u128(viewer),
            size: SIZE,
            resume_at: from,
            acked: 0,
        };
        match request(link, Open::Attach(attach)).await {
            (Answer::Ready, send, mut receive) => {
                Ok(Self { attached: next(&mut receive).await, send, receive })
            }
            (Answer::Refused { refusal, why }, ..) => Err((refusal, why)),
            (other, ..) => panic!("{other:?}"),
        }
    }

    async fn input(&mut self, offset: u64, text: &str) {
        let bytes = Bytes::copy_from_slice(text.as_bytes());
        let frame = ToTerminal::Input { offset, bytes };
        write_frame(&mut self.send, &frame, MAX_AGENT_FRAME).await.unwrap();
    }

    async fn until(&mut self, condition: impl Fn(&FromTerminal) -> bool) -> FromTerminal {
        loop {
            let frame = next(&mut self.receive).await;
            if condition(&frame) {
                return frame;
            }
        }
    }

    /// Returns the output up to and including `end`.
    async fn output_up_to(&mut self, end: &str) -> String {
        let mut output = Vec::new();
        while !output.ends_with(end.as_bytes()) {
            let frame = self.until(|frame| matches!(frame, FromTerminal::Output(_))).await;
            let FromTerminal::Output(bytes) = frame else { continue };
            output.extend_from_slice(&bytes);
        }
        String::from_utf8(output).unwrap()
    }
}

#[tokio::test]
async fn a_terminal_outlives_its_streams_and_viewers_resume() {
    let (_server, _agent, link) = connected_agent().await;
    let script = "stty raw -echo; printf ready; exec cat";
    let mut viewer = Viewer::attach(&link, 7, Some(script), None).await.unwrap();
    assert_eq!((viewer.attached.resume_at, viewer.attached.acked), (Some(0), 0));
    assert_eq!(viewer.output_up_to("ready").await, "ready");
    viewer.input(0, "abc").await;
    assert_eq!(
        viewer.until(|frame| matches!(frame, FromTerminal::Ack(_))).await,
        FromTerminal::Ack(3)
    );
    drop(viewer);

    // The viewer sends unacknowledged input again, and the agent ignores what it has already
    // received.
    let mut viewer = Viewer::attach(&link, 7, None, Some(5)).await.unwrap();
    assert_eq!((viewer.attached.resume_at, viewer.attached.acked), (Some(5), 3));
    viewer.input(1, "bcde").await;
    assert_eq!(viewer.output_up_to("e").await, "abcde");
    let seen = list(&link).await;
    assert_eq!((seen.len(), seen[0].name.as_str(), seen[0].viewers), (1, "proof", 1));

    // Another viewer receives the screen, and then sees what the first one types.
    let mut other = Viewer::attach(&link, 8, None, None).await.unwrap();
    assert_eq!(other.attached.resume_at, None);
    let snapshot = other.until(|frame| matches!(frame, FromTerminal::Snapshot { .. })).await;
    assert!(matches!(snapshot, FromTerminal::Snapshot { at: 10, .. }), "{snapshot:?}");
    viewer.input(5, "!").await;
    assert!(other.output_up_to("!").await.contains("readyabcde"));
}

#[tokio::test]
async fn a_late_viewer_receives_the_exit_status() {
    let (_server, _agent, link) = connected_agent().await;
    let viewer = Viewer::attach(&link, 7, Some("read x; echo bye; exit 3"), None).await.unwrap();
    let mut viewer = viewer;
    viewer.input(0, "\n").await;
    viewer.until(|frame| *frame == FromTerminal::Ended(Exit::Code(3))).await;
    assert_eq!(list(&link).await, []);
    let mut late = Viewer::attach(&link, 9, None, None).await.unwrap();
    late.until(|frame| *frame == FromTerminal::Ended(Exit::Code(3))).await;
    let renamed = Open::Rename { terminal: TERMINAL, name: "other".to_owned() };
    let (answer, ..) = request(&link, renamed).await;
    assert!(matches!(answer, Answer::Refused { refusal: Refusal::NotFound, .. }), "{answer:?}");
}

#[tokio::test]
async fn a_terminal_can_be_renamed_and_ended_without_a_viewer() {
    let (_server, _agent, link) = connected_agent().await;
    let unknown = Viewer::attach(&link, 7, None, None).await.err().unwrap();
    assert_eq!(unknown.0, Refusal::NotFound);
    let mut viewer = Viewer::attach(&link, 7, Some("echo $$; sleep 1000"), None).await.unwrap();
    let process = viewer.output_up_to("\n").await.trim().parse().unwrap();
    drop(viewer);
    let rename = Open::Rename { terminal: TERMINAL, name: "a\u{7}b".to_owned() };
    assert_eq!(request(&link, rename).await.0, Answer::Ready);
    assert_eq!(list(&link).await[0].name, "ab");
    assert_eq!(list(&link).await[0].creator, TerminalCreator::ConfinedToken);
    assert_eq!(request(&link, Open::End(TERMINAL)).await.0, Answer::Ready);
    until("its processes to end", || !runs(process)).await;
}

#[tokio::test]
async fn a_stopping_agent_hangs_up_its_terminals() {
    let (_server, mut agent, link) = connected_agent().await;
    let mut viewer = Viewer::attach(&link, 7, Some("echo $$; sleep 1000"), None).await.unwrap();
    let process = viewer.output_up_to("\n").await.trim().parse().unwrap();
    agent.signal(Signal::TERM);
    viewer.until(|frame| *frame == FromTerminal::Stopping).await;
    within("the agent to end", agent.0.wait()).await.unwrap();
    until("its processes to end", || !runs(process)).await;
}

#[tokio::test]
async fn an_invalid_command_creates_no_terminal() {
    let (_server, _agent, link) = connected_agent().await;
    let run = knot_protocol::agent::CommandSpec {
        command: Command::Program(vec!["no-such-program".to_owned()]),
        ..Default::default()
    };
    let attach = Attach {
        terminal: TERMINAL,
        create: Some(NewTerminal { run, ..NewTerminal::default() }),
        viewer: TERMINAL,
        size: SIZE,
        resume_at: None,
        acked: 0,
    };
    let (answer, ..) = request(&link, Open::Attach(attach)).await;
    let Answer::Refused { refusal: Refusal::Failed, why } = answer else { panic!("{answer:?}") };
    assert!(why.contains("no-such-program"), "{why}");
    assert_eq!(list(&link).await, []);
}

#[tokio::test]
async fn a_job_that_ignores_the_hangup_is_killed_before_its_end_is_reported() {
    let (_server, _agent, link) = connected_agent().await;
    let script = "trap '' HUP; (setsid sleep 1000 & echo $! $$); exec sleep 1000";
    let mut viewer = Viewer::attach(&link, 7, Some(script), None).await.unwrap();
    let processes = viewer.output_up_to("\n").await;
    assert_eq!(request(&link, Open::End(TERMINAL)).await.0, Answer::Ready);
    let end = viewer.until(|frame| matches!(frame, FromTerminal::Ended(_))).await;
    assert_eq!(end, FromTerminal::Ended(Exit::Signal(9)));
    assert!(!processes.split_whitespace().any(|process| runs(process.parse().unwrap())));
}

#[tokio::test]
async fn a_quiet_job_without_a_viewer_counts_as_use() {
    let (_server, _agent, link) = connected_agent().await;
    let mut viewer = Viewer::attach(&link, 7, Some("echo; read line"), None).await.unwrap();
    viewer.output_up_to("\n").await;
    drop(viewer);
    // While the job sleeps, only a use changes the mark.
    let used = async {
        let mut marks = HashSet::<u64>::new();
        while marks.len() < 3 {
            if list(&link).await[0].viewers == 0 {
                marks.extend(crate::pulse::pulse(&link).await.mark);
            }
        }
    };
    within("further uses", used).await;
}
