//! Idempotency keys: a client repeats a request with the same key, through any server, and the
//! request still takes effect once.

use axum::http::HeaderMap;
use knot_api::IDEMPOTENCY_KEY;
use knot_server_state::problem::{Code, Problem};

/// Maximum length of a key, in bytes.
const MAX_KEY_LEN: usize = 200;

/// Returns the request's idempotency key, if it has one.
pub fn idempotency_key(headers: &HeaderMap) -> Result<Option<&[u8]>, Problem> {
    let key = headers.get(IDEMPOTENCY_KEY).map(|key| key.as_bytes());
    if key.is_some_and(|key| key.is_empty() || key.len() > MAX_KEY_LEN) {
        return Err(Problem::new(
            Code::MalformedRequest,
            format!(
                "invalid idempotency key: expected 1 to {MAX_KEY_LEN} characters, such as a UUID"
            ),
        ));
    }
    Ok(key)
}
