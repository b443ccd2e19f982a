//! Access that ends by itself, so that a user who has left does not keep it.

use std::time::Duration;

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{Provider, Token, User},
};
use knot_server_rules::accounts::provider_sign_ins::begin_periods;
use knot_server_state::auth::{Credential, provider::has_lapsed, read_fingerprint};
use serde_json::json;

use super::{KEY, openid};
use crate::api::fixture::{Client, Server, start_server};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[tokio::test]
async fn a_token_expires_after_ninety_days_unless_its_creator_says_otherwise() {
    let server = start_server().await;
    let root = server.root().await;
    for (days, expected) in [(None, 90), (Some(400), 400)] {
        let wanted = json!({"name": "ci", "scopes": ["all"], "days": days});
        let id =
            root.post("/me/tokens", wanted).await.ok()["id"].as_str().unwrap().parse().unwrap();
        let expires = server.replica.get::<Token>(id).unwrap().expires.unwrap();
        let now = Timestamp::now();
        assert!(now.plus(DAY * (expected - 1)) < expires && expires <= now.plus(DAY * expected));
    }
}

/// Makes a user one of a provider without SCIM who has no password, as an earlier release stores that.
async fn move_to_provider(server: &Server, user: Id<User>) {
    let provider = Provider::id_of("acme", 0);
    let put = server.replica.put::<Provider, _>(provider, server.author(), |edit| {
        edit.set(Provider::name, "acme".to_owned());
        edit.set(Provider::issuer, "https://id.example".to_owned());
        Ok(())
    });
    put.await.unwrap();
    let edit = server.replica.edit(user, server.author(), move |edit| {
        edit.set(User::provider, Some(provider));
        let basis = edit.basis();
        edit.remove_entry(User::passwords, &basis);
        Ok(())
    });
    edit.await.unwrap();
}

#[tokio::test]
async fn keys_and_tokens_of_a_providers_user_rest_after_a_month_without_a_sign_in() {
    let server = start_server().await;
    let anna = server.create_user("anna").await;
    let user: Id<User> = anna.get("/me").await.ok()["id"].as_str().unwrap().parse().unwrap();
    let added = anna.post("/me/keys", json!({"key": KEY})).await.ok();
    let key = Credential::Key {
        user,
        key: read_fingerprint(added["fingerprint"].as_str().unwrap()).unwrap(),
    };
    let works_after = |days| key.check(&server.replica, Timestamp::now().plus(DAY * days)).is_ok();
    begin_periods(&server.app).await;
    assert!(works_after(400), "admins manage this account");

    move_to_provider(&server, user).await;
    begin_periods(&server.app).await;
    assert!(works_after(29) && !works_after(31));
    anna.get("/me").await.ok();

    server.root().await.post("/providers/acme/tokens", json!({"label": "sync"})).await.ok();
    assert!(works_after(400), "SCIM says who has left");
}

#[tokio::test]
async fn a_sign_in_at_the_provider_revives_a_token() {
    let Some((provider, cluster, root)) = openid::provider::Provider::with_cluster().await else {
        return;
    };
    let server = &cluster.a;
    let wanted = json!({"external_id": "anna", "name": "anna"});
    let user: Id<User> = root.post("/providers/acme/users", wanted).await.ok()["id"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let edit = server.replica.edit(user, server.author(), |edit| {
        edit.set(User::provider_sign_in, Timestamp::now().minus(DAY * 31));
        Ok(())
    });
    edit.await.unwrap();
    let stored = server.replica.get(user).unwrap();
    assert!(has_lapsed(&server.replica, &stored, Timestamp::now()));
    let new = knot_server_state::auth::NewToken {
        scopes: ["all".to_owned()].into(),
        ..Default::default()
    };
    let created = knot_server_state::auth::create_token(
        &server.app.keys,
        &server.replica,
        &stored,
        new,
        server.author(),
    );
    let script = Client { token: Some(created.await.unwrap().0), ..server.anonymous() };

    let refused = script.get("/me").await.problem("unauthenticated");
    assert!(refused["detail"].as_str().unwrap().contains("identity provider"), "{refused}");
    provider.sign_in(server, "login=anna").await.unwrap();
    script.get("/me").await.ok();
}
