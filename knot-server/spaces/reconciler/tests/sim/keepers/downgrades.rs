//! A keeper goes back to a version without keepers, and is upgraded again.

use std::time::Duration;

use knot_backups::keepers::keeper_of;
use knot_core::{
    id::ServerId,
    model::{BackupReason, SpaceBackups},
};
use knot_facts::backups::{has_other_keeper, members::has_keepers};

use super::{has, lose_home, save_on_the_only_keeper, start_and_save};
use crate::world::{World, play};

/// Longer than a home takes to remove the copies that it no longer wants.
const TRIMMING: Duration = Duration::from_secs(15);

/// Returns the keeper that the first server has chosen for the space.
fn chosen(world: &World) -> Option<ServerId> {
    world.replica().record::<SpaceBackups>(SpaceBackups::subject(world.space), world.id(0))?.keeper
}

/// No change of a file leads to the next copy of a stopped space, so no failure reveals the downgrade.
#[test]
fn a_downgraded_keeper_is_replaced() {
    play(1, async |world| {
        let first = start_and_save(world).await;
        let second = 3 - first;
        world.stop().await;
        let last = world.wait_for_backup(BackupReason::Stopped).await;

        world.downgrade(first).await;
        let is_replaced =
            |world: &World| keeper_of(&world.backups()[0].reference) == Some(world.id(second));
        world.until("the next keeper", |world| is_replaced(world).then_some(())).await;
        world.pass(TRIMMING).await;
        assert!(has(world, first, &last));
        world.kill(first).await;
        assert!(!has_keepers(world.replica(), world.id(first)));

        assert_eq!(lose_home(world).await, second);
        world.assert_files(&[("old", "old")]);
    });
}

#[test]
fn the_copies_of_a_downgraded_keeper_count_again_after_its_upgrade() {
    play(7, async |world| {
        let snapshot = save_on_the_only_keeper(world).await;
        assert!([0, 1].into_iter().all(|server| has_keepers(world.replica(), world.id(server))));

        world.downgrade(1).await;
        world.until("no keeper", |world| chosen(world).is_none().then_some(())).await;
        assert!(!has_other_keeper(world.replica(), &world.doc(), world.id(0)));
        world.pass(TRIMMING).await;
        assert!(has(world, 1, &snapshot) && world.backups()[0].reference == snapshot.reference);

        world.restart(1, |_| ()).await;
        assert_eq!(world.until("the keeper", chosen).await, world.id(1));
        assert_eq!(world.wait_for_keeper().await.0, 1);
        lose_home(world).await;
        world.assert_files(&[("old", "old")]);
    });
}
