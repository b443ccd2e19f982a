//! Pulls a Feature from an OCI registry: its token, its manifest and its layer.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use knot_engine::RegistryAuth;
use knot_facts::failure::Failure;
use reqwest::{StatusCode, Url, header};
use serde_json::Value;

use super::{
    archive::digest,
    http::{self, Http, quote},
};

/// Maximum size of a manifest, and of the response with a token, in bytes.
const MAX_DOCUMENT: usize = 1 << 20;
/// The media type of the configuration in a Feature's manifest.
const FEATURE: &str = "application/vnd.devcontainers";

pub(super) struct Registries {
    logins: BTreeMap<String, RegistryAuth>,
    /// The base URL of each registry so far, by host.
    bases: BTreeMap<String, Url>,
}

/// The requests for one repository of a registry.
struct Session<'a> {
    http: &'a mut Http,
    base: Url,
    repository: &'a str,
    /// The user's login, as the header `authorization`.
    login: Option<String>,
    /// The header that the registry has asked for.
    authorization: Option<String>,
}

impl Registries {
    pub(super) fn new(logins: BTreeMap<String, RegistryAuth>) -> Self {
        Self { logins, bases: BTreeMap::new() }
    }

    /// Returns the digest of a Feature's manifest, and its archive of at most `limit` bytes.
    pub(super) async fn pull(
        &mut self,
        http: &mut Http,
        host: &str,
        repository: &str,
        reference: &str,
        limit: usize,
    ) -> Result<(String, Bytes), Failure> {
        let base = self.base(http, host).await?;
        let login = self.logins.get(host).map(|RegistryAuth { user, password }| {
            format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
        });
        let mut session = Session { http, base, repository, login, authorization: None };
        let manifest = session.get("manifests", reference, MAX_DOCUMENT).await?;
        let parsed: Value = serde_json::from_slice(&manifest).unwrap_or_default();
        let text = |pointer: &str| parsed.pointer(pointer).and_then(Value::as_str);
        let is_digest = |text: &&str| {
            text.strip_prefix("sha256:")
                .is_some_and(|hex| hex.len() == 64 && hex.bytes().all(|c| c.is_ascii_hexdigit()))
        };
        let layer = text("/layers/0/digest")
            .filter(is_digest)
            .filter(|_| text("/config/mediaType") == Some(FEATURE));
        let layer = layer.ok_or_else(|| {
            Failure(format!(
                "{host} has something else than a Feature under this name; check the id"
            ))
        })?;
        Ok((digest(&manifest), session.get("blobs", layer, limit).await?))
    }

    /// Returns the URL of a registry. As in Docker, one on loopback may speak plain HTTP.
    async fn base(&mut self, http: &mut Http, host: &str) -> Result<Url, Failure> {
        if let Some(base) = self.bases.get(host) {
            return Ok(base.clone());
        }
        let name = if host == "docker.io" { "registry-1.docker.io" } else { host };
        let mut base = Url::parse(&format!("https://{name}/v2/"))?;
        if knot_engine::http_client::is_loopback(&base) {
            // A server that expects TLS closes the connection, or answers 400.
            let plain = Url::parse(&format!("http://{name}/v2/"))?;
            match http.get(&plain, &plain, None).await {
                Ok(response) if response.status() != StatusCode::BAD_REQUEST => base = plain,
                Ok(_) => {}
                Err(Failure(first)) => {
                    let both = |Failure(why)| Failure(format!("{why} (without TLS: {first})"));
                    http.get(&base, &base, None).await.map_err(both)?;
                }
            }
        }
        self.bases.insert(host.to_owned(), base.clone());
        Ok(base)
    }
}

impl Session<'_> {
    /// Gets a manifest or a blob. If `reference` is a digest, the content must have it.
    async fn get(&mut self, kind: &str, reference: &str, limit: usize) -> Result<Bytes, Failure> {
        let url = self.base.join(&format!("./{}/{kind}/{reference}", self.repository))?;
        let mut response = self.http.get(&self.base, &url, self.authorization.as_deref()).await?;
        // Only the registry itself may say where the login goes.
        if response.status() == StatusCode::UNAUTHORIZED && response.url().origin() == url.origin()
        {
            let challenge = response
                .headers()
                .get(header::WWW_AUTHENTICATE)
                .and_then(|value| value.to_str().ok());
            let challenge = challenge.unwrap_or_default().to_owned();
            self.authorization = self.authorize(&challenge).await?;
            if self.authorization.is_some() {
                response = self.http.get(&self.base, &url, self.authorization.as_deref()).await?;
            }
        }
        let body = self.http.body(response, limit).await?;
        if reference.starts_with("sha256:") && digest(&body) != reference {
            let (host, actual) = (http::host(&self.base), digest(&body));
            return Err(Failure(format!(
                "{host} sent content with the digest {actual} instead of {reference}; \
                 do not trust it, and tell the registry's operator"
            )));
        }
        Ok(body)
    }

    /// Returns the header that answers a challenge, if there is one.
    async fn authorize(&mut self, challenge: &str) -> Result<Option<String>, Failure> {
        let (scheme, parameters) = challenge.trim().split_once(' ').unwrap_or((challenge, ""));
        if !scheme.eq_ignore_ascii_case("bearer") {
            return Ok(self.login.clone());
        }
        let host = http::host(&self.base);
        let realm = parameter(parameters, "realm").and_then(|realm| Url::parse(&realm).ok());
        let mut url = realm.ok_or_else(|| {
            Failure(format!("{host} names no valid address for tokens: {}", quote(challenge)))
        })?;
        url.query_pairs_mut()
            .extend_pairs(parameter(parameters, "service").map(|service| ("service", service)))
            .append_pair("scope", &format!("repository:{}:pull", self.repository));
        let response = self.http.get(&self.base, &url, self.login.as_deref()).await?;
        let body: Value = serde_json::from_slice(&self.http.body(response, MAX_DOCUMENT).await?)
            .unwrap_or_default();
        let token = ["token", "access_token"]
            .into_iter()
            .find_map(|key| body.get(key)?.as_str().filter(|token| !token.is_empty()));
        let token = token
            .ok_or_else(|| Failure(format!("{host} gave no token; check your login for it")))?;
        Ok(Some(format!("Bearer {token}")))
    }
}

/// Returns a parameter of a challenge. A value in quotes can have commas.
fn parameter(parameters: &str, name: &str) -> Option<String> {
    let mut is_quoted = false;
    let ends_parameter = |c: char| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    };
    let mut pairs = parameters.split(ends_parameter).filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"').to_owned())
}
