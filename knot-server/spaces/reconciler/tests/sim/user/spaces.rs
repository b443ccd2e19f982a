//! The user creates, copies, deletes and undeletes spaces, and changes their templates and volumes.

use knot_core::{
    id::Id,
    model::{Fill, ObservedState, Placement, Reattach, Source, Space, Template, Volume},
    replica::{Batch, Doc},
    schema::{Edit, FieldValue as _},
};
use knot_facts::{
    expiry,
    indexes::volumes_of,
    last_files::{self, LastFiles, may_have_newer_files},
    volumes::engine_id,
};
use knot_records::{ServerStatus, Snapshot, Stage, VolumeStatus};
use knot_templates::template_file;

use crate::{
    engine::{DATA, PLATFORM},
    world::World,
};

impl World {
    /// Creates a template with the volume `data`.
    pub(crate) async fn create_template(&self, name: &str) -> Id<Template> {
        let name = name.to_owned();
        let template = self.replica().create::<Template, _>(self.author(), |edit| {
            edit.set(Template::name, name);
            edit.set(Template::platform, PLATFORM.to_string());
            edit.set(Template::image, "box:1".to_owned());
            edit.put(Template::volumes, &"data".to_owned(), DATA.to_owned());
            Ok(())
        });
        template.await.unwrap().id
    }

    /// Creates a template from its file.
    pub(crate) async fn apply_template(&self, file: &str) -> Id<Template> {
        self.story.add(format_args!("an admin applies the template {file:?}"));
        let mut wanted = template_file::parse(file).unwrap().template;
        wanted.needs = wanted.needed_features();
        let template = self.replica().create::<Template, _>(self.author(), |edit| {
            Template::overwrite(edit, &Template::default(), wanted);
            Ok(())
        });
        template.await.unwrap().id
    }

    /// Changes the template of the space, and waits until all servers know of that.
    pub(crate) async fn edit_template(
        &mut self,
        change: impl FnOnce(&mut Edit<'_, Template>) + Send + 'static,
    ) {
        self.story.add("an admin changes the template");
        let edit = self.replica().edit(self.doc().template, self.author(), |edit| {
            change(edit);
            Ok(())
        });
        edit.await.unwrap();
        self.spread().await;
    }

    /// Replaces the volumes of the template. Each has a name and a mount point.
    pub(crate) async fn declare(&mut self, volumes: &'static [(&str, &str)]) {
        self.edit_template(move |edit| {
            edit.retain_keys(Template::volumes, |old| volumes.iter().any(|(name, _)| name == old));
            for &(name, path) in volumes {
                edit.put(Template::volumes, &name.to_owned(), path.to_owned());
            }
        })
        .await;
    }

    /// Returns all spaces that are not deleted.
    pub(crate) fn spaces(&self) -> Vec<Id<Space>> {
        self.replica().list::<Space>().iter().map(Doc::id).collect()
    }

    /// Creates a stopped space on the first server.
    pub(crate) async fn create_space(&self, name: &str) -> Id<Space> {
        self.create_on(0, name, self.template, |_, _| ()).await
    }

    /// Creates a stopped space. `fill` can give it files.
    pub(crate) async fn create_on(
        &self,
        server: usize,
        name: &str,
        template: Id<Template>,
        fill: impl FnOnce(&mut Edit<'_, Space>, Placement) + Send + 'static,
    ) -> Id<Space> {
        self.story.add(format_args!("the user creates {name}"));
        let (id, name) = (self.id_for(name), name.to_owned());
        // The oracle must know the space, because even its empty volume can be lost.
        self.oracle.lock().files(id.uuid());
        let placement = Placement { term: 1, server: self.id(server) };
        let space = self.replica().put(id, self.author(), move |edit| {
            edit.set(Space::name, name);
            edit.set(Space::template, template);
            edit.set(Space::placement, placement);
            fill(edit, placement);
            Ok(())
        });
        space.await.unwrap().id
    }

    /// Requests a stopped copy of the space. The oracle does not learn which files the copy must have.
    pub(crate) async fn request_copy(&self, name: &str) -> Id<Space> {
        let original = self.space;
        self.create_on(self.home(), name, self.doc().template, move |edit, placement| {
            edit.set(Space::original, Some(original));
            Space::replace_volumes(edit, placement, Source::Copy);
        })
        .await
    }

    /// Copies the space, and waits until the copy has the files. After a failure, it starts the copy to try again.
    pub(crate) async fn copy(&mut self, name: &str) -> Id<Space> {
        let (original, copy) = (self.space, self.request_copy(name).await);
        let files = self.oracle.lock().files(original.uuid());
        self.oracle.lock().chosen(copy.uuid(), files);
        self.space = copy;
        let has_failed = self.until("the end of the copy", |world| {
            let (space, status) = (world.doc(), world.status());
            let stage = status.files.incoming(space.fill.placement).map(|one| &one.stage);
            let has_failed =
                matches!(stage, Some(Stage::Failed(_))) || status.state == ObservedState::Failed;
            (has_failed || space.pending_fill().is_none()).then_some(has_failed)
        });
        if has_failed.await {
            self.start().await;
            self.stop().await;
        }
        self.space = original;
        copy
    }

    /// Deletes the space. Its volumes may then go, but an undelete must bring back its files.
    pub(crate) async fn delete(&self) {
        self.story.add("the user deletes the space");
        expiry::delete(self.replica(), &self.doc(), self.author()).await.unwrap();
        self.oracle.lock().deleted(self.space.uuid());
    }

    /// Waits until the home has removed the deleted space.
    pub(crate) async fn wait_until_gone(&mut self) {
        let is_gone = |world: &Self| world.status().state == ObservedState::Gone;
        self.until("the end of the deletion", |world| is_gone(world).then_some(())).await;
    }

    /// Undeletes the space with the files that knot chooses, and acts on the new one from now on.
    pub(crate) async fn undelete(&mut self) {
        let is_due = |world: &Self| (!world.awaits_former_home()).then_some(());
        self.until("the backup of the former home", is_due).await;
        let is_up = |server| self.is_up(self.number(server));
        let backup = match LastFiles::of(self.replica(), &self.doc(), is_up) {
            LastFiles::Backup(snapshot) => Some(snapshot),
            LastFiles::Volumes { .. } | LastFiles::None => None,
        };
        self.undelete_with(backup).await;
    }

    /// Returns whether knot refuses an undelete, because a former home is about to back up the last files.
    pub(crate) fn awaits_former_home(&self) -> bool {
        let server = last_files::awaited_former_home(self.replica(), &self.doc());
        server.is_some_and(|server| self.is_up(self.number(server)))
    }

    /// Like [`Self::undelete`], with the files of this backup, or else with the volumes.
    pub(crate) async fn undelete_with(&mut self, backup: Option<Snapshot>) {
        let is_recovery = may_have_newer_files(self.replica(), &self.doc());
        self.write_undelete(backup, is_recovery, None).await;
    }

    /// Undeletes the space from a backup as release 0.3.0 does, which records no recovery.
    pub(crate) async fn undelete_within_the_term(&mut self, backup: Snapshot) {
        self.write_undelete(Some(backup), false, None).await;
    }

    /// Undeletes the space with its volumes, but returns their documents instead of writing them.
    pub(crate) async fn undelete_in_part(&mut self) -> Batch {
        let mut late = Batch::new(self.author());
        self.write_undelete(None, false, Some(&mut late)).await;
        late
    }

    async fn write_undelete(
        &mut self,
        backup: Option<Snapshot>,
        is_recovery: bool,
        late: Option<&mut Batch>,
    ) {
        let (old, id) = (self.doc(), Doc::<Space>::successor_id(self.space));
        let mut volumes = last_files::volumes(self.replica(), &old);
        volumes.retain(|_| backup.is_none());
        self.story.add(format_args!("the user undeletes the space with {} volumes", volumes.len()));
        let is_doubtful = |one: &Snapshot| {
            let place = self.place_of(one);
            self.oracle.lock().is_doubtful(place, one.time)
        };
        self.oracle.lock().undeleted(self.space.uuid(), id.uuid(), backup.is_some());
        // knot says that later changes are missing.
        let lacks_last = last_files::former_holder(self.replica(), &old).is_some();
        if backup.as_ref().is_some_and(is_doubtful) || (lacks_last && volumes.is_empty()) {
            self.oracle.lock().backup_doubted(id.uuid());
        }
        if backup.is_none() && volumes.is_empty() {
            let is_unfinished_copy = matches!(old.pending_fill(), Some(Source::Copy));
            self.oracle.lock().nothing_left(id.uuid(), is_unfinished_copy);
        }
        let mut batch = Batch::new(self.author());
        let given = Vec::from_iter(volumes.iter().map(|one| Volume::id_of(id, &one.name)));
        let parts = late.unwrap_or(&mut batch);
        for volume in volumes {
            let engine = engine_id(volume.id(), &volume, Some(&old));
            let reattach = Some(Reattach { engine, volumes_reset_at: Placement::default() });
            let mut fields = volume.fields().clone();
            fields.insert(Volume::space.key().to_owned(), id.to_scalar());
            fields.insert(Volume::engine.key().to_owned(), None::<uuid::Uuid>.to_scalar());
            fields.insert(Volume::reattach.key().to_owned(), reattach.to_scalar());
            parts.put_fields(Volume::id_of(id, &volume.name).into(), |_| fields);
        }
        batch.put(id, move |edit| {
            edit.set(Doc::<Space>::PREDECESSOR, Some(old.id()));
            edit.set(Space::name, old.name.clone());
            edit.set(Space::ownership, old.ownership);
            edit.set(Space::template, old.template);
            edit.set(Space::placement, old.placement);
            given.iter().for_each(|volume| edit.insert(Space::given_volumes, volume));
            for copy in &old.settled_copies {
                edit.insert(Space::settled_copies, copy);
            }
            if let Some(Snapshot { reference, .. }) = backup {
                let (placement, source) = (old.placement, Source::Snapshot(reference));
                if is_recovery {
                    let placement = old.next_placement(placement.server);
                    edit.set(Space::placement, placement);
                    Space::recover_volumes(edit, placement, Some(source));
                } else {
                    edit.set(Space::volumes_reset_at, placement);
                    edit.set(Space::fill, Fill { placement, source });
                }
            }
            Ok(())
        });
        self.replica().commit(batch).await.unwrap();
        self.space = id;
    }

    /// Returns the document of a volume that the template declares, or has declared.
    pub(crate) fn volume(&self, name: &str) -> Doc<Volume> {
        self.replica().get(Volume::id_of(self.space, name)).unwrap()
    }

    /// Returns a server's record of a volume.
    pub(crate) fn volume_status(&self, name: &str, server: usize) -> VolumeStatus {
        self.replica().record(Volume::id_of(self.space, name), self.id(server)).unwrap_or_default()
    }

    /// Mounts a dropped volume at the next start. An empty path detaches it.
    pub(crate) async fn attach(&self, name: &str, path: &'static str) {
        self.edit_volume(name, move |edit| {
            edit.set(Volume::is_returning, !path.is_empty());
            edit.set(Volume::path, path.to_owned());
        })
        .await;
    }

    /// Gives the volume `to` the files of a dropped one at the next start, as release 0.4.0 asks for that.
    pub(crate) async fn reattach_to(&self, name: &str, to: &'static str) {
        self.edit_volume(name, move |edit| edit.set(Volume::replaces, to.to_owned())).await;
    }

    /// Deletes a dropped volume.
    pub(crate) async fn discard(&self, name: &str) {
        let volume = self.volume(name);
        let engine = engine_id(volume.id(), &volume, Some(&self.doc())).to_string();
        self.edit_volume(name, move |edit| edit.insert(Volume::discard, &engine)).await;
    }

    async fn edit_volume(
        &self,
        name: &str,
        change: impl FnOnce(&mut Edit<'_, Volume>) + Send + 'static,
    ) {
        self.story.add(format_args!("the user changes the volume {name}"));
        let edit = self.replica().edit(self.volume(name).id(), self.author(), |edit| {
            change(edit);
            Ok(())
        });
        edit.await.unwrap();
    }

    /// Removes a volume from the engine of the home, as a prune does with those of stopped spaces.
    pub(crate) fn prune(&self, name: &str) {
        self.story.add(format_args!("the volume {name} is pruned"));
        let volume = self.volume(name);
        self.engines[self.home()].lose_volume(engine_id(volume.id(), &volume, Some(&self.doc())));
    }

    /// Prunes each volume of the space that is on the engine of its home, and that no container has.
    pub(crate) fn prune_unused(&self) {
        let (space, engine) = (self.doc(), &self.engines[self.home()]);
        for volume in volumes_of(self.replica(), self.space) {
            if engine.is_unused(engine_id(volume.id(), &volume, Some(&space))) {
                self.prune(&volume.name);
                self.oracle.lock().pruned(self.space.uuid());
            }
        }
    }

    /// Waits until the home reports a volume as missing, to the space's users and to `doctor`.
    pub(crate) async fn wait_until_missing(&mut self, name: &str) {
        self.until("the report of a missing volume", |world| {
            let home = world.id(world.home());
            let server = world.replica().record::<ServerStatus>(home.document(), home)?;
            let is_shown = world.status().files.missing == [name];
            (is_shown && server.missing_volumes.contains(&world.doc().name)).then_some(())
        })
        .await;
    }
}
