//! Publishes the starting commit and the pushed branches as a record, which every database and its backups contain.
//!
//! A server adds to its record, so one that was restored without its journals keeps the earlier lines. The record also
//! shows a reader that the other lines are missing. It contains no commands, paths or hosts.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashSet},
    io,
    time::Duration,
};

use knot_core::{
    clock::Timestamp,
    id::{self, DocId, Id},
    model::Space,
    replica::Replica,
    schema::Entity as _,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use super::{Journals, Kind, Line, SWEEP_INTERVAL, is_gone};

/// The kind of the subjects of these records. No document has this kind.
const KIND: id::Kind = id::Kind::new("journal-extract");
/// Maximum size of a record's lines as JSON, in bytes.
const MAX_SIZE: usize = 32 << 10;
/// The minimum time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// How long to wait after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// One server's record of its lines about a space.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Extract {
    /// The time and the id of the server's first line, of any kind.
    first: Option<(Timestamp, Uuid)>,
    /// The starting commit and the pushes to branches, by time.
    lines: Vec<Line>,
}

impl Extract {
    /// Returns the records of all servers, including lost ones, up to the time `until`.
    pub fn all(replica: &Replica, space: Id<Space>, until: Timestamp) -> Vec<Self> {
        // A removed server cannot empty its record.
        if is_gone(replica, space) {
            return Vec::new();
        }
        let mut all = Vec::new();
        for (_, mut extract) in replica.all_records::<Self>(subject(space)) {
            extract.first = extract.first.filter(|(at, _)| *at <= until);
            extract.lines.retain(|line| line.at <= until);
            all.push(extract);
        }
        all
    }

    /// Adds the lines that a journal lacks, and a gap if it has lost any. Read the journal after the record.
    pub fn complete(mut self, journal: &mut Vec<Line>) {
        let known: HashSet<_> = journal.iter().map(key).collect();
        self.lines.retain(|line| !known.contains(&key(line)));
        if !self.lines.is_empty() || self.first.is_some_and(|first| !known.contains(&first)) {
            journal.push(Line::default());
        }
        journal.append(&mut self.lines);
    }

    /// Returns this record with the stored lines of its server.
    fn with(&self, stored: &[Line]) -> Self {
        let earliest = || stored.iter().filter(|line| line.kind != Kind::Gap).map(key).min();
        let mut seen = HashSet::new();
        let all = self.lines.iter().chain(stored);
        let all = all.filter(|line| matches!(line.kind, Kind::Base | Kind::Push));
        let mut all = Vec::from_iter(all.filter(|line| seen.insert(*line)));
        all.sort_by_key(|line| line.at);

        // The starting commit comes first, then the last push of each branch, the first one, and all others.
        let base = all.iter().position(|line| line.kind == Kind::Base);
        let mut ranked = Vec::from_iter(base.map(|index| (0, Reverse(index))));
        let mut branches = BTreeMap::<_, Vec<usize>>::new();
        for (index, line) in all.iter().enumerate() {
            if let Some(pushed) = line.pushed().filter(|_| line.text.starts_with("refs/heads/")) {
                branches.entry((pushed.repository, &line.text)).or_default().push(index);
            }
        }
        for mut pushes in branches.into_values() {
            ranked.extend(pushes.pop().map(|index| (1, Reverse(index))));
            let mut earlier = pushes.into_iter();
            ranked.extend(earlier.next().map(|index| (2, Reverse(index))));
            ranked.extend(earlier.map(|index| (3, Reverse(index))));
        }
        ranked.sort_unstable();

        let (mut kept, mut size) = (BTreeMap::new(), 0);
        for (_, Reverse(index)) in ranked {
            let Some(&line) = all.get(index) else { continue };
            size += serde_json::to_vec(line).map_or(MAX_SIZE, |json| json.len());
            if size > MAX_SIZE {
                break;
            }
            kept.insert(index, line.clone());
        }
        Self { first: self.first.or_else(earliest), lines: kept.into_values().collect() }
    }
}

impl Journals {
    /// Keeps this server's records current, and empties those of permanently deleted spaces, until the future is dropped.
    pub async fn publish_extracts(self) {
        loop {
            let own = self.parts().await.into_iter().filter(|part| part.writer.is_none());
            let mut due = BTreeSet::from_iter(own.map(|part| part.space));
            let replica = self.0.keyring.replica();
            let deleted = replica.tombstones(Space::KIND).into_iter();
            let deleted = deleted.map(|tombstone| Id::<Space>::from_uuid(tombstone.doc.uuid));
            due.extend(deleted.filter(|space| is_gone(replica, *space)));
            let sweep = Instant::now() + SWEEP_INTERVAL;
            while Instant::now() < sweep {
                due.append(&mut self.0.unpublished.lock());
                for space in std::mem::take(&mut due) {
                    if let Err(error) = self.publish_extract(space).await {
                        tracing::debug!(%space, %error, "publishing a journal's extract failed");
                        due.insert(space);
                    }
                }
                if due.is_empty() {
                    sleep(PAUSE).await;
                    timeout_at(sweep, self.0.has_unpublished.notified()).await.ok();
                } else {
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    async fn publish_extract(&self, space: Id<Space>) -> io::Result<()> {
        let replica = self.0.keyring.replica();
        let old: Extract = replica.record(subject(space), replica.me()).unwrap_or_default();
        let new = match is_gone(replica, space) {
            true => Extract::default(),
            false => old.with(&self.read(space).await?),
        };
        if new == old {
            return Ok(());
        }
        replica.publish_record(subject(space), &new).await.map_err(io::Error::other)
    }
}

fn subject(space: Id<Space>) -> DocId {
    DocId { kind: KIND, uuid: space.uuid() }
}

/// Identifies a line, even if an earlier release has sent it without some fields.
fn key(line: &Line) -> (Timestamp, Uuid) {
    (line.at, line.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(at: i64, kind: Kind, text: &str) -> Line {
        let detail = format!("https://git.example/app, update {at}..{}", at + 1);
        let mut line = Line::default().with(kind, text.to_owned(), detail, "");
        line.at = Timestamp(at);
        line
    }

    #[test]
    fn many_pushes_displace_neither_the_start_nor_another_branch() {
        let mut stored = vec![line(1, Kind::Base, "a"), line(2, Kind::Push, "refs/heads/early")];
        stored.extend((3..1_000).map(|at| line(at, Kind::Push, "refs/heads/busy")));
        let extract = Extract::default().with(&stored);
        assert_eq!(extract.lines[..3], stored[..3]);
        assert_eq!(extract.lines.last(), stored.last());
        assert!(extract.lines.len() < 200);
        assert_eq!(extract.with(&stored), extract);
        assert_eq!(extract.with(&[line(1_000, Kind::Base, "later")]), extract);
    }

    #[test]
    fn lost_commands_are_a_gap() {
        let mut stored = vec![line(1, Kind::Command, "make")];
        let extract = Extract::default().with(&stored);
        extract.clone().complete(&mut stored);
        assert_eq!(stored.len(), 1);
        let mut restored = Vec::new();
        extract.complete(&mut restored);
        assert_eq!(restored, [Line::default()]);
    }
}
