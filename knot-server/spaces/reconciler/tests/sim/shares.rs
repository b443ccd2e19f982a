//! A home gives a shared space no files from before the share, even if a server has accepted a request for them.

use std::{fs, path::PathBuf};

use knot_core::{
    id::Id,
    model::{Source, Space, Template, User},
};
use knot_records::{BackupReason, Snapshot};
use knot_rights::is_share_open;
use uuid::Uuid;

use crate::{
    keepers::files_below,
    oracle::Files,
    user::files,
    world::{World, play},
};

pub(crate) const GUEST: Id<User> = Id::from_uuid(Uuid::max());
const DIARY: [(&str, &str); 1] = [("work", "diary")];

/// Starts the space with the [`DIARY`], and backs it up. Returns the store and the backup.
async fn save_diary(world: &mut World) -> (PathBuf, Snapshot) {
    world.back_up_only_on_request().await;
    let store = world.enable_store().await;
    world.start().await;
    world.write("work", "diary");
    (store, world.back_up().await)
}

/// Replaces the volume `data` of the running space by the empty volume `other`.
async fn drop_volume(world: &mut World) {
    world.oracle.lock().chosen(world.space.uuid(), Files::new());
    world.declare(&[("other", "/data")]).await;
    world.restart_space().await;
}

/// Asserts that each start fails with the right advice, and that the space starts once its owner has followed that.
pub(crate) async fn assert_starts_only_unshared(world: &mut World) {
    for _ in 0..2 {
        let cause = world.try_start().await.unwrap_err();
        assert!(cause.contains("first with `knot space unshare dev USER`"), "{cause}");
    }
    world.unshare(GUEST).await;
    world.try_start().await.unwrap();
}

#[test]
fn a_restore_or_a_recovery_that_has_missed_a_share_waits_for_its_end() {
    for is_recovery in [false, true] {
        play(1, async |world| {
            let (_, backup) = save_diary(world).await;
            world.write("work", "tidy");
            world.stop().await;
            world.share(GUEST).await;
            world.spread().await;
            match is_recovery {
                true => world.recover(1, Some(&backup)).await,
                false => world.request_restore(backup.reference, files(&DIARY)).await,
            }
            assert_starts_only_unshared(world).await;
            world.assert_files(&DIARY);
        });
    }
}

#[test]
fn a_backup_from_before_a_share_fills_no_gap_of_a_later_one() {
    play(3, async |world| {
        save_diary(world).await;
        world.delete_file("work");
        world.share(GUEST).await;
        let empty = world.back_up().await;
        assert!(world.is_for_guests(&empty) && !empty.is_complete(), "{empty:?}");
        world.request_restore(empty.reference, files(&DIARY)).await;
        assert_starts_only_unshared(world).await;
        world.assert_files(&DIARY);
    });
}

#[test]
fn a_backup_from_before_a_share_does_not_stand_in_for_a_later_one() {
    play(1, async |world| {
        let (store, _) = save_diary(world).await;
        world.write("work", "tidy");
        world.share(GUEST).await;
        world.edit_template(|edit| edit.set(Template::backup_interval, None)).await;
        let changed = world.wait_for_backup(BackupReason::Changed).await;
        assert!(world.is_for_guests(&changed), "{changed:?}");
        let file = files_below(&store).into_iter().find(|one| one.ends_with(&changed.reference.id));
        fs::remove_file(file.unwrap()).unwrap();
        world.request_restore(changed.reference, files(&DIARY)).await;
        assert_starts_only_unshared(world).await;
        world.assert_files(&DIARY);
    });
}

#[test]
fn a_new_space_that_is_shared_before_its_start_gets_its_backup() {
    play(1, async |world| {
        let source = Source::Snapshot(save_diary(world).await.1.reference);
        let new = world.create_on(0, "new", world.template, move |edit, placement| {
            Space::replace_volumes(edit, placement, source);
        });
        world.space = new.await;
        world.oracle.lock().chosen(world.space.uuid(), files(&DIARY));
        world.share(GUEST).await;
        world.try_start().await.unwrap();
        world.assert_files(&DIARY);
    });
}

#[test]
fn a_pruned_volume_returns_from_before_a_share_only_if_it_is_unused() {
    for is_unused in [false, true] {
        play(7, async |world| {
            save_diary(world).await;
            if is_unused {
                drop_volume(world).await;
            }
            world.stop().await;
            world.back_up().await;
            world.share(GUEST).await;
            world.prune("data");
            if is_unused {
                world.try_start().await.unwrap();
                world.assert_files(&[]);
            } else {
                assert_starts_only_unshared(world).await;
                world.assert_files(&DIARY);
            }
            assert!(world.notice().contains("volume data had disappeared"), "{}", world.notice());
        });
    }
}

#[test]
fn a_request_of_release_0_4_ends_in_a_shared_space() {
    play(4, async |world| {
        world.start().await;
        world.write("work", "diary");
        drop_volume(world).await;
        world.write("work", "tidy");
        world.share(GUEST).await;
        world.reattach_to("data", "other").await;
        world.restart_space().await;
        world.assert_files(&[("work", "tidy")]);
        assert!(world.notice().contains("older than a share"), "{}", world.notice());
        assert!(world.volume("data").replaces.is_empty());
        assert!(world.volume_status("data", 0).engine_id.is_some());
    });
}

#[test]
fn the_files_of_a_twin_wait_for_the_end_of_a_share_that_their_request_has_missed() {
    play(1, async |world| {
        world.start().await;
        world.write("work", "diary");
        world.stop().await;
        world.share(GUEST).await;
        let request = world.replica().edit(world.space, world.author(), |edit| {
            Space::restore_copy(edit, edit.placement.server, edit.volumes_reset_at);
            Ok(())
        });
        request.await.unwrap();
        assert_starts_only_unshared(world).await;
        world.assert_files(&DIARY);
    });
}

#[test]
fn a_share_that_reaches_the_home_after_earlier_files_counts_only_once_it_is_repeated() {
    for way in ["restore", "prune", "attach", "declare"] {
        play(1, async |world| {
            let (_, backup) = save_diary(world).await;
            if matches!(way, "attach" | "declare") {
                drop_volume(world).await;
            }
            world.stop().await;
            if way == "declare" {
                world.declare(&[("other", "/data"), ("data", "/old")]).await;
            }
            world.spread().await;
            world.cut_off(Some(1));
            let share = world.replica_of(1).edit(world.space, world.author(), |edit| {
                Space::number_share(edit, GUEST, &[]);
                edit.put(Space::shares, &GUEST, edit.ownership);
                Ok(())
            });
            share.await.unwrap();
            match way {
                "restore" => world.request_restore(backup.reference, files(&DIARY)).await,
                "prune" => world.prune("data"),
                "attach" => world.attach("data", "/old").await,
                _ => {}
            }
            world.try_start().await.unwrap();
            assert!(world.doc().last_restore() <= world.status().last_run(), "{way}");
            world.cut_off(None);
            world.spread().await;
            assert!(world.doc().is_shared_with(GUEST), "{way}");
            assert!(!is_share_open(world.replica(), &world.doc(), GUEST), "{way}");
            world.share(GUEST).await;
            assert!(is_share_open(world.replica(), &world.doc(), GUEST), "{way}");
        });
    }
}

#[test]
fn a_share_outlasts_the_restore_of_a_backup_that_its_guest_may_have() {
    play(1, async |world| {
        world.share(GUEST).await;
        let (_, backup) = save_diary(world).await;
        world.restore(&backup).await;
        assert_eq!(world.doc().restore_marks().len(), 1);
        assert!(is_share_open(world.replica(), &world.doc(), GUEST));
    });
}

#[test]
fn a_template_gives_a_guest_no_unused_volume_that_has_returned_from_a_backup() {
    play(7, async |world| {
        save_diary(world).await;
        world.share(GUEST).await;
        drop_volume(world).await;
        world.stop().await;
        world.back_up().await;
        world.prune("data");
        world.try_start().await.unwrap();
        world.stop().await;
        world.declare(&[("other", "/data"), ("data", "/old")]).await;
        let cause = world.try_start().await.unwrap_err();
        assert!(cause.contains("would use volume data again"), "{cause}");
    });
}

#[test]
fn a_backup_is_for_a_guest_who_has_had_its_unused_volume_to_the_end() {
    play(7, async |world| {
        world.share(GUEST).await;
        save_diary(world).await;
        drop_volume(world).await;
        world.write("work", "tidy");
        let dropped = world.back_up().await;
        assert!(dropped.roots.contains_key("volumes/data"), "{dropped:?}");
        // No set says who has had access while the volume was attached.
        for path in ["/old", ""] {
            world.attach("data", path).await;
            world.restart_space().await;
        }
        let detached = world.back_up().await;
        assert_eq!([dropped, detached].map(|one| world.is_for_guests(&one)), [true, false]);
    });
}

#[test]
fn a_shared_space_gets_only_the_used_volumes_of_a_backup_with_an_earlier_one() {
    play(7, async |world| {
        save_diary(world).await;
        drop_volume(world).await;
        world.write("work", "tidy");
        world.share(GUEST).await;
        world.spread().await;
        let backup = world.back_up().await;
        assert!(!world.is_for_guests(&backup), "{backup:?}");
        world.write("work", "mistake");
        world.stop().await;
        let tidy = [("work", "tidy")];
        world.oracle.lock().chosen(world.space.uuid(), files(&tidy));
        world.request_volume("other", &backup).await;
        world.try_start().await.unwrap();
        world.assert_files(&tidy);
        world.stop().await;
        world.request_restore(backup.reference, files(&tidy)).await;
        assert_starts_only_unshared(world).await;
    });
}

#[test]
fn the_guest_of_a_new_space_gets_no_unused_volume_of_its_first_files() {
    play(7, async |world| {
        save_diary(world).await;
        drop_volume(world).await;
        world.write("work", "tidy");
        let source = Source::Snapshot(world.back_up().await.reference);
        let new = world.create_on(0, "new", world.template, move |edit, placement| {
            Space::replace_volumes(edit, placement, source);
        });
        world.space = new.await;
        world.oracle.lock().chosen(world.space.uuid(), files(&[("work", "tidy")]));
        world.share(GUEST).await;
        world.try_start().await.unwrap();
        let backup = world.back_up().await;
        assert!(backup.roots.contains_key("volumes/data"), "{backup:?}");
        assert!(!world.is_for_guests(&backup), "{backup:?}");
    });
}

#[test]
fn a_shared_space_keeps_running_if_its_template_asks_for_an_earlier_volume() {
    play(7, async |world| {
        world.start().await;
        world.write("work", "diary");
        drop_volume(world).await;
        world.share(GUEST).await;
        world.restart_space().await;
        let running = world.status().generation;
        world.declare(&[("other", "/data"), ("data", "/old")]).await;
        world.request_restart().await;
        let is_refused = |world: &World| world.notice().contains("the space keeps running");
        world.until("the refusal", |world| is_refused(world).then_some(())).await;
        assert!(world.notice().contains("must end the shares, then attach"), "{}", world.notice());
        assert_eq!(world.status().generation, running);
        world.assert_files(&[]);

        world.stop().await;
        let unshare = world.replica().edit(world.space, world.author(), |edit| {
            edit.remove_entry(Space::shares, &GUEST);
            edit.set(Space::had_guests, true);
            Ok(())
        });
        unshare.await.unwrap();
        let cause = world.try_start().await.unwrap_err();
        assert!(cause.contains("its owner must attach it"), "{cause}");
    });
}
