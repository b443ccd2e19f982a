//! The running agent, from start to stop: its connections, sessions, scripts and main command.

use std::{
    collections::HashMap,
    io,
    net::IpAddr,
    process::Stdio,
    sync::Arc,
    time::{Duration, Instant},
};

use knot_protocol::agent::{
    Command, CommandSpec, Hello, MonitorConfig, Report, SHUTDOWN_LIMIT, STARTUP_LIMIT,
    ServerAddress, Startup,
};
use knot_protocol::version::Protocols;
use rand::RngExt as _;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, watch},
    task::{self, JoinSet},
    time::{sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    activity::Activity,
    children::{Child, Children, GRACE, hang_up, in_own_group},
    enrol,
    forwards::{Forwards, ServerLinks},
    helper,
    launch::Settings,
    link::{self, Dialler, Event},
    links::{Action, Input, Links},
    log_receiver::LogReceiver,
    monitor::{self, Monitor},
    process,
    program::CommandContext,
    script::{self, Shell},
    sessions::Sessions,
};

/// How long sessions may take to end when the agent stops: [`GRACE`] after the hangup, and time to
/// send the remaining output.
const SESSIONS_TIMEOUT: Duration = GRACE.saturating_add(Duration::from_secs(2));
/// How long the agent waits for its connections to close when it stops.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long other servers may take to learn of a new key. Until then, failed links are expected.
const KEY_SPREAD_TIME: Duration = Duration::from_secs(2);
/// Capacity of the queue of link events.
const EVENT_QUEUE_CAPACITY: usize = 16;

/// The agent cannot run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The async runtime or the signal handlers failed.
    #[error("cannot start the async runtime or handle signals: {0}")]
    Runtime(#[source] io::Error),
    /// The agent could not register its key.
    #[error(transparent)]
    Enrol(#[from] enrol::Error),
    /// No UDP socket could be opened.
    #[error("cannot open a UDP socket in this space: {0}")]
    Socket(#[source] io::Error),
}

/// Runs the agent until SIGTERM or SIGINT, then stops within a bounded time.
///
/// # Errors
/// Fails if the system refuses a socket or a signal handler, or if the agent cannot enrol.
pub async fn run(settings: Settings) -> Result<(), Error> {
    let Settings { mut launch, secret, command, trees, mut environment } = settings;
    ServerAddress::replace_loopback(&mut launch.servers, launch.host);
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Runtime)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Runtime)?;
    // The handler does nothing, but under `nohup` SIGHUP would otherwise be ignored, and sessions
    // would inherit that. They do not inherit handlers.
    let _hangup = signal(SignalKind::hangup()).map_err(Error::Runtime)?;
    let endpoint = link::endpoint().map_err(Error::Socket)?;
    if launch.helper {
        tokio::select! {
        () = helper::run(&endpoint, &secret, &launch.servers, &trees) => {}
        _ = terminate.recv() => {}
        }
        return Ok(());
    }
    let children = Children::default();
    let home = monitor::home(&environment);
    let log_receiver = LogReceiver::bind().await;
    log_receiver.export_addresses(&mut environment);
    let context = CommandContext::new(launch.name.clone(), environment);
    let activity = Activity::new(Instant::now());
    let sessions = Sessions::new(context.clone(), children.clone(), activity.clone(), trees);
    let shell = Shell { context, children: children.clone() };
    let (events, incoming) = mpsc::channel(EVENT_QUEUE_CAPACITY);
    let (report_updates, reports) = watch::channel(Report::default());
    let (config_updates, config) = watch::channel(MonitorConfig::default());
    let (startup_updates, startup) = watch::channel(Startup::default());
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let hello = Hello {
        space: launch.space,
        generation: launch.generation,
        version,
        protocol: Protocols::AGENT,
    };
    tracing::info!(generation = %launch.generation, "agent started");
    let server_links = ServerLinks::default();
    let forwards = Forwards {
        config: config.clone(),
        server_links: server_links.clone(),
        activity: activity.clone(),
    };
    let links = async {
        let key = enrol::enrol(&secret, launch.generation, &launch.servers, &endpoint).await?;
        let dialler = Dialler {
            key,
            hello,
            endpoint: endpoint.clone(),
            sessions: sessions.clone(),
            events,
            reports,
            config_updates,
            server_links,
        };
        match keep_links(Arc::new(dialler), launch.servers.clone(), launch.host, incoming).await {}
    };
    let health_command = launch.health_command.clone();
    let monitor = Monitor {
        activity,
        config,
        startup,
        report_updates,
        shell: shell.clone(),
        health_command,
        home,
    };

    // The first token cancels a running startup script, the second one everything else.
    let (cancel_startup, stop) = (CancellationToken::new(), CancellationToken::new());
    let work = async {
        if start_up(&shell, &launch.startup_script, &startup_updates, &cancel_startup).await {
            main_command(&command, &shell, &stop).await;
        }
    };
    let shutdown = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("agent stopping");
        cancel_startup.cancel();
        if *startup_updates.borrow() == Startup::Done {
            shut_down(&shell, &launch.shutdown_script).await;
        }
        stop.cancel();
        sessions.end(SESSIONS_TIMEOUT).await;
    };
    let lifetime = async {
        tokio::join!(shutdown, work);
    };
    let result = tokio::select! {
        () = lifetime => Ok(()),
        reaped = children.reap() => reaped.map_err(Error::Runtime),
        failed = links => failed,
        never = monitor.run() => match never {},
        never = log_receiver.run(tokio::io::stderr()) => match never {},
        never = forwards.run() => match never {},
    };
    endpoint.close(quinn::VarInt::from_u32(0), b"the space is stopping");
    let _ = timeout(CLOSE_TIMEOUT, endpoint.wait_idle()).await;
    result
}

/// Keeps the connections that [`Links`] asks for.
async fn keep_links(
    dialler: Arc<Dialler>,
    servers: Vec<ServerAddress>,
    host: Option<IpAddr>,
    mut incoming: mpsc::Receiver<Event>,
) -> std::convert::Infallible {
    let mut links = Links::new(rand::rng().random());
    let mut tasks = Tasks {
        dialler,
        enrolled: Instant::now(),
        running: JoinSet::new(),
        by_task: HashMap::new(),
    };
    let mut input = Input::Listed(None, servers);
    loop {
        for action in links.handle(input, Instant::now()) {
            tasks.act(action);
        }
        let deadline = links.deadline();
        let due = sleep_until(deadline.unwrap_or_else(Instant::now).into());
        input = tokio::select! {
            Some(event) = incoming.recv() => match event {
                Event::Linked(id, key) => Input::Linked(id, key),
                Event::Draining(id) => Input::Draining(id),
                Event::LinkCount(count) => Input::LinkCount(count),
                Event::Listed(by, mut servers) => {
                    ServerAddress::replace_loopback(&mut servers, host);
                    Input::Listed(Some(by), servers)
                }
            },
            Some(lost) = tasks.ended() => Input::Lost(lost),
            () = due, if deadline.is_some() => Input::Tick,
        };
    }
}

/// The tasks that each serve one connection.
struct Tasks {
    dialler: Arc<Dialler>,
    /// When a server accepted the agent's key.
    enrolled: Instant,
    running: JoinSet<()>,
    by_task: HashMap<task::Id, (Uuid, CancellationToken)>,
}

impl Tasks {
    fn act(&mut self, action: Action) {
        match action {
            Action::Dial(server) => {
                let (dialler, close) = (Arc::clone(&self.dialler), CancellationToken::new());
                let (id, closed) = (server.id, close.clone());
                let enrolled = self.enrolled;
                let task = self.running.spawn(async move {
                    match dialler.link(&server, &closed).await {
                        Ok(()) => tracing::debug!(server = %server.id, "link closed"),
                        Err(error) if enrolled.elapsed() < KEY_SPREAD_TIME => {
                            tracing::debug!(server = %server.id, %error, "link not accepted yet");
                        }
                        Err(error) => {
                            tracing::warn!(server = %server.id, address = %server.address, %error,
                                "link failed");
                        }
                    }
                });
                self.by_task.insert(task.id(), (id, close));
            }
            Action::Close(id) => {
                for (_, close) in self.by_task.values().filter(|(server, _)| *server == id) {
                    close.cancel();
                }
            }
        }
    }

    /// Returns the server of the next link that ends, even if its task panicked.
    async fn ended(&mut self) -> Option<Uuid> {
        let task = match self.running.join_next_with_id().await? {
            Ok((task, ())) => task,
            Err(error) => error.id(),
        };
        self.by_task.remove(&task).map(|(server, _)| server)
    }
}

/// Runs the startup script, if any, and publishes the result. Returns whether the main command may
/// start.
async fn start_up(
    shell: &Shell,
    script: &str,
    startup: &watch::Sender<Startup>,
    cancel: &CancellationToken,
) -> bool {
    let outcome = if script.is_empty() {
        Startup::Done
    } else {
        tracing::info!("startup script started");
        match shell.run(script, STARTUP_LIMIT, true, cancel).await {
            Ok(_) => Startup::Done,
            // The agent is stopping, so the script has neither succeeded nor failed.
            Err(script::Error::Cancelled) => return false,
            Err(error) => {
                tracing::error!(%error, "startup script failed");
                Startup::Failed(error.to_string())
            }
        }
    };
    let done = outcome == Startup::Done;
    startup.send_replace(outcome);
    done
}

/// Runs the shutdown script, if any.
async fn shut_down(shell: &Shell, script: &str) {
    if script.is_empty() {
        return;
    }
    tracing::info!("shutdown script started");
    let never_cancelled = CancellationToken::new();
    if let Err(error) = shell.run(script, SHUTDOWN_LIMIT, true, &never_cancelled).await {
        tracing::error!(%error, "shutdown script failed");
    }
}

/// Runs the space's main command, if any, and hangs it up when the agent stops.
async fn main_command(command: &[String], shell: &Shell, stop: &CancellationToken) {
    if command.is_empty() || stop.is_cancelled() {
        return;
    }
    match start_main(command, &shell.context, &shell.children) {
        Ok(mut child) => {
            tracing::info!(process = child.id(), "main command started");
            let group = child.group();
            tokio::select! {
                exit = child.ended() => tracing::info!(?exit, "main command ended"),
                () = stop.cancelled() => hang_up(|| vec![group]).await,
            }
        }
        Err(error) => tracing::error!(%error, "main command not started"),
    }
}

fn start_main(
    command: &[String],
    context: &CommandContext,
    children: &Children,
) -> Result<Child, process::Error> {
    let spec =
        CommandSpec { command: Command::Program(command.to_vec()), ..CommandSpec::default() };
    let program = context.resolve(&spec)?;
    let mut command = process::command(&program);
    in_own_group(&mut command, Stdio::null());
    children.spawn(&mut command).map(|(child, _)| child).map_err(|cause| process::Error::Start {
        program: program.file.to_string_lossy().into_owned(),
        cause,
    })
}
