//! The second factor: codes that work once, roles that require it, and what ends it.

use knot_core::{
    clock::Timestamp,
    id::Id,
    model::{self, DataKey},
    secrets::remove_server,
};
use serde_json::{Value, json};
use totp_rs::{Builder, Totp};

use super::{authenticator::Authenticator, choose_password, passkeys::share_address, sign_in};
use crate::api::fixture::{Client, Cluster, HttpResponse, PASSWORD, Server, start_server};

/// An authenticator app.
pub(crate) struct Phone {
    totp: Totp,
    pub(super) recovery_codes: Vec<String>,
}

impl Phone {
    pub(super) fn new() -> Self {
        let secret: [u8; 20] = rand::random();
        let totp = Builder::new().with_secret(secret).build_noncompliant();
        Self { totp, recovery_codes: Vec::new() }
    }

    /// Returns the request with which a user sets it up.
    pub(super) fn request(&self) -> Value {
        json!({"secret": self.totp.secret().to_base32(), "code": self.code(0)})
    }

    /// Sets up an app for a user. Returns it with the client, whose session now has a second factor
    /// if it is a browser.
    pub(crate) async fn set_up(client: &Client) -> (Self, Client) {
        let mut phone = Self::new();
        let response = client.put("/me/second-factor", phone.request()).await;
        let cookies = response.cookies();
        phone.recovery_codes =
            serde_json::from_value(response.ok()["recovery_codes"].clone()).unwrap();
        (phone, Client { cookies, ..client.clone() })
    }

    /// Returns the code that the app shows now, or the one `later` codes after it. Servers accept
    /// the current code and the next one.
    pub(crate) fn code(&self, later: u64) -> String {
        let now = u64::try_from(Timestamp::now().0 / 1_000).unwrap();
        self.totp.generate(now + 30 * later).to_string()
    }
}

/// Makes the role `user` require a second factor. The admin `root` needs one for that.
pub(super) async fn require_for_users(server: &Server) {
    let (_, root) = Phone::set_up(&server.sign_in_browser("root").await).await;
    root.put("/roles/user/second-factor", json!({"required": true})).await.ok();
}

async fn sign_in_with(server: &Server, user: &str, code: &str) -> HttpResponse {
    let request = json!({"user": user, "password": PASSWORD, "code": code});
    server.anonymous().post("/sign-in", request).await
}

async fn second_factor_of(admin: &Client, user: &str) -> Value {
    admin.get(&format!("/users/{user}/credentials")).await.ok()["second_factor"].clone()
}

#[tokio::test]
async fn each_code_signs_a_user_in_once() {
    let server = start_server().await;
    server.create_user("anna").await;
    let (phone, browser) = Phone::set_up(&server.sign_in_browser("anna").await).await;
    sign_in(&server, "anna", PASSWORD).await.problem("second_factor_required");
    sign_in(&server, "anna", "wrong").await.problem("invalid_credentials");
    for code in [phone.code(1), phone.recovery_codes[0].clone()] {
        sign_in_with(&server, "anna", &code).await.ok();
        let again = sign_in_with(&server, "anna", &code).await.problem("invalid_credentials");
        assert_eq!(again["field"], "code");
    }
    let root = server.root().await;
    assert_eq!(second_factor_of(&root, "anna").await["recovery_codes"], 9);

    let remove = |code: &str| browser.post("/me/second-factor/remove", json!({"code": code}));
    remove("000").await.problem("invalid_value");
    remove(&phone.recovery_codes[1]).await.ok();
    sign_in(&server, "anna", PASSWORD).await.ok();
    assert_eq!(second_factor_of(&root, "anna").await["recovery_codes"], 0);
}

/// `code-replayed`: a code that was used at A is sent to B, first while they are linked, then during
/// a partition.
#[tokio::test]
async fn code_replayed() {
    let mut cluster = Cluster::start().await;
    let mut phones = Vec::new();
    for user in ["anna", "bert"] {
        phones.push(Phone::set_up(&cluster.a.create_user(user).await).await.0);
    }
    let admins = cluster.admins().await;
    let code = phones[0].code(1);
    sign_in_with(&cluster.a, "anna", &code).await.ok();
    cluster.sync().await;
    sign_in_with(&cluster.b, "anna", &code).await.problem("invalid_credentials");

    cluster.partition().await;
    let code = phones[1].code(1);
    for server in cluster.servers() {
        sign_in_with(server, "bert", &code).await.ok();
        sign_in_with(server, "bert", &code).await.problem("invalid_credentials");
    }
    assert_eq!(second_factor_of(&admins[0], "bert").await["accepted_twice"], Value::Null);
    cluster.heal().await;
    for (server, admin) in cluster.servers().into_iter().zip(&admins) {
        sign_in_with(server, "bert", &code).await.problem("invalid_credentials");
        assert_eq!(second_factor_of(admin, "anna").await["accepted_twice"], Value::Null);
        assert!(second_factor_of(admin, "bert").await["accepted_twice"].is_string());
    }
}

/// `slow-clock-codes`: A's clock is two minutes slow. Here the app is ahead instead, and only B's
/// clock agrees with it.
#[tokio::test]
async fn slow_clock_codes() {
    let cluster = Cluster::start().await;
    let (phone, _) = Phone::set_up(&cluster.a.create_user("anna").await).await;
    cluster.sync().await;
    *cluster.a.peers.skew.lock() = Some(120);
    let problem = sign_in_with(&cluster.a, "anna", &phone.code(4)).await.problem("clock_wrong");
    assert!(problem["detail"].as_str().unwrap().contains("120 seconds"), "{problem}");
    sign_in_with(&cluster.a, "anna", "000").await.problem("invalid_credentials");
    sign_in_with(&cluster.b, "anna", &phone.code(1)).await.ok();
}

/// `mfa-for-all-admins`: the admin role starts to require a second factor. Apart from the admin who
/// requires it, none of its members has one.
#[tokio::test]
async fn mfa_for_all_admins() {
    let server = start_server().await;
    let program = server.create_user_with("anna", &["admin", "user"]).await;
    let before = server.sign_in_browser("root").await;
    let (_, root) = Phone::set_up(&before).await;
    let (path, required) = ("/roles/admin/second-factor", json!({"required": true}));
    before.put(path, required.clone()).await.problem("forbidden");
    assert_eq!(root.put(path, required).await.ok()["second_factor"], true);

    // Everybody can sign in, but is not an admin without a second factor.
    let browser = server.sign_in_browser("anna").await;
    for client in [&before, &program, &browser] {
        client.get("/spaces").await.ok();
        client.get("/users").await.problem("forbidden");
    }
    assert_eq!(second_factor_of(&root, "anna").await["required"], true);
    // A thief could have the password.
    let request = json!({"secret": "", "code": ""});
    browser.put("/me/second-factor", request).await.problem("forbidden");

    let link = root.post("/users/anna/reset", json!({})).await.ok();
    let invited = choose_password(&server, &link, PASSWORD).await;
    let invited = Client { cookies: invited.cookies(), ..server.anonymous() };
    invited.get("/users").await.problem("forbidden");
    let (_, anna) = Phone::set_up(&invited).await;
    anna.get("/users").await.ok();
    // So are her API tokens from now on.
    let token = json!({"name": "ci", "scopes": ["all"]});
    let token = anna.post("/me/tokens", token).await.ok()["secret"].as_str().map(str::to_owned);
    Client { token, ..server.anonymous() }.get("/users").await.ok();

    root.put(path, json!({"required": false})).await.ok();
    before.get("/users").await.ok();
}

#[tokio::test]
async fn a_second_factor_survives_a_new_password_but_not_a_reset() {
    let server = start_server().await;
    let root = server.root().await;
    let anna = server.create_user("anna").await;
    let (phone, _) = Phone::set_up(&anna).await;
    let same = json!({"current": PASSWORD, "new": PASSWORD});
    let changed = anna.post("/me/password", same).await;
    assert!(changed.status.is_success(), "{}", changed.text);
    sign_in(&server, "anna", PASSWORD).await.problem("second_factor_required");
    for (request, is_kept) in [(json!({"keep_second_factor": true}), true), (json!({}), false)] {
        let link = root.post("/users/anna/reset", request).await.ok();
        choose_password(&server, &link, PASSWORD).await.ok();
        assert_eq!(second_factor_of(&root, "anna").await["enabled"], is_kept);
        if is_kept {
            sign_in_with(&server, "anna", &phone.recovery_codes[0]).await.ok();
        }
    }
    sign_in(&server, "anna", PASSWORD).await.ok();
}

#[tokio::test]
async fn a_password_link_does_not_get_past_a_second_factor() {
    let server = start_server().await;
    share_address(&[&server]).await;
    let root = server.root().await;
    let follow_link = async |user: &str, keep: bool| {
        let reset = json!({"keep_second_factor": keep});
        let link = root.post(&format!("/users/{user}/reset"), reset).await.ok();
        let chosen = choose_password(&server, &link, PASSWORD).await;
        let cookies = chosen.cookies();
        chosen.ok();
        Client { cookies, ..server.anonymous() }
    };
    // As with the password, nobody signs in without the code, even if no role requires it.
    let (phone, _) = Phone::set_up(&server.create_user("anna").await).await;
    follow_link("anna", true).await.get("/me").await.problem("unauthenticated");
    sign_in_with(&server, "anna", &phone.code(1)).await.ok();

    server.create_user("bert").await;
    require_for_users(&server).await;
    let first = follow_link("bert", false).await;
    let passkey = Authenticator::add(&first).await;
    first.get("/me/passkeys/options").await.problem("forbidden");
    let again = follow_link("bert", true).await;
    again.get("/me/passkeys/options").await.problem("forbidden");
    again.put("/me/second-factor", Phone::new().request()).await.problem("forbidden");
    again.delete(&format!("/me/passkeys/{}", passkey.id())).await.problem("forbidden");
    passkey.sign_in(&server.anonymous()).await.ok();
}

#[tokio::test]
async fn a_compromised_server_ends_the_second_factors_that_it_knew() {
    let cluster = Cluster::start().await;
    Phone::set_up(&cluster.a.create_user("anna").await).await;
    let (compromised, _linked) = cluster.join("gamma").await;
    let id = Id::<model::Server>::from_uuid(compromised.replica.me().0);
    // In these tests, all servers open secrets with the same key.
    let keys = cluster.a.replica.list::<DataKey>();
    let sealing = *keys[0].wrapped.keys().next().unwrap();
    let publish = cluster.a.replica.edit(id, cluster.a.author(), move |server| {
        let joined_with = server.key.unwrap();
        server.put(model::Server::sealing, &joined_with, sealing);
        Ok(())
    });
    publish.await.unwrap();
    sign_in(&cluster.a, "anna", PASSWORD).await.problem("second_factor_required");
    remove_server(cluster.a.app.keys.sessions(), id, true, cluster.a.author()).await.unwrap();
    cluster.sync().await;
    for server in cluster.servers() {
        sign_in(server, "anna", PASSWORD).await.ok();
    }
}
