//! The client's side: notices that a link is lost, and finds the next one.

use std::time::Duration;

use knot_protocol::backoff::Backoff;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    link::Link,
    machine::{Interruption, SILENT_TICKS},
    stream::{State, Stream, TICK},
};

/// The delays between attempts to resume.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
/// How long one attempt may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(20);
/// A link that has lasted this long has worked. After a shorter one, the next attempt waits, and allows more silence.
const STABLE: Duration = Duration::from_secs(10);
/// The most ticks of silence that a link is allowed. On a slow network, a frame takes long.
const MAX_SILENT_TICKS: u64 = 8 * SILENT_TICKS;
const NO_RESPONSE: &str = "the space does not respond";

/// Why an attempt to resume has failed. Each variant contains the message for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Redial {
    /// A later attempt may succeed.
    Later(String),
    /// The stream cannot continue.
    Never(String),
}

/// Carries a client's stream until it is over: first on `link`, and then on those from `dial`, which gets the number
/// of the attempt. Interrupts the stream if it cannot continue, or after `patience` without a link.
pub async fn keep<F: Future<Output = Result<Link, Redial>>>(
    stream: &Stream,
    link: Link,
    patience: Duration,
    mut dial: impl FnMut(u64) -> F,
) {
    let (mut link, mut attempt) = (link, 0);
    let (mut backoff, mut silent_ticks) = (BACKOFF, SILENT_TICKS);
    loop {
        let began = Instant::now();
        let (mut why, was_silent) = tokio::select! {
            carried = stream.carry(link) => (carried.err().unwrap_or_default(), false),
            () = silence(stream, silent_ticks) => (NO_RESPONSE.to_owned(), true),
        };
        if began.elapsed() >= STABLE {
            (backoff, silent_ticks) = (BACKOFF, SILENT_TICKS);
        } else if was_silent {
            silent_ticks = MAX_SILENT_TICKS.min(2 * silent_ticks);
        }
        let resumed = async {
            loop {
                sleep(backoff.next_delay()).await;
                attempt += 1;
                match timeout(ATTEMPT_TIMEOUT, dial(attempt)).await {
                    Ok(Ok(link)) => return Ok(link),
                    Ok(Err(Redial::Never(why))) => return Err(Interruption::Refused(why)),
                    Ok(Err(Redial::Later(later))) => why = later,
                    Err(_) => {}
                }
            }
        };
        let resumed = tokio::select! {
            biased;
            () = stream.over() => return,
            resumed = resumed => Some(resumed),
            () = expired(stream, patience) => None,
        };
        let late = || Err(Interruption::Lost(gave_up(patience, &why)));
        link = match resumed.unwrap_or_else(late) {
            Ok(link) => link,
            Err(why) => return stream.interrupt(why),
        };
    }
}

/// Returns the message of a client that has waited for `patience`. `why` is the failure of its last attempt.
pub fn gave_up(patience: Duration, why: &str) -> String {
    match patience.as_secs() {
        0 => "reconnecting is turned off".to_owned(),
        seconds => format!("no connection for {seconds} s; the last failure: {why}"),
    }
}

/// Lets time pass until a link has been silent for more than this many ticks.
async fn silence(stream: &Stream, limit: u64) {
    for ticks in 1_u64.. {
        if tick(stream).await.min(ticks) > limit {
            return;
        }
    }
}

/// Lets time pass until the other end has been silent for this long.
async fn expired(stream: &Stream, patience: Duration) {
    while stream.waited().is_some_and(|waited| waited < patience) {
        tick(stream).await;
    }
}

/// Waits for the next tick. Returns the number of those since the last sign of the other end.
async fn tick(stream: &Stream) -> u64 {
    sleep(TICK).await;
    stream.change(|State { machine, .. }| {
        machine.tick();
        machine.silence()
    })
}
