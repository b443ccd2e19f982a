//! Tells since when a backup of a space has been due, and why it has not ended.
//!
//! The home's scheduler publishes that as presence. If it has not, as older and dead homes do not, records say what
//! is due. They do not show the changes of a running space.

use std::{fmt, time::Duration};

use knot_backups::keepers;
use knot_core::{
    clock::Timestamp,
    id::{DocId, Id, Kind, ServerId},
    model::{BackupProgress, KeeperStatus, Space, SpaceBackups},
    replica::Replica,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::due::Facts;

/// The kind of the subjects. No document has this kind.
pub(super) const KIND: Kind = Kind::new("backup-backlog");
/// How long an urgent backup may take, with its wait. An alarm then follows within five minutes of a change.
const URGENT_PATIENCE: Duration = Duration::from_secs(2 * 60);
/// The same for other backups, such as those at a template's interval.
const PATIENCE: Duration = Duration::from_secs(60 * 60);

/// A backup that is due, and has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backlog {
    /// Since when it has been due, by the home's clock.
    pub due: Timestamp,
    /// Whether unsaved files [wait for it](Facts::is_urgent).
    pub is_urgent: bool,
    /// Why it has not ended.
    pub delay: Delay,
}

/// The reason why a due backup has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delay {
    /// A job of the space is running.
    Copying,
    /// Other jobs have all places for its kind or size.
    Queued,
    /// The engine does not respond, or has yet to stop a deleted space.
    Engine,
    /// A command such as `knot cp` is changing the files of a space that does not run.
    Edited,
    /// The home's database may be stale.
    Restored,
    /// The space has used up its share of pauses.
    Pauses,
    /// The space has used up its share of the home's time, or of the repository's growth.
    Costs,
    /// The home has no link to this server.
    HomeAway,
    /// The home gives no reason, or one that this version does not know.
    #[serde(other)]
    NotBegun,
}

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Copying => "a copy is under way",
            Self::Queued => "the copy waits for others of its size",
            Self::Engine => "the copy waits for the home's engine",
            Self::Edited => "the copy waits for a command that is changing the files",
            Self::Restored => "the copy waits until the restored home has caught up",
            Self::Pauses => "copies are rare, because each must pause the space",
            Self::Costs => "copies are rare, because each takes much time or room",
            Self::HomeAway => "the home does not answer",
            Self::NotBegun => "the home has not begun the copy",
        })
    }
}

impl Backlog {
    /// Returns the backlog of a space on its home. It can lie in the future, if records already name its time.
    pub(super) fn read(replica: &Replica, facts: &Facts, now: Timestamp) -> Option<Self> {
        let home = facts.space.placement.server;
        published(replica, facts.id, home).or_else(|| {
            let (due, reason) = facts.automatic(now)?;
            let delay = match of::<BackupProgress>(replica, SpaceBackups::subject(facts.id), home) {
                Some(_) => Delay::Copying,
                None if is_away(replica, home) => Delay::HomeAway,
                None => Delay::NotBegun,
            };
            Some(Self { due, is_urgent: facts.is_urgent(reason), delay })
        })
    }

    /// Returns the time after which the backup is late.
    pub(super) fn deadline(&self) -> Timestamp {
        self.due.plus(if self.is_urgent { URGENT_PATIENCE } else { PATIENCE })
    }

    /// Returns whether admins must learn of the backlog.
    pub fn is_late(&self, now: Timestamp) -> bool {
        self.deadline() < now
    }
}

impl fmt::Display for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a backup has been due since {}: {}", self.due, self.delay)
    }
}

fn subject(space: Id<Space>) -> DocId {
    DocId { kind: KIND, uuid: space.uuid() }
}

/// Publishes the backlog of one of this server's spaces, or withdraws it.
pub async fn publish(replica: &Replica, space: Id<Space>, backlog: Option<&Backlog>) {
    // This fails only if the server stops, which withdraws all presence.
    replica.publish_presence(subject(space), backlog).await.ok();
}

/// Returns the backlog that a home has published. It also covers a user's request.
pub fn published(replica: &Replica, space: Id<Space>, home: ServerId) -> Option<Backlog> {
    of(replica, subject(space), home)
}

/// Returns whether a server would have [announced its start](keepers::announce_start), if it had a link to this one.
pub(super) fn is_away(replica: &Replica, server: ServerId) -> bool {
    server != replica.me()
        && keepers::status(replica, server).is_some()
        && of::<Uuid>(replica, KeeperStatus::subject(server), server).is_none()
}

fn of<T: DeserializeOwned>(replica: &Replica, subject: DocId, server: ServerId) -> Option<T> {
    let mut all = replica.presence::<T>(subject).into_iter();
    all.find(|(by, _)| *by == server).map(|(_, value)| value)
}

#[cfg(test)]
mod tests {
    use knot_core::wire;

    use super::*;

    #[test]
    fn the_reason_of_a_newer_version_does_not_hide_its_backlog() {
        #[derive(Serialize)]
        enum Newer {
            Weather,
        }
        let bytes = wire::encode(&Newer::Weather).unwrap();
        assert_eq!(wire::decode::<Delay>(&bytes).unwrap(), Delay::NotBegun);
    }
}
