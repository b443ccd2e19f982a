//! Reaches the other servers behind a load balancer.
//!
//! The balancers of the book hash a client's address together with its *route*, a number in a
//! header. Nothing shows where a route leads, so the client probes random ones with a quick read.

use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use knot_api::{CAUSALITY_HEADER, Space, routes};
use reqwest::header::{AUTHORIZATION, HeaderValue};
use reqwest::{Method, Request};
use tokio::time::{Instant, timeout};

use super::connections::{ROUTE_HEADER, random_route};
use super::retry::Need;
use super::{Client, DISCOVERY_TIMEOUT};
use crate::address::Address;

/// Maximum number of routes that one search probes. If one of three servers is useful, about one
/// search in 17,000 misses it.
const MAX_PROBES: usize = 24;

/// Number of concurrent probes, so that a frozen server does not hold up the search.
const CONCURRENT_PROBES: usize = 4;

/// Time limit for one probe of a search.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which a failed search is not repeated.
const SEARCH_PAUSE: Duration = Duration::from_secs(3);

impl Client {
    /// Looks behind an address for a server that has what a request needs, and uses that server from
    /// now on. Returns whether it has found one.
    pub(super) async fn find_route(
        &self,
        address: &Address,
        need: Need,
        request: &Request,
    ) -> bool {
        let Some(question) = question(address, need, request) else { return false };
        let has_just_failed = self
            .shared
            .failed_search
            .borrow()
            .as_ref()
            .is_some_and(|(url, at)| url == question.url() && at.elapsed() < SEARCH_PAUSE);
        if has_just_failed || !self.shared.endpoints.borrow().may_reroute(address) {
            return false;
        }
        let probes =
            stream::iter(0..MAX_PROBES).map(|_| self.probe_route(address, need, &question));
        let mut useful =
            pin!(probes.buffer_unordered(CONCURRENT_PROBES).filter_map(std::future::ready));
        let Ok(Some(route)) = timeout(DISCOVERY_TIMEOUT, useful.next()).await else {
            *self.shared.failed_search.borrow_mut() =
                Some((question.url().clone(), Instant::now()));
            return false;
        };
        self.http.set_route(route);
        self.shared.endpoints.borrow_mut().prefer(address);
        self.shared.failed_over.set(true);
        true
    }

    /// Asks the server that has received a request whether it reaches the home of the request's space.
    pub(super) async fn reaches_home(&self, server: &Address, request: &Request) -> Option<bool> {
        self.meets_need(server, Need::Home, question(server, Need::Home, request)?).await
    }

    /// Returns a random route, if its server meets the need.
    async fn probe_route(
        &self,
        address: &Address,
        need: Need,
        question: &Request,
    ) -> Option<HeaderValue> {
        let (route, mut question) = (random_route(), question.try_clone()?);
        question.headers_mut().insert(ROUTE_HEADER, route.clone());
        *question.timeout_mut() = Some(PROBE_TIMEOUT);
        self.meets_need(address, need, question).await?.then_some(route)
    }

    /// Sends a question. Ignores the causality token of the response, since the user sees none of it.
    async fn meets_need(&self, server: &Address, need: Need, question: Request) -> Option<bool> {
        let mut response = self.http.execute(server, question).await.ok()?;
        response.extensions_mut().insert(self.shared.watchdogs.watch(server));
        let is_success = response.status().is_success();
        let body = self.body(response).await.ok()?;
        match need {
            Need::Home => Some(serde_json::from_slice::<Space>(&body).ok()?.home_reachable),
            Need::Readiness | Need::Changes => Some(is_success),
        }
    }
}

/// Returns a read that shows whether a server meets the need of a request. It takes the request's route.
fn question(server: &Address, need: Need, request: &Request) -> Option<Request> {
    let url = match need {
        Need::Home => server.space_of(request.url())?,
        Need::Readiness => server.page("/readyz"),
        // Without `prefer`, a server refuses this read if it is behind.
        Need::Changes => server.api(&routes::GET_ACCOUNT.at([])).ok()?,
    };
    let mut question = Request::new(Method::GET, url);
    *question.timeout_mut() = Some(DISCOVERY_TIMEOUT);
    for (name, value) in request.headers() {
        let is_needed = name == ROUTE_HEADER
            || name == AUTHORIZATION && need != Need::Readiness
            || name == CAUSALITY_HEADER && need == Need::Changes;
        if is_needed {
            question.headers_mut().insert(name, value.clone());
        }
    }
    Some(question)
}
