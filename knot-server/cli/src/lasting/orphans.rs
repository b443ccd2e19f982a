//! Ends the streams that this program leaves behind when it is killed.
//!
//! Servers cannot tell a killed program from a lost network, so its commands would run for another hour. A second process
//! reads from a pipe which streams are open. When the pipe closes, it resumes those that are left, and gives them up.

use std::collections::HashMap;
use std::env;
use std::io::{self, BufRead as _, PipeWriter, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _, stream};
use knot_api::routes::{self, Entry};
use knot_protocol::wire::{self, MAX_AGENT_FRAME};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Message;
use uuid::Uuid;

use crate::address::Address;
use crate::client::{Client, Liveness};
use crate::endpoints::Endpoints;
use crate::websocket;

/// The only argument of the second process.
const ARGUMENT: &str = "--end-orphaned-streams";
/// How long that process may outlive this one. Without a network, the agents end the streams after their patience.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// How often it tries to reach a server, and the pause between two attempts.
const ATTEMPTS: u64 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of streams that it ends at the same time.
const MAX_CONCURRENT: usize = 32;
/// The routes of lasting streams.
const ENTRIES: [Entry<1>; 4] = [
    routes::LASTING_COMMAND,
    routes::LASTING_FILES,
    routes::LASTING_CONNECTION,
    routes::LASTING_CHANNEL,
];

/// A line in the pipe.
#[derive(Serialize, Deserialize)]
enum Note {
    /// The servers to try, and the token for them.
    Servers { addresses: Vec<String>, token: String },
    /// A stream has begun.
    Begun(Uuid, Orphan),
    /// A stream is over.
    Over(Uuid),
    /// All streams so far end by themselves.
    Finished,
}

/// The request that resumes a stream.
#[derive(Serialize, Deserialize)]
struct Orphan {
    route: String,
    space: String,
    query: Vec<(String, String)>,
}

/// The pipe to the second process.
pub(super) struct Orphans(PipeWriter);

impl Orphans {
    /// Starts the second process.
    pub(super) fn start() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        // A full pipe must not stop the streams.
        rustix::io::ioctl_fionbio(&writer, true)?;
        let mut command = Command::new(env::current_exe()?);
        // `timeout` and others kill the whole group.
        command.arg0("knot").arg(ARGUMENT).process_group(0);
        command.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self(writer))
    }

    /// Notes a new stream, with the request that has begun it.
    pub(super) fn begun(
        &self,
        client: &Client,
        id: Uuid,
        entry: Entry<1>,
        space: &str,
        query: &[(&str, &str)],
    ) {
        let mut addresses =
            Vec::from_iter(client.addresses().iter().map(|one| one.base().to_owned()));
        addresses.dedup();
        self.send(&Note::Servers { addresses, token: client.token().to_owned() });
        let query =
            query.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let (route, space) = (entry.route.path.to_owned(), space.to_owned());
        self.send(&Note::Begun(id, Orphan { route, space, query }));
    }

    /// Notes that a stream is over.
    pub(super) fn over(&self, id: Uuid) {
        self.send(&Note::Over(id));
    }

    /// Notes that the work has succeeded. The last frames of its streams must not be overtaken.
    pub(super) fn finished(&self) {
        self.send(&Note::Finished);
    }

    fn send(&self, note: &Note) {
        let Ok(line) = serde_json::to_string(note) else { return };
        // A lost note costs no more than a lost network.
        (&self.0).write_all(format!("{line}\n").as_bytes()).ok();
    }
}

/// Does the work of the second process, if this is one. Returns whether it is.
pub(crate) fn serve_if_asked() -> bool {
    let is_asked = env::args_os().skip(1).eq([ARGUMENT]);
    if is_asked {
        serve();
    }
    is_asked
}

fn serve() -> Option<()> {
    let (mut servers, mut orphans) = (None, HashMap::new());
    let lines = io::stdin().lock().lines().map_while(Result::ok);
    for note in lines.filter_map(|line| serde_json::from_str(&line).ok()) {
        match note {
            Note::Servers { addresses, token } => servers = Some((addresses, token)),
            Note::Begun(id, orphan) => drop(orphans.insert(id, orphan)),
            Note::Over(id) => drop(orphans.remove(&id)),
            Note::Finished => orphans.clear(),
        }
    }
    let (addresses, token) = servers.filter(|_| !orphans.is_empty())?;
    let addresses = addresses.iter().filter_map(|address| Address::parse(address).ok()).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let ended = tokio::task::LocalSet::new().block_on(&runtime, async {
        let endpoints = Endpoints::new(addresses, Some(&token), None, true);
        let client = &Client::new(endpoints, Some(token), None).ok()?;
        let all =
            stream::iter(orphans).for_each_concurrent(MAX_CONCURRENT, |(id, orphan)| async move {
                for left in (0..ATTEMPTS).rev() {
                    // No attempt of the first process has a higher number.
                    if give_up(client, id, &orphan, u64::MAX - left).await.is_some() || left == 0 {
                        return;
                    }
                    sleep(RETRY_DELAY).await;
                }
            });
        timeout(TIME_LIMIT, all).await.ok()
    });
    runtime.shutdown_background();
    ended
}

/// Resumes a stream, and asks the server to end it. Returns `None` if another attempt may succeed.
async fn give_up(client: &Client, id: Uuid, orphan: &Orphan, attempt: u64) -> Option<()> {
    let entry = ENTRIES.into_iter().find(|entry| entry.route.path == orphan.route)?;
    let (target, id, attempt) = (entry.at([&orphan.space]), id.to_string(), attempt.to_string());
    let query = orphan.query.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let query = Vec::from_iter(query.chain([("stream", &*id), ("attempt", &*attempt)]));
    let opened = Box::pin(websocket::open(client, &target, &query, Liveness::Silent)).await;
    let mut socket = opened.ok()?;
    let last = wire::encode_frame(&knot_lasting::Message::Revoked(String::new()), MAX_AGENT_FRAME);
    socket.send(Message::binary(last.ok()?)).await.ok()?;
    // The server closes the connection once it has told the agent.
    while let Some(Ok(_)) = socket.next().await {}
    Some(())
}
