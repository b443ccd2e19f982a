//! Claims: notes in the store that a server was restored.
//!
//! They warn a second operator who restores the same server. And the old disk of a server without
//! peers can learn only here that it was replaced.

use knot_core::{clock::Timestamp, id::ServerId, model::RestoreNumber};
use serde::{Deserialize, Serialize};

use super::{Error, Source, Target};

/// One restore of a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Claim {
    /// The number that the restored server has.
    pub number: RestoreNumber,
    /// The time of the restore.
    pub time: Timestamp,
    /// The host and directory of the restored server.
    pub place: String,
    /// If set, the backups from then until the restore are void: an intruder may have written them.
    pub until: Option<Timestamp>,
}

impl Claim {
    /// Returns the latest restore of a server.
    ///
    /// # Errors
    /// The store fails.
    pub async fn latest(source: &Source, server: ServerId) -> Result<Option<Self>, Error> {
        let mut latest = None;
        for object in source.bucket.list(&format!("claim/{server}")).await? {
            latest = latest.max(source.read_valid(object.name).await?);
        }
        Ok(latest)
    }

    /// Stores the claim.
    ///
    /// # Errors
    /// The store fails.
    pub async fn write(self, target: &Target, server: ServerId) -> Result<(), Error> {
        target.write(&format!("claim/{server}/{}", self.number), self).await
    }
}

/// Makes a source ignore the objects after `until`, and those that earlier restores have voided.
///
/// # Errors
/// The store fails.
pub async fn without_voided(mut source: Source, until: Option<Timestamp>) -> Result<Source, Error> {
    source.voided.extend(until.map(|until| until..=Timestamp(i64::MAX)));
    let mut objects = source.bucket.list("claim").await?;
    // The newest comes first, because it may void the claims of an intruder.
    objects.sort_by_key(|object| std::cmp::Reverse(object.created));
    for object in objects {
        if !source.is_voided(&object)
            && let Some(Claim { until: Some(until), time, .. }) =
                source.read_valid(object.name).await?
        {
            source.voided.push(until..=time);
        }
    }
    Ok(source)
}
