//! Attacks over HTTP: whatever one client or space does, a server keeps responding to others.

use std::net::IpAddr;

use futures_util::future::join_all;
use knot_test_support::engine::have;
use tokio::io::AsyncReadExt as _;

use super::*;

/// More connections than a listener admits from one client.
const CONNECTIONS: usize = 4_300;

/// Returns whether this process may open both ends of that many connections, in two tests at once.
fn have_open_files() -> bool {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    have("a hard limit of 16,384 open files", limit.is_none_or(|limit| limit >= 16_384))
}

/// Opens connections to the server that send these bytes and nothing else.
async fn open_connections(fixture: &Fixture, bytes: &[u8]) -> Vec<TcpStream> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut connection = TcpStream::connect(fixture.address).await.unwrap();
        // The server may have closed it already.
        connection.write_all(bytes).await.ok();
        connections.push(connection);
    }
    connections
}

/// Asserts that a client with another address can open knot's pages and the program's port.
async fn assert_serves_others(fixture: &Fixture) {
    let address = IpAddr::from([127, 0, 0, 2]);
    let client = reqwest::Client::builder().tls_certs_only([]).local_address(address);
    let client = client.build().unwrap();
    let page = fetch(client.get(format!("http://{}/sign-in", fixture.address))).await;
    assert_eq!(page.status, StatusCode::OK, "{}", page.text);
    let port = client.get(format!("http://{}/echo", fixture.address));
    fetch(port.header(header::HOST, fixture.host())).await.ok();
}

#[tokio::test]
async fn requests_to_ports_that_lead_back_to_knot_end() {
    let fixture = Fixture::start().await;
    fixture.set_access("public").await;
    fixture.apply_template("any_port: true\n").await;
    let (by_host, by_path) = (fixture.address.port(), fixture.path_address.port());
    for port in [by_host, by_path] {
        let path = format!("/spaces/{}/ports/{port}", fixture.space);
        fixture.anna.put(&path, json!({"access": "public"})).await.ok();
    }
    let host = fixture.host_of(by_host);
    let path = format!("/spaces/anna/web/{by_path}").repeat(50);
    let requests = (0..5).flat_map(|_| {
        let by_path = http().get(format!("http://{}{path}/", fixture.path_address));
        [fixture.request_to(&host, Method::GET, "/"), by_path]
    });
    for response in join_all(requests.map(fetch)).await {
        let problem = response.problem("upstream_failed");
        assert!(problem["detail"].as_str().unwrap().contains("through 8 ports"), "{problem}");
    }
    assert_serves_others(&fixture).await;
}

#[tokio::test]
async fn idle_http2_connections_keep_no_other_client_out() {
    if !have_open_files() {
        return;
    }
    let fixture = Fixture::start().await;
    fixture.set_access("public").await;
    // The preface, and empty settings.
    let bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let _connections = open_connections(&fixture, bytes).await;
    assert_serves_others(&fixture).await;
}

#[tokio::test]
async fn slow_requests_keep_no_other_client_out() {
    if !have_open_files() {
        return;
    }
    let fixture = Fixture::start().await;
    fixture.set_access("public").await;
    let _connections = open_connections(&fixture, b"GET / HTTP/1.1\r\nHost: knot\r\n").await;
    assert_serves_others(&fixture).await;
}

#[tokio::test]
async fn downloads_above_the_limit_wait_and_keep_no_other_client_out() {
    let fixture = Fixture::start().await;
    fixture.set_access("public").await;
    fixture.apply_template("any_port: true\n").await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let endless = async || {
        let chunk = Bytes::from_static(&[0; 64 << 10]);
        Body::from_stream(stream::repeat_with(move || Ok::<_, std::io::Error>(chunk.clone())))
    };
    let program = Router::new().route("/", get(endless));
    tokio::spawn(async move { axum::serve(listener, program).await });
    let path = format!("/spaces/{}/ports/{port}", fixture.space);
    fixture.anna.put(&path, json!({"access": "public"})).await.ok();

    let request = format!("GET / HTTP/1.1\r\nHost: {}\r\n\r\n", fixture.host_of(port));
    let mut waiting = stream::FuturesUnordered::new();
    for _ in 0..200 {
        let mut connection = TcpStream::connect(fixture.address).await.unwrap();
        connection.write_all(request.as_bytes()).await.unwrap();
        waiting.push(async move {
            let mut status = [0; 12];
            connection.read_exact(&mut status).await.unwrap();
            assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200");
            connection
        });
    }
    let mut downloads = Vec::new();
    for _ in 0..128 {
        downloads.push(within(waiting.next()).await.unwrap());
    }
    // Users of the space are not affected, even at the same address.
    fetch(token(fixture.get("/echo"), &fixture.anna)).await.ok();
    assert_serves_others(&fixture).await;
    drop(downloads);
    while within(waiting.next()).await.is_some() {}
}
