//! Sign-in and sign-out, session cookies, API tokens and sign-in links.

use std::time::Duration;

use knot_core::{clock::Timestamp, id::Id, model, secrets::remove_server};
use knot_server_rules::accounts::users;
use knot_server_state::auth::{self, Factors};
use reqwest::{Method, StatusCode, header};
use serde_json::json;

use crate::api::fixture::{Client, Cluster, PASSWORD, Server, fetch, http, start_server};

#[tokio::test]
async fn a_password_creates_a_session_or_an_api_token() {
    let server = start_server().await;
    let client = server.anonymous();
    let signed_in = client.post("/sign-in", json!({"user": "root", "password": PASSWORD})).await;
    assert_eq!(signed_in.status, StatusCode::OK);
    assert!(signed_in.json().get("token").is_none());
    let browser = Client { cookies: signed_in.cookies(), ..client };
    assert!(browser.cookies.contains("knot_session="), "{}", browser.cookies);
    let me = browser.get("/me").await.ok();
    assert_eq!((&me["name"], &me["roles"]), (&json!("root"), &json!(["admin"])));

    let root = server.root().await;
    assert!(root.token.as_ref().unwrap().starts_with("knot_"));
    assert_eq!(root.get("/me").await.ok(), me);
    assert_eq!(me["time_zone"], "UTC");
    let zone = async |zone| root.patch("/me", json!({"time_zone": zone})).await;
    assert_eq!(zone("Europe/Athens").await.ok()["time_zone"], "Europe/Athens");
    zone("Europe/Nowhere").await.problem("invalid_value");
    assert_eq!(root.get("/me").await.ok()["time_zone"], "Europe/Athens");
}

#[tokio::test]
async fn a_new_space_brings_the_time_zone_unless_one_is_chosen_or_a_schedule_would_move() {
    let server = start_server().await;
    let root = server.root().await;
    root.create_template("plain").await;
    root.apply("name: office\nplatform: docker\nimage: busybox\nschedule: {fri: 08:00-14:00}\n")
        .await
        .ok();
    let (anna, bert) = (server.create_user("anna").await, server.create_user("bert").await);
    bert.create_space("scheduled", "office").await;
    root.patch("/me", json!({"time_zone": "UTC"})).await.ok();
    for (client, name, zone, expected) in [
        (&anna, "unknown", "Europe/Nowhere", "UTC"),
        (&anna, "hidden", "UTC", "UTC"),
        (&anna, "first", "Asia/Tokyo", "Asia/Tokyo"),
        (&anna, "abroad", "Europe/Athens", "Asia/Tokyo"),
        (&bert, "second", "Asia/Tokyo", "UTC"),
        (&root, "chosen", "Asia/Tokyo", "UTC"),
    ] {
        let space = json!({"name": name, "template": "plain", "time_zone": zone});
        client.post("/spaces", space).await.ok();
        assert_eq!(client.get("/me").await.ok()["time_zone"], expected, "{name}");
    }
}

#[tokio::test]
async fn the_session_cookie_is_hidden_from_scripts_and_other_sites() {
    let server = start_server().await;
    let client = server.anonymous();
    let signed_in = client.post("/sign-in", json!({"user": "root", "password": PASSWORD})).await;
    let session = signed_in.headers.get_all(header::SET_COOKIE).iter();
    let session = session
        .map(|value| value.to_str().unwrap())
        .find(|value| value.starts_with("knot_session"));
    for attribute in ["HttpOnly", "SameSite=Lax", "Path=/", "Max-Age=43200"] {
        assert!(session.unwrap().contains(attribute), "{session:?}");
    }
}

#[tokio::test]
async fn invalid_passwords_and_tokens_are_rejected() {
    let server = start_server().await;
    let client = server.anonymous();
    for (user, password) in [("root", "wrong"), ("nobody", PASSWORD), ("", ""), ("root", "")] {
        let request = json!({"user": user, "password": password});
        client.post("/sign-in", request).await.problem("invalid_credentials");
    }
    client.get("/me").await.problem("unauthenticated");
    for token in ["x", "knot_", "knot_AAAA", &server.root().await.token.unwrap()[..60]] {
        let client = Client { token: Some(token.to_owned()), ..client.clone() };
        let rejected = client.get("/spaces").await;
        assert_eq!(rejected.headers[header::WWW_AUTHENTICATE], "Bearer");
        rejected.problem("unauthenticated");
    }
}

#[tokio::test]
async fn repeated_failures_delay_further_attempts_for_the_name() {
    let server = start_server().await;
    let client = server.anonymous();
    let wrong = json!({"user": "root", "password": "wrong"});
    for _ in 0..10 {
        client.post("/sign-in", wrong.clone()).await.problem("invalid_credentials");
    }
    let rejected = client.post("/sign-in", wrong).await;
    let wait: u64 = rejected.headers[header::RETRY_AFTER].to_str().unwrap().parse().unwrap();
    assert!((1..=361).contains(&wait), "{wait}");
    rejected.problem("too_many_attempts");
    let right = json!({"user": "root", "password": PASSWORD});
    client.post("/sign-in", right).await.problem("too_many_attempts");
    server.create_user("anna").await;
    server.sign_in("anna").await.get("/me").await.ok();
}

#[tokio::test]
async fn a_token_is_invalid_once_it_or_its_user_is_deleted() {
    let server = start_server().await;
    let root = server.root().await;
    root.get("/me").await.ok();
    let token = server.replica.list::<model::Token>().pop().unwrap();
    assert_eq!(token.name, "test");
    server.replica.delete(token.id(), server.author()).await.unwrap();
    root.get("/me").await.problem("unauthenticated");

    let anna = server.create_user("anna").await;
    let id: Id<model::User> = anna.get("/me").await.ok()["id"].as_str().unwrap().parse().unwrap();
    server.replica.delete(id, server.author()).await.unwrap();
    anna.get("/me").await.problem("unauthenticated");
}

#[tokio::test]
async fn a_new_password_ends_sessions_and_api_tokens() {
    let server = start_server().await;
    let (browser, root) = (server.sign_in_browser("root").await, server.root().await);
    let user = users::find(&server.replica, "root").unwrap();
    let author = server.author();
    let hash = server.app.passwords.hash("another horse").await.unwrap();
    users::reset(&server.replica, user.id(), users::Reset::with_password(hash), author)
        .await
        .unwrap();
    browser.get("/me").await.problem("unauthenticated");
    root.get("/me").await.problem("unauthenticated");
    let client = server.anonymous();
    let old = json!({"user": "root", "password": PASSWORD});
    client.post("/sign-in", old).await.problem("invalid_credentials");
    client.post("/sign-in", json!({"user": "root", "password": "another horse"})).await.ok();
}

#[tokio::test]
async fn cross_origin_writes_with_the_cookie_are_rejected() {
    let server = start_server().await;
    let (cookies, client) = (server.sign_in_browser("root").await.cookies, server.anonymous());
    let create_space = |name: &'static str, value: String| {
        let body = json!({"name": "web", "template": "none"});
        let request = client.request(Method::POST, "/spaces").header(header::COOKIE, &cookies);
        let request = if name.is_empty() { request } else { request.header(name, value) };
        fetch(request.json(&body))
    };
    for (name, value) in [
        ("", ""),
        ("origin", "https://evil.example"),
        ("origin", "null"),
        ("sec-fetch-site", "cross-site"),
    ] {
        create_space(name, value.to_owned()).await.problem("cross_origin");
    }
    // These requests are accepted, but the template does not exist.
    create_space("origin", server.url("")).await.problem("not_found");
    create_space("sec-fetch-site", "same-origin".to_owned()).await.problem("not_found");
    // Another site's page could otherwise sign its visitor in as another user.
    let sign_in = client.request(Method::POST, "/sign-in").header("origin", "https://evil.example");
    fetch(sign_in.json(&json!({"user": "root", "password": PASSWORD})))
        .await
        .problem("cross_origin");
}

#[tokio::test]
async fn signing_out_removes_the_cookies() {
    let server = start_server().await;
    let browser = server.sign_in_browser("root").await;
    let signed_out = fetch(browser.request(Method::POST, "/sign-out")).await;
    assert_eq!(signed_out.status, StatusCode::NO_CONTENT);
    let cookies = signed_out.headers.get_all(header::SET_COOKIE).iter();
    let cleared = cookies.filter(|value| value.to_str().unwrap().contains("Max-Age=0"));
    // The session, two causality tokens, and twelve for single writes.
    assert_eq!(cleared.count(), 15);
    browser.get("/me").await.problem("unauthenticated");
}

#[tokio::test]
async fn only_a_valid_sign_in_link_starts_a_session() {
    let (server, other) = (start_server().await, start_server().await);
    let user = users::find(&server.replica, "root").unwrap();
    let link = |server: &Server| {
        auth::sign_in_link(&server.app.keys, &user, Duration::from_secs(60)).unwrap()
    };
    let http = http();
    let signed_in = fetch(http.get(server.url(&link(&server)))).await;
    assert_eq!(signed_in.status, StatusCode::SEE_OTHER);
    assert_eq!(signed_in.headers[header::LOCATION], "/");
    let browser = Client { cookies: signed_in.cookies(), ..server.anonymous() };
    assert_eq!(browser.get("/me").await.ok()["name"], "root");
    for (next, page) in
        [("/spaces/app?then=editor", "/spaces/app?then=editor"), ("//a.example", "/")]
    {
        let url = server.url(&format!("{}&next={next}", link(&server)));
        assert_eq!(fetch(http.get(url)).await.headers[header::LOCATION], page);
    }

    for link in [link(&other), "/sign-in/link?code=x".to_owned()] {
        let rejected = fetch(http.get(server.url(&link))).await;
        assert!(rejected.headers.get(header::SET_COOKIE).is_none());
        assert_eq!(rejected.status, StatusCode::UNAUTHORIZED);
    }
}

#[tokio::test]
async fn the_first_admin_is_created_once() {
    let server = start_server().await;
    let first = users::find(&server.replica, "root").unwrap().id();
    let second = users::ensure_admin(&server.replica, "root", "another horse").await.unwrap();
    assert_eq!(first, second);
    server.root().await.get("/me").await.ok();
    assert!(users::ensure_admin(&server.replica, "a b", PASSWORD).await.is_err());
    assert!(users::ensure_admin(&server.replica, "short", "short").await.is_err());
}

#[tokio::test]
async fn a_client_without_credentials_can_only_send_a_small_body() {
    let server = start_server().await;
    let long = "x".repeat(16 << 10);
    for (path, body) in [
        ("/sign-in", json!({"user": "root", "password": long})),
        ("/invitations/accept", json!({"code": "x", "password": long})),
    ] {
        let problem = server.anonymous().post(path, body).await.problem("too_large");
        assert!(problem["detail"].as_str().unwrap().contains("16384"), "{problem}");
    }
}

/// `session-skew`: alpha's clock is 5 minutes fast; a user signs out everywhere at beta.
#[tokio::test]
async fn session_skew() {
    let cluster = Cluster::start().await;
    let (alpha, beta) = (&cluster.a, &cluster.b);
    let (now, fast) = (Timestamp::now(), Timestamp::now().plus(Duration::from_secs(300)));
    let new_session = |server: &Server, now| {
        let user = users::find(&server.replica, "root").unwrap();
        let text = auth::start_session(&server.app.keys, &user, Factors::One, now).unwrap();
        auth::read_session(&server.app.keys, &text).unwrap()
    };
    let is_valid = |session: &auth::Credential, server: &Server, now| {
        session.check(&server.replica, now).is_ok()
    };
    let (at_alpha, at_beta) = (new_session(alpha, fast), new_session(beta, now));
    // New sessions are valid on both servers. On the fast server, a session of the other one lasts
    // for its full lifetime.
    for session in [&at_alpha, &at_beta] {
        assert!(is_valid(session, alpha, fast) && is_valid(session, beta, now));
    }
    let full_lifetime = fast.plus(auth::SESSION_LIFETIME);
    assert!(is_valid(&at_beta, alpha, full_lifetime));
    assert!(!is_valid(&at_beta, alpha, full_lifetime.plus(Duration::from_secs(60))));

    let user = users::find(&beta.replica, "root").unwrap().id();
    users::sign_out_everywhere(&beta.replica, user, beta.author()).await.unwrap();
    cluster.sync().await;
    for session in [&at_alpha, &at_beta] {
        assert!(!is_valid(session, alpha, fast) && !is_valid(session, beta, now));
    }
    assert!(is_valid(&new_session(alpha, fast), beta, now));
}

/// `stolen-session` through the HTTP API: a removed server signs a session with the shared key.
#[tokio::test]
async fn sessions_signed_by_a_compromised_server_are_rejected_after_its_removal() {
    let cluster = Cluster::start().await;
    let (alpha, beta) = (&cluster.a, &cluster.b);
    let user = users::find(&beta.replica, "root").unwrap();
    let (keys, now) = (&beta.app.keys, Timestamp::now());
    let forged = auth::start_session(keys, &user, Factors::Two, now).unwrap();
    let forged = Client { cookies: format!("knot_session={forged}"), ..alpha.anonymous() };
    let with_token = alpha.root().await;
    forged.get("/me").await.ok();
    let compromised = Id::from_uuid(beta.replica.me().0);
    let removal = remove_server(alpha.app.keys.sessions(), compromised, true, alpha.author());
    let removal = removal.await.unwrap();
    assert!(removal.session_keys_deleted > 0, "{removal:?}");
    forged.get("/me").await.problem("unauthenticated");
    // API tokens stay valid, and users can sign in again.
    with_token.get("/me").await.ok();
    alpha.sign_in_browser("root").await.get("/me").await.ok();
}
