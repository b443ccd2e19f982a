//! Durations: `90m`, `1h30m`, `1.5 hours`, `PT90M` or `01:30:00`. A day has 24 hours.

use std::time::Duration;

use crate::{
    Invalid, keyword,
    number::{Decimal, split_digits, storable},
};

/// A second, the unit of [`parse_count`] for most flags.
pub const SECOND: Unit = Unit { letter: "s", name: "second", nanoseconds: 1_000_000_000 };
/// A minute.
const MINUTE: Unit = Unit { letter: "m", name: "minute", nanoseconds: 60 * SECOND.nanoseconds };
/// An hour.
pub const HOUR: Unit = Unit { letter: "h", name: "hour", nanoseconds: 60 * MINUTE.nanoseconds };
/// 24 hours.
pub const DAY: Unit = Unit { letter: "d", name: "day", nanoseconds: 24 * HOUR.nanoseconds };
/// Seven days.
pub const WEEK: Unit = Unit { letter: "w", name: "week", nanoseconds: 7 * DAY.nanoseconds };

/// A unit of time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unit {
    letter: &'static str,
    name: &'static str,
    nanoseconds: u64,
}

/// Parses a duration with its units. Only `0` needs none.
///
/// # Errors
/// The text is not a duration, or is ambiguous.
pub fn parse(text: &str) -> Result<Duration, Invalid> {
    let normal = keyword::normal(text);
    let normal = normal.strip_prefix('+').unwrap_or(&normal);
    let nanoseconds = match normal.strip_prefix('p') {
        Some(rest) => iso(rest),
        None if normal == "0" => Some(0),
        None if normal.contains(':') => clock(normal),
        None => sum(normal),
    };
    let duration = nanoseconds.and_then(|nanoseconds| {
        let second = u128::from(SECOND.nanoseconds);
        Some(Duration::new(
            storable(nanoseconds / second)?,
            (nanoseconds % second).try_into().ok()?,
        ))
    });
    duration.ok_or_else(|| {
        let why = match normal {
            _ if normal.contains("mo") || normal.contains("year") || normal.ends_with('y') => {
                "months and years differ in length: expected a duration such as 30d"
            }
            _ if normal.ends_with(|last: char| last.is_ascii_digit()) => {
                "a unit is missing: expected a duration such as 30s, 15m, 1h30m or 2d"
            }
            _ => "expected a duration such as 30s, 15m, 1h30m or 2d",
        };
        Invalid::value("duration", text, why)
    })
}

/// Parses a duration like [`parse`], and returns it in seconds.
///
/// # Errors
/// The text is not a duration, or has a fraction of a second.
pub fn parse_seconds(text: &str) -> Result<u64, Invalid> {
    in_units(text, SECOND)
}

/// Parses a value whose name or help states its unit: a number of these units, or a duration.
///
/// # Errors
/// The text is neither, or the duration has a fraction of the unit.
pub fn parse_count(text: &str, unit: Unit) -> Result<u64, Invalid> {
    text.trim().parse().or_else(|_| in_units(text, unit))
}

fn in_units(text: &str, unit: Unit) -> Result<u64, Invalid> {
    let (nanoseconds, length) = (parse(text)?.as_nanos(), u128::from(unit.nanoseconds));
    let count = storable(nanoseconds / length).filter(|_| nanoseconds.is_multiple_of(length));
    count.ok_or_else(|| Invalid::value("duration", text, &format!("expected whole {}s", unit.name)))
}

/// Formats seconds in the largest unit that divides them, up to days.
pub fn format(seconds: u64) -> String {
    let units =
        [DAY, HOUR, MINUTE].map(|unit| (unit.letter, unit.nanoseconds / SECOND.nanoseconds));
    match units.iter().find(|(_, length)| seconds > 0 && seconds.is_multiple_of(*length)) {
        Some((letter, length)) => format!("{}{letter}", seconds / length),
        None => format!("{seconds}s"),
    }
}

/// Returns the length of a unit, in nanoseconds.
fn unit(word: &str) -> Option<u64> {
    Some(match word {
        "ns" => 1,
        "us" | "µs" => 1_000,
        "ms" | "msec" | "msecs" | "milli" | "millis" | "millisecond" | "milliseconds" => 1_000_000,
        "s" | "sec" | "secs" | "second" | "seconds" => SECOND.nanoseconds,
        "m" | "min" | "mins" | "minute" | "minutes" => MINUTE.nanoseconds,
        "h" | "hr" | "hrs" | "hour" | "hours" => HOUR.nanoseconds,
        "d" | "day" | "days" => DAY.nanoseconds,
        "w" | "wk" | "wks" | "week" | "weeks" => WEEK.nanoseconds,
        _ => return None,
    })
}

/// Adds up numbers with units, such as `1 hour, 30 min`. Returns nanoseconds.
fn sum(mut text: &str) -> Option<u128> {
    let (mut total, mut previous) = (0_u128, None);
    loop {
        let (number, rest) = Decimal::split(text)?;
        let rest = rest.trim_start();
        let (word, rest) =
            rest.split_at(rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len()));
        let length = match (word, rest) {
            // `1m30` can only mean seconds. In `1h30`, programs disagree.
            ("", "") if previous == Some(MINUTE.nanoseconds) => SECOND.nanoseconds,
            _ => unit(word)?,
        };
        total = total.checked_add(number.times(length)?)?;
        if rest.is_empty() {
            return Some(total);
        }
        let rest = rest.strip_prefix(',').unwrap_or(rest).trim_start();
        (text, previous) = (rest.strip_prefix("and ").unwrap_or(rest), Some(length));
    }
}

/// Reads a duration of ISO 8601, after its `P`. Before the `T`, an `M` would be a month.
fn iso(text: &str) -> Option<u128> {
    let (date, time) = text.split_once('t').unwrap_or((text, ""));
    if date.contains(['m', 'h', 's']) || (date.is_empty() && time.is_empty()) {
        return None;
    }
    let part = |text: &str| if text.is_empty() { Some(0) } else { sum(text) };
    part(date)?.checked_add(part(time)?)
}

/// Reads `HH:MM:SS`, perhaps after days. `1:30` could be hours or minutes.
fn clock(text: &str) -> Option<u128> {
    let (days, time) = text.rsplit_once(' ').unwrap_or(("0d", text));
    let (hours, rest) = split_digits(time);
    let (minutes, seconds) = rest.strip_prefix(':')?.split_once(':')?;
    let is_part = |part: &str| part.parse::<f64>().is_ok_and(|number| number < 60.0);
    let days = days.trim_end_matches(',');
    sum(&format!("{days} {hours}h {minutes}m {seconds}s"))
        .filter(|_| is_part(minutes) && is_part(seconds))
}
