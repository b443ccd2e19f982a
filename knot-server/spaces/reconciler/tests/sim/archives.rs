//! A home knows which of its archives have the last files of a space, and takes back what it has set aside.

use std::time::Duration;

use knot_core::{
    id::Id,
    model::{ObservedState, Source, Space},
};
use knot_facts::{aside::Aside, last_files::former_holder, volumes::engine_id};
use knot_records::{AsideReason, BackupReason};
use uuid::Uuid;

use crate::{
    faults::{Call, Fault},
    oracle::Files,
    user::files,
    world::{World, play},
};

/// Lets the home restore the volume from its backup. The new one is not named after a placement.
async fn replace_volume(world: &mut World) {
    world.stop().await;
    world.back_up().await;
    world.prune("data");
    world.settle().await;
}

#[test]
fn an_archive_that_the_engine_has_lost_gets_no_empty_backup() {
    play(1, async |world| {
        world.start().await;
        world.write("work", "work");
        let volume = world.volume("data");
        let old = engine_id(volume.id(), &volume, Some(&world.doc()));
        world.move_to(1).await;
        world
            .until("the archive", |world| world.volume_status("data", 0).archived.pop_first())
            .await;
        world.engines[0].lose_volume(old);
        world.enable_store().await;
        world.back_up().await;
        world.settle().await;
        assert!(world.volumes(0).is_empty(), "the volume was created anew");
        assert!(world.backups().iter().all(|one| one.reason != BackupReason::Archived));
    });
}

#[test]
fn newer_work_is_found_in_a_restored_volume_next_to_an_older_archive() {
    play(1, async |world| {
        world.enable_store().await;
        world.back_up_only_on_request().await;
        world.start().await;
        world.write("old", "old");
        let snapshot = world.back_up().await;
        world.restore(&snapshot).await;
        replace_volume(world).await;
        world.write("unsaved", "unsaved");
        world.spread().await;
        world.power_off(0).await;

        world.recover(1, Some(&snapshot)).await;
        world.settle().await;
        // The volume's document then no longer names the one on the old home.
        replace_volume(world).await;
        world.run(0);
        let work = world.until("the notice", |world| world.newer_work().pop()).await;
        let expected = files(&[("old", "old"), ("unsaved", "unsaved")]);
        assert_eq!(world.read(&work).await.unwrap(), expected);
    });
}

#[test]
fn a_restore_after_an_undelete_backs_up_only_the_files_that_it_replaces() {
    play(1, async |world| {
        world.enable_store().await;
        world.start().await;
        let snapshot = world.back_up().await;
        for (text, is_last) in [("first", false), ("second", true)] {
            world.write("work", text);
            world.restore(&snapshot).await;
            world.pass(Duration::from_mins(2)).await;
            if !is_last {
                world.delete().await;
                world.wait_until_gone().await;
                world.undelete().await;
                world.start().await;
            }
        }
        let mut archived = Vec::new();
        for one in world.backups().iter().filter(|one| one.reason == BackupReason::Archived) {
            archived.push(world.read(one).await.unwrap());
        }
        assert_eq!(archived, ["second", "first"].map(|text| files(&[("work", text)])));
    });
}

/// Waits until the space has exactly one set, and that has this reason.
async fn only_set(world: &mut World, reason: AsideReason) -> Aside {
    let find = |world: &World| {
        let mut all = world.sets();
        all.pop().filter(|one| all.is_empty() && one.set.reason == reason)
    };
    world.until("the set", find).await
}

/// Leaves the space running with `draft` in the volume `other`, and `thesis` in the unused volume `data`.
async fn rename_volume(world: &mut World) {
    world.start().await;
    world.write("work", "thesis");
    world.oracle.lock().chosen(world.space.uuid(), Files::new());
    world.declare(&[("other", "/data")]).await;
    world.restart_space().await;
    world.write("work", "draft");
}

#[test]
fn a_set_is_taken_back_once_and_that_is_undone_wherever_its_home_is_killed() {
    for (call, fault) in [(Call::Stop, Fault::KillsAfter), (Call::Start, Fault::KillsBefore)] {
        play(12, async |world| {
            rename_volume(world).await;
            let directory = world.mounts().unwrap().remove("/data").unwrap();
            for (reason, content) in
                [(AsideReason::Undeclared, "thesis"), (AsideReason::Replaced, "draft")]
            {
                let (set, before) = (only_set(world, reason).await, world.status().generation);
                world.oracle.lock().chosen(world.space.uuid(), files(&[("work", content)]));
                world.inject(0, call, 0, fault);
                world.request_disk("other", &set).await;
                world.request_restart().await;
                let runs_again = |world: &World| {
                    let status = world.status();
                    status.generation > before && status.state == ObservedState::Running
                };
                world.until("the restart", |world| runs_again(world).then_some(())).await;
                world.assert_files(&[("work", content)]);
            }
            // No file was copied, and none is lost.
            assert_eq!(world.mounts().unwrap().remove("/data").unwrap(), directory);
            assert_eq!(only_set(world, AsideReason::Replaced).await.disks.len(), 1);
            assert_eq!(world.volumes(0).len(), 2);
            assert!(!world.notice().contains("no service uses"), "{}", world.notice());
        });
    }
}

#[test]
fn the_backup_of_a_replaced_set_does_not_count_as_the_last_files_of_a_broken_move() {
    play(12, async |world| {
        world.enable_store().await;
        rename_volume(world).await;
        let set = only_set(world, AsideReason::Undeclared).await;
        world.oracle.lock().chosen(world.space.uuid(), files(&[("work", "thesis")]));
        world.request_disk("other", &set).await;
        world.restart_space().await;
        world.wait_for_backup(BackupReason::Archived).await;
        world.spread().await;

        let (home, placement) = (world.id(0), world.doc().next_placement(world.id(1)));
        world.via = Some(2);
        world.kill_all(&[0, 1]).await;
        let handover = world.replica().edit(world.space, world.author(), move |edit| {
            edit.set(Space::placement, placement);
            Space::replace_volumes(edit, placement, Source::Copy);
            Ok(())
        });
        handover.await.unwrap();
        world.delete().await;
        assert_eq!(former_holder(world.replica(), &world.doc()), Some(home));
    });
}

#[test]
fn the_backup_of_an_empty_set_is_complete() {
    play(12, async |world| {
        world.enable_store().await;
        world.start().await;
        world.write("work", "thesis");
        let snapshot = world.back_up().await;
        // From now on, the backups of the space and of its sets name the same placement.
        world.restore(&snapshot).await;
        world.back_up().await;
        world.oracle.lock().chosen(world.space.uuid(), Files::new());
        world.declare(&[("other", "/data")]).await;
        world.restart_space().await;
        let set_with = |world: &World, reason: AsideReason| {
            world.sets().into_iter().find(|one| one.set.reason == reason)
        };
        let set = world.until("the set", |world| set_with(world, AsideReason::Undeclared)).await;
        world.oracle.lock().chosen(world.space.uuid(), files(&[("work", "thesis")]));
        world.request_disk("other", &set).await;
        world.restart_space().await;
        let find = |world: &World| {
            let saved = set_with(world, AsideReason::Replaced)?.set.saved?;
            world.backups().into_iter().find(|one| one.reference == saved)
        };
        let backup = world.until("the backup of the set", find).await;
        assert!(backup.files == 0 && backup.is_complete(), "{backup:?}");
    });
}

#[test]
fn an_undeleted_space_keeps_its_sets_before_it_has_volumes_again() {
    for is_away in [false, true] {
        play(1, async |world| {
            let retention = Duration::from_secs(20);
            for server in 0..2 {
                world
                    .restart(server, |settings| settings.options.volume_retention = retention)
                    .await;
            }
            world.enable_store().await;
            world.start().await;
            world.write("work", "thesis");
            world.move_to(1).await;
            world.settle().await;
            only_set(world, AsideReason::Moved).await;
            world.spread().await;
            if is_away {
                world.kill(0).await;
            }
            world.delete().await;
            world.wait_until_gone().await;
            world.undelete().await;
            world.pass(3 * retention).await;
            if is_away {
                world.run(0);
            }
            world.pass(3 * retention).await;
            assert!(world.doc().pending_fill().is_some(), "only a start restores from the store");
            let set = only_set(world, AsideReason::Moved).await;
            let found = world.files_on(set.server, &set.disks[0].name);
            assert_eq!(found, files(&[("work", "thesis")]));
        });
    }
}

#[test]
fn a_request_for_a_set_ends_if_it_has_missed_a_share() {
    play(12, async |world| {
        rename_volume(world).await;
        world.stop().await;
        let set = only_set(world, AsideReason::Undeclared).await;
        world.request_disk("other", &set).await;
        world.share(Id::from_uuid(Uuid::max())).await;
        let cause = world.try_start().await.unwrap_err();
        assert!(cause.contains("older than a share"), "{cause}");
        world.try_start().await.unwrap();
        world.assert_files(&[("work", "draft")]);
    });
}

#[test]
fn the_files_that_a_restore_or_a_move_replaces_are_a_set_with_a_backup() {
    play(1, async |world| {
        world.enable_store().await;
        world.start().await;
        world.write("work", "thesis");
        let snapshot = world.back_up().await;
        world.write("work", "draft");
        world.restore(&snapshot).await;
        for (reason, content) in
            [(AsideReason::Restored, "draft"), (AsideReason::Replaced, "thesis")]
        {
            let set = only_set(world, reason).await;
            assert_eq!((set.server, set.set.owner), (world.id(0), Some(world.doc().owner())));
            let find = |world: &World| {
                let saved = world.sets().pop()?.set.saved?;
                world.backups().into_iter().find(|one| one.reference == saved)
            };
            let backup = world.until("the backup of the set", find).await;
            assert_eq!(world.read(&backup).await.unwrap(), files(&[("work", content)]));
            world.oracle.lock().chosen(world.space.uuid(), files(&[("work", content)]));
            world.request_disk("data", &set).await;
            world.restart_space().await;
            world.assert_files(&[("work", content)]);
        }
        world.move_to(1).await;
        let reasons = |world: &World| Vec::from_iter(world.sets().iter().map(|one| one.set.reason));
        let expected = [AsideReason::Moved, AsideReason::Replaced];
        world.until("two sets", |world| (reasons(world) == expected).then_some(())).await;
    });
}
