//! Records the requests of one connection to the git gate.
//!
//! Each request has one [`Entry`], which becomes events when it is dropped. So no route can forget its record, and a
//! space cannot hide a request by closing its connection.
//!
//! Each change of a ref and each upload is an event. Downloads are summed. A connection records any other read, and any
//! other refusal, only once.

use std::{collections::HashSet, mem, sync::Arc};

use knot_core::{
    agent::gate_events::{Event, PushOutcome},
    id::Id,
    model::Space,
};
use knot_facts::journal::Journals;
use parking_lot::Mutex;

use super::{commands::Command, offers::Object};

/// Maximum number of events that one connection remembers.
const MAX_SEEN: usize = 16;
/// The number of downloads whose sum is recorded before their connection ends.
const MAX_SUM: u64 = 1_000;

/// Receives the fetches, pushes, uploads and refusals of one space.
#[derive(Clone)]
pub struct Recorder(Arc<dyn Fn(Event) + Send + Sync>);

impl Recorder {
    /// Passes each event to a function, which must not block.
    pub fn new(record: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Self(Arc::new(record))
    }

    /// Adds each event to the journal of a space.
    pub fn for_journal(journals: &Journals, space: Id<Space>) -> Self {
        let journals = journals.clone();
        Self::new(move |event| journals.add_event(space, event))
    }

    fn note(&self, event: Event) {
        (self.0)(event);
    }
}

/// What a request does, as far as the gate has read it.
pub(super) enum Subject {
    /// Reads refs or commits, or has no route.
    Read,
    /// Asks for files in Git LFS, or for its locks.
    LargeFiles,
    /// Downloads a file from Git LFS.
    Download,
    /// Begins a push or an upload. Nothing that could change the repository has left the gate.
    Write,
    /// Changes these refs.
    Push(Vec<(Command, PushOutcome)>),
    /// Sends this file to the git host.
    Upload(Object),
}

/// The record of one connection.
pub(super) struct Log {
    recorder: Recorder,
    seen: Mutex<HashSet<Event>>,
    /// The repository and the number of the downloads that are not recorded yet.
    downloads: Mutex<Option<(String, u64)>>,
}

impl Log {
    pub(super) fn new(recorder: Recorder) -> Self {
        Self { recorder, seen: Mutex::default(), downloads: Mutex::default() }
    }

    fn count_download(&self, repository: &str) {
        let mut downloads = self.downloads.lock();
        self.note_sum(downloads.take_if(|sum| sum.0 != repository || sum.1 == MAX_SUM));
        downloads.get_or_insert_with(|| (repository.to_owned(), 0)).1 += 1;
    }

    fn note_sum(&self, downloads: Option<(String, u64)>) {
        if let Some((repository, files)) = downloads {
            self.recorder.note(Event::Downloaded { repository, files });
        }
    }

    /// Records an event, unless it repeats an earlier one.
    fn note_once(&self, event: Event) {
        let mut seen = self.seen.lock();
        if !seen.contains(&event) {
            if seen.len() == MAX_SEEN {
                seen.clear();
            }
            seen.insert(event.clone());
            self.recorder.note(event);
        }
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        let downloads = self.downloads.get_mut().take();
        self.note_sum(downloads);
    }
}

/// The record of one request.
pub(super) struct Entry<'a> {
    log: &'a Log,
    /// The repository's address, or the path of a request without a route.
    pub(super) repository: String,
    pub(super) subject: Subject,
    /// The result, with the reason that git gets; `None` until the response begins.
    pub(super) result: Option<Result<(), String>>,
}

impl<'a> Entry<'a> {
    pub(super) fn new(log: &'a Log, repository: String) -> Self {
        Self { log, repository, subject: Subject::Read, result: None }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let (log, repository) = (self.log, mem::take(&mut self.repository));
        let is_confirmed = self.result == Some(Ok(()));
        let mut failure = self.result.take().and_then(Result::err);
        let note_push = |Command { old, new, name }: Command, outcome: PushOutcome| {
            let repository = repository.clone();
            log.recorder.note(Event::Push { repository, reference: name, old, new, outcome });
        };
        match mem::replace(&mut self.subject, Subject::Read) {
            Subject::Read | Subject::LargeFiles | Subject::Download if failure.is_some() => {}
            Subject::Download => log.count_download(&repository),
            Subject::Read => log.note_once(Event::Fetched(repository.clone())),
            Subject::LargeFiles => log.note_once(Event::Fetched(format!("{repository} (Git LFS)"))),
            Subject::Write => match failure.take() {
                Some(why) => {
                    let none = String::new;
                    let unnamed = Command { old: none(), new: none(), name: none() };
                    note_push(unnamed, PushOutcome::Refused(why));
                }
                // A push begins with the list of refs.
                None => log.note_once(Event::Fetched(repository.clone())),
            },
            Subject::Push(commands) => {
                for (command, outcome) in commands {
                    note_push(command, outcome);
                }
            }
            Subject::Upload(Object { oid, size }) => {
                let repository = repository.clone();
                log.recorder.note(Event::Uploaded { repository, oid, size, is_confirmed });
            }
        }
        if let Some(why) = failure {
            log.note_once(Event::GitRefused { repository, why });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn recorded(requests: Vec<(Subject, Option<Result<(), String>>)>) -> Vec<Event> {
        let events = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&events);
        let log = Log::new(Recorder::new(move |event| seen.lock().push(event)));
        for (subject, result) in requests {
            drop(Entry { log: &log, repository: "app".to_owned(), subject, result });
        }
        drop(log);
        events.lock().clone()
    }

    #[test]
    fn each_upload_is_recorded_however_it_ends() {
        let upload = |result| (Subject::Upload(Object { oid: "0a".to_owned(), size: 7 }), result);
        let event = |is_confirmed| Event::Uploaded {
            repository: "app".to_owned(),
            oid: "0a".to_owned(),
            size: 7,
            is_confirmed,
        };
        let results = [Some(Ok(())), None, Some(Err("lost".to_owned()))];
        let refused = Event::GitRefused { repository: "app".to_owned(), why: "lost".to_owned() };
        let expected = [event(true), event(false), event(false), refused];
        assert_eq!(recorded(results.map(upload).into()), expected);
    }

    #[test]
    fn each_download_counts_once() {
        let results = (0..2_001).map(|_| Some(Ok(()))).chain([None, Some(Err("lost".to_owned()))]);
        let sum = |files| Event::Downloaded { repository: "app".to_owned(), files };
        let refused = Event::GitRefused { repository: "app".to_owned(), why: "lost".to_owned() };
        let events = recorded(results.map(|result| (Subject::Download, result)).collect());
        assert_eq!(events, [sum(1_000), sum(1_000), refused, sum(2)]);
    }

    #[test]
    fn a_connection_records_each_kind_of_read_once() {
        let reads = (0..100).flat_map(|_| [Subject::Read, Subject::LargeFiles]);
        let expected = ["app", "app (Git LFS)"].map(|text| Event::Fetched(text.to_owned()));
        assert_eq!(recorded(reads.map(|subject| (subject, None)).collect()), expected);
    }
}
