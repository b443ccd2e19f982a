//! Metrics, logs and traces, and the files that describe them.

use std::{fs, sync::Arc};

use axum::{Router, body::Bytes, routing::post};
use knot_server_monitoring::metrics::inventory;
use knot_test_support::{cluster::TestCluster, ports::port, wait::eventually};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::api::fixture::{Client, fetch};

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs");

fn metric_names(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_lowercase() && c != '_');
    words.filter(|word| word.starts_with("knot_")).map(|name| name.trim_end_matches("_bucket"))
}

#[test]
fn the_alerts_and_the_dashboard_name_the_real_metrics() {
    let inventory = inventory();
    for file in ["alerts.yml", "dashboard.json"] {
        for name in metric_names(&fs::read_to_string(format!("{DOCS}/examples/{file}")).unwrap()) {
            assert!(inventory.contains(&format!("`{name}`")), "{file} uses {name}");
        }
    }
}

#[test]
#[ignore = "slow, often"]
fn every_metric_has_a_value_and_a_dead_peer_lags() {
    let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", port()));
    let authority = tempfile::NamedTempFile::new().unwrap();
    fs::write(&authority, rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap().cert.pem())
        .unwrap();
    let mut cluster = TestCluster::start_custom(2, |n, server| {
        server.set("KNOT_OUTBOUND_CA_FILE", authority.path().display());
        server.set("KNOT_METRICS_LISTEN", &addresses[n]);
        server.set("KNOT_ZONE", n);
    });
    let scrape = |cluster: &TestCluster, wanted: &dyn Fn(&str) -> bool| {
        eventually("the metrics", || {
            cluster.fetch(&format!("http://{}/metrics", addresses[0])).filter(|got| wanted(&got.1))
        })
        .1
    };
    cluster.begin_backups();
    cluster.servers[0].succeed(&["drill"]);
    cluster.create_running_space("private", 0);
    let text = scrape(&cluster, &|text| text.contains("knot_space_start_duration_seconds_sum"));
    metric_names(&inventory())
        .for_each(|name| assert!(text.contains(&format!("\n{name}")), "{name}"));
    assert!(text.contains(r#"knot_spaces{state="running",platform="local"} 1"#), "{text}");
    assert!(!text.contains("private"));

    cluster.kill(1);
    cluster.write(0, "unsent");
    let is_current = |text: &str| text.contains("knot_peer_lag_seconds{peer=\"beta\"} 0.0\n");
    scrape(&cluster, &|text| !is_current(text));
    cluster.run(1);
    scrape(&cluster, &is_current);
}

#[test]
#[ignore = "slow"]
fn logs_and_traces_follow_a_request_to_another_server() {
    let collector = format!("127.0.0.1:{}", port());
    let cluster = TestCluster::start_custom(2, |_, server| {
        server.set("KNOT_LOG_FORMAT", "json");
        server.set("KNOT_HTTP_TRUSTED_PROXIES", "127.0.0.1");
        server.set("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{collector}"));
        server.set("OTEL_SERVICE_NAME", format!("service-{}", server.name));
    });
    // A fake collector. Strings and ids appear in its messages as they are.
    let batches = Arc::<Mutex<Vec<String>>>::default();
    let received = Arc::clone(&batches);
    let collect =
        async move |body: Bytes| received.lock().push(String::from_utf8_lossy(&body).into());
    let listener = cluster.block_on(TcpListener::bind(collector)).unwrap();
    cluster.runtime.spawn(
        axum::serve(listener, Router::new().route("/v1/traces", post(collect))).into_future(),
    );

    cluster.create_running_space("dev", 1);
    cluster.wait_for(0, "dev", "observed", "running");
    let request = Client::admin(&cluster, 0)
        .request(Method::GET, "/spaces/dev/logs")
        .header("x-request-id", "from-balancer")
        .header("traceparent", format!("00-{}-{}-01", "41".repeat(16), "42".repeat(8)));
    assert_eq!(cluster.block_on(fetch(request)).headers["knot-request-id"], "from-balancer");

    let log = cluster.servers[1].log();
    let mut lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert!(lines.any(|line| line["span"]["id"] == "from-balancer"));
    for service in ["service-alpha", "service-beta"] {
        let has_trace = |batch: &String| batch.contains(service) && batch.contains(&"A".repeat(16));
        eventually(service, || batches.lock().iter().any(has_trace).then_some(()));
    }
}
