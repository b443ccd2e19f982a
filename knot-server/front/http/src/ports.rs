//! Ports of spaces over HTTP: checks who may open a port, signs browsers in to it, and proxies
//! requests to the space. `docs/src/decisions/web-and-ssh.md` gives the reasons for the design.
//!
//! Each port has its own host name under the configured domain, such as `8080--dev--anna`. Without
//! a domain, ports are served by path on a separate listener. A port never shares an origin with
//! knot's own pages and API, and knot's cookies and tokens never reach a space.

pub mod check;
pub mod editor;
pub mod enter;
pub mod follow;
mod handler;
mod headers;
mod limits;
mod moved;
mod origins;
mod pages;
mod pool;
mod proxy;
mod request;
pub mod resolve;
mod revocable;
pub mod sharing;
pub mod space_to_space;
mod start;
mod upload;

use axum::{
    Router,
    extract::{Request, State},
    http::{header::HOST, uri::Authority},
    response::Response,
    routing::any,
};
use knot_server_state::app::{App, ports::address};

use self::{handler::Ports, request::PortRequest};
use crate::steps::Next;

/// The ports that the HTTP address serves, by their host names.
pub struct Hosts {
    ports: Ports,
    domain: String,
}

impl Hosts {
    /// Returns `None` if ports have no domain.
    pub fn of(app: &App) -> Option<Self> {
        Some(Self { domain: app.ports()?.domain.clone()?, ports: Ports::new(app.clone()) })
    }
}

/// Passes a request to a port if it has a port's host name, and otherwise to `next`.
pub async fn dispatch(hosts: Option<&Hosts>, request: Request, next: impl Next) -> Response {
    let label = hosts.and_then(|hosts| address::below(host(&request)?, &hosts.domain));
    match hosts.zip(label.map(str::to_owned)) {
        Some((hosts, label)) => {
            Box::pin(hosts.ports.visit(PortRequest::by_host(&label), request)).await
        }
        None => next.run(request).await,
    }
}

/// Returns the router for the separate listener for ports, which serves them by host name and by
/// path.
pub fn apart(app: &App) -> Router {
    let domain = app.ports().and_then(|settings| settings.domain.clone());
    Router::new().fallback(any(by_path)).with_state((Ports::new(app.clone()), domain))
}

async fn by_path(
    State((ports, domain)): State<(Ports, Option<String>)>,
    request: Request,
) -> Response {
    let label =
        domain.and_then(|domain| address::below(host(&request)?, &domain).map(str::to_owned));
    let target = match label {
        Some(label) => PortRequest::by_host(&label),
        None => PortRequest::by_path(request.uri().path()),
    };
    ports.visit(target, request).await
}

/// Returns the host and port that a request was sent to.
fn host(request: &Request) -> Option<&str> {
    let authority = request.uri().authority().map(Authority::as_str);
    authority.or_else(|| request.headers().get(HOST)?.to_str().ok())
}
