//! Restores the files that another copy of a space has left in this server's archives. The archives
//! stay as they are.
//!
//! If both sides of a partition create a space, each copy runs its startup script, and counts towards the owner's
//! limits on its side.

use knot_backups::volumes::audience::Readers;
use knot_core::{
    id::Id,
    model::{Placement, Space, Tree, Volume},
    replica::Doc,
};
use knot_engine::HomeDirectory;
use knot_facts::{aside, failure::Failure};
use knot_records::{AsideSet, Stage};

use super::{fill::Refusals, install, progress::Transfer};
use crate::{
    context::{Context, attempt::AttemptError},
    files::{self, Archived, volumes},
    record::{self, notices},
};

/// Gives a space new volumes with the files of those that are named after `copy`.
pub(super) async fn restore(
    context: &Context,
    space: &Doc<Space>,
    copy: Placement,
) -> Result<(), Failure> {
    let (id, placement) = (space.id(), space.fill.placement);
    let _permit = context.restores.acquire().await?;
    let mut archives = files::archives(context, id).await?;
    archives.retain(|one| one.name == archive_name(id, &one.tree, copy));
    if archives.is_empty() {
        return Err(Failure("this server no longer has the files of that copy".to_owned()));
    }
    let sets = sets_of(context, space, &archives);
    let readers = Vec::from_iter(sets.iter().map(Readers::from));
    volumes::check_guests(context, id, &readers)?;
    let transfer = Transfer::new(context, id, placement);
    let unreadable = transfer
        .report(transfer.fill(Refusals::Report, || write_all(&transfer, &archives)))
        .await?;
    // A share may have arrived during the transfer.
    volumes::admit_files(context, id, &readers).await?;
    if let Some(first) = unreadable {
        record::warn(context, id, notices::files_unreadable(&first)).await?;
    }
    transfer.set_stage(Stage::Ready).await?;
    install(context, id, placement).await
}

/// Returns the set of each archive. An unknown one names no user.
fn sets_of(context: &Context, space: &Doc<Space>, archives: &[Archived]) -> Vec<AsideSet> {
    let sets = aside::of(&context.replica, space);
    let set_of = |archive: &Archived| {
        let found = sets.iter().find(|one| one.disks.iter().any(|disk| disk.name == archive.name));
        found.map(|one| one.set.clone()).unwrap_or_default()
    };
    archives.iter().map(set_of).collect()
}

fn archive_name(space: Id<Space>, tree: &Tree, copy: Placement) -> String {
    match tree {
        Tree::Home => HomeDirectory::archive_name(space.uuid(), copy.term),
        _ => Volume::engine_id_of(tree.volume(space), copy).to_string(),
    }
}

/// Copies all archives. Returns the first file that could not be read.
async fn write_all(
    transfer: &Transfer<'_>,
    archives: &[Archived],
) -> Result<Option<String>, AttemptError> {
    let trees: Vec<_> = archives.iter().map(|one| one.tree.clone()).collect();
    let to = transfer.open(&trees).await?;
    let from = files::open_archived(transfer.context, transfer.space, archives).await?;
    let mut unreadable = None;
    for tree in &trees {
        let (reader, mut writer) = (from.read(tree, &[]).await?, to.write(tree).await?);
        let sent = transfer.pass_on(tree, reader, &mut writer, false).await?;
        transfer.note(tree, writer.finish().await?);
        unreadable = unreadable.or(sent.unreadable);
    }
    Ok(unreadable)
}
