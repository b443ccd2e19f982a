//! Carries out a job, unless the files are still those of the last backup.

use std::time::Duration;

use knot_facts::{
    backups::due::{Facts, Job},
    failure::Failure,
};
use tokio::time::timeout;

use super::{
    job::{self, Outcome},
    listing::{self, Listings},
    pace::Found,
};
use crate::{context::Context, files};

/// How long a comparison may take.
const DEADLINE: Duration = Duration::from_secs(60 * 60);

/// Compares the files with the `listings`, if there are any, and carries out the job if they differ. Returns the next
/// listings too.
pub(super) async fn run(
    context: &Context,
    facts: &Facts,
    job: Job,
    listings: Option<Listings>,
) -> Result<(Found, Option<Listings>), Failure> {
    let is_compared = listings.is_some();
    if let Some(listings) = listings
        && is_unchanged(context, facts, &listings).await
    {
        return Ok((Found::Unchanged, Some(listings)));
    }
    let Outcome { listings, added } = job::run(context, facts, job).await?;
    Ok((if is_compared { Found::Changed(added) } else { Found::Unknown(added) }, listings))
}

/// After an error, this returns `false`, so that a backup reports the cause.
async fn is_unchanged(context: &Context, facts: &Facts, listings: &Listings) -> bool {
    let Ok(files) = files::open(context, facts.id).await else { return false };
    let are_current = timeout(DEADLINE, listing::are_current(listings, &files)).await;
    files.close().await;
    are_current == Ok(true)
}
