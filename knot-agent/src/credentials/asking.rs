//! Asks one server after the other for a credential, until one has it.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use knot_protocol::{
    agent::credentials::{ANNOUNCEMENT, MAX_REQUEST, Reply, Request, Wanted},
    wire::{self, MAX_AGENT_FRAME},
};
use quinn::{Connection, RecvStream, SendStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::server_links::ServerLinks;

/// How long a request waits for any server to reply.
const LINK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long after the first denial the clone repeats denied requests. A secret that is as new as the
/// space may not have reached the first server yet.
const CLONE_PATIENCE: Duration = Duration::from_secs(2);
/// How long one server may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait before asking all servers again.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How often to check for the first link.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The servers that an agent can ask.
#[derive(Debug)]
pub(crate) enum Servers {
    /// Those that the agent of a space is linked to.
    Links(ServerLinks),
    /// The one that has started a builder.
    Builder(Connection),
}

/// Sends requests to servers.
#[derive(Debug)]
pub(crate) struct Asker {
    servers: Servers,
    pub(super) is_cloning: AtomicBool,
    first_denial: OnceLock<Instant>,
}

/// The reply of a server that has accepted a request, and the rest of the stream.
pub(super) struct Granted {
    reply: Reply,
    pub(super) send: SendStream,
    pub(super) receive: RecvStream,
    /// Keeps the connection of a link open.
    pub(super) session: Option<TaskTrackerToken>,
}

/// Why a server has given no credential. Users get the largest.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Failure {
    Silent,
    Denied(String),
}

impl Asker {
    pub(crate) fn new(servers: Servers) -> Self {
        Self { servers, is_cloning: AtomicBool::new(false), first_denial: OnceLock::new() }
    }

    /// Returns a credential, or why there is none.
    pub(super) async fn ask(&self, wanted: Wanted) -> Reply {
        self.open(wanted).await.map_or_else(|why| Reply::Denied { why }, |granted| granted.reply)
    }

    /// Asks each server once. Returns the reply of the first one that accepts the request.
    pub(crate) async fn ask_once(&self, wanted: Wanted) -> Option<Reply> {
        let granted = self.ask_each(&Request { wanted, for_clone: false }).await;
        granted.ok().map(|granted| granted.reply)
    }

    /// Returns the stream of the first server that accepts a request, or why none does.
    pub(super) async fn open(&self, wanted: Wanted) -> Result<Granted, String> {
        let request = Request { wanted, for_clone: self.is_cloning.load(Relaxed) };
        let patience = if request.for_clone { CLONE_PATIENCE } else { Duration::ZERO };
        let began = Instant::now();
        let why = loop {
            let failure = match self.ask_each(&request).await {
                Ok(granted) => return Ok(granted),
                Err(failure) => failure,
            };
            let is_over = match failure {
                None | Some(Failure::Silent) => began.elapsed() >= LINK_TIMEOUT,
                Some(_) => self.first_denial.get_or_init(Instant::now).elapsed() >= patience,
            };
            match failure {
                None if !is_over => sleep(POLL_INTERVAL).await,
                _ if !is_over => sleep(RETRY_DELAY).await,
                Some(Failure::Denied(why)) => break why,
                _ => {
                    break "no credential: this space reaches no server; try again later"
                        .to_owned();
                }
            }
        };
        Err(why)
    }

    /// Asks each server once. The error is `None` if there is no server.
    async fn ask_each(&self, request: &Request) -> Result<Granted, Option<Failure>> {
        let links = match &self.servers {
            Servers::Builder(connection) => {
                return ask_one(connection, request).await.map_err(Some);
            }
            Servers::Links(links) => links.all(),
        };
        let mut failure = None;
        for link in links {
            match link.lost.run_until_cancelled(ask_one(&link.connection, request)).await {
                Some(Ok(granted)) => {
                    return Ok(Granted { session: Some(link.sessions.token()), ..granted });
                }
                Some(Err(next)) => failure = failure.max(Some(next)),
                None => {}
            }
        }
        Err(failure)
    }
}

/// Asks about the space itself. It stays with one server until that fails, so each request sees the result of the last.
pub(crate) struct Contact {
    links: ServerLinks,
    failures: AtomicUsize,
}

impl Contact {
    pub(crate) fn new(links: ServerLinks) -> Self {
        Self { links, failures: AtomicUsize::new(0) }
    }

    /// Asks up to `servers` servers, each only once, until one replies.
    pub(crate) async fn ask(&self, wanted: Wanted, servers: usize) -> Result<Reply, String> {
        let (request, mut links) = (Request { wanted, for_clone: false }, self.links.all());
        let first = self.failures.load(Relaxed) % links.len().max(1);
        links.rotate_left(first);
        for link in links.into_iter().take(servers) {
            match ask_one(&link.connection, &request).await {
                Ok(granted) => return Ok(granted.reply),
                Err(Failure::Denied(why)) => return Err(why),
                Err(Failure::Silent) => self.failures.fetch_add(1, Relaxed),
            };
        }
        Err("the server is unreachable: try again, or use knot's web interface".to_owned())
    }
}

async fn ask_one(connection: &Connection, request: &Request) -> Result<Granted, Failure> {
    let exchange = async {
        let mut frames = wire::encode_frame(&ANNOUNCEMENT, MAX_REQUEST)?;
        frames.extend(wire::encode_frame(request, MAX_REQUEST)?);
        let (mut send, mut receive) = connection.open_bi().await.map_err(std::io::Error::from)?;
        send.write_all(&frames).await.map_err(std::io::Error::from)?;
        let reply = wire::read_frame::<_, Reply>(&mut receive, MAX_AGENT_FRAME).await?;
        Ok::<_, wire::Error>(reply.map(|reply| Granted { reply, send, receive, session: None }))
    };
    match timeout(REPLY_TIMEOUT, exchange).await {
        Ok(Ok(Some(Granted { reply: Reply::Denied { why }, .. }))) => Err(Failure::Denied(why)),
        Ok(Ok(Some(granted))) => Ok(granted),
        Ok(Err(error @ wire::Error::TooLong { .. })) => Err(Failure::Denied(error.to_string())),
        _ => Err(Failure::Silent),
    }
}
