//! The URL of a proxy. No error quotes it, because it may have a password.

use std::fmt;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::{
    Invalid,
    address::{self, HostPort},
};

/// The characters that some program would misread in a login.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// A proxy for HTTP and HTTPS. `Display` and `Debug` write its URL without the login.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    /// The address that the proxy listens on.
    pub address: HostPort,
    scheme: String,
    user: Option<String>,
    password: Option<String>,
}

impl Proxy {
    /// Parses `http://USER:PASSWORD@HOST:PORT`. Only the host is required. The login may have any
    /// character, as it is or percent-encoded.
    ///
    /// # Errors
    /// The text is not such a URL.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        let why = match Self::of_variable(text) {
            Some(proxy) if proxy.scheme == "http" => return Ok(proxy),
            Some(_) => {
                "the URL must start with http://, although the proxy also carries HTTPS; SOCKS and TLS to \
                 the proxy are not supported"
            }
            None => {
                "expected http://HOST:PORT or http://USER@HOST:PORT; instead of a PAC file, name the proxy \
                 that it chooses"
            }
        };
        Err(Invalid(why.to_owned()))
    }

    /// Parses a URL with any scheme.
    pub(super) fn of_variable(text: &str) -> Option<Self> {
        let text = text.trim();
        let parts = text.split_once("://").filter(|(scheme, _)| !scheme.contains(':'));
        let (scheme, rest) = parts.unwrap_or(("http", text));
        let scheme = scheme.to_ascii_lowercase();
        let port = match scheme.as_str() {
            "http" => 80,
            "https" => 443,
            "socks4" | "socks4a" | "socks5" | "socks5h" => 1080,
            _ => return None,
        };
        let (login, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let address = address::dialable(&host.trim_end_matches('/').to_ascii_lowercase(), port)?;
        let mut login = login.splitn(2, ':').filter(|_| !login.is_empty()).map(decode);
        Some(Self { address, scheme, user: login.next(), password: login.next() })
    }

    /// Returns the user, if the proxy has a login.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the password as the proxy receives it.
    pub fn password(&self) -> Option<&str> {
        self.password.as_deref()
    }

    /// Replaces or removes the password.
    #[must_use]
    pub fn with_password(self, password: Option<String>) -> Self {
        Self { password, ..self }
    }

    /// Returns the URL with its login, as programs expect it in `https_proxy`.
    pub fn secret_url(&self) -> String {
        let Some(user) = &self.user else { return self.to_string() };
        let password =
            self.password().map(|text| format!(":{}", utf8_percent_encode(text, RESERVED)));
        let (user, password) = (utf8_percent_encode(user, RESERVED), password.unwrap_or_default());
        format!("{}://{user}{password}@{}", self.scheme, self.address)
    }

    /// Returns the value of the header `Proxy-Authorization`, if the proxy has a login.
    pub fn authorization(&self) -> Option<String> {
        let login = format!("{}:{}", self.user()?, self.password().unwrap_or_default());
        Some(format!("Basic {}", BASE64_STANDARD.encode(login)))
    }
}

/// Decodes a part of a login. If the result is not text, its `%` was meant literally.
fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8().map_or_else(|_| text.to_owned(), Into::into)
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.address)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
