//! Spaces are copied, deleted and undeleted.

use knot_core::model::Volume;

use crate::world::{World, play};

async fn stop_with_note(world: &mut World) {
    world.start().await;
    world.write("note", "work");
    world.stop().await;
}

/// Waits until the home has deleted the documents that the volume had under earlier ids of its space.
async fn wait_for_one_document(world: &mut World) {
    let count = |world: &World| world.replica().list::<Volume>().len();
    world.until("the old documents to go", |world| (count(world) == 1).then_some(())).await;
}

#[test]
fn a_copy_and_its_original_go_separate_ways() {
    play(1, async |world| {
        stop_with_note(world).await;
        let (original, copy) = (world.space, world.copy("copy").await);
        world.start().await;
        world.write("note", "more");
        world.space = copy;
        world.settle().await;
        world.assert_files(&[("note", "work")]);
        world.delete().await;
        world.space = original;
        world.settle().await;
        world.assert_files(&[("note", "more")]);
    });
}

#[test]
fn without_backups_an_undeleted_space_gets_its_volumes() {
    play(2, async |world| {
        world.start().await;
        world.write("note", "work");
        for _ in 0..2 {
            world.delete().await;
            world.undelete().await;
            wait_for_one_document(world).await;
        }
        world.try_start().await.unwrap();
        world.assert_files(&[("note", "work")]);
    });
}

#[test]
fn a_volume_outlasts_two_undeletes_while_its_server_is_away() {
    play(3, async |world| {
        stop_with_note(world).await;
        world.spread().await;
        world.kill(0).await;
        world.via = Some(1);
        for _ in 0..2 {
            world.delete().await;
            world.undelete().await;
        }
        world.run(0);
        world.settle().await;
        world.assert_files(&[("note", "work")]);
        wait_for_one_document(world).await;
    });
}

#[test]
fn an_undeleted_space_misses_its_volume_too() {
    play(4, async |world| {
        world.declare(&[("data", "/data"), ("other", "/other")]).await;
        stop_with_note(world).await;
        world.prune("other");
        world.wait_until_missing("other").await;
        world.delete().await;
        world.wait_until_gone().await;
        world.undelete().await;
        let cause = world.try_start().await.unwrap_err();
        assert!(cause.contains("volume other has disappeared"), "{cause}");
    });
}
