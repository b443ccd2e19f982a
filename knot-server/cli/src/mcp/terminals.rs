//! The tools for commands that outlast a call. They run in terminals, which the space's owner can watch.

use knot_api::routes;
use knot_api::terminals::{CreateTerminal, Terminal, TerminalList};
use serde_json::json;
use uuid::Uuid;

use super::{
    call::{Answer, Call, repeat},
    commands::shell,
    jobs::{self, Job},
    viewer::Viewer,
};
use crate::failure::{Exit, Failure};

/// Maximum size of the input of one call, in bytes. A terminal drops the rest of a longer line.
const MAX_INPUT: usize = 4_000;
/// Maximum length of a name or a command in the list, in characters.
const MAX_SHOWN: usize = 200;

pub(super) async fn start(call: &Call<'_>) -> Answer {
    let id = Uuid::new_v4();
    match call.cancel.run_until_cancelled(create(call, id)).await {
        Some(answer) => answer,
        // The client will never get the id.
        None => end(call, id).await.map(|()| json!({})),
    }
}

async fn create(call: &Call<'_>, terminal: Uuid) -> Answer {
    let arguments = &call.arguments;
    let mut environment = arguments.texts("environment");
    for pager in ["PAGER", "GIT_PAGER"] {
        environment.entry(pager.to_owned()).or_insert_with(|| "cat".to_owned());
    }
    let mut viewer = Viewer::new(terminal);
    viewer.create = Some(CreateTerminal {
        name: arguments.text("name").to_owned(),
        command: shell(call).await?,
        environment,
        directory: arguments.given("directory"),
        job: true,
    });
    let space = call.read_space().await?.value.id;
    let result = match call.enter(async || viewer.watch(call, call.timeout(1)).await).await {
        Ok(result) => result,
        Err(failure) => return Err(call.explain(failure).await),
    };
    let [name, command] = ["name", "command"]
        .map(|argument| arguments.text(argument).chars().take(MAX_SHOWN).collect::<String>());
    call.session.jobs.add(space, Job { terminal, name, command, running: true, cause: None });
    Ok(result)
}

pub(super) async fn read(call: &Call<'_>) -> Answer {
    follow(call, find(call).await?, Vec::new(), 10).await
}

pub(super) async fn stop(call: &Call<'_>) -> Answer {
    let terminal = find(call).await?;
    end(call, terminal).await?;
    follow(call, terminal, Vec::new(), 10).await
}

pub(super) async fn send_input(call: &Call<'_>) -> Answer {
    // The Enter key sends a carriage return.
    let input = call.arguments.text("text").replace("\r\n", "\r").replace('\n', "\r");
    if input.len() > MAX_INPUT {
        return Err(Failure::usage(format!(
            "`text` has more than {MAX_INPUT} bytes: use write_file"
        )));
    }
    follow(call, find(call).await?, input.into_bytes(), 1).await
}

pub(super) async fn list(call: &Call<'_>) -> Answer {
    let commands = all(call).await?;
    Ok(json!({ "commands": commands }))
}

/// Watches an existing command. It does not start a stopped space, which no longer has the command.
async fn follow(call: &Call<'_>, terminal: Uuid, input: Vec<u8>, default_wait: u64) -> Answer {
    let mut viewer = Viewer::new(terminal);
    viewer.input = input;
    let failure = match repeat(async || viewer.watch(call, call.timeout(default_wait)).await).await
    {
        Err(failure) if !failure.is_transient() && failure.exit() != Exit::NotAllowed => failure,
        answer => return answer,
    };
    let current = call.stop_cause().await;
    Err(call.session.jobs.cause(terminal).or(current).map_or(failure, |cause| {
        Failure::operation(format!(
            "the command and its output are gone: {cause}; start the command again once the space runs"
        ))
    }))
}

async fn end(call: &Call<'_>, terminal: Uuid) -> Result<(), Failure> {
    // A change goes to one server only. This read finds one that reaches the space.
    call.client.bytes(&routes::LIST_TERMINALS.at([call.space()]), &[]).await.ok();
    let target = routes::END_TERMINAL.at([call.space(), &terminal.to_string()]);
    match call.client.delete(&target).await {
        // It has ended by itself, or with its space.
        Err(failure) if failure.exit() == Exit::NotFound || failure.has_code("not_running") => {
            Ok(())
        }
        ended => ended,
    }
}

/// Returns the id for the argument `terminal`.
async fn find(call: &Call<'_>) -> Result<Uuid, Failure> {
    let name = call.arguments.text("terminal");
    match Uuid::parse_str(name) {
        Ok(id) => Ok(id),
        Err(_) => jobs::find(&all(call).await?, name),
    }
}

async fn all(call: &Call<'_>) -> Result<Vec<Job>, Failure> {
    let space = call.read_space().await?.value.id;
    let target = routes::LIST_TERMINALS.at([call.space()]);
    let running = match repeat(async || call.client.get::<TerminalList>(&target).await).await {
        Err(failure) if failure.has_code("not_running") => Vec::new(),
        list => list?.value.terminals,
    };
    let job = |Terminal { id, name, command, .. }: Terminal| Job {
        terminal: id,
        name,
        command,
        running: true,
        cause: None,
    };
    Ok(call.session.jobs.merge(&space, running.into_iter().map(job).collect()))
}
