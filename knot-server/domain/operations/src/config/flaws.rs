//! Settings that load, but will not work.
//!
//! `config check`, `init` and `join` refuse them. A server only warns, because the rest of it works, and its
//! spaces must not stay down after a restart.

use std::net::SocketAddr;

use knot_core::{clock::Timestamp, net::families};
use knot_input::address::{self, HostPort};

use super::{
    Config, Error, StoreLocation,
    https::{self, Files},
};

impl Config {
    /// Returns an error unless all settings will work, as far as this machine can tell. It reads the
    /// files that they name.
    ///
    /// # Errors
    /// The first setting that will not work.
    pub fn check_usable(&self) -> Result<(), Error> {
        if let Some(files) = &self.https {
            check_certificate(files)?;
        }
        if let StoreLocation::Remote { url, .. } = &self.store {
            url.check_files().map_err(|why| Error::Value { key: "store", why })?;
        }
        self.check_outbound()?;
        self.flaws().into_iter().next().map_or(Ok(()), Err)
    }

    /// Returns the settings with which a server starts, but that users or peers cannot use.
    pub fn flaws(&self) -> Vec<Error> {
        // Port 0 asks for any free port. The address that follows from it is no mistake of the user.
        let fixed = |address, listen: SocketAddr| {
            Some(address).filter(|address: &&String| listen.port() != 0 || !address.ends_with(":0"))
        };
        let http_url = fixed(&self.http_url, self.http_listen);
        let urls = [("http.url", http_url), ("ports.url", self.ports_url.as_ref())];
        let urls = urls.into_iter().filter_map(|(key, url)| Some((key, address::origin(url?))));
        let dialled = [
            ("quic.advertise", fixed(&self.quic_advertise, self.quic_listen)),
            ("ssh.advertise", fixed(&self.ssh_advertise, self.ssh_listen).filter(|_| self.ssh)),
            ("activity.syslog", self.syslog.as_ref()),
        ];
        let dialled =
            dialled.into_iter().filter_map(|(key, text)| Some((key, address::host_port(text?, 0))));
        let addresses = urls.chain(dialled).filter_map(|(key, parsed)| {
            let why = match parsed {
                Ok(address) => wildcard(key, &address)?,
                Err(error) => error.to_string(),
            };
            Some(Error::Value { key, why })
        });
        let drivers = self.drivers.flaws().into_iter().map(Error::Driver);
        addresses.chain(self.shared_port()).chain(drivers).collect()
    }

    /// Returns an error if two listeners need the same TCP port.
    fn shared_port(&self) -> Option<Error> {
        let listeners = [
            ("http.listen", Some(self.http_listen)),
            ("ports.listen", self.ports_listen),
            ("ssh.listen", self.ssh.then_some(self.ssh_listen)),
            ("metrics.listen", Some(self.metrics_listen)),
        ];
        let listeners: Vec<_> =
            listeners.into_iter().filter_map(|(key, at)| Some((key, at?))).collect();
        listeners.iter().enumerate().find_map(|(n, &(key, address))| {
            let (other, _) =
                listeners.iter().take(n).find(|(_, earlier)| overlap(*earlier, address))?;
            let why = format!("{other} has port {} too: choose another port", address.port());
            Some(Error::Value { key, why })
        })
    }
}

fn check_certificate(files: &Files) -> Result<(), Error> {
    let certified = files.read().map_err(|error| {
        let key = match &error {
            https::Error::Unreadable { path, .. } if *path == files.certificate => {
                "http.certificate"
            }
            _ => "http.key",
        };
        Error::Value { key, why: error.to_string() }
    })?;
    let expiry = certified.cert.first().and_then(|own| https::validity(own)).map(|own| own.until);
    match expiry.filter(|expiry| *expiry < Timestamp::now()) {
        Some(expiry) => Err(Error::Value {
            key: "http.certificate",
            why: format!("{} expired at {expiry}: renew it", files.certificate.display()),
        }),
        None => Ok(()),
    }
}

fn wildcard(key: &str, address: &HostPort) -> Option<String> {
    address.is_wildcard().then(|| {
        let host = &address.host;
        format!("nobody can connect to {host}: set {key}, with the name or address that others use")
    })
}

fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let covers = |all: SocketAddr, one| all.ip().is_unspecified() && families::includes(all, one);
    a.port() == b.port() && a.port() > 0 && (a.ip() == b.ip() || covers(a, b) || covers(b, a))
}
