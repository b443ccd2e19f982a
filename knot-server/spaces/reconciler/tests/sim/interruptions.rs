//! Each call of a driver during a start, a stop, a move, a copy, a backup and a restore goes wrong in each way. The user
//! repeats a request that fails.
//!
//! The oracle requires that the space never runs twice, and that a complete copy of its files remains.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use knot_core::{model::Space, schema::Entity as _};
use knot_facts::backups::last_backup;
use knot_records::BackupReason;

use crate::{
    faults::{Call, Fault},
    oracle::read_files,
    world::{World, play},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    FirstStart,
    StopAndStart,
    Move,
    Copy,
    /// The backup that follows a stop. That of a running space calls no driver.
    Backup,
    Restore,
}

impl Operation {
    async fn set_up(self, world: &mut World) {
        if matches!(self, Self::Backup | Self::Restore) {
            world.remove_server(2).await;
            world.back_up_only_on_request().await;
            world.enable_keepers().await;
        }
        world.start().await;
        world.write("old", "old");
        if self == Self::Backup {
            // The user reads backups on the keeper, where no fault interrupts that.
            world.via = Some(1);
            world.save().await;
        }
    }

    /// Gives the running space new files, so that no earlier copy is complete.
    async fn prepare(self, world: &mut World, round: usize) {
        world.write("note", &round.to_string());
        match self {
            Self::Copy => world.stop().await,
            Self::Restore => _ = world.save().await,
            _ => {}
        }
    }

    /// Carries out the operation, and checks what the oracle cannot.
    async fn run(self, world: &mut World) {
        let files = world.oracle.lock().files(world.space.uuid());
        match self {
            Self::FirstStart => world.start().await,
            Self::StopAndStart => {
                world.stop().await;
                world.start().await;
            }
            Self::Move => {
                world.move_to(target(world)).await;
                world.start().await;
            }
            Self::Copy => {
                let name = format!("copy-{}", world.replica().tombstones(Space::KIND).len());
                let original = world.space;
                world.space = world.copy(&name).await;
                world.settle().await;
                world.delete().await;
                world.space = original;
            }
            Self::Backup => {
                let last = world.status().generation;
                world.stop().await;
                let snapshot = world.until("the backup of the last files", |world| {
                    let newest = last_backup(world.replica(), &world.doc()).expect("no backup");
                    let is_last =
                        (newest.reason, newest.generation) == (BackupReason::Stopped, last);
                    (is_last && newest.is_complete()).then_some(newest)
                });
                let snapshot = snapshot.await;
                assert_eq!(world.read(&snapshot).await.unwrap(), files);
            }
            Self::Restore => {
                let snapshot = last_backup(world.replica(), &world.doc()).unwrap();
                world.write("note", &format!("after {}", snapshot.reference));
                let replaced = world.files().unwrap();
                world.request_restore(snapshot.reference, files).await;
                world.start().await;
                let is_archived = world.volumes(0).iter().any(|one| read_files(one) == replaced);
                assert!(is_archived, "the replaced files are lost");
            }
        }
    }
}

/// A call with a fault.
#[derive(Clone, Copy, Debug)]
struct Case {
    /// Whether the call is on the target of a move, and not on the home.
    on_target: bool,
    call: Call,
    /// The number of earlier calls of this kind on the server.
    spared: usize,
    fault: Fault,
}

impl Case {
    /// Returns whether the quick tier has this case. It has an error of each call, but few hangs, which cost the most.
    fn is_quick(&self) -> bool {
        match self.fault {
            Fault::Fails => true,
            Fault::Hangs => matches!(self.call, Call::Start | Call::StartHelper | Call::Stop),
            _ => self.call.has_effect() && self.call != Call::RemoveLeftovers,
        }
    }

    /// Returns whether each run of the operation has this call. Timers cause some of the others.
    fn must_happen(&self) -> bool {
        self.call == Call::Start || (self.call, self.spared) == (Call::StartHelper, 0)
    }

    /// Returns whether the server dies just after it has started a helper.
    fn orphans_helper(&self) -> bool {
        (self.call, self.fault) == (Call::StartHelper, Fault::KillsAfter)
    }
}

/// Returns the server to which the space moves next.
fn target(world: &World) -> usize {
    1 - world.home()
}

/// Carries out an operation without a fault, and returns a case for each fault of each call that it makes.
async fn find_cases(world: &mut World, operation: Operation) -> Vec<Case> {
    let (home, target) = (world.home(), target(world));
    world.engines.iter().for_each(|engine| engine.faults.lock().calls.clear());
    operation.run(world).await;
    let mut cases = Vec::new();
    for server in if world.home() == home { vec![home] } else { vec![home, target] } {
        let calls = world.engines[server].faults.lock().calls.clone();
        for (at, &call) in calls.iter().enumerate() {
            let spared = calls[..at].iter().filter(|other| **other == call).count();
            let case = |&fault| Case { on_target: server == target, call, spared, fault };
            cases.extend(call.faults().iter().map(case));
        }
    }
    assert!(cases.iter().any(Case::must_happen), "{cases:?}");
    cases
}

/// Carries out an operation with a fault. Afterwards, the space must run once, with its files.
async fn interrupt(world: &mut World, case: Case, operation: Operation) {
    world.story.add(format_args!("{operation:?}: {case:?}"));
    let server = if case.on_target { target(world) } else { world.home() };
    world.inject(server, case.call, case.spared, case.fault);
    operation.run(world).await;
    world.settle().await;
    let is_missed = world.engines[server].faults.lock().withdraw();
    assert!(!(is_missed && case.must_happen()), "the fault has not happened");
}

/// Plays the chosen cases of an operation in one world.
fn interrupt_each_call(is_chosen: fn(&Case) -> bool, operation: Operation) {
    play(1, async |world| {
        operation.set_up(world).await;
        operation.prepare(world, 0).await;
        let cases = find_cases(world, operation).await;
        world.settle().await;
        assert!(cases.iter().any(is_chosen), "{cases:?}");
        for (round, case) in (1..).zip(cases.into_iter().filter(is_chosen)) {
            operation.prepare(world, round).await;
            interrupt(world, case, operation).await;
        }
    });
}

/// Plays the chosen cases of a first start, each in a new world.
fn interrupt_first_start(is_chosen: fn(&Case) -> bool) {
    let cases = play(1, async |world| find_cases(world, Operation::FirstStart).await);
    for case in cases.into_iter().filter(is_chosen) {
        play(1, async |world| interrupt(world, case, Operation::FirstStart).await);
    }
}

/// Kills the home before each request that an operation sends to the keeper, until it needs no further one.
fn kill_at_each_request(operation: Operation) {
    play(1, async |world| {
        operation.set_up(world).await;
        for spared in 0.. {
            operation.prepare(world, spared).await;
            let sent = Arc::new(AtomicUsize::new(0));
            let counted = Arc::clone(&sent);
            world.kill_before_request(0, move || counted.fetch_add(1, Ordering::Relaxed) == spared);
            operation.run(world).await;
            world.settle().await;
            if sent.load(Ordering::Relaxed) <= spared {
                assert!(spared > 0, "the keeper gets no request");
                break;
            }
        }
    });
}

#[test]
#[ignore = "slow, often"]
fn a_first_start_survives_faults() {
    interrupt_first_start(Case::is_quick);
}

#[test]
fn a_stop_and_a_start_survive_faults() {
    interrupt_each_call(Case::is_quick, Operation::StopAndStart);
}

#[test]
fn a_move_survives_faults() {
    interrupt_each_call(Case::is_quick, Operation::Move);
}

#[test]
fn copies_backups_and_restores_survive_the_death_of_their_home() {
    for operation in [Operation::Copy, Operation::Backup, Operation::Restore] {
        interrupt_each_call(Case::orphans_helper, operation);
    }
}

#[test]
#[ignore = "slow"]
fn starts_stops_and_moves_survive_all_other_faults() {
    interrupt_first_start(|case| !case.is_quick());
    interrupt_each_call(|case| !case.is_quick(), Operation::StopAndStart);
    interrupt_each_call(|case| !case.is_quick(), Operation::Move);
}

#[test]
#[ignore = "slow"]
fn a_copy_survives_all_other_faults() {
    interrupt_each_call(|case| !case.orphans_helper(), Operation::Copy);
}

#[test]
#[ignore = "slow"]
fn a_backup_survives_all_other_faults() {
    interrupt_each_call(|case| !case.orphans_helper(), Operation::Backup);
}

#[test]
#[ignore = "slow"]
fn a_restore_survives_all_other_faults() {
    interrupt_each_call(|case| !case.orphans_helper(), Operation::Restore);
}

#[test]
#[ignore = "slow"]
fn a_backup_survives_a_kill_at_each_request_to_its_keeper() {
    kill_at_each_request(Operation::Backup);
}

#[test]
#[ignore = "slow"]
fn a_restore_survives_a_kill_at_each_request_to_its_keeper() {
    kill_at_each_request(Operation::Restore);
}
