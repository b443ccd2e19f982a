//! The proxy and the CAs with which the command reaches servers.

use std::{env, sync::LazyLock};

use knot_input::{
    Invalid,
    outbound::{self, Proxy},
    pem,
};
use reqwest::{Certificate, ClientBuilder};

use crate::failure::Failure;

/// Names CAs to trust in addition to the machine's.
const CA_FILE: &str = "KNOT_OUTBOUND_CA_FILE";

/// The CAs in that file, as PEM. It is read once, because it may be a pipe.
static FURTHER: LazyLock<Result<String, Invalid>> = LazyLock::new(|| {
    let path = env::var_os(CA_FILE).filter(|path| !path.is_empty());
    path.map_or_else(|| Ok(String::new()), |path| pem::read_certificates(path.as_ref()))
});

/// Adds the proxy of the environment and, if a server `is_https`, the CAs.
pub(super) fn configure(builder: ClientBuilder, is_https: bool) -> ClientBuilder {
    let settings = outbound::current();
    let proxy =
        reqwest::Proxy::custom(move |url| settings.proxy_for(url.as_str()).map(Proxy::secret_url));
    let builder = builder.proxy(proxy);
    if !is_https {
        // So that plain HTTP works on machines without CA certificates.
        return builder.tls_certs_only([]);
    }
    let all = FURTHER.as_deref().unwrap_or_default();
    builder.tls_certs_merge(Certificate::from_pem_bundle(all.as_bytes()).unwrap_or_default())
}

/// Returns a failure if a file with CAs cannot be read. That of the machine matters only if the client
/// `uses_tls`.
pub(super) fn check(uses_tls: bool) -> Result<(), Failure> {
    if uses_tls {
        pem::check_ssl_cert_file().map_err(|why| Failure::local(why.to_string()))?;
    }
    FURTHER
        .as_ref()
        .err()
        .map_or(Ok(()), |why| Err(Failure::local(format!("invalid {CA_FILE}: {why}"))))
}

/// Returns the failure of a connection that lacked a CA, or that used a proxy. `why` is its cause.
pub(super) fn failure(address: &str, error: &reqwest::Error, why: &str) -> Option<Failure> {
    let url = error.url().filter(|_| error.is_connect())?.as_str();
    let settings = outbound::current();
    if outbound::advice_on_authority(why).is_some() {
        let proxy =
            settings.proxy_for(url).map(|proxy| format!(", perhaps that of the proxy {proxy}"));
        return Some(Failure::unreachable(format!(
            "{address} has a certificate from an unknown CA{}; if you trust this CA, set {CA_FILE} to a \
             file with its certificate",
            proxy.unwrap_or_default()
        )));
    }
    let advice = settings.advice(url, why)?;
    Some(Failure::unreachable(format!("cannot reach {address}: {why}; {advice}")))
}
