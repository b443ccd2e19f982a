//! The cases of the conformance suite that need no process. The reconciler's simulator includes this file, and runs
//! them against its engine in memory.

use std::{sync::Arc, time::Duration};

use knot_core::generation::Generation;
use knot_engine::{
    Ended, Instance, InstanceSpec, Labels, LeftoversError, Platform, Progress, StartError, State,
    StopError, Stopped, VolumeError,
};
use parking_lot::Mutex;
use uuid::Uuid;

use super::{Fixture, GRACE, TIMEOUT};

/// Calls a macro with the names of these cases, and with further ones.
macro_rules! with_cases {
    ($declare:ident $(, $further:ident)* $(,)?) => {
        $declare!(
            an_engine_reports_its_name_and_version,
            a_space_is_started_listed_and_stopped,
            a_repeated_start_changes_nothing,
            concurrent_starts_create_one_instance,
            a_repeated_stop_changes_nothing,
            a_crashed_instance_is_listed_with_its_exit_status,
            an_ended_generation_is_not_started_again,
            a_start_leaves_other_generations_alone,
            a_running_generation_rejects_another_config_hash,
            the_next_start_finishes_one_dropped_at_any_step,
            volumes_outlive_stops_until_they_are_removed,
            a_volume_in_use_is_not_removed,
            servers_leave_each_others_instances_alone_but_share_volumes,
            an_invalid_spec_is_rejected_before_anything_is_created,
            leftovers_are_removed_only_after_a_stop,
            $($further,)*
        );
    };
}
pub(crate) use with_cases;

pub(crate) async fn an_engine_reports_its_name_and_version(fixture: &Fixture) {
    let engine = fixture.driver.probe().await.unwrap();
    assert!(!engine.name.is_empty() && !engine.version.is_empty());
    assert_eq!(fixture.driver.platform(), fixture.platform);
}

pub(crate) async fn a_space_is_started_listed_and_stopped(fixture: &Fixture) {
    assert_eq!(fixture.list().await, []);
    let started = fixture.start(&fixture.spec(1)).await.unwrap();
    let labels = Labels {
        owner: fixture.owner,
        space: fixture.space,
        generation: Generation { term: 1, n: 1 },
        config_hash: "first".to_owned(),
    };
    assert_eq!((&started.labels, &started.state), (&labels, &State::Running));
    assert_eq!(fixture.list().await, std::slice::from_ref(&started));
    assert!(matches!(stop(fixture, &started).await, Stopped::Ended(_)));
    assert_eq!(fixture.list().await, []);
    let next = fixture.start(&fixture.spec(2)).await.unwrap();
    assert_eq!(next.labels.generation, Generation { term: 1, n: 2 });
}

pub(crate) async fn a_repeated_start_changes_nothing(fixture: &Fixture) {
    let first = fixture.start(&fixture.spec(1)).await.unwrap();
    let before = fixture.running(&first).await;
    let second = fixture.start(&fixture.spec(1)).await.unwrap();
    assert_eq!((&second, fixture.running(&second).await), (&first, before));
    assert_eq!(fixture.list().await, [first]);
}

pub(crate) async fn concurrent_starts_create_one_instance(fixture: &Fixture) {
    let (spec, progress) = (fixture.spec(1), Progress::ignored());
    let (first, second) =
        (fixture.driver.start(&spec, &progress), fixture.driver.start(&spec, &progress));
    let (first, second) = tokio::join!(first, second);
    assert_eq!(first.unwrap(), second.unwrap());
    assert_eq!(fixture.list().await.len(), 1);
}

pub(crate) async fn a_repeated_stop_changes_nothing(fixture: &Fixture) {
    let started = fixture.start(&fixture.spec(1)).await.unwrap();
    assert!(matches!(stop(fixture, &started).await, Stopped::Ended(_)));
    assert_eq!(stop(fixture, &started).await, Stopped::Gone);
}

pub(crate) async fn a_crashed_instance_is_listed_with_its_exit_status(fixture: &Fixture) {
    let started = fixture.start(&fixture.spec(1)).await.unwrap();
    fixture.kill_agent(&started).await;
    let killed = Ended { status: Some(137), ..Ended::default() };
    let found = wait_until_ended(fixture).await;
    assert_eq!(found, Instance { state: State::Ended(killed.clone()), ..started.clone() });
    // A restarted server still lists the exit status.
    assert_eq!(fixture.restarted().list().await.unwrap(), [found]);
    assert_eq!(stop(fixture, &started).await, Stopped::Ended(killed));
    assert_eq!(fixture.list().await, []);
}

pub(crate) async fn an_ended_generation_is_not_started_again(fixture: &Fixture) {
    let started = fixture.start(&fixture.spec(1)).await.unwrap();
    fixture.kill_agent(&started).await;
    wait_until_ended(fixture).await;
    let error = fixture.start(&fixture.spec(1)).await.unwrap_err();
    assert!(matches!(&error, StartError::Ended { ended } if ended.status == Some(137)), "{error}");
    let error = fixture.start(&fixture.spec(2)).await.unwrap_err();
    assert!(matches!(&error, StartError::Older(older) if older.id == started.id), "{error}");
}

pub(crate) async fn a_start_leaves_other_generations_alone(fixture: &Fixture) {
    let started = fixture.start(&fixture.spec(5)).await.unwrap();
    let before = fixture.running(&started).await;
    let later = fixture.start(&fixture.spec(6)).await.unwrap_err();
    assert!(matches!(&later, StartError::Older(found) if **found == started), "{later}");
    let earlier = fixture.start(&fixture.spec(4)).await.unwrap_err();
    assert!(matches!(&earlier, StartError::Newer(found) if **found == started), "{earlier}");
    assert_eq!(fixture.running(&started).await, before);
}

pub(crate) async fn a_running_generation_rejects_another_config_hash(fixture: &Fixture) {
    let mut spec = fixture.spec(1);
    fixture.start(&spec).await.unwrap();
    spec.config_hash = "second".to_owned();
    let error = fixture.start(&spec).await.unwrap_err();
    assert_eq!(error.code(), "config-hash", "{error}");
}

pub(crate) async fn the_next_start_finishes_one_dropped_at_any_step(fixture: &Fixture) {
    for step in 0.. {
        let n = step as u64 + 1;
        let spec = fixture.spec(n);
        let dropped = start_dropped_at(fixture, &spec, step).await;
        let found = fixture.start(&spec).await.unwrap_or_else(|error| panic!("at {step}: {error}"));
        assert_eq!(found.state, State::Running, "dropped at {step}");
        assert_eq!(fixture.list().await, std::slice::from_ref(&found), "dropped at {step}");
        stop(fixture, &found).await;
        if !dropped {
            break;
        }
    }
}

pub(crate) async fn volumes_outlive_stops_until_they_are_removed(fixture: &Fixture) {
    let driver = &fixture.driver;
    driver.ensure_volume(&fixture.volume_spec()).await.unwrap();
    driver.ensure_volume(&fixture.volume_spec()).await.unwrap();
    let first = fixture.start(&fixture.spec(1)).await.unwrap();
    fixture.write_work(&first, "kept").await;
    stop(fixture, &first).await;
    let second = fixture.start(&fixture.spec(2)).await.unwrap();
    assert_eq!(fixture.read_work(&second).await.as_deref(), Some("kept"));
    stop(fixture, &second).await;
    driver.remove_volume(fixture.volume).await.unwrap();
    driver.remove_volume(fixture.volume).await.unwrap();
    let third = fixture.start(&fixture.spec(3)).await.unwrap();
    assert_eq!(fixture.read_work(&third).await, None);
}

pub(crate) async fn a_volume_in_use_is_not_removed(fixture: &Fixture) {
    let started = fixture.start(&fixture.spec(1)).await.unwrap();
    fixture.write_work(&started, "kept").await;
    for ended in [false, true] {
        if ended {
            fixture.kill_agent(&started).await;
            wait_until_ended(fixture).await;
        }
        let error = fixture.driver.remove_volume(fixture.volume).await.unwrap_err();
        assert!(matches!(error, VolumeError::InUse { .. }), "{error}");
    }
    stop(fixture, &started).await;
    fixture.driver.remove_volume(fixture.volume).await.unwrap();
}

pub(crate) async fn servers_leave_each_others_instances_alone_but_share_volumes(fixture: &Fixture) {
    let started = fixture.start(&fixture.spec(1)).await.unwrap();
    for other_server in [fixture.other_home(), fixture.other_cluster()] {
        assert_eq!(other_server.list().await.unwrap(), []);
        // As if the other server took the instance for its own.
        let mut claimed = started.clone();
        claimed.labels.owner.home = Uuid::from_u128(7);
        match other_server.stop(&claimed, GRACE).await {
            Err(StopError::Foreign { .. }) => {}
            // Job names contain the cluster, so this job does not exist for another cluster.
            Ok(Stopped::Gone) if fixture.platform == Platform::Nomad => {}
            other => panic!("{other:?}"),
        }
    }
    if fixture.platform == Platform::Nomad {
        // Nomad has one job for each space; `nomad_sharing.rs` tests which server may change it.
        assert_eq!(fixture.list().await, [started]);
        return;
    }
    let mut spec = fixture.spec(1);
    spec.launch.generation = Generation { term: 2, n: 1 };
    let error = fixture.other_home().start(&spec, &Progress::ignored()).await.unwrap_err();
    assert!(matches!(&error, StartError::Elsewhere(found) if **found == started), "{error}");
    assert_eq!(fixture.list().await, std::slice::from_ref(&started));
    stop(fixture, &started).await;
    if matches!(fixture.platform, Platform::Docker | Platform::Podman) {
        // The old home restarts the space just when the new one starts it.
        let (again, new_home, progress) =
            (fixture.spec(2), fixture.other_home(), Progress::ignored());
        let both =
            tokio::join!(fixture.driver.start(&again, &progress), new_home.start(&spec, &progress));
        assert!(both.0.is_err() || both.1.is_err(), "the space runs twice: {both:?}");
        for winner in [both.0, both.1].into_iter().flatten() {
            stop(fixture, &winner).await;
        }
    }
    // A volume belongs to the space, and follows it to another server on the same engine.
    let count = async || {
        let found = fixture.driver.list_volumes().await.unwrap().unwrap_or_default();
        found.iter().filter(|found| found.id == fixture.volume).count()
    };
    assert_eq!(count().await, 1);
    fixture.other_home().ensure_volume(&fixture.volume_spec()).await.unwrap();
    fixture.other_home().remove_volume(fixture.volume).await.unwrap();
    assert_eq!(count().await, 0);
}

pub(crate) async fn an_invalid_spec_is_rejected_before_anything_is_created(fixture: &Fixture) {
    let mut spec = fixture.spec(1);
    spec.memory = Some(1);
    assert_eq!(fixture.start(&spec).await.unwrap_err().code(), "invalid");
    let mut spec = fixture.spec(1);
    spec.mounts[0].path = "/../etc".to_owned();
    assert_eq!(fixture.start(&spec).await.unwrap_err().code(), "invalid");
    assert_eq!(fixture.list().await, []);
}

pub(crate) async fn leftovers_are_removed_only_after_a_stop(fixture: &Fixture) {
    let started = fixture.start(&fixture.spec(1)).await.unwrap();
    let error = fixture.driver.remove_leftovers(fixture.space).await.unwrap_err();
    assert!(matches!(error, LeftoversError::InUse(_)), "{error}");
    stop(fixture, &started).await;
    fixture.driver.remove_leftovers(fixture.space).await.unwrap();
    fixture.driver.remove_leftovers(fixture.space).await.unwrap();
    assert!(!fixture.home_directory().exists());
}

/// Starts an instance, and drops the call when it reports progress line `step`. Returns whether it
/// got that far.
pub(crate) async fn start_dropped_at(fixture: &Fixture, spec: &InstanceSpec, step: usize) -> bool {
    let line_count = Arc::new(Mutex::new(0));
    let reached = Arc::new(tokio::sync::Notify::new());
    let notify = Arc::clone(&reached);
    let progress = Progress::new(move |_| {
        let mut line_count = line_count.lock();
        if *line_count == step {
            notify.notify_one();
        }
        *line_count += 1;
    });
    tokio::select! {
        biased;
        () = reached.notified() => true,
        started = fixture.driver.start(spec, &progress) => {
            started.unwrap();
            false
        }
    }
}

pub(crate) async fn stop(fixture: &Fixture, instance: &Instance) -> Stopped {
    fixture.driver.stop(instance, GRACE).await.unwrap()
}

pub(crate) async fn wait_until_ended(fixture: &Fixture) -> Instance {
    wait_until(async || {
        let found = fixture.list().await.pop()?;
        matches!(found.state, State::Ended(_)).then_some(found)
    })
    .await
}

/// Polls `condition` until it returns a value. Panics if that takes too long.
pub(crate) async fn wait_until<T>(mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let polling = async {
        loop {
            if let Some(found) = condition().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.expect("the condition was not met in time")
}
