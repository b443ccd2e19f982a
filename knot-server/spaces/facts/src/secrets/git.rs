//! The git gate: serves the repositories of a confined token to its spaces, and adds the owner's git token.
//!
//! It runs in each server, and an agent passes git's connections to it. Everything on them may be hostile. The gate
//! builds each request to a git host itself, and checks the rights again for each one.

mod access;
mod branches;
mod commands;
mod host;
mod lfs;
mod push;
mod route;

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use knot_core::{
    agent::gate_events::{Event, PushOutcome},
    id::Id,
    model::Space,
    secrets::Keyring,
};
use knot_input::repository::Url;
use parking_lot::Mutex;
use reqwest::{Body, RequestBuilder};
use serde_json::json;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{sleep, timeout},
};

pub(super) use self::access::admit;
use self::{
    access::Access,
    host::{Hosts, Refusal, send, with_body},
    lfs::Lfs,
    route::{RECEIVE_PACK, Route, UPLOAD_PACK},
};
pub use self::{
    access::{specificity, tokens_for},
    branches::{Branches, branches},
    commands::{is_pattern, matches_pattern},
};

/// How long one connection may last. The clone of a space has the same limit.
const MAX_DURATION: Duration = Duration::from_secs(3_600);
/// How often a running transfer checks its rights.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a connection's buffer in each direction, and of the head of a request, in bytes.
const MAX_BUFFER: usize = 128 << 10;

/// Receives the fetches, pushes and refusals of one space.
#[derive(Clone)]
pub struct Recorder(Arc<dyn Fn(Event) + Send + Sync>);

impl Recorder {
    /// Passes each event to a function, which must not block.
    pub fn new(record: impl Fn(Event) + Send + Sync + 'static) -> Self {
        Self(Arc::new(record))
    }

    fn note(&self, event: Event) {
        (self.0)(event);
    }
}

/// Serves one HTTP connection of a space's git, until it ends or loses its rights.
pub fn serve(
    keyring: Keyring,
    space: Id<Space>,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    record: Recorder,
) -> BoxFuture<'static, ()> {
    let gate =
        Arc::new(Gate { keyring, space, record, hosts: Hosts::default(), used: Mutex::default() });
    let watched = Arc::clone(&gate);
    let service = service_fn(move |request: Request<Incoming>| Arc::clone(&gate).respond(request));
    let connection: BoxFuture<'static, hyper::Result<()>> = Box::pin(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .max_buf_size(MAX_BUFFER)
            .serve_connection(TokioIo::new(stream), service),
    );
    Box::pin(async move {
        tokio::select! {
            _ = timeout(MAX_DURATION, connection) => {}
            () = watched.withdrawn() => {}
        }
    })
}

/// The state of one connection.
struct Gate {
    keyring: Keyring,
    space: Id<Space>,
    record: Recorder,
    hosts: Hosts,
    /// The repository of the last request that was allowed.
    used: Mutex<Option<Url>>,
}

impl Gate {
    fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        Box::pin(async move {
            let path = request.uri().path().to_owned();
            let is_lfs = path.contains("/info/lfs/");
            let parsed = route::parse(request.method(), request.uri());
            let begins_push = matches!(parsed, Some((_, Route::Refs(RECEIVE_PACK))));
            let (repository, result) = match parsed {
                Some((url, route)) => (url.to_string(), self.pass_on(url, route, request).await),
                None => (
                    path,
                    Err(Refusal::denied("the git gate serves only fetches, pushes and Git LFS")),
                ),
            };
            Ok(result
                .unwrap_or_else(|refusal| self.refuse(repository, refusal, is_lfs, begins_push)))
        })
    }

    async fn pass_on(
        &self,
        url: Url,
        route: Route,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Refusal> {
        let access = &Access::of(&self.keyring, self.space, &url).map_err(Refusal::denied)?;
        *self.used.lock() = Some(url);
        let files = Lfs { hosts: &self.hosts, access };
        Ok(match route {
            Route::Refs(service) => self.list_refs(access, service, request.headers()).await?,
            Route::Fetch => {
                let kind = "application/x-git-upload-pack-result";
                let outer = with_options(self.post(access, UPLOAD_PACK).await?, request.headers());
                let outer = with_body(outer, Bytes::new(), request.into_body());
                response(kind, send(outer, kind).await?.into())
            }
            Route::Push => {
                let outer = self.post(access, RECEIVE_PACK).await?;
                response(
                    push::RESULT,
                    push::serve(access, outer, request.into_body(), &self.record).await?,
                )
            }
            Route::Batch => response(lfs::JSON, files.batch(request).await?),
            Route::Download(object) => response(lfs::BINARY, files.download(&object).await?),
            Route::Upload(object) => {
                response(lfs::BINARY, files.upload(&object, request.into_body()).await?)
            }
            // With this status, Git LFS continues without locks.
            Route::Locks => {
                return Err(Refusal(StatusCode::NOT_FOUND, "the git gate has no locks".to_owned()));
            }
        })
    }

    async fn list_refs(
        &self,
        access: &Access,
        service: &str,
        headers: &HeaderMap,
    ) -> Result<Response<Body>, Refusal> {
        if service == RECEIVE_PACK {
            access.branches.clone().map_err(Refusal::denied)?;
        }
        let url = format!("{}/info/refs?service={service}", access.url);
        let kind = format!("application/x-{service}-advertisement");
        let outer = self.hosts.signed(access, Method::GET, &url).await?;
        let refs = send(with_options(outer, headers), &kind).await?;
        if service == UPLOAD_PACK {
            self.record.note(Event::Fetched(access.url.to_string()));
        }
        Ok(response(&kind, refs.into()))
    }

    async fn post(&self, access: &Access, service: &str) -> Result<RequestBuilder, Refusal> {
        let url = format!("{}/{service}", access.url);
        let request = self.hosts.signed(access, Method::POST, &url).await?;
        Ok(request
            .header(CONTENT_TYPE, format!("application/x-{service}-request"))
            .header(ACCEPT, format!("application/x-{service}-result")))
    }

    fn refuse(
        &self,
        repository: String,
        Refusal(status, why): Refusal,
        is_lfs: bool,
        begins_push: bool,
    ) -> Response<Body> {
        let message = format!("knot: {why}");
        if begins_push {
            // git has named no reference yet.
            self.record.note(Event::Push {
                repository,
                reference: String::new(),
                old: String::new(),
                new: String::new(),
                outcome: PushOutcome::Refused(why),
            });
        } else if status != StatusCode::NOT_FOUND {
            self.record.note(Event::GitRefused { repository, why });
        }
        let mut refusal = match is_lfs {
            true => response(lfs::JSON, json!({"message": message}).to_string().into()),
            false => response("text/plain; charset=utf-8", (message + "\n").into()),
        };
        *refusal.status_mut() = status;
        refusal
    }

    /// Returns when the space may no longer use the repository of its last request.
    async fn withdrawn(&self) {
        loop {
            sleep(RECHECK_INTERVAL).await;
            let used = self.used.lock().clone();
            if used.is_some_and(|url| Access::of(&self.keyring, self.space, &url).is_err()) {
                return;
            }
        }
    }
}

/// Copies the only headers that a space chooses. A push has none: the host must read the same bytes as the gate.
fn with_options(mut request: RequestBuilder, headers: &HeaderMap) -> RequestBuilder {
    for (name, value) in [("git-protocol", "version=2"), ("content-encoding", "gzip")] {
        if headers.get(name).is_some_and(|sent| sent == value) {
            request = request.header(name, value);
        }
    }
    request
}

fn response(kind: &str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    if let Ok(kind) = HeaderValue::from_str(kind) {
        response.headers_mut().insert(CONTENT_TYPE, kind);
    }
    response
}
