//! A space outgrows its keeper, and harms only itself.

use std::{fs, time::Duration};

use knot_backups::{keepers, volumes::catalogue};
use knot_core::{
    id::Id,
    model::{Snapshot, Space},
};
use knot_facts::backups::shortage;

use super::{
    files_below, has,
    history::{assert_listed, start_with_keepers},
    kept, write_random,
};
use crate::world::{World, play};

/// The size of a keeper in bytes. It has room for three random files, but not for four.
const KEEPER_SIZE: u64 = 400_000;
/// The size of a random file.
const FILE_SIZE: u64 = 100_000;

/// Starts the space with small keepers, and saves it twice. Returns the keeper.
async fn save_on_a_small_keeper(world: &mut World, keepers: &[usize]) -> usize {
    for &keeper in keepers {
        world.restart(keeper, |settings| settings.limits.max_size = Some(KEEPER_SIZE)).await;
    }
    world.spread().await;
    world.back_up_only_on_request().await;
    start_with_keepers(world).await;
    world.write("note", "first");
    world.save().await;
    world.write("note", "second");
    world.save().await
}

/// Starts a second space, and acts on it from now on. Returns the first one, and its backups.
async fn start_another(world: &mut World) -> (Id<Space>, Vec<Snapshot>) {
    let first = (world.space, world.backups());
    world.space = world.create_space("large").await;
    world.start().await;
    first
}

/// Writes random files, and asserts that their backup fails.
async fn outgrow(world: &mut World, names: &[&str]) {
    for name in names {
        write_random(world, name);
    }
    let cause = world.try_back_up().await.unwrap_err();
    assert!(cause.contains("does not fit on the keeper"), "{cause}");
    let need = shortage(world.replica(), &world.doc()).unwrap().need;
    assert_eq!(need / FILE_SIZE, names.len() as u64);
}

/// Waits for a backup with this number of random files.
async fn wait_for_files(world: &mut World, count: u64) -> Snapshot {
    let has_files = |one: &Snapshot| one.bytes() / FILE_SIZE == count;
    let backup =
        world.until("the next backup", |world| world.backups().into_iter().find(has_files));
    let backup = backup.await;
    assert_eq!(shortage(world.replica(), &world.doc()), None);
    backup
}

/// Returns the size of all copies on a server.
fn stored(world: &World, server: usize) -> u64 {
    let files = files_below(&kept(world, server));
    files.iter().map(|file| fs::metadata(file).map_or(0, |metadata| metadata.len())).sum()
}

#[test]
fn a_space_outgrows_its_keeper_and_shrinks_again() {
    play(43, async |world| {
        world.remove_server(2).await;
        save_on_a_small_keeper(world, &[1]).await;
        let (notes, before) = start_another(world).await;
        let large = world.space;
        outgrow(world, &["a", "b", "c", "d"]).await;
        world.pass(Duration::from_secs(6)).await;
        assert!(stored(world, 1) < FILE_SIZE);
        assert!(!keepers::status(world.replica(), world.id(1)).unwrap().is_full);

        world.space = notes;
        world.write("note", "third");
        world.try_back_up().await.unwrap();

        world.space = large;
        let volume = world.engines[0].enter(large.uuid()).unwrap();
        for name in ["b", "c", "d"] {
            fs::remove_file(volume.join(name)).unwrap();
        }
        let backup = wait_for_files(world, 1).await;
        assert!(
            world.read_file(&backup, "a").await.unwrap() == fs::read(volume.join("a")).unwrap()
        );
        world.space = notes;
        assert_listed(world, &before);
    });
}

#[test]
fn a_space_that_fits_nowhere_fills_no_keeper_and_resumes_where_room_appears() {
    play(44, async |world| {
        let keeper = save_on_a_small_keeper(world, &[1, 2]).await;
        let (other, before) = (3 - keeper, world.backups());
        outgrow(world, &["a", "b", "c", "d"]).await;
        assert!(stored(world, keeper) < FILE_SIZE);
        assert_eq!(stored(world, other), 0);

        world.restart(other, |settings| settings.limits.max_size = None).await;
        let backup = wait_for_files(world, 4).await;
        assert!(has(world, other, &backup));
        assert_listed(world, &before);
    });
}

#[test]
fn the_history_of_the_largest_space_makes_room() {
    play(45, async |world| {
        world.remove_server(2).await;
        save_on_a_small_keeper(world, &[1]).await;
        let (notes, before) = start_another(world).await;
        let large = world.space;
        for _ in 0..3 {
            write_random(world, "rewritten");
            world.back_up().await;
        }
        let newest = world.backups().remove(0);

        world.space = notes;
        outgrow(world, &["a"]).await;
        world.until("the room", |world| (stored(world, 1) < 2 * FILE_SIZE).then_some(())).await;
        world.back_up().await;
        assert_listed(world, &before);
        let left = catalogue::of_space(world.replica(), large);
        assert_eq!(Vec::from_iter(left.iter().map(|one| &one.reference)), [&newest.reference]);
        world.read_file(&newest, "rewritten").await.unwrap();
    });
}
