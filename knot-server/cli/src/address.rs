//! Server addresses, as users write them.

use std::fmt;
use std::net::IpAddr;

use knot_api::routes::{LIST_SPACES, Target};
use reqwest::Url;

use super::failure::Failure;

/// Base URL of a server: http or https, a host and perhaps a path, without user, query or fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    url: Url,
    /// The DNS record to connect to, if several servers share the host name.
    record: Option<IpAddr>,
}

impl Address {
    /// Parses a URL or `HOST:PORT`. Without a scheme, it assumes HTTP for this machine and HTTPS
    /// for all others.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let invalid = |why: &str| {
            Failure::usage(format!(
                "invalid server address `{text}` ({why}): expected https://HOST[:PORT] or HOST:PORT, with an \
                 IPv6 address in brackets"
            ))
        };
        // A URL has an IPv6 address in brackets.
        let ipv6 = knot_input::address::host_port(text, 1)
            .ok()
            .filter(|parsed| parsed.host.contains(':') && !text.contains(['[', '/']));
        let ipv6 = ipv6.map(|parsed| format!("[{}]", parsed.host));
        let text = ipv6.as_deref().unwrap_or(text.trim());
        let with_scheme = if text.contains("://") {
            text.to_owned()
        } else {
            let https_url = Url::parse(&format!("https://{text}"))
                .map_err(|error| invalid(&error.to_string()))?;
            let scheme = if is_loopback(&https_url) { "http" } else { "https" };
            format!("{scheme}://{text}")
        };
        let mut url = Url::parse(&with_scheme).map_err(|error| invalid(&error.to_string()))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(invalid("not http or https"));
        }
        if url.host_str().is_none() {
            return Err(invalid("no host"));
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err(invalid("user or password not allowed"));
        }
        if url.query().is_some() || url.fragment().is_some() {
            return Err(invalid("query or fragment not allowed"));
        }
        let path = url.path().trim_end_matches('/').to_owned();
        url.set_path(&path);
        Ok(Self { url, record: None })
    }

    /// Returns the address of the server behind one DNS record of the host name.
    pub(crate) fn at(&self, record: IpAddr) -> Self {
        Self { url: self.url.clone(), record: Some(record) }
    }

    /// Returns the DNS record to connect to; `None` for any.
    pub(crate) fn record(&self) -> Option<IpAddr> {
        self.record
    }

    /// Returns the host name; `None` if the host is an IP address.
    pub(crate) fn name(&self) -> Option<&str> {
        self.url.domain()
    }

    /// Returns the URL, without a slash at its end.
    pub(crate) fn base(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    /// Returns the URL of the space to which a resource of this server belongs.
    pub(crate) fn space_of(&self, url: &Url) -> Option<Url> {
        let mut space = self.api(&LIST_SPACES.at([])).ok()?;
        let key = url.path().strip_prefix(space.path())?.strip_prefix('/')?.split('/').next()?;
        let path = format!("{}/{key}", space.path());
        space.set_path(&path);
        Some(space)
    }

    /// Returns the URL of an API resource. A value in its path can contain any character.
    pub(crate) fn api(&self, target: &Target) -> Result<Url, Failure> {
        if let Some(invalid) =
            target.segments.iter().find(|segment| matches!(segment.as_str(), "" | "." | ".."))
        {
            return Err(Failure::usage(format!("invalid name `{invalid}`")));
        }
        let mut url = self.url.clone();
        url.path_segments_mut()
            .map_err(|()| Failure::usage(format!("`{self}` cannot have a path")))?
            .pop_if_empty()
            .extend(&target.segments);
        Ok(url)
    }

    /// Returns the URL of a page. `path` begins with a slash.
    pub(crate) fn page(&self, path: &str) -> Url {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{path}", self.url.path().trim_end_matches('/')));
        url
    }

    /// Returns the URL of the same resource on another server; `None` if `url` is not one of this
    /// server.
    pub(crate) fn rebase(&self, url: &Url, to: &Self) -> Option<Url> {
        let path = url.as_str().strip_prefix(self.base())?;
        Url::parse(&format!("{}{path}", to.base())).ok()
    }

    /// Whether the connection uses TLS.
    pub(crate) fn is_https(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// Whether others can read what is sent: plain HTTP to another machine.
    pub(crate) fn is_exposed(&self) -> bool {
        !self.is_https() && !is_loopback(&self.url)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.base())?;
        self.record.map_or(Ok(()), |record| write!(f, " ({record})"))
    }
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    host == "localhost" || host.ends_with(".localhost") || ip.is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use knot_api::routes::{GET_SPACE, RUN_COMMAND};

    use super::*;

    #[test]
    fn http_is_assumed_for_this_machine_only() {
        for (written, expected) in [
            ("localhost:8080", "http://localhost:8080"),
            ("127.0.0.1:8080", "http://127.0.0.1:8080"),
            ("[::1]:8080", "http://[::1]:8080"),
            ("fd00::1", "https://[fd00::1]"),
            ("[fd00::1]:8443", "https://[fd00::1]:8443"),
            ("knot.example:8080", "https://knot.example:8080"),
            ("knot.example", "https://knot.example"),
            ("http://knot.example/", "http://knot.example"),
            ("https://example.org/knot/", "https://example.org/knot"),
        ] {
            assert_eq!(Address::parse(written).unwrap().to_string(), expected);
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "",
            "ftp://x",
            "fd00::1:8443",
            "https://",
            "https://a:b@c",
            "https://x?y",
            "http://x y",
            "x#y",
        ] {
            assert!(Address::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn names_are_escaped_in_urls() {
        let base = Address::parse("https://example.org/knot").unwrap();
        let url = base.api(&RUN_COMMAND.at(["a/b ?"])).unwrap();
        assert_eq!(url.as_str(), "https://example.org/knot/api/v1/spaces/a%2Fb%20%3F/exec");
        assert_eq!(base.space_of(&url), base.api(&GET_SPACE.at(["a/b ?"])).ok());
        assert!(base.api(&GET_SPACE.at([".."])).is_err());
    }

    #[test]
    fn a_url_is_rebased_to_another_server() {
        let [from, to] = ["https://a/knot", "https://b:1"].map(|url| Address::parse(url).unwrap());
        let mut url = from.api(&GET_SPACE.at(["a/b"])).unwrap();
        url.set_query(Some("x=1"));
        let moved = from.rebase(&url, &to).unwrap();
        assert_eq!(moved.as_str(), "https://b:1/api/v1/spaces/a%2Fb?x=1");
        assert_eq!(to.rebase(&moved, &from), Some(url));
        assert_eq!(from.rebase(&moved, &to), None);
    }

    #[test]
    fn only_plain_http_to_other_machines_is_exposed() {
        assert!(Address::parse("http://knot.example").unwrap().is_exposed());
        assert!(!Address::parse("http://127.0.0.1:1").unwrap().is_exposed());
        assert!(!Address::parse("https://knot.example").unwrap().is_exposed());
    }
}
