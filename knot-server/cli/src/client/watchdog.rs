//! Notices that a server has stopped responding, although its connections are still open.
//!
//! A late response proves nothing: the request may be slow, or the user's own network may be down.
//! So a server counts as *silent* only if it does not answer `/livez` while another server does.
//! Finding that out takes about 3.5 s.

use std::cell::RefCell;
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use reqwest::header::HeaderMap;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::connections::Connections;
use super::retry::comes_from_the_server;
use crate::address::Address;
use crate::silent::SilentServers;

/// Time without data from a server after which it is probed.
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// Time without an answer after which the other servers are probed too.
const ASK_OTHERS_AFTER: Duration = Duration::from_secs(1);
/// Time that a server still gets once another one has answered. A slow network adds to it.
const LAST_CHANCE: Duration = Duration::from_millis(1_500);
/// Time limit for a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time after which a silent server counts as gone.
pub(crate) const GONE_AFTER: Duration = Duration::from_secs(30);
/// The same if no server at all answers. By then, the server has closed its side.
const GONE_AFTER_ALONE: Duration = Duration::from_secs(60);

/// What is known about a server, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Liveness {
    /// Nothing shows that it has failed.
    Responding,
    /// It does not answer, but another server does. Work that can continue elsewhere moves now.
    Silent,
    /// It has not answered for so long that even work that cannot move is given up.
    Gone,
}

/// The watchdogs of a client: one for each server with an open request or stream.
pub(super) struct Watchdogs {
    prober: Prober,
    running: RefCell<Vec<Weak<Running>>>,
}

/// Watches one server for as long as a clone exists.
#[derive(Clone)]
pub(crate) struct Watchdog(Arc<Running>);

struct Running {
    pulse: Arc<Pulse>,
    _task: AbortOnDropHandle<()>,
}

/// The signs of life of a server.
struct Pulse {
    address: Address,
    last_heard: Mutex<Instant>,
    liveness: watch::Sender<Liveness>,
}

#[derive(Clone)]
struct Prober {
    http: Connections,
    /// All known servers.
    servers: Arc<Mutex<Vec<Address>>>,
    silent: SilentServers,
}

/// The result of a probe.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Live,
    /// An error that the server or its machine has sent. A stopping server refuses connections, for
    /// example, but still finishes its requests.
    Refused,
    Missing,
}

/// The result of probing a server, and the others if necessary.
enum Finding {
    Responds,
    /// Another server answers, but these do not.
    Silent(Vec<Address>),
    NobodyAnswers,
}

impl Watchdogs {
    pub(super) fn new(http: Connections, servers: Vec<Address>, silent: SilentServers) -> Self {
        let prober = Prober { http, servers: Arc::new(Mutex::new(servers)), silent };
        Self { prober, running: RefCell::default() }
    }

    /// Replaces the list of servers to compare with.
    pub(super) fn set_servers(&self, servers: Vec<Address>) {
        *self.prober.servers.lock() = servers;
    }

    /// Returns the watchdog of a server, and starts it if necessary.
    pub(super) fn watch(&self, address: &Address) -> Watchdog {
        let mut all = self.running.borrow_mut();
        all.retain(|running| running.strong_count() > 0);
        let found = all.iter().filter_map(Weak::upgrade).find(|one| one.pulse.address == *address);
        Watchdog(found.unwrap_or_else(|| {
            let pulse = Arc::new(Pulse {
                address: address.clone(),
                last_heard: Mutex::new(Instant::now()),
                liveness: watch::Sender::new(Liveness::Responding),
            });
            let task = tokio::spawn(self.prober.clone().run(Arc::clone(&pulse)));
            let running = Arc::new(Running { pulse, _task: AbortOnDropHandle::new(task) });
            all.push(Arc::downgrade(&running));
            running
        }))
    }
}

impl Watchdog {
    /// Returns the address of the server.
    pub(crate) fn address(&self) -> &Address {
        &self.0.pulse.address
    }

    /// Records that data has arrived from the server.
    pub(crate) fn heard(&self) {
        self.0.pulse.heard();
    }

    /// Returns when the server last sent something, on any connection.
    pub(crate) fn last_heard(&self) -> Instant {
        *self.0.pulse.last_heard.lock()
    }

    /// Returns what is known about the server now.
    pub(crate) fn liveness(&self) -> Liveness {
        *self.0.pulse.liveness.borrow()
    }

    /// Waits until the server's state fulfils a condition.
    pub(crate) async fn until(&self, condition: impl Fn(Liveness) -> bool) {
        // This cannot fail, because `self` keeps the sender alive.
        let _ = self.0.pulse.liveness.subscribe().wait_for(|now| condition(*now)).await;
    }

    /// Runs `work`. Returns `None` if the server falls silent first.
    pub(crate) async fn unless_silent<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = work => Some(result),
            () = self.until(|now| now >= Liveness::Silent) => None,
        }
    }
}

impl Pulse {
    fn heard(&self) {
        *self.last_heard.lock() = Instant::now();
        self.set(Liveness::Responding);
    }

    fn set(&self, new: Liveness) {
        self.liveness.send_if_modified(|now| std::mem::replace(now, new) != new);
    }
}

impl Prober {
    /// Probes a server whenever it has sent nothing for a while.
    async fn run(self, pulse: Arc<Pulse>) {
        let last_heard = || *pulse.last_heard.lock();
        // The beginning of the first check that has failed since `last_heard`.
        let mut first_failed = None;
        loop {
            while last_heard().elapsed() < PROBE_AFTER {
                sleep_until(last_heard() + PROBE_AFTER).await;
            }
            let began = Instant::now();
            let finding = tokio::select! {
                biased;
                () = self.sign_of_life(&pulse.address) => Finding::Responds,
                finding = self.compare_with_others(&pulse.address) => finding,
            };
            let since = first_failed.filter(|at| *at > last_heard()).unwrap_or(began);
            first_failed = Some(since);
            match finding {
                Finding::Responds => pulse.heard(),
                _ if last_heard() > began => {}
                Finding::Silent(addresses) => {
                    self.silent.remember(&addresses);
                    let is_gone = since.elapsed() >= GONE_AFTER;
                    pulse.set(if is_gone { Liveness::Gone } else { Liveness::Silent });
                }
                Finding::NobodyAnswers if since.elapsed() >= GONE_AFTER_ALONE => {
                    pulse.set(Liveness::Gone);
                }
                Finding::NobodyAnswers => {}
            }
        }
    }

    /// Finds out whether only this server is late with its answer, or all of them.
    async fn compare_with_others(&self, own: &Address) -> Finding {
        sleep(ASK_OTHERS_AFTER).await;
        let (began, mut silent) = (Instant::now(), self.servers.lock().clone());
        silent.retain(|other| other != own);
        let probe = |other: Address| async move { (self.probe(&other).await, other) };
        let mut probes: FuturesUnordered<_> = silent.iter().cloned().map(probe).collect();
        let mut note = |(answer, other): (Answer, Address)| {
            silent.retain(|one| *one != other || answer == Answer::Missing);
            answer
        };
        loop {
            match probes.next().await.map(&mut note) {
                Some(Answer::Live) => break,
                Some(_) => {}
                None => {
                    sleep_until(began + PROBE_TIMEOUT).await;
                    return Finding::NobodyAnswers;
                }
            }
        }
        // The user's network may have just returned, and lost the first probe.
        let deadline = Instant::now() + LAST_CHANCE + 2 * began.elapsed();
        let mut again = std::pin::pin!(self.sign_of_life(own));
        loop {
            tokio::select! {
                biased;
                () = &mut again => return Finding::Responds,
                Some(probed) = probes.next() => { note(probed); }
                () = sleep_until(deadline) => break,
            }
        }
        silent.push(own.clone());
        Finding::Silent(silent)
    }

    /// Probes a server, and returns only if something comes back.
    async fn sign_of_life(&self, address: &Address) {
        if self.probe(address).await == Answer::Missing {
            pending::<()>().await;
        }
    }

    async fn probe(&self, address: &Address) -> Answer {
        match ask_livez(&self.http, address, PROBE_TIMEOUT).await {
            Ok(true) => Answer::Live,
            Err(error) if !comes_from_the_server(&error) => Answer::Missing,
            Ok(false) | Err(_) => Answer::Refused,
        }
    }
}

/// Requests `/livez`, without the API token. Returns whether the status says success.
pub(super) async fn ask_livez(
    http: &Connections,
    address: &Address,
    limit: Duration,
) -> reqwest::Result<bool> {
    ask_livez_on(http, address, http.route(), limit).await
}

/// Like [`ask_livez`], on this route through a load balancer.
pub(super) async fn ask_livez_on(
    http: &Connections,
    address: &Address,
    route: HeaderMap,
    limit: Duration,
) -> reqwest::Result<bool> {
    let request = http.to(address)?.get(address.page("/livez")).headers(route);
    let mut response = request.timeout(limit).send().await?;
    // Only a connection whose response was read can be used again.
    while let Ok(Some(_)) = response.chunk().await {}
    Ok(response.status().is_success())
}
