//! Reads a time in the past, as people type it.

use jiff::{
    Span, Timestamp, ZonedDateTime,
    civil::{Date, DateTime, Time, Weekday},
    tz::TimeZone,
};

/// Returns the last instant that a text can mean. So a day stands for its end, and `14:00` includes that minute.
pub(crate) fn parse(text: &str, now: &ZonedDateTime) -> Result<Timestamp, String> {
    let lower = text.to_lowercase();
    let words = lower.split_whitespace().filter(|word| *word != "at");
    let words =
        Vec::from_iter(words.map(|word| if matches!(word, "a" | "an") { "1" } else { word }));
    let found = match words.as_slice() {
        ["now"] => Some(now.timestamp()),
        [rest @ .., "utc"] => read(&rest.join(" "), &now.with_time_zone(TimeZone::UTC)),
        all => read(&all.join(" "), now),
    };
    found.ok_or_else(|| {
        format!(
            "invalid time `{text}`: expected one such as 14:00, yesterday, \"monday 9:30\", \
             \"2 hours ago\" or \"2027-01-08 14:00\""
        )
    })
}

fn read(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    if let Ok(exact) = text.parse::<Timestamp>() {
        return Some(exact);
    }
    let at = |date: Date, time: Time| {
        Some(
            DateTime::from_parts(date, time)
                .to_zoned_datetime(now.time_zone().clone())
                .ok()?
                .timestamp(),
        )
    };
    let has_passed = |time: Time| (time.hour(), time.minute()) <= (now.hour(), now.minute());
    if let Some(time) = time(text) {
        return at(if has_passed(time) { now.date() } else { now.date().yesterday().ok()? }, time);
    }
    if let Ok(span) = text.parse::<Span>() {
        return Some(now.checked_sub(span.abs()).ok()?.timestamp());
    }
    let is_date = text.starts_with(|first: char| first.is_ascii_digit());
    let (date, time) = match text.split_once(if is_date && !text.contains(' ') { 't' } else { ' ' })
    {
        Some((first, second)) => (first, time(second)?),
        None => (text, Time::MAX),
    };
    at(day(date, now.date(), has_passed(time))?, time)
}

/// The name of today's weekday means today if the time `has_passed`.
fn day(text: &str, today: Date, has_passed: bool) -> Option<Date> {
    const WEEK: [&str; 7] =
        ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
    let mut week = WEEK.into_iter().zip(Weekday::Monday.cycle_forward());
    match (text, week.find(|(name, _)| text.len() >= 3 && name.starts_with(text))) {
        ("today", _) => Some(today),
        ("yesterday", _) => today.yesterday().ok(),
        (_, Some((_, weekday))) if has_passed && weekday == today.weekday() => Some(today),
        (_, Some((_, weekday))) => today.nth_weekday(-1, weekday).ok(),
        _ => text.parse().ok(),
    }
}

fn time(text: &str) -> Option<Time> {
    let (text, has_seconds) = (text.replace(' ', ""), text.matches(':').count() == 2);
    let formats = ["%H:%M:%S", "%H:%M", "%I:%M%p", "%I%p"];
    let time = formats.into_iter().find_map(|format| Time::strptime(format, &text).ok())?;
    let second = if has_seconds { time.second() } else { 59 };
    time.with().second(second).subsec_nanosecond(999_999_999).build().ok()
}

#[cfg(test)]
mod tests {
    use jiff::tz::offset;

    use super::*;

    #[test]
    fn times_are_local_and_in_the_past() {
        // A Sunday.
        let now = DateTime::constant(2027, 1, 10, 9, 30, 5, 0)
            .to_zoned_datetime(TimeZone::fixed(offset(1)))
            .unwrap();
        for (typed, expected) in [
            ("9:30", "01-10 08:30:59"),
            ("14:00", "01-09 13:00:59"),
            ("08:15:20", "01-10 07:15:20"),
            ("2 PM", "01-09 13:00:59"),
            (" Yesterday", "01-09 22:59:59"),
            ("yesterday 2:30pm", "01-09 13:30:59"),
            ("fri", "01-08 22:59:59"),
            ("sunday 9:00", "01-10 08:00:59"),
            ("sunday 11:00", "01-03 10:00:59"),
            ("now", "01-10 08:30:05"),
            ("an hour ago", "01-10 07:30:05"),
            ("yesterday at 14:00 UTC", "01-09 14:00:59"),
            ("2 hours ago", "01-10 06:30:05"),
            ("90m", "01-10 07:00:05"),
            ("3 days ago", "01-07 08:30:05"),
            ("2027-01-08", "01-08 22:59:59"),
            ("2027-01-08 14:00", "01-08 13:00:59"),
            ("2027-01-08T14:00", "01-08 13:00:59"),
            ("2027-01-02T16:49:00.990Z", "01-02 16:49:00"),
        ] {
            let read = parse(typed, &now).unwrap().strftime("%m-%d %T").to_string();
            assert_eq!(read, expected, "{typed}");
        }
        for typed in ["", "14", "25:00", "soon", "01/08", "2027-13-01", "monday noon"] {
            assert!(parse(typed, &now).is_err(), "{typed}");
        }
    }
}
