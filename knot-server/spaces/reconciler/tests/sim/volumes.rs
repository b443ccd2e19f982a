//! Volumes disappear from their engine or their template, or are emptied.

use std::{collections::BTreeMap, fs};

use knot_core::{
    generation::Generation,
    id::{Author, Id},
    model::{ObservedState, Reattach, Volume},
};
use knot_engine::VolumeSpec;
use knot_records::{AsideReason, ServicePhase, SpaceStatus};
use serde::Serialize;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::{
    faults::{Call, Fault},
    oracle::{Files, read_files},
    user::files,
    world::{World, play},
};

#[test]
fn without_a_backup_a_space_starts_empty_only_once_and_on_request() {
    play(1, async |world| {
        world.start().await;
        for _ in 0..2 {
            world.write("work", "thesis");
            world.stop().await;
            world.prune("data");
            let cause = world.try_start().await.unwrap_err();
            assert!(cause.contains("knot space start dev --with-empty-volumes"), "{cause}");
            world.allow_empty_volumes().await;
            world.try_start().await.unwrap();
            world.assert_files(&[]);
        }
    });
}

#[test]
fn a_space_that_no_longer_needs_its_missing_volume_starts_and_restarts() {
    play(2, async |world| {
        world.start().await;
        world.stop().await;
        world.prune("data");
        world.declare(&[]).await;
        world.try_start().await.unwrap();
        world.wait_until_missing("data").await;
        world.restart_space().await;
        // The rule for a restart relies on this mark.
        assert!(world.volume_status("data", 0).lost);
    });
}

#[test]
fn a_dropped_volume_is_hidden_until_it_is_attached_or_deleted() {
    play(3, async |world| {
        world.start().await;
        world.write("work", "thesis");
        world.oracle.lock().chosen(world.space.uuid(), Files::new());
        world.declare(&[("other", "/data")]).await;
        world.restart_space().await;
        let notice = world.notice();
        let expected = "that no service uses: its owner can list them with `knot backup ls dev`";
        assert!(notice.contains(expected) && world.warns_of_unused("data"), "{notice}");
        world.attach("data", "/old").await;
        world.restart_space().await;
        let old = world.mounts().unwrap().remove("/old").unwrap();
        assert_eq!(read_files(&old), files(&[("work", "thesis")]));
        assert!(!world.notice().contains("hidden"), "{}", world.notice());

        world.attach("data", "").await;
        world.restart_space().await;
        world.discard("data").await;
        world.until("the removal", |world| (world.volumes(0).len() == 1).then_some(())).await;
        assert!(!fs::exists(old).unwrap());
    });
}

#[test]
fn a_template_gives_a_guest_no_volume_that_was_dropped_before_the_share() {
    play(3, async |world| {
        world.start().await;
        world.write("work", "private");
        world.oracle.lock().chosen(world.space.uuid(), Files::new());
        world.declare(&[("other", "/other")]).await;
        world.restart_space().await;
        world.stop().await;
        let guest = Id::from_uuid(Uuid::from_u128(7));
        world.share(guest).await;
        world.declare(&[("data", "/data")]).await;
        for home in [0, 1] {
            if home != world.home() {
                world.move_to(home).await;
            }
            let cause = world.try_start().await.unwrap_err();
            let advice =
                "end the shares, then attach it with `knot volume attach dev:data dev /data`";
            assert!(cause.contains(advice), "{cause}");
            world.stop().await;
        }
        world.oracle.lock().chosen(world.space.uuid(), files(&[("work", "private")]));
        // A server that has missed the share accepts this request.
        world.attach("data", "/data").await;
        world.spread().await;
        let cause = world.try_start().await.unwrap_err();
        assert!(cause.contains("mounting the attached volume data failed"), "{cause}");
        world.unshare(guest).await;
        world.try_start().await.unwrap();
        world.share(guest).await;

        // The guest has had this volume, so it returns by itself.
        world.declare(&[("data", "/data"), ("new", "/new")]).await;
        world.restart_space().await;
        world.declare(&[("data", "/data")]).await;
        world.restart_space().await;
        world.declare(&[("data", "/data"), ("new", "/new")]).await;
        world.restart_space().await;
        assert!(world.mounts().unwrap().contains_key("/new"));
        world.assert_files(&[("work", "private")]);
    });
}

#[test]
fn a_deleted_volume_says_that_it_waits_for_the_stop_of_its_space() {
    play(8, async |world| {
        world.start().await;
        world.write("work", "thesis");
        world.oracle.lock().chosen(world.space.uuid(), Files::new());
        world.declare(&[("other", "/data")]).await;
        world.restart_space().await;
        world.attach("data", "/old").await;
        world.restart_space().await;
        let old = world.mounts().unwrap().remove("/old").unwrap();
        world.attach("data", "").await;
        world.discard("data").await;
        let cause = world.until("the cause", |world| world.volume_status("data", 0).cause).await;
        assert_eq!(cause, "it will be deleted when its space stops");
        assert_eq!(read_files(&old), files(&[("work", "thesis")]));

        world.stop().await;
        let has_ended = |world: &World| world.volume_status("data", 0).cause.is_none();
        world.until("the removal", |world| has_ended(world).then_some(())).await;
        assert!(!fs::exists(old).unwrap());
    });
}

#[test]
fn a_dropped_volume_takes_the_place_of_another_and_that_can_be_undone() {
    play(4, async |world| {
        world.start().await;
        world.write("work", "thesis");
        world.oracle.lock().chosen(world.space.uuid(), Files::new());
        world.declare(&[("other", "/data")]).await;
        world.restart_space().await;
        world.write("work", "draft");
        for (unused, content) in [("data", "thesis"), ("other-old-1", "draft")] {
            world.reattach_to(unused, "other").await;
            world.oracle.lock().chosen(world.space.uuid(), files(&[("work", content)]));
            world.restart_space().await;
            world.assert_files(&[("work", content)]);
            assert_eq!(world.volume_status(unused, 0).engine_id, None);
            assert!(is_exchanged(world, unused) && !is_exchanged(world, "other"));
            assert!(world.volume_status("other", 0).archived.is_empty());
        }
        assert!(world.warns_of_unused("other-old-2"), "{}", world.notice());
        world.discard("other-old-2").await;
        world.until("the removal", |world| (world.volumes(0).len() == 1).then_some(())).await;
        world.assert_files(&[("work", "draft")]);
    });
}

/// Kills the home just after it has recorded a request to empty `data`. The simulated engines run no services.
pub(crate) async fn crash_after_request_to_empty(world: &mut World) {
    let server = world.home();
    let home = world.replica_of(server);
    let mut status: SpaceStatus = home.record(world.space, world.id(server)).unwrap();
    let services = &mut status.workspace.get_or_insert_default().service_states;
    let db = services.entry("db".to_owned()).or_default();
    db.phase = ServicePhase::Restarting;
    db.to_empty.insert("data".to_owned(), "data-old-1".to_owned());
    home.publish_record(world.space, &status).await.unwrap();
    world.kill(server).await;
    world.run(server);
}

#[test]
fn a_restart_empties_a_volume_once_wherever_its_home_is_killed() {
    for (call, fault) in [
        (Call::Stop, Fault::KillsAfter),
        (Call::EnsureVolume, Fault::KillsBefore),
        (Call::EnsureVolume, Fault::KillsAfter),
        (Call::Start, Fault::KillsAfter),
    ] {
        play(12, async |world| {
            world.start().await;
            world.write("work", "thesis");
            world.oracle.lock().chosen(world.space.uuid(), Files::new());
            let directory = world.mounts().unwrap().remove("/data").unwrap();
            let (own, first) =
                (world.volume_status("data", 0).engine_id, world.status().generation);
            world.inject(0, call, 0, fault);
            crash_after_request_to_empty(world).await;
            let runs_again = |world: &World| {
                let status = world.status();
                status.generation > first && status.state == ObservedState::Running
            };
            world.until("the restart", |world| runs_again(world).then_some(())).await;
            world.assert_files(&[]);
            assert!(world.warns_of_unused("data-old-1"), "{}", world.notice());

            world.write("work", "draft");
            world.restart_space().await;
            world.assert_files(&[("work", "draft")]);
            assert_eq!(read_files(&directory), files(&[("work", "thesis")]));
            assert_eq!(world.volume_status("data-old-1", 0).engine_id, own);
            assert!(world.volume_status("data", 0).archived.is_empty());
            assert!(!world.volume("data").dropped && !is_exchanged(world, "data"));
            assert_eq!(world.volumes(0).len(), 2);
            let reasons = Vec::from_iter(world.sets().iter().map(|one| one.set.reason));
            assert_eq!(reasons, [AsideReason::Emptied]);
        });
    }
}

#[test]
fn one_volume_is_restored_once_wherever_its_home_is_killed() {
    for (call, fault) in [
        (Call::Stop, Fault::KillsAfter),
        (Call::StartHelper, Fault::KillsAfter),
        (Call::StopHelper, Fault::KillsBefore),
        (Call::Start, Fault::KillsBefore),
    ] {
        play(12, async |world| {
            world.enable_store().await;
            world.start().await;
            world.write("work", "thesis");
            let backup = world.back_up().await;
            world.write("work", "mistake");
            let (directory, first) =
                (world.mounts().unwrap().remove("/data").unwrap(), world.status().generation);
            world.oracle.lock().chosen(world.space.uuid(), files(&[("work", "thesis")]));
            world.inject(0, call, 0, fault);
            world.request_volume("data", &backup).await;
            world.request_restart().await;
            let runs_again = |world: &World| {
                let status = world.status();
                status.generation > first && status.state == ObservedState::Running
            };
            world.until("the restart", |world| runs_again(world).then_some(())).await;
            world.assert_files(&[("work", "thesis")]);

            world.write("work", "draft");
            world.restart_space().await;
            world.assert_files(&[("work", "draft")]);
            assert_eq!(read_files(&directory), files(&[("work", "mistake")]));
            world.until("two volumes", |world| (world.volumes(0).len() == 2).then_some(())).await;
        });
    }
}

#[test]
fn a_volume_gets_no_backup_from_before_a_share_that_the_request_has_missed() {
    play(12, async |world| {
        world.enable_store().await;
        world.start().await;
        world.write("work", "diary");
        let backup = world.back_up().await;
        world.write("work", "tidy");
        world.stop().await;
        world.request_volume("data", &backup).await;
        world.share(Id::from_uuid(Uuid::max())).await;
        let cause = world.try_start().await.unwrap_err();
        assert!(cause.contains("older than a share"), "{cause}");
        world.try_start().await.unwrap();
        world.assert_files(&[("work", "tidy")]);
    });
}

/// The record of a volume while release 0.4.0 empties it in place.
#[derive(Serialize)]
struct EmptiedInPlace {
    engine_id: String,
    spare: Vec<String>,
    mounted: BTreeMap<String, Generation>,
    substitute: String,
}

/// Leaves what that release does if it is interrupted with `data`. Returns the id on the engine that the space has.
async fn interrupt_emptying(world: &World) -> String {
    let own = world.volume_status("data", 0).engine_id.unwrap();
    let spec = VolumeSpec { id: Uuid::from_u128(1), name: "data".to_owned(), ..Default::default() };
    world.engines[0].driver(CancellationToken::new()).ensure_volume(&spec).await.unwrap();
    let reattach = Reattach { engine: spec.id, volumes_reset_at: world.doc().volumes_reset_at };
    let (home, id) = (world.replica_of(0), Volume::id_of(world.space, "data"));
    let edit = home.edit(id, Author::Server(world.id(0)), move |edit| {
        edit.set(Volume::reattach, Some(reattach));
        Ok(())
    });
    edit.await.unwrap();
    let record = EmptiedInPlace {
        engine_id: spec.id.to_string(),
        spare: vec![own.clone(), spec.id.to_string()],
        mounted: BTreeMap::from([(own.clone(), world.status().generation)]),
        substitute: spec.id.to_string(),
    };
    home.publish_record(id, &record).await.unwrap();
    own
}

#[test]
fn the_files_of_an_interrupted_emptying_in_place_become_an_archive() {
    play(11, async |world| {
        world.start().await;
        let directory = world.mounts().unwrap().remove("/data").unwrap();
        let own = interrupt_emptying(world).await;
        world.write("work", "late");
        world.oracle.lock().chosen(world.space.uuid(), Files::new());
        let is_archived = |world: &World| world.volume_status("data", 0).archived.contains(&own);
        world.until("the archive", |world| is_archived(world).then_some(())).await;

        world.restart_space().await;
        world.assert_files(&[]);
        assert!(is_archived(world));
        assert_eq!(read_files(&directory), files(&[("work", "late")]));
    });
}

fn is_exchanged(world: &World, name: &str) -> bool {
    world.replica().get(Volume::id_of(world.space, name)).unwrap().exchanged
}

/// Leaves the space running, with the unused volume `other-old-1`. Its files were those of `other`.
pub(crate) async fn replace_files(world: &mut World) {
    world.start().await;
    world.write("work", "thesis");
    world.oracle.lock().chosen(world.space.uuid(), Files::new());
    world.declare(&[("other", "/data")]).await;
    world.restart_space().await;
    world.write("work", "draft");
    world.reattach_to("data", "other").await;
    world.oracle.lock().chosen(world.space.uuid(), files(&[("work", "thesis")]));
    world.restart_space().await;
}

#[test]
fn the_name_of_a_reattached_volume_can_be_declared_again() {
    play(9, async |world| {
        replace_files(world).await;
        assert!(is_exchanged(world, "data") && is_exchanged(world, "other-old-1"));
        world.declare(&[("other", "/data"), ("data", "/new")]).await;
        world.restart_space().await;
        assert!(!is_exchanged(world, "data"));
        world.assert_files(&[("work", "thesis")]);
    });
}

#[test]
fn a_volume_keeps_its_files_if_the_start_no_longer_uses_its_target() {
    play(10, async |world| {
        replace_files(world).await;
        world.reattach_to("other-old-1", "other").await;
        world.oracle.lock().chosen(world.space.uuid(), Files::new());
        world.declare(&[("third", "/data")]).await;
        world.restart_space().await;
        assert!(world.volume_status("other-old-1", 0).engine_id.is_some());
        let notice = world.notice();
        assert!(world.warns_of_unused("other-old-1") && world.warns_of_unused("other"), "{notice}");
        assert_eq!(notice.matches("that no service uses").count(), 1, "{notice}");
    });
}

#[test]
fn a_copy_knows_where_the_files_of_an_unused_volume_belong() {
    play(5, async |world| {
        replace_files(world).await;
        world.stop().await;
        world.space = world.copy("copy").await;
        world.start().await;
        assert_eq!(world.volume("other-old-1").successor, "other");
    });
}

#[test]
fn the_notice_about_an_unused_volume_ends_with_its_deletion() {
    play(6, async |world| {
        replace_files(world).await;
        assert!(world.warns_of_unused("other-old-1"), "{}", world.notice());
        world.discard("other-old-1").await;
        let has_ended = |world: &World| !world.warns_of_unused("other-old-1");
        world.until("the end of the notice", |world| has_ended(world).then_some(())).await;
    });
}

#[test]
fn the_owner_reads_an_unused_volume_while_the_space_runs_and_changes_nothing() {
    play(7, async |world| {
        replace_files(world).await;
        for _ in 0..2 {
            let mut session = world.open_unused().await;
            assert!(session.has_path("/.volumes/other-old-1/work").await);
            assert!(!session.has("work").await);
            assert!(session.ends_at_removal("/.volumes/other-old-1/work").await);
            session.close().await;
        }
        world.assert_files(&[("work", "thesis")]);
    });
}
