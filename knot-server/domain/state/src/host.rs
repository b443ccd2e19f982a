//! The host name or IP address under which others reach a machine.

use std::{fmt, net::Ipv6Addr, str::FromStr};

use serde::{Deserialize, Serialize};
use url::Url;

/// A host name in lower case, or an IP address. `Display` puts an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Host(url::Host);

/// A string is not a [`Host`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid host `{0}`: expected a name such as knot1.example.org or an IP address, without a port"
)]
pub struct ParseHostError(String);

impl Host {
    /// Returns the host under which users most likely reach a server with these settings.
    pub fn for_users(http_url: Option<&str>, quic_advertise: Option<&str>) -> Option<Self> {
        let hosts = [http_url.and_then(Self::of_url), quic_advertise.and_then(Self::of_address)];
        hosts.into_iter().flatten().min_by_key(Self::is_loopback)
    }

    /// Returns the host of a URL, unless that is a wildcard address.
    pub fn of_url(url: &str) -> Option<Self> {
        Url::parse(url).ok()?.host_str()?.parse().ok()
    }

    /// Returns the host of `HOST:PORT`, unless that is a wildcard address.
    pub fn of_address(address: &str) -> Option<Self> {
        Self::of_url(&format!("https://{address}"))
    }

    /// Returns whether only the same machine can reach the host.
    pub fn is_loopback(&self) -> bool {
        match &self.0 {
            url::Host::Domain(name) => name == "localhost" || name.ends_with(".localhost"),
            url::Host::Ipv4(address) => address.is_loopback(),
            url::Host::Ipv6(address) => address.is_loopback(),
        }
    }

    /// Returns the part of a name before its first dot; `None` for an IP address.
    pub fn first_label(&self) -> Option<&str> {
        match &self.0 {
            url::Host::Domain(name) => name.split('.').next(),
            url::Host::Ipv4(_) | url::Host::Ipv6(_) => None,
        }
    }
}

/// Returns the URL of a host, without the default port of its scheme.
pub fn url_of(host: &impl fmt::Display, is_https: bool, port: u16) -> String {
    match (is_https, port) {
        (true, 443) => format!("https://{host}"),
        (true, _) => format!("https://{host}:{port}"),
        (false, 80) => format!("http://{host}"),
        (false, _) => format!("http://{host}:{port}"),
    }
}

impl FromStr for Host {
    type Err = ParseHostError;

    fn from_str(text: &str) -> Result<Self, ParseHostError> {
        let bare = text.trim().trim_end_matches('.');
        let host =
            bare.parse::<Ipv6Addr>().map(url::Host::Ipv6).or_else(|_| url::Host::parse(bare));
        // URLs allow characters that mean something to a shell.
        let is_label = |label: &str| {
            !label.is_empty()
                && !label.starts_with('-')
                && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
        };
        let host = host.ok().filter(|host| match host {
            url::Host::Domain(name) => name.len() <= 253 && name.split('.').all(is_label),
            url::Host::Ipv4(address) => !address.is_unspecified(),
            url::Host::Ipv6(address) => !address.is_unspecified(),
        });
        host.map(Self).ok_or_else(|| ParseHostError(text.chars().take(80).collect()))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl TryFrom<String> for Host {
    type Error = ParseHostError;

    fn try_from(text: String) -> Result<Self, ParseHostError> {
        text.parse()
    }
}

impl From<Host> for String {
    fn from(host: Host) -> Self {
        host.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_names_or_addresses_and_nothing_else() {
        for (text, expected) in [
            (" Knot1.Example.org. ", "knot1.example.org"),
            ("10.0.0.1", "10.0.0.1"),
            ("fd00::1", "[fd00::1]"),
            ("[fd00::1]", "[fd00::1]"),
        ] {
            assert_eq!(text.parse::<Host>().unwrap().to_string(), expected);
        }
        for text in ["", "a:443", "https://a", "a b", "a;b", "$(id)", "-a", "a..b", "0.0.0.0", "::"]
        {
            assert!(text.parse::<Host>().is_err(), "{text}");
        }
    }
}
