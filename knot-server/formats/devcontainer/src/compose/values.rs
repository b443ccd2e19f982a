//! The grammars of single values, as far as Compose refuses a file for them. Each error says what it
//! expected.

use std::net::IpAddr;

use crate::words;

pub(super) type Checked = Result<(), &'static str>;

fn require(is_valid: bool, why: &'static str) -> Checked {
    if is_valid { Ok(()) } else { Err(why) }
}

/// Checks the name of a service, a volume, a secret or a config.
pub(super) fn name(text: &str) -> Checked {
    let is_allowed = |c: u8| c.is_ascii_alphanumeric() || b"._-".contains(&c);
    let is_valid = !text.is_empty() && text.bytes().all(is_allowed);
    require(is_valid, "invalid name: expected letters, digits, dots, dashes and _")
}

pub(super) fn container_name(text: &str) -> Checked {
    require(text.len() > 1, "expected at least two letters or digits")
}

pub(super) fn command(text: &str) -> Checked {
    words::split(text).map(drop)
}

pub(super) fn integer(text: &str) -> Checked {
    require(text.parse::<i64>().is_ok(), "expected a whole number")
}

pub(super) fn number(text: &str) -> Checked {
    require(text.parse::<f64>().is_ok(), "expected a number")
}

pub(super) fn size(text: &str) -> Checked {
    require(text == "-1" || knot_input::size::parse(text).is_ok(), "expected a size, such as 512m")
}

pub(super) fn duration(text: &str) -> Checked {
    require(seconds(text).is_some(), "expected a duration, such as 30s or 1m30s")
}

/// Returns the seconds of a duration such as `1m30s`.
pub(super) fn seconds(text: &str) -> Option<f64> {
    if text == "0" {
        return Some(0.0);
    }
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut sum) = (text.trim_start_matches(['+', '-']), 0.0);
    loop {
        let (number, after) = rest.split_at(rest.find(|c| !is_number(c))?);
        let (unit, after) = after.split_at(after.find(is_number).unwrap_or(after.len()));
        let unit = match unit {
            "ns" => 1e-9,
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3_600.0,
            "d" => 86_400.0,
            "w" => 604_800.0,
            _ => return None,
        };
        (rest, sum) = (after, sum + number.parse::<f64>().ok()? * unit);
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

pub(super) fn pull_policy(text: &str) -> Checked {
    let known = "always never build if_not_present missing refresh daily weekly";
    let is_valid = known.split(' ').any(|known| known == text)
        || text.strip_prefix("every_").and_then(seconds).is_some();
    require(is_valid, "expected always, never, missing, build, daily, weekly or every_DURATION")
}

pub(super) fn host(text: &str) -> Checked {
    require(text.contains([':', '=']), "expected NAME=ADDRESS")
}

/// Checks `[[ADDRESS:]PUBLISHED:]PORT[/PROTOCOL]`, in which both ports can be ranges.
pub(super) fn port(text: &str) -> Checked {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let (first, last) = (first.parse::<u16>().ok()?, last.parse::<u16>().ok()?);
        Some((first, last.checked_sub(first)?))
    };
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    let mut parts = ports.rsplitn(3, ':');
    let [own, published, address] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let are_ports = range(own).is_some_and(|(first, more)| {
        let fits = |(_, others)| more == 0 || more == others;
        first > 0 && (published.is_empty() || range(published).is_some_and(fits))
    });
    let is_valid = are_ports
        && ["", "tcp", "udp", "sctp"].contains(&protocol.to_ascii_lowercase().as_str())
        && (address.is_empty() || address.trim_matches(['[', ']']).parse::<IpAddr>().is_ok());
    require(is_valid, "expected [[ADDRESS:]PUBLISHED:]PORT, with ports from 1 to 65535")
}

/// Checks `[SOURCE:]TARGET[:OPTIONS]`.
pub(super) fn volume(text: &str) -> Checked {
    // A single letter is a drive of Windows.
    let is_drive = |part: &&str| part.len() == 1 && part.starts_with(char::is_alphabetic);
    let mut parts = text.split(':').peekable();
    parts.next_if(is_drive);
    let parts: Vec<_> = parts.collect();
    require(parts.len() <= 3 && !parts.contains(&""), "expected [SOURCE:]TARGET[:OPTIONS]")
}
