//! Waits until this server holds what a client has seen.

use std::time::Duration;

use knot_core::replica::{CausalityToken, Replica};

use crate::problem::{Code, Problem};

/// How long a request waits until this server holds what the caller has seen.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until this server holds what the caller has seen.
///
/// # Errors
/// It does not hold all of it in time.
pub(crate) async fn catch_up(replica: &Replica, seen: &CausalityToken) -> Result<(), Problem> {
    replica.wait_for(seen, CATCH_UP_TIMEOUT).await.map_err(|behind| {
        let retry_after = Some(1);
        Problem { retry_after, ..Problem::new(Code::Behind, behind.to_string()) }
    })
}
