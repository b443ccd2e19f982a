//! The spaces that their homes have paused. A pause is presence, so it needs no database, and ends with its home.

use std::fmt;

use knot_core::{
    id::{DocId, Id, Kind, ServerId},
    model::Space,
    replica::Replica,
};
use serde::{Deserialize, Serialize};

/// The kind of the subjects. No document has this kind.
pub const KIND: Kind = Kind::new("space-pause");

/// The purpose for which all programs of a space stand still, including its agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pause {
    /// A backup reads files that keep changing.
    Backup,
    /// A copy of the space reads such files.
    Copy,
    /// The home looks for the space that fills its disk.
    FullDisk,
    /// A purpose from another version.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Backup => "paused for a backup",
            Self::Copy => "paused for a copy",
            Self::FullDisk => "paused while its home measures a nearly full disk",
            Self::Unknown => "paused by its home",
        })
    }
}

fn subject(space: Id<Space>) -> DocId {
    DocId { kind: KIND, uuid: space.uuid() }
}

/// Publishes the pause of one of this server's spaces, or its end.
pub async fn publish(replica: &Replica, space: Id<Space>, pause: Option<Pause>) {
    // This fails only if the server stops, which withdraws all presence.
    replica.publish_presence(subject(space), pause.as_ref()).await.ok();
}

/// Returns the pause that the home of a space has published.
pub fn of(replica: &Replica, space: Id<Space>, home: ServerId) -> Option<Pause> {
    let mut all = replica.presence(subject(space)).into_iter();
    all.find(|(by, _)| *by == home).map(|(_, pause)| pause)
}
