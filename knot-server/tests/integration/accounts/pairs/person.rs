//! A user with a credential of every kind.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use knot_test_support::commands::stdout;
use reqwest::{RequestBuilder, Url, header};
use serde_json::{Value, json};

use super::site::Site;
use crate::{
    accounts::{authenticator::Authenticator, scim::Directory, second_factor::Phone},
    api::fixture::{Client, HttpResponse, PASSWORD, fetch},
};

/// A user, whose provider, group, role and certificate authority have the same name.
///
/// Creating a password link ends the password. So the link belongs to a second account, the twin, to
/// which the same happens.
pub(super) struct Person {
    name: String,
    /// The name and id of the account, and those of the twin.
    accounts: [(String, String); 2],
    group: String,
    pub(super) directory: Directory,
    pub(super) browser: Client,
    phone: Phone,
    passkey: Authenticator,
    password_link: Value,
    operator_link: String,
    /// The path with a port's ticket, and the cookie that it is bound to.
    ticket: (String, String),
    port_cookie: String,
    token: Value,
    /// The directory with the SSH keys `key` and `certified`.
    keys: PathBuf,
}

impl Person {
    pub(super) async fn create(site: &Site, name: &str) -> Self {
        let Site { admin, visitor, .. } = site;
        let directory = add_provider(site, name).await;
        let twin = format!("{name}-twin");
        let (id, twin_id) = (directory.create_user(name).await, directory.create_user(&twin).await);
        let group = directory.create_group(name, &[&id, &twin_id]).await;
        admin.put(&format!("/roles/{name}"), json!({"permissions": ["own-spaces"]})).await.ok();
        admin.put(&format!("/groups/{name}/roles/{name}"), json!(null)).await.ok();
        let invite = async |user: &str| {
            let link = admin.post(&format!("/users/{user}/reset"), json!({})).await.ok();
            admin.post("/spaces/dev/shares", json!({"user": user})).await.ok();
            link
        };
        let cookies =
            visitor.choose_password(&invite(name).await, PASSWORD, "once").await.cookies();
        let (phone, browser) = Phone::set_up(&Client { cookies, ..visitor.clone() }).await;
        let keys = site.cluster.directory.path().join(name);
        create_keys(&keys, name);
        admin.post("/authorities", json!({"key": public_key(&keys, "authority")})).await.ok();
        browser.post("/me/keys", json!({"key": public_key(&keys, "key")})).await.ok();
        let ticket = ticket(site, &browser).await;
        Self {
            name: name.to_owned(),
            passkey: Authenticator::add(&browser).await,
            password_link: invite(&twin).await,
            operator_link: site.operator_access(name).await.0,
            port_cookie: redeem(site, &ticket).await,
            token: browser.post("/me/tokens", json!({"name": "ci", "scopes": ["all"]})).await.ok(),
            accounts: [(name.to_owned(), id), (twin, twin_id)],
            group,
            directory,
            browser,
            phone,
            ticket,
            keys,
        }
    }

    /// Fills in the placeholders of a request. With `<user>` or `<id>`, there is one for each account.
    pub(super) fn fill(&self, request: &str) -> Vec<String> {
        let request = request
            .replace("<name>", &self.name)
            .replace("<group>", &self.group)
            .replace("<password>", PASSWORD)
            .replace("<code>", &self.phone.recovery_codes[1])
            .replace("<passkey>", &self.passkey.id())
            .replace("<token>", self.token["id"].as_str().unwrap())
            .replace("<key>", &public_key(&self.keys, "key"));
        let accounts = self.accounts.iter();
        let mut all: Vec<_> = accounts
            .map(|(user, id)| request.replace("<user>", user).replace("<id>", id))
            .collect();
        all.dedup();
        all
    }

    /// Tries every credential, and returns a row of the table.
    pub(super) async fn try_all(&self, site: &Site) -> String {
        let visitor = &site.visitor;
        let signed_in = async |response: HttpResponse| {
            let is_answer = response.status != 429 && !response.status.is_server_error();
            assert!(is_answer, "{}: {}", self.name, response.text);
            try_api(site, &Client { cookies: response.cookies(), ..visitor.clone() }).await
        };
        let password = async |code: &str| {
            let request = json!({"user": self.name, "password": PASSWORD, "code": code});
            signed_in(visitor.post("/sign-in", request).await).await
        };
        let token = self.token["secret"].as_str().map(str::to_owned);
        String::from_iter([
            password(&self.phone.code(1)).await,
            password(&self.phone.recovery_codes[0]).await,
            signed_in(self.passkey.sign_in(visitor).await).await,
            self.try_provider(site).await,
            ' ',
            signed_in(visitor.choose_password(&self.password_link, PASSWORD, "once").await).await,
            signed_in(fetch(site.page(&self.operator_link, "")).await).await,
            ' ',
            try_api(site, &self.browser).await,
            try_port(site, &redeem(site, &self.ticket).await).await,
            try_port(site, &self.port_cookie).await,
            ' ',
            try_api(site, &Client { token, ..visitor.clone() }).await,
            try_ssh(site, &self.keys.join("key")),
            try_ssh(site, &self.keys.join("certified")),
            ' ',
            outcome(&self.directory.get("Users").await),
        ])
    }

    async fn try_provider(&self, site: &Site) -> char {
        let Self { name, .. } = self;
        if fetch(site.page(&format!("/sign-in/with/{name}"), "")).await.status == 404 {
            return '-';
        }
        let callback = site.provider.visit_as(name, &site.visitor, &format!("login={name}")).await;
        match callback.open_as(&site.visitor).await {
            Ok(browser) => try_api(site, &browser).await,
            Err(_) => '-',
        }
    }
}

/// Adds a provider whose sign-ins create accounts without a role, and count as two factors.
async fn add_provider(Site { admin, provider, .. }: &Site, name: &str) -> Directory {
    let request = json!({
        "name": name, "issuer": provider.issuer, "client_id": "knot", "client_secret": "s3cret",
        "new_users": true, "second_factor": true, "roles": [],
    });
    admin.post("/providers", request).await.ok();
    let added =
        admin.post(&format!("/providers/{name}/tokens"), json!({"label": "sync"})).await.ok();
    Directory(Client { token: added["secret"].as_str().map(str::to_owned), ..admin.clone() })
}

fn create_keys(directory: &Path, name: &str) {
    fs::create_dir(directory).unwrap();
    let keygen = |arguments: &[&str]| {
        stdout(Command::new("ssh-keygen").arg("-q").args(arguments).current_dir(directory));
    };
    for (file, label) in [("key", "laptop"), ("certified", "desktop"), ("authority", name)] {
        keygen(&["-t", "ed25519", "-N", "", "-f", file, "-C", label]);
    }
    keygen(&["-s", "authority", "-I", name, "-n", name, "-V", "-1h:+1h", "certified.pub"]);
}

fn public_key(directory: &Path, name: &str) -> String {
    fs::read_to_string(directory.join(format!("{name}.pub"))).unwrap().trim().to_owned()
}

/// Opens the port as a browser does, up to the last redirect.
async fn ticket(site: &Site, browser: &Client) -> (String, String) {
    let follow = async |request: RequestBuilder| {
        let redirect = fetch(request.header(header::ACCEPT, "text/html")).await;
        assert!(redirect.status.is_redirection(), "{}", redirect.text);
        let target = Url::parse(redirect.headers[header::LOCATION].to_str().unwrap()).unwrap();
        (format!("{}?{}", target.path(), target.query().unwrap()), redirect.cookies())
    };
    let (enter, state) = follow(site.port("/", "")).await;
    (follow(site.page(&enter, &browser.cookies)).await.0, state)
}

/// Returns the cookies that the port gives for a ticket.
async fn redeem(site: &Site, (path, state): &(String, String)) -> String {
    fetch(site.port(path, state)).await.cookies()
}

async fn try_api(site: &Site, client: &Client) -> char {
    outcome(&client.get(&site.space).await)
}

async fn try_port(site: &Site, cookies: &str) -> char {
    let response = fetch(site.port("/", cookies)).await;
    if response.json()["code"] == "not_listening" { '+' } else { outcome(&response) }
}

fn try_ssh(site: &Site, key: &Path) -> char {
    let output = site.ssh(key).output().unwrap();
    match String::from_utf8_lossy(&output.stderr) {
        _ if output.status.success() => '+',
        errors if errors.contains("Permission denied (") => '-',
        errors if errors.contains("no space") => 'o',
        errors => panic!("{errors}"),
    }
}

fn outcome(response: &HttpResponse) -> char {
    match response.status.as_u16() {
        200 => '+',
        403 | 404 => 'o',
        401 => '-',
        status => panic!("{status}: {}", response.text),
    }
}
