//! A restored server keeps the spaces that its engine still has, and recovers the others.

use knot_core::{generation::Generation, sim::quic::Storage};
use knot_facts::freshness::{DataFreshness, mark_restored};

use crate::{
    keepers::copy_files,
    world::{World, play, play_with},
};

async fn leave_one_server(world: &mut World) {
    world.remove_server(1).await;
    world.remove_server(2).await;
}

/// Runs the first server as after a restore whose data an operator has confirmed. The space must run unasked.
async fn run_restored(world: &mut World, generation: Generation) {
    mark_restored(&world.data(0)).unwrap();
    DataFreshness::new(&world.data(0)).confirm().unwrap();
    world.run(0);
    let runs =
        |world: &World| world.status().is_usable() && world.status().generation == generation;
    world.until("the next generation", |world| runs(world).then_some(())).await;
    world.settle().await;
}

#[test]
fn a_restored_server_recovers_the_spaces_that_its_engine_has_lost() {
    play(1, async |world| {
        leave_one_server(world).await;
        world.enable_store().await;
        world.start().await;
        world.write("note", "work");
        world.back_up().await;
        world.lose(0).await;

        run_restored(world, Generation { term: 2, n: 2 }).await;
        world.assert_files(&[("note", "work")]);
        assert!(world.notice().contains("recovered it with its files of 20"), "{}", world.notice());
        assert!(world.volume_status("data", 0).archived.is_empty());
    });
}

#[test]
fn a_restored_server_restarts_an_instance_that_is_newer_than_its_backup() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [database, cut] = directories.each_ref().map(|directory| directory.path());
    play_with(2, Storage::Directory(database.to_owned()), async |world| {
        leave_one_server(world).await;
        world.start().await;
        world.write("note", "work");
        world.stop().await;
        world.restart(0, |_| copy_files(database, cut)).await;
        world.start().await;
        world.write("newer", "newer");
        world.kill(0).await;
        copy_files(cut, database);

        run_restored(world, Generation { term: 1, n: 3 }).await;
        world.assert_files(&[("newer", "newer"), ("note", "work")]);
        let notice = world.notice();
        assert!(notice.contains("its home was restored from a backup"), "{notice}");
    });
}
