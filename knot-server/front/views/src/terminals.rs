//! The terminals of a space, as its agent reports them.

use std::time::Duration;

use knot_api::terminals::{Terminal, TerminalSize};
use knot_core::{
    agent::{Open, Refusal, TerminalInfo},
    model,
    replica::Doc,
    wire::{self, MAX_AGENT_FRAME},
};
use knot_server_state::{
    app::{AgentReader, App, ReachError, agent_stream},
    problem::{Code, Problem},
};
use tokio::time::timeout;

/// How long an agent may take to send its list.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the path of the page with a terminal in a service. Neither a space's id nor a service's name needs escaping.
pub fn service_page(space: &str, service: &str) -> String {
    format!("/spaces/{space}/services/{service}/terminal")
}

/// Asks the agent of a space for its terminals.
pub async fn of_space(app: &App, space: &Doc<model::Space>) -> Result<Vec<Terminal>, Problem> {
    let mut reader = request_agent(app, space, &Open::Terminals).await?;
    let read = timeout(RESPONSE_TIMEOUT, wire::read_frame(&mut reader, MAX_AGENT_FRAME)).await;
    let Ok(Ok(Some(list))) = read else {
        let detail = "the space's agent did not respond: try again";
        return Err(Problem::new(Code::AgentUnreachable, detail));
    };
    let list: Vec<TerminalInfo> = list;
    Ok(list.into_iter().map(to_api).collect())
}

/// Sends a request to the space's agent, and returns the stream once the agent has accepted it.
pub async fn request_agent(
    app: &App,
    space: &Doc<model::Space>,
    open: &Open,
) -> Result<AgentReader, Problem> {
    let ready = agent_stream::open_ready(&*app.reach, space.id(), open).await;
    let session = ready.map_err(|error| {
        let code = match &error {
            agent_stream::Error::Reach(ReachError::NotRunning) => Code::NotRunning,
            agent_stream::Error::Reach(_) => Code::AgentUnreachable,
            agent_stream::Error::Refused { refusal: Refusal::NotFound, .. } => Code::NotFound,
            agent_stream::Error::Refused { .. } => Code::InvalidValue,
        };
        Problem::new(code, error.to_string())
    })?;
    Ok(session.reader)
}

fn to_api(info: TerminalInfo) -> Terminal {
    let TerminalInfo { id, name, command, size, viewers, since, creator: _ } = info;
    let size = TerminalSize { columns: size.columns, rows: size.rows };
    Terminal { id, name, command, size, viewers, since: since.to_string() }
}
