//! Requests of simulated clients: how they reach a server, and what the oracle learns of them.

use std::{sync::Arc, time::Duration};

use super::{Edits, Fallback, Outcome, RequestId, Simulation};
use crate::{
    clock::Timestamp,
    id::{Author, ChangeHash, DocId},
    replica::{CoreInput as Input, EditError, EditFn, Replica, Write},
    sim::{
        Action,
        action::{self, ActionKind},
        oracle::{Part, RequestNumber, RequestedEdit},
        tally::Answer,
    },
};

impl Simulation {
    /// Sends an action to a server. Call [`Simulation::run`], then [`Simulation::outcome`] for the
    /// result.
    ///
    /// If the server is not running, the action is lost.
    pub fn ask(&mut self, at: usize, action: Action) -> RequestId {
        self.request(at, action, None)
    }

    /// Sends an action to a server, and waits until `servers` servers hold it, like
    /// [`durable_on`](Replica::durable_on). For a record or a batch, it waits only for this server.
    pub fn ask_durable(
        &mut self,
        at: usize,
        action: Action,
        servers: usize,
        bound: Duration,
    ) -> RequestId {
        self.request(at, action, Some((servers, bound)))
    }

    /// Returns the outcome of a request.
    pub fn outcome(&self, request: RequestId) -> Outcome {
        self.outcomes.get(&request.0).cloned().unwrap_or(Outcome::Waiting)
    }

    /// Returns the result of a request on its own server.
    pub(in crate::sim) fn answer(&self, request: RequestId) -> Answer {
        self.answers.get(&request.0).cloned().unwrap_or(Answer::Skipped)
    }

    fn request(&mut self, at: usize, action: Action, wait: Option<(usize, Duration)>) -> RequestId {
        self.last_request += 1;
        let number = self.last_request;
        self.submit(at, number, action, wait);
        RequestId(number)
    }

    /// Continues a request whose first action another write has overtaken.
    pub(super) fn fall_back(&mut self, at: usize, number: RequestNumber, (second, wait): Fallback) {
        if let Some(second) = second {
            self.submit(at, number, *second, wait);
        } else {
            self.answers.insert(number, Answer::Succeeded);
            self.outcomes.insert(number, Outcome::Done);
        }
    }

    fn submit(
        &mut self,
        at: usize,
        number: RequestNumber,
        action: Action,
        wait: Option<(usize, Duration)>,
    ) {
        if matches!(action.0, ActionKind::SwitchVersion) {
            let switched = self.switch_version(at).map_err(|failure| failure.to_string());
            let answer = switched.clone().map_or_else(Answer::Refused, |()| Answer::Succeeded);
            self.answers.insert(number, answer);
            self.outcomes.insert(number, switched.map_or_else(Outcome::Failed, |()| Outcome::Done));
        } else if let Some(replica) = self.replica(at) {
            let outcome = match self.input(at, number, &replica, action, wait) {
                Ok(input) => {
                    self.enqueue(at, input);
                    Outcome::Waiting
                }
                Err(reason) => {
                    self.answers.insert(number, Answer::of_reason(reason));
                    Outcome::Failed(reason.to_owned())
                }
            };
            self.outcomes.insert(number, outcome);
        }
    }

    fn input(
        &mut self,
        at: usize,
        number: RequestNumber,
        replica: &Replica,
        action: Action,
        wait: Option<(usize, Duration)>,
    ) -> Result<Input, &'static str> {
        let (now, author) = (self.wall(at), Author::Server(replica.me()));
        let replies = Arc::clone(&self.replies);
        let reply = Box::new(move |outcome: Result<Vec<ChangeHash>, EditError>| {
            replies.lock().push((number, outcome));
        });
        let server = self.servers.get_mut(at).ok_or("there is no such server")?;
        let durable = |doc| wait.map(|(servers, bound)| (number, (doc, servers, bound)));
        Ok(match action.0 {
            ActionKind::Reading(choose) => {
                return self.input(at, number, replica, choose(replica), wait);
            }
            ActionKind::Erase(_) => {
                return self.input(at, number, replica, Action::batch([action]), wait);
            }
            ActionKind::WithHistory(doc, choose) => {
                let history = self.history(at, doc).map_err(|_| "the history cannot be read")?;
                return self.input(at, number, replica, choose(replica, history), wait);
            }
            ActionKind::OrElse(first, second) => {
                server.fallbacks.insert(number, (second, wait));
                return self.input(at, number, replica, *first, wait);
            }
            ActionKind::Refused(reason) => return Err(reason),
            ActionKind::SwitchVersion => return Err("a restart cannot follow a read"),
            ActionKind::Edit { doc, must_exist, edit } => {
                server.durable.extend(durable(doc));
                let time = Timestamp(self.oracle.requested(&[(number, doc)], now));
                let edit = recording(number, doc, edit, &self.edits);
                Input::Edit { doc, must_exist, author, time, edit, reply }
            }
            ActionKind::Delete(doc) => {
                server.durable.extend(durable(doc));
                server.deleting.insert(number, doc);
                Input::Delete { doc, author, time: Timestamp(now), reply }
            }
            ActionKind::PublishRecord(subject, value) => {
                server.publishing.insert(number, (subject, value.clone()));
                self.oracle.record_perhaps_published(subject, server.id, value.clone());
                Input::PublishRecord { subject, value, reply }
            }
            ActionKind::Live(subject, value) => {
                self.live.written(server.id, subject, value.clone());
                if let Some(value) = value {
                    replica.live_table().set(server.id, subject, value);
                } else {
                    replica.live_table().end(server.id, subject, None);
                }
                reply(Ok(Vec::new()));
                Input::LiveChanged
            }
            ActionKind::Batch(actions) => {
                let (mut writes, mut parts, mut edits) = (Vec::new(), Vec::new(), Vec::new());
                for write in action::writes(actions, replica)? {
                    writes.push(match write {
                        Write::Edit { doc, must_exist, edit } => {
                            self.last_request += 1;
                            parts.push(Part::Edit(self.last_request));
                            edits.push((self.last_request, doc));
                            let edit = recording(self.last_request, doc, edit, &self.edits);
                            Write::Edit { doc, must_exist, edit }
                        }
                        Write::Delete(doc) => {
                            parts.push(Part::Delete(doc));
                            write
                        }
                        Write::Erase(doc) => {
                            parts.push(Part::Erase(doc));
                            write
                        }
                    });
                }
                // The server acknowledges this, but a node would refuse to delete a key without a document.
                if writes.is_empty() {
                    self.answers.insert(number, Answer::of_reason("there is nothing to write"));
                }
                let time = Timestamp(self.oracle.requested(&edits, now));
                self.oracle.batched(parts.clone());
                server.batches.insert(number, parts);
                let reply =
                    Box::new(move |outcome: Result<_, _>| reply(outcome.map(|_| Vec::new())));
                Input::Batch { writes, author, time, reply }
            }
        })
    }
}

/// Wraps an edit so that it also records what it writes.
fn recording(number: RequestNumber, doc: DocId, edit: EditFn, edits: &Edits) -> EditFn {
    let edits = Arc::clone(edits);
    Box::new(move |entry| {
        let puts = edit(entry)?;
        let view = entry.map(|entry| &*entry.view);
        edits.lock().push((number, RequestedEdit::new(doc, puts.clone(), view)));
        Ok(puts)
    })
}
