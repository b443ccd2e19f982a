//! Keeps the lasting streams of sessions, while their links come and go.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use knot_lasting::{Budget, Holder, Interruption, Link, MAX_PATIENCE, Reply, Request, Stream};
use knot_protocol::{
    net::lanes,
    wire::{MAX_AGENT_FRAME, write_frame},
};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{Disconnected, FINAL_FRAME_TIMEOUT, Sessions, Shared, finish};
use crate::stream::{Receiver, Sender};

/// The memory for the large windows of all streams, in bytes.
const MEMORY: u64 = 64 << 20;
/// The part of it that the streams of one user may have.
const MEMORY_PER_USER: u64 = 32 << 20;
/// Maximum number of streams that wait for their clients. They must leave slots for other sessions.
const MAX_WAITING: usize = 750;
/// The same for one user. An SSH connection has up to 256.
const MAX_WAITING_PER_USER: usize = 500;

/// The lasting streams of this agent.
#[derive(Debug)]
pub(super) struct Kept {
    /// The first half of each id. It tells the streams of this process from those of an earlier one.
    process: u64,
    budget: Budget,
    streams: Mutex<HashMap<Uuid, Entry>>,
}

#[derive(Debug)]
struct Entry {
    stream: Stream,
    holder: Holder,
    /// The budget of the holder's user.
    budget: Budget,
    /// The attempt of the client that has brought the last link.
    attempt: u64,
}

impl Default for Kept {
    fn default() -> Self {
        Self { process: rand::random(), budget: Budget::new(MEMORY), streams: Mutex::default() }
    }
}

impl Kept {
    fn begin(&self, holder: Holder) -> (Uuid, Stream, (Sender, Receiver)) {
        let mut all = self.streams.lock();
        let budget = match all.values().find(|other| other.holder.user == holder.user) {
            Some(other) => other.budget.clone(),
            None => self.budget.part(MEMORY_PER_USER),
        };
        let (stream, reader, writer) = Stream::agent(&budget);
        let id = Uuid::from_u64_pair(self.process, rand::random());
        all.insert(id, Entry { stream: stream.clone(), holder, budget, attempt: 0 });
        (id, stream, (Sender::Lasting(writer), Receiver::Lasting(reader)))
    }

    /// Returns the stream that a link may continue, or the message for its user.
    fn resume(&self, holder: &Holder, id: Uuid, attempt: u64) -> Result<Stream, &'static str> {
        let is_held = |held: &Holder| held.user == holder.user && held.right == holder.right;
        match self.streams.lock().get_mut(&id).filter(|entry| is_held(&entry.holder)) {
            Some(entry) if attempt > entry.attempt => {
                entry.attempt = attempt;
                Ok(entry.stream.clone())
            }
            Some(_) => Err("the connection has continued through another server"),
            None if id.as_u64_pair().0 != self.process => Err("the space was restarted"),
            None => Err(
                "the space has given the connection up: it was away for too long, or you had lost access",
            ),
        }
    }

    /// Ends the streams that have waited longest, until the rest is within the limits.
    fn limit_waiting(&self) {
        let all = self.streams.lock();
        if all.len() <= MAX_WAITING_PER_USER {
            return;
        }
        let open = all.values().filter(|entry| entry.stream.interruption().is_none());
        let mut waiting: Vec<_> =
            open.filter_map(|entry| Some((entry.stream.waited()?, entry))).collect();
        waiting.sort_by_key(|(waited, _)| *waited);
        let (mut kept, mut kept_of) = (0, HashMap::<Uuid, usize>::new());
        for (_, Entry { stream, holder, .. }) in waiting {
            let own = kept_of.entry(holder.user).or_default();
            if kept < MAX_WAITING && *own < MAX_WAITING_PER_USER {
                (kept, *own) = (kept + 1, *own + 1);
            } else {
                stream.interrupt(Interruption::Lost("too many streams are waiting".to_owned()));
            }
        }
    }
}

impl Sessions {
    /// Returns the receipts of the lasting streams that wait for their clients.
    pub(crate) fn waiting_receipts(&self) -> BTreeSet<String> {
        let all = self.0.kept.streams.lock();
        let waiting = all.values().filter(|entry| entry.stream.waited().is_some());
        waiting.filter_map(|entry| entry.holder.receipt.clone()).collect()
    }

    /// Ends the lasting streams with this receipt.
    pub(crate) fn revoke(&self, receipt: &str, why: &str) {
        for Entry { stream, holder, .. } in self.0.kept.streams.lock().values() {
            if holder.receipt.as_deref() == Some(receipt) {
                stream.interrupt(Interruption::Revoked(why.to_owned()));
            }
        }
    }
}

impl Shared {
    /// Carries a new or a known stream on a link, for as long as that works.
    pub(super) async fn carry_lasting(
        self: &Arc<Self>,
        request: Request,
        mut send: lanes::Sender,
        receive: lanes::Receiver,
    ) -> Result<(), Disconnected> {
        let found = match request {
            Request::Begin { holder, patience } => Ok(self.begin(holder, patience)),
            Request::Resume { holder, stream: id, attempt } => {
                self.kept.resume(&holder, id, attempt).map(|stream| (id, stream))
            }
        };
        let (id, stream) = match found {
            Ok(found) => found,
            Err(why) => return finish(Sender::Plain(send), &Reply::Refused(why.to_owned())).await,
        };
        write_frame(&mut send, &Reply::Attached(id), MAX_AGENT_FRAME).await?;
        let carried = stream.carry(Link::new(receive, send)).await;
        tracing::debug!(%id, error = carried.err(), "link of a lasting stream ended");
        self.kept.limit_waiting();
        Ok(())
    }

    /// Creates a stream, and serves its session once the client has opened that.
    fn begin(self: &Arc<Self>, holder: Holder, patience: u64) -> (Uuid, Stream) {
        self.kept.limit_waiting();
        let (id, stream, halves) = self.kept.begin(holder);
        let (shared, result) = (Arc::clone(self), (id, stream.clone()));
        self.tasks.spawn(async move {
            let served = async {
                if let Some(Some(open)) = shared.shutdown.run_until_cancelled(stream.opened()).await
                {
                    // The stream keeps its last frames, or has nobody to deliver them to.
                    let _: Result<(), Disconnected> =
                        Box::pin(shared.session(open, None, halves, &CancellationToken::new()))
                            .await;
                }
                let stopped = async {
                    shared.shutdown.cancelled().await;
                    sleep(FINAL_FRAME_TIMEOUT).await;
                    stream.interrupt(Interruption::Lost("the space has stopped".to_owned()));
                };
                tokio::select! {
                    () = stream.over() => {}
                    () = stopped => {}
                }
            };
            let watched = async {
                stream.watch(MAX_PATIENCE.min(Duration::from_secs(patience))).await;
                shared.kept.streams.lock().remove(&id);
            };
            tokio::join!(served, watched);
        });
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder(user: u128, right: &str) -> Holder {
        Holder::new(Uuid::from_u128(user), right.to_owned())
    }

    #[test]
    fn only_its_holder_resumes_a_stream_and_only_with_a_later_attempt() {
        let kept = Kept::default();
        let (id, ..) = kept.begin(holder(1, "port 80"));
        for other in [holder(2, "port 80"), holder(1, "port 81")] {
            assert!(kept.resume(&other, id, 9).is_err());
        }
        let resumes = |attempt| kept.resume(&holder(1, "port 80"), id, attempt).is_ok();
        assert_eq!([2, 1, 2, 3].map(resumes), [true, false, false, true]);
        let restarted = Kept::default().resume(&holder(1, "port 80"), id, 4);
        assert_eq!(restarted.unwrap_err(), "the space was restarted");
    }

    #[test]
    fn waiting_streams_are_limited_for_each_user_and_for_all() {
        let kept = Kept::default();
        let begin = |user, count| -> Vec<_> {
            let streams = (0..count).map(|_| kept.begin(holder(user, "")).1).collect();
            kept.limit_waiting();
            streams
        };
        let open =
            |streams: &[Stream]| streams.iter().filter(|one| one.interruption().is_none()).count();
        let (few, many) = (begin(1, 10), begin(2, MAX_WAITING_PER_USER + 10));
        assert_eq!((open(&few), open(&many)), (10, MAX_WAITING_PER_USER));
        let more = begin(3, MAX_WAITING_PER_USER);
        assert_eq!(open(&few) + open(&many) + open(&more), MAX_WAITING);
    }
}
