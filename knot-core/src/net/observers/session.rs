//! A member's side of one observer's stream: compares their items, and then sends each change.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
    time::Duration,
};

use quinn::{Connection, RecvStream, SendStream};
use serde::de::DeserializeOwned;
use tokio::{
    sync::{
        broadcast::{self, error::TryRecvError},
        watch,
    },
    task::coop::consume_budget,
    time::timeout,
};

use super::{
    feed::{Change, Patches},
    grant::{Access, ObserverGrant},
    refusal::Refusal,
};
use crate::{
    KeyFingerprint,
    id::{Id, ServerId},
    model::Server,
    replica::{Changed, Replica, Watch},
    schema::Entity as _,
    sync::observing::{
        CutOff, Hello, Key, MAX_MEMBER_FRAME, MAX_OBSERVER_FRAME, Members, Page, Update, Version,
    },
    wire,
};

/// How long the member waits for an observer to send a frame, or to accept more bytes.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of unacknowledged bytes for one observer.
const SEND_WINDOW: u64 = 256 << 10;
/// Number of buffered bytes at which they are written.
const FLUSH_SIZE: usize = 32 << 10;
/// Maximum total [weight](Version::weight) of the items that the member withholds.
const MAX_AWAITED: usize = 4_096;
/// Maximum number of keys of live entries that wait for an observer.
const MAX_LIVE_BACKLOG: usize = 1 << 18;
/// Number of keys or changes that are handled at a time.
const STEP: usize = 256;

/// A member refuses its observers, serves them although it is cut off, or is in touch with its cluster.
pub(in crate::net) type Condition = Result<Option<CutOff>, Refusal>;

pub(super) struct Session<'a> {
    replica: &'a Replica,
    condition: watch::Receiver<Condition>,
    /// The last condition that was sent to the observer.
    cut_off: Option<CutOff>,
    access: Access,
    /// See [`Hello::hashes`].
    pub(super) needs_sums: bool,
    send: SendStream,
    receive: RecvStream,
    /// Frames that are not written yet.
    buffer: Vec<u8>,
    /// The observer's versions of items, where this member does not hold them yet.
    awaited: BTreeMap<Key, Version>,
    /// [`Replica::rewinds`] at the start.
    rewinds: u64,
}

impl<'a> Session<'a> {
    /// Reads an observer's request, and checks it.
    pub(super) async fn accept(
        replica: &'a Replica,
        condition: watch::Receiver<Condition>,
        connection: &Connection,
        grant: Id<ObserverGrant>,
        key: KeyFingerprint,
    ) -> Result<(Self, Access), Refusal> {
        connection.set_send_window(SEND_WINDOW);
        let stream = timeout(STALL_TIMEOUT, connection.accept_bi()).await.map_err(|_| slow())?;
        let (send, mut receive) = stream.map_err(|_| Refusal::broken())?;
        let hello: Hello = read(&mut receive).await?;
        if !hello.patches {
            return Err(Refusal::Denied(
                "the observer's version is too old; upgrade it".to_owned(),
            ));
        }
        let access = Access::new(replica, grant, key, &hello)?;
        let session = Self {
            replica,
            condition,
            cut_off: None,
            access: access.clone(),
            needs_sums: !hello.hashes,
            send,
            receive,
            buffer: Vec::new(),
            awaited: BTreeMap::new(),
            rewinds: replica.rewinds(),
        };
        Ok((session, access))
    }

    /// Serves the observer. `changes` must have been subscribed to before anything was read for it.
    pub(super) async fn run(
        mut self,
        mut changes: broadcast::Receiver<Change>,
    ) -> Result<!, Refusal> {
        self.push_members().await?;
        let mut live = self.replica.live_table().watch(&self.access.live);
        if !self.access.live.is_empty() {
            let existing = live.backlog();
            self.push_live(None, &mut live, existing).await?;
            self.push(&Update::LiveListed {}).await?;
        }
        let mut after = None;
        while let Some(end) = self.answer_page(after).await? {
            after = Some(end);
        }
        let mut reported = None;
        loop {
            if self.read_condition()? != self.cut_off {
                self.push_members().await?;
            }
            let awaited = self.awaited.len() as u64;
            if reported.replace(awaited) != Some(awaited) {
                self.push(&Update::Compared { awaited }).await?;
            }
            self.flush().await?;
            let (first, first_live) = tokio::select! {
                biased;
                first = changes.recv() => (Some(first.map_err(|_| slow())?), None),
                first = live.next() => (None, Some(first)),
                Ok(()) = self.condition.changed() => (None, None),
            };
            if live.backlog() > MAX_LIVE_BACKLOG {
                return Err(slow());
            }
            self.push_live(first_live, &mut live, STEP).await?;
            let mut changed = BTreeMap::<_, Vec<_>>::new();
            let others = iter::repeat_with(|| changes.try_recv()).take(STEP);
            for next in first.into_iter().map(Ok).chain(others) {
                match next {
                    Ok(next) => changed.entry(next.subject).or_default().push(next.patches),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Closed | TryRecvError::Lagged(_)) => return Err(slow()),
                }
            }
            for (changed, patches) in changed {
                self.pass_on(changed, Patches::of_all(patches)).await?;
            }
        }
    }

    /// Requests the page after a key, and sends the items that differ. Returns the end of the page.
    async fn answer_page(&mut self, mut after: Option<Key>) -> Result<Option<Key>, Refusal> {
        self.push(&Update::NextPage {}).await?;
        self.flush().await?;
        let page: Page = read(&mut self.receive).await?;
        if !page.is_valid(after, &self.access.kinds) {
            return Err(Refusal::broken());
        }
        let (end, mut equal) = (page.end(), BTreeSet::new());
        for (key, version) in page.held {
            match self.replica.compare(key, &version).await {
                Ordering::Less => drop(self.awaited.insert(key, version)),
                Ordering::Equal => drop(equal.insert(key)),
                Ordering::Greater => {}
            }
        }
        if self.awaited.values().map(Version::weight).sum::<usize>() > MAX_AWAITED {
            return Err(Refusal::Behind);
        }
        loop {
            let mut keys = self.replica.keys_after(&self.access.kinds, after, STEP);
            keys.retain(|key| end.is_none_or(|end| *key <= end));
            let Some(last) = keys.last() else { return Ok(end) };
            after = Some(*last);
            for key in keys {
                if !equal.contains(&key) && !self.awaited.contains_key(&key) {
                    self.push_item(key).await?;
                }
            }
        }
    }

    async fn pass_on(
        &mut self,
        changed: Changed,
        patches: Option<Vec<Arc<Patches>>>,
    ) -> Result<(), Refusal> {
        if matches!(changed, Changed::Document(doc) if doc.kind == Server::KIND) {
            self.push_members().await?;
        }
        let (Changed::Document(subject) | Changed::Record(subject)) = changed;
        if !self.access.kinds.contains(&subject.kind) {
            return Ok(());
        }
        // No patch begins at a state that this member has lacked, and none deletes a document.
        if let Some(patches) = patches
            && !self.awaited.contains_key(&Key::Document(subject))
            && self.replica.heads(subject).is_some()
        {
            for one in patches {
                self.push_frames(&one.frames).await?;
            }
            return Ok(());
        }
        for key in self.replica.keys_changed(changed) {
            if let Some(version) = self.awaited.get(&key)
                && self.replica.compare(key, version).await.is_lt()
            {
                continue;
            }
            self.awaited.remove(&key);
            self.push_item(key).await?;
        }
        Ok(())
    }

    fn read_condition(&mut self) -> Condition {
        self.condition.borrow_and_update().clone()
    }

    async fn push_members(&mut self) -> Result<(), Refusal> {
        self.cut_off = self.read_condition()?;
        self.push(&Update::Members { members: members(self.replica), cut_off: self.cut_off }).await
    }

    /// Sends the live entries of `first`, and of up to `limit` subjects that wait in the watch.
    async fn push_live(
        &mut self,
        first: Option<Changed>,
        watch: &mut Watch,
        limit: usize,
    ) -> Result<(), Refusal> {
        let mut changed = Vec::from_iter(first);
        changed.extend(iter::from_fn(|| watch.try_next()).take(limit));
        for changed in changed {
            consume_budget().await;
            let subject = changed.subject();
            let owners = self.replica.live_table().owners(subject);
            self.push(&Update::Live { subject, owners }).await?;
        }
        Ok(())
    }

    async fn push_item(&mut self, key: Key) -> Result<(), Refusal> {
        consume_budget().await;
        let Some(item) = self.replica.item(key) else { return Ok(()) };
        self.push(&Update::Item { item }).await
    }

    async fn push(&mut self, update: &Update) -> Result<(), Refusal> {
        let frame = wire::encode_frame(update, MAX_MEMBER_FRAME).map_err(|error| {
            Refusal::Denied(format!("a document is too large for observers ({error}); split it"))
        })?;
        self.push_frames(&frame).await
    }

    async fn push_frames(&mut self, frames: &[u8]) -> Result<(), Refusal> {
        self.buffer.extend_from_slice(frames);
        if self.buffer.len() >= FLUSH_SIZE { self.flush().await } else { Ok(()) }
    }

    /// Writes the buffer. The checks come after the items were read, so nothing that was committed
    /// after a withdrawal leaves this server.
    async fn flush(&mut self) -> Result<(), Refusal> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.access.check(self.replica)?;
        if self.replica.rewinds() != self.rewinds {
            return Err(Refusal::Unavailable("the member has found damaged data".to_owned()));
        }
        for chunk in std::mem::take(&mut self.buffer).chunks(FLUSH_SIZE) {
            let written = timeout(STALL_TIMEOUT, self.send.write_all(chunk)).await;
            written.map_err(|_| slow())?.map_err(|_| Refusal::broken())?;
        }
        Ok(())
    }
}

async fn read<T: DeserializeOwned>(receive: &mut RecvStream) -> Result<T, Refusal> {
    let frame = timeout(STALL_TIMEOUT, wire::read_frame(receive, MAX_OBSERVER_FRAME)).await;
    frame.map_err(|_| slow())?.ok().flatten().ok_or_else(Refusal::broken)
}

fn slow() -> Refusal {
    Refusal::Unavailable("the observer did not keep up".to_owned())
}

fn members(replica: &Replica) -> Members {
    let mut members = Members::default();
    for server in replica.list::<Server>().iter().filter(|server| server.key.is_some()) {
        let id = ServerId(server.id().uuid());
        members.addresses.insert(id, server.quic.clone());
        members.keys.extend(server.accepted().into_iter().map(|key| (key, id)));
        members.retired.extend(&server.retired);
    }
    let removed = replica.tombstones(Server::KIND).into_iter();
    members.removed.extend(removed.map(|tombstone| ServerId(tombstone.doc.uuid)));
    members
}
