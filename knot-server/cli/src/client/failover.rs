//! Sends a request to one server after the other, until one has processed it.

use std::io::{self, IsTerminal as _, Write as _};
use std::net::IpAddr;
use std::time::Duration;

use knot_api::CODE_BEHIND;
use reqwest::{Request, RequestBuilder, Response};
use tokio::time::{Instant, sleep, timeout};

use super::response::{connection_failure_of, silence_of};
use super::retry::{Fate, Need, REMOVED, is_repeatable, may_be_cut_off, readdressed};
use super::watchdog::{Watchdog, ask_livez};
use super::{Client, RESPONSE_TIMEOUT, cause};
use crate::address::Address;
use crate::failure::Failure;

/// A server is remembered as silent if connecting to it fails later than this.
const SLOW_FAILURE: Duration = Duration::from_secs(1);

/// Time after which a read is sent to the only known address a second time. If that is a load
/// balancer, it has stopped using a frozen server by then.
const SECOND_READ_AFTER: Duration = Duration::from_secs(4);

/// Maximum number of servers to which one request is sent.
const MAX_ATTEMPTS: usize = 64;

/// Maximum number of further routes through a load balancer on which one request is sent.
const MAX_REROUTES: usize = 3;

impl Client {
    /// Sends a request, and passes a successful response to `finish`. If either fails, tries the
    /// next server, as far as that is safe. An error status is returned as a failure.
    pub(super) async fn send_with_failover<T>(
        &self,
        request: RequestBuilder,
        finish: impl AsyncFn(Response) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let request = request.build().map_err(|error| self.connection_failure(&error))?;
        let no_address = || Failure::usage("no server address given");
        let from = self.shared.endpoints.borrow().current().cloned().ok_or_else(no_address)?;
        let (mut tried, mut next) = (Vec::new(), self.first_untried(&[]));
        let mut reported: Option<(Fate, Failure)> = None;
        // The last refusal at an address that may be a load balancer.
        let (mut refusal, mut reroutes) = (None::<(Address, Need)>, 0);
        while let Some(address) = next {
            let Some(copy) = readdressed(&request, &from, &address) else { break };
            let (fate, failure) = match self.attempt(&address, copy, &finish).await {
                Ok(value) => return Ok(value),
                Err(failed) => failed,
            };
            let failure = fate.explain(&request, failure);
            // This server lacks what the user has done through the one that is cut off.
            let is_other_side =
                failure.has_code(CODE_BEHIND) && matches!(reported, Some((Fate::Declined, _)));
            if !fate.allows_failover(&request) && !is_other_side {
                return Err(failure);
            }
            next = self.next_after(&address, fate, &mut tried).await;
            if next.is_some() && failure.has_code(REMOVED) {
                note_removal(&address);
            }
            if self.shared.endpoints.borrow().may_reroute(&address) {
                refusal = Need::after(&request, &failure).map(|need| (address, need)).or(refusal);
            }
            if next.is_none()
                && reroutes < MAX_REROUTES
                && let Some((shared, need)) = refusal.take()
                && let Some(copy) = readdressed(&request, &from, &shared)
                && Box::pin(self.find_route(&shared, need, &copy)).await
            {
                (next, reroutes) = (Some(shared), reroutes + 1);
            }
            if reported
                .as_ref()
                .is_none_or(|(earlier, _)| fate.weight(&request) > earlier.weight(&request))
            {
                reported = Some((fate, failure));
            }
        }
        Err(reported.map_or_else(no_address, |(_, failure)| failure))
    }

    /// Notes that a server has failed, and returns the one to try next.
    async fn next_after(
        &self,
        failed: &Address,
        fate: Fate,
        tried: &mut Vec<Address>,
    ) -> Option<Address> {
        tried.push(failed.clone());
        if failed.record().is_none() {
            // The record that has responded for this name.
            tried.extend(
                self.shared
                    .endpoints
                    .borrow()
                    .current()
                    .filter(|one| one.base() == failed.base())
                    .cloned(),
            );
        }
        let is_due =
            fate == Fate::Declined && self.shared.endpoints.borrow_mut().take_refresh_due();
        if is_due {
            Box::pin(self.discover_servers()).await;
        }
        self.first_untried(tried).filter(|_| tried.len() < MAX_ATTEMPTS)
    }

    /// Each attempt may find further servers, or find some silent.
    fn first_untried(&self, tried: &[Address]) -> Option<Address> {
        let mut untried = self.shared.endpoints.borrow().order();
        untried.retain(|address| !tried.contains(address));
        self.silent.put_last(&mut untried);
        untried.into_iter().next()
    }

    /// Sends a request to one server. Its response carries the server's [`Watchdog`].
    pub(super) async fn attempt<T>(
        &self,
        address: &Address,
        mut request: Request,
        finish: &impl AsyncFn(Response) -> Result<T, Failure>,
    ) -> Result<T, (Fate, Failure)> {
        let (watchdog, began) = (self.shared.watchdogs.watch(address), Instant::now());
        let has_others = self.shared.endpoints.borrow().has_others();
        // `head` keeps this route, even if a concurrent request finds another one.
        request.headers_mut().extend(self.http.route());
        let method = request.method().clone();
        let mut head = Request::new(method.clone(), request.url().clone());
        head.headers_mut().clone_from(request.headers());
        let is_change = !method.is_safe();
        let failed = |error: reqwest::Error| {
            if has_others && error.is_connect() && began.elapsed() > SLOW_FAILURE {
                self.silent.remember(&[address]);
            }
            match Fate::of_error(&error) {
                Fate::Lost if is_change => {
                    let detail = format!("lost the connection to {address}: {}", cause(&error));
                    (Fate::Lost, Failure::unreachable(detail))
                }
                fate => (fate, connection_failure_of(&address.to_string(), &error)),
            }
        };
        // A frozen server accepts connections. A change that is sent there could go nowhere else.
        if has_others && !is_repeatable(&request) {
            match watchdog.unless_silent(ask_livez(&self.http, address, RESPONSE_TIMEOUT)).await {
                Some(Err(error)) if error.is_connect() => return Err(failed(error)),
                Some(Err(error)) if error.is_timeout() => {
                    return Err((Fate::NotProcessed, silence_of(address)));
                }
                Some(_) => watchdog.heard(),
                None => return Err((Fate::NotProcessed, silence_of(address))),
            }
        }
        let second = request.try_clone().filter(|_| !is_change && !has_others);
        let sent = timeout(RESPONSE_TIMEOUT, self.execute_either(address, request, second));
        let mut response = match watchdog.unless_silent(sent).await {
            Some(Ok(response)) => response.map_err(failed)?,
            Some(Err(_)) => return Err((Fate::Overdue, silence_of(address))),
            None => return Err((Fate::Lost, silence_of(address))),
        };
        watchdog.heard();
        response.extensions_mut().insert::<Watchdog>(watchdog);
        let peer = response.remote_addr().map(|peer| peer.ip());
        self.shared.last_peer.set(peer);
        self.silent.forget(address);
        let failed_over = self.shared.endpoints.borrow_mut().prefer(address);
        self.shared.failed_over.set(failed_over || self.shared.failed_over.get());
        let finished = async {
            let response = self.check_status(response).await?;
            self.copies.check(&method, response.headers());
            finish(response).await
        };
        let failure = match finished.await {
            Ok(value) => return Ok(value),
            Err(failure) => failure,
        };
        let fate = Box::pin(self.judge(address, peer, &head, &failure)).await;
        Err((fate, failure))
    }

    /// Returns the fate of a request whose response is an error. If the fault may be that of this one
    /// server, learns of the others behind its address.
    async fn judge(
        &self,
        address: &Address,
        peer: Option<IpAddr>,
        request: &Request,
        failure: &Failure,
    ) -> Fate {
        let fate = Fate::of_response(failure);
        let may_be_cut_off = may_be_cut_off(request, failure);
        if fate == Fate::Final && !may_be_cut_off && !failure.has_code(CODE_BEHIND) {
            return fate;
        }
        let record = self.discover_records(address, peer).await;
        let server = record.as_ref().unwrap_or(address);
        if may_be_cut_off && self.reaches_home(server, request).await == Some(false) {
            Fate::Declined
        } else {
            fate
        }
    }

    /// Sends a request. If it is late, also sends `second`, whose response counts only if it is
    /// earlier and no error.
    async fn execute_either(
        &self,
        address: &Address,
        first: Request,
        second: Option<Request>,
    ) -> reqwest::Result<Response> {
        let second = async {
            sleep(SECOND_READ_AFTER).await;
            self.http.execute(address, second?).await.ok()?.error_for_status().ok()
        };
        tokio::select! {
            response = self.http.execute(address, first) => response,
            Some(response) = second => Ok(response),
        }
    }
}

/// Tells the user to stop naming a server, although the command continues.
fn note_removal(address: &Address) {
    // The terminal may be in raw mode.
    let end = if io::stderr().is_terminal() { "\r\n" } else { "\n" };
    let _ = write!(
        io::stderr(),
        "knot: note: leaving {address}: this server was removed from its cluster; sign in to another address{end}"
    );
}
