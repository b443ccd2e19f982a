//! Resolves host names, and remembers their addresses for the time when DNS fails.
//!
//! The system's resolver blocks a thread, and cannot be cancelled. So the whole process has one open look-up for each
//! name, which all callers share.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::Arc,
    time::Duration,
};

use knot_protocol::net::families::canonical;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, timeout, timeout_at},
};

/// Time limit for resolving a name. It lets the system ask a second name server.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(12);
/// How long the first look-up of a name delays callers that can do without it.
const FIRST_PATIENCE: Duration = Duration::from_secs(2);
/// The same for later look-ups.
const PATIENCE: Duration = Duration::from_millis(250);
/// Maximum number of a name's addresses to use.
const MAX_ADDRESSES: usize = 64;
/// Maximum number of names to remember.
const MAX_NAMES: usize = 4_096;

/// The latest look-up of each `HOST:PORT`.
static LATEST: Mutex<BTreeMap<String, Lookup>> = Mutex::new(BTreeMap::new());

type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// Returns the IPv4 and IPv6 addresses of `HOST:PORT`, in the order that the system prefers.
///
/// # Errors
/// The string is invalid, the name has no address, or the resolver gives no answer in time.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let mut lookup = Lookup::start(address);
    timeout(RESOLVE_TIMEOUT, lookup.ended()).await.ok();
    let answer = lookup.answer.borrow().clone().ok_or_else(|| {
        let seen = format!("no answer in {} s", RESOLVE_TIMEOUT.as_secs());
        io::Error::new(io::ErrorKind::TimedOut, seen)
    })?;
    answer.map_err(|error| io::Error::new(error.kind(), error.to_string()))
}

/// Returns the host of `HOST:PORT`, unless it is an IP address.
pub(super) fn host_name(address: &str) -> Option<&str> {
    let (host, _) = address.rsplit_once(':')?;
    address.parse::<SocketAddr>().is_err().then_some(host)
}

/// One question to the resolver.
#[derive(Clone)]
pub(super) struct Lookup {
    answer: watch::Receiver<Option<Answer>>,
    /// The addresses that the name had at its last answer.
    earlier: Vec<SocketAddr>,
    /// When [`Lookup::addresses`] stops waiting.
    due: Instant,
}

impl Lookup {
    /// Begins to resolve `HOST:PORT`, or joins the look-up that is open.
    pub(super) fn start(address: &str) -> Self {
        let Ok(literal) = address.parse() else { return Self::start_with(address, ask_system) };
        let (_, answer) = watch::channel(Some(Ok(vec![canonical(literal)])));
        Self { answer, earlier: Vec::new(), due: Instant::now() }
    }

    /// Returns the addresses of the answer if it comes soon, and otherwise the earlier ones. There may be none.
    pub(super) async fn addresses(mut self) -> Vec<SocketAddr> {
        timeout_at(self.due, self.ended()).await.ok();
        self.known()
    }

    fn start_with(
        address: &str,
        ask: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> Self {
        let mut latest = LATEST.lock();
        let (earlier, patience) = match latest.get(address) {
            Some(before) if before.is_open() => return before.clone(),
            Some(before) => (before.known(), PATIENCE),
            None => (Vec::new(), FIRST_PATIENCE),
        };
        if latest.len() >= MAX_NAMES {
            latest.retain(|_, lookup| lookup.is_open());
        }
        let (sender, answer) = watch::channel(None);
        let lookup = Self { answer, earlier, due: Instant::now() + patience };
        let address = address.to_owned();
        latest.insert(address.clone(), lookup.clone());
        spawn_blocking(move || drop(sender.send_replace(Some(ask(&address).map_err(Arc::new)))));
        lookup
    }

    /// A runtime that stops may drop the question without an answer.
    fn is_open(&self) -> bool {
        self.answer.has_changed().is_ok() && self.answer.borrow().is_none()
    }

    async fn ended(&mut self) {
        drop(self.answer.wait_for(Option::is_some).await);
    }

    fn known(&self) -> Vec<SocketAddr> {
        self.answer.borrow().clone().and_then(Result::ok).unwrap_or_else(|| self.earlier.clone())
    }
}

fn ask_system(address: &str) -> io::Result<Vec<SocketAddr>> {
    let mut all = Vec::new();
    for one in address.to_socket_addrs()?.map(canonical) {
        if all.len() < MAX_ADDRESSES && !all.contains(&one) {
            all.push(one);
        }
    }
    if all.is_empty() { Err(no_address()) } else { Ok(all) }
}

pub(super) fn no_address() -> io::Error {
    io::Error::other("the name has no IP address")
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_resolver_that_hangs_or_fails_gets_one_thread_and_leaves_the_last_addresses() {
        const NAME: &str = "hangs.test:1";
        let last = SocketAddr::from(([127, 0, 0, 1], 1));
        Lookup::start_with(NAME, move |_| Ok(vec![last])).ended().await;
        let (release, released) = mpsc::sync_channel::<()>(0);
        let mut hanging = Lookup::start_with(NAME, move |_| {
            released.recv().ok();
            Err(no_address())
        });
        let second = Lookup::start_with(NAME, |_| Ok(Vec::new()));
        assert!(second.answer.same_channel(&hanging.answer));
        assert_eq!(second.addresses().await, [last]);
        drop(release);
        hanging.ended().await;
        assert_eq!(Lookup::start_with(NAME, |_| Err(no_address())).addresses().await, [last]);
    }
}
