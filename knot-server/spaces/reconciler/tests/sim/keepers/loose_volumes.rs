//! The last backup of a volume stays after the volume has left its space.

use std::fs;

use knot_backups::volumes::loose;
use knot_core::{
    id::Id,
    model::{Space, Volume},
};
use knot_facts::volumes::engine_id;

use super::save_on_the_only_keeper;
use crate::{
    engine::PLATFORM,
    shares::{GUEST, assert_starts_only_unshared},
    world::{World, play},
};

/// Attaches the volume at `/extra` of a space. The default id detaches it.
async fn attach(world: &mut World, volume: Id<Volume>, space: Id<Space>) {
    let home = Id::from_uuid(world.id(0).0);
    let put = world.replica().put(volume, world.author(), move |edit| {
        edit.set(Volume::name, "extra".to_owned());
        edit.set(Volume::platform, PLATFORM.to_string());
        edit.set(Volume::server, home);
        edit.set_sparse(Volume::is_returning, edit.stored(Volume::space.key()).is_some());
        edit.set(Volume::space, space);
        edit.set(Volume::path, if space == Id::default() { "" } else { "/extra" }.to_owned());
        Ok(())
    });
    put.await.unwrap();
    world.spread().await;
}

#[test]
fn a_pruned_volume_returns_from_the_backup_of_its_former_space() {
    play(90, async |world| {
        let (volume, first) = (Id::from_natural_key(&[b"extra"]), world.space);
        attach(world, volume, first).await;
        save_on_the_only_keeper(world).await;
        fs::write(world.mounts().unwrap()["/extra"].join("rows"), "rows").unwrap();
        world.back_up().await;
        world.stop().await;
        attach(world, volume, Id::default()).await;
        world.start().await;
        world.back_up().await;
        let with_volume = world.backups().into_iter().filter(|one| one.roots.len() == 2);
        let with_volume = Vec::from_iter(with_volume.map(|one| one.reference));
        let pinned = loose::kept(world.replica(), &world.backups());
        assert!(pinned.len() == 1 && pinned.contains(&with_volume[0]), "{pinned:?}");

        let engine = engine_id(volume, &world.replica().get(volume).unwrap(), None);
        world.engines[0].lose_volume(engine);
        world.space = world.create_space("second").await;
        attach(world, volume, world.space).await;
        world.start().await;
        assert_eq!(fs::read(world.mounts().unwrap()["/extra"].join("rows")).unwrap(), b"rows");

        world.back_up().await;
        world.space = first;
        assert!(loose::kept(world.replica(), &world.backups()).is_empty());
    });
}

#[test]
fn a_shared_space_mounts_a_new_volume_but_none_that_was_detached() {
    play(90, async |world| {
        let (volume, space) = (Id::from_natural_key(&[b"extra"]), world.space);
        world.share(GUEST).await;
        attach(world, volume, space).await;
        world.try_start().await.unwrap();
        fs::write(world.mounts().unwrap()["/extra"].join("rows"), "rows").unwrap();
        world.stop().await;
        attach(world, volume, Id::default()).await;
        attach(world, volume, space).await;
        assert_starts_only_unshared(world).await;
        assert_eq!(fs::read(world.mounts().unwrap()["/extra"].join("rows")).unwrap(), b"rows");
        world.share(GUEST).await;
        world.restart_space().await;
    });
}
