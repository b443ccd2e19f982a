//! Keeps files from before a share from returning to a shared space. Each way in which a home gives a space earlier files
//! calls [`check_guests`], because the server that has accepted a request may not have known of a share.

use knot_backups::volumes::audience::Readers;
use knot_core::{
    id::Id,
    model::{Space, SystemVolume, Template, Tree, Volume},
    replica::{Doc, EditError},
};
use knot_facts::{
    failure::Failure,
    guests::hides_old_files,
    put_away::{self, is_put_away, last_set},
    volumes::old_files,
};
use knot_records::VolumeStatus;

use super::{change, status};
use crate::context::Context;

/// Returns an error if a present guest of a space may not have the files of a backup or of a set.
pub(crate) fn check_guests<'a>(
    context: &Context,
    id: Id<Space>,
    files: impl Into<Readers<'a>>,
) -> Result<(), Failure> {
    let readers: Readers<'a> = files.into();
    match context.replica.get(id) {
        Some(space) if !readers.excluded_guests(id, &space).is_empty() => Err(Failure(format!(
            "the files can be older than a share: end the shares first with `knot space unshare {} USER`",
            space.name
        ))),
        _ => Ok(()),
    }
}

/// Records whether a volume on this server is put away. The mark outlasts an attachment, until a start [admits](admit) it.
pub(super) async fn mark(context: &Context, id: Id<Volume>) -> Result<(), EditError> {
    // The document is read again under the lock of the records, so that no mark follows the start.
    let is_due = |known: &VolumeStatus| {
        context.replica.get(id).is_some_and(|volume| {
            let is_here = volume.server.uuid() == context.me.0 && known.engine_id.is_some();
            is_here && (is_put_away(&volume) || (known.put_away && volume.is_attached(id)))
        })
    };
    let before = status(context, id);
    if is_due(&before) == before.put_away {
        return Ok(());
    }
    change(context, id, |known| known.put_away = is_due(&*known)).await
}

/// Lets a start with this `template` use volumes that were put away, or refuses the start.
pub(super) async fn admit(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
) -> Result<(), Failure> {
    check_declared(context, space, template)?;
    for volume in put_away::returning(&context.replica, space.id(), space) {
        let set = last_set(&context.replica, space.id(), &volume.tree(volume.id()));
        check_guests(context, space.id(), &set).map_err(|Failure(why)| {
            let name = &volume.name;
            Failure(format!("mounting the attached volume {name} failed: {why}, or detach it"))
        })?;
        change(context, volume.id(), |known| known.put_away = false).await?;
    }
    Ok(())
}

/// Refuses a template or a repository that asks for an unused volume which the guests of a space have not had. That
/// includes former guests, who may have left a program behind.
fn check_declared(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
) -> Result<(), Failure> {
    if !hides_old_files(space) {
        return Ok(());
    }
    for name in old_files(&context.replica, space) {
        let Some(path) = template.volumes.get(&name) else { continue };
        let set = last_set(&context.replica, space.id(), &Tree::Volume(name.clone()));
        let may_return = set.was_shared && check_guests(context, space.id(), &set).is_ok();
        if SystemVolume::parse(&name).is_none() && !may_return {
            let space = &space.name;
            return Err(Failure(format!(
                "the space would use volume {name} again, which can have files from before a share: its owner must \
                 end the shares, then attach it with `knot volume attach {space}:{name} {space} {path}`, or give up \
                 the files with `knot volume delete {space}:{name}`"
            )));
        }
    }
    Ok(())
}
