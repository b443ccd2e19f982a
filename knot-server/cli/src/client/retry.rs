//! Rules for sending a failed request to another server.

use std::error::Error;

use reqwest::Request;

use super::super::address::Address;
use super::super::failure::Failure;
use knot_api::IDEMPOTENCY_KEY;

/// Returns a copy of the request for another server. The client sends no body that cannot be
/// copied.
pub(super) fn readdressed(request: &Request, from: &Address, to: &Address) -> Option<Request> {
    let mut copy = request.try_clone()?;
    *copy.url_mut() = from.rebase(request.url(), to)?;
    Some(copy)
}

/// Whether a request can safely be processed twice: it changes nothing, or has an idempotency key.
pub(super) fn is_repeatable(request: &Request) -> bool {
    request.method().is_safe() || request.headers().contains_key(IDEMPOTENCY_KEY)
}

/// Whether the server rejected the request without processing it, because it is stopping or
/// rebuilding. A server
/// that was removed from its cluster does not count: the user must learn of it and use another
/// address.
pub(super) fn was_not_processed(failure: &Failure) -> bool {
    failure.has_code("draining") || failure.has_code("rebuilding")
}

/// Whether to send a request without a response to another server: it never reached the first one,
/// or can be processed twice. Never after a TLS error, so that the user learns of an invalid
/// certificate.
pub(super) fn may_fail_over(request: &Request, error: &reqwest::Error) -> bool {
    let was_sent = !error.is_connect();
    !is_tls(error) && (!was_sent || is_repeatable(request) && !error.is_timeout())
}

fn is_tls(error: &(dyn Error + 'static)) -> bool {
    let mut next: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = next {
        let io = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        if error.is::<rustls::Error>() || io.is_some_and(|inner| inner.is::<rustls::Error>()) {
            return true;
        }
        next = error.source();
    }
    false
}
