//! Volumes that are archived when a space starts over with empty ones, and reattached later.

use std::{fs, path::PathBuf};

use knot_core::{
    id::Id,
    model::{DesiredState, ObservedState, Placement, Reattach, Space, Template, Volume},
};
use knot_engine::VolumeSpec;
use knot_records::{DiskRecord, VolumeStatus};
use knot_test_support::wait::eventually;
use uuid::Uuid;

use crate::home::fixture::{Fixture, start_home};

impl Fixture {
    fn volume(&self, id: Id<Volume>) -> VolumeStatus {
        self.replica.record(id, self.replica.me()).unwrap_or_default()
    }

    fn directory(&self, engine: &str) -> PathBuf {
        self.data.join("volumes").join(engine).join("data")
    }

    async fn start(&self, space: Id<Space>, n: u64) {
        self.set_desired(space, DesiredState::Running).await;
        let running = self.wait_for_status(space, "the space to run", |status| {
            status.state == ObservedState::Running && status.generation.n == n
        });
        running.await;
    }

    async fn stop_space(&self, space: Id<Space>) {
        self.set_desired(space, DesiredState::Stopped).await;
        self.wait_for_state(space, ObservedState::Stopped).await;
    }

    /// Writes the same edit as `reattach` in the API.
    async fn reattach(&self, space: Id<Space>, volume: Id<Volume>, engine: &str) {
        let volumes_reset_at = self.replica.get(space).unwrap().volumes_reset_at;
        let engine: Uuid = engine.parse().unwrap();
        let edit = self.replica.edit(volume, self.author, move |edit| {
            edit.set(Volume::reattach, Some(Reattach { engine, volumes_reset_at }));
            Ok(())
        });
        edit.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archived_volume_can_be_reattached_and_is_deleted_only_on_request() {
    let home = start_home(|template| {
        template.put(Template::volumes, &"work".to_owned(), "/work".to_owned());
    })
    .await;
    let space = home.space("dev", DesiredState::Running, &[]).await;
    let id = Volume::id_of(space, "work");
    home.wait_for_state(space, ObservedState::Running).await;
    let old = home.volume(id).engine_id.unwrap();
    fs::write(home.directory(&old).join("kept"), "old").unwrap();
    home.stop_space(space).await;

    // As after a move to another server and back, each time with new volumes.
    let server = home.replica.me();
    let edit = home.replica.edit(space, home.author, move |edit| {
        let placement = Placement { term: 2, server };
        edit.set(Space::placement, placement);
        edit.set(Space::volumes_reset_at, placement);
        Ok(())
    });
    edit.await.unwrap();
    home.start(space, 2).await;
    let new = home.volume(id).engine_id.unwrap();
    assert_ne!(new, old);
    assert_eq!(home.volume(id).archived, [old.clone()].into());
    let in_space = home.data.join(format!("spaces/{space}/home/work/kept"));
    assert!(!in_space.exists());
    fs::write(home.directory(&new).join("newer"), "new").unwrap();
    home.stop_space(space).await;

    // Reattaching swaps the two volumes at once, and the next start mounts the old one.
    home.reattach(space, id, &old).await;
    let swapped = home.wait_for("the swap of the volumes", || {
        Some(home.volume(id)).filter(|status| status.engine_id.as_ref() == Some(&old))
    });
    assert_eq!(swapped.await.archived, [new.clone()].into());
    home.start(space, 3).await;
    assert_eq!(fs::read_to_string(&in_space).unwrap(), "old");
    assert!(home.directory(&new).join("newer").exists(), "the replaced volume was deleted");
    home.stop_space(space).await;

    // A discard deletes archived volumes only: the attached one stays, although it was named too.
    let (new_named, old_named) = (new.clone(), old.clone());
    let edit = home.replica.edit(id, home.author, move |edit| {
        edit.insert(Volume::discard, &new_named);
        edit.insert(Volume::discard, &old_named);
        Ok(())
    });
    edit.await.unwrap();
    home.wait_for("the removal of the archived volume", || {
        home.volume(id).archived.is_empty().then_some(())
    })
    .await;
    assert!(!home.directory(&new).exists());
    assert_eq!(fs::read_to_string(home.directory(&old).join("kept")).unwrap(), "old");
    home.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_space_takes_its_archives_and_unfinished_volumes_along_but_no_others() {
    let home = start_home(|template| {
        for name in ["work", "kept"] {
            template.put(Template::volumes, &name.to_owned(), format!("/{name}"));
        }
        template.insert(Template::volume_keeps, &"kept".to_owned());
    })
    .await;
    let space = home.space("dev", DesiredState::Running, &[]).await;
    home.wait_for_state(space, ObservedState::Running).await;
    let placement = Placement { term: 2, server: home.replica.me() };
    let edit = home.replica.edit(space, home.author, move |edit| {
        edit.set(Space::placement, placement);
        edit.set(Space::volumes_reset_at, placement);
        Ok(())
    });
    edit.await.unwrap();
    home.start(space, 2).await;
    let [work, kept] = ["work", "kept"].map(|name| Volume::id_of(space, name));
    let unfinished = Volume::engine_id_of(work, Placement { term: 3, ..placement });
    let record = DiskRecord { space, name: "work".to_owned(), is_removed: false };
    home.replica.publish_record(DiskRecord::subject(unfinished), &record).await.unwrap();
    // As after the restore of an older database: only its id ties this one to the space.
    let unknown = Volume::engine_id_of(work, Placement { term: 1, ..placement });
    for id in [unfinished, unknown] {
        home.engine.ensure_volume(&VolumeSpec { id, ..VolumeSpec::default() }).await.unwrap();
    }

    home.replica.delete(space, home.author).await.unwrap();
    let count = |name| fs::read_dir(home.data.join(name)).unwrap().count();
    tokio::task::block_in_place(|| {
        eventually("the files to go", || {
            (count("archive") == 0 && count("volumes") <= 3).then_some(())
        });
    });
    for id in [unknown, kept.uuid(), Volume::engine_id_of(kept, placement)] {
        assert!(home.directory(&id.to_string()).exists());
    }
    home.stop().await;
}
