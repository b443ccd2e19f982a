//! Finds a server that responds, after a connection was lost for an unknown reason.
//!
//! The server may be frozen, also behind a load balancer, or this machine may be in another network now. Trying one
//! way after the other would cost seconds for each, so the client probes all of them at once.

use std::future::ready;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use reqwest::header::HeaderMap;

use super::Client;
use super::connections::{ROUTE_HEADER, random_route};
use super::watchdog::ask_livez_on;
use crate::address::Address;

/// Number of further routes to probe. If one of three servers is frozen, all lead there once in 2,000 searches.
const ROUTES: usize = 7;

/// Time limit for a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Client {
    /// Uses new connections from now on, and the server that responds first, if any does.
    pub(crate) async fn find_responding(&self) {
        self.http.renew();
        let current = self.shared.endpoints.borrow().current().cloned();
        if let Some(current) = current {
            self.discover_records(&current, self.shared.last_peer.get()).await;
        }
        let addresses = self.shared.endpoints.borrow().order();
        let shared = addresses.iter().find(|one| self.shared.endpoints.borrow().may_reroute(one));
        let mut ways = Vec::from_iter(addresses.iter().map(|one| (one, self.http.route())));
        ways.extend(shared.into_iter().flat_map(|one| [(); ROUTES].map(|()| (one, new_route()))));
        let probes: FuturesUnordered<_> =
            ways.into_iter().map(|(address, route)| self.probe_way(address, route)).collect();
        let Some((address, route)) = probes.filter_map(ready).next().await else { return };
        if let Some(route) = route.get(ROUTE_HEADER) {
            self.http.set_route(route.clone());
        }
        self.silent.forget(&address);
        if self.shared.endpoints.borrow_mut().prefer(&address) {
            self.shared.failed_over.set(true);
        }
    }

    /// Returns the address and the route, if a server responds there.
    async fn probe_way(&self, address: &Address, route: HeaderMap) -> Option<(Address, HeaderMap)> {
        let is_live = ask_livez_on(&self.http, address, route.clone(), PROBE_TIMEOUT).await.ok()?;
        is_live.then(|| (address.clone(), route))
    }
}

fn new_route() -> HeaderMap {
    let mut route = HeaderMap::new();
    route.insert(ROUTE_HEADER, random_route());
    route
}
