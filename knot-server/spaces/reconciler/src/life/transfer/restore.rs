//! Restores the files of a snapshot before a space starts.

use knot_backups::{
    keepers::keeper_of,
    volumes::{
        Layers, Repositories,
        audience::{self, Readers},
        catalogue, gaps, lineage,
    },
};
use knot_core::{
    agent::files::Item,
    id::Id,
    model::{SnapshotRef, Source, Space, Tree},
    replica::Doc,
    with_causes,
};
use knot_engine::Platform;
use knot_facts::{backups::incomplete, failure::Failure, first_trees, setbacks};
use knot_records::{Snapshot, Stage};
use tokio::sync::mpsc;

use super::{
    attached, belongs_to, copy_original, fill::Refusals, install, other_copy, progress::Transfer,
};
use crate::{
    context::{Context, attempt::AttemptError},
    files::{Files, Storage, volumes},
    record::{self, notices},
};

/// Maximum number of items between the repository and the helper.
const QUEUE_CAPACITY: usize = 64;

/// A snapshot that is open for a restore.
pub(super) struct Opened {
    layers: Layers,
    snapshot: Snapshot,
    /// The earlier snapshots that fill its gaps.
    sources: Vec<Snapshot>,
}

impl Opened {
    /// Opens a snapshot without any earlier one.
    async fn alone(backups: &Repositories, snapshot: Snapshot) -> Result<Self, Failure> {
        let layers = backups.open(&snapshot.reference).await?.into();
        Ok(Self { layers, snapshot, sources: Vec::new() })
    }

    /// Returns the readers of each snapshot from which a transfer of these trees brings earlier files into a space.
    fn readers(&self, transfer: &Transfer<'_>, trees: &[Tree]) -> Vec<Readers<'_>> {
        let Transfer { context, space: id, .. } = *transfer;
        let mut all = Vec::new();
        // A shared space starts without its old files.
        let is_old = |tree: &Tree| volumes::is_old(&context.replica, id, tree);
        if transfer.only_target.as_ref().is_some_and(is_old) {
            return all;
        }
        let space = context.replica.get(id);
        if !space.is_some_and(|space| audience::is_present(id, &space, &self.snapshot)) {
            all.push(Readers::of_trees(&self.snapshot, trees));
        }
        if trees.iter().any(|tree| gaps::has_gap_in(&self.snapshot, tree.to_string().as_bytes())) {
            all.extend(self.sources.iter().map(|one| Readers::of_trees(one, trees)));
        }
        all
    }
}

/// Gives a space the files that its document names, if it still lacks them.
pub(crate) async fn restore(context: &Context, space: &Doc<Space>) -> Result<(), Failure> {
    if space.awaited_original().is_some() {
        return match copy_original(context, space).await? {
            Stage::Failed(why) => Err(Failure(format!(
                "copying the files failed: {why}; start the space again, or delete it"
            ))),
            _ => install(context, space.id(), space.fill.placement).await,
        };
    }
    let restored = match space.pending_fill() {
        None => return Ok(()),
        Some(Source::Copy) => match space.files_from_copy() {
            Some(copy) => Box::pin(other_copy::restore(context, space, copy)).await,
            None => Err(Failure("this server has no complete copy".to_owned())),
        },
        Some(Source::Snapshot(snapshot)) => {
            let _permit = context.restores.acquire().await?;
            let transfer = Transfer::new(context, space.id(), space.fill.placement);
            // Boxed, because the futures of all workers would otherwise have room for it.
            Box::pin(restore_snapshot(&transfer, snapshot)).await
        }
    };
    restored.map_err(|Failure(why)| {
        Failure(format!(
            "restoring the files failed: {why}; start the space again, or run `knot space recover` \
             with --backup, --to or --with-empty-volumes"
        ))
    })
}

async fn restore_snapshot(transfer: &Transfer<'_>, snapshot: &SnapshotRef) -> Result<(), Failure> {
    let Transfer { context, space, placement, .. } = *transfer;
    let opened = open(context, space, snapshot).await?;
    let mut trees = opened.layers.trees();
    let new = context.replica.get(space).filter(|one| attached::origin(one).is_some());
    let chosen = new.map(|one| first_trees::of(&one));
    trees.retain(|tree| match &chosen {
        Some(chosen) => chosen.is_empty() || chosen.contains_key(tree),
        None => belongs_to(context, space, tree),
    });
    let platform = Storage::of(context, space).await?.driver.platform();
    if trees.contains(&Tree::Home) && platform != Platform::Local {
        return Err(Failure(format!(
            "the backup has a home directory, but platform `{platform}` has none"
        )));
    }
    fill_from(transfer, &opened, &trees).await?;
    transfer.set_stage(Stage::Ready).await?;
    install(context, space, placement).await
}

/// Fills the new volumes of these trees from a snapshot. If that is damaged, a notice names the files that are left out.
pub(super) async fn fill_from(
    transfer: &Transfer<'_>,
    opened: &Opened,
    trees: &[Tree],
) -> Result<(), Failure> {
    volumes::check_guests(transfer.context, transfer.space, &opened.readers(transfer, trees))?;
    let reader = &opened.layers;
    let fill = async {
        let filled = transfer.fill(Refusals::Report, || write_all(transfer, reader, trees)).await;
        if filled.is_ok() || !reader.has_met_damage() {
            return filled;
        }
        let (rest, losses) = Box::pin(reader.salvage(trees)).await?;
        Box::pin(transfer.fill(Refusals::Report, || write_all(transfer, &rest, trees))).await?;
        if let Some(tree) = trees.first().filter(|_| losses.count > 0) {
            let notice = notices::files_lost(tree, &losses);
            record::warn(transfer.context, transfer.space, notice).await?;
        }
        Ok::<_, Failure>(())
    };
    transfer.report(fill).await?;
    // A share may have arrived during the transfer.
    volumes::admit_files(transfer.context, transfer.space, &opened.readers(transfer, trees)).await
}

/// Returns an access that waits for a store or a keeper, and shows the users of a space why.
fn patient(context: &Context, space: Id<Space>) -> Repositories {
    context.backups.patient().reporting_to(setbacks::channel(&context.replica, space))
}

/// Opens a snapshot, or its substitute if retention has removed it. A notice then tells the users.
async fn open(
    context: &Context,
    space: Id<Space>,
    snapshot: &SnapshotRef,
) -> Result<Opened, Failure> {
    let (backups, replica) = (patient(context, space), &context.replica);
    let among = |all: Vec<Snapshot>| all.into_iter().find(|one| one.reference == *snapshot);
    let listed =
        among(catalogue::of_space(replica, space)).or_else(|| among(catalogue::all(replica)));
    let Some(listed) = listed else {
        let unknown = Snapshot { reference: snapshot.clone(), ..Snapshot::default() };
        return Opened::alone(&backups, unknown).await;
    };
    if !backups.has(snapshot).await? {
        let mut substitutes = catalogue::substitutes(replica, snapshot);
        retain_allowed(context, space, &listed, &mut substitutes);
        for earlier in substitutes {
            if is_within_reach(context, &earlier) && backups.has(&earlier.reference).await? {
                record::warn(context, space, notices::other_backup(earlier.time)).await?;
                return open_filled(context, space, &earlier).await;
            }
        }
    }
    open_filled(context, space, &listed).await
}

/// Keeps the snapshots whose files a space may get along with the `chosen` one, which a guest may have chosen.
fn retain_allowed(context: &Context, space: Id<Space>, chosen: &Snapshot, all: &mut Vec<Snapshot>) {
    if lineage::last_id(&context.replica, chosen.space) != space {
        let owner = context.replica.get(space).map(|space| space.owner()).unwrap_or_default();
        all.retain(|one| audience::may_accompany(one, chosen, owner));
    }
}

/// Opens a snapshot with the earlier ones that fill its gaps. If it is incomplete, a notice tells the users.
pub(super) async fn open_filled(
    context: &Context,
    space: Id<Space>,
    snapshot: &Snapshot,
) -> Result<Opened, Failure> {
    let backups = patient(context, space);
    let mut all = catalogue::of_space(&context.replica, snapshot.space);
    retain_allowed(context, space, snapshot, &mut all);
    let of = lineage::last_id(&context.replica, snapshot.space);
    let name = context.replica.name_of(of.into()).unwrap_or_else(|| of.to_string());
    if let Some(why) = gaps::passed_over(snapshot, &all, &name) {
        record::warn(context, space, notices::older_backup(snapshot.time, &why)).await?;
    }
    if snapshot.is_complete() {
        return Opened::alone(&backups, snapshot.clone()).await;
    }
    // An earlier keeper may be the lost home. The notice names the sources that remain.
    all.retain(|one| one.reference == snapshot.reference || is_within_reach(context, one));
    // Retention may have removed some since this server got the list.
    while let Some(gone) = first_gone(&backups, gaps::sources(snapshot, &all)).await? {
        all.retain(|one| one.reference != gone);
    }
    let sources = gaps::sources(snapshot, &all);
    let layers = backups.open_with(snapshot, &sources).await?;
    let effect = incomplete::effect(&context.replica, snapshot, &all);
    let notice = notices::incomplete_backup(snapshot.time, &effect);
    record::warn(context, space, notice).await?;
    Ok(Opened {
        layers,
        snapshot: snapshot.clone(),
        sources: sources.into_iter().cloned().collect(),
    })
}

/// Returns `false` for a snapshot on a keeper that does not answer.
fn is_within_reach(context: &Context, snapshot: &Snapshot) -> bool {
    keeper_of(&snapshot.reference)
        .is_none_or(|keeper| keeper == context.me || context.net.links().is_reachable(keeper))
}

async fn first_gone(
    backups: &Repositories,
    snapshots: Vec<&Snapshot>,
) -> Result<Option<SnapshotRef>, Failure> {
    for Snapshot { reference, .. } in snapshots {
        if !backups.has(reference).await? {
            return Ok(Some(reference.clone()));
        }
    }
    Ok(None)
}

async fn write_all(
    transfer: &Transfer<'_>,
    reader: &Layers,
    trees: &[Tree],
) -> Result<(), AttemptError> {
    let files = transfer.open(trees).await?;
    for tree in trees {
        write(transfer, reader, &files, tree).await?;
    }
    Ok(())
}

async fn write(
    transfer: &Transfer<'_>,
    reader: &Layers,
    files: &Files,
    tree: &Tree,
) -> Result<(), AttemptError> {
    let mut writer = files.write(tree).await?;
    let (sender, mut items) = mpsc::channel(QUEUE_CAPACITY);
    let read = async {
        reader.send(tree, sender).await.map_err(|error| AttemptError::Failed(with_causes(&error)))
    };
    let written = async {
        while let Some(item) = items.recv().await.filter(|item| *item != Item::End) {
            transfer.count(&item);
            writer.send(&item).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, written)?;
    transfer.note(tree, writer.finish().await?);
    Ok(())
}
