//! The grammar that addresses of repositories share with their prefixes.

use std::fmt;

use percent_encoding::percent_decode_str;

use super::{hosts, http_user};
use crate::{address, lookalike};

/// The remedy for a text that is not an address.
pub(super) const EXPECTED: &str = "expected https://HOST/PATH, ssh://HOST/PATH or USER@HOST:PATH";
const HAS_SECRET: &str = "it contains a password or a token, which knot would store unencrypted; \
                          remove that part, and add the token as a secret";
/// Maximum length of an address, in bytes.
const MAX_LEN: usize = 500;
/// The characters that Azure's names can have, and that a shell would act on. A path keeps them encoded.
const ENCODED: &str = "()!&'";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scheme {
    Https,
    Http,
    Ssh,
    /// `user@host:path`, whose path may be relative to the user's home directory.
    Scp,
}

impl Scheme {
    /// Returns the default port.
    pub(super) fn port(self) -> u16 {
        match self {
            Self::Https => 443,
            Self::Http => 80,
            Self::Ssh | Self::Scp => 22,
        }
    }
}

/// A host, and perhaps a scheme, a user, a port and a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) scheme: Option<Scheme>,
    /// The account for SSH.
    pub(super) user: Option<String>,
    pub(super) host: String,
    /// `None` for the scheme's default.
    pub(super) port: Option<u16>,
    /// The segments as they are compared: decoded, and without `.git`.
    pub(super) keys: Vec<String>,
    /// The path as it was written, without empty segments. Only a relative one has no leading slash.
    path: String,
}

impl Location {
    /// Parses a location, and returns it with the user name of an HTTP address. The error gives the cause
    /// and the remedy, and never quotes the text.
    pub(super) fn parse(text: &str) -> Result<(Self, Option<String>), String> {
        if text.len() > MAX_LEN || encode(text).len() > MAX_LEN {
            return Err(format!("it is longer than {MAX_LEN} characters"));
        }
        let (scheme, authority, path) = split(text)?;
        let path = encode(path);
        let (user, host_and_port) = match authority.rsplit_once('@') {
            // GitLab's address for Kerberos has an empty name and an empty password.
            Some((":", rest)) => (None, rest),
            Some((user, _)) if user.contains(':') => return Err(HAS_SECRET.to_owned()),
            Some((user, rest)) => (Some(user), rest),
            None => (None, authority),
        };
        if text.contains(['?', '#']) {
            return Err("it has a part after `?` or `#`; remove that part".to_owned());
        }
        let mut characters = authority.chars().chain(path.chars());
        if let Some(c) = characters.find(|c| !is_plain(*c) && !"/%[]".contains(*c)) {
            let why = format!("it contains the character `{}`; {EXPECTED}", c.escape_default());
            return Err(lookalike::explain(&why, &c.to_string()));
        }
        let address = address::host_port(host_and_port, 1).map_err(|_| EXPECTED)?;
        if address.host.starts_with('-') || address.host.contains('%') {
            return Err(EXPECTED.to_owned());
        }
        let has_port = address::host_port(host_and_port, 2).is_ok_and(|other| other == address);
        let segments: Vec<_> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        let root = if path.starts_with('/') && !segments.is_empty() { "/" } else { "" };
        let host = address.host.trim_end_matches('.').to_owned();
        let keys = keys(&segments, scheme != Some(Scheme::Scp) || hosts::decodes_scp_paths(&host))?;
        let (user, http_user) = match (user, scheme) {
            (None, _) => (None, None),
            (Some(user), Some(Scheme::Ssh | Scheme::Scp)) => (Some(account(user)?), None),
            (Some(user), _) => {
                let name = decode(user).filter(|name| http_user::is_name(name, &host, &keys));
                (None, Some(name.ok_or(HAS_SECRET)?))
            }
        };
        let mut location = Self {
            scheme: None,
            user,
            host,
            port: has_port.then_some(address.port),
            keys,
            path: format!("{root}{}", segments.join("/")),
        };
        if let Some(scheme) = scheme {
            location.set_scheme(scheme);
        }
        Ok((location, http_user))
    }

    /// Returns whether the path begins with these segments, as its host compares them.
    pub(super) fn is_below(&self, keys: &[String]) -> bool {
        let ignores_case = hosts::ignores_case(&self.host);
        let is_same =
            |(a, b): (&String, &String)| a == b || (ignores_case && a.eq_ignore_ascii_case(b));
        keys.len() <= self.keys.len() && self.keys.iter().zip(keys).all(is_same)
    }

    /// Sets the scheme, and drops the port if it is the scheme's default.
    pub(super) fn set_scheme(&mut self, scheme: Scheme) {
        self.scheme = Some(scheme);
        self.port = self.port.filter(|port| *port != scheme.port());
    }

    /// Returns the location without the last segment of its path.
    pub(super) fn parent(&self) -> Self {
        let mut parent = self.clone();
        let path = self.path.trim_end_matches("/.git");
        parent.path = path.rsplit_once('/').map_or("", |(before, _)| before).to_owned();
        parent.keys.pop();
        parent
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.scheme {
            Some(Scheme::Https) => "https://",
            Some(Scheme::Http) => "http://",
            Some(Scheme::Ssh) => "ssh://",
            Some(Scheme::Scp) | None => "",
        })?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        match self.host.contains(':') {
            true => write!(f, "[{}]", self.host)?,
            false => f.write_str(&self.host)?,
        }
        if let Some(port) = self.port {
            write!(f, ":{port}")?;
        }
        let colon = if self.scheme == Some(Scheme::Scp) { ":" } else { "" };
        write!(f, "{colon}{}", self.path)
    }
}

/// Splits a text into its scheme, the user with the host and port, and the path.
fn split(text: &str) -> Result<(Option<Scheme>, &str, &str), &'static str> {
    let (scheme, rest) = match text.split_once("://") {
        Some((scheme, rest)) => match scheme.to_ascii_lowercase().as_str() {
            "https" => (Some(Scheme::Https), rest),
            "http" => (Some(Scheme::Http), rest),
            "ssh" => (Some(Scheme::Ssh), rest),
            _ => return Err(EXPECTED),
        },
        None => (None, text),
    };
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let (None, Some((user, after))) = (scheme, authority.split_once('@')) else {
        return Ok((scheme, authority, path));
    };
    if user.contains(':') {
        return Err(HAS_SECRET);
    }
    let host_len = match after.strip_prefix('[') {
        Some(inside) => inside.find(']').map(|end| end + 2),
        None => after.find(':'),
    };
    let (authority, path) = rest.split_at(user.len() + 1 + host_len.unwrap_or(after.len()));
    match path.strip_prefix(':') {
        Some(path) => Ok((Some(Scheme::Scp), authority, path)),
        None if path.is_empty() => Ok((Some(Scheme::Scp), authority, path)),
        None => Err(EXPECTED),
    }
}

/// Checks the account of an SSH address.
fn account(user: &str) -> Result<String, &'static str> {
    let is_valid = user.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && user.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if is_valid { Ok(user.to_owned()) } else { Err(EXPECTED) }
}

/// Returns the segments of a path as they are compared. Refuses those that a host could resolve to
/// another directory. `is_decoded` says whether git or the host decodes the path.
fn keys(segments: &[&str], is_decoded: bool) -> Result<Vec<String>, &'static str> {
    let mut keys = Vec::new();
    for segment in segments {
        let decoded = decode(segment).filter(|text| is_decoded || text == segment);
        let is_allowed = |c: char| {
            is_plain(c)
                || c.is_alphanumeric()
                || " \u{2013}\u{2014}".contains(c)
                || ENCODED.contains(c)
        };
        let decoded = decoded.filter(|text| text.chars().all(is_allowed));
        let decoded = decoded.ok_or("its path has a character that is not allowed")?;
        let key = decoded.strip_suffix(".git").unwrap_or(&decoded);
        if decoded != ".git" && key.chars().all(|c| ". ".contains(c)) {
            return Err("its path contains `.` or `..`; write the complete path");
        }
        if key == "-" {
            return Err("it is the address of a page; remove `/-/` and all that follows");
        }
        if keys.is_empty() && key.starts_with('-') {
            return Err("its path begins with a dash");
        }
        keys.extend((!key.is_empty()).then(|| key.to_owned()));
    }
    Ok(keys)
}

fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-._~+@=,:".contains(c)
}

/// Writes each character of [`ENCODED`] as `%XX`. Unlike a URL, a path keeps letters beyond ASCII.
fn encode(path: &str) -> String {
    let encoded = |c: char| match ENCODED.contains(c) {
        true => format!("%{:02X}", u32::from(c)),
        false => c.to_string(),
    };
    path.chars().map(encoded).collect()
}

/// Decodes each `%XX`. Returns `None` for any other `%`, and if the result is not UTF-8.
pub(super) fn decode(segment: &str) -> Option<String> {
    let decoded = percent_decode_str(segment).decode_utf8().ok()?;
    // Each escape becomes two bytes shorter, whereas a stray `%` stays.
    (decoded.len() + 2 * segment.matches('%').count() == segment.len()).then(|| decoded.into())
}
