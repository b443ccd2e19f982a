//! The report of a rewind, for operators.

use std::{collections::BTreeMap, fmt};

use knot_core::clock::Timestamp;
use serde::{Deserialize, Serialize};

/// Maximum number of documents that a report names for each outcome.
const MAX_LINES: usize = 1_000;
/// Maximum length of a line, in characters.
const MAX_LINE_LEN: usize = 400;

/// The effect of a rewind on a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "`heading` explains each variant")]
pub enum Outcome {
    Reverted,
    Undeleted,
    Withheld,
    Newer,
    Deleted,
    Files,
    Failed,
}

impl Outcome {
    fn heading(self) -> &'static str {
        match self {
            Self::Reverted => "Reverted",
            Self::Undeleted => "Undeleted",
            Self::Withheld => "Not put back, because it decides access or where a space runs",
            Self::Newer => "Created since, and kept",
            Self::Deleted => "Created since, and deleted",
            Self::Files => "Files are not rewound; these are their last backups up to that time",
            Self::Failed => "Failed",
        }
    }
}

/// The result of [`rewind`](super::rewind()).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewound {
    time: Timestamp,
    dry_run: bool,
    sections: BTreeMap<Outcome, Section>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Section {
    count: usize,
    lines: Vec<String>,
}

impl Rewound {
    pub(super) fn new(time: Timestamp, dry_run: bool) -> Self {
        Self { time, dry_run, sections: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, outcome: Outcome, line: &str) {
        let section = self.sections.entry(outcome).or_default();
        section.count += 1;
        if section.count <= MAX_LINES {
            section
                .lines
                .push(line.chars().filter(|c| !c.is_control()).take(MAX_LINE_LEN).collect());
        }
    }

    /// Returns a line for each of the first documents with an outcome.
    pub fn lines(&self, outcome: Outcome) -> &[String] {
        self.sections.get(&outcome).map_or(&[], |section| &section.lines)
    }

    /// Returns whether any document is reverted, undeleted or deleted.
    pub fn changes_anything(&self) -> bool {
        let changes = [Outcome::Reverted, Outcome::Undeleted, Outcome::Deleted];
        changes.iter().any(|outcome| self.sections.contains_key(outcome))
    }

    /// Returns whether no document has failed.
    pub fn is_complete(&self) -> bool {
        self.lines(Outcome::Failed).is_empty()
    }
}

impl fmt::Display for Rewound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.sections.is_empty(), self.dry_run) {
            (true, _) => writeln!(f, "Nothing has changed since {}.", self.time)?,
            (false, true) => {
                writeln!(f, "Dry run: going back to {} would have this result.", self.time)?
            }
            (false, false) => writeln!(f, "Went back to {}.", self.time)?,
        }
        for (outcome, Section { count, lines }) in &self.sections {
            writeln!(f, "\n{} ({count}):", outcome.heading())?;
            lines.iter().try_for_each(|line| writeln!(f, "  {line}"))?;
            if *count > lines.len() {
                writeln!(f, "  and {} more", count - lines.len())?;
            }
        }
        Ok(())
    }
}
