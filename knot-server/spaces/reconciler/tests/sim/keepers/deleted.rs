//! Users learn where the files of an undeleted space are.

use std::{collections::BTreeSet, time::Duration};

use knot_core::{
    id::Id,
    model::{ObservedState, Space},
};
use knot_facts::backups::{Coverage, SecondCopy, Unkept, awaited_homes, due::Facts, only_holders};
use knot_records::{BackupReason, Snapshot, SpaceStatus};

use super::{save_on_the_only_keeper, start_and_save};
use crate::{
    user::files,
    world::{World, play},
};

#[test]
fn no_copy_is_under_way_before_the_files_are_restored() {
    play(60, async |world| {
        save_on_the_only_keeper(world).await;
        world.stop().await;
        world.wait_for_backup(BackupReason::Stopped).await;
        world.delete().await;
        world.wait_until_gone().await;
        world.undelete().await;
        assert_eq!(world.second_copy(), SecondCopy::Only(Unkept::Restoring));
        world.settle().await;
        world.assert_files(&[("old", "old")]);
    });
}

#[test]
fn unused_volumes_stay_in_their_sets_if_a_backup_brings_them_back() {
    play(72, async |world| {
        save_on_the_only_keeper(world).await;
        for _ in 0..2 {
            let backup = world.back_up().await;
            world.request_volume("data", &backup).await;
            world.restart_space().await;
        }
        world.back_up().await;
        let sets = |world: &World| {
            Vec::from_iter(world.sets().into_iter().map(|one| {
                let target = one.disks[0].target(world.replica()).map(|to| to.name.clone());
                (one.set, one.disks.len(), target)
            }))
        };
        let before = sets(world);
        assert_eq!(before.len(), 2);
        world.delete().await;
        world.wait_until_gone().await;
        let last = world.backups().remove(0);
        world.undelete_with(Some(last)).await;
        world.until("the same sets", |world| (sets(world) == before).then_some(())).await;
        world.settle().await;
        world.assert_files(&[("old", "old")]);
        assert_eq!(sets(world), before);
    });
}

#[test]
fn the_volumes_return_if_the_last_backup_does_not_fit_and_the_earlier_one_counts() {
    play(61, async |world| {
        let earlier = save_on_the_only_keeper(world).await.reference;
        world.restart(1, |settings| settings.set_full(true)).await;
        world.spread().await;
        world.write("new", "new");
        world.delete().await;
        world.wait_until_gone().await;
        world.undelete().await;
        world.settle().await;
        world.assert_files(&[("new", "new"), ("old", "old")]);
        let kept = |world: &World| match world.second_copy() {
            SecondCopy::Kept { snapshot, .. } => Some(snapshot.reference),
            _ => None,
        };
        assert_eq!(world.until("the earlier backup to count", kept).await, earlier);
    });
}

#[test]
fn a_volume_that_the_undelete_and_the_last_backup_have_missed_becomes_an_archive() {
    play(62, async |world| {
        world.restart(0, |settings| settings.options.volume_retention = Duration::ZERO).await;
        let earlier = save_on_the_only_keeper(world).await;
        world.restart(1, |settings| settings.set_full(true)).await;
        world.spread().await;
        world.write("new", "new");
        let volume = world.engines[0].enter(world.space.uuid()).unwrap();
        world.via = Some(1);
        world.kill(0).await;
        world.delete().await;
        // This is the choice for a `local` space.
        world.undelete_with(Some(earlier)).await;
        world.oracle.lock().chosen(world.space.uuid(), files(&[("old", "old")]));
        world.run(0);
        world.spread().await;
        world.settle().await;
        world.assert_files(&[("old", "old")]);

        let name = volume.file_name().unwrap().to_str().unwrap();
        let is_archived = |world: &World| world.volume_status("data", 0).archived.contains(name);
        world.until("the archive", |world| is_archived(world).then_some(())).await;
        world.pass(Duration::from_secs(25)).await;
        assert!(is_archived(world) && volume.join("new").exists());
        assert_eq!(only_holders(world.replica(), world.space), BTreeSet::from([world.id(0)]));

        world.restart(1, |settings| settings.set_full(false)).await;
        assert_newer_work(world).await;
    });
}

/// Waits for the notice about the file `new` on the first server.
async fn assert_newer_work(world: &mut World) {
    let work = world.until("the notice", |world| world.newer_work().pop()).await;
    assert_eq!(work.files_of.server, world.id(0));
    assert_eq!(world.read(&work).await.unwrap(), files(&[("new", "new"), ("old", "old")]));
}

#[test]
fn the_last_backup_is_named_if_the_undelete_has_missed_it() {
    play(63, async |world| {
        let earlier = save_on_the_only_keeper(world).await;
        world.write("new", "new");
        world.via = Some(1);
        world.kill(0).await;
        world.delete().await;
        world.undelete_with(Some(earlier)).await;
        world.oracle.lock().chosen(world.space.uuid(), files(&[("old", "old")]));
        world.run(0);
        world.spread().await;
        world.settle().await;
        world.assert_files(&[("old", "old")]);
        assert_newer_work(world).await;
    });
}

#[test]
fn newer_work_is_named_after_a_second_undelete() {
    for (is_from_backup, is_home_back_first) in [(true, false), (true, true), (false, false)] {
        play(64, async |world| {
            world.back_up_only_on_request().await;
            world.via = Some(start_and_save(world).await);
            world.write("new", "new");
            world.kill(0).await;
            let earlier = world.backups().remove(0);
            world.delete().await;
            world.undelete_with(is_from_backup.then_some(earlier)).await;
            world.oracle.lock().chosen(world.space.uuid(), files(&[("old", "old")]));
            world.request_to_continue().await;
            world.settle().await;
            if is_home_back_first {
                world.run(0);
                assert_newer_work(world).await;
            }
            world.delete().await;
            world.wait_until_gone().await;
            world.undelete().await;
            if !is_home_back_first {
                world.run(0);
            }
            assert_newer_work(world).await;
        });
    }
}

/// Kills the home while only it has the file `new`. Returns the last backup.
async fn kill_with_unsaved_work(world: &mut World, is_keeper_full: bool) -> Snapshot {
    let earlier = save_on_the_only_keeper(world).await;
    if is_keeper_full {
        world.restart(1, |settings| settings.set_full(true)).await;
        world.spread().await;
    }
    world.write("new", "new");
    world.via = Some(1);
    world.kill(0).await;
    earlier
}

/// Waits until the first server has given up the backups under an id, and then gives its keeper room.
async fn make_room_after(world: &mut World, deleted: Id<Space>) {
    world
        .until("the end of the deletion", |world| {
            let status: SpaceStatus = world.replica().record(deleted, world.id(0))?;
            (status.state == ObservedState::Gone).then_some(())
        })
        .await;
    world.restart(1, |settings| settings.set_full(false)).await;
}

#[test]
fn newer_work_is_named_if_an_older_release_undeletes() {
    for is_keeper_full in [false, true] {
        play(65, async |world| {
            let (first, earlier) =
                (world.space, kill_with_unsaved_work(world, is_keeper_full).await);
            world.delete().await;
            world.undelete_within_the_term(earlier).await;
            world.oracle.lock().chosen(world.space.uuid(), files(&[("old", "old")]));
            world.run(0);
            if is_keeper_full {
                make_room_after(world, first).await;
            }
            assert_newer_work(world).await;
            world.settle().await;
            world.assert_files(&[("old", "old")]);
        });
    }
}

#[test]
fn the_last_backup_is_named_if_its_home_learns_of_the_undelete_later() {
    play(66, async |world| {
        world.back_up_only_on_request().await;
        let other = 3 - start_and_save(world).await;
        let earlier = world.backups().remove(0);
        world.cut_off(Some(other));
        world.write("new", "new");
        world.delete().await;
        world.wait_until_gone().await;

        world.via = Some(other);
        world.delete().await;
        world.undelete_with(Some(earlier)).await;
        assert_eq!(world.newer_work(), []);
        world.cut_off(None);
        world.spread().await;
        world.via = None;
        assert_newer_work(world).await;
        world.dismiss(&world.newer_work().remove(0)).await;
        assert_eq!(world.newer_work(), []);
    });
}

#[test]
fn an_undelete_with_the_last_files_names_no_newer_work() {
    play(67, async |world| {
        let earlier = save_on_the_only_keeper(world).await;
        world.via = Some(1);
        world.kill(0).await;
        world.delete().await;
        world.undelete_within_the_term(earlier).await;
        world.run(0);
        world.wait_for_backup(BackupReason::Deleted).await;
        assert_eq!(world.newer_work(), []);
    });
}

#[test]
fn work_without_a_backup_is_named_after_two_undeletes_without_its_home() {
    play(68, async |world| {
        let (first, earlier) = (world.space, kill_with_unsaved_work(world, true).await);
        world.delete().await;
        world.undelete_with(Some(earlier)).await;
        world.oracle.lock().chosen(world.space.uuid(), files(&[("old", "old")]));
        world.request_to_continue().await;
        world.settle().await;
        world.delete().await;
        world.wait_until_gone().await;
        world.undelete().await;
        world.run(0);
        make_room_after(world, first).await;
        assert_newer_work(world).await;
    });
}

#[test]
fn an_archive_without_a_backup_follows_an_undelete() {
    play(69, async |world| {
        let first = world.space;
        kill_with_unsaved_work(world, true).await;
        world.request_to_continue().await;
        world.settle().await;
        world.run(0);
        let due = |world: &World| {
            Facts::read(&Coverage::read(world.replica()), first, world.id(0))?.archives
        };
        world.until("the archive", due).await;
        world.delete().await;
        world.wait_until_gone().await;
        world.undelete().await;
        world.settle().await;
        make_room_after(world, first).await;
        assert_newer_work(world).await;
    });
}

#[test]
fn newer_work_is_named_if_its_server_learns_of_the_recovery_together_with_the_deletion() {
    for is_back_first in [false, true] {
        play(70, async |world| {
            kill_with_unsaved_work(world, false).await;
            world.request_to_continue().await;
            world.settle().await;
            world.delete().await;
            world.wait_until_gone().await;
            if is_back_first {
                world.run(0);
                world.wait_for_backup(BackupReason::Archived).await;
            }
            world.undelete().await;
            if !is_back_first {
                world.settle().await;
                world.run(0);
            }
            assert_newer_work(world).await;
        });
    }
}

#[test]
fn the_newer_work_of_a_former_owner_stays_until_it_is_dismissed() {
    for is_deleted in [false, true] {
        play(71, async |world| {
            kill_with_unsaved_work(world, false).await;
            let author = world.doc().owner();
            world.request_to_continue().await;
            world.settle().await;
            world.stop().await;
            assert_eq!(awaited_homes(world.replica(), world.space), BTreeSet::from([world.id(0)]));
            world.give_away().await;
            if is_deleted {
                world.delete().await;
                world.wait_until_gone().await;
            }
            world.run(0);
            world.wait_for_backup(BackupReason::Archived).await;
            // Long enough for the keeper to lose what nothing protects.
            world.pass(Duration::from_secs(30)).await;
            if is_deleted {
                world.undelete().await;
            }
            assert_newer_work(world).await;
            assert_eq!(awaited_homes(world.replica(), world.space), BTreeSet::new());
            let work = world.newer_work().remove(0);
            assert_eq!(work.owner, Some(author));
            world.dismiss(&work).await;
            assert!(world.backups().iter().all(|one| one.reference != work.reference));
        });
    }
}
