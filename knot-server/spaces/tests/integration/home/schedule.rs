//! Schedules, on this machine's clock.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{DesiredState, ObservedState, Ownership, Space, Template, TimeRange, User},
    schema::Edit,
};
use knot_records::SpaceStatus;
use uuid::Uuid;

use crate::home::fixture::{create_template, message, start_home};

const WEEK: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
const MINUTE: i64 = 60_000;
/// How far ahead the edge is at least: the home must have read the new schedule by then.
const MIN_LEAD: Duration = Duration::from_secs(20);

/// Sets the same time range for every day, in minutes since the epoch.
fn hours(template: &mut Edit<'_, Template>, from: i64, to: i64) {
    let minute = |minute: i64| u16::try_from(minute.rem_euclid(24 * 60)).unwrap();
    for day in WEEK {
        let hours = TimeRange { from: minute(from), to: minute(to) };
        template.put(Template::schedule, &day.to_owned(), hours);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow, often"]
async fn the_home_starts_and_stops_spaces_when_scheduled_hours_begin_and_end() {
    let home = start_home(|_| ()).await;
    let night_template = create_template(&home.replica, |template| {
        template.set(Template::schedule_starts, true);
    });
    let night_template = night_template.await;
    let day = home.space("day", DesiredState::Running, &[]).await;
    let night = home.space("night", DesiredState::Stopped, &[]).await;
    let edit = home.replica.edit(night, home.author, move |space| {
        space.set(Space::template, night_template);
        Ok(())
    });
    edit.await.unwrap();
    home.wait_for_state(day, ObservedState::Running).await;
    // A full minute, at least `MIN_LEAD` from now: the hours of one space end, and those of the
    // other begin.
    let edge = Timestamp::now().plus(MIN_LEAD).0.div_euclid(MINUTE) + 1;
    for (template, from, to) in
        [(home.template, edge - 60, edge), (night_template, edge, edge + 60)]
    {
        let edit = home.replica.edit(template, home.author, move |template| {
            hours(template, from, to);
            Ok(())
        });
        edit.await.unwrap();
    }
    let edge = Timestamp(edge * MINUTE);
    for space in [day, night] {
        let known = home.wait_for_status(space, "the schedule in the status", |status| {
            status.schedule.is_some()
        });
        let processed = known.await.schedule.unwrap().processed_until;
        assert!(processed < edge, "this machine is too slow for the test");
    }
    assert_eq!(home.status(night).generation.n, 0);

    let stopped = home.wait_for_state(day, ObservedState::Stopped).await;
    let started = home.wait_for_state(night, ObservedState::Running).await;
    assert_eq!(message(&stopped), Some("stopped by its schedule"));
    assert!(stopped.since >= edge && started.started >= edge, "{stopped:?} {started:?}");
    let desired = |space: Id<Space>| home.replica.get(space).unwrap().desired;
    assert_eq!((desired(day), desired(night)), (DesiredState::Stopped, DesiredState::Running));
    // A manual start after the edge stands, also out of hours.
    home.set_desired(day, DesiredState::Running).await;
    home.wait_for_status(day, "a second generation", |status| {
        status.generation.n == 2 && status.state == ObservedState::Running
    })
    .await;
    home.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_space_follows_a_new_schedule_or_time_zone() {
    let home = start_home(|template| hours(template, 0, 60)).await;
    let owner = Id::<User>::from_uuid(Uuid::now_v7());
    let created = home.replica.put(owner, home.author, |user| {
        user.set(User::name, "anna".to_owned());
        Ok(())
    });
    created.await.unwrap();
    let space = home.space("dev", DesiredState::Stopped, &[]).await;
    let owned = home.replica.edit(space, home.author, move |space| {
        space.set(Space::ownership, Ownership { term: 1, user: owner });
        Ok(())
    });
    owned.await.unwrap();
    let rule = async || {
        let status = home
            .wait_for_status(space, "the schedule in the status", |status| {
                status.schedule.is_some()
            })
            .await;
        status.schedule.unwrap().rule
    };
    let first = rule().await;

    let moved = home.replica.edit(owner, home.author, |user| {
        user.set(User::time_zone, "Asia/Tokyo".to_owned());
        Ok(())
    });
    moved.await.unwrap();
    let is_other = |before: &str, status: &SpaceStatus| {
        status.schedule.as_ref().is_some_and(|schedule| schedule.rule != before)
    };
    home.wait_for_status(space, "a schedule in the new time zone", |status| {
        is_other(&first, status)
    })
    .await;

    let second = rule().await;
    let changed = home.replica.edit(home.template, home.author, |template| {
        hours(template, 60, 120);
        Ok(())
    });
    changed.await.unwrap();
    home.wait_for_status(space, "a schedule with the new hours", |status| {
        is_other(&second, status)
    })
    .await;
    home.stop().await;
}
