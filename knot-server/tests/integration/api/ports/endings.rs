//! Shared ports close while their owner is disabled, or while their server misses revocations.

use knot_server_monitoring::health::Handover;

use super::{proxy::socket, *};

#[tokio::test]
async fn the_ports_of_a_disabled_owner_rest_and_nobody_starts_the_space() {
    let fixture = Fixture::start().await;
    let (root, space) = (fixture.server.root().await, format!("/spaces/{}", fixture.space));
    fixture.set_access("signed-in").await;
    let (cookie, origin) = (fixture.port_cookie("bert").await, fixture.origin());
    for access in ["public", "signed-in"] {
        fixture.set_access(access).await;
        let visit = async || fetch(token(fixture.get("/echo"), &fixture.bert)).await;
        let headers = [("cookie", cookie.as_str()), ("origin", origin.as_str())];
        let mut open = socket(&fixture, &headers).await.unwrap();

        root.post("/users/anna/disable", json!({})).await.ok();
        within(async { while let Some(Ok(_)) = open.next().await {} }).await;
        visit().await.problem("not_found");
        fetch(fixture.get("/echo")).await.problem("unauthenticated");
        for action in ["start", "restart"] {
            let refused =
                root.post(&format!("{space}/{action}"), json!({})).await.problem("forbidden");
            assert!(refused.to_string().contains("its owner is disabled"), "{refused}");
        }

        root.post("/users/anna/enable", json!({})).await.ok();
        visit().await.ok();
    }
    root.post(&format!("{space}/start"), json!({})).await.ok();
}

#[tokio::test]
async fn a_stalled_server_with_a_healthy_peer_serves_no_port() {
    let fixture = Fixture::start().await;
    let health = &fixture.server.app.health;
    fixture.set_access("public").await;
    let mut open = socket(&fixture, &[]).await.unwrap();
    health.set_handover(Handover::New);
    fetch(fixture.get("/echo")).await.problem("not_writable");
    open.send(Message::text("one")).await.unwrap();
    assert_eq!(within(open.next()).await.unwrap().unwrap(), Message::text("one"));
    health.set_handover(Handover::All);
    within(async { while let Some(Ok(_)) = open.next().await {} }).await;
    health.set_handover(Handover::None);
    fetch(fixture.get("/echo")).await.ok();
}
