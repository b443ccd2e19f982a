//! Network addresses: where to listen, whom to dial, and the URL of a server. Nothing here asks DNS.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use crate::{Invalid, keyword};

/// Schemes that users copy along with an address, and that change nothing about it.
const PLAIN_SCHEMES: [&str; 5] = ["tcp", "udp", "quic", "ssh", "http"];

/// A host and a port. `Display` writes `HOST:PORT`, with an IPv6 address in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPort {
    /// A name in lower case, or an IP address without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl HostPort {
    /// Returns whether the host stands for all addresses of a machine, so that nobody can dial it.
    pub fn is_wildcard(&self) -> bool {
        self.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// Parses an address to dial: `HOST:PORT`, or a host that has the default port.
///
/// # Errors
/// The text is not an address.
pub fn host_port(text: &str, default_port: u16) -> Result<HostPort, Invalid> {
    let address = dialable(without_scheme(&keyword::normal(text)), default_port);
    address.ok_or_else(|| Invalid::value("address", text, "expected HOST:PORT, or HOST"))
}

/// Parses an address to listen on: `IP:PORT` or `localhost:PORT`; `:PORT` or `*:PORT` for all
/// addresses, which is `[::]`. A missing host or port is that of `default`.
///
/// # Errors
/// The text is not an address, or has another host name. That could stand for several addresses.
pub fn listen(text: &str, default: SocketAddr) -> Result<SocketAddr, Invalid> {
    let normal = keyword::normal(text);
    let plain = without_scheme(&normal);
    let read = || {
        if let Ok(port) = plain.parse() {
            return Some(SocketAddr::new(default.ip(), port));
        }
        let (host, port) = split(plain)?;
        let ip = match host {
            "localhost" => Ipv4Addr::LOCALHOST.into(),
            "" | "*" if port.is_some() => Ipv6Addr::UNSPECIFIED.into(),
            _ => host.parse().ok()?,
        };
        Some(SocketAddr::new(ip, port.unwrap_or(default.port())))
    };
    plain.parse().ok().or_else(read).ok_or_else(|| {
        let port = default.port();
        let why = format!(
            "expected an IP address of this machine and a port, such as 127.0.0.1:{port}, or \
             :{port} for all"
        );
        Invalid::value("address", text, &why)
    })
}

/// Returns a URL with its scheme in lower case, and without a slash at its end. If it has no scheme,
/// it gets `default_scheme`.
pub fn normal_url(text: &str, default_scheme: Option<&str>) -> String {
    let text = text.trim().trim_end_matches('/');
    match default_scheme {
        _ if text.contains("://") => keyword::normal_prefix(text),
        Some(scheme) => format!("{scheme}://{text}"),
        None => text.to_owned(),
    }
}

/// Parses the URL of a server: `http://` or `https://`, a host, and perhaps a port.
///
/// # Errors
/// The URL is invalid, or has more parts.
pub fn origin(url: &str) -> Result<HostPort, Invalid> {
    let invalid = |why: &str| Invalid::value("URL", url, why);
    let normal = keyword::normal(url);
    let (port, rest) = match normal.trim_end_matches('/').split_once("://") {
        Some(("http", rest)) => (80, rest),
        Some(("https", rest)) => (443, rest),
        _ => return Err(invalid("it must start with http:// or https://")),
    };
    if rest.contains(['/', '?', '#']) {
        return Err(invalid("knot cannot be served below a path: give it a host name of its own"));
    }
    let is_bare_ipv6 = !rest.starts_with('[') && rest.matches(':').count() > 1;
    let address = dialable(rest, port).filter(|_| !is_bare_ipv6);
    address.ok_or_else(|| invalid("expected https://HOST or https://HOST:PORT"))
}

/// Returns a domain in lower case, also if it is written as `*.DOMAIN` or as a URL.
pub fn normal_domain(text: &str) -> String {
    let normal = keyword::normal(text);
    let name = normal.split_once("://").map_or(normal.as_str(), |(_, rest)| rest);
    name.trim_end_matches('/').trim_start_matches("*.").trim_matches('.').to_owned()
}

fn without_scheme(text: &str) -> &str {
    match text.split_once("://") {
        Some((scheme, rest)) if PLAIN_SCHEMES.contains(&scheme) => rest.trim_end_matches('/'),
        _ => text,
    }
}

pub(crate) fn dialable(text: &str, default_port: u16) -> Option<HostPort> {
    let (host, port) = split(text)?;
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let name = host.strip_suffix('.').unwrap_or(host);
    // A name of digits is a mistyped IP address, or a port.
    let is_name = name.split('.').all(is_label) && name.contains(|c: char| c.is_ascii_alphabetic());
    let is_ip = host.parse::<Ipv4Addr>().is_ok() || is_ipv6(host);
    let port = port.unwrap_or(default_port);
    ((is_name || is_ip) && port > 0).then(|| HostPort { host: host.to_owned(), port })
}

/// Returns whether a text is an IPv6 address, perhaps with the number of an interface.
fn is_ipv6(text: &str) -> bool {
    let (address, interface) = text.split_once('%').unwrap_or((text, "0"));
    address.parse::<Ipv6Addr>().is_ok() && interface.parse::<u32>().is_ok()
}

/// Splits an address into its host and its port, if it has one.
pub(crate) fn split(text: &str) -> Option<(&str, Option<u16>)> {
    if let Some(rest) = text.strip_prefix('[') {
        let (host, rest) = rest.split_once(']').filter(|(host, _)| is_ipv6(host))?;
        let port = if rest.is_empty() { None } else { Some(rest.strip_prefix(':')?.parse().ok()?) };
        return Some((host, port));
    }
    match text.rsplit_once(':') {
        // Without brackets, the end of `fd00::1:7300` could be a port.
        Some((host, last)) if host.contains(':') => {
            let is_ambiguous = is_ipv6(host) && last.parse::<u16>().is_ok();
            (is_ipv6(text) && !is_ambiguous).then_some((text, None))
        }
        Some((host, port)) => Some((host, Some(port.parse().ok()?))),
        None => Some((text, None)),
    }
}
