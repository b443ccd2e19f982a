//! Finds a way around a server that responds, but cannot serve a request.
//!
//! A server that reaches a space's home has the last word about that space. Any other server would
//! only make the user wait again, or lead to a copy that a recovery has replaced.

use std::net::IpAddr;
use std::time::Duration;

use knot_api::{Space, routes};
use reqwest::{Request, header::AUTHORIZATION};
use tokio::{net::lookup_host, time::timeout};

use super::{Client, DISCOVERY_TIMEOUT};
use crate::address::Address;

/// Time limit for resolving a name again that has just been resolved.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Tries the next server first from now on, if the current one cannot reach the home of a space.
    pub(crate) async fn leave_if_cut_off(&self, space: &str) {
        let target = routes::GET_SPACE.at([space]);
        let shown = timeout(DISCOVERY_TIMEOUT, self.get::<Space>(&target)).await;
        if matches!(shown, Ok(Ok(shown)) if !shown.value.home_reachable) {
            self.leave().await;
        }
    }

    /// Tries the next server first from now on. Returns whether there is one.
    pub(crate) async fn leave(&self) -> bool {
        let Some(current) = self.endpoints.borrow().current().cloned() else { return false };
        self.discover_records(&current, self.last_peer.get()).await;
        let mut others: Vec<_> = self.endpoints.borrow().order().into_iter().skip(1).collect();
        self.silent.put_last(&mut others);
        let Some(next) = others.first() else { return false };
        self.endpoints.borrow_mut().prefer(next);
        self.failed_over.set(true);
        true
    }

    /// Learns of the servers that share an address through DNS. Returns the one at `peer`.
    pub(super) async fn discover_records(
        &self,
        address: &Address,
        peer: Option<IpAddr>,
    ) -> Option<Address> {
        let (name, peer) = address.name().zip(peer).filter(|_| address.record().is_none())?;
        let found = timeout(LOOKUP_TIMEOUT, lookup_host((name, 0))).await.ok()?.ok()?;
        let records: Vec<_> = found.map(|socket| socket.ip()).collect();
        self.endpoints.borrow_mut().add_records(address, peer, &records)
    }

    /// Asks one server whether it reaches the home of the space that a request is about.
    pub(super) async fn reaches_home(&self, server: &Address, request: &Request) -> Option<bool> {
        let question = self.http.to(server).ok()?.get(server.space_of(request.url())?);
        let question =
            question.header(AUTHORIZATION, request.headers().get(AUTHORIZATION)?.clone());
        let mut response = question.timeout(DISCOVERY_TIMEOUT).send().await.ok()?;
        response.extensions_mut().insert(self.watchdogs.watch(server));
        let space: Space = serde_json::from_slice(&self.body(response).await.ok()?).ok()?;
        Some(space.home_reachable)
    }
}
