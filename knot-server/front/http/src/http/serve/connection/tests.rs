//! Tests with real connections, and of the idle timeout.

use std::future::pending;

use axum::routing::get;
use hyper::client::conn::http2::{self, SendRequest};
use tokio::{net::TcpListener, task::JoinSet, time::sleep};

use super::*;
use crate::http::serve::{MAX_PER_CLIENT, serve_with};

/// How long the test waits before it fails.
const TIMEOUT: Duration = Duration::from_secs(60);

async fn connect(address: SocketAddr) -> SendRequest<Body> {
    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// Builds a request as a proxy sends it.
fn request(path: &str, client: &str) -> Request<Body> {
    let uri = format!("http://knot{path}");
    Request::get(uri).header("x-forwarded-for", client).body(Body::empty()).unwrap()
}

#[tokio::test]
async fn clients_of_a_proxy_are_limited_separately() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = Router::new()
        .route("/fast", get(async || "ok"))
        .route("/slow", get(async || pending::<()>().await));
    let proxies = vec!["127.0.0.1".parse().unwrap()];
    let server =
        serve_with(listener, None, proxies, Health::default(), router, CancellationToken::new());
    let server = tokio::spawn(server);

    let mut slow = JoinSet::new();
    let streams = usize::try_from(MAX_STREAMS).unwrap();
    for _ in 0..=MAX_PER_CLIENT / streams {
        let sender = connect(address).await;
        for _ in 0..streams {
            let mut sender = sender.clone();
            slow.spawn(async move {
                sender.send_request(request("/slow", "192.0.2.1")).await.unwrap().status()
            });
        }
    }
    let rejected = timeout(TIMEOUT, slow.join_next()).await.expect("no request was rejected");
    assert_eq!(rejected.unwrap().unwrap(), StatusCode::SERVICE_UNAVAILABLE);
    let fast = connect(address).await.send_request(request("/fast", "192.0.2.2")).await;
    assert_eq!(fast.unwrap().status(), StatusCode::OK);
    server.abort();
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_idle_only_without_a_request_in_progress() {
    let (requests, began) = (watch::Sender::default(), Instant::now());
    let client = async {
        sleep(Duration::from_secs(7)).await;
        let request = InProgress::begin(&requests);
        sleep(Duration::from_secs(25)).await;
        drop(request);
        pending::<()>().await;
    };
    tokio::select! {
        () = no_request(&requests, Duration::from_secs(10)) => {}
        () = client => {}
    }
    assert_eq!(began.elapsed().as_secs(), 7 + 25 + 10);
}
