//! Validation of a configuration. Each error names the key.

use std::net::SocketAddr;

use knot_input::{address, lookalike};
use knot_server_state::app::ports::address::below;

use super::{Config, Error};

/// The usual port of syslog over TCP.
const SYSLOG_PORT: u16 = 514;

impl Config {
    /// Validates the configuration.
    pub(super) fn check(&self) -> Result<(), Error> {
        check_name("name", &self.name)?;
        check_name("zone", &self.zone)?;
        if !self.may_serve(self.http_listen) {
            return value(
                "http.listen",
                format!(
                    "plain HTTP on {} is not allowed, because it is not a loopback address: set \
                     http.certificate and http.key, or put a load balancer in front that terminates TLS \
                     and set http.allow_plain = true, or listen on loopback",
                    self.http_listen
                ),
            );
        }
        if !self.http_url.starts_with("http://") && !self.http_url.starts_with("https://") {
            return value(
                "http.url",
                format!("`{}` must start with http:// or https://", self.http_url),
            );
        }
        if self.https.is_some() && !self.http_url.starts_with("https://") {
            return value(
                "http.url",
                format!(
                    "`{}` must start with https://, because http.certificate is set",
                    self.http_url
                ),
            );
        }
        self.check_ports()
    }

    /// Gives the addresses that others dial their canonical form, and their port if they lack one.
    pub(super) fn complete_addresses(&mut self) -> Result<(), Error> {
        let addresses = [
            ("quic.advertise", &mut self.quic_advertise, self.quic_listen.port()),
            ("ssh.advertise", &mut self.ssh_advertise, self.ssh_listen.port()),
        ];
        let syslog =
            self.syslog.iter_mut().map(|address| ("activity.syslog", address, SYSLOG_PORT));
        for (key, address, port) in addresses.into_iter().chain(syslog) {
            match address::host_port(address, port) {
                Ok(parsed) => *address = parsed.to_string(),
                // The server can run without this address, so its host is only one of the `flaws`.
                Err(_)
                    if address
                        .rsplit_once(':')
                        .is_some_and(|(_, port)| port.parse::<u16>().is_ok()) => {}
                Err(error) => return Err(Error::Value { key, why: error.to_string() }),
            }
        }
        Ok(())
    }

    /// Whether the server may serve HTTP on an address: with TLS, on loopback, or because plain HTTP
    /// is allowed.
    fn may_serve(&self, address: SocketAddr) -> bool {
        self.https.is_some() || self.http_allow_plain || address.ip().is_loopback()
    }

    /// Keeps ports of spaces on other origins than knot's own pages, which they could attack
    /// otherwise.
    fn check_ports(&self) -> Result<(), Error> {
        let host = |url: &str| {
            let (_, rest) = url.split_once("://")?;
            Some(rest.split('/').next()?.to_ascii_lowercase())
        };
        if let Some(domain) = &self.ports_domain {
            let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-');
            if domain.is_empty() || domain.contains("..") || !domain.chars().all(allowed) {
                return value(
                    "ports.domain",
                    format!("`{domain}` is not a domain such as spaces.example.org"),
                );
            }
            if host(&self.http_url).is_some_and(|host| below(&host, domain).is_some()) {
                return value(
                    "ports.domain",
                    format!(
                        "{} is under {domain}: http.url needs a host name outside this domain",
                        self.http_url
                    ),
                );
            }
        }
        let (Some(listen), Some(url)) = (self.ports_listen, &self.ports_url) else { return Ok(()) };
        if !self.may_serve(listen) {
            return value(
                "ports.listen",
                format!(
                    "plain HTTP on {listen} is not allowed, because it is not a loopback address: see \
                     http.allow_plain"
                ),
            );
        }
        if !url.starts_with("http://") && !url.starts_with("https://") {
            return value("ports.url", format!("`{url}` must start with http:// or https://"));
        }
        if host(url) == host(&self.http_url) {
            return value(
                "ports.url",
                format!("{url} has the host and port of http.url: ports need another address"),
            );
        }
        Ok(())
    }
}

pub(super) fn value(key: &'static str, why: String) -> Result<(), Error> {
    Err(Error::Value { key, why: lookalike::explain(&why, &why) })
}

/// Names appear in URLs, prompts and file names, so only some characters are allowed.
fn check_name(key: &'static str, name: &str) -> Result<(), Error> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if name.is_empty() || name.len() > 63 || !name.chars().all(allowed) {
        return value(
            key,
            format!("`{name}` must be 1 to 63 letters, digits, dots, dashes or underscores"),
        );
    }
    Ok(())
}
