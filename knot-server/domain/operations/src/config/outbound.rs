//! Applies the section `[outbound]`. Its flags are not among [`Flags`](super::Flags), because other
//! programs construct that type.

use knot_core::clock::Timestamp;
use knot_drivers::outbound_settings::OutboundSettings;
use knot_input::outbound::{self, Outbound};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use webpki_root_certs::TLS_SERVER_ROOT_CERTS;

use super::{Config, Error, https::validity};

/// Maximum size of the further CAs as PEM, in bytes. Containers get them in one environment variable.
const MAX_AUTHORITIES: usize = 60 << 10;

impl Config {
    /// Lets flags override the section `[outbound]`.
    #[must_use]
    pub fn with_outbound(mut self, flags: &OutboundSettings) -> Self {
        let merged = flags.clone().or(self.drivers.outbound().clone());
        self.drivers.set_outbound(merged);
        self
    }

    /// Gives the proxy and the further CAs to all new connections of this process.
    pub fn install_outbound(&self) -> Result<(), Error> {
        self.read_outbound().map(outbound::install)
    }

    /// Reads the further CAs again, and gives them to all new connections and spaces, unless they are unusable.
    pub(crate) fn renew_authorities(&self) -> Result<(), Error> {
        let (mut settings, renewed) =
            (Outbound::clone(&outbound::current()), self.read_outbound()?);
        if renewed.authorities != settings.authorities {
            check_expiry(&renewed)?;
            settings.authorities = renewed.authorities;
            outbound::install(settings);
        }
        Ok(())
    }

    /// Also refuses a file whose CAs have all expired. The server ignores their dates, but git does not.
    pub(super) fn check_outbound(&self) -> Result<(), Error> {
        check_expiry(&self.read_outbound()?)
    }

    fn read_outbound(&self) -> Result<Outbound, Error> {
        let mut outbound = self.drivers.outbound().read()?;
        // With one damaged certificate, no client could be created.
        let damaged = certificates(&outbound)
            .into_iter()
            .position(|one| RootCertStore::empty().add(one).is_err());
        match damaged {
            Some(at) => Err(invalid_ca(format!(
                "certificate {} of the file is damaged: copy it again",
                at + 1
            ))),
            None => {
                outbound.authorities = within_limit(outbound.authorities)?;
                Ok(outbound)
            }
        }
    }
}

fn check_expiry(outbound: &Outbound) -> Result<(), Error> {
    let last = certificates(outbound).iter().filter_map(|one| Some(validity(one)?.until)).max();
    match last.filter(|expiry| *expiry < Timestamp::now()) {
        Some(expiry) => {
            Err(invalid_ca(format!("the CA expired at {expiry}: get its new certificate")))
        }
        None => Ok(()),
    }
}

/// Leaves the public CAs out of a large bundle, because machines and images have them already.
fn within_limit(bundle: String) -> Result<String, Error> {
    if bundle.len() <= MAX_AUTHORITIES {
        return Ok(bundle);
    }
    let is_public = |block: &str| {
        CertificateDer::from_pem_slice(block.as_bytes())
            .is_ok_and(|one| TLS_SERVER_ROOT_CERTS.contains(&one))
    };
    let blocks = bundle.split_inclusive("-----END CERTIFICATE-----\n");
    let own: String = blocks.filter(|block| !is_public(block)).collect();
    if own.len() > MAX_AUTHORITIES {
        let limit = MAX_AUTHORITIES >> 10;
        return Err(invalid_ca(format!(
            "the file has more than {limit} KiB of CAs: keep only those of your company"
        )));
    }
    Ok(own)
}

fn certificates(outbound: &Outbound) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(outbound.authorities.as_bytes()).flatten().collect()
}

fn invalid_ca(why: String) -> Error {
    Error::Value { key: "outbound.ca_file", why }
}

#[cfg(test)]
mod tests {
    use knot_input::pem;

    use super::*;

    #[test]
    fn a_complete_bundle_is_reduced_to_the_private_authorities() {
        let public = TLS_SERVER_ROOT_CERTS.iter().filter_map(|one| pem::certificates(one).ok());
        let own = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";
        assert_eq!(within_limit(public.collect::<String>() + own).unwrap(), own);
        assert!(within_limit(own.repeat(2_000)).is_err());
    }
}
