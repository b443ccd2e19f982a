//! A home repeats the removals and the starts that a power cut has undone.

use std::time::Duration;

use knot_core::model::{ObservedState, Volume};

use crate::{
    faults::{Call, Fault},
    oracle::Files,
    world::{World, play},
};

/// Reboots the first server, whose engine forgets its last calls. The server is not started yet.
async fn cut_power(world: &mut World, undone: usize) {
    world.power_off(0).await;
    world.engines[0].undo(undone);
}

async fn wait_for_volumes(world: &mut World, count: usize) {
    world.until("the removal", |world| (world.volumes(0).len() == count).then_some(())).await;
}

/// Waits until the first engine has `count` volumes, undoes the last removal, and waits for its repetition.
async fn undo_removal(world: &mut World, count: usize) {
    wait_for_volumes(world, count).await;
    // The record forgets the volume only after the engine's answer.
    world.pass(Duration::from_secs(1)).await;
    cut_power(world, 1).await;
    assert_eq!(world.volumes(0).len(), count + 1);
    world.run(0);
    wait_for_volumes(world, count).await;
}

#[test]
fn a_stop_and_a_restart_are_repeated() {
    play(1, async |world| {
        world.start().await;
        world.write("note", "work");
        for undone in [1, 2] {
            world.restart_space().await;
            let before = world.status().generation;
            cut_power(world, undone).await;
            world.run(0);
            let runs =
                |world: &World| world.status().generation > before && world.status().is_usable();
            world.until("the next generation", |world| runs(world).then_some(())).await;
            world.assert_files(&[("note", "work")]);
        }
        world.stop().await;
        cut_power(world, 1).await;
        assert_eq!(world.engines[0].instances().len(), 1);
        world.run(0);
        let has_stopped = |world: &World| {
            world.engines[0].instances().is_empty()
                && world.status().state == ObservedState::Stopped
        };
        world.until("the stop", |world| has_stopped(world).then_some(())).await;
    });
}

#[test]
fn a_deleted_volume_is_removed_again() {
    play(2, async |world| {
        world.start().await;
        world.write("note", "private");
        world.oracle.lock().chosen(world.space.uuid(), Files::new());
        world.declare(&[("other", "/data")]).await;
        world.restart_space().await;
        world.stop().await;
        world.discard("data").await;
        undo_removal(world, 1).await;
    });
}

#[test]
fn a_volume_that_has_no_document_yet_goes_with_its_space() {
    play(4, async |world| {
        world.inject(0, Call::EnsureVolume, 0, Fault::LosesAnswer);
        world.try_start().await.unwrap_err();
        assert_eq!((world.volumes(0).len(), world.replica().list::<Volume>().len()), (1, 0));
        world.delete().await;
        knot_facts::retention::discard(world.replica(), world.space).await.unwrap();
        wait_for_volumes(world, 0).await;
    });
}

#[test]
fn a_deleted_archive_is_removed_again() {
    play(3, async |world| {
        world.start().await;
        world.write("note", "private");
        world.move_to(1).await;
        let archive =
            world.until("the archive", |world| world.volume_status("data", 0).archived.pop_first());
        let archive = archive.await;
        let discard =
            world.replica().edit(world.volume("data").id(), world.author(), move |edit| {
                edit.insert(Volume::discard, &archive);
                Ok(())
            });
        discard.await.unwrap();
        undo_removal(world, 0).await;
    });
}
