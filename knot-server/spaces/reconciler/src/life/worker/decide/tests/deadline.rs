use super::*;

const DELETE: Action = Action::Delete { is_for_disuse: false };

/// A space whose time to live of 100 s has just passed. Its grace period is 25 s.
fn overdue(desired: DesiredState) -> Seen {
    let mut seen = Seen {
        space: space(ME, desired),
        now: Timestamp(100_000),
        is_past_deadline: true,
        ..running()
    };
    seen.space.as_mut().unwrap().ttl = 100;
    seen.status.countdowns.living = Some(Timestamp(0));
    seen
}

#[test]
fn the_home_counts_from_when_it_first_sees_a_time_to_live() {
    let mut seen = Seen { is_past_deadline: false, ..overdue(DesiredState::Running) };
    seen.status.countdowns.living = None;
    let decision = step(&mut seen, 0);
    assert_eq!(seen.status.countdowns.living, Some(seen.now));
    assert_eq!(
        (decision.action, decision.recheck),
        (Action::Plan(Step::Idle), Some(Duration::from_secs(100)))
    );
}

#[test]
fn an_overdue_space_is_stopped_and_deleted_after_the_grace_period() {
    let mut seen = overdue(DesiredState::Running);
    assert!(matches!(step(&mut seen, 0).action, Action::SetDesired(DesiredState::Stopped, ..)));
    seen.space = overdue(DesiredState::Stopped).space;
    let early = step(&mut seen, 20);
    assert_eq!(early.action, Action::Plan(Step::SetState(ObservedState::Stopping)));
    assert_eq!(early.recheck, Some(Duration::from_secs(5)));
    assert_eq!(step(&mut seen, 5).action, DELETE);
}

#[test]
fn an_extension_ends_the_grace_period() {
    let mut seen = overdue(DesiredState::Stopped);
    for is_past_deadline in [true, false, true] {
        seen.is_past_deadline = is_past_deadline;
        assert_ne!(step(&mut seen, 25).action, DELETE);
    }
    assert_eq!(step(&mut seen, 25).action, DELETE);
}

#[test]
fn no_space_is_deleted_in_doubt() {
    let doubts: [fn(&mut Seen); 8] = [
        |seen| seen.is_past_deadline = false,
        |seen| seen.is_certain = false,
        |seen| seen.awaits_peer = true,
        |seen| seen.unreadable = true,
        |seen| seen.freshness = Freshness::Restored,
        |seen| seen.status.countdowns.living = None,
        |seen| seen.space.as_mut().unwrap().placement.server = OTHER,
        |seen| seen.instances.as_mut().unwrap()[0].1.labels.generation.term = 2,
    ];
    for (case, doubt) in doubts.into_iter().enumerate() {
        let mut seen = overdue(DesiredState::Stopped);
        step(&mut seen, 0);
        assert_eq!(step(&mut seen, 25).action, DELETE);
        doubt(&mut seen);
        assert_ne!(decide(&seen).action, DELETE, "case {case}");
    }
}
