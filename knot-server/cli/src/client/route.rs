//! The proxy and the CAs with which the command reaches servers.

use std::env;

use knot_input::{
    outbound::{self, Proxy},
    pem,
};
use reqwest::{Certificate, ClientBuilder};

use crate::failure::Failure;

/// Names CAs to trust in addition to the machine's.
const CA_FILE: &str = "KNOT_OUTBOUND_CA_FILE";

/// Adds the proxy of the environment and, if a server `is_https`, the CAs.
pub(super) fn configure(builder: ClientBuilder, is_https: bool) -> Result<ClientBuilder, Failure> {
    let settings = outbound::current();
    let proxy =
        reqwest::Proxy::custom(move |url| settings.proxy_for(url.as_str()).map(Proxy::secret_url));
    let builder = builder.proxy(proxy);
    if !is_https {
        // So that plain HTTP works on machines without CA certificates.
        return Ok(builder.tls_certs_only([]));
    }
    let mut further = pem::overlooked_authorities().unwrap_or_default();
    if let Some(path) = env::var_os(CA_FILE).filter(|path| !path.is_empty()) {
        let read = pem::read_certificates(path.as_ref());
        further += &read.map_err(|why| Failure::local(format!("invalid {CA_FILE}: {why}")))?;
    }
    Ok(builder
        .tls_certs_merge(Certificate::from_pem_bundle(further.as_bytes()).unwrap_or_default()))
}

/// Returns the failure of a connection that lacked a CA, or that used a proxy. `why` is its cause.
pub(super) fn failure(address: &str, why: &str) -> Option<Failure> {
    let settings = outbound::current();
    if outbound::advice_on_authority(why).is_some() {
        let proxy =
            settings.proxy_for(address).map(|proxy| format!(", perhaps that of the proxy {proxy}"));
        return Some(Failure::unreachable(format!(
            "{address} has a certificate from an unknown CA{}; if you trust this CA, set {CA_FILE} to a \
             file with its certificate",
            proxy.unwrap_or_default()
        )));
    }
    let advice = settings.advice(address, why)?;
    Some(Failure::unreachable(format!("cannot reach {address}: {why}; {advice}")))
}
