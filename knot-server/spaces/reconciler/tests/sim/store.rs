//! Backups in a store: when a home writes them, which ones stay, and how they come back.

use std::{fs, path::PathBuf};

use knot_backups::volumes::catalogue;
use knot_core::model::{BACKUP_RULES, Parameter, Template};
use knot_facts::backups::{Coverage, NotCovered};
use knot_records::BackupReason;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::{
    keepers::files_below,
    user::files,
    world::{World, play},
};

const THESIS: [(&str, &str); 1] = [("work", "thesis")];

/// Starts the space with the file `work`, and with this interval of backups in seconds. Returns the store.
async fn start(world: &mut World, interval: Option<u64>) -> PathBuf {
    world.edit_template(move |edit| edit.set(Template::backup_interval, interval)).await;
    let store = world.enable_store().await;
    world.start().await;
    world.write("work", "thesis");
    store
}

async fn start_on_request(world: &mut World) -> PathBuf {
    start(world, Some(24 * 60 * 60)).await
}

#[test]
fn changes_are_backed_up_unasked_and_an_earlier_backup_stands_in_for_a_removed_one() {
    play(1, async |world| {
        let store = start_on_request(world).await;
        world.back_up().await;
        world.write("work", "second");
        world.edit_template(|edit| edit.set(Template::backup_interval, None)).await;
        let changed = world.wait_for_backup(BackupReason::Changed).await;
        assert_eq!(world.read(&changed).await.unwrap(), files(&[("work", "second")]));

        let file = files_below(&store).into_iter().find(|one| one.ends_with(&changed.reference.id));
        fs::remove_file(file.unwrap()).unwrap();
        world.request_restore(changed.reference, files(&THESIS)).await;
        world.try_start().await.unwrap();
        world.assert_files(&THESIS);
        let notice = world.notice();
        assert!(notice.contains("the chosen backup no longer exists"), "{notice}");
    });
}

#[test]
#[ignore = "slow"]
fn empty_backups() {
    play(2, async |world| {
        start_on_request(world).await;
        world
            .edit_template(|edit| {
                for rule in BACKUP_RULES {
                    edit.put(Template::backup_keep, &rule.to_owned(), u64::from(rule == "last"));
                }
            })
            .await;
        let before = world.back_up().await;
        world.kill(0).await;
        world.recover(1, None).await;
        world.settle().await;
        world.assert_files(&[]);

        // Beyond the limit for marked backups, retention does not wait for a day.
        let mut written = 0;
        while world.backups().len() > written {
            assert!(written < 60, "retention removes nothing");
            world.try_back_up().await.unwrap();
            written += 1;
        }
        assert!(world.backups().iter().any(|one| one.reference == before.reference));
        assert_eq!(world.read(&before).await.unwrap(), files(&THESIS));
    });
}

#[test]
fn an_empty_backup_does_not_displace_a_good_one() {
    play(3, async |world| {
        start_on_request(world).await;
        world.back_up().await;
        world.delete_file("work");
        let problems = world.back_up().await.problems.concat();
        assert!(problems.contains("the space has no files"), "{problems}");
        let latest = catalogue::latest_at(world.replica(), world.space, b"volumes/data/work");
        assert_eq!(world.read(&latest.unwrap()).await.unwrap(), files(&THESIS));
    });
}

#[test]
fn a_space_that_cannot_start_is_backed_up() {
    play(4, async |world| {
        start_on_request(world).await;
        world
            .edit_template(|edit| {
                let team = Parameter { required: true, ..Parameter::default() };
                for (key, value) in team.entries("team") {
                    edit.put(Template::parameters, &key, value);
                }
            })
            .await;
        world.request_restart().await;
        let is_refused = |world: &World| world.notice().contains("the space keeps running");
        world.until("the refusal", |world| is_refused(world).then_some(())).await;
        world.write("work", "more");
        world.stop().await;
        let snapshot = world.try_back_up().await.unwrap();
        assert_eq!(world.read(&snapshot).await.unwrap(), files(&[("work", "more")]));
    });
}

#[test]
fn a_space_is_backed_up_by_schedule_and_before_its_files_are_removed() {
    play(5, async |world| {
        let store = start(world, Some(1)).await;
        let before = world.back_up().await;
        world.write("other", "other");
        world.delete_file("work");
        world.wait_for_backup(BackupReason::Scheduled).await;
        // A running backup would create a missing directory again, so a file takes its place.
        let file = store.with_extension("file");
        fs::write(&file, "").unwrap();
        let swap = || renameat_with(CWD, &store, CWD, &file, RenameFlags::EXCHANGE).unwrap();
        swap();
        world.write("words", "last");
        world.try_back_up().await.unwrap_err();
        world.delete().await;
        let waits = |world: &World| world.notice().contains("wait up to a day");
        world.until("the files to wait", |world| waits(world).then_some(())).await;
        swap();
        world.wait_until_gone().await;
        world.undelete().await;
        assert!(world.doc().pending_fill().is_some(), "the last files have no backup");
        world.settle().await;
        world.assert_files(&[("other", "other"), ("words", "last")]);

        // The undeleted space still has its earlier backups.
        assert!(world.backups().iter().any(|one| one.reference == before.reference));
        world.restore(&before).await;
        world.assert_files(&THESIS);
        world.edit_template(|edit| edit.set(Template::backup_disabled, true)).await;
        let covered = Coverage::read(world.replica()).template(&world.doc());
        assert_eq!(covered.err(), Some(NotCovered::Disabled));
    });
}

#[test]
fn an_old_home_backs_up_its_newer_files_and_merges_nothing() {
    play(6, async |world| {
        start_on_request(world).await;
        let backup = world.back_up().await;
        world.write("today", "today");
        world.kill(0).await;
        world.recover(1, Some(&backup)).await;
        world.settle().await;
        world.assert_files(&THESIS);
        assert_eq!(world.engines[0].instances().len(), 1, "the old copy must still run");

        world.run(0);
        world.spread().await;
        world.settle().await;
        let archived = world.wait_for_backup(BackupReason::Archived).await;
        assert_eq!(world.read_file(&archived, "today").await.unwrap(), b"today");
        assert!(world.volumes(0)[0].join("today").exists());
        world.assert_files(&THESIS);
    });
}

#[test]
fn a_missing_volume_returns_from_the_store() {
    play(7, async |world| {
        start_on_request(world).await;
        world.stop().await;
        world.wait_for_backup(BackupReason::Stopped).await;
        world.prune("data");
        world.wait_until_missing("data").await;
        world.try_back_up().await.ok();
        let latest = catalogue::latest_at(world.replica(), world.space, b"volumes/data/work");
        assert_eq!(world.read(&latest.unwrap()).await.unwrap(), files(&THESIS));
        world.try_start().await.unwrap();
        world.assert_files(&THESIS);
        assert!(world.notice().contains("volume data had disappeared"), "{}", world.notice());
    });
}
