//! A home gives guests and new owners nothing that was deleted before their time.

use knot_backups::volumes::audience::follows_share;
use knot_core::{id::Id, model::BackupReason};
use uuid::Uuid;

use super::{edits::stop, save_on_the_only_keeper};
use crate::world::play;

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
        let is_open = [before, after, archive].map(|one| follows_share(&world.doc(), guest, &one));
        assert_eq!(is_open, [false, true, false]);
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
