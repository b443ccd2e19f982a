//! Opens the stream for a command in a service, and counts that command as use of its space.
//!
//! The stream leads through the space's home and its engine. If it led through the space, each program there could read
//! the secrets of a template's service, and leave no record.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use knot_core::{
    agent::{Answer, Command, CommandSpec, MAX_CHUNK, Open, window},
    id::Id,
    model::Space,
    replica::Doc,
    wire::{MAX_AGENT_FRAME, read_frame},
};
use knot_server_state::app::{AgentReader, AgentWriter, App, ReachError, agent_stream};
use tokio::{
    io::{duplex, split},
    time::{sleep, timeout},
};
use tokio_util::{io::InspectReader, task::AbortOnDropHandle};
use uuid::Uuid;

/// How long a home may take to respond. Clients wait for a minute.
const OPEN_TIMEOUT: Duration = Duration::from_secs(40);
/// How often to tell the space's agent about a use that lasts.
const USE_INTERVAL: Duration = Duration::from_secs(5);

/// Tells the space's agent that the space is in use.
pub async fn note_use(app: &App, space: Id<Space>) -> Result<(), ReachError> {
    // The agents of all releases count this as use, and it changes nothing.
    let request = Open::Rename { terminal: Uuid::nil(), name: String::new() };
    agent_stream::open(&*app.reach, space, &request).await.map(drop)
}

/// Opens a stream on which the caller sends `run`. An error is a message for the user.
pub async fn open(
    app: &App,
    space: &Doc<Space>,
    service: &str,
    run: &CommandSpec,
) -> Result<(AgentReader, AgentWriter), String> {
    let opened = timeout(OPEN_TIMEOUT, async {
        let opening =
            app.reach.open_service(space.placement.server, space.id(), service.to_owned());
        let (mut reader, writer) = opening.await?;
        match read_frame(&mut reader, MAX_AGENT_FRAME).await {
            Ok(Some(Answer::Ready)) => Ok((reader, writer)),
            Ok(Some(Answer::Refused { why, .. })) => Err(why),
            _ => Err("the space's home has closed the stream; try again".to_owned()),
        }
    });
    let late = "the space's home has not responded in time; try again";
    match opened.await.unwrap_or_else(|_| Err(late.to_owned())) {
        Ok((reader, writer)) => {
            let (reader, writer) = limit_input(reader, writer);
            Ok((count_use(app.clone(), space.id(), run, reader), writer))
        }
        Err(why) => Err(format!("cannot run a command in service {service}: {why}")),
    }
}

/// Holds back input that the service has no room for, so that nothing delays the end of the stream. The stream ends
/// when the returned reader is dropped.
fn limit_input(reader: AgentReader, writer: AgentWriter) -> (AgentReader, AgentWriter) {
    let (ours, theirs) = duplex(MAX_CHUNK);
    let task = AbortOnDropHandle::new(tokio::spawn(window::connect(theirs, reader, writer)));
    let (reader, writer) = split(ours);
    let reader = InspectReader::new(reader, move |_: &[u8]| {
        let _owned = &task;
    });
    (Box::new(reader), Box::new(writer))
}

/// Counts a command as use until the returned reader is dropped. A shell on a terminal counts only while it prints.
fn count_use(app: App, space: Id<Space>, run: &CommandSpec, reader: AgentReader) -> AgentReader {
    let is_awaited = run.terminal.is_none() || run.command != Command::Login;
    let has_printed = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&has_printed);
    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            sleep(USE_INTERVAL).await;
            if seen.swap(false, Relaxed) || is_awaited {
                note_use(&app, space).await.ok();
            }
        }
    }));
    Box::new(InspectReader::new(reader, move |_: &[u8]| {
        let _owned = &task;
        has_printed.store(true, Relaxed);
    }))
}
