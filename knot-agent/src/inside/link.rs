//! The address of a page that a program wants to open. The program may be hostile.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use knot_input::address::{HostPort, origin};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// Maximum length of an address, in bytes.
const MAX_LENGTH: usize = 8 << 10;
/// The characters of ASCII that cannot be seen.
const INVISIBLE: &AsciiSet = &CONTROLS.add(b' ');

/// An `http` or `https` address without a user name. It has only visible ASCII characters, so it can neither
/// control a terminal nor add a line to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Link {
    scheme: String,
    /// The host, with the port if the address names one.
    pub(super) authority: String,
    pub(super) server: HostPort,
    /// Begins with a slash.
    rest: String,
}

impl Link {
    /// Fails with the reason, for users.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let invalid = || "invalid address: expected http://HOST/… or https://HOST/…".to_owned();
        let (scheme, text) = text.trim().split_once("://").ok_or_else(invalid)?;
        let end = text.find(['/', '?', '#']).unwrap_or(text.len());
        let (authority, rest) = text.split_at_checked(end).ok_or_else(invalid)?;
        let (scheme, authority) = (scheme.to_ascii_lowercase(), authority.to_ascii_lowercase());
        let server = origin(&format!("{scheme}://{authority}")).map_err(|_| invalid())?;
        if !authority.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(invalid());
        }
        let rest =
            utf8_percent_encode(rest.strip_prefix('/').unwrap_or(rest), INVISIBLE).to_string();
        if authority.len() + rest.len() > MAX_LENGTH {
            return Err(format!("invalid address: it has more than {MAX_LENGTH} characters"));
        }
        Ok(Self { scheme, authority, server, rest: format!("/{rest}") })
    }

    pub(super) fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.authority, self.rest)
    }

    pub(super) fn is_plain(&self) -> bool {
        self.scheme == "http"
    }

    /// Returns the path and the query, as a browser sends them.
    pub(super) fn target(&self) -> &str {
        self.rest.split('#').next().unwrap_or_default()
    }

    /// Returns the loopback addresses that the host stands for; none if it is another machine.
    pub(super) fn own_addresses(&self) -> Vec<IpAddr> {
        match self.server.host.parse::<IpAddr>() {
            Ok(address) if address.is_loopback() => vec![address],
            _ if self.server.host == "localhost" || self.server.is_wildcard() => {
                vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]
            }
            _ => Vec::new(),
        }
    }

    /// Returns the target of a redirect in the headers of a reply, if it stays with the same program.
    pub(super) fn redirect(&self, head: &str) -> Option<Self> {
        let mut headers = head.lines().filter_map(|line| line.split_once(':'));
        let location = headers.find(|(name, _)| name.eq_ignore_ascii_case("location"))?.1.trim();
        let next = match location.starts_with('/') && !location.starts_with("//") {
            true => Self::parse(&format!("http://{}{location}", self.authority)),
            false => Self::parse(location),
        };
        next.ok().filter(|next| {
            next.is_plain()
                && next.server.port == self.server.port
                && !next.own_addresses().is_empty()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_web_address_that_shows_its_host_is_accepted() {
        let long = format!("https://a.example/{}", "a".repeat(MAX_LENGTH));
        for text in [
            "javascript:alert(1)//https://a.example",
            "file:///etc/passwd",
            "vscode://a.b/c",
            "/index.html",
            "https://",
            "https://good.example@bad.example/",
            "https://bad.example\\.good.example/",
            "https://a.example\n/",
            "https://ä.example/",
            long.as_str(),
        ] {
            assert!(Link::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_address_keeps_its_query_and_loses_its_control_characters() {
        for (text, expected) in [
            ("HTTPS://A.example?b=%2F%26+C#d", "https://a.example/?b=%2F%26+C#d"),
            ("http://[::1]:81/a b\x1b\r\nä", "http://[::1]:81/a%20b%1B%0D%0A%C3%A4"),
        ] {
            assert_eq!(Link::parse(text).unwrap().url(), expected);
        }
    }

    #[test]
    fn only_loopback_is_the_space() {
        let count =
            |host: &str| Link::parse(&format!("http://{host}:81")).unwrap().own_addresses().len();
        assert_eq!(["localhost", "0.0.0.0", "127.0.0.2", "[::1]"].map(count), [2, 2, 1, 1]);
        assert_eq!(["localhost.example", "192.0.2.1"].map(count), [0, 0]);
    }

    #[test]
    fn a_redirect_leads_to_no_other_program() {
        let from = Link::parse("http://localhost:81/").unwrap();
        let is_followed = |to: &str| from.redirect(&format!("location: {to}")).is_some();
        assert_eq!(["/a", "http://127.0.0.1:81/a"].map(is_followed), [true; 2]);
        let others = ["http://localhost:82/", "http://a.example:81/", "//a.example/"];
        assert_eq!(others.map(is_followed), [false; 3]);
    }
}
