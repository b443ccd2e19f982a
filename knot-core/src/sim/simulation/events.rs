//! The events of a simulation, and how servers react to them.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use rand::RngExt as _;

use super::{Event, Outcome, PROBE_INTERVAL, Simulation, TICK_INTERVAL, take};
use crate::{
    clock::Timestamp,
    id::{ChangeHash, ServerId},
    membership::Root,
    replica::{CoreInput as Input, EditError, Effects},
    sim::{
        Failure,
        action::is_overtaken,
        network::Pair,
        oracle::{Part, RequestNumber},
        tally::Answer,
    },
    sync::{DocHeads, Message},
};

/// The maximum number of inputs in one commit, as in the replica's service.
const MAX_BATCH_LEN: usize = 32;
/// The maximum time that a server takes to reply to a probe.
const MAX_PROBE_DELAY: Duration = Duration::from_millis(50);

impl Simulation {
    pub(super) fn handle_event(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Tick { at, incarnation } if self.is_current(at, incarnation) => {
                self.enqueue(at, Input::Tick(Timestamp(self.wall(at))));
                self.plan(TICK_INTERVAL, Event::Tick { at, incarnation });
            }
            Event::Wake { at, incarnation } if self.is_current(at, incarnation) => {
                if let Some(server) = self.servers.get_mut(at) {
                    server.wake = None;
                }
                self.enqueue(at, Input::Tick(Timestamp(self.wall(at))));
            }
            Event::Step { at, incarnation } if self.is_current(at, incarnation) => self.step(at)?,
            Event::Probe { at, incarnation } if self.is_current(at, incarnation) => {
                self.probe(at, incarnation)?
            }
            Event::Observe(observer) => self.observe(observer)?,
            Event::Answer { at, to } => self.send_root(at, to)?,
            Event::Connect(pair) => self.connect(pair),
            Event::LearnUp { at, peer, epoch } => self.learn_up(at, peer, epoch),
            Event::LearnDown { at, peer, epoch } => {
                if self.links.learn_down(at, peer, epoch) {
                    self.enqueue_for_peer(at, peer, Input::PeerDown);
                }
            }
            Event::Arrive(in_flight) => {
                if let Some(message) = self.links.arrive(&in_flight)? {
                    self.inject(in_flight.from, in_flight.to, message);
                }
            }
            Event::Tick { .. } | Event::Wake { .. } | Event::Step { .. } | Event::Probe { .. } => {}
        }
        Ok(())
    }

    /// Simulates a membership probe and its reply. Both datagrams carry the sender's root.
    fn probe(&mut self, at: usize, incarnation: u64) -> Result<(), Failure> {
        self.plan(PROBE_INTERVAL, Event::Probe { at, incarnation });
        let peer = self.rng.random_range(0..self.servers.len());
        if peer != at {
            self.send_root(at, peer)?;
            let delay = self.up_to(MAX_PROBE_DELAY);
            self.plan(delay, Event::Answer { at: peer, to: at });
        }
        Ok(())
    }

    fn send_root(&mut self, at: usize, to: usize) -> Result<(), Failure> {
        let core = self.servers.get(at).and_then(|server| server.core.as_ref());
        let Some(root) = core.map(|core| core.shown().root()) else { return Ok(()) };
        let root = Message::from(Root::from(root));
        for (arrives, in_flight) in self.links.send(self.now, (at, to), &root, &mut self.rng)? {
            self.plan(arrives.saturating_sub(self.now), Event::Arrive(in_flight));
        }
        Ok(())
    }

    fn is_current(&self, at: usize, incarnation: u64) -> bool {
        self.servers
            .get(at)
            .is_some_and(|server| server.incarnation == incarnation && server.core.is_some())
    }

    /// Adds an input to a server's inbox, which it processes in batches a little later.
    pub(super) fn enqueue(&mut self, at: usize, input: Input) {
        let busy = Duration::from_micros(match self.rng.random_range(0..10_u8) {
            0 => self.rng.random_range(0..40_000),
            _ => self.rng.random_range(0..2_000),
        });
        let Some(server) = self.servers.get_mut(at).filter(|server| server.core.is_some()) else {
            return;
        };
        server.inbox.push_back(input);
        if !mem::replace(&mut server.stepping, true) {
            let incarnation = server.incarnation;
            self.plan(busy, Event::Step { at, incarnation });
        }
    }

    fn enqueue_for_peer(&mut self, at: usize, peer: usize, input: impl FnOnce(ServerId) -> Input) {
        if let Some(peer) = self.id(peer) {
            self.enqueue(at, input(peer));
        }
    }

    fn step(&mut self, at: usize) -> Result<(), Failure> {
        let now = self.now;
        let Some(server) = self.servers.get_mut(at) else { return Ok(()) };
        let Some(core) = &mut server.core else { return Ok(()) };
        server.stepping = false;
        let count = server.inbox.len().min(MAX_BATCH_LEN);
        let inputs: Vec<_> = server.inbox.drain(..count).collect();
        let effects = core.step(now.saturating_sub(server.began), inputs);
        let durable = server.disk.durable();
        let id = server.id;
        let wake =
            effects.wake.map(|wake| wake.max(now.saturating_sub(server.began)) + server.began);
        if let Some(wake) = wake.filter(|wake| server.wake.is_none_or(|planned| *wake < planned)) {
            server.wake = Some(wake);
            let incarnation = server.incarnation;
            self.plan(wake.saturating_sub(now), Event::Wake { at, incarnation });
        }
        for (number, edit) in take(&self.edits) {
            self.oracle.edited(number, edit);
        }
        let mut touched = BTreeSet::new();
        for transaction in &durable {
            self.oracle.durable(at, transaction)?;
            touched.extend(transaction.documents.iter().map(|document| document.doc));
            touched.extend(transaction.tombstones.iter().map(|(tombstone, _)| tombstone.doc));
        }
        for (number, outcome) in take(&self.replies) {
            self.reply(at, id, number, outcome)?;
        }
        for (number, outcome) in take(&self.durable_replies) {
            self.durable_reply(number, outcome)?;
        }
        if let Some(server) = self.servers.get(at)
            && let Some(core) = &server.core
        {
            self.loaded.check_step(core, &server.schema, &touched, &server.disk)?;
        }
        if let Some(watcher) = self.servers.get_mut(at).and_then(|server| server.watcher.as_mut()) {
            watcher.step()?;
            self.live.check_step(watcher.replica())?;
            (self.always)(watcher.replica()).map_err(|message| invariant_failure(at, &message))?;
        }
        self.deliver(at, effects)?;
        if let Some(server) = self.servers.get_mut(at)
            && !server.inbox.is_empty()
            && !mem::replace(&mut server.stepping, true)
        {
            let incarnation = server.incarnation;
            self.plan(Duration::from_micros(100), Event::Step { at, incarnation });
        }
        Ok(())
    }

    fn reply(
        &mut self,
        at: usize,
        id: ServerId,
        number: RequestNumber,
        outcome: Result<Vec<ChangeHash>, EditError>,
    ) -> Result<(), Failure> {
        let Some(server) = self.servers.get_mut(at) else { return Ok(()) };
        let (publishing, deleting) =
            (server.publishing.remove(&number), server.deleting.remove(&number));
        let durable = server.durable.remove(&number);
        let parts = server.batches.remove(&number).unwrap_or_default();
        if let Some(fallback) = server.fallbacks.remove(&number).filter(|_| is_overtaken(&outcome))
        {
            self.fall_back(at, number, fallback);
            return Ok(());
        }
        let answer = outcome.as_ref().map_or_else(Answer::of_error, |_| Answer::Succeeded);
        self.answers.entry(number).or_insert(answer);
        let outcome = match outcome {
            Ok(heads) => {
                self.oracle.acknowledged(number)?;
                for part in parts {
                    match part {
                        Part::Edit(number) => self.oracle.acknowledged(number)?,
                        Part::Delete(doc) => self.oracle.deleted(doc),
                        Part::Erase(doc) => self.oracle.erased(at, doc)?,
                    }
                }
                if let Some(doc) = deleting {
                    self.oracle.deleted(doc);
                }
                if let Some((subject, value)) = publishing {
                    self.oracle.record_published(subject, id, value);
                    // Records that are still being published may replace this one.
                    let waiting: Vec<_> = server.publishing.values().cloned().collect();
                    for (subject, value) in waiting {
                        self.oracle.record_perhaps_published(subject, id, value);
                    }
                }
                if let Some((doc, servers, bound)) = durable {
                    let heads =
                        if deleting.is_some() { vec![ChangeHash::TOMBSTONE] } else { heads };
                    self.wait_until_held(at, number, DocHeads { doc, heads }, servers, bound);
                    return Ok(());
                }
                Outcome::Done
            }
            Err(error) => Outcome::Failed(error.to_string()),
        };
        self.outcomes.insert(number, outcome);
        Ok(())
    }

    fn wait_until_held(
        &mut self,
        at: usize,
        number: RequestNumber,
        edit: DocHeads,
        servers: usize,
        bound: Duration,
    ) {
        self.oracle.waits_until_durable(number, edit.doc, servers);
        let durable_replies = Arc::clone(&self.durable_replies);
        let reply = Box::new(move |outcome: Result<(), crate::replica::DurableError>| {
            let outcome = outcome.map_err(|error| error.to_string());
            durable_replies.lock().push((number, outcome));
        });
        self.enqueue(at, Input::DurableOn { edit, servers, bound, reply });
    }

    fn durable_reply(
        &mut self,
        number: RequestNumber,
        outcome: Result<(), String>,
    ) -> Result<(), Failure> {
        let outcome = match outcome {
            Ok(()) => {
                self.oracle.reported_durable(number)?;
                Outcome::Done
            }
            Err(reason) => Outcome::Failed(reason),
        };
        self.outcomes.insert(number, outcome);
        Ok(())
    }

    fn deliver(&mut self, at: usize, effects: Effects) -> Result<(), Failure> {
        for (peers, message) in effects.sends {
            self.oracle.sent(at, &message)?;
            for peer in peers {
                let Some(to) = self.index_of(peer) else { continue };
                let copies = self.links.send(self.now, (at, to), &message, &mut self.rng)?;
                for (arrives, in_flight) in copies {
                    self.plan(arrives.saturating_sub(self.now), Event::Arrive(in_flight));
                }
            }
        }
        for (peer, reason) in effects.violators {
            let Some(violator) = self.index_of(peer) else { continue };
            self.violators.push((at, violator, reason));
            self.break_link(at, violator);
        }
        Ok(())
    }

    pub(super) fn index_of(&self, id: ServerId) -> Option<usize> {
        self.servers.iter().position(|server| server.id == id)
    }

    pub(super) fn pairs(&self) -> Vec<Pair> {
        let count = self.servers.len();
        (0..count).flat_map(|a| (a + 1..count).map(move |b| (a, b))).collect()
    }

    pub(super) fn plan_connect(&mut self, pair: Pair) {
        let after = self.up_to(Duration::from_millis(300));
        self.plan(after, Event::Connect(pair));
    }

    fn connect(&mut self, pair: Pair) {
        let runs = |at: usize| self.servers.get(at).is_some_and(|server| server.core.is_some());
        let (a, b) = pair;
        if self.links.is_cut(pair) || self.links.is_alive(pair) || !runs(a) || !runs(b) {
            return;
        }
        let (epoch, [learns_a, learns_b]) = self.links.connect(pair, self.now, &mut self.rng);
        let (now, up) = (self.now, |at, peer| Event::LearnUp { at, peer, epoch });
        self.plan(learns_a.saturating_sub(now), up(a, b));
        self.plan(learns_b.saturating_sub(now), up(b, a));
    }

    fn learn_up(&mut self, at: usize, peer: usize, epoch: u64) {
        if self.servers.get(at).is_none_or(|server| server.core.is_none()) {
            return;
        }
        let (counts, replaces) = self.links.learn_up(at, peer, epoch);
        if replaces {
            self.enqueue_for_peer(at, peer, Input::PeerDown);
        }
        if counts {
            self.enqueue_for_peer(at, peer, Input::PeerUp);
        }
    }

    pub(super) fn drop_link(&mut self, pair: Pair) {
        let Some(epoch) = self.links.disconnect(pair) else { return };
        let (a, b) = pair;
        for (at, peer) in [(a, b), (b, a)] {
            let after = self.up_to(Duration::from_millis(600));
            self.plan(after, Event::LearnDown { at, peer, epoch });
        }
    }
}

fn invariant_failure(at: usize, message: &str) -> Failure {
    Failure::new(format!("on server {at}, {message}"))
}
