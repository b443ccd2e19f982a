//! `knot mcp`: serves the Model Context Protocol on stdin and stdout, so that a coding agent can use spaces.
//!
//! It is a client of the HTTP API like every other command, with the same failover. The token decides what it
//! may do. The protocol needs four methods, so this module has them itself. The crate `rmcp` would add a tree
//! of dependencies, and needs futures that can move between threads, which those of the client cannot.

mod arguments;
mod call;
mod commands;
mod excerpt;
mod files;
mod ports;
mod rpc;
mod spaces;
mod terminals;
mod tools;

use std::{collections::HashMap, io, pin::pin, time::Duration};

use clap::Args;
use futures_util::{Stream, StreamExt as _, stream, stream::FuturesUnordered};
use knot_api::Confinement;
use knot_api::routes;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use self::rpc::Incoming;
use crate::{
    client::Client,
    context::Context,
    failure::{Exit, Failure},
};

/// Maximum size of a message, in bytes.
const MAX_MESSAGE: u64 = 16 << 20;
/// Maximum number of calls at the same time.
const MAX_CALLS: usize = 64;
/// How long calls may still take after the end of stdin, and then to end their commands.
const LAST_CALLS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct Mcp {
    /// Also accept a token that is not confined; the coding agent can then use all your spaces
    #[arg(long)]
    unconfined: bool,
}

/// Serves requests until stdin ends.
pub(crate) async fn run(context: &Context, options: Mcp) -> Result<(), Failure> {
    let client = context.client()?;
    let limits = match client.get::<Confinement>(&routes::GET_CONFINEMENT.at([])).await {
        Ok(response) => Some(response.value),
        Err(failure) if failure.exit() != Exit::NotFound => return Err(failure),
        Err(_) if options.unconfined => None,
        Err(_) => {
            return Err(Failure::usage(
                "this token is not confined, so a coding agent could use all your spaces and secrets: set KNOT_TOKEN \
                 to one from `knot token create NAME --confined --template TEMPLATE`, or add --unconfined",
            ));
        }
    };
    client.discover_servers().await;
    serve(&client, &tools::instructions(limits.as_ref()))
        .await
        .map_err(|error| Failure::output(&error))
}

async fn serve(client: &Client, instructions: &str) -> io::Result<()> {
    let (mut lines, mut calls) = (pin!(lines()), FuturesUnordered::new());
    let (stop, mut cancels) = (CancellationToken::new(), HashMap::new());
    loop {
        let line = tokio::select! {
            line = lines.next() => line,
            Some((id, result)) = calls.next() => {
                cancels.remove(&id);
                reply(&id, result).await?;
                continue;
            }
        };
        match line.map(|line| rpc::read(line.as_deref(), instructions, tools::list)) {
            None => break,
            Some(Incoming::Nothing) => {}
            Some(Incoming::Reply(reply)) => send(&reply).await?,
            Some(Incoming::Cancel(id)) => {
                cancels.get(&id).into_iter().for_each(CancellationToken::cancel)
            }
            Some(Incoming::Call { id, .. }) if calls.len() >= MAX_CALLS => {
                let why = format!(
                    "{MAX_CALLS} calls are under way: wait for one of them, and call again"
                );
                reply(&id, Some(Ok(call::result(Err(Failure::operation(why)))))).await?;
            }
            Some(Incoming::Call { id, name, arguments }) => {
                let cancel = stop.child_token();
                cancels.insert(id.clone(), cancel.clone());
                calls.push(async move {
                    let result = tools::call(client, &name, arguments, &cancel).await;
                    // Nobody waits for a cancelled call.
                    (id, Some(result).filter(|_| !cancel.is_cancelled()))
                });
            }
        }
    }
    while let Ok(Some((id, result))) = timeout(LAST_CALLS_TIMEOUT, calls.next()).await {
        reply(&id, result).await?;
    }
    stop.cancel();
    timeout(LAST_CALLS_TIMEOUT, calls.count()).await.ok();
    Ok(())
}

/// Returns the lines of stdin, and `None` for each one that is too long.
fn lines() -> impl Stream<Item = Option<Vec<u8>>> {
    stream::unfold(BufReader::new(tokio::io::stdin()), |mut input| async {
        let (mut line, mut fits) = (Vec::new(), true);
        while (&mut input).take(MAX_MESSAGE).read_until(b'\n', &mut line).await.ok()? as u64
            == MAX_MESSAGE
            && !line.ends_with(b"\n")
        {
            (line, fits) = (Vec::new(), false);
        }
        (!line.is_empty()).then(|| (fits.then_some(line), input))
    })
}

async fn reply(id: &Value, result: Option<Result<Value, String>>) -> io::Result<()> {
    match result {
        Some(Ok(result)) => send(&json!({ "jsonrpc": "2.0", "id": id, "result": result })).await,
        Some(Err(why)) => send(&rpc::error(id, rpc::INVALID_PARAMETERS, &why)).await,
        None => Ok(()),
    }
}

async fn send(message: &Value) -> io::Result<()> {
    let mut stdout = tokio::io::stdout();
    stdout.write_all(format!("{message}\n").as_bytes()).await?;
    stdout.flush().await
}
