//! Runs programs in containers.

use std::{future::ready, io, time::Duration};

use bollard::{container::LogOutput, exec::StartExecResults, models::ExecConfig};
use futures_util::StreamExt as _;
use knot_core::backoff::Backoff;
use knot_engine::CommandStream;
use tokio::time::sleep;
use tokio_util::io::StreamReader;

use super::{Client, EngineResult, failure::refusal, query, within};

/// The waits between questions whether a program has ended. Most end together with their output.
const POLLS: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(25));
/// How much of its output is kept, in bytes.
const MAX_OUTPUT: usize = 1 << 10;

/// Runs a program as root. Returns the end of its output, as an error if it has failed.
pub(crate) async fn as_root(
    client: &Client,
    container: &str,
    command: &[String],
    limit: Duration,
) -> EngineResult<Result<String, String>> {
    let root = ExecConfig { user: Some("0".to_owned()), ..ExecConfig::default() };
    let (status, output) = run(client, container, command, root, limit).await?;
    Ok(if status == 0 { Ok(output) } else { Err(output) })
}

/// Runs a program in a container. Returns its exit status, and the end of its output.
pub(crate) async fn run(
    client: &Client,
    container: &str,
    command: &[String],
    like: ExecConfig,
    limit: Duration,
) -> EngineResult<(i64, String)> {
    let (cmd, attached) = (Some(command.to_vec()), Some(true));
    let config = ExecConfig { cmd, attach_stdout: attached, attach_stderr: attached, ..like };
    within(limit, attend(client, container, config)).await
}

/// Starts a program, and returns its stdout and its stdin. Its stdin ends when both are dropped.
pub(crate) async fn attach(
    client: &Client,
    container: &str,
    like: ExecConfig,
) -> EngineResult<CommandStream> {
    let on = Some(true);
    let config = ExecConfig { attach_stdin: on, attach_stdout: on, attach_stderr: on, ..like };
    let id = query(client.api.create_exec(container, config)).await?.id;
    let started = query(client.api.start_exec(&id, None)).await?;
    let StartExecResults::Attached { output, input } = started else {
        return Err(refusal("the engine has not attached the program"));
    };
    let stdout = output.filter_map(|chunk| {
        ready(match chunk {
            Ok(LogOutput::StdOut { message }) => Some(Ok(message)),
            Ok(_) => None,
            Err(failure) => Some(Err(io::Error::other(failure))),
        })
    });
    let stream: CommandStream = (Box::pin(StreamReader::new(stdout)), input);
    Ok(stream)
}

async fn attend(
    client: &Client,
    container: &str,
    config: ExecConfig,
) -> EngineResult<(i64, String)> {
    let (id, mut last) = (client.api.create_exec(container, config).await?.id, Vec::new());
    // Podman 4 never notices the end of a command that is not attached.
    if let StartExecResults::Attached { mut output, .. } = client.api.start_exec(&id, None).await? {
        while let Some(Ok(chunk)) = output.next().await {
            last.extend_from_slice(chunk.as_ref());
            last.drain(..last.len().saturating_sub(MAX_OUTPUT));
        }
    }
    let output = String::from_utf8_lossy(&last).into_owned();
    let mut polls = POLLS;
    loop {
        let found = query(client.api.inspect_exec(&id)).await?;
        match found.exit_code.filter(|_| found.running != Some(true)) {
            Some(status) => return Ok((status, output)),
            None => sleep(polls.next_delay()).await,
        }
    }
}
