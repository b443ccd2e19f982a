//! How long a stream waits for a connection.

use std::time::Duration;

use clap::Args;
use knot_input::duration;
use knot_lasting::MAX_PATIENCE;

use crate::context::variable;
use crate::failure::Failure;

const VARIABLE: &str = "KNOT_RECONNECT_TIMEOUT";

#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Reconnect {
    /// Time to keep reconnecting after a lost connection; 0 fails at once [default: 1h] [env: KNOT_RECONNECT_TIMEOUT]
    #[arg(long, value_name = "TIME", value_parser = parse)]
    reconnect_timeout: Option<Duration>,
}

impl Reconnect {
    /// Returns the limit of the option, else that of the environment, else the longest one.
    pub(super) fn patience(self) -> Result<Duration, Failure> {
        match (self.reconnect_timeout, variable(VARIABLE)) {
            (Some(given), _) => Ok(given),
            (None, Some(text)) => parse(&text)
                .map_err(|why| Failure::usage(format!("invalid {VARIABLE} `{text}`: {why}"))),
            (None, None) => Ok(MAX_PATIENCE),
        }
    }
}

/// Parses a duration, or a number of seconds.
fn parse(text: &str) -> Result<Duration, String> {
    let seconds =
        duration::parse_count(text, duration::SECOND).map_err(|error| error.to_string())?;
    Some(Duration::from_secs(seconds))
        .filter(|patience| *patience <= MAX_PATIENCE)
        .ok_or_else(|| "expected at most 1h, because a space waits no longer".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_between_zero_and_an_hour() {
        for (text, seconds) in [("0", 0), ("0s", 0), ("90", 90), ("5m", 300), ("1h", 3_600)] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for text in ["3601", "2h", "-1", "soon", ""] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
