//! Durations and dates, as far as the command line needs them.
//!
//! Ages are computed from the server's `Date` header, so a wrong local clock does no harm.

use std::time::Duration;

/// Formats a duration, such as `12s`, `1m05s`, `2h07m` or `3d04h`.
pub(crate) fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
        _ => format!("{}d{:02}h", seconds / 86_400, seconds / 3600 % 24),
    }
}

/// Formats a number of seconds in the nearest whole unit, such as `90 minutes` or `3 days`.
pub(crate) fn in_words(seconds: u64) -> String {
    let (unit, noun) = match seconds {
        0..120 => (1, "second"),
        120..7200 => (60, "minute"),
        7200..171_000 => (3600, "hour"),
        _ => (86_400, "day"),
    };
    knot_api::counted(seconds.saturating_add(unit / 2) / unit, noun)
}

/// Returns the approximate time from `then` (RFC 3339) to `now` (seconds since 1970), such as `5s`,
/// `12m`, `3h` or `4d`. If either is unknown, returns `then`.
pub(crate) fn age(then: &str, now: Option<i64>) -> String {
    let (Some(then_at), Some(now)) = (parse_rfc3339(then), now) else { return then.to_owned() };
    let seconds = now.saturating_sub(then_at).max(0);
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// Parses an RFC 3339 time, such as `2026-11-22T14:39:05.123Z` or `…+01:00`, into seconds since
/// 1970.
pub(crate) fn parse_rfc3339(text: &str) -> Option<i64> {
    let number = |range: std::ops::Range<usize>| text.get(range)?.parse::<i64>().ok();
    let at = days(number(0..4)?, number(5..7)?, number(8..10)?)? * 86_400
        + number(11..13)? * 3600
        + number(14..16)? * 60
        + number(17..19)?;
    let zone = text.get(19..)?.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit());
    if zone.eq_ignore_ascii_case("z") {
        return Some(at);
    }
    let sign = match zone.as_bytes().first()? {
        b'+' => 1,
        b'-' => -1,
        _ => return None,
    };
    let part = |range: std::ops::Range<usize>| zone.get(range)?.parse::<i64>().ok();
    Some(at - sign * (part(1..3)? * 3600 + part(4..6)? * 60))
}

/// Parses an HTTP date, such as `Sun, 22 Nov 2026 14:39:05 GMT`, into seconds since 1970.
pub(crate) fn parse_http_date(text: &str) -> Option<i64> {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let number = |range: std::ops::Range<usize>| text.get(range)?.parse::<i64>().ok();
    let name = text.get(8..11)?;
    let month = i64::try_from(MONTHS.iter().position(|month| *month == name)?).ok()? + 1;
    let day = days(number(12..16)?, month, number(5..7)?)?;
    Some(day * 86_400 + number(17..19)? * 3600 + number(20..22)? * 60 + number(23..25)?)
}

/// Formats seconds since 1970, such as `2026-11-22 14:39 UTC`. Returns `None` outside the years 1970 to 9999.
pub(crate) fn format_utc(at: i64) -> Option<String> {
    let (today, minutes) = (at.div_euclid(86_400), at.rem_euclid(86_400) / 60);
    let is_later = |year, month| days(year, month, 1).is_some_and(|first| first > today);
    let year = (1970..=10_000).find(|year| is_later(*year, 1)).filter(|year| *year > 1970)? - 1;
    let month = (1..=12).rfind(|month| !is_later(year, *month))?;
    let day = today - days(year, month, 1)? + 1;
    Some(format!("{year}-{month:02}-{day:02} {:02}:{:02} UTC", minutes / 60, minutes % 60))
}

/// Returns the days from 1970 to a date. Years are counted from March, so that the leap day is the
/// last day of a year.
fn days(year: i64, month: i64, day: i64) -> Option<i64> {
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) {
        return None;
    }
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    let leap = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    Some(year * 365 + leap + (month * 153 + 2) / 5 + day - 1 - 719_468)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted() {
        assert_eq!(format_duration(Duration::from_millis(900)), "0s");
        assert_eq!(format_duration(Duration::from_secs(65)), "1m05s");
        assert_eq!(format_duration(Duration::from_secs(7620)), "2h07m");
    }

    #[test]
    fn rfc_3339_and_http_dates_agree() {
        let at = Some(1_795_358_345);
        assert_eq!(parse_rfc3339("2026-11-22T14:39:05Z"), at);
        assert_eq!(parse_rfc3339("2026-11-22T14:39:05.123456Z"), at);
        assert_eq!(parse_rfc3339("2026-11-22T15:39:05+01:00"), at);
        assert_eq!(parse_http_date("Sun, 22 Nov 2026 14:39:05 GMT"), at);
        assert_eq!(parse_rfc3339("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(parse_rfc3339("2024-02-29T00:00:00Z"), Some(1_709_164_800));
        for text in ["", "yesterday", "2026-13-01T00:00:00Z", "2026-11-22T14:39:05"] {
            assert_eq!(parse_rfc3339(text), None, "{text}");
        }
    }

    #[test]
    fn ages_are_approximate_and_never_negative() {
        assert_eq!(age("2026-11-22T14:39:05Z", Some(1_795_358_345 + 200)), "3m");
        assert_eq!(age("2026-11-22T14:39:05Z", Some(1_795_358_345 - 5)), "0s");
        assert_eq!(age("2026-11-22T14:39:05Z", None), "2026-11-22T14:39:05Z");
    }
}
