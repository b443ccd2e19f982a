//! Git LFS through the git gate.
//!
//! A host answers a batch with addresses and headers, which often contain the token. So the space gets only
//! addresses of the gate. For each transfer the gate asks the host again, because another server may have seen the batch.

use std::{collections::BTreeMap, slice};

use bytes::Bytes;
use hyper::{Request, body::Incoming};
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
    host::{Hosts, Refusal, read, send, with_body},
    route::Object,
};

/// The content type of messages.
pub(super) const JSON: &str = "application/vnd.git-lfs+json";
/// The content type of files.
pub(super) const BINARY: &str = "application/octet-stream";
/// The message that replaces a host's own error about a file.
const MISSING: &str = "the git host lacks or refuses this file";
/// Maximum number of files in a batch. Git LFS sends 100 by default.
const MAX_OBJECTS: usize = 1_000;

#[derive(Deserialize)]
struct Batch {
    operation: String,
    objects: Vec<Object>,
}

#[derive(Deserialize)]
struct Offers {
    objects: Vec<Offer>,
}

/// A host's answer about one file. An upload has no actions if the host has the file.
#[derive(Deserialize)]
struct Offer {
    oid: String,
    authenticated: Option<bool>,
    actions: Option<BTreeMap<String, Action>>,
    error: Option<Failure>,
}

#[derive(Deserialize)]
struct Action {
    href: String,
    header: Option<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct Failure {
    code: u16,
}

/// The files of one repository.
pub(super) struct Lfs<'a> {
    pub(super) hosts: &'a Hosts,
    pub(super) access: &'a Access,
}

impl Lfs<'_> {
    pub(super) async fn batch(&self, request: Request<Incoming>) -> Result<Body, Refusal> {
        let unknown = || Refusal::denied("the git gate does not understand this batch of Git LFS");
        let gate = request.headers().get(HOST).and_then(|host| host.to_str().ok()?.parse().ok());
        let gate: std::net::SocketAddr = gate.ok_or_else(unknown)?;
        let bytes = read(Body::wrap(request.into_body())).await?;
        let Batch { operation, objects } = serde_json::from_slice(&bytes).map_err(|_| unknown())?;
        let operation = operation.as_str();
        if !matches!(operation, "download" | "upload")
            || objects.len() > MAX_OBJECTS
            || !objects.iter().all(|object| is_id(&object.oid))
        {
            return Err(unknown());
        }
        let offers = self.ask(operation, &objects).await?;
        let base = format!("http://{gate}/{}", self.objects_url().replacen("://", "/", 1));
        let answer = |Object { oid, size }: &Object| {
            let code = match offers.iter().find(|offer| offer.oid == *oid) {
                None => 404,
                Some(Offer { error: Some(Failure { code }), .. }) => *code,
                Some(offer) if offer.action(operation).is_none() => {
                    return json!({"oid": oid, "size": size});
                }
                Some(_) => {
                    let actions = json!({operation: {"href": format!("{base}/{oid}/{size}")}});
                    return json!({"oid": oid, "size": size, "authenticated": true, "actions": actions});
                }
            };
            json!({"oid": oid, "size": size, "error": {"code": code, "message": MISSING}})
        };
        let objects: Vec<Value> = objects.iter().map(answer).collect();
        Ok(json!({"transfer": "basic", "objects": objects}).to_string().into())
    }

    pub(super) async fn download(&self, object: &Object) -> Result<Body, Refusal> {
        let offer = self.offer("download", object).await?;
        let action = offer.action("download").ok_or_else(|| Refusal::failed(MISSING))?;
        let request = self.follow(&offer, action, Method::GET, None).await?;
        Ok(send(request, "").await?.into())
    }

    pub(super) async fn upload(&self, object: &Object, content: Incoming) -> Result<Body, Refusal> {
        let offer = self.offer("upload", object).await?;
        if let Some(action) = offer.action("upload") {
            let request = self.follow(&offer, action, Method::PUT, Some(BINARY)).await?;
            send(with_body(request, Bytes::new(), content), "").await?;
        }
        if let Some(action) = offer.action("verify") {
            let request = self.follow(&offer, action, Method::POST, Some(JSON)).await?;
            send(request.json(object), "").await?;
        }
        Ok(Body::from(""))
    }

    fn objects_url(&self) -> String {
        let url = self.access.url.to_string();
        format!("{}.git/info/lfs/objects", url.strip_suffix(".git").unwrap_or(&url))
    }

    async fn offer(&self, operation: &str, object: &Object) -> Result<Offer, Refusal> {
        let offer = self.ask(operation, slice::from_ref(object)).await?.pop();
        offer.filter(|offer| offer.error.is_none()).ok_or_else(|| Refusal::failed(MISSING))
    }

    async fn ask(&self, operation: &str, objects: &[Object]) -> Result<Vec<Offer>, Refusal> {
        if operation != "download" {
            self.access.branches.clone().map_err(Refusal::denied)?;
        }
        let url = format!("{}/batch", self.objects_url());
        let batch = json!({"operation": operation, "transfers": ["basic"], "objects": objects});
        let request = self.hosts.signed(self.access, Method::POST, &url).await?;
        let response =
            send(request.header(ACCEPT, JSON).header(CONTENT_TYPE, JSON).json(&batch), "").await?;
        // The parser's error could quote the token.
        let offers =
            serde_json::from_slice::<Offers>(&read(response.into()).await?).map_err(|_| {
                Refusal::failed("the git host does not speak Git LFS: check its settings")
            })?;
        Ok(offers.objects)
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

impl Offer {
    fn action(&self, name: &str) -> Option<&Action> {
        self.actions.as_ref()?.get(name)
    }
}

impl Action {
    fn headers(&self, kind: Option<&'static str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if let Some(kind) = kind {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
            headers.insert(ACCEPT, HeaderValue::from_static(JSON));
        }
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
