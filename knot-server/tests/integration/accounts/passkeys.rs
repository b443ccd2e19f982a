//! Passkeys, with Chromium's virtual authenticator.

use knot_core::{clock::Timestamp, id::Id, model};
use serde_json::{Value, json};

use super::second_factor::{Phone, require_for_users};
use crate::{
    api::fixture::{Client, Cluster, PASSWORD, Server, start_server, wait_for_sync},
    e2e::browser::Browser,
};

/// Gives servers the first one's address as a host name, as if it were their load balancer.
pub(super) async fn share_address(servers: &[&Server]) -> String {
    let address = format!("http://localhost:{}", servers[0].address.port());
    for server in servers {
        let (id, address) =
            (Id::<model::Server>::from_uuid(server.replica.me().0), address.clone());
        let edit = server.replica.edit(id, server.author(), |edit| {
            edit.set(model::Server::http, address);
            Ok(())
        });
        edit.await.unwrap();
    }
    address
}

/// Adds a passkey for anna on her account's page.
async fn add_passkey(browser: &mut Browser, address: &str) {
    fill_in_passkey(browser, address).await;
    submit_passkey(browser).await;
}

async fn fill_in_passkey(browser: &mut Browser, address: &str) {
    browser.add_authenticator().await;
    browser.sign_in_as(address, "anna", PASSWORD).await;
    browser.open(&format!("{address}/account")).await;
    browser.loaded("#passkeys").await;
    browser.click("#passkeys [popovertarget]").await;
    browser.fill("#passkey-label", "laptop").await;
}

async fn submit_passkey(browser: &mut Browser) {
    browser.click("#add-passkey .primary").await;
    browser.until("document.querySelector('#passkeys ul')?.innerText.includes('laptop')").await;
}

/// Gets a challenge from a server. Returns a client with its cookie, and the authenticator's answer.
async fn answer(browser: &mut Browser, server: &Server) -> (Client, Value) {
    let begun = server.anonymous().get("/sign-in/passkey/options").await;
    let client = Client { cookies: begun.cookies(), ..server.anonymous() };
    let options =
        format!("PublicKeyCredential.parseRequestOptionsFromJSON({})", begun.ok()["options"]);
    let ask =
        format!("navigator.credentials.get({{publicKey: {options}}}).then((it) => it.toJSON())");
    (client, json!({"answer": browser.value(&ask).await}))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow, often"]
async fn a_passkey_counts_as_two_factors_until_it_is_removed() {
    let Some(mut browser) = Browser::start().await else { return };
    let server = start_server().await;
    let token = server.create_user("anna").await;
    let address = share_address(&[&server]).await;
    require_for_users(&server).await;
    token.get("/me/passkeys/options").await.problem("forbidden");
    add_passkey(&mut browser, &address).await;

    // A thief with the password cannot add a second factor next to it.
    let thief = server.sign_in_browser("anna").await;
    thief.get("/me/passkeys/options").await.problem("forbidden");
    thief.put("/me/second-factor", Phone::new().request()).await.problem("forbidden");

    browser.clear_cookies().await;
    browser.open(&format!("{address}/account")).await;
    browser.loaded("#passkey").await;
    browser.click("#passkey").await;
    // Only a session that has a permission can give it to a token.
    browser.loaded("[name=scopes][value=own-spaces]").await;

    browser.click("#passkeys li button").await;
    browser.until("!document.querySelector('#passkeys ul')").await;
    let (client, answer) = answer(&mut browser, &server).await;
    client.post("/sign-in/passkey", answer).await.problem("invalid_credentials");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_has_the_scopes_of_its_passkey_and_expires_with_it() {
    let Some(mut browser) = Browser::start().await else { return };
    let server = start_server().await;
    server.create_user("anna").await;
    fill_in_passkey(&mut browser, &share_address(&[&server]).await).await;
    for control in ["name=limited", "value=own-spaces", "value=account"] {
        browser.click(&format!("#add-passkey [{control}]")).await;
    }
    browser.value("document.querySelector('#passkey-days').value = 30").await;
    submit_passkey(&mut browser).await;
    browser
        .until("document.querySelector('#passkeys').innerText.includes('account, expires')")
        .await;
    require_for_users(&server).await;

    let (client, first) = answer(&mut browser, &server).await;
    let mut anna =
        Client { cookies: client.post("/sign-in/passkey", first).await.cookies(), ..client };
    let changed = anna.post("/me/password", json!({"current": PASSWORD, "new": PASSWORD})).await;
    anna.cookies = changed.cookies();
    anna.post("/spaces", json!({"name": "web", "template": "rust"})).await.problem("forbidden");
    anna.put("/me/second-factor", Phone::new().request()).await.problem("forbidden");
    for scopes in [json!(["all"]), json!(["own-spaces"])] {
        anna.post("/me/tokens", json!({"name": "x", "scopes": scopes})).await.problem("forbidden");
    }
    for scopes in [json!(null), json!(["all"]), json!(["own-spaces"])] {
        let wider = json!({"key": super::KEY, "label": "x", "answer": {}, "scopes": scopes});
        anna.post("/me/keys", wider.clone()).await.problem("forbidden");
        anna.post("/me/passkeys", wider).await.problem("forbidden");
    }
    anna.post("/me/keys", json!({"key": super::KEY, "scopes": ["account"]})).await.ok();

    let id = expire_passkey(&server).await;
    anna.get("/me").await.problem("unauthenticated");
    let (client, late) = answer(&mut browser, &server).await;
    client.post("/sign-in/passkey", late).await.problem("invalid_credentials");
    // The password still cannot replace the second factor.
    let thief = server.sign_in_browser("anna").await;
    thief.delete(&format!("/me/passkeys/{id}")).await.problem("forbidden");
    thief.put("/me/second-factor", Phone::new().request()).await.problem("forbidden");
}

/// Lets the passkey of anna expire now, and returns its id.
async fn expire_passkey(server: &Server) -> String {
    let anna = knot_server_rules::accounts::users::find(&server.replica, "anna").unwrap();
    let (id, mut passkey) = anna.passkeys.clone().pop_first().unwrap();
    passkey.restriction.expires = Some(Timestamp::now());
    let key = id.clone();
    let edit = server.replica.edit(anna.id(), server.author(), move |edit| {
        edit.put(model::User::passkeys, &key, passkey);
        Ok(())
    });
    edit.await.unwrap();
    id
}

/// `challenge-elsewhere`: A issues a challenge, B receives the answer, and C a copy of it.
#[tokio::test(flavor = "multi_thread")]
async fn challenge_elsewhere() {
    let Some(mut browser) = Browser::start().await else { return };
    let cluster = Cluster::start().await;
    let (c, _link) = cluster.join("gamma").await;
    let [a, b] = cluster.servers();
    a.create_user("anna").await;
    add_passkey(&mut browser, &share_address(&[a, b, &c]).await).await;
    cluster.sync().await;
    let heads =
        || knot_server_rules::accounts::users::find(&b.replica, "anna").unwrap().heads().to_vec();
    let before = heads();

    let (client, first) = answer(&mut browser, a).await;
    let signed_in = client.through(b).post("/sign-in/passkey", first.clone()).await.ok();
    assert_eq!(signed_in["user"]["name"], "anna");
    cluster.sync().await;
    wait_for_sync(a, &c).await;
    client.through(&c).post("/sign-in/passkey", first).await.problem("invalid_credentials");
    assert_eq!(heads(), before);

    // C accepts new answers, until a reset ends the passkey.
    let (client, second) = answer(&mut browser, a).await;
    client.through(&c).post("/sign-in/passkey", second).await.ok();
    a.root().await.post("/users/anna/reset", json!({})).await.ok();
    let (client, third) = answer(&mut browser, a).await;
    client.post("/sign-in/passkey", third).await.problem("invalid_credentials");
}
