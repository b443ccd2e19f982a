//! Creates the HTTP client for a Nomad, which may have its own certificate authority and demand a
//! certificate.

use std::{path::Path, sync::Arc};

use knot_engine::{Error, Platform, error::EngineErrorExt as _, http_client};
use knot_input::{
    Invalid,
    outbound::{self, Outbound},
    pem,
};
use reqwest::{
    Certificate, Client, Identity, Url,
    dns::{Addrs, Name, Resolve, Resolving},
    redirect::Policy,
};

use crate::setting::InvalidSetting;

/// The certificates for connections to Nomad. By default, the machine's authorities are trusted.
#[derive(Clone, Default)]
pub struct Tls {
    authorities: Option<Vec<Certificate>>,
    identity: Option<Identity>,
    server_name: Option<String>,
}

impl Tls {
    /// Reads PEM files: the authorities to trust, and the client's certificate and key. `server_name` is
    /// the name in Nomad's certificate, if that is not the host of its address.
    ///
    /// # Errors
    /// A file cannot be read, or does not contain what it should.
    pub fn load(
        authorities: Option<&Path>,
        identity: Option<(&Path, &Path)>,
        server_name: Option<String>,
    ) -> Result<Self, InvalidSetting> {
        if let Some(name) = server_name.as_ref().filter(|name| !is_host_name(name)) {
            let why = format!("`{name}` must be a host name, such as server.global.nomad");
            return Err(InvalidSetting { key: "nomad.server_name", why });
        }
        let authorities = authorities.map(|path| certificates("nomad.ca_file", path));
        let identity = identity.map(|(certificate, key)| {
            let chain = pem::read_certificates(certificate).map_err(invalid("nomad.cert_file"))?;
            let private = pem::read_private_key(key).map_err(invalid("nomad.key_file"))?;
            Identity::from_pem((chain + &private).as_bytes()).map_err(|_| InvalidSetting {
                key: "nomad.key_file",
                why: format!("{} must contain an unencrypted private key as PEM", key.display()),
            })
        });
        Ok(Self {
            authorities: authorities.transpose()?,
            identity: identity.transpose()?,
            server_name,
        })
    }

    /// Returns a client for the Nomad at `address`, and the URL to request.
    pub(super) fn client(&self, address: &Url) -> Result<(Client, Url), Error> {
        let failed = |cause| Platform::Nomad.unknown("set up TLS", cause);
        let http = match self.authorities.clone() {
            Some(authorities) => http_client::trusting_only(way_to_nomad(), authorities),
            None => http_client::builder(way_to_nomad(), address.as_str()),
        };
        // WebSockets need HTTP/1.1.
        let mut http = http.redirect(Policy::none()).http1_only();
        let mut url = address.clone();
        if let Some(identity) = self.identity.clone() {
            http = http.identity(identity);
        }
        if let (Some(name), Some(host)) = (&self.server_name, address.host_str()) {
            // The client checks the certificate against the URL, so the name must be there.
            url.set_host(Some(name)).map_err(|error| failed(error.to_string()))?;
            http = http.no_proxy().dns_resolver(Arc::new(RealHost(format!("{host}:0"))));
        }
        Ok((http.build().map_err(|error| failed(knot_core::with_causes(&error)))?, url))
    }
}

/// Returns the settings without `outbound.proxy`: an engine is a part of the cluster, and jobs contain
/// secrets. The environment variables for a proxy still apply.
pub(super) fn way_to_nomad() -> Arc<Outbound> {
    let mut way = outbound::current();
    Arc::make_mut(&mut way).proxy = None;
    way
}

/// Resolves every name to the addresses of one host. Its port is 0, which stands for that of the URL.
struct RealHost(String);

impl Resolve for RealHost {
    fn resolve(&self, _: Name) -> Resolving {
        let host = self.0.clone();
        Box::pin(async move {
            let addresses: Addrs = Box::new(tokio::net::lookup_host(host).await?);
            Ok(addresses)
        })
    }
}

/// Returns whether a client would resolve a name. It would connect to an IP address directly.
fn is_host_name(name: &str) -> bool {
    let url = Url::parse(&format!("https://{name}"));
    url.is_ok_and(|url| url.domain().is_some_and(|domain| domain.eq_ignore_ascii_case(name)))
}

fn invalid(key: &'static str) -> impl Fn(Invalid) -> InvalidSetting {
    move |error| InvalidSetting { key, why: error.to_string() }
}

fn certificates(key: &'static str, path: &Path) -> Result<Vec<Certificate>, InvalidSetting> {
    let pem = pem::read_certificates(path).map_err(invalid(key))?;
    let all = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|all| !all.is_empty());
    let why = format!("{} must contain certificates as PEM", path.display());
    all.ok_or(InvalidSetting { key, why })
}
