//! Parts of a template that are stored as one string each.

use std::{fmt, str::FromStr};

use crate::{model::string_enum, schema::by_text};

string_enum! {
    /// The protocol of a port.
    pub enum Protocol {
        /// Any protocol over TCP.
        #[default]
        Tcp = "tcp",
        /// HTTP.
        Http = "http",
        /// HTTPS, with any certificate.
        Https = "https",
        /// UDP datagrams.
        Udp = "udp",
    }
}

string_enum! {
    /// When a start fetches the image from its registry.
    pub enum PullPolicy {
        /// If the engine lacks the image, or if its tag has moved.
        #[default]
        Always = "always",
        /// Only if the engine lacks the image.
        Missing = "missing",
        /// Never: the start fails if the engine lacks the image.
        Never = "never",
    }
}

string_enum! {
    /// The files of a space that outlast a stop.
    #[non_exhaustive]
    pub enum Persist {
        /// Only those in volumes.
        #[default]
        Volumes = "volumes",
        /// Also those of its system, and of the systems of its services.
        All = "all",
    }
}

/// A port that a program in a space listens on, such as `8080/http`. `8080/tcp/2222` is also
/// published as port 2222 of the engine's host.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    serde::Serialize,
    serde::Deserialize,
)]
pub struct Port {
    /// The port number; 0 for none.
    pub number: u16,
    /// The protocol.
    pub protocol: Protocol,
    /// The host port on which the engine publishes it.
    pub published: Option<u16>,
}

/// A string that is not a valid port or time range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParsePartError {
    /// The port is invalid.
    #[error("expected a port from 1 to 65535 and a protocol, such as 8080/http")]
    Port,
    /// The time range is invalid.
    #[error("expected a time range, such as 08:00-18:30, or 22:00-06:00 across midnight")]
    TimeRange,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol)?;
        self.published.map_or(Ok(()), |published| write!(f, "/{published}"))
    }
}

impl FromStr for Port {
    type Err = ParsePartError;

    fn from_str(text: &str) -> Result<Self, ParsePartError> {
        let number = |text: &str| match text.parse() {
            Ok(0) | Err(_) => Err(ParsePartError::Port),
            Ok(number) => Ok(number),
        };
        let mut parts = text.split('/');
        let port = Self {
            number: number(parts.next().unwrap_or_default())?,
            protocol: match parts.next() {
                None => Protocol::default(),
                Some(word) => Protocol::from_name(word).ok_or(ParsePartError::Port)?,
            },
            published: parts.next().map(number).transpose()?,
        };
        parts.next().map_or(Ok(port), |_| Err(ParsePartError::Port))
    }
}

/// A range of minutes within a day. If the end is not after the start, it is on the next day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeRange {
    /// The first minute; 0 is midnight.
    pub from: u16,
    /// The end, exclusive.
    pub to: u16,
}

impl fmt::Display for TimeRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to } = self;
        write!(f, "{:02}:{:02}-{:02}:{:02}", from / 60, from % 60, to / 60, to % 60)
    }
}

impl FromStr for TimeRange {
    type Err = ParsePartError;

    fn from_str(text: &str) -> Result<Self, ParsePartError> {
        let minute = |text: &str| {
            let (hours, minutes) = text.trim().split_once(':')?;
            let (hours, minutes): (u16, u16) = (hours.parse().ok()?, minutes.parse().ok()?);
            let in_day = minutes < 60 && hours * 60 + minutes <= 24 * 60;
            (hours <= 24 && in_day).then_some(hours * 60 + minutes)
        };
        let range = || {
            let (from, to) = text.split_once('-')?;
            Some(Self { from: minute(from).filter(|from| *from < 24 * 60)?, to: minute(to)? })
        };
        range().ok_or(ParsePartError::TimeRange)
    }
}

by_text!([] Port, [] TimeRange);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_and_time_ranges_round_trip() {
        for text in ["8080/http", "22/tcp/2222", "53/udp"] {
            assert_eq!(text.parse::<Port>().unwrap().to_string(), text);
        }
        assert_eq!("80".parse::<Port>().unwrap().protocol, Protocol::Tcp);
        for text in ["", "0", "65536", "80/ftp", "80/tcp/0", "80/tcp/1/2"] {
            assert_eq!(text.parse::<Port>(), Err(ParsePartError::Port), "{text}");
        }
        for text in ["08:00-18:30", "22:00-06:00", "00:00-24:00"] {
            assert_eq!(text.parse::<TimeRange>().unwrap().to_string(), text);
        }
        for text in ["", "8-9", "24:00-01:00", "08:60-09:00", "08:00", "00:00-24:01"] {
            assert_eq!(text.parse::<TimeRange>(), Err(ParsePartError::TimeRange), "{text}");
        }
    }
}
