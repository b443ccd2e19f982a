//! The tool that runs a command and waits for it. A command is sent once, whatever happens to the connection.

use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _, stream::SplitStream};
use knot_api::exec::{ClientMessage, ERROR_OUTPUT, Ended, OUTPUT, Open, ServerMessage};
use knot_api::routes;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;

use super::{
    call::{Answer, Call, DEFAULT_WAIT},
    excerpt::Excerpt,
};
use crate::{
    client::{Liveness, cause},
    exit_status::shell_status,
    failure::Failure,
    websocket::{self, WebSocket, text},
};

/// How long a killed command may take to send its last output.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a command's input, in bytes. It must fit the buffers on the way, so that a signal can follow it.
const MAX_INPUT: usize = 64 << 10;
const SIGKILL: i32 = 9;

/// Returns the program and the arguments for the command line of a call.
pub(super) fn shell(call: &Call<'_>) -> Vec<String> {
    ["sh", "-c", call.arguments.text("command")].map(str::to_owned).into()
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
    let Some(socket) = call.cancel.run_until_cancelled(call.enter(open)).await else {
        return Ok(json!({}));
    };
    let (mut sink, mut stream) = socket?.split();
    let (environment, directory) = (arguments.texts("environment"), arguments.given("directory"));
    let open = Open { command: shell(call), environment, directory, terminal: None };
    let (mut stdout, mut stderr, mut is_late) = (Excerpt::default(), Excerpt::default(), false);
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
            timeout(KILL_TIMEOUT, sink.flush()).await.ok();
            call.cancel.run_until_cancelled(sleep(limit)).await;
            is_late = true;
            timeout(KILL_TIMEOUT, sink.send(text(&ClientMessage::Signal(SIGKILL)))).await.ok();
            sleep(KILL_TIMEOUT).await;
        };
        tokio::select! {
            ended = receive(&mut stream, &mut stdout, &mut stderr) => ended?,
            () = control => Ended::Signal(SIGKILL),
        }
    };
    timeout(KILL_TIMEOUT, sink.close()).await.ok();
    let next = match (is_late, stdout.is_cut() || stderr.is_cut()) {
        (true, _) => Some(
            "It was killed at its timeout. Use a longer one, or start_command for a server or a long job.",
        ),
        (_, true) => Some("The output was cut. Redirect it to a file, and search or read that."),
        _ => None,
    };
    let mut result = json!({
        "exit_code": shell_status(ended),
        "stdout": stdout.text(),
        "stderr": stderr.text(),
        "cut": stdout.is_cut() || stderr.is_cut(),
        "timed_out": is_late,
    });
    result
        .as_object_mut()
        .into_iter()
        .for_each(|all| all.extend(next.map(|next| ("next".to_owned(), next.into()))));
    Ok(result)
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
