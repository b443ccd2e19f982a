//! Sizes in bytes, and numbers of CPUs.
//!
//! All units are powers of 1,024, as in Docker: `4g`, `4GB`, `4Gi` and `4 GiB` are the same size.

use crate::{
    Invalid, keyword,
    number::{Decimal, storable},
};

/// The units, by their letter and by the beginning of their name.
const UNITS: [(&str, &str, u64); 5] = [
    ("p", "peta", 1 << 50),
    ("t", "tera", 1 << 40),
    ("g", "giga", 1 << 30),
    ("m", "mega", 1 << 20),
    ("k", "kilo", 1 << 10),
];

/// Parses a size such as `512m` or `1.5 GB`. A number without a unit counts bytes.
///
/// # Errors
/// The text is not a size.
pub fn parse(text: &str) -> Result<u64, Invalid> {
    let expected = "expected a number of bytes, or a size such as 512m or 1.5g";
    read(&keyword::normal(text)).ok_or_else(|| Invalid::value("size", text, expected))
}

fn read(text: &str) -> Option<u64> {
    let (number, unit) = Decimal::split(text)?;
    let unit = unit.trim_start();
    if let Some(exponent) = unit.strip_prefix('e') {
        return storable(number.times(10_u64.checked_pow(exponent.parse().ok()?)?)?);
    }
    let prefix = ["bytes", "byte", "b"].iter().find_map(|end| unit.strip_suffix(end));
    let prefix = prefix.unwrap_or(unit);
    if prefix.is_empty() {
        return storable(number.whole()?);
    }
    let letter = prefix.strip_suffix('i').unwrap_or(prefix);
    let (.., bytes) = UNITS.iter().find(|(short, long, _)| letter == *short || prefix == *long)?;
    storable(number.times(*bytes)?)
}

/// Formats a size in the largest unit that divides it, up to `t`.
pub fn format(bytes: u64) -> String {
    let mut units = UNITS.iter().skip(1);
    match units.find(|(.., unit)| bytes > 0 && bytes.is_multiple_of(*unit)) {
        Some((letter, _, unit)) => format!("{}{letter}", bytes / unit),
        None => bytes.to_string(),
    }
}

/// Parses a setting that counts GiB: a number of them, or a size.
///
/// # Errors
/// The text is neither, or the size has a fraction of a GiB.
pub fn parse_gib(text: &str) -> Result<u64, Invalid> {
    if let Ok(count) = text.trim().parse() {
        return Ok(count);
    }
    let bytes = Some(parse(text)?).filter(|bytes| bytes.is_multiple_of(1 << 30));
    bytes.map(|bytes| bytes >> 30).ok_or_else(|| Invalid::value("size", text, "expected whole GiB"))
}

/// Parses a number of CPUs such as `2`, `0.5` or `500m`, and returns thousandths of a CPU.
///
/// # Errors
/// The text is not such a number.
pub fn parse_cpus(text: &str) -> Result<u64, Invalid> {
    let read = |text: &str| {
        let (number, unit) = Decimal::split(text)?;
        let tenths_of_thousandths = match unit.trim_start() {
            "" | "cpu" | "cpus" | "core" | "cores" => number.times(10_000)?,
            "m" => number.times(10)?,
            exponent => {
                let exponent: i8 = exponent.strip_prefix('e')?.parse().ok()?;
                number.times(10_u64.checked_pow(exponent.checked_add(4)?.try_into().ok()?)?)?
            }
        };
        storable(tenths_of_thousandths.checked_add(5)? / 10).filter(|count| *count <= 1 << 40)
    };
    let expected = "expected a number such as 2, 0.5 or 500m";
    read(&keyword::normal(text)).ok_or_else(|| Invalid::value("number of CPUs", text, expected))
}
