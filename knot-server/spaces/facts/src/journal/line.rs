//! One line of a journal.

use knot_core::{
    agent::gate_events::{Event, PREFIX, PushOutcome, Report},
    clock::Timestamp,
    id::Id,
    model::{Space, User},
    replica::Replica,
};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Maximum length of a stored string, in bytes.
pub(super) const MAX_TEXT: usize = 4 << 10;
/// Maximum length of a string before it is masked, in bytes. It leaves room for a secret across the stored end.
pub const MAX_RAW_TEXT: usize = 2 * MAX_TEXT;

/// The outcome of a [starting commit](Kind::Base) that a server has found later, and that may be the token's own work.
pub const UNCONFIRMED: &str = "copied";

/// The subject of a line, which gives its `text` a meaning.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The first commit that a server has seen in the checkout.
    Base,
    /// A command line.
    Command,
    /// The input for the command with the same id.
    Input,
    /// The end of the command with the same id.
    End,
    /// The path of a changed file.
    File,
    /// A host or a repository that the space has reached.
    Host,
    /// A host or a repository that the gate has refused.
    RefusedHost,
    /// A pushed reference.
    Push,
    /// A reference whose push was refused, or the repository if the gate knows no reference.
    RefusedPush,
    /// The id of a file that was sent to Git LFS.
    Upload,
    /// Lines are missing. The kinds of newer releases count as that too.
    #[default]
    #[serde(other)]
    Gap,
}

/// An observation about a confined space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Line {
    /// Connects the lines of one command, and identifies the report of a gate.
    pub id: Uuid,
    /// The time, by the observer's clock.
    pub at: Timestamp,
    /// The space's owner at that time.
    pub owner: Id<User>,
    /// The name of the space's token.
    pub token: String,
    /// The subject.
    pub kind: Kind,
    /// The command, path, host or reference.
    pub text: String,
    /// Further facts, for display.
    pub detail: String,
    /// The result, in knot's own words.
    pub outcome: String,
    /// The exit code of a command, as a shell reports it.
    pub exit_code: Option<i32>,
    /// The facts of a [push](Kind::Push), which no mask changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pushed: Option<Pushed>,
}

/// The change of a reference, as the git gate has seen it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pushed {
    /// The repository's address, as the owner has named it.
    pub repository: String,
    /// The commit before the push; `None` for a new reference.
    pub old: Option<String>,
    /// The pushed commit; `None` for a deletion.
    pub new: Option<String>,
}

impl Line {
    /// Returns a line with only a new id, the owner and the token; `None` if the space is not confined.
    pub fn about(replica: &Replica, space: &Space) -> Option<Self> {
        let token = (*space.confined_to)?;
        let token = replica.name_of(token.into()).unwrap_or_else(|| token.to_string());
        Some(Self { id: Uuid::new_v4(), owner: space.owner(), token, ..Self::default() })
    }

    /// Returns a line with the id, the owner and the token of this one, and with the current time.
    #[must_use]
    pub fn with(&self, kind: Kind, text: String, detail: String, outcome: &str) -> Self {
        let (id, owner, token, outcome) =
            (self.id, self.owner, self.token.clone(), outcome.to_owned());
        Self {
            id,
            at: Timestamp::now(),
            owner,
            token,
            kind,
            text,
            detail,
            outcome,
            exit_code: None,
            pushed: None,
        }
    }

    /// Returns the facts of a push that the gate has passed on. Release 0.3 has them only in the detail.
    pub fn pushed(&self) -> Option<Pushed> {
        let of_detail = || {
            let (repository, change) = self.detail.rsplit_once(", ")?;
            let (old, new) = match change.rsplit_once(' ')? {
                ("create at", new) => ("", new),
                ("delete at", old) => (old, ""),
                ("update", both) => both.split_once("..")?,
                _ => return None,
            };
            Some(Pushed::new(repository.to_owned(), old, new))
        };
        self.pushed.clone().or_else(of_detail).filter(|_| self.kind == Kind::Push)
    }

    /// Like [`Self::with`], for a line of a gate's output. The same report always gets the same id.
    pub fn with_report(&self, output: &str) -> Option<Self> {
        let report: Report = serde_json::from_str(output.strip_prefix(PREFIX)?).ok()?;
        let id = Uuid::from_u64_pair(report.at.0.unsigned_abs(), report.number);
        Some(Self { id, at: report.at, ..self.with_event(report.event) })
    }

    pub(super) fn with_event(&self, event: Event) -> Self {
        match event {
            Event::Connected(to) => self.with(Kind::Host, to, String::new(), "connected"),
            Event::Fetched(url) => self.with(Kind::Host, url, String::new(), "fetched"),
            Event::Refused(to) => self.with(Kind::RefusedHost, to, String::new(), "refused"),
            Event::Uploaded { repository, oid, size, is_confirmed } => {
                let detail = format!("{repository}, upload of {size} bytes to Git LFS");
                self.with(Kind::Upload, oid, detail, if is_confirmed { "accepted" } else { "sent" })
            }
            Event::Downloaded { repository, files } => self.with(
                Kind::Host,
                repository,
                format!("files in Git LFS: {files}"),
                "downloaded",
            ),
            Event::GitRefused { repository, why } => {
                self.with(Kind::RefusedHost, repository, why, "refused")
            }
            Event::Push { repository, reference, outcome: PushOutcome::Refused(why), .. }
                if reference.is_empty() =>
            {
                self.with(Kind::RefusedPush, repository, why, "refused")
            }
            Event::Push { repository, reference, old, new, outcome } => {
                let detail = format!("{repository}, {}", change(&old, &new));
                let pushed = Some(Pushed::new(repository, &old, &new));
                match outcome {
                    PushOutcome::Refused(why) => self.with(
                        Kind::RefusedPush,
                        reference,
                        format!("{detail}: {why}"),
                        "refused",
                    ),
                    PushOutcome::Accepted => {
                        Self { pushed, ..self.with(Kind::Push, reference, detail, "accepted") }
                    }
                    _ => Self { pushed, ..self.with(Kind::Push, reference, detail, "sent") },
                }
            }
            _ => self.gap(),
        }
    }

    pub(super) fn gap(&self) -> Self {
        self.with(Kind::Gap, String::new(), String::new(), "")
    }

    pub(super) fn shorten(&mut self, limit: usize) {
        for text in [&mut self.text, &mut self.detail] {
            if text.len() > limit {
                text.truncate(text.floor_char_boundary(limit));
                text.push_str(" [shortened]");
                text.shrink_to_fit();
            }
        }
    }
}

impl Pushed {
    fn new(repository: String, old: &str, new: &str) -> Self {
        let commit = |id: &str| id.bytes().any(|digit| digit != b'0').then(|| id.to_owned());
        Self { repository, old: commit(old), new: commit(new) }
    }
}

/// Describes the change of a reference. The ids stay complete, so that the owner can fetch an overwritten commit.
fn change(old: &str, new: &str) -> String {
    match [old, new].map(|id| id.bytes().all(|digit| digit == b'0')) {
        [_, true] => format!("delete at {old}"),
        [true, false] => format!("create at {new}"),
        [false, false] => format!("update {old}..{new}"),
    }
}

/// Quotes a word for a shell, in a way that keeps its secrets recognisable for the mask.
pub fn quote(word: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:=,+@".contains(&byte);
    match !word.is_empty() && word.bytes().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", escape(word)),
    }
}

pub(super) fn escape(word: &str) -> String {
    word.replace('\'', r"'\''")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_says_whether_it_creates_or_deletes() {
        assert_eq!(change("00", "0b"), "create at 0b");
        assert_eq!(change("0a", "00"), "delete at 0a");
        assert_eq!(change("0a", "0b"), "update 0a..0b");
    }

    #[test]
    fn a_push_of_an_earlier_release_has_the_same_facts() {
        for (old, new) in [("00", "0b"), ("0a", "00"), ("0a", "0b")] {
            let line = Line::default().with_event(Event::Push {
                repository: "https://git.example/app".to_owned(),
                reference: "refs/heads/fix".to_owned(),
                old: old.to_owned(),
                new: new.to_owned(),
                outcome: PushOutcome::Accepted,
            });
            let facts = line.pushed().unwrap();
            assert_eq!((facts.old.is_some(), facts.new.is_some()), (old != "00", new != "00"));
            assert_eq!(Line { pushed: None, ..line }.pushed(), Some(facts));
        }
    }

    #[test]
    fn a_report_that_is_read_again_is_the_same_line() {
        let report = Report::now(7, Event::Refused("a.example:443".to_owned()));
        let output = format!("{PREFIX}{}\n", serde_json::to_string(&report).unwrap());
        let read = |output: &str| Line::default().with_report(output);
        assert_eq!(read(&output).unwrap().kind, Kind::RefusedHost);
        assert_eq!(read(&output), read(&output));
        assert_eq!(read("refused a.example:443"), None);
    }
}
