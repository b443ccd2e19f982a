//! Reads what earlier releases have left on a home: archives, records of volumes, and the recipes of Compose spaces.

pub(crate) mod archives;
pub(crate) mod services;
pub(crate) mod volumes;

use knot_core::replica::EditError;

use crate::context::Context;

/// Records what follows from the release that has run this server last. Only the server's record names that release, so
/// this must succeed before the record is replaced.
pub(crate) async fn note_upgrade(context: &Context) -> Result<(), EditError> {
    archives::note_upgrade(context).await
}
