//! Durations and dates, as far as the command line needs them.
//!
//! Ages are computed from the server's `Date` header, so a wrong local clock does no harm.

use std::time::Duration;

use jiff::Timestamp;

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
    text.parse().ok().map(Timestamp::as_second)
}

/// Parses an HTTP date, such as `Sun, 22 Nov 2026 14:39:05 GMT`, into seconds since 1970.
pub(crate) fn parse_http_date(text: &str) -> Option<i64> {
    let at = httpdate::parse_http_date(text).ok()?;
    Timestamp::try_from(at).ok().map(Timestamp::as_second)
}

/// Formats seconds since 1970, such as `2026-11-22 14:39 UTC`. Returns `None` if the year has over four digits.
pub(crate) fn format_utc(at: i64) -> Option<String> {
    Some(Timestamp::from_second(at).ok()?.strftime("%Y-%m-%d %H:%M UTC").to_string())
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
