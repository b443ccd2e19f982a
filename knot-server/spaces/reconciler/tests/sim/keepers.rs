//! Keepers and homes are lost, and the files of a space survive.

use knot_core::{
    generation::Generation,
    model::{BackupReason, Snapshot, VolumeStatus},
};
use knot_facts::{
    backups::{SecondCopy, Unkept},
    indexes::volumes_of,
};

use crate::world::{World, play};

/// Starts the space on the first server, and saves the file `old`. Returns the keeper.
async fn start_and_save(world: &mut World) -> usize {
    world.enable_keepers().await;
    world.start().await;
    world.write("old", "old");
    world.save().await
}

/// Returns whether a server's disk has a snapshot.
fn has(world: &World, server: usize, Snapshot { reference, .. }: &Snapshot) -> bool {
    let path = format!("kept/volumes/{}/snapshots/{}", reference.repository, reference.id);
    world.data(server).join(path).exists()
}

/// Waits until the third server has replaced a keeper. That server alone must then have the files `old` and `new`.
async fn assert_replaced(world: &mut World, keeper: usize) {
    let (next, snapshot) = world.wait_for_keeper().await;
    assert_eq!(next, 3 - keeper);
    assert!(has(world, next, &snapshot));
    assert_eq!(world.status().generation, Generation { term: 1, n: 1 }, "the space has restarted");
    world.spread().await;
    world.lose(0).await;
    assert_eq!(world.request_to_continue().await, next);
    world.settle().await;
    world.assert_files(&[("new", "new"), ("old", "old")]);
}

#[test]
fn the_lost_keeper_of_a_running_space_is_replaced() {
    play(1, async |world| {
        let keeper = start_and_save(world).await;
        world.lose(keeper).await;
        world.write("new", "new");
        assert_replaced(world, keeper).await;
    });
}

/// A stopped space waits longest for its keeper, and no change of a file leads to its next copy.
#[test]
fn the_keeper_of_a_stopped_space_is_away_for_minutes() {
    play(2, async |world| {
        let keeper = start_and_save(world).await;
        world.write("new", "new");
        world.stop().await;
        world
            .until("the copy of the last files", |world| match world.second_copy() {
                SecondCopy::Kept { snapshot, .. } => {
                    (snapshot.reason == BackupReason::Stopped).then_some(())
                }
                _ => None,
            })
            .await;
        world.kill(keeper).await;
        world
            .until("the warning", |world| {
                matches!(world.second_copy(), SecondCopy::Only(Unkept::KeeperAway(_))).then_some(())
            })
            .await;
        assert_replaced(world, keeper).await;
    });
}

#[test]
fn a_space_continues_on_its_keeper_and_gets_another_one() {
    play(3, async |world| {
        let keeper = start_and_save(world).await;
        world.lose(0).await;
        assert_eq!(world.request_to_continue().await, keeper);
        assert!(matches!(world.second_copy(), SecondCopy::Only(_)));
        world.settle().await;
        assert_eq!(world.status().generation.term, 2);
        world.assert_files(&[("old", "old")]);
        let (next, snapshot) = world.wait_for_keeper().await;
        assert_eq!(next, 3 - keeper);
        assert!(has(world, next, &snapshot));
    });
}

#[test]
fn a_home_that_was_cut_off_stops_its_copy_and_archives_the_files() {
    play(4, async |world| {
        start_and_save(world).await;
        world.cut_off(Some(0));
        world.write("unsaved", "unsaved");
        let old_volume = world.engines[0].enter(world.space.uuid()).unwrap();
        world.request_to_continue().await;
        world.settle().await;
        world.assert_files(&[("old", "old")]);
        assert_eq!(world.engines[0].instances().len(), 1, "the old copy must still run");

        world.cut_off(None);
        world.spread().await;
        world.settle().await;
        world
            .until("the archive", |world| {
                let volume = volumes_of(world.replica(), world.space).pop()?;
                let status: VolumeStatus = world.replica().record(volume.id(), world.id(0))?;
                status.archived.contains(old_volume.file_name()?.to_str()?).then_some(())
            })
            .await;
        assert!(old_volume.join("unsaved").exists());
    });
}
