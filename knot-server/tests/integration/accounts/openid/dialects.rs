//! Tokens in the forms that well-known providers send, tokens that knot must refuse, and what `doctor`
//! says about them.

use knot_test_support::cluster::TestCluster;
use serde_json::{Value, json};
use url::form_urlencoded::Serializer;

use super::{assert_refused, provider::Provider};
use crate::api::fixture::Client;

/// Returns the provider's form for a sign-in in a dialect.
fn form(login: &str, dialect: &Value) -> String {
    Serializer::new(String::new())
        .append_pair("login", login)
        .append_pair("dialect", &dialect.to_string())
        .finish()
}

/// Returns each provider's name, its claims for the id and the groups, and its dialect.
fn dialects() -> [(&'static str, &'static str, &'static str, Value); 7] {
    let keycloak = json!({
        "typ": "ID", "azp": "knot", "acr": "1", "sid": "5f", "auth_time": 0, "email_verified": false,
        "preferred_username": "keycloak", "updated_at": "1766492270", "groups": ["ops"],
    });
    let auth0 = json!({
        "nickname": "a", "email": "auth0@example.org", "email_verified": "True",
        "updated_at": "2025-12-23T10:59:07.841Z", "https://example.org/groups": ["ops"],
    });
    let zitadel = json!({"aud": ["knot", "2577@tools", "2578"], "azp": "knot", "client_id": "knot", "amr": ["pwd"]});
    let zitadel_info = json!({
        "preferred_username": "zitadel@example.org", "locale": null, "updated_at": 1_710_105_084,
        "urn:zitadel:iam:org:project:roles": {"ops": {"2579": "example.org"}},
    });
    let entra = json!({
        "oid": "7c", "tid": "91", "ver": "2.0", "nbf": 1, "rh": "0.A", "uti": "x",
        "preferred_username": "entra@example.org", "groups": ["ops"],
    });
    let entra_1 =
        json!({"oid": "7d", "ver": "1.0", "email": "entra-1@example.org", "roles": ["ops"]});
    let google = json!({"azp": "knot", "hd": "ops", "email": "google@example.org", "email_verified": "true"});
    let odd = json!({
        "preferred_username": "odd", "groups": "ops", "address": "Athens", "amr": "pwd", "birthdate": 1980,
        "locale": {"language": "el"}, "picture": false, "auth_time": "yesterday",
    });
    [
        (
            "keycloak",
            "sub",
            "groups",
            json!({
                "token": keycloak, "info": keycloak, "response": {"not-before-policy": 0, "refresh_expires_in": 1800},
            }),
        ),
        ("auth0", "email", "https://example.org/groups", json!({"token": auth0, "info": auth0})),
        (
            "zitadel",
            "sub",
            "urn:zitadel:iam:org:project:roles",
            json!({"token": zitadel, "info": zitadel_info}),
        ),
        ("entra", "oid", "groups", json!({"token": entra, "response": {"ext_expires_in": 3599}})),
        (
            "entra-1",
            "oid",
            "roles",
            json!({
                "token": entra_1, "response": {"expires_in": "3599", "expires_on": "1778004991"},
            }),
        ),
        ("google", "email", "hd", json!({"token": google, "info": {"email_verified": true}})),
        (
            "odd",
            "sub",
            "groups",
            json!({"token": odd, "info": odd, "response": {"scope": ["openid"]}}),
        ),
    ]
}

#[tokio::test]
async fn users_of_each_provider_sign_in_and_get_their_groups() {
    let Some((provider, cluster, root)) = Provider::with_cluster().await else { return };
    let source = json!({"provider": "acme", "external_id": "ops"});
    root.patch(
        "/providers/acme",
        json!({"groups_claim": "groups", "audiences": ["2577@tools", "2578"]}),
    )
    .await
    .ok();
    root.post("/groups", json!({"name": "ops", "source": source})).await.ok();
    for (name, id_claim, groups_claim, dialect) in dialects() {
        root.patch("/providers/acme", json!({"id_claim": id_claim, "groups_claim": groups_claim}))
            .await
            .ok();
        let user = provider.sign_in(&cluster.a, &form(name, &dialect)).await;
        let me = user.unwrap_or_else(|page| panic!("{name}: {page}")).get("/me").await.ok();
        assert_eq!((&me["name"], &me["groups"]), (&json!(name), &json!(["ops"])));
    }
}

#[tokio::test]
#[ignore = "slow, often"]
async fn a_token_counts_only_for_this_client_and_this_sign_in() {
    let Some((provider, cluster, root)) = Provider::with_cluster().await else { return };
    root.patch("/providers/acme", json!({"groups_claim": "groups", "audiences": ["2578"]}))
        .await
        .ok();
    root.patch("/providers/acme", json!({"audiences": [""]})).await.problem("invalid_value");
    for (dialect, reason) in [
        (json!({"otherKey": true}), "has signed the ID token"),
        (json!({"header": {"kid": "other"}}), "has signed the ID token"),
        (json!({"header": {"alg": "none"}}), "unsupported form"),
        (json!({"header": {"alg": "HS256"}}), "unsupported form"),
        (json!({"header": {"crit": ["b64"]}}), "unsupported form"),
        (json!({"response": {"id_token": "a.b.c.d.e"}}), "unsupported form"),
        (json!({"response": {"id_token": null}}), "lacks the ID token"),
        (json!({"token": {"iss": "https://id.example.org"}}), "has the issuer"),
        (json!({"token": {"iss": null}}), "has the issuer"),
        (json!({"token": {"aud": null}}), "for another client"),
        (json!({"token": {"aud": "2578"}}), "for another client"),
        (json!({"token": {"aud": ["knot", "2578"], "azp": "2578"}}), "for another client"),
        (json!({"token": {"aud": ["knot", "2578", "2579"]}}), "audiences 2578, 2579"),
        (json!({"token": {"exp": 1_000_000}}), "has expired"),
        (json!({"token": {"exp": null}}), "has expired"),
        (json!({"token": {"sub": null}}), "names no user"),
        (json!({"token": {"nonce": null}}), "another sign-in"),
        (json!({"info": {"sub": "bert", "groups": []}}), "about another user"),
        (json!({"status": 401, "response": {"error": "access_denied"}}), "secret has expired"),
    ] {
        println!("{dialect}");
        assert_refused(provider.sign_in(&cluster.a, &form("anna", &dialect)).await, reason);
    }
    provider.sign_in(&cluster.a, &form("anna", &json!({}))).await.unwrap();
}

#[test]
#[ignore = "slow, often"]
fn doctor_and_the_log_name_the_cause_of_failing_sign_ins() {
    let mut cluster = TestCluster::start_custom(1, |_, _| ());
    let visitor = Client { token: None, ..Client::admin(&cluster, 0) };
    let Some(provider) = Provider::start_for([visitor.base.clone()]) else { return };
    let add = json!({
        "name": "acme", "issuer": provider.issuer, "client_id": "knot", "client_secret": "old", "new_users": true,
    });
    cluster.post(0, "/providers", add).ok();
    let sign_in = |dialect: Value| {
        let form = form("anna", &dialect);
        cluster.block_on(async {
            provider.visit_as("acme", &visitor, &form).await.open_as(&visitor).await
        })
    };
    let is_healthy =
        || assert!(cluster.servers[0].succeed(&["doctor"]).contains("nothing is wrong"));

    assert!(sign_in(json!({})).is_err());
    assert!(cluster.wait_for_doctor(0, "invalid_client").contains("knot provider set acme"));
    cluster
        .block_on(
            Client::admin(&cluster, 0).patch("/providers/acme", json!({"client_secret": "s3cret"})),
        )
        .ok();
    is_healthy();
    // A visitor can cause this one.
    assert!(sign_in(json!({"status": 400, "response": {"error": "invalid_grant"}})).is_err());
    cluster.servers[0].wait_for_log("invalid_grant");
    is_healthy();

    let zitadel = json!({"token": {"aud": ["knot", "2578"], "azp": "knot"}});
    assert!(sign_in(zitadel.clone()).is_err());
    cluster.wait_for_doctor(0, "audiences 2578; if you trust them, add each with `--audience`");
    let trust = |id| cluster.knot(0, &["provider", "set", "acme", "--audience", id]);
    trust("2578");
    sign_in(zitadel.clone()).unwrap();
    trust("");
    assert!(sign_in(zitadel).is_err());
    sign_in(json!({})).unwrap();
    is_healthy();

    drop(provider);
    cluster.kill(0);
    cluster.run(0);
    let report = cluster
        .wait_for_doctor(0, "alpha cannot read the configuration of the identity provider acme");
    assert!(report.contains("Connection refused"), "{report}");
}
