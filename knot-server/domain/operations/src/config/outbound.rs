//! Applies the section `[outbound]`. Its flags are not among [`Flags`](super::Flags), because other
//! programs construct that type.

use knot_core::clock::Timestamp;
use knot_drivers::outbound_settings::OutboundSettings;
use knot_input::{
    outbound::{self, Outbound},
    pem,
};
use rustls::{
    RootCertStore,
    pki_types::{CertificateDer, pem::PemObject as _},
};

use super::{Config, Error};

impl Config {
    /// Lets flags override the section `[outbound]`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_outbound(mut self, flags: &OutboundSettings) -> Self {
        let merged = flags.clone().or(self.drivers.outbound().clone());
        self.drivers.set_outbound(merged);
        self
    }

    /// Gives the proxy and the further CAs to all new connections of this process.
    #[doc(hidden)]
    pub fn install_outbound(&self) -> Result<(), Error> {
        self.read_outbound().map(outbound::install)
    }

    /// Also refuses a file whose CAs have all expired. The server ignores their dates, but git does not.
    pub(super) fn check_outbound(&self) -> Result<(), Error> {
        let last =
            certificates(&self.read_outbound()?).iter().filter_map(|one| pem::expiry(one)).max();
        match last.filter(|expiry| *expiry < Timestamp::now().to_string()) {
            Some(expiry) => {
                Err(invalid_ca(format!("the CA expired at {expiry}: get its new certificate")))
            }
            None => Ok(()),
        }
    }

    fn read_outbound(&self) -> Result<Outbound, Error> {
        let outbound = self.drivers.outbound().read()?;
        // With one damaged certificate, no client could be created.
        let damaged = certificates(&outbound)
            .into_iter()
            .position(|one| RootCertStore::empty().add(one).is_err());
        match damaged {
            Some(at) => Err(invalid_ca(format!(
                "certificate {} of the file is damaged: copy it again",
                at + 1
            ))),
            None => Ok(outbound),
        }
    }
}

fn certificates(outbound: &Outbound) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(outbound.authorities.as_bytes()).flatten().collect()
}

fn invalid_ca(why: String) -> Error {
    Error::Value { key: "outbound.ca_file", why }
}
