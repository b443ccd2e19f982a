//! Tests of web pages that a space serves, in a real browser: how they open, and what they cannot
//! access.

use axum::{Router, response::Html, routing::get};
use knot_test_support::dev::DevCluster;
use serde_json::Value;
use tokio::net::TcpListener;

use super::Browser;

/// The page that the space serves.
const PAGE: &str = "<!doctype html><title>space</title><h1>A program</h1>";

pub(super) async fn page_server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let cookies = async |headers: axum::http::HeaderMap| {
        headers.get("cookie").map(|value| value.to_str().unwrap().to_owned()).unwrap_or_default()
    };
    let socket = async |upgrade: axum::extract::WebSocketUpgrade| {
        upgrade.on_upgrade(async |mut socket: axum::extract::ws::WebSocket| {
            while let Some(Ok(message)) = socket.recv().await {
                if socket.send(message).await.is_err() {
                    return;
                }
            }
        })
    };
    let routes = Router::new()
        .route("/", get(async || Html(PAGE)))
        .route("/cookies", get(cookies))
        .route("/socket", get(socket));
    tokio::spawn(async move { axum::serve(listener, routes).await });
    port
}

/// Fetches a URL from the page, with all cookies. Returns the text, or `refused`.
async fn fetch_from_page(browser: &mut Browser, url: &str) -> Value {
    let options = "credentials: 'include'";
    let script =
        format!("fetch({url:?}, {{{options}}}).then(response => response.text(), () => 'refused')");
    browser.value(&script).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_page_served_by_a_space_requires_a_sign_in_and_cannot_read_the_api() {
    let Some(mut browser) = Browser::start().await else { return };
    let cluster = DevCluster::start_on_shared_network(1);
    for name in ["dev", "other"] {
        cluster.json(1, &["space", "create", name, "--template", "shell", "--start"]);
    }
    let (port, knot_url) = (page_server().await, cluster.url(1).to_owned());
    let http_port = knot_url.rsplit_once(':').unwrap().1;
    let url = |space: &str| format!("http://{port}--{space}--admin.localhost:{http_port}/");

    // The browser is redirected to the sign-in page, and back.
    browser.open(&url("dev")).await;
    browser.loaded("input[type=password]").await;
    assert!(browser.value("location.href").await.as_str().unwrap().starts_with(&knot_url));
    browser.fill("input[name=user]", "admin").await;
    let password = cluster.password().to_owned();
    browser.fill("input[name=password]", &password).await;
    browser.click("form button[type=submit]").await;
    browser.until("document.querySelector('h1')?.innerText === 'A program'").await;
    assert_eq!(browser.value("location.href").await, url("dev"));

    // The page can access neither knot's cookies nor its API.
    assert_eq!(browser.value("document.cookie").await, "");
    browser.value("document.cookie = 'own=1'").await;
    assert_eq!(fetch_from_page(&mut browser, "/cookies").await, "own=1");
    for path in ["/api/v1/me", "/", "/api/v1/spaces"] {
        assert_eq!(
            fetch_from_page(&mut browser, &format!("{knot_url}{path}")).await,
            "refused",
            "{path}"
        );
    }
    let post = format!(
        "fetch('{knot_url}/api/v1/spaces', {{method: 'POST', mode: 'no-cors', credentials: 'include', \
         body: '{{\"name\":\"evil\",\"template\":\"shell\"}}'}}).then(() => 0, () => 0)"
    );
    browser.value(&post).await;
    let names = cluster.knot(1, &["space", "ls"]);
    assert!(!names.contains("evil"), "{names}");
    // The ports of another space have another origin, even if both have the same owner.
    browser.open(&url("other")).await;
    browser.until("document.querySelector('h1')?.innerText === 'A program'").await;
    assert_eq!(fetch_from_page(&mut browser, &format!("{}cookies", url("dev"))).await, "refused");

    // The page can open a WebSocket to its own server.
    let echo = "new Promise((done, failed) => { const socket = new WebSocket('/socket'); \
                  socket.onopen = () => socket.send('hello'); socket.onerror = failed; \
                  socket.onmessage = (message) => done(message.data); })";
    assert_eq!(browser.value(echo).await, "hello");

    // Signing out on knot's pages also ends access here.
    browser.open(&knot_url).await;
    browser.loaded("#sign-out").await;
    browser.click("#sign-out button").await;
    browser.until("document.querySelector('input[type=password]')").await;
    browser.open(&url("dev")).await;
    browser.until("document.querySelector('input[type=password]')").await;
}
