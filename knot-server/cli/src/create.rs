//! Creates spaces with an idempotency key, and repeats the request until a server has answered.

use std::time::Duration;

use knot_api::Space;
use knot_api::routes::Target;
use serde::Serialize;
use uuid::Uuid;

use super::client::{ApiResponse, Client};
use super::failure::{Exit, Failure};

/// The pauses between attempts. Each attempt tries all known servers, but a load balancer is only one.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(500), Duration::from_millis(1_500)];

/// Sends a request that creates a space, with the user's key or a new one.
pub(crate) async fn space(
    client: &Client,
    target: &Target,
    request: &impl Serialize,
    given_key: Option<&str>,
) -> Result<ApiResponse<Space>, Failure> {
    let key = given_key.map_or_else(|| Uuid::new_v4().to_string(), str::to_owned);
    let mut result = client.create_once(target, request, &key).await;
    for delay in RETRY_DELAYS {
        match &result {
            Err(failure) if failure.exit() == Exit::Unreachable => tokio::time::sleep(delay).await,
            _ => break,
        }
        result = client.create_once(target, request, &key).await;
    }
    result
}
