//! Claims: notes in the store that a server was restored.
//!
//! They warn a second operator who restores the same server. And the old disk of a server without
//! peers can learn only here that it was replaced.

use knot_core::{clock::Timestamp, id::ServerId, model::RestoreNumber};
use serde::{Deserialize, Serialize};

use super::{Error, Source, Target, void};

/// A claim with a higher count is from an intruder, who wants no larger number to be left.
const MAX_RESTORES: u64 = 1 << 24;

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
    /// After [`Claim::enforce`], a list of their names takes the place of this period.
    pub until: Option<Timestamp>,
}

impl Claim {
    /// Returns the latest restore of a server. Void claims count too, since their servers may run.
    ///
    /// # Errors
    /// The store fails.
    pub async fn latest(source: &Source, server: ServerId) -> Result<Option<Self>, Error> {
        let mut latest = Self::latest_in(source, server).await?;
        if source.bucket.is_view() {
            let whole = Source { bucket: source.bucket.whole(), ..source.clone() };
            latest = latest.max(Self::latest_in(&whole, server).await?);
        }
        Ok(latest)
    }

    async fn latest_in(source: &Source, server: ServerId) -> Result<Option<Self>, Error> {
        let mut latest = None;
        for object in source.bucket.list(&format!("claim/{server}")).await? {
            let claim = match source.read_valid::<Self>(object.name).await {
                // It may be void. If it is not, reading the backups reports the newer format.
                Err(Error::TooNew(_)) => None,
                claim => claim?,
            };
            latest = latest.max(claim.filter(|claim| claim.number.count() < MAX_RESTORES));
        }
        Ok(latest)
    }

    /// Stores the claim.
    ///
    /// # Errors
    /// The store fails.
    pub async fn write(self, target: &Target, server: ServerId) -> Result<(), Error> {
        let name = self.name(server);
        target.write(&name, self).await
    }

    /// Makes the store look to all later readers as it does to `source`, which [`without_voided`]
    /// has returned for `until`. It lists the void objects by name, and puts back those that were
    /// overwritten or deleted. Call it before [`Claim::write`]; it can be repeated.
    ///
    /// `progress` receives the number of objects put back, and the total.
    ///
    /// # Errors
    /// The store fails.
    pub async fn enforce(
        &self,
        source: &Source,
        target: &Target,
        server: ServerId,
        progress: &mut dyn FnMut(usize, usize),
    ) -> Result<(), Error> {
        let mut objects = void::ignored(source).await?;
        // The claim's period ends by this machine's clock, so it could cover what is put back.
        objects.insert(&self.name(server));
        void::replace_all(source, target, objects).await?;
        let is_lasting = |name: &str| !name.starts_with("pin/") && !name.starts_with("test/");
        Ok(source.bucket.put_back(is_lasting, progress).await?)
    }

    fn name(&self, server: ServerId) -> String {
        format!("claim/{server}/{}", self.number)
    }
}

/// Makes a source read the store as it was before `until`, and ignore the objects that earlier
/// restores have voided.
///
/// # Errors
/// The store fails.
pub async fn without_voided(mut source: Source, until: Option<Timestamp>) -> Result<Source, Error> {
    if let Some(until) = until {
        // Retention deletes millions of objects of volumes, and only cluster data leads to them.
        source.bucket = source.bucket.before(until, |name| !name.starts_with("volumes/")).await?;
    }
    let mut source = void::hide(source).await?;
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

/// Voids in another store what restores have voided in this one. The other store may be a copy from
/// before such a restore.
///
/// # Errors
/// One of the stores fails.
pub async fn carry_over(from: Source, to: &Target) -> Result<(), Error> {
    let objects = void::ignored(&without_voided(from, None).await?).await?;
    if objects.is_subset(&void::hide(to.source()).await?.bucket.left_out()) {
        return Ok(());
    }
    void::add(to, objects).await
}
