//! Each call of a driver during a start, a stop and a move goes wrong in each way. The user repeats a request that fails.
//!
//! The oracle requires that the space never runs twice, and that a complete copy of its files remains.

use crate::{
    faults::{Call, Fault},
    world::{World, play},
};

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
}

/// Returns the server to which the space moves next.
fn target(world: &World) -> usize {
    1 - world.home()
}

/// Carries out an action without a fault, and returns a case for each fault of each call that it makes.
async fn find_cases(world: &mut World, action: impl AsyncFn(&mut World)) -> Vec<Case> {
    let (home, target) = (world.home(), target(world));
    world.engines.iter().for_each(|engine| engine.faults.lock().calls.clear());
    action(world).await;
    let mut cases = Vec::new();
    for server in if world.home() == home { vec![home] } else { vec![home, target] } {
        let calls = world.engines[server].faults.lock().calls.clone();
        for (at, &call) in calls.iter().enumerate() {
            let spared = calls[..at].iter().filter(|other| **other == call).count();
            let case = |&fault| Case { on_target: server == target, call, spared, fault };
            cases.extend(call.faults().iter().map(case));
        }
    }
    assert!(cases.iter().any(|case| case.call == Call::Start), "{cases:?}");
    cases
}

/// Carries out an action with a fault. Afterwards, the space must run once, with its files.
async fn interrupt(world: &mut World, case: Case, action: impl AsyncFn(&mut World)) {
    world.story.add(format_args!("{case:?}"));
    let server = if case.on_target { target(world) } else { world.home() };
    world.inject(server, case.call, case.spared, case.fault);
    action(world).await;
    world.settle().await;
    let is_missed = world.engines[server].faults.lock().withdraw();
    // Timers cause some of the other calls, so their number can vary.
    assert!(!(is_missed && case.call == Call::Start), "the fault has not happened");
}

/// Plays the chosen cases of an action in one world. Each case has new files, so that no earlier copy is complete.
fn interrupt_each_call(is_chosen: fn(&Case) -> bool, action: impl AsyncFn(&mut World)) {
    play(1, async |world| {
        world.start().await;
        world.write("old", "old");
        let cases = find_cases(world, &action).await;
        for (number, case) in cases.into_iter().filter(is_chosen).enumerate() {
            world.write("note", &number.to_string());
            interrupt(world, case, &action).await;
        }
    });
}

/// Plays the chosen cases of a first start, each in a new world.
fn interrupt_first_start(is_chosen: fn(&Case) -> bool) {
    let cases = play(1, async |world| find_cases(world, World::start).await);
    for case in cases.into_iter().filter(is_chosen) {
        play(1, async |world| interrupt(world, case, World::start).await);
    }
}

async fn stop_and_start(world: &mut World) {
    world.stop().await;
    world.start().await;
}

async fn move_and_start(world: &mut World) {
    world.move_to(target(world)).await;
    world.start().await;
}

#[test]
fn a_first_start_survives_faults() {
    interrupt_first_start(Case::is_quick);
}

#[test]
fn a_stop_and_a_start_survive_faults() {
    interrupt_each_call(Case::is_quick, stop_and_start);
}

#[test]
fn a_move_survives_faults() {
    interrupt_each_call(Case::is_quick, move_and_start);
}

#[test]
#[ignore = "slow"]
fn starts_stops_and_moves_survive_all_other_faults() {
    interrupt_first_start(|case| !case.is_quick());
    interrupt_each_call(|case| !case.is_quick(), stop_and_start);
    interrupt_each_call(|case| !case.is_quick(), move_and_start);
}
