//! The tool that runs a command and waits for it. A command is sent once, whatever happens to the connection.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _, stream::SplitStream};
use knot_api::exec::{ClientMessage, ERROR_OUTPUT, Ended, OUTPUT, Open, ServerMessage};
use knot_api::routes;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tokio_tungstenite::tungstenite::Message;

use super::{
    call::{Answer, Call, DEFAULT_WAIT, with},
    excerpt::Excerpt,
};
use crate::{
    client::{Liveness, cause},
    cp::single::Remote,
    exit_status::shell_status,
    failure::Failure,
    websocket::{self, WebSocket, text},
};

/// How long the agent may take to kill a command and to report its end. With the default wait, that is under a minute.
const KILL_TIMEOUT: Duration = Duration::from_secs(7);
/// How long a message may take to leave.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a command's input, in bytes. It must fit the buffers on the way, so that a signal can follow it.
const MAX_INPUT: usize = 64 << 10;
const SIGKILL: i32 = 9;
/// The usual paths of bash, for which models write their commands.
const BASH: [&str; 3] = ["/bin/bash", "/usr/bin/bash", "/usr/local/bin/bash"];

/// Returns the program and the arguments for the command line of a call.
pub(super) async fn shell(call: &Call<'_>) -> Result<Vec<String>, Failure> {
    let known = call.session.shells.borrow().get(call.space()).copied();
    let find = async || match find_bash(call).await {
        Err(failure) if failure.is_transient() || failure.has_code("not_running") => Err(failure),
        // Commands may work although files do not.
        found => Ok(found.ok().flatten().unwrap_or("sh")),
    };
    let program = match known {
        Some(program) => program,
        None => call.enter(find).await?,
    };
    call.session.shells.borrow_mut().insert(call.space().to_owned(), program);
    Ok([program, "-c", call.arguments.text("command")].map(str::to_owned).into())
}

/// Looks for bash among the files, so that the space's owner sees only the commands of the model.
async fn find_bash(call: &Call<'_>) -> Result<Option<&'static str>, Failure> {
    let find = async |files: &mut Remote| -> Result<Option<&'static str>, Failure> {
        for path in BASH {
            if files.is_program(path).await? {
                return Ok(Some(path));
            }
        }
        Ok(None)
    };
    Remote::with(call.client, call.space(), find).await
}

pub(super) async fn run(call: &Call<'_>) -> Answer {
    let (arguments, limit) = (&call.arguments, call.timeout(DEFAULT_WAIT));
    let input = arguments.text("stdin");
    if input.len() > MAX_INPUT {
        return Err(Failure::usage(format!(
            "`stdin` has more than {MAX_INPUT} bytes: use write_file"
        )));
    }
    let open = async || {
        websocket::open(call.client, &routes::RUN_COMMAND.at([call.space()]), &[], Liveness::Gone)
            .await
    };
    let prepare = async { Ok::<_, Failure>((shell(call).await?, call.enter(open).await?)) };
    let Some((command, socket)) = call.cancel.run_until_cancelled(prepare).await.transpose()?
    else {
        return Ok(json!({}));
    };
    let (mut sink, mut stream) = socket.split();
    let (environment, directory) = (arguments.texts("environment"), arguments.given("directory"));
    let open =
        Open { command, environment, directory, terminal: None, timeout: Some(limit.as_secs()) };
    let (mut stdout, mut stderr, began) = (Excerpt::default(), Excerpt::default(), Instant::now());
    let ended = {
        let control = async {
            let input = (!input.is_empty()).then(|| Message::binary(input.as_bytes().to_vec()));
            // The other half reports a broken connection.
            for message in [Some(text(&open)), input, Some(text(&ClientMessage::EndOfInput(true)))]
                .into_iter()
                .flatten()
            {
                sink.feed(message).await.ok();
            }
            timeout(SEND_TIMEOUT, sink.flush()).await.ok();
            call.cancel.run_until_cancelled(sleep(limit)).await;
            // An older agent or server ignores the time limit.
            timeout(SEND_TIMEOUT, sink.send(text(&ClientMessage::Signal(SIGKILL)))).await.ok();
            sleep(KILL_TIMEOUT).await;
        };
        tokio::select! {
            ended = receive(&mut stream, &mut stdout, &mut stderr) => ended.map(Some),
            () = control => Ok(None),
        }
    };
    let is_late = began.elapsed() >= limit;
    timeout(SEND_TIMEOUT, sink.close()).await.ok();
    let ended = match ended {
        Ok(ended) => ended,
        Err(failure) => return Err(call.explain(failure).await),
    };
    let (exit_code, is_cut) = (ended.map(shell_status), stdout.is_cut() || stderr.is_cut());
    let stop_cause = if exit_code == Some(0) { None } else { call.stop_cause().await };
    let answer = json!({
        "exit_code": exit_code,
        "stdout": stdout.text(),
        "stderr": stderr.text(),
        "cut": is_cut,
        "timed_out": is_late,
    });
    Ok(with(
        answer,
        [("cause", json!(stop_cause)), ("next", json!(advice(ended, is_late, is_cut)))],
    ))
}

/// Returns what to do about a result. `ended` is `None` if the agent has reported no end.
fn advice(ended: Option<Ended>, is_late: bool, is_cut: bool) -> Option<&'static str> {
    match ended {
        None => Some(
            "It has not ended at its timeout, and may still be running. Check with `ps`, or call start_space with `restart`.",
        ),
        Some(Ended::Signal(SIGKILL)) if is_late => {
            Some("It was killed at its timeout. Use start_command for a server or a long job.")
        }
        Some(_) if is_late => Some(
            "The shell has ended by itself, but the timeout may have killed its background programs. Use start_command for those.",
        ),
        Some(_) => {
            is_cut.then_some("The output was cut. Redirect it to a file, and search or read that.")
        }
    }
}

async fn receive(
    stream: &mut SplitStream<WebSocket>,
    stdout: &mut Excerpt,
    stderr: &mut Excerpt,
) -> Result<Ended, Failure> {
    let lost = |why: &str| {
        Failure::could_not_run(format!(
            "lost the connection to the server ({why}); the command may have run, or may still be running"
        ))
    };
    loop {
        match stream
            .next()
            .await
            .ok_or_else(|| lost("it was closed"))?
            .map_err(|error| lost(&cause(&error)))?
        {
            Message::Binary(data) => match data.split_first() {
                Some((&OUTPUT, data)) => stdout.add(data),
                Some((&ERROR_OUTPUT, data)) => stderr.add(data),
                _ => {}
            },
            Message::Text(last) => {
                return match serde_json::from_str(&last)
                    .map_err(|_| lost("it sent an unknown message"))?
                {
                    ServerMessage::Exit(ended) => Ok(ended),
                    ServerMessage::Failed(why) => Err(Failure::could_not_run(why)),
                };
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_command_counts_as_killed_only_if_the_agent_reports_that() {
        for (ended, words) in [
            (Some(Ended::Signal(SIGKILL)), "was killed"),
            (Some(Ended::Code(0)), "ended by itself"),
            (None, "may still be running"),
        ] {
            assert!(advice(ended, true, false).unwrap().contains(words), "{ended:?}");
        }
    }
}
