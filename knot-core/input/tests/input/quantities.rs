//! Sizes, durations, days and hours.

use std::collections::BTreeSet;

use knot_input::{days, duration, size};
use proptest::prelude::*;

use crate::{assert_refused, one_of, spelling};

const DAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];

proptest! {
    #[test]
    fn printed_values_are_read_back(number in 0..1_u64 << 22, shift in 0..41, spelling in spelling()) {
        let number = number << shift;
        prop_assert_eq!(size::parse(&spelling.of(&size::format(number))), Ok(number));
        let seconds = number / 60 * 60;
        prop_assert_eq!(duration::parse_seconds(&spelling.of(&duration::format(seconds))), Ok(seconds));
    }

    #[test]
    fn a_size_has_many_spellings(
        (count, quarters, unit) in (0..5_000_u64, 0..4_usize, 0..4_usize),
        (gap, suffix) in (one_of(&["", " ", "\u{a0}"]), one_of(&["", "b", "i", "ib"])),
        (point, spelling) in (one_of(&[".", ","]), spelling()),
    ) {
        let fraction = ["", ".25", ".5", ".75"][quarters].replace('.', point);
        let written = format!("{count}{fraction}{gap}{}{suffix}", ["k", "m", "g", "t"][unit]);
        let bytes = (count * 4 + quarters as u64) << (10 * unit + 8);
        prop_assert_eq!(size::parse(&spelling.of(&written)), Ok(bytes));
    }

    #[test]
    fn cpus_are_written_as_in_docker_or_kubernetes(count in 0..2_000_000_u64, spelling in spelling()) {
        for written in [format!("{count}m"), format!("{}.{:03}", count / 1_000, count % 1_000)] {
            prop_assert_eq!(size::parse_cpus(&spelling.of(&written)), Ok(count));
        }
    }

    #[test]
    fn a_duration_has_many_spellings(
        (d, h, m, s) in (0..400_u64, 0..24_u64, 0..60_u64, 0..60_u64),
        (gap, between) in (one_of(&["", " "]), one_of(&["", " ", ", ", " and "])),
        (length, spelling) in (0..3_usize, spelling()),
    ) {
        let names = [["d", "h", "m", "s"], ["day", "hr", "min", "sec"], ["days", "hours", "minutes", "seconds"]];
        let parts = [d, h, m, s].into_iter().zip(names[length]).map(|(count, name)| format!("{count}{gap}{name}"));
        let seconds = ((d * 24 + h) * 60 + m) * 60 + s;
        for written in [
            parts.collect::<Vec<_>>().join(between),
            format!("p{d}dt{h}h{m}m{s}s"),
            format!("{:02}:{m:02}:{s:02}", d * 24 + h),
            format!("{}ms", seconds * 1_000),
        ] {
            prop_assert_eq!(duration::parse_seconds(&spelling.of(&written)), Ok(seconds), "{}", written);
        }
    }

    #[test]
    fn a_range_of_days_equals_its_list(
        (first, count, letters) in (0..7_usize, 1..=7_usize, 2..10_usize),
        (dash, spelling) in (one_of(&["-", " - ", "–", " to ", ".."]), spelling()),
    ) {
        let all: Vec<_> = (first..first + count).map(|day| day % 7).collect();
        let names: Vec<_> = all.iter().map(|day| format!("{:.letters$}", DAYS[*day])).collect();
        for written in [names.join(", "), format!("{}{dash}{}", names[0], names[count - 1])] {
            prop_assert_eq!(days::parse(&spelling.of(&written)), Ok(BTreeSet::from_iter(all.clone())));
        }
    }

    #[test]
    fn hours_are_read_on_both_clocks(
        (from, to) in (0..1_440_u16, 0..1_440_u16),
        (dash, spelling) in (one_of(&["-", " – ", " to "]), spelling()),
    ) {
        let clocks: [fn(u16, u16) -> String; 3] = [
            |hour, minute| format!("{hour:02}:{minute:02}"),
            |hour, minute| format!("{hour}:{minute:02}:00"),
            |hour, minute| format!("{}:{minute:02} {}", (hour + 11) % 12 + 1, if hour < 12 { "am" } else { "pm" }),
        ];
        for clock in clocks {
            let written = [from, to].map(|minute| clock(minute / 60, minute % 60)).join(dash);
            prop_assert_eq!(days::parse_hours(&spelling.of(&written)), Ok((from, to)));
        }
    }
}

#[test]
fn usual_values_have_their_meaning() {
    for (text, bytes) in
        [("64", 64), ("129e6", 129_000_000), ("2 gigabytes", 2 << 30), ("1.1k", 1_126)]
    {
        assert_eq!(size::parse(text), Ok(bytes));
    }
    for (text, seconds) in
        [("1.5h", 5_400), ("1,5h", 5_400), ("1m30", 90), ("2w", 1_209_600), ("0", 0)]
    {
        assert_eq!(duration::parse_seconds(text), Ok(seconds));
    }
    assert_eq!(
        ["14", "2w"].map(|text| duration::parse_count(text, duration::DAY)),
        [Ok(14), Ok(14)]
    );
    assert_eq!(["8", "8192m"].map(size::parse_gib), [Ok(8), Ok(8)]);
    assert_eq!([".5", "5e-1", "0.4996"].map(size::parse_cpus), [Ok(500), Ok(500), Ok(500)]);
    assert_eq!(days::parse("Weekend"), Ok([5, 6].into()));
    assert_eq!(days::parse_hours("9am-5pm"), Ok((540, 1_020)));
    assert_eq!(days::parse_hours("00:00-24:00"), Ok((0, 1_440)));
}

#[test]
fn ambiguous_values_are_refused() {
    for text in ["", "g", "1,500m", "1.5", "-1g", "4 g b", "4x", "1e", "1.2.3g", "9999999t"] {
        assert_refused(size::parse(text), "such as 512m");
    }
    for (text, cause) in [
        ("30", "a unit is missing"),
        ("1h30", "a unit is missing"),
        ("1:30", "expected a duration"),
        ("1 month", "differ in length"),
        ("P1M", "expected a duration"),
        ("-5m", "expected a duration"),
        ("", "expected a duration"),
        ("500ms", "whole seconds"),
        ("“5m”", "curly quote"),
        ("99999999999999999w", "expected a duration"),
    ] {
        assert_refused(duration::parse_seconds(text), cause);
    }
    assert_refused(duration::parse_count("36h", duration::DAY), "whole days");
    for text in ["", "t", "month", "mon-", "mon,,tue"] {
        assert_refused(days::parse(text), "such as mon");
    }
    for text in
        ["9-5", "1:00-5:00pm", "8.5-9.5", "24:00-01:00", "08:60-09:00", "9999:00-1:00", "08:00"]
    {
        assert_refused(days::parse_hours(text), "such as 08:00-18:30");
    }
}
