//! Checks the identity providers and the collector of traces, so that `doctor` knows if they fail.

use std::time::Duration;

use futures_util::future::join_all;
use knot_core::{model::Provider, replica::Replica};
use knot_server_monitoring::{health::Service, telemetry};
use knot_server_rules::accounts::providers;
use knot_server_state::app::App;
use tokio::time::sleep;

/// How often to read the configuration of each provider.
const PROVIDER_INTERVAL: Duration = Duration::from_secs(60);
/// How often to look at the outcome of the last batch of spans.
const TRACES_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn check_providers(app: App) {
    loop {
        let all = app.replica.list::<Provider>();
        join_all(all.iter().map(|provider| providers::check_issuer(&app, provider))).await;
        sleep(PROVIDER_INTERVAL).await;
    }
}

pub(super) async fn check_traces(replica: Replica) {
    // A server without requests has no spans that would show a failure, or its end.
    telemetry::send_test_span();
    loop {
        sleep(TRACES_INTERVAL).await;
        let failure = telemetry::failure();
        if failure.is_some() {
            telemetry::send_test_span();
        }
        Service::traces().report(&replica, failure).await;
    }
}
