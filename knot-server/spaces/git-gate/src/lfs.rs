//! Git LFS through the git gate.
//!
//! A host answers a batch with addresses and headers, which often contain the token. So the space gets only
//! addresses of the gate. Each has a header with the host's offer, sealed for this space and this transfer. So any
//! server can serve the transfer, without a second batch, and without memory for offers.

use std::slice;

use bytes::Bytes;
use hyper::body::{Body as _, Incoming};
use knot_core::{
    id::Id,
    model::Space,
    secrets::{Keyring, Sealed, SecretLocation},
};
use reqwest::{
    Body, Method, RequestBuilder,
    header::{
        ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName,
        HeaderValue, TRANSFER_ENCODING,
    },
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    access::Access,
    commands::is_id,
    host::{Hosts, Refusal, check, read, send, with_body},
    offers::{self, Action, MISSING, OFFER, Object, Offer},
    record::Subject,
};

/// The content type of messages.
pub(super) const JSON: &str = "application/vnd.git-lfs+json";
/// The content type of files.
pub(super) const BINARY: &str = "application/octet-stream";
/// Maximum number of files in a batch. Git LFS sends 100 by default.
const MAX_OBJECTS: usize = 1_000;

#[derive(Deserialize)]
struct Batch {
    operation: String,
    objects: Vec<Object>,
}

/// One request for the files of a repository.
pub(super) struct Lfs<'a> {
    pub(super) keyring: &'a Keyring,
    pub(super) space: Id<Space>,
    pub(super) hosts: &'a Hosts,
    pub(super) access: &'a Access,
    pub(super) headers: &'a HeaderMap,
}

impl Lfs<'_> {
    pub(super) async fn batch(&self, body: Incoming) -> Result<Body, Refusal> {
        let unknown = || Refusal::denied("the git gate does not understand this batch of Git LFS");
        let gate = self.headers.get(HOST).and_then(|host| host.to_str().ok()?.parse().ok());
        let gate: std::net::SocketAddr = gate.ok_or_else(unknown)?;
        let bytes = read(Body::wrap(body)).await?;
        let Batch { operation, objects } = serde_json::from_slice(&bytes).map_err(|_| unknown())?;
        let operation = operation.as_str();
        if !matches!(operation, "download" | "upload")
            || objects.len() > MAX_OBJECTS
            || !objects.iter().all(|object| is_id(&object.oid))
        {
            return Err(unknown());
        }
        let offered = self.ask(operation, &objects).await?;
        let base =
            format!("http://{gate}/{}/info/lfs/objects", self.address().replacen("://", "/", 1));
        let answer = |object: &Object| {
            let seal = |offer: &Offer| self.seal(operation, object, offer).unwrap_or_default();
            offers::answer(&offered, operation, object, &base, seal)
        };
        let objects: Vec<Value> = objects.iter().map(answer).collect();
        Ok(json!({"transfer": "basic", "objects": objects}).to_string().into())
    }

    pub(super) async fn download(&self, object: &Object) -> Result<Body, Refusal> {
        let offer = self.offer("download", object).await?;
        let action = offer.action("download").ok_or_else(|| Refusal::failed(MISSING))?;
        let request = self.follow(&offer, action, Method::GET, None).await?;
        Ok(self.hosts.download(self.access, request).await?.into())
    }

    pub(super) async fn upload(
        &self,
        object: &Object,
        content: Incoming,
        subject: &mut Subject,
    ) -> Result<Body, Refusal> {
        // The journal must have the size of what leaves the space.
        if content.size_hint().exact() != Some(object.size) {
            return Err(Refusal::denied(
                "the upload's length differs from the size of its file: add the file again",
            ));
        }
        let offer = self.offer("upload", object).await?;
        if let Some(action) = offer.action("upload") {
            let request = self.follow(&offer, action, Method::PUT, Some(BINARY)).await?;
            *subject = Subject::Upload(object.clone());
            send(with_body(request, Bytes::new(), content), "").await?;
        }
        if let Some(action) = offer.action("verify") {
            let request = self.follow(&offer, action, Method::POST, Some(JSON)).await?;
            send(request.json(object), "").await?;
        }
        Ok(Body::from(""))
    }

    /// Returns the repository's address for Git LFS, which always ends in `.git`.
    fn address(&self) -> String {
        let url = self.access.url.to_string();
        format!("{}.git", url.strip_suffix(".git").unwrap_or(&url))
    }

    /// Returns the name that an offer is sealed for. No field of a space has a name like this.
    fn transfer(&self, operation: &str, Object { oid, size }: &Object) -> String {
        format!("git-lfs {operation} {oid} {size} {}", self.access.url)
    }

    fn seal(&self, operation: &str, object: &Object, offer: &Offer) -> Option<String> {
        let field = self.transfer(operation, object);
        let location = SecretLocation { doc: self.space.into(), field: &field };
        Some(self.keyring.seal(location, &serde_json::to_vec(offer).ok()?).ok()?.to_string())
    }

    fn open(&self, operation: &str, object: &Object) -> Option<Offer> {
        let sealed: Sealed = self.headers.get(OFFER)?.to_str().ok()?.parse().ok()?;
        let field = self.transfer(operation, object);
        let location = SecretLocation { doc: self.space.into(), field: &field };
        serde_json::from_slice(self.keyring.open(location, &sealed).ok()?.expose()).ok()
    }

    async fn offer(&self, operation: &str, object: &Object) -> Result<Offer, Refusal> {
        if let Some(offer) = self.open(operation, object) {
            return Ok(offer);
        }
        // The server that has answered the batch may have a data key that has not arrived here.
        let offer = self.ask(operation, slice::from_ref(object)).await?.pop();
        offer.filter(|offer| offer.error.is_none()).ok_or_else(|| Refusal::failed(MISSING))
    }

    async fn ask(&self, operation: &str, objects: &[Object]) -> Result<Vec<Offer>, Refusal> {
        if operation != "download" {
            self.access.branches.clone().map_err(Refusal::denied)?;
        }
        let batch = json!({"operation": operation, "transfers": ["basic"], "objects": objects});
        let (path, body) = ("/info/lfs/objects/batch", Some(Bytes::from(batch.to_string())));
        let (_, response) =
            self.hosts.follow(self.access, self.address(), path, headers_for(JSON), body).await?;
        let response = check(response, "")?;
        offers::parse(&read(response.into()).await?).ok_or_else(|| {
            Refusal::failed("the git host does not speak Git LFS: check its settings")
        })
    }

    /// Begins the request that a host has asked for. `kind` is the default type of its content.
    async fn follow(
        &self,
        offer: &Offer,
        action: &Action,
        method: Method,
        kind: Option<&'static str>,
    ) -> Result<RequestBuilder, Refusal> {
        let headers = action.headers(kind);
        let request = match offer.authenticated == Some(true) || headers.contains_key(AUTHORIZATION)
        {
            true => self.hosts.unsigned(self.access, method, &action.href).await?,
            false => self.hosts.signed(self.access, method, &action.href).await?,
        };
        Ok(request.headers(headers))
    }
}

impl Action {
    fn headers(&self, kind: Option<&'static str>) -> HeaderMap {
        let mut headers = kind.map(headers_for).unwrap_or_default();
        for (name, value) in self.header.iter().flatten() {
            if let (Ok(name), Ok(value)) =
                (name.parse::<HeaderName>(), value.parse::<HeaderValue>())
                && ![HOST, CONTENT_LENGTH, TRANSFER_ENCODING].contains(&name)
            {
                headers.insert(name, value);
            }
        }
        headers
    }
}

/// Returns the headers of a request with this type of content.
fn headers_for(kind: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(ACCEPT, HeaderValue::from_static(JSON));
    headers
}
