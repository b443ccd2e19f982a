//! Reads responses, and turns refusals and broken connections into failures.

use bytes::Bytes;
use knot_api::Problem;
use reqwest::{Response, StatusCode, header};
use serde_json::Value;

use super::watchdog::Watchdog;
use super::{Client, cause, route};
use crate::address::Address;
use crate::failure::Failure;
use crate::time::format_utc;

/// Maximum size of a response body, in bytes.
const MAX_BODY_LEN: usize = 64 * 1024 * 1024;

impl Client {
    /// Returns the next part of a response, or `None` at its end. Fails if the server falls silent.
    pub(crate) async fn chunk(&self, response: &mut Response) -> Result<Option<Bytes>, Failure> {
        let watchdog = self.watchdog_of(response)?;
        let address = watchdog.address();
        let chunk =
            watchdog.unless_silent(response.chunk()).await.ok_or_else(|| silence_of(address))?;
        let chunk = chunk.map_err(|error| connection_failure_of(&address.to_string(), &error))?;
        watchdog.heard();
        Ok(chunk)
    }

    /// Returns the watchdog of the server that has sent a response.
    pub(crate) fn watchdog_of(&self, response: &Response) -> Result<Watchdog, Failure> {
        let watchdog = response.extensions().get::<Watchdog>().cloned();
        watchdog.ok_or_else(|| Failure::local("cannot tell which server has responded"))
    }

    /// Returns the failure for a request without a complete response.
    pub(crate) fn connection_failure(&self, error: &reqwest::Error) -> Failure {
        connection_failure_of(&self.address(), error)
    }

    pub(super) async fn check_status(&self, response: Response) -> Result<Response, Failure> {
        self.shared.causality.borrow_mut().read(response.headers());
        let status = response.status();
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(response);
        }
        if status.is_redirection() {
            let location =
                response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
            let address = self.address();
            return Err(Failure::not_knot(match location {
                Some(to) => format!(
                    "{address} redirects to {to}: use the address of the knot server itself"
                ),
                None => format!("{address} redirects without a target: check the address"),
            }));
        }
        Err(self.read_problem(response).await)
    }

    async fn read_problem(&self, response: Response) -> Failure {
        let status = response.status();
        let advice = knot_input::outbound::current()
            .advice_on_status(response.url().as_str(), status.as_u16());
        let body = match self.body(response).await {
            Ok(body) => body,
            Err(failure) => return failure,
        };
        let raw: Option<Value> = serde_json::from_slice(&body).ok();
        let problem: Option<Problem> = raw.clone().and_then(|raw| serde_json::from_value(raw).ok());
        let (Some(raw), Some(problem)) = (raw, problem) else {
            if let Some(advice) = advice {
                return Failure::unreachable(format!(
                    "cannot reach {}: the response was {status}; {advice}",
                    self.address()
                ));
            }
            return match status.as_u16() {
                502..=504 => Failure::unreachable(format!(
                    "the proxy at {} cannot reach the server ({status}): try again later",
                    self.address()
                )),
                _ => self.not_knot(&format!("it returned {status} without a problem description")),
            };
        };
        let source = self.token_source.filter(|_| problem.code == "unauthenticated");
        let first =
            source.map(|source| format!("correct {source}, or remove it and ")).unwrap_or_default();
        let hint = format!("{first}sign in with `knot login {}`", self.address());
        Failure::refused(
            &problem,
            raw,
            (problem.status == 401 && problem.code != "invalid_link").then_some(&hint),
        )
    }

    pub(super) async fn body(&self, mut response: Response) -> Result<Vec<u8>, Failure> {
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk(&mut response).await? {
            if body.len() + chunk.len() > MAX_BODY_LEN {
                return Err(self.not_knot("the response is too large"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    }

    pub(super) fn not_knot(&self, why: &str) -> Failure {
        Failure::not_knot(format!(
            "{} is not a knot server of this version: {why}; check the address",
            self.address()
        ))
    }
}

/// Returns the failure for a request to `address` without a complete response.
pub(super) fn connection_failure_of(address: &str, error: &reqwest::Error) -> Failure {
    let why = cause(error);
    if let Some(flaw) = flaw_of_validity(&why) {
        return Failure::unreachable(format!("cannot trust {address}: {flaw}"));
    }
    if let Some(failure) = route::failure(address, error, &why) {
        return failure;
    }
    if error.is_timeout() {
        return Failure::unreachable(format!(
            "{address} did not respond in time; the server may be overloaded"
        ));
    }
    if why.contains("CaUsedAsEndEntity") {
        return Failure::unreachable(format!(
            "cannot trust {address}: this is a CA certificate, not that of a server; its admin must \
             replace it, for example by one from `openssl req -x509 -addext basicConstraints=CA:FALSE`"
        ));
    }
    if let Some(rest) = address.strip_prefix("http://")
        && why.contains("invalid HTTP version")
    {
        return Failure::unreachable(format!(
            "cannot use {address}: this port expects https://, or is not a web server; try https://{rest}"
        ));
    }
    if why.contains("InvalidContentType") || why.contains("corrupt message") {
        return Failure::unreachable(format!(
            "{address} does not use TLS; try http:// instead of https://"
        ));
    }
    let why = why.strip_prefix("failed to lookup address information: ").unwrap_or(&why);
    Failure::unreachable(format!(
        "cannot reach {address}: {why}; check the address, and that the server is running"
    ))
}

/// Explains the error of rustls about a certificate that has expired, or is not valid yet.
fn flaw_of_validity(why: &str) -> Option<String> {
    let date_after = |words: &str| {
        let (_, rest) = why.split_once(words)?;
        format_utc(rest.split(' ').next()?.parse().ok()?)
    };
    if let Some(end) = date_after("certificate is not valid after ") {
        return Some(format!(
            "its certificate expired at {end}; an admin must renew it, unless this machine's clock is wrong"
        ));
    }
    let beginning = date_after("certificate is not valid before ")?;
    Some(format!(
        "its certificate is not valid before {beginning}; check this machine's clock, and if that is \
         right, an admin must replace the certificate"
    ))
}

/// Returns the failure for a server that sends nothing.
pub(super) fn silence_of(address: &Address) -> Failure {
    Failure::unreachable(format!("{address} does not respond"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rustls::{CertificateError, pki_types::UnixTime};

    use super::*;

    #[test]
    fn a_certificate_outside_its_validity_is_explained_with_a_date() {
        let at = |seconds| UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let (early, late) = (at(1_709_164_800), at(1_798_761_599));
        let flaw = |error| flaw_of_validity(&rustls::Error::InvalidCertificate(error).to_string());
        let expired =
            flaw(CertificateError::ExpiredContext { time: late, not_after: early }).unwrap();
        assert!(expired.contains("expired at 2024-02-29 00:00 UTC; an admin"), "{expired}");
        let future =
            flaw(CertificateError::NotValidYetContext { time: early, not_before: late }).unwrap();
        assert!(future.contains("before 2026-12-31 23:59 UTC; check"), "{future}");
        assert_eq!(flaw(CertificateError::UnknownIssuer), None);
    }
}
