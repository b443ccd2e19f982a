//! Days of the week, and hours within a day.

use std::collections::BTreeSet;

use crate::{Invalid, keyword, lookalike::is_dash, number::split_digits};

const NAMES: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const MINUTES_PER_DAY: u16 = 24 * 60;

/// Parses days such as `Monday`, `mon-fri`, `sat, sun` or `weekdays`. Monday is 0. A range may
/// continue over the end of the week.
///
/// # Errors
/// The text does not name days.
pub fn parse(text: &str) -> Result<BTreeSet<usize>, Invalid> {
    let mut days = BTreeSet::new();
    for part in keyword::normal(text).split(',').map(str::trim) {
        let range = match (part, split_range(part)) {
            ("weekdays", _) => Some((0, 4)),
            ("weekend" | "weekends", _) => Some((5, 6)),
            ("daily", _) => Some((0, 6)),
            (_, Some((first, last))) => day(first).zip(day(last)),
            (_, None) => day(part).map(|day| (day, day)),
        };
        let expected = "expected a day such as mon, or days such as mon-fri or sat,sun";
        let (first, last) = range.ok_or_else(|| Invalid::value("day", text, expected))?;
        days.extend((0..=(last + 7 - first) % 7).map(|later| (first + later) % 7));
    }
    Ok(days)
}

/// Returns the day whose English name begins with these two or more letters.
fn day(word: &str) -> Option<usize> {
    let word = word.trim_end_matches('.');
    NAMES.iter().position(|name| word.len() >= 2 && name.starts_with(word))
}

fn split_range(text: &str) -> Option<(&str, &str)> {
    let parts = text.split_once(is_dash).or_else(|| text.split_once(" to "));
    parts.or_else(|| text.split_once("..")).map(|(from, to)| (from.trim(), to.trim()))
}

/// Parses hours such as `08:00-18:30` or `9am-5pm`. Returns their first minute and their end, in
/// minutes after midnight.
///
/// # Errors
/// The text is not such a range. `9-5` is refused, because it could last eight hours or twenty.
pub fn parse_hours(text: &str) -> Result<(u16, u16), Invalid> {
    let normal = keyword::normal(text);
    let range = split_range(&normal).and_then(|(from, to)| {
        // `1:00-5:00pm` does not say when it begins.
        let is_clear = from.ends_with('m') == to.ends_with('m');
        minute(from).filter(|from| *from < MINUTES_PER_DAY && is_clear).zip(minute(to))
    });
    let expected = "expected a time range, such as 08:00-18:30, or 22:00-06:00 across midnight";
    range.ok_or_else(|| Invalid::value("hours", text, expected))
}

fn minute(text: &str) -> Option<u16> {
    let (hours, rest) = split_digits(text);
    let (minutes, rest) = match rest.strip_prefix([':', '.']).map(split_digits) {
        // `8.5` could be half past eight.
        Some((minutes, _)) if rest.starts_with('.') && minutes.len() != 2 => return None,
        Some((minutes, rest)) => (Some(minutes.parse::<u8>().ok()?), rest),
        None => (None, rest),
    };
    let hours: u8 = hours.parse().ok()?;
    let hours = match (rest.strip_prefix(":00").unwrap_or(rest).trim_start(), hours, minutes) {
        ("", _, Some(_)) => hours,
        ("am", 1..=12, _) => hours % 12,
        ("pm", 1..=12, _) => hours % 12 + 12,
        _ => return None,
    };
    let minutes = Some(minutes.unwrap_or(0)).filter(|minutes| *minutes < 60)?;
    Some(u16::from(hours) * 60 + u16::from(minutes)).filter(|minute| *minute <= MINUTES_PER_DAY)
}
