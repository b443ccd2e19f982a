//! A CA and a certificate in the data directory of a server. Their keys stay the same, so a renewal changes one file.

use std::{fs, sync::LazyLock, time::Duration};

use knot_core::clock::Timestamp;
use knot_test_support::{cluster::Server, files::path};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

pub(super) const WEEK: Duration = Duration::from_secs(7 * 24 * 60 * 60);
pub(super) const YEAR: Duration = WEEK.saturating_mul(52);
/// The host in the URL of the first server.
pub(super) const HOST: &str = "10.0.0.1";

static AUTHORITY_KEY: LazyLock<KeyPair> = LazyLock::new(|| KeyPair::generate().unwrap());
static SERVER_KEY: LazyLock<KeyPair> = LazyLock::new(|| KeyPair::generate().unwrap());

/// Makes the CA the `outbound.ca_file` of a server.
pub(super) fn trust_authority(server: &mut Server) {
    write_authority(server, YEAR);
    let file = server.data.join("ca.pem");
    server.set("KNOT_OUTBOUND_CA_FILE", path(&file));
}

/// Restarts the first server with HTTPS. The clients of its cluster then no longer reach it.
pub(super) fn switch_to_https(server: &mut Server) {
    let [certificate, key] = ["https.pem", "https.key"].map(|name| server.data.join(name));
    write_certificate(server, HOST, YEAR);
    fs::write(&key, SERVER_KEY.serialize_pem()).unwrap();
    server.stop();
    server.set("KNOT_HTTP_CERTIFICATE", path(&certificate));
    server.set("KNOT_HTTP_KEY", path(&key));
    server.run();
}

pub(super) fn write_authority(server: &Server, lifetime: Duration) {
    let certificate = authority(lifetime).self_signed(&*AUTHORITY_KEY).unwrap();
    fs::write(server.data.join("ca.pem"), certificate.pem()).unwrap();
}

pub(super) fn write_certificate(server: &Server, host: &str, lifetime: Duration) {
    let issuer = Issuer::new(authority(YEAR), &*AUTHORITY_KEY);
    let certificate = parameters(vec![host.to_owned()], lifetime).signed_by(&*SERVER_KEY, &issuer);
    fs::write(server.data.join("https.pem"), certificate.unwrap().pem()).unwrap();
}

fn authority(lifetime: Duration) -> CertificateParams {
    let mut authority = parameters(Vec::new(), lifetime);
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "an authority");
    authority
}

fn parameters(hosts: Vec<String>, lifetime: Duration) -> CertificateParams {
    let now = Duration::from_millis(Timestamp::now().0.unsigned_abs());
    let mut parameters = CertificateParams::new(hosts).unwrap();
    parameters.not_after = date_time_ymd(1970, 1, 1) + now + lifetime;
    parameters
}
