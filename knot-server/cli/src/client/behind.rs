//! Handles servers that lack the user's latest changes: tries the server that holds them, or else
//! prints a note.

use std::time::Duration;

use reqwest::{Request, RequestBuilder, Response, StatusCode};

use super::super::address::Address;
use super::super::causality::Mark;
use super::super::failure::Failure;
use super::Client;
use super::retry::{Fate, Need, readdressed};
use knot_api::{BehindReason, CODE_BEHIND, STALLED_HEADER};

/// How long the holder may take to respond, if an older response is already there.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(1);

/// How often to repeat a request that a server has refused because it is behind.
const MAX_REPEATS: usize = 2;

impl Client {
    /// Sends a request like [`Client::send_with_failover`]. If the server is behind, looks for one
    /// that is not.
    pub(super) async fn send_for_latest<T>(
        &self,
        request: RequestBuilder,
        finish: impl AsyncFn(Response) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let finish = async |response: Response| {
            if let Some(mark) = Mark::of(response.headers()) {
                self.shared.causality.borrow_mut().print_once(&mark);
            }
            finish(response).await
        };
        let copy = request.try_clone().and_then(|copy| copy.build().ok());
        let first = self.shared.endpoints.borrow().current().cloned();
        let Some((copy, first)) = copy.zip(first) else {
            return self.send_with_failover(request, finish).await;
        };
        let latest =
            async |older: Response| finish(self.read_from_holder(&copy, &first, older).await).await;
        match self.send_with_failover(request, latest).await {
            Ok(value) => Ok(value),
            Err(failure) => self.repeat_elsewhere(&copy, &first, failure, &finish).await,
        }
    }

    /// Returns the key with which to delete a resource that was found by its name. That is its id,
    /// unless the server was behind: it must then check whether the name is still certain.
    pub(crate) fn key_to_delete<'a>(&self, name: &'a str, id: &'a str) -> &'a str {
        if self.was_behind() { name } else { id }
    }

    /// Returns whether the server of the last response lacked the user's latest changes.
    pub(crate) fn was_behind(&self) -> bool {
        self.shared.causality.borrow().mark().is_some()
    }

    /// Returns the holder's response to a read, or else the older one. A write is already done.
    async fn read_from_holder(
        &self,
        request: &Request,
        first: &Address,
        older: Response,
    ) -> Response {
        let is_read = request.method().is_safe() && older.status() == StatusCode::OK;
        let mark = Mark::of(older.headers()).filter(|_| is_read);
        let Some(holder) = mark.and_then(|mark| self.holders(&mark).into_iter().next()) else {
            return older;
        };
        let Some(attempt) = readdressed(request, first, &holder) else { return older };
        match tokio::time::timeout(HOLDER_TIMEOUT, self.http.execute(&holder, attempt)).await {
            Ok(Ok(mut response)) if response.status().is_success() => {
                response.extensions_mut().insert(self.shared.watchdogs.watch(&holder));
                let left = self.shared.endpoints.borrow().current().cloned();
                if older.headers().contains_key(STALLED_HEADER) {
                    // The next commands start at another server.
                    self.silent.remember(left.as_slice());
                }
                self.shared.endpoints.borrow_mut().prefer(&holder);
                self.shared.causality.borrow_mut().read(response.headers());
                response
            }
            Ok(Ok(_)) => older,
            Ok(Err(_)) | Err(_) => {
                self.shared.causality.borrow_mut().avoid(&holder);
                older
            }
        }
    }

    /// Repeats a request that failed with `behind`, and so was not processed: at the holders, then at
    /// the other servers. If there are none, the address may be that of a load balancer.
    async fn repeat_elsewhere<T>(
        &self,
        request: &Request,
        first: &Address,
        mut failure: Failure,
        finish: &impl AsyncFn(Response) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        if !self.is_worth_repeating(&failure) {
            return Err(failure);
        }
        let mark = self.shared.causality.borrow().mark().cloned();
        let mut targets = mark.map(|mark| self.holders(&mark)).unwrap_or_default();
        let all = self.shared.endpoints.borrow().order();
        for address in all.iter().skip(1) {
            if !targets.contains(address) && !self.shared.causality.borrow().avoids(address) {
                targets.push(address.clone());
            }
        }
        targets.retain(|address| !self.silent.contains(address));
        for address in targets.iter().chain(all.iter().take(1).cycle()).take(MAX_REPEATS) {
            let Some(attempt) = readdressed(request, first, address) else { break };
            match self.attempt(address, attempt, finish).await {
                Ok(value) => return Ok(value),
                Err((_, next)) if self.is_worth_repeating(&next) => failure = next,
                Err((Fate::Declined, next)) => failure = next,
                Err((fate, _)) if fate.allows_failover(request) && !fate.leaves_doubt(request) => {
                    self.shared.causality.borrow_mut().avoid(address);
                }
                Err((fate, next)) => return Err(fate.explain(request, next)),
            }
        }
        if self.is_worth_repeating(&failure)
            && let Some(attempt) = request.try_clone()
            && Box::pin(self.find_route(first, Need::Changes, request)).await
        {
            let result = self.attempt(first, attempt, finish).await;
            return result.map_err(|(fate, next)| fate.explain(request, next));
        }
        Err(failure)
    }

    /// Whether another server may succeed where the last one was behind. Not if that one has waited
    /// until its timeout: the next one would make the user wait again.
    fn is_worth_repeating(&self, failure: &Failure) -> bool {
        let causality = self.shared.causality.borrow();
        failure.has_code(CODE_BEHIND)
            && causality.mark().is_none_or(|mark| {
                matches!(mark.reason, BehindReason::Unreachable | BehindReason::Stalled)
            })
    }

    /// Returns the holders that a mark names, if the API token may be sent to their addresses.
    /// Any other server is better than a stalled one.
    fn holders(&self, mark: &Mark) -> Vec<Address> {
        let others = self.shared.endpoints.borrow().order().into_iter().skip(1);
        let others = others.filter(|address| !self.silent.contains(address));
        let causality = self.shared.causality.borrow();
        let is_better = |address: &Address| match mark.reason {
            BehindReason::Lost => false,
            BehindReason::Stalled => true,
            _ => mark.urls.contains(address),
        };
        others.filter(|address| is_better(address) && !causality.avoids(address)).collect()
    }
}
