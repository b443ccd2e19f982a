//! Tests of the responses: static files, and the headers of pages.

use std::collections::BTreeSet;

use axum::{Router, response::IntoResponse, routing::get};
use knot_server_http::html;
use knot_server_pages::ErrorPage;

use super::{
    samples::{chrome, every_page},
    terminal,
};

/// Serves the static files and two pages on a local port, and returns the URL.
async fn serve_pages() -> String {
    let app: Router = html::static_router()
        .route("/error", get(async || ErrorPage::not_found(chrome()).into_response()))
        .route("/terminal", get(async || terminal().into_response()))
        .layer(axum::middleware::map_response(html::security_headers));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("an address");
    tokio::spawn(axum::serve(listener, app).into_future());
    format!("http://{address}")
}

async fn fetch(address: &str) -> reqwest::Response {
    // Another test may have installed it already.
    knot_core::net::tls::install_provider();
    reqwest::get(address).await.expect("a response")
}

fn header<'a>(response: &'a reqwest::Response, name: &str) -> &'a str {
    response.headers().get(name).expect("the header").to_str().expect("valid text")
}

/// Returns the URLs of the static files that a page, module or style sheet names.
fn static_urls(text: &str, base: &str) -> Vec<String> {
    let in_pages = text.split('"').filter(|part| part.starts_with("/static/")).map(str::to_owned);
    let in_modules = text.split('"').filter_map(|part| part.strip_prefix("./"));
    let in_styles = text.split("url(\"").skip(1).filter_map(|rest| rest.split('"').next());
    let relative = in_modules.chain(in_styles.filter(|name| !name.contains(':')));
    in_pages.chain(relative.map(|name| format!("{base}{name}"))).collect()
}

#[tokio::test]
#[ignore = "slow, often"]
async fn all_referenced_files_are_served_and_cached_permanently() {
    let server = serve_pages().await;
    let base = html::static_url("");
    let mut pending: Vec<String> =
        every_page().iter().flat_map(|page| static_urls(page, &base)).collect();
    let mut seen = BTreeSet::new();
    while let Some(url) = pending.pop() {
        let path = url.split('#').next().expect("a path").to_owned();
        if !seen.insert(path.clone()) {
            continue;
        }
        let response = fetch(&format!("{server}{path}")).await;
        assert_eq!(response.status(), 200, "{path}");
        if path.starts_with(&base) {
            assert!(header(&response, "cache-control").contains("immutable"), "{path}");
        }
        let content_type = match path.rsplit_once('.').expect("a file extension").1 {
            "js" | "mjs" => "text/javascript",
            "css" => "text/css",
            "svg" => "image/svg+xml",
            "woff2" => "font/woff2",
            _ => "text/plain",
        };
        assert!(header(&response, "content-type").starts_with(content_type), "{path}");
        if path.ends_with(".js") || path.ends_with(".css") {
            pending.extend(static_urls(&response.text().await.expect("valid text"), &base));
        }
    }
    for name in [
        "terminal.js",
        "xterm.mjs",
        "addon-webgl.mjs",
        "live.js",
        "fonts/jetbrains-mono-latin.woff2",
    ] {
        assert!(seen.contains(&html::static_url(name)), "no page or file names {name}");
    }
}

#[tokio::test]
async fn all_icons_that_pages_use_exist() {
    let icons = fetch(&format!("{}{}", serve_pages().await, html::static_url("icons.svg"))).await;
    let icons = icons.text().await.expect("valid text");
    let pages = every_page();
    let used: BTreeSet<&str> = pages
        .iter()
        .flat_map(|page| page.split("icons.svg#").skip(1))
        .filter_map(|rest| rest.split('"').next())
        .collect();
    assert!(used.len() > 30, "{used:?}");
    for name in used {
        assert!(icons.contains(&format!("<symbol id=\"{name}\"")), "{name}");
    }
}

#[tokio::test]
async fn files_of_another_release_are_served_without_caching() {
    let server = serve_pages().await;
    let response = fetch(&format!("{server}/static/0123456789abcdef/terminal.js")).await;
    assert_eq!(response.status(), 200);
    assert_eq!(header(&response, "cache-control"), "no-store");
    assert_eq!(fetch(&format!("{server}{}", html::static_url("nothing.js"))).await.status(), 404);
}

#[tokio::test]
async fn the_licences_of_third_party_modules_can_be_read() {
    let server = serve_pages().await;
    let text = fetch(&format!("{server}/static/third-party-licences.txt"))
        .await
        .text()
        .await
        .expect("valid text");
    let addons = ["fit", "clipboard", "search", "web-links", "webgl"];
    let addons = addons.map(|name| format!("@xterm/addon-{name} "));
    let others = [
        "@xterm/xterm ",
        "@fontsource-variable/geist ",
        "@fontsource-variable/jetbrains-mono ",
        "lucide-static ",
        "simple-icons ",
        "@codemirror/view ",
    ];
    for package in addons.iter().map(String::as_str).chain(others) {
        assert!(text.contains(package), "{package}");
    }
    assert_eq!(text.matches("Permission is hereby granted").count(), 25);
}

#[tokio::test]
async fn pages_have_security_headers_and_are_not_cached() {
    let server = serve_pages().await;
    // Only xterm.js needs inline styles.
    for (path, status, styles) in [
        ("/error", 404, "style-src 'self';"),
        ("/terminal", 200, "style-src 'self' 'unsafe-inline';"),
    ] {
        let response = fetch(&format!("{server}{path}")).await;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers().get_all("content-security-policy").iter().count(), 1);
        let policy = header(&response, "content-security-policy");
        for rule in [
            "default-src 'none'",
            "script-src 'self';",
            styles,
            "frame-ancestors 'none'",
            "base-uri 'none'",
        ] {
            assert!(policy.contains(rule), "{path}: {policy}");
        }
        assert_eq!(header(&response, "x-content-type-options"), "nosniff");
        assert_eq!(header(&response, "referrer-policy"), "same-origin");
        assert_eq!(header(&response, "cache-control"), "no-store");
    }
}
