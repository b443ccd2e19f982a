//! The certificates for a TLS connection to a database, and the remedies for failed handshakes.

use knot_input::pem;
use rustls::{RootCertStore, pki_types::CertificateDer};

/// The settings of one TLS connection. Certificates and keys are PEM.
pub(crate) struct Tls {
    /// The only certificate authorities to trust.
    pub(crate) authorities: Vec<u8>,
    pub(crate) verify: Verify,
    pub(crate) client: Option<ClientCertificate>,
}

/// What the database's certificate must prove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verify {
    /// A trusted authority has issued it for the host.
    #[default]
    Name,
    /// A trusted authority has issued it, for any name or none.
    Authority,
}

/// The certificate with which this server identifies itself.
pub(crate) struct ClientCertificate {
    pub(crate) chain: Vec<u8>,
    pub(crate) key: Vec<u8>,
}

/// Returns the authorities of the machine, or those that `SSL_CERT_FILE` names, those on Mozilla's
/// list, and those of `outbound.ca_file`.
pub(crate) fn default_authorities() -> Vec<u8> {
    let machine = rustls_native_certs::load_native_certs().certs;
    // The clients refuse the whole list if they cannot read one entry.
    let is_readable =
        |one: &&CertificateDer<'_>| RootCertStore::empty().add((*one).clone()).is_ok();
    let all = machine.iter().filter(is_readable).chain(webpki_root_certs::TLS_SERVER_ROOT_CERTS);
    let all: String = all.map(|one| pem::encode_certificate(one)).collect();
    (all + &knot_input::outbound::current().authorities).into_bytes()
}

/// Adds the remedy to the message of a failed handshake. The clients pass on only the text of rustls.
pub(crate) fn with_remedy(message: String) -> String {
    let has = |words: &[&str]| words.iter().any(|word| message.contains(word));
    let remedy = if has(&["not valid for name"]) {
        "use a host name that the certificate has, or add `verify=ca` to check only its authority"
    } else if has(&["UnknownIssuer", "BadSignature"]) {
        "set `ca_file` to the authority that issued the database's certificate"
    } else if has(&["CertificateRequired", "UnknownCA", "BadCertificate"]) {
        "set `cert_file` and `key_file` to a client certificate that the database trusts"
    } else if has(&["UnsupportedCertVersion"]) {
        "issue the certificate again, as X.509 version 3"
    } else {
        return message;
    };
    format!("{message}; {remedy}")
}
