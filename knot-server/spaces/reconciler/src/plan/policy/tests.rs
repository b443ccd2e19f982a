use knot_core::model::TimeRange;

use super::*;

const HOUR: i64 = 3_600_000;
/// Monday, 2026-11-23, midnight UTC.
const MONDAY: i64 = 1_795_392_000_000;

/// A home that carries out each decision, on a space that changes its state at once.
struct Home {
    space: Space,
    status: SpaceStatus,
    template: Template,
    report: Option<Report>,
    /// Each start and stop with its hour.
    done: Vec<(i64, &'static str)>,
}

fn office(starts: bool) -> Template {
    let hours = TimeRange { from: 8 * 60, to: 18 * 60 };
    let schedule = ["mon", "tue"].map(|day| (day.to_owned(), hours)).into();
    Template { schedule, schedule_starts: starts, ..Template::default() }
}

impl Home {
    fn new(template: Template) -> Self {
        let (space, status) = Default::default();
        Self { space, status, template, report: None, done: Vec::new() }
    }

    /// Acts until there is nothing left to do at this hour, counted from midnight on Monday.
    fn at(&mut self, hour: i64) -> Option<i64> {
        let now = Timestamp(MONDAY + hour * HOUR);
        for _ in 0..5 {
            let action = decide(
                &Inputs {
                    space: &self.space,
                    status: &self.status,
                    template: Some(&self.template),
                    zone: "UTC",
                    owner: Owner::Active,
                    report: self.report.as_ref(),
                    now,
                },
                true,
            );
            match action {
                Action::Wait(next) => return next.map(|next| (next.0 - MONDAY) / HOUR),
                Action::Mark(mark) => self.status.schedule = mark,
                Action::Stop(_, mark) => {
                    self.done.push((hour, "stop"));
                    self.space.desired = DesiredState::Stopped;
                    self.status.state = ObservedState::Stopped;
                    self.status.schedule = mark;
                }
                Action::Start(_, mark) => {
                    self.done.push((hour, "start"));
                    self.status.schedule = mark;
                    self.start(hour);
                }
            }
        }
        panic!("still busy at {hour}: {:?}", self.done)
    }

    fn start(&mut self, hour: i64) {
        self.space.desired = DesiredState::Running;
        self.status.state = ObservedState::Running;
        self.status.started = Timestamp(MONDAY + hour * HOUR);
    }
}

#[test]
fn a_schedule_starts_and_stops_once_at_each_edge() {
    let mut home = Home::new(office(true));
    let mut hour = -1;
    while let Some(next) = home.at(hour).filter(|next| *next < 7 * 24) {
        // A decision in between changes nothing.
        home.at(next - 1);
        hour = next;
    }
    assert_eq!(home.done, [(8, "start"), (18, "stop"), (32, "start"), (42, "stop")]);
}

#[test]
fn a_space_started_out_of_hours_runs_until_the_next_edge() {
    let mut home = Home::new(office(false));
    home.at(0);
    home.start(2);
    for hour in 2..18 {
        home.at(hour);
        assert_eq!(home.done, [], "{hour}");
    }
    home.at(18);
    assert_eq!(home.done, [(18, "stop")]);
    home.start(20);
    for hour in 20..42 {
        home.at(hour);
    }
    assert_eq!(home.done.len(), 1, "a manual start outlasts the beginning of Tuesday's hours");
    home.at(42);
    assert_eq!(home.done.len(), 2);
}

#[test]
fn a_home_that_was_down_acts_only_on_the_last_edge() {
    // Down from Monday noon to Monday night: the home catches up on the stop.
    let mut home = Home::new(office(true));
    home.at(0);
    home.at(8);
    home.at(22);
    assert_eq!(home.done, [(8, "start"), (22, "stop")]);
    // Down for a whole day: the home does not start the space only to stop it.
    home.at(50);
    assert_eq!(home.done.len(), 2);
    // Back within hours whose beginning the home has missed.
    home.at(7 * 24 + 10);
    assert_eq!(home.done.last(), Some(&(7 * 24 + 10, "start")));
}

#[test]
fn a_space_started_after_a_missed_stop_keeps_running() {
    let mut home = Home::new(office(false));
    home.at(10);
    home.start(19);
    home.at(22);
    assert_eq!(home.done, []);
}

#[test]
fn a_changed_schedule_applies_from_when_the_home_sees_it() {
    let mut home = Home::new(office(false));
    home.start(0);
    home.at(10);
    let hours = TimeRange { from: 8 * 60, to: 9 * 60 };
    home.template.schedule.insert("mon".to_owned(), hours);
    home.at(12);
    assert_eq!(home.done, [], "nine o'clock was before the change");
    home.template.schedule.clear();
    home.at(13);
    assert_eq!(home.status.schedule, None);
}

#[test]
fn a_space_is_stopped_at_its_maximum_uptime() {
    let mut home = Home::new(Template { max_uptime: Some(7_200), ..Template::default() });
    home.start(1);
    assert_eq!(home.at(1), Some(3));
    home.at(2);
    assert_eq!(home.done, []);
    home.at(3);
    assert_eq!(home.done, [(3, "stop")]);
    assert_eq!(home.at(9), None);
}

#[test]
fn an_idle_space_is_stopped_unless_its_agent_does_not_report() {
    let mut home = Home::new(Template { idle_timeout: Some(600), ..Template::default() });
    home.start(0);
    home.at(5);
    home.report = Some(Report { idle: 599, ..Report::default() });
    home.at(6);
    assert_eq!(home.done, []);
    home.report = Some(Report { idle: 600, ..Report::default() });
    home.at(7);
    home.at(8);
    assert_eq!(home.done, [(7, "stop")]);
}

#[test]
fn a_space_stops_when_its_owner_is_deleted_or_disabled() {
    let (mut space, status) = (Space::default(), SpaceStatus::default());
    let decide = |space: &Space, owner| {
        let (template, report, now) = (None, None, Timestamp(MONDAY));
        decide(&Inputs { space, status: &status, template, zone: "", owner, report, now }, true)
    };
    for (owner, word) in [(Owner::Deleted, "deleted"), (Owner::Disabled, "disabled")] {
        space.desired = DesiredState::Running;
        let action = decide(&space, owner);
        assert!(matches!(action, Action::Stop(reason, None) if reason.contains(word)));
        space.desired = DesiredState::Stopped;
        assert_eq!(decide(&space, owner), Action::Wait(None));
    }
}

#[test]
fn a_schedule_starts_only_the_space_of_an_active_owner() {
    let hours = TimeRange { from: 60, to: 120 };
    let schedule = [("mon".to_owned(), hours)].into();
    let template = Template { schedule, schedule_starts: true, ..Template::default() };
    let rule = Schedule::new(&template.schedule, "UTC").unwrap().text().to_owned();
    let schedule = Some(ScheduleCursor { rule, processed_until: Timestamp(MONDAY) });
    let status = &SpaceStatus { schedule, ..SpaceStatus::default() };
    let space = &Space { desired: DesiredState::Stopped, ..Space::default() };
    let (template, now) = (Some(&template), Timestamp(MONDAY).plus(Duration::from_secs(90 * 60)));
    let decide = |owner| {
        decide(&Inputs { space, status, template, zone: "UTC", owner, report: None, now }, true)
    };
    assert!(matches!(decide(Owner::Active), Action::Start(..)));
    for owner in [Owner::Disabled, Owner::Deleted] {
        assert!(matches!(decide(owner), Action::Mark(Some(_))), "the edge passes");
    }
}

#[test]
fn a_schedule_works_again_after_a_clock_was_ahead() {
    let mut home = Home::new(office(false));
    home.at(40 * 24);
    home.start(9);
    assert_eq!(home.at(9), Some(18));
    home.at(18);
    assert_eq!(home.done, [(18, "stop")]);
}

#[test]
fn the_maximum_uptime_waits_until_the_age_is_certain() {
    let mut home = Home::new(Template { max_uptime: Some(3_600), ..Template::default() });
    home.start(0);
    let Home { space, status, template, .. } = &home;
    let (template, now) = (Some(template), Timestamp(MONDAY + 2 * HOUR));
    let inputs =
        Inputs { space, status, template, zone: "UTC", owner: Owner::Active, report: None, now };
    assert_eq!(decide(&inputs, false), Action::Wait(Some(now.plus(RECHECK_INTERVAL))));
    assert!(matches!(decide(&inputs, true), Action::Stop(..)));
}

#[test]
fn a_postponed_stop_comes_at_the_announced_hour_and_within_the_bound() {
    let limited = Template { max_uptime: Some(4 * 3_600), ..Template::default() };
    for (template, bound, wanted, stops) in [
        (office(false), None, 0, 18),
        (office(false), None, 23, 19),
        (office(false), Some(0), 23, 18),
        (office(false), Some(5), 21, 21),
        // The hours of Tuesday have begun by then.
        (office(false), Some(20), 33, 42),
        (limited, Some(2), 23, 15),
    ] {
        let mut home =
            Home::new(Template { max_postponement: bound.map(|hours| hours * 3_600), ..template });
        home.at(9);
        home.start(9);
        home.space.postponed_to = Timestamp(MONDAY + wanted * HOUR);
        let mut hour = 9;
        while home.done.is_empty() {
            let Home { space, status, template, .. } = &home;
            let now = Timestamp(MONDAY + hour * HOUR);
            let inputs = Inputs {
                space,
                status,
                template: Some(template),
                zone: "UTC",
                owner: Owner::Active,
                report: None,
                now,
            };
            assert_eq!(
                planned_stop(&inputs).unwrap().at,
                Timestamp(MONDAY + stops * HOUR),
                "at {hour}"
            );
            hour = home.at(hour).unwrap_or(hour);
        }
        assert_eq!(home.done, [(stops, "stop")]);
    }
}
