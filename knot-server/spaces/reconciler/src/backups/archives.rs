//! Closes the sets of archives, which makes their backups due, and opens their files.

use std::collections::BTreeSet;

use knot_backups::volumes::lineage;
use knot_core::{
    id::{DocId, Id},
    model::{Ownership, Space, User, Volume},
    replica::Replica,
    schema::Entity as _,
};
use knot_facts::{
    backups::{coverage::Coverage, due::Facts},
    failure::Failure,
};
use knot_records::{AsideRecord, AsideSet, Saving};

use super::record::{self, Event};
use crate::{
    context::Context,
    files::{self, Files, origins},
};

/// Closes the sets of a space, once its replaced files are archives and no program has them.
pub(crate) async fn close_sets(context: &Context, space: Id<Space>) -> Result<(), Failure> {
    let mut own = origins::archives(context, space).into_iter();
    let is_new = own.any(|one| one.origin == space && one.set.saving.is_none());
    if is_new && Facts::read(&Coverage::read(&context.replica), space, context.me).is_some() {
        record::write(context, space, Event::FilesReplaced).await?;
    }
    close(context, space, None).await
}

/// Closes only the sets from the earlier ids of a space. This server must have ended the space under all of these.
pub(crate) async fn close_earlier_sets(context: &Context, space: Id<Space>) -> Result<(), Failure> {
    close(context, space, Some(space)).await
}

async fn close(
    context: &Context,
    space: Id<Space>,
    except: Option<Id<Space>>,
) -> Result<(), Failure> {
    let close = |origin: Id<Space>, set: &mut AsideSet| {
        if set.saving.is_none() && Some(origin) != except {
            let owner = set.owner.or_else(|| last_owner(context, origin));
            set.saving = Some(Saving { owner, ..Saving::default() });
        }
    };
    let _guard = context.volumes.lock().await;
    Ok(origins::change_sets(context, space, close).await?)
}

/// Returns the owner of the last run on this server, under one id of a space.
pub(super) fn last_owner(context: &Context, id: Id<Space>) -> Option<Id<User>> {
    let (replica, basis) = (&context.replica, crate::record::read(context, id).basis);
    let ownership = basis.and_then(|basis| basis.ownership.parse::<Ownership>().ok());
    let of_document = || Some(replica.get(id).or_else(|| replica.deleted(id))?.ownership);
    ownership.or_else(of_document).map(|one| one.user)
}

/// Returns the spaces whose backups can depend on a volume, or on any subject with the id of a space.
pub(super) fn affected_by(replica: &Replica, DocId { kind, uuid }: DocId) -> Vec<Id<Space>> {
    let space = Id::<Space>::from_uuid(uuid);
    match kind {
        Volume::KIND => {
            Vec::from_iter(replica.get(Id::<Volume>::from_uuid(uuid)).map(|volume| volume.space))
        }
        AsideRecord::KIND => vec![space, lineage::last_id(replica, space)],
        _ => vec![space],
    }
}

/// Opens those of the named archives that still exist.
pub(super) async fn open(
    context: &Context,
    space: Id<Space>,
    names: &BTreeSet<String>,
) -> Result<Files, Failure> {
    let mut archives = files::archives(context, space).await?;
    archives.retain(|one| names.contains(&one.name));
    Ok(files::open_archived(context, space, &archives).await?)
}
