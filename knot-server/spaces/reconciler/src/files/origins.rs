//! Records the term in which a space last used each archive, when the archive is created.
//!
//! Releases up to 0.3 did not. This is a record of its own, so the others keep their bytes.

use std::collections::BTreeSet;

use knot_core::{
    id::{DocId, Id, Kind},
    model::Space,
    replica::EditError,
};
use knot_engine::{Driver, HomeDirectory};
use knot_facts::{
    backups::{due::last_use, inheritance::last_holding},
    failure::Failure,
};
use serde::{Deserialize, Serialize};

use crate::{context::Context, record};

/// The kind of the subjects of these records. No document has this kind.
const KIND: Kind = Kind::new("archive-origins");
/// Maximum number of archives in a record. Only those of the last terms are ever looked up.
const MAX_ARCHIVES: usize = 256;

/// One server's record of the archives of a space.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Origins {
    /// The name of each archive and its term, oldest first.
    pub(crate) terms: Vec<(String, u64)>,
    /// The archives with the last files that a deleted space had here.
    pub(crate) left: BTreeSet<String>,
}

impl Origins {
    pub(crate) fn read(context: &Context, space: Id<Space>) -> Self {
        context.replica.record(subject(space), context.me).unwrap_or_default()
    }
}

fn subject(space: Id<Space>) -> DocId {
    DocId { kind: KIND, uuid: space.uuid() }
}

/// Records that an archive has the files which a space has last used here. The caller holds [`Context::volumes`].
pub(super) async fn note(context: &Context, space: Id<Space>, name: &str) -> Result<(), EditError> {
    note_term(context, space, name, last_use(&record::read(context, space)).term).await
}

/// Like [`note`], for the files of a given term. The term is 0 while an undeleted space has yet to inherit it.
pub(super) async fn note_term(
    context: &Context,
    space: Id<Space>,
    name: &str,
    term: u64,
) -> Result<(), EditError> {
    if term == 0 {
        return Ok(());
    }
    let Origins { mut terms, left } = Origins::read(context, space);
    terms.retain(|(other, _)| other != name);
    terms.push((name.to_owned(), term));
    terms.drain(..terms.len().saturating_sub(MAX_ARCHIVES));
    context.replica.publish_record(subject(space), &Origins { terms, left }).await
}

/// Records that an archive has the last files of a deleted space, under the id that has used them. The caller holds
/// [`Context::volumes`].
pub(super) async fn note_left(
    context: &Context,
    deleted: Id<Space>,
    name: &str,
) -> Result<(), EditError> {
    let Some((id, _)) = last_holding(&context.replica, deleted, context.me) else { return Ok(()) };
    let mut origins = Origins::read(context, id);
    origins.left.insert(name.to_owned());
    context.replica.publish_record(subject(id), &origins).await
}

/// Archives the home directory of a space, if it has one. The driver chooses the name.
pub(crate) async fn archive_home(
    context: &Context,
    space: Id<Space>,
    driver: &dyn Driver,
    term: u64,
) -> Result<(), Failure> {
    let before = driver.homes(space.uuid()).await?;
    driver.archive(space.uuid(), term).await?;
    for home in driver.homes(space.uuid()).await?.iter().filter(|home| !before.contains(home)) {
        if let HomeDirectory::Archived(name) = home {
            let _guard = context.volumes.lock().await;
            note(context, space, name).await?;
        }
    }
    Ok(())
}
