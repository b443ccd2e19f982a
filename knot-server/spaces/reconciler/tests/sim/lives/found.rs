//! Faults of homes that generated lives can reach, each in its shortest story.

use knot_core::model::{BackupReason, ObservedState};

use crate::{
    faults::{Call, Fault},
    user::files,
    world::play,
};

#[test]
fn a_space_is_backed_up_although_its_failed_start_has_left_an_instance() {
    play(1, async |world| {
        world.enable_keepers().await;
        world.start().await;
        world.write("note", "work");
        world.inject(0, Call::Start, 0, Fault::LosesAnswer);
        // The first stop is that of the restart.
        world.inject(0, Call::Stop, 1, Fault::Fails);
        world.request_restart().await;
        let cause = world.try_start().await.unwrap_err();
        let snapshot = world.wait_for_backup(BackupReason::Stopped).await;
        assert_eq!(world.read(&snapshot).await.unwrap(), files(&[("note", "work")]));
        assert_eq!(world.engines[0].instances(), []);
        let status = world.status();
        assert_eq!((status.state, status.cause), (ObservedState::Failed, Some(cause)));
    });
}
