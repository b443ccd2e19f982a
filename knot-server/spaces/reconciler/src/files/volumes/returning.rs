//! Keeps files from before a share from returning to a shared space. Each way in which a home gives a space earlier files
//! calls [`admit_files`], because the server that has accepted a request may not have known of a share.

use std::collections::BTreeMap;

use knot_backups::volumes::audience::Readers;
use knot_core::{
    id::{Author, Id},
    model::{Space, SystemVolume, Template, Tree, User, Volume},
    replica::Doc,
};
use knot_facts::{
    failure::Failure,
    guests::hides_old_files,
    put_away::{self, last_set},
    volumes::old_files,
};
use knot_records::AsideSet;

use crate::{context::Context, record};

/// Returns the present shares of a space, or an error if a guest may not have the files of these backups or sets.
pub(crate) fn check_guests(
    context: &Context,
    id: Id<Space>,
    files: &[Readers<'_>],
) -> Result<BTreeMap<Id<User>, u64>, Failure> {
    let Some(space) = context.replica.get(id) else { return Ok(BTreeMap::new()) };
    if files.iter().all(|readers| readers.excluded_guests(id, &space).is_empty()) {
        return Ok(space.numbered_shares());
    }
    Err(Failure(format!(
        "the files can be older than a share: end the shares first with `knot space unshare {} USER`",
        space.name
    )))
}

/// [Checks the guests](check_guests) just before a space gets these files, and [marks](Space::mark_restore) the space. So
/// a share that has yet to arrive here does not count.
pub(crate) async fn admit_files(
    context: &Context,
    id: Id<Space>,
    files: &[Readers<'_>],
) -> Result<(), Failure> {
    if files.is_empty() {
        return Ok(());
    }
    let checked = check_guests(context, id, files)?;
    let generation = record::read(context, id).generation;
    let mark = context.replica.edit(id, Author::Server(context.me), move |edit| {
        Space::mark_restore(edit, generation, &checked);
        // An undelete keeps the term, but not the marks.
        edit.set(Space::restore_term, edit.placement.term);
        Ok(())
    });
    mark.await?;
    Ok(())
}

/// Lets a start with this `template` use volumes that were put away, or refuses the start.
pub(super) async fn admit(
    context: &Context,
    space: &Doc<Space>,
    template: &Template,
) -> Result<(), Failure> {
    let (replica, id) = (&context.replica, space.id());
    let declared = check_declared(context, space, &template.volumes)?;
    let readers = Vec::from_iter(declared.iter().map(Readers::from));
    admit_files(context, id, &readers).await?;
    for volume in put_away::returning(replica, id) {
        let set = last_set(replica, id, &volume.tree(volume.id()));
        admit_files(context, id, &[Readers::from(&set)]).await.map_err(|Failure(why)| {
            let name = &volume.name;
            Failure(format!("mounting the attached volume {name} failed: {why}, or detach it"))
        })?;
        let mounted = replica.edit(volume.id(), Author::Server(context.me), move |edit| {
            if edit.space == id {
                edit.set(Volume::is_returning, false);
            }
            Ok(())
        });
        mounted.await?;
    }
    Ok(())
}

/// Returns the sets of the unused volumes among those that a start declares, by name and mount point. Fails if the guests
/// of the space have not had one. That includes former guests, who may have left a program behind.
pub(crate) fn check_declared(
    context: &Context,
    space: &Doc<Space>,
    volumes: &BTreeMap<String, String>,
) -> Result<Vec<AsideSet>, Failure> {
    let (mut names, mut sets) = (old_files(&context.replica, space), Vec::new());
    names.retain(|name| SystemVolume::parse(name).is_none());
    for name in names {
        let Some(path) = volumes.get(&name) else { continue };
        let set = last_set(&context.replica, space.id(), &Tree::Volume(name.clone()));
        let suits_guests = check_guests(context, space.id(), &[Readers::from(&set)]).is_ok();
        let suits_former_guests = set.was_shared || !hides_old_files(space);
        if !suits_guests || !suits_former_guests {
            let (space, first) =
                (&space.name, if suits_guests { "" } else { "end the shares, then " });
            return Err(Failure(format!(
                "the space would use volume {name} again, which can have files from before a share: its owner must \
                 {first}attach it with `knot volume attach {space}:{name} {space} {path}`, or give up the files with \
                 `knot volume delete {space}:{name}`"
            )));
        }
        sets.push(set);
    }
    Ok(sets)
}
