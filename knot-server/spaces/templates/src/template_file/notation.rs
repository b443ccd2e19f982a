//! Single keys and values of a document in the notation of template files: `cpus` and `0.5` instead
//! of `millicpus` and `500`. An empty string stands for no value.

use std::fmt::Display;

use knot_core::{
    model::TimeRange,
    schema::{FieldValue, Scalar},
    secrets::Sealed,
};
use knot_input::{days, duration, keyword, size};

use super::{convert::MAX_README_LEN, cpus, locations::steps, words};
use crate::render::{parse_command, split_command};

/// How the values of a key are written.
enum Notation {
    Size,
    /// A size that is stored as a string.
    SizeAsText,
    Cpus,
    Duration,
    Command,
    Words,
    Port,
    Hours,
    ParameterKind,
    PullPolicy,
    Plain,
}

impl Notation {
    fn of(key: &str) -> Self {
        match key.split_once('/').unwrap_or((key, "")) {
            ("memory" | "shm_size" | "volume_sizes", _) => Self::Size,
            ("millicpus", _) => Self::Cpus,
            ("health_interval" | "health_timeout" | "backup_interval", _)
            | ("idle_timeout" | "max_uptime" | "max_postponement" | "startup_timeout", _)
            | ("max_ttl" | "delete_after", _) => Self::Duration,
            ("command", _) => Self::Command,
            ("parameters", part) if part.ends_with("/choices") => Self::Words,
            ("parameters", part) if part.ends_with("/type") => Self::ParameterKind,
            ("services", part) => match part.split_once('/').unwrap_or_default().1 {
                "entrypoint" | "command" => Self::Command,
                "depends_on" => Self::Words,
                "memory" => Self::SizeAsText,
                _ => Self::Plain,
            },
            ("pull", _) => Self::PullPolicy,
            ("ports", _) => Self::Port,
            ("schedule", _) => Self::Hours,
            _ => Self::Plain,
        }
    }
}

/// Returns the name of a key for users.
pub fn label(key: &str) -> String {
    match key.split_once('/') {
        Some(("comments", place)) => format!("comment {}", place.replacen('/', " ", 1)),
        Some(("volume_sizes", name)) => format!("volumes/{name}/size"),
        Some(("volume_kinds", name)) => format!("volumes/{name}/kind"),
        Some(("volume_keeps", name)) => format!("volumes/{name}/keep"),
        // The file has the opposite value.
        Some(("disabled_features", _)) => key.to_owned(),
        None if key == "everybody" => "for all users".to_owned(),
        None if key == "outgoing_limited" => "outgoing is limited".to_owned(),
        None if key == "outgoing_any" => "outgoing is any".to_owned(),
        _ => steps(key).join("/"),
    }
}

/// Returns a value of a key for users. A secret is only called sealed.
pub fn text(key: &str, value: &Scalar) -> String {
    match (value, Notation::of(key)) {
        (Scalar::Null, _) => String::new(),
        (Scalar::Bool(value), _) => value.to_string(),
        (Scalar::Int(bytes), Notation::Size) => size::format(bytes.unsigned_abs()),
        (Scalar::Int(thousandths), Notation::Cpus) => cpus(thousandths.unsigned_abs()).to_string(),
        (Scalar::Int(seconds), Notation::Duration) => duration::format(seconds.unsigned_abs()),
        (Scalar::Int(number), _) => number.to_string(),
        (Scalar::Text(text), _) if is_sealed(text) => SEALED.to_owned(),
        (Scalar::Text(text), Notation::Command | Notation::Words) => {
            Vec::<String>::from_scalar(value)
                .and_then(|words| shlex::try_join(words.iter().map(String::as_str)).ok())
                .unwrap_or_else(|| text.clone())
        }
        (Scalar::Text(text), Notation::SizeAsText) => {
            text.parse().map_or_else(|_| text.clone(), size::format)
        }
        (Scalar::Text(text), _) => text.clone(),
    }
}

/// Parses the output of [`text`]. `like` is another value of the key, and has the expected type.
///
/// # Errors
/// A message for the user who typed the text.
pub fn parse(key: &str, text: &str, like: &Scalar) -> Result<Scalar, String> {
    fn stored(parsed: Result<impl FieldValue, impl Display>) -> Result<Scalar, String> {
        parsed.map(|value| value.to_scalar()).map_err(|error| error.to_string())
    }
    let word = text.trim();
    let parsed = match (Notation::of(key), like) {
        _ if word.is_empty() => Ok(Scalar::Null),
        _ if text.len() > MAX_README_LEN => Err(format!("expected at most {MAX_README_LEN} bytes")),
        (Notation::Size, _) => stored(size::parse(word)),
        (Notation::SizeAsText, _) => stored(size::parse(word).map(|bytes| bytes.to_string())),
        (Notation::Cpus, _) => stored(size::parse_cpus(word)),
        (Notation::Duration, _) => stored(duration::parse_seconds(word)),
        (Notation::Command, _) => stored(parse_command(word)),
        (Notation::Words, _) => stored(split_command(word).ok_or("missing closing quote")),
        (Notation::Port, _) => stored(words::port(word)),
        (Notation::Hours, _) => {
            stored(days::parse_hours(word).map(|(from, to)| TimeRange { from, to }))
        }
        (Notation::ParameterKind, _) => {
            stored(words::parameter_kind(word).map(|kind| kind.to_string()))
        }
        (Notation::PullPolicy, _) => stored(words::pull_policy(word)),
        // Sets store no `false`, and other fields read null as false.
        (Notation::Plain, Scalar::Bool(_)) => {
            stored(keyword::boolean(word).map(|on| on.then_some(true)))
        }
        (Notation::Plain, Scalar::Int(_)) => {
            stored(word.parse::<u64>().or(Err("expected a number")))
        }
        (Notation::Plain, _) => Ok(Scalar::Text(text.to_owned())),
    };
    parsed.map_err(|why| format!("in `{}`: {why}", label(key)))
}

/// The placeholder that the API shows for a secret.
pub const SEALED: &str = "sealed";

/// Returns whether a string is a sealed secret, which no response may contain: responses show
/// [`SEALED`] instead.
pub fn is_sealed(text: &str) -> bool {
    text.parse::<Sealed>().is_ok()
}
