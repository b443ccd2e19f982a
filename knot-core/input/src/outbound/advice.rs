//! What to do about a failed request, if a proxy or a missing CA can be its cause.
//!
//! The libraries export no types for these errors, so their words choose the advice, and nothing else.

use super::{Outbound, SETTING, scheme_and_host};

/// Returns the remedy if the message of a failed connection shows that a CA is missing.
pub fn advice_on_authority(cause: &str) -> Option<&'static str> {
    // The signature is bad if a CA was replaced by one of the same name.
    let is_missing = ["UnknownIssuer", "BadSignature", "No CA certificates"];
    is_missing.iter().any(|words| cause.contains(words)).then_some(
        "the certificate is from an unknown CA: add that CA to the file in `outbound.ca_file` \
         (KNOT_OUTBOUND_CA_FILE)",
    )
}

impl Outbound {
    /// Returns the remedy for a request without a response, if it used a proxy or lacked a CA. `cause` is
    /// the error with its causes. The result quotes only the host of the URL.
    pub fn advice(&self, url: &str, cause: &str) -> Option<String> {
        let Some(advice) = advice_on_authority(cause) else {
            return self.advice_on_proxy(url, cause.contains("proxy authorization required"));
        };
        Some(match self.route(url) {
            Some((name, proxy)) => {
                format!(
                    "{advice}; if the proxy {proxy} of `{name}` inspects TLS, it is the proxy's CA"
                )
            }
            None => advice.to_owned(),
        })
    }

    /// Returns the remedy for a response whose status may come from the proxy.
    pub fn advice_on_status(&self, url: &str, status: u16) -> Option<String> {
        match status {
            403 | 407 | 502..=504 => self.advice_on_proxy(url, status == 407),
            _ => None,
        }
    }

    fn advice_on_proxy(&self, url: &str, needs_login: bool) -> Option<String> {
        let ((name, proxy), (_, host)) = (self.route(url)?, scheme_and_host(url)?);
        let (exceptions, password) = match name {
            SETTING => ("outbound.no_proxy", " or in `outbound.password_file`"),
            _ => ("NO_PROXY", ""),
        };
        Some(match needs_login {
            true => format!(
                "the proxy {proxy} demands a valid login: check the user and the password in `{name}`{password}"
            ),
            false => format!(
                "check that the proxy {proxy} of `{name}` runs, allows {host} and reaches it, or add that \
                 host to `{exceptions}`"
            ),
        })
    }
}
