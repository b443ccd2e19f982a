//! Finds a server through which the streams to a space can resume.
//!
//! Streams usually lose their links together. One of them, the *scout*, tries servers, and the others share what it
//! finds. Otherwise each would leave the server that another one has just chosen.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use knot_protocol::backoff::Backoff;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

use crate::client::Client;
use crate::failure::Failure;

/// The time limits of consecutive attempts that get no response. A balancer may have chosen a frozen server, or the
/// network may be slow. The last one lets a server finish its wait for an agent.
const LIMITS: Backoff = Backoff::new(Duration::from_millis(1_500), Duration::from_secs(12));
/// How long a scout's response counts for other streams. They notice silence up to a second apart.
const RESPONSE_LIFETIME: Duration = Duration::from_secs(1);
/// How long a scout's failure counts for other streams.
const FAILURE_LIFETIME: Duration = Duration::from_millis(100);
/// Maximum number of streams that follow a scout at the same time.
const MAX_FOLLOWERS: usize = 64;

/// Why an attempt has brought no link.
#[derive(Clone, Debug)]
pub(super) enum Miss {
    /// Nothing has responded in time.
    Silent,
    /// Another server, or a later attempt, may succeed.
    Later(String),
    /// A server denies the user this stream.
    Denied(Failure),
    /// The agent cannot continue the stream.
    Refused(String),
}

/// The ways to the spaces that have streams.
#[derive(Default)]
pub(super) struct Ways(RefCell<HashMap<String, Weak<Way>>>);

/// The knowledge about servers that the streams to one space share.
pub(super) struct Way {
    /// The scout holds this lock.
    last: Mutex<Option<Finding>>,
    followers: Semaphore,
}

/// The outcome of a scout's attempt.
#[derive(Clone)]
struct Finding {
    at: Instant,
    miss: Option<Miss>,
    /// The number of attempts in a row without a response.
    silences: u64,
}

impl Ways {
    /// Returns the way to a space.
    pub(super) fn to(&self, space: &str) -> Rc<Way> {
        let mut all = self.0.borrow_mut();
        all.retain(|_, way| way.strong_count() > 0);
        let known = all.get(space).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let followers = Semaphore::new(MAX_FOLLOWERS);
            let way = Rc::new(Way { last: Mutex::new(None), followers });
            all.insert(space.to_owned(), Rc::downgrade(&way));
            way
        })
    }
}

impl Way {
    /// Makes one attempt, unless a scout has just failed. `silences` counts the stream's attempts in a row that have
    /// had no response.
    pub(super) async fn take<T>(
        &self,
        client: &Client,
        silences: &Cell<u64>,
        attempt: impl Future<Output = Result<T, Miss>>,
    ) -> Result<T, Miss> {
        let asked = Instant::now();
        let mut last = self.last.lock().await;
        let known: Option<Finding> = last.clone();
        let needs_search = match known {
            Some(finding) => {
                silences.set(silences.get().max(finding.silences));
                let age = asked.saturating_duration_since(finding.at);
                match finding.miss {
                    Some(miss @ (Miss::Silent | Miss::Later(_))) if age < FAILURE_LIFETIME => {
                        return Err(miss);
                    }
                    None | Some(Miss::Denied(_) | Miss::Refused(_)) if age < RESPONSE_LIFETIME => {
                        drop(last);
                        let _permit = self.followers.acquire().await;
                        return limited(silences, attempt).await;
                    }
                    // After any other miss, the scout has already chosen the next server.
                    miss => matches!(miss, None | Some(Miss::Silent)),
                }
            }
            None => true,
        };
        if needs_search {
            client.find_responding().await;
        }
        let result = limited(silences, attempt).await;
        match &result {
            Ok(_) => client.discover_servers_later(),
            Err(Miss::Silent) => {}
            Err(_) => {
                client.leave().await;
            }
        }
        let miss = result.as_ref().err().cloned();
        *last = Some(Finding { at: Instant::now(), miss, silences: silences.get() });
        result
    }
}

/// Gives an attempt up if it is late. That does no harm, because the agent prefers the next one.
async fn limited<T>(
    silences: &Cell<u64>,
    attempt: impl Future<Output = Result<T, Miss>>,
) -> Result<T, Miss> {
    let result = timeout(LIMITS.delay(silences.get()), attempt).await;
    silences.set(if result.is_ok() { 0 } else { silences.get() + 1 });
    result.unwrap_or(Err(Miss::Silent))
}
