//! Keepers and homes come and go, and users can still list and read the earlier backups of a space.

use std::time::Duration;

use knot_backups::keepers::keeper_of;
use knot_core::model::KeeperSettings;
use knot_facts::backups::{Coverage, archives_kept_on, kept_on, set_draining};
use knot_records::{BackupReason, Snapshot};

use super::write_random;
use crate::{
    user::files,
    world::{World, play},
};

/// Longer than a home needs to remove a backup.
const TRIMMING: Duration = Duration::from_secs(6);

/// Starts the space in a cluster with keepers.
pub(super) async fn start_with_keepers(world: &mut World) {
    world.enable_keepers().await;
    world.omit_key_files(&world.replica().get(KeeperSettings::id()).unwrap());
    world.start().await;
}

/// Saves the file `deleted`, and then its deletion. Returns the keeper.
async fn save_and_delete(world: &mut World) -> usize {
    start_with_keepers(world).await;
    write_random(world, "random");
    world.write("deleted", "work");
    world.save().await;
    world.delete_file("deleted");
    world.save().await
}

/// Asserts that users can still list each of these backups.
#[track_caller]
pub(super) fn assert_listed(world: &World, before: &[Snapshot]) {
    let listed = Vec::from_iter(world.backups().into_iter().map(|one| one.reference));
    for one in before {
        assert!(listed.contains(&one.reference), "{one:?} is no longer listed");
    }
}

/// Asserts that each of these backups is listed and opens, and that the deleted file is within reach.
async fn assert_history(world: &mut World, before: &[Snapshot]) {
    world.spread().await;
    world.pass(TRIMMING).await;
    assert_listed(world, before);
    for one in before {
        assert!(world.repositories().open(&one.reference).await.is_ok(), "{one:?} is gone");
    }
    let first = before.iter().rfind(|one| one.reason == BackupReason::Requested).unwrap();
    assert_eq!(world.read_file(first, "deleted").await.unwrap(), b"work");
}

/// Leaves a keeper off until another one has a copy. Returns that server and its snapshot.
async fn reboot_slowly(world: &mut World, keeper: usize) -> (usize, Snapshot) {
    world.power_off(keeper).await;
    let next = world.wait_for_keeper().await;
    world.run(keeper);
    world.spread().await;
    next
}

#[test]
fn a_keeper_reboots_and_then_all_servers_in_turn() {
    play(40, async |world| {
        let first = save_and_delete(world).await;
        let before = world.backups();
        let (second, _) = reboot_slowly(world, first).await;
        assert_history(world, &before).await;

        let before = world.backups();
        for server in [0, first] {
            world.power_off(server).await;
            world.run(server);
            world.spread().await;
            world.settle().await;
        }
        let (third, copy) = reboot_slowly(world, second).await;
        assert_eq!(third, first);
        assert!(copy.added < 50_000, "the keeper has got {} bytes again", copy.added);
        assert_history(world, &before).await;
    });
}

#[test]
fn history_outlasts_a_drain_and_a_move() {
    play(41, async |world| {
        let keeper = save_and_delete(world).await;
        let before = world.backups();
        set_draining(world.replica_of(keeper), true).await.unwrap();
        let is_free = |world: &World| kept_on(world.replica(), world.id(keeper)).is_empty();
        world.until("the end of the drain", |world| is_free(world).then_some(())).await;
        assert_history(world, &before).await;

        set_draining(world.replica_of(keeper), false).await.unwrap();
        world.move_to(keeper).await;
        world.settle().await;
        world.save().await;
        assert_history(world, &before).await;
    });
}

/// Waits until the only backup of archives is not on the server `old`. Returns it, with its keeper.
async fn wait_for_archives(world: &mut World, old: usize) -> (usize, Snapshot) {
    world
        .until("one backup of the archives", |world| {
            let mut all = world.backups();
            all.retain(|one| one.reason == BackupReason::Archived);
            let only = all.pop().filter(|_| all.is_empty())?;
            Some((world.number(keeper_of(&only.reference)?), only)).filter(|(at, _)| *at != old)
        })
        .await
}

#[test]
fn the_undo_of_a_restore_outlasts_the_drain_and_the_removal_of_its_keeper() {
    play(43, async |world| {
        start_with_keepers(world).await;
        world.write("old", "old");
        let snapshot = world.back_up().await;
        world.write("replaced", "replaced");
        world.restore(&snapshot).await;
        let (first, original) = wait_for_archives(world, 0).await;
        world.spread().await;
        let is_awaited = |world: &World, keeper: usize| {
            let coverage = Coverage::read(world.replica());
            !archives_kept_on(&coverage, world.space, world.id(keeper)).is_empty()
        };
        assert!(is_awaited(world, first));

        set_draining(world.replica_of(first), true).await.unwrap();
        let (second, _) = wait_for_archives(world, first).await;
        world.spread().await;
        assert!(!is_awaited(world, first));

        set_draining(world.replica_of(first), false).await.unwrap();
        world.remove_server(second).await;
        let (_, last) = wait_for_archives(world, second).await;
        assert_eq!((last.time, last.owner), (original.time, original.owner));
        let expected = files(&[("old", "old"), ("replaced", "replaced")]);
        assert_eq!(world.read(&last).await.unwrap(), expected);
    });
}

#[test]
fn history_outlasts_a_recovery_and_the_return_of_the_old_home() {
    play(42, async |world| {
        save_and_delete(world).await;
        let before = world.backups();
        world.kill(0).await;
        world.request_to_continue().await;
        world.settle().await;
        world.wait_for_keeper().await;
        assert_history(world, &before).await;

        world.run(0);
        world.spread().await;
        world.wait_for_backup(BackupReason::Archived).await;
        assert_history(world, &before).await;
    });
}
