//! Finds a way around a server that responds, but cannot serve a request.
//!
//! A server that reaches a space's home has the last word about that space. Any other server would
//! only make the user wait again, or lead to a copy that a recovery has replaced.

use std::net::IpAddr;
use std::time::Duration;

use knot_api::{Space, routes};
use tokio::{net::lookup_host, time::timeout};

use super::connections::random_route;
use super::retry::Need;
use super::{Client, DISCOVERY_TIMEOUT};
use crate::address::Address;

/// Time limit for resolving a name again that has just been resolved.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Uses another server from now on, if the current one cannot reach the home of a space.
    pub(crate) async fn leave_if_cut_off(&self, space: &str) {
        let (target, asked) = (routes::GET_SPACE.at([space]), self.current_server());
        let shown = timeout(DISCOVERY_TIMEOUT, self.get::<Space>(&target)).await;
        // A concurrent call may have left already. Leaving again could lead back.
        if matches!(shown, Ok(Ok(shown)) if !shown.value.home_reachable)
            && self.current_server() == asked
        {
            self.leave_for_home(space).await;
        }
    }

    /// Leaves a server that cannot reach the home of a space. Returns whether there is another one.
    pub(crate) async fn leave_for_home(&self, space: &str) -> bool {
        let request = self.request(&routes::GET_SPACE.at([space])).ok();
        let request = request.and_then(|request| request.build().ok());
        let Some((current, request)) = self.current_server().zip(request) else { return false };
        // Routes come first: behind a load balancer, the servers' own addresses may be closed to users.
        Box::pin(self.find_route(&current, Need::Home, &request)).await
            || self.current_server().as_ref() != Some(&current)
            || self.leave_address(&current).await
    }

    /// Tries the next address and another route from now on. Returns whether that may be another server.
    pub(crate) async fn leave(&self) -> bool {
        let Some(current) = self.current_server() else { return false };
        let may_reroute = self.shared.endpoints.borrow().may_reroute(&current);
        if may_reroute {
            self.http.set_route(random_route());
        }
        self.leave_address(&current).await || may_reroute
    }

    fn current_server(&self) -> Option<Address> {
        self.shared.endpoints.borrow().current().cloned()
    }

    /// Tries the next address first from now on. Returns whether there is one.
    async fn leave_address(&self, current: &Address) -> bool {
        self.discover_records(current, self.shared.last_peer.get()).await;
        let mut others: Vec<_> =
            self.shared.endpoints.borrow().order().into_iter().skip(1).collect();
        self.silent.put_last(&mut others);
        let Some(next) = others.first() else { return false };
        self.shared.endpoints.borrow_mut().prefer(next);
        self.shared.failed_over.set(true);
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
        self.shared.endpoints.borrow_mut().add_records(address, peer, &records)
    }
}
