//! Commands in a service: the tests play the home, on the stdin and stdout of the agent's program.

use std::{path::Path, process::Stdio, time::Duration};

use bytes::Bytes;
use knot_protocol::{
    agent::{
        Answer, Command, CommandSpec, Exit, FromAgent, Job, MAX_CHUNK, Open, TerminalSize, ToAgent,
        system::SERVE_COMMAND,
        window::{self, WINDOW},
    },
    wire::{MAX_AGENT_FRAME, read_frame, write_frame},
};
use tokio::{
    io::{DuplexStream, duplex, split},
    process::Child,
    time::timeout,
};

const PATIENCE: Duration = Duration::from_secs(60);

struct Session(Child);

impl Session {
    async fn open(spec: CommandSpec) -> Self {
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_knot-agent"));
        command.arg(SERVE_COMMAND).env_clear().current_dir("/usr").kill_on_drop(true);
        command.envs([("PATH", "/usr/bin:/bin:/own"), ("WORD", "hush")]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answer = read_frame(child.stdout.as_mut().unwrap(), MAX_AGENT_FRAME).await.unwrap();
        assert_eq!(answer, Some(Answer::Ready));
        let open = Open::Exec(spec);
        write_frame(child.stdin.as_mut().unwrap(), &open, MAX_AGENT_FRAME).await.unwrap();
        Self(child)
    }

    async fn send(&mut self, frame: ToAgent) {
        write_frame(self.0.stdin.as_mut().unwrap(), &frame, MAX_AGENT_FRAME).await.unwrap();
    }

    async fn next(&mut self) -> FromAgent {
        let frame = read_frame(self.0.stdout.as_mut().unwrap(), MAX_AGENT_FRAME);
        timeout(PATIENCE, frame).await.unwrap().unwrap().unwrap()
    }

    /// Returns stdout, and the command's end.
    async fn outcome(&mut self) -> (Vec<u8>, Exit) {
        let mut all = Vec::new();
        loop {
            match self.next().await {
                FromAgent::Stdout(data) => all.extend_from_slice(&data),
                FromAgent::Exit(exit) => return (all, exit),
                other => panic!("{other:?}"),
            }
        }
    }

    /// Continues as a server does. The stream ends when the future is dropped.
    fn connect(&mut self) -> (DuplexStream, impl Future + use<>) {
        let (ours, theirs) = duplex(MAX_CHUNK);
        let (output, input) = (self.0.stdout.take().unwrap(), self.0.stdin.take().unwrap());
        (ours, window::connect(theirs, output, input))
    }

    /// Ends the stream, and waits for the agent's program, which outlasts all processes of the command.
    async fn close(mut self) {
        drop(self.0.stdin.take());
        assert!(timeout(PATIENCE, self.0.wait()).await.unwrap().unwrap().success());
    }
}

fn script(text: &str) -> CommandSpec {
    let words = ["sh", "-c", text].map(str::to_owned).into();
    CommandSpec { command: Command::Program(words), ..CommandSpec::default() }
}

#[tokio::test]
async fn a_command_in_a_service_has_its_variables_and_directory_and_passes_all_bytes() {
    let mut session = Session::open(script("echo $WORD $PWD ${LANG-none}; cat; exit 3")).await;
    let input = Bytes::from_iter(0..=u8::MAX);
    session.send(ToAgent::Stdin(input.clone())).await;
    session.send(ToAgent::StdinEof).await;
    let expected = [b"hush /usr none\n".as_slice(), input.as_ref()].concat();
    assert_eq!(session.outcome().await, (expected, Exit::Code(3)));
    session.close().await;
}

#[tokio::test]
async fn a_shell_in_a_service_reads_no_profile() {
    let mut session = Session::open(CommandSpec::default()).await;
    session.send(ToAgent::Stdin(Bytes::from_static(b"echo $PATH; exit\n"))).await;
    assert_eq!(session.outcome().await, (b"/usr/bin:/bin:/own\n".to_vec(), Exit::Code(0)));
    session.close().await;
}

#[tokio::test]
async fn the_end_of_the_stream_hangs_up_a_terminal_in_a_service_and_kills_a_confined_command() {
    let terminal = Some(TerminalSize { columns: 80, rows: 24 });
    let mut confined = Job::default();
    confined.confined = true;
    for spec in [
        CommandSpec { terminal, ..script("echo up; exec sleep 600") },
        CommandSpec { job: Some(confined), ..script("(setsid sleep 600 &); echo up; sleep 600") },
    ] {
        let mut session = Session::open(spec).await;
        assert!(matches!(session.next().await, FromAgent::Stdout(_)));
        session.close().await;
    }
}

fn input() -> ToAgent {
    ToAgent::Stdin(vec![b'x'; MAX_CHUNK].into())
}

#[tokio::test]
async fn a_silent_command_with_full_input_ends_with_its_stream() {
    let mut job = Job::default();
    job.confined = true;
    let spec = CommandSpec { job: Some(job), ..script("echo up; exec sleep 600") };
    let mut session = Session::open(spec).await;
    assert!(matches!(session.next().await, FromAgent::Stdout(_)));
    let (mut stream, relay) = session.connect();
    // The pipes and the session hold far less than this.
    let fill = async {
        for _ in 1..WINDOW / MAX_CHUNK {
            write_frame(&mut stream, &input(), MAX_AGENT_FRAME).await.unwrap();
        }
    };
    tokio::select! {
        filled = timeout(PATIENCE, fill) => filled.unwrap(),
        _ = relay => panic!("the output has ended"),
    }
    session.close().await;
}

#[tokio::test]
async fn a_command_in_a_service_gets_more_input_than_one_window() {
    let mut session = Session::open(script("wc -c")).await;
    let (stream, relay) = session.connect();
    let (mut reader, mut writer) = split(stream);
    let count = async {
        for _ in 0..4 * WINDOW / MAX_CHUNK {
            write_frame(&mut writer, &input(), MAX_AGENT_FRAME).await.unwrap();
        }
        write_frame(&mut writer, &ToAgent::StdinEof, MAX_AGENT_FRAME).await.unwrap();
        read_frame::<_, FromAgent>(&mut reader, MAX_AGENT_FRAME).await.unwrap()
    };
    let printed = tokio::select! {
        printed = timeout(PATIENCE, count) => printed.unwrap(),
        _ = relay => panic!("the output has ended"),
    };
    assert_eq!(printed, Some(FromAgent::Stdout(format!("{}\n", 4 * WINDOW).into())));
    session.close().await;
}

#[tokio::test]
async fn the_first_process_of_a_service_inherits_no_orphan() {
    let mut session = Session::open(script("sleep 600 >/dev/null 2>&1 & echo $!")).await;
    let orphan = String::from_utf8(session.outcome().await.0).unwrap();
    let orphan = orphan.trim();
    drop(session.0.stdin.take());
    let status = std::fs::read_to_string(Path::new("/proc").join(orphan).join("status")).unwrap();
    assert!(status.contains(&format!("PPid:\t{}\n", session.0.id().unwrap())), "{status}");
    let orphan = rustix::process::Pid::from_raw(orphan.parse().unwrap()).unwrap();
    rustix::process::kill_process(orphan, rustix::process::Signal::KILL).unwrap();
    session.close().await;
}
