//! The spans that a collector receives, and a collector that fails.

use std::{
    io::Read as _,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::{
    Router,
    body::Bytes,
    http::{HeaderMap, StatusCode},
    routing::post,
};
use flate2::read::GzDecoder;
use knot_test_databases::Redis;
use knot_test_support::{cluster::TestCluster, ports::port, wait::eventually};
use opentelemetry_proto::tonic::{
    collector::trace::v1::ExportTraceServiceRequest,
    common::v1::{KeyValue, any_value::Value},
    trace::v1::{ResourceSpans, span::SpanKind, status::StatusCode as SpanStatus},
};
use parking_lot::Mutex;
use prost::Message as _;
use serde_json::json;
use tokio::net::TcpListener;

/// Returns the attributes that are strings or numbers, each as `KEY=VALUE`.
fn attributes(all: &[KeyValue]) -> Vec<String> {
    let show = |pair: &KeyValue| match pair.value.clone()?.value? {
        Value::StringValue(text) => Some(format!("{}={text}", pair.key)),
        Value::IntValue(number) => Some(format!("{}=#{number}", pair.key)),
        _ => None,
    };
    all.iter().filter_map(show).collect()
}

#[track_caller]
fn assert_has(all: &[KeyValue], expected: &[&str]) {
    let all = attributes(all);
    assert!(expected.iter().all(|pair| all.iter().any(|one| one == pair)), "{all:?}");
}

#[test]
#[ignore = "slow"]
fn spans_follow_the_conventions_and_a_failing_collector_is_reported() {
    let address = format!("127.0.0.1:{}", port());
    // Its end causes an error of the server.
    let Some(redis) = Redis::start() else { return };
    let cluster = TestCluster::start_custom(1, |_, server| {
        server.set("KNOT_STORE", redis.url());
        server.set("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{address}"));
        server.set("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip");
        server.set("OTEL_EXPORTER_OTLP_HEADERS", "x-key=abc");
        server.set("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc");
        server.set("OTEL_RESOURCE_ATTRIBUTES", "service.name=spaces,team=tools");
        server.set("OTEL_BSP_SCHEDULE_DELAY", 100);
        // Loopback needs no proxy.
        server.set("HTTP_PROXY", format!("http://127.0.0.1:{}", port()));
        // A machine without CA certificates.
        server.set("SSL_CERT_FILE", "/dev/null");
        server.set("SSL_CERT_DIR", "/nonexistent");
    });
    cluster.servers[0]
        .wait_for_log("OTEL_EXPORTER_OTLP_PROTOCOL is ignored: knot sends http/protobuf");
    assert!(cluster.wait_for_doctor(0, "alpha cannot send traces").contains("Connection refused"));

    let (received, is_open) =
        (Arc::<Mutex<Vec<ResourceSpans>>>::default(), Arc::<AtomicBool>::default());
    let (batches, accepts) = (Arc::clone(&received), Arc::clone(&is_open));
    let collect = async move |headers: HeaderMap, body: Bytes| {
        if !accepts.load(Ordering::Relaxed)
            || headers["x-key"] != "abc"
            || headers["content-encoding"] != "gzip"
        {
            return StatusCode::UNAUTHORIZED;
        }
        let mut plain = Vec::new();
        GzDecoder::new(&body[..]).read_to_end(&mut plain).unwrap();
        batches
            .lock()
            .extend(ExportTraceServiceRequest::decode(&plain[..]).unwrap().resource_spans);
        StatusCode::OK
    };
    let listener = cluster.block_on(TcpListener::bind(address)).unwrap();
    cluster.runtime.spawn(
        axum::serve(listener, Router::new().route("/v1/traces", post(collect))).into_future(),
    );
    cluster.wait_for_doctor(0, "401 Unauthorized");
    is_open.store(true, Ordering::Relaxed);
    cluster.wait_for_doctor(0, "nothing is wrong");

    let log = cluster.servers[0].log();
    assert!(log.contains("an outside service fails") && !log.contains("ExportError"), "{log}");

    let span = |name: &str| {
        eventually(name, || {
            let batches = received.lock();
            let mut spans =
                batches.iter().flat_map(|batch| &batch.scope_spans).flat_map(|scope| &scope.spans);
            spans.find(|span| span.name == name).cloned()
        })
    };
    cluster.get(0, "/spaces/private").problem("not_found");
    let missing = span("GET /api/v1/spaces/{space}");
    assert_eq!(missing.kind(), SpanKind::Server);
    assert_eq!(missing.status.clone().unwrap_or_default().code(), SpanStatus::Unset);
    let expected = [
        "http.request.method=GET",
        "http.route=/api/v1/spaces/{space}",
        "http.response.status_code=#404",
        "url.scheme=http",
        "network.protocol.version=1.1",
    ];
    assert_has(&missing.attributes, &expected);
    assert!(!format!("{missing:?}").contains("private"));
    let resource = received.lock()[0].resource.clone().unwrap();
    assert_has(
        &resource.attributes,
        &["service.name=spaces", "team=tools", "service.instance.id=alpha"],
    );

    drop(redis);
    cluster.post(0, "/groups", json!({"name": "refused"})).problem("storage_failed");
    let failed = span("POST /api/v1/groups");
    assert_eq!(failed.status.clone().unwrap().code(), SpanStatus::Error);
    assert!(attributes(&failed.attributes).iter().any(|pair| pair.starts_with("error.type=5")));
    assert!(!cluster.servers[0].log().contains("otel."), "the log has the fields of traces");
}
