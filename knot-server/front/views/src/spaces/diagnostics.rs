//! The logs and the resource usage of a space, which its home keeps.

use knot_api::{GenerationLogs, SpaceUsage, UsageSample};
use knot_core::{
    generation::Generation,
    model,
    replica::Doc,
    wire::{self, MAX_PEER_FRAME},
};
use knot_facts::{
    home_queries::{HomeQuery, HomeReply, ServiceLogQuery},
    logs::Kind,
    usage::Sample,
};
use knot_server_state::{
    app::{AgentReader, App, ReachError},
    problem::{Code, Problem},
};
use serde::Deserialize;
use tokio::{
    io::AsyncReadExt as _,
    time::{Duration, timeout},
};
use utoipa::{IntoParams, ToSchema};

/// How long a home may take to reply.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How much of a log the space's page shows, in bytes. Homes keep less than that.
const MAX_LOG_SIZE: u64 = 1 << 20;

/// The longest name of a service that is sent to a home, in bytes. A query must fit into a small frame.
const MAX_SERVICE_LEN: usize = 255;

/// Selects a log.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LogQuery {
    /// The generation, such as `1.3`; by default, the latest.
    pub generation: Option<String>,
    /// The kind of log: `provision`, or `container` (the default).
    #[serde(default)]
    pub kind: LogKind,
    /// Whether to keep the response open and send new lines as they are written.
    #[serde(default)]
    pub follow: bool,
}

impl LogQuery {
    /// Returns the query for the space's home.
    pub fn for_home(&self, space: &Doc<model::Space>, follow: bool) -> Result<HomeQuery, Problem> {
        let generation = parse_generation(self.generation.as_deref())?;
        let kind = match self.kind {
            LogKind::Provision => Kind::Provision,
            LogKind::Container => Kind::Container,
        };
        Ok(HomeQuery::Logs { space: space.id().uuid(), generation, kind, follow })
    }
}

/// Selects a log of a service.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ServiceLogOptions {
    /// The generation, such as `1.3`; by default, the latest.
    pub generation: Option<String>,
    /// Whether to keep the response open and send new lines, also after a restart of the service.
    #[serde(default)]
    pub follow: bool,
}

fn parse_generation(text: Option<&str>) -> Result<Option<Generation>, Problem> {
    let generation = text.map(str::parse::<Generation>).transpose();
    generation.map_err(|error| Problem::new(Code::MalformedRequest, error.to_string()))
}

/// The kind of a log.
#[derive(Clone, Copy, Debug, Default, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LogKind {
    /// The provisioning log: what the home did to start the space.
    Provision,
    /// The output of the space's container.
    #[default]
    Container,
}

/// Returns the generations whose logs the home of a space has kept, newest first.
pub async fn generations_of(
    app: &App,
    space: &Doc<model::Space>,
) -> Result<Vec<GenerationLogs>, Problem> {
    let (reply, _) = query_home(app, space, HomeQuery::Starts(space.id().uuid())).await?;
    let HomeReply::Starts(starts) = reply else { return Err(Problem::internal()) };
    let show = |start: knot_facts::home_queries::Start| GenerationLogs {
        generation: start.generation.to_string(),
        provision: start.provision,
        container: start.container,
    };
    Ok(starts.into_iter().map(show).collect())
}

/// Returns the resource usage of a space, from its home.
pub async fn usage_of(app: &App, space: &Doc<model::Space>) -> Result<SpaceUsage, Problem> {
    let (reply, _) = query_home(app, space, HomeQuery::Usage(space.id().uuid())).await?;
    let HomeReply::Usage(now, day) = reply else { return Err(Problem::internal()) };
    let now = now.map(|usage| show(Sample { at: knot_core::clock::Timestamp::now(), usage }));
    Ok(SpaceUsage { now, day: day.into_iter().map(show).collect() })
}

/// Returns the generation of a log, and its text so far.
pub async fn log_text(
    app: &App,
    space: &Doc<model::Space>,
    wanted: &LogQuery,
) -> Result<(String, String), Problem> {
    let query = wanted.for_home(space, false)?;
    text_of(query_home(app, space, query).await?).await
}

/// Like [`query_home`], for the log of a service.
pub async fn query_service_log(
    app: &App,
    space: &Doc<model::Space>,
    service: &str,
    wanted: &ServiceLogOptions,
) -> Result<(HomeReply, AgentReader), Problem> {
    if service.len() > MAX_SERVICE_LEN {
        return Err(Problem::new(Code::NotFound, "the space has no service with such a long name"));
    }
    let query = ServiceLogQuery {
        space: space.id().uuid(),
        service: service.to_owned(),
        generation: parse_generation(wanted.generation.as_deref())?,
        follow: wanted.follow,
    };
    let silence = "it has sent no log; try again";
    first_frame(app.reach.ask_for_service_log(space.placement.server, query), silence).await
}

/// Returns the generation and the text of a home's reply with a log that is not followed.
pub async fn text_of(
    (reply, reader): (HomeReply, AgentReader),
) -> Result<(String, String), Problem> {
    let HomeReply::Text(generation) = reply else { return Err(Problem::internal()) };
    let mut log = Vec::new();
    let read = timeout(RESPONSE_TIMEOUT, reader.take(MAX_LOG_SIZE).read_to_end(&mut log)).await;
    if !matches!(read, Ok(Ok(_))) {
        let detail = "the space's home did not send the complete log: try again";
        return Err(Problem::new(Code::AgentUnreachable, detail));
    }
    Ok((generation.to_string(), String::from_utf8_lossy(&log).into_owned()))
}

fn show(Sample { at, usage }: Sample) -> UsageSample {
    UsageSample {
        at: at.to_string(),
        millicpus: usage.millicpus,
        memory: usage.memory,
        disk: usage.disk,
    }
}

/// Sends a query to the home of a space, and returns the first frame of the reply.
pub async fn query_home(
    app: &App,
    space: &Doc<model::Space>,
    query: HomeQuery,
) -> Result<(HomeReply, AgentReader), Problem> {
    first_frame(
        app.reach.ask(space.placement.server, query),
        "it has closed the connection; try again",
    )
    .await
}

/// Reads the first frame of a home's reply. `silence` explains a reply without one.
async fn first_frame(
    asked: impl Future<Output = Result<AgentReader, ReachError>>,
    silence: &str,
) -> Result<(HomeReply, AgentReader), Problem> {
    let problem = |error: &ReachError| {
        let why = match error {
            ReachError::NoAgent { why } => why.clone(),
            error => error.to_string(),
        };
        Problem::new(
            Code::AgentUnreachable,
            format!("cannot get this from the space's home: {why}"),
        )
    };
    let reply = async {
        let mut reader = asked.await?;
        match wire::read_frame(&mut reader, MAX_PEER_FRAME).await {
            Ok(Some(reply)) => Ok((reply, reader)),
            Ok(None) => Err(ReachError::NoAgent { why: silence.to_owned() }),
            Err(error) => Err(ReachError::Failed(error.to_string())),
        }
    };
    let timed_out = || Err(ReachError::Failed("its home did not reply in time".to_owned()));
    let reply = timeout(RESPONSE_TIMEOUT, reply).await.unwrap_or_else(|_| timed_out());
    match reply.map_err(|error| problem(&error))? {
        (HomeReply::Missing(why), _) => Err(Problem::new(Code::NotFound, why)),
        reply => Ok(reply),
    }
}
