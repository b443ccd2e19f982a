//! Other servers can tell whether the last backup of a stopped space has exactly its files. Only then may a new owner
//! have that backup.

use knot_core::model::{BackupReason, ServerStatus, Snapshot};
use knot_facts::backups::untouched::has_exact_files;

use super::save_on_the_only_keeper;
use crate::world::{World, play};

pub(super) fn is_exact(world: &World, snapshot: &Snapshot) -> bool {
    has_exact_files(world.replica_of(1), &world.doc(), snapshot)
}

/// Stops the space, and returns the backup of that stop.
pub(super) async fn stop(world: &mut World) -> Snapshot {
    world.stop().await;
    let generation = world.status().generation;
    let is_last =
        |one: &Snapshot| one.reason == BackupReason::Stopped && one.generation == generation;
    let last = world.until("the backup", |world| world.backups().into_iter().find(is_last)).await;
    world.spread().await;
    last
}

#[test]
fn only_the_backup_after_the_last_stop_has_the_exact_files() {
    play(7, async |world| {
        let live = save_on_the_only_keeper(world).await;
        assert!(!is_exact(world, &live));
        let first = stop(world).await;
        assert!(is_exact(world, &first) && !is_exact(world, &live));

        world.start().await;
        world.delete_file("old");
        world.write("new", "new");
        world.spread().await;
        assert!(!is_exact(world, &first));
        let second = stop(world).await;
        world.lose(0).await;
        assert!(is_exact(world, &second) && !is_exact(world, &first));
    });
}

/// An older release opens the files of a stopped space without a record.
#[test]
fn a_home_vouches_for_no_files_that_an_older_release_has_had() {
    play(7, async |world| {
        save_on_the_only_keeper(world).await;
        let last = stop(world).await;
        world.downgrade(0).await;
        world.until("the downgrade", |world| (!is_exact(world, &last)).then_some(())).await;
        world.restart(0, |_| ()).await;
        let is_upgraded = |world: &World| {
            let status =
                world.replica_of(1).record::<ServerStatus>(world.id(0).document(), world.id(0));
            status.is_some_and(|status| status.version == env!("CARGO_PKG_VERSION"))
        };
        world.until("the upgrade", |world| is_upgraded(world).then_some(())).await;
        world.spread().await;
        assert!(!is_exact(world, &last));
    });
}
