//! Runs one command on one stream: its input, its outputs and its exit status.

use std::{convert::Infallible, future::pending, time::Duration};

use bytes::{Bytes, BytesMut};
use knot_protocol::{
    agent::{CommandSpec, Exit, FromAgent, MAX_CHUNK, ToAgent},
    wire::{self, MAX_AGENT_FRAME, read_raw, write_data_frame},
};
use quinn::{RecvStream, SendStream};
use rustix::process::Signal;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
    time::sleep,
};

use super::{Disconnected, FINAL_FRAME_TIMEOUT, Shared, finish};
use crate::{
    activity::Activity,
    children::Child,
    process::{self, Control},
};

/// Number of input chunks that wait if the command does not read.
const INPUT_QUEUE_CAPACITY: usize = 4;
/// How long to wait for more output after the command has exited, if background processes hold its
/// outputs open.
const OUTPUT_IDLE_TIMEOUT: Duration = Duration::from_millis(200);
/// How many bytes to read after the command has exited.
///
/// Its own output is in the pipes by then, and by default no Linux pipe holds more than this.
const MAX_OUTPUT_AFTER_EXIT: usize = 2 << 20;

impl Shared {
    /// Runs a command until it exits, or until the server is gone.
    pub(super) async fn run(
        &self,
        spec: &CommandSpec,
        mut send: SendStream,
        mut receive: RecvStream,
    ) -> Result<(), Disconnected> {
        let last = match process::start(spec, &self.context, &self.children) {
            Ok(process) => self.supervise(process, &mut send, &mut receive).await?,
            Err(error) => FromAgent::Failed(error.to_string()),
        };
        finish(send, &last).await
    }

    /// Forwards input and output until the command exits, or until the server is gone.
    async fn supervise(
        &self,
        process: process::Process,
        send: &mut SendStream,
        receive: &mut RecvStream,
    ) -> Result<FromAgent, Disconnected> {
        let process::Process { mut child, input, output, stderr, control } = process;
        let id = child.id();
        tracing::debug!(process = id, "session started");
        let stopped = send.stopped();
        let ended = {
            let outputs = forward_output(&mut child, output, stderr, send, &self.activity);
            let inputs = forward_input(receive, input, &control, &self.activity);
            let hung_up = async {
                self.shutdown.cancelled().await;
                control.clone().hang_up().await;
                // By now the outputs have ended, or processes that do not end hold them open.
                sleep(FINAL_FRAME_TIMEOUT).await;
            };
            tokio::select! {
                ended = outputs => ended,
                never = inputs => match never {
                    Ok(never) => match never {},
                    Err(disconnected) => Err(disconnected),
                },
                _ = stopped => Err(Disconnected),
                () = hung_up => Err(Disconnected),
            }
        };
        match ended {
            Ok(exit) => {
                tracing::debug!(process = id, ?exit, "session ended");
                if self.shutdown.is_cancelled() {
                    // Other processes of the group may still run.
                    self.tasks.spawn(control.hang_up());
                }
                Ok(FromAgent::Exit(exit))
            }
            Err(disconnected) => {
                tracing::debug!(process = id, "session hung up");
                control.hang_up().await;
                Err(disconnected)
            }
        }
    }
}

/// Sends all output, and returns how the command ended.
async fn forward_output(
    child: &mut Child,
    output: impl AsyncRead + Unpin,
    stderr: Option<impl AsyncRead + Unpin>,
    send: &mut SendStream,
    activity: &Activity,
) -> Result<Exit, Disconnected> {
    let mut output = Source::new(Some(output));
    let mut stderr = Source::new(stderr);
    let mut ended = None;
    let mut remaining = MAX_OUTPUT_AFTER_EXIT;
    loop {
        let open = output.is_open() || stderr.is_open();
        if let Some(exit) = ended
            && (!open || remaining == 0)
        {
            return Ok(exit);
        }
        let chunk = tokio::select! {
            more = output.next(), if output.is_open() => {
                more.then_some((FromAgent::Stdout(Bytes::new()), &output.chunk))
            }
            more = stderr.next(), if stderr.is_open() => {
                more.then_some((FromAgent::Stderr(Bytes::new()), &stderr.chunk))
            }
            exit = child.ended(), if ended.is_none() => {
                ended = Some(exit);
                continue;
            }
            () = sleep(OUTPUT_IDLE_TIMEOUT), if ended.is_some() => {
                remaining = 0;
                continue;
            }
        };
        let Some((empty, chunk)) = chunk else { continue };
        activity.touch();
        if ended.is_some() {
            remaining = remaining.saturating_sub(chunk.len());
        }
        write_data_frame(send, &empty, chunk, MAX_AGENT_FRAME).await?;
    }
}

/// An output, read in chunks until it ends.
struct Source<R> {
    stream: Option<R>,
    /// The last chunk that was read.
    chunk: BytesMut,
}

impl<R: AsyncRead + Unpin> Source<R> {
    fn new(stream: Option<R>) -> Self {
        Self { stream, chunk: BytesMut::new() }
    }

    fn is_open(&self) -> bool {
        self.stream.is_some()
    }

    /// Reads the next chunk; `false` at the end. Cancel safe.
    async fn next(&mut self) -> bool {
        let Some(stream) = &mut self.stream else { return pending().await };
        self.chunk.clear();
        self.chunk.reserve(MAX_CHUNK);
        let mut space = (&mut *stream).take(MAX_CHUNK as u64);
        match space.read_buf(&mut self.chunk).await {
            Ok(n) if n > 0 => return true,
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "cannot read more output"),
        }
        self.stream = None;
        false
    }
}

/// Handles frames from the server until it is gone.
async fn forward_input(
    receive: &mut RecvStream,
    input: impl AsyncWrite + Unpin,
    control: &Control,
    activity: &Activity,
) -> Result<Infallible, Disconnected> {
    let (chunks, waiting) = mpsc::channel(INPUT_QUEUE_CAPACITY);
    let written = async {
        write_input(waiting, input, control).await;
        pending().await
    };
    tokio::select! {
        disconnected = receive_frames(receive, chunks, control, activity) => disconnected,
        never = written => never,
    }
}

async fn receive_frames(
    receive: &mut RecvStream,
    chunks: mpsc::Sender<Bytes>,
    control: &Control,
    activity: &Activity,
) -> Result<Infallible, Disconnected> {
    let mut chunks = Some(chunks);
    while let Some(frame) = read_raw(receive, MAX_AGENT_FRAME).await? {
        activity.touch();
        let message = match ToAgent::from_frame(&frame) {
            Err(wire::Error::Unknown(_)) => continue,
            other => other?,
        };
        match message {
            ToAgent::Stdin(bytes) => {
                if let Some(chunks) = &chunks {
                    // The receiver outlives this loop, so this cannot fail.
                    let _ = chunks.send(bytes).await;
                }
            }
            ToAgent::StdinEof => chunks = None,
            ToAgent::Resize(size) => control.resize(size),
            ToAgent::Signal(number) => match Signal::from_named_raw(number) {
                Some(signal) => control.signal(signal),
                None => tracing::debug!(number, "unknown signal ignored"),
            },
        }
    }
    // The server has finished its half, which ends the command's stdin, but not the command.
    drop(chunks);
    pending().await
}

async fn write_input(
    mut waiting: mpsc::Receiver<Bytes>,
    input: impl AsyncWrite + Unpin,
    control: &Control,
) {
    let mut input = Some(input);
    while let Some(bytes) = waiting.recv().await {
        if let Some(open) = &mut input
            && open.write_all(&bytes).await.is_err()
        {
            // The command has closed its input, as `head` does. Discard the rest.
            input = None;
        }
    }
    if let (Some(mut input), Some(end)) = (input, control.end_of_file()) {
        let _ = input.write_all(&[end]).await;
    }
}
