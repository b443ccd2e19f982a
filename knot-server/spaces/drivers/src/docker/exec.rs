//! Runs programs in containers.

use std::time::Duration;

use bollard::{exec::StartExecResults, models::ExecConfig};
use futures_util::StreamExt as _;
use tokio::time::sleep;

use super::{RESPONSE_TIMEOUT, failure::with_timeout, flavour::Client, protocol::EngineResult};

/// How often to ask whether a program has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How much of its output is kept, in bytes.
const MAX_OUTPUT: usize = 1 << 10;

/// Returns the settings with which a program runs as root.
pub(super) fn as_root() -> ExecConfig {
    ExecConfig { user: Some("0".to_owned()), ..ExecConfig::default() }
}

/// Runs a program in a container. Returns the end of its output, as an error if it has failed.
pub(super) async fn run(
    client: &Client,
    container: &str,
    command: &[String],
    like: ExecConfig,
) -> EngineResult<Result<String, String>> {
    let (status, output) = run_for_status(client, container, command, like).await?;
    Ok(if status == 0 { Ok(output) } else { Err(output) })
}

/// Runs a program in a container. Returns its exit status, and the end of its output.
pub(super) async fn run_for_status(
    client: &Client,
    container: &str,
    command: &[String],
    like: ExecConfig,
) -> EngineResult<(i64, String)> {
    let (cmd, attached) = (Some(command.to_vec()), Some(true));
    let config = ExecConfig { cmd, attach_stdout: attached, attach_stderr: attached, ..like };
    let (id, mut last) = (client.api.create_exec(container, config).await?.id, Vec::new());
    // Podman 4 never notices the end of a command that is not attached.
    if let StartExecResults::Attached { mut output, .. } = client.api.start_exec(&id, None).await? {
        while let Some(Ok(chunk)) = output.next().await {
            last.extend_from_slice(chunk.as_ref());
            last.drain(..last.len().saturating_sub(MAX_OUTPUT));
        }
    }
    let output = String::from_utf8_lossy(&last).into_owned();
    loop {
        let found = with_timeout(RESPONSE_TIMEOUT, client.api.inspect_exec(&id)).await?;
        match found.exit_code.filter(|_| found.running != Some(true)) {
            Some(status) => return Ok((status, output)),
            None => sleep(POLL_INTERVAL).await,
        }
    }
}
