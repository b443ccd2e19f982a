//! Users learn where the files of an undeleted space are.

use knot_core::model::BackupReason;
use knot_facts::backups::{SecondCopy, Unkept};

use super::save_on_the_only_keeper;
use crate::world::{World, play};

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
