//! A home gives guests and new owners nothing that was deleted before their time, and ends the programs of former ones.

use std::time::Duration;

use knot_core::{
    id::Id,
    model::{ObservedState, User},
};
use knot_records::BackupReason;
use uuid::Uuid;

use super::{edits::stop, save_on_the_only_keeper};
use crate::{
    volumes::replace_files,
    world::{World, play},
};

/// Waits until the space runs in generation `n`, and checks that it stays there. Returns why it has restarted.
async fn settle_in(world: &mut World, n: u64) -> Option<String> {
    let runs = |world: &World| {
        let status = world.status();
        (status.state, status.generation.n) == (ObservedState::Running, n)
    };
    world.until("the generation", |world| runs(world).then_some(())).await;
    world.pass(Duration::from_secs(30)).await;
    assert!(runs(world), "{:?}", world.status());
    world.status().restart_reason
}

#[test]
fn every_end_of_a_guest_restarts_the_space_once() {
    play(7, async |world| {
        let (guest, reason) =
            (Id::from_uuid(Uuid::max()), Some("a guest has lost access".to_owned()));
        world.start().await;
        world.write("work", "thesis");
        world.share(guest).await;
        assert_eq!(settle_in(world, 1).await, None);
        world.unshare(guest).await;
        assert_eq!(settle_in(world, 2).await, reason);

        // The agent serves a guest through other servers too.
        let home = world.home();
        world.kill(home).await;
        world.share(guest).await;
        world.unshare(guest).await;
        world.run(home);
        assert_eq!(settle_in(world, 3).await, reason);

        world.share(guest).await;
        world.restart_space().await;
        assert_eq!(settle_in(world, 4).await, None);
        // A user without a role may use no space.
        let demoted = world.replica().put::<User, _>(guest, world.author(), |user| {
            user.set(User::name, "bert".to_owned());
            Ok(())
        });
        demoted.await.unwrap();
        assert_eq!(settle_in(world, 5).await, reason);
        world.assert_files(&[("work", "thesis")]);
    });
}

#[test]
fn a_space_that_is_given_away_while_it_runs_restarts_for_its_new_owner() {
    play(7, async |world| {
        world.start().await;
        world.write("work", "thesis");
        world.give_away().await;
        assert_eq!(settle_in(world, 2).await.as_deref(), Some("it has a new owner"));
        assert_eq!(world.status().audience.owner, Some(world.doc().owner()));
        world.assert_files(&[("work", "thesis")]);
    });
}

#[test]
fn an_unused_volume_is_known_as_such_before_the_first_start_after_a_move_or_a_copy() {
    play(7, async |world| {
        let old_files =
            |world: &World| knot_facts::volumes::old_files(world.replica(), &world.doc());
        replace_files(world).await;
        world.stop().await;
        world.move_to(1).await;
        world.spread().await;
        assert_eq!(old_files(world), ["other-old-1"]);
        world.space = world.copy("copy").await;
        world.spread().await;
        assert_eq!(old_files(world), ["other-old-1"]);
    });
}

#[test]
fn a_backup_with_an_unused_volume_is_not_for_guests() {
    play(7, async |world| {
        let guest = Id::from_uuid(Uuid::max());
        world.enable_store().await;
        replace_files(world).await;
        world.share(guest).await;
        world.spread().await;
        let with = world.back_up().await;
        assert!(with.roots.contains_key("volumes/other-old-1"), "{with:?}");
        world.discard("other-old-1").await;
        world.spread().await;
        let without = world.back_up().await;
        let is_open = [with, without].map(|one| world.is_for_guests(&one));
        assert_eq!(is_open, [false, true]);
    });
}

#[test]
fn only_a_backup_that_begins_after_a_share_names_it() {
    play(7, async |world| {
        let guest = Id::from_uuid(Uuid::max());
        let before = save_on_the_only_keeper(world).await;
        world.share(guest).await;
        world.spread().await;
        let after = world.back_up().await;
        // The archive has the files from before the restore, whenever those were last used.
        world.restore(&after).await;
        let archive = world.wait_for_backup(BackupReason::Archived).await;
        let is_open = [before, after, archive].map(|one| world.is_for_guests(&one));
        assert_eq!(is_open, [false, true, false]);
    });
}

#[test]
fn a_backup_does_not_name_a_guest_who_has_no_right_at_that_time() {
    play(7, async |world| {
        let guest = Id::from_uuid(Uuid::max());
        save_on_the_only_keeper(world).await;
        world.share(guest).await;
        world.spread().await;
        let before = world.back_up().await;
        let demoted = world.replica().put::<User, _>(guest, world.author(), |user| {
            user.set(User::name, "bert".to_owned());
            Ok(())
        });
        demoted.await.unwrap();
        world.spread().await;
        settle_in(world, 2).await;
        let meanwhile = world.back_up().await;
        let is_open = [before, meanwhile].map(|one| world.is_for_guests(&one));
        assert_eq!(is_open, [true, false]);
    });
}

#[test]
fn a_missing_volume_does_not_return_from_the_backup_of_a_former_owner() {
    play(7, async |world| {
        save_on_the_only_keeper(world).await;
        stop(world).await;
        world.prune("data");
        world.give_away().await;
        world.spread().await;
        let failure = world.try_start().await.unwrap_err();
        assert!(failure.contains("has disappeared from the engine"), "{failure}");
    });
}
