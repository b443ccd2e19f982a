//! The tool that runs a command and waits for it. A command is sent once, whatever happens to the connection.

use std::{future::pending, time::Duration};

use knot_api::exec::{ClientMessage, Ended, Open, editors_without_terminal};
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{
    call::{Answer, Call, DEFAULT_WAIT, with},
    excerpt::Excerpt,
};
use crate::{
    carrier::Carrier,
    command_stream::{CommandStream, Event, Output},
    cp::single::Remote,
    exit_status::shell_status,
    failure::Failure,
};

/// How long the agent may take to kill a command and to report its end. With the default wait, that is under a minute.
const KILL_TIMEOUT: Duration = Duration::from_secs(7);
/// The same, including the time for which the connection waits for a resume.
const RESUME_TIMEOUT: Duration = Duration::from_secs(30);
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
    let prepare = async {
        let service = arguments.given("service");
        let command = match service {
            // Nothing can look for bash there without a command.
            Some(_) => ["sh", "-c", arguments.text("command")].map(str::to_owned).into(),
            None => shell(call).await?,
        };
        let (lasting, service) = (call.session.lasting()?, service.as_deref());
        let (mut environment, directory) =
            (arguments.texts("environment"), arguments.given("directory"));
        for (name, editor) in editors_without_terminal() {
            environment.entry(name.to_owned()).or_insert(editor);
        }
        let open = Open {
            command,
            environment,
            directory,
            terminal: None,
            timeout: Some(limit.as_secs()),
        };
        call.enter(async || CommandStream::open(lasting, call.space(), service, &open).await).await
    };
    let Some(command) = call.cancel.run_until_cancelled(prepare).await.transpose()? else {
        return Ok(json!({}));
    };
    let CommandStream { input: mut to_command, mut output, carrier } = command;
    let (mut stdout, mut stderr, began) = (Excerpt::default(), Excerpt::default(), Instant::now());
    let ended = {
        let control = async {
            // The other half reports a broken connection.
            let fed = async {
                to_command.write(input.as_bytes()).await;
                to_command.send(ClientMessage::EndOfInput(true)).await;
                pending::<()>().await;
            };
            call.cancel.run_until_cancelled(timeout(limit, fed)).await;
            // The agent keeps the time limit itself, but learns of a cancellation only by this signal.
            timeout(SEND_TIMEOUT, to_command.send(ClientMessage::Signal(SIGKILL))).await.ok();
            wait_for_kill(&carrier).await
        };
        tokio::select! {
            ended = receive(&mut output, &mut stdout, &mut stderr) => ended.map(Some),
            waited = control => waited.map(|()| None),
        }
    };
    // A connection on which the agent does not say so cannot resume either, so its end arrives without a delay.
    let is_late = matches!(ended, Ok(None))
        || output.was_killed().unwrap_or_else(|| began.elapsed() >= limit);
    drop(output);
    to_command.close().await;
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

/// Gives the agent time to report the end of a killed command. Fails if the connection has not returned by then.
async fn wait_for_kill(carrier: &Carrier) -> Result<(), Failure> {
    let waited = timeout(RESUME_TIMEOUT, carrier.sleep_while_connected(KILL_TIMEOUT)).await;
    waited.map_err(|_| lost("it has not returned in time"))
}

async fn receive(
    output: &mut Output,
    stdout: &mut Excerpt,
    stderr: &mut Excerpt,
) -> Result<Ended, Failure> {
    loop {
        match output.next().await {
            Event::Stdout(data) => stdout.add(&data),
            Event::Stderr(data) => stderr.add(&data),
            Event::Exit(ended) => return Ok(ended),
            Event::Failed(why) => return Err(Failure::could_not_run(why)),
            Event::Lost(why) => return Err(lost(&why)),
        }
    }
}

fn lost(why: &str) -> Failure {
    Failure::could_not_run(format!(
        "lost the connection to the server ({why}); the command may have run, or may still be running"
    ))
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
