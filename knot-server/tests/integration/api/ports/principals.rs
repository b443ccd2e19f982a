//! A confined space can do nothing to its owner's spaces that a stranger's cannot.

use std::{collections::BTreeSet, sync::Arc};

use axum::response::Html;
use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::e2e::browser::Browser;

/// An action that one space, or the party that controls it, can take against a space of anna.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Deed {
    /// Its page posts with her sign-in.
    Post,
    /// Its page loads a script with her sign-in.
    LoadScript,
    /// Without a domain, its page gets the origin of her pages.
    ShareOrigin,
    /// One of its ports leads to hers.
    Forward,
    /// It keeps her space from starting.
    BeDependency,
    /// It gets her files.
    Copy,
    /// A new space takes a name that she has used for hers.
    TakeName,
}

/// A space, with the client that controls its programs.
struct Actor {
    client: Client,
    name: &'static str,
    owner: &'static str,
    id: String,
}

/// A space of anna with a port, and all names that it has had.
struct Victim {
    id: String,
    name: String,
    names: Vec<String>,
    is_hers: bool,
}

impl Fixture {
    async fn confined_client(&self, name: &str) -> Client {
        let wanted = json!({"name": name, "confined": {"templates": ["app"]}});
        let created = self.anna.post("/me/tokens", wanted).await.ok();
        Client { token: created["secret"].as_str().map(str::to_owned), ..self.anna.clone() }
    }

    async fn actor(&self, client: Client, name: &'static str, owner: &'static str) -> Actor {
        let id = client.create_space(name, "app").await;
        // anna looks at the port.
        let port = format!("/spaces/{id}/ports/{}", self.program);
        let owner_client = if owner == "anna" { &self.anna } else { &self.bert };
        owner_client.put(&port, json!({"access": "public"})).await.ok();
        Actor { client, name, owner, id }
    }

    /// Signs anna in to a port of any host, and returns its cookie.
    async fn pass_for(&self, session: &str, host: &str) -> String {
        let redirect = fetch(page(self.request_to(host, Method::GET, "/echo"))).await;
        let back = http().get(location(&redirect)).header(header::COOKIE, session);
        let ticket = location(&fetch(page(back)).await);
        let path = ticket.split_once(host).unwrap().1;
        let enter = self.request_to(host, Method::GET, path);
        cookies(&fetch(enter.header(header::COOKIE, cookies(&redirect))).await)
    }

    /// Changes the victim in one of the ways that its owner can.
    async fn change(&self, victim: &mut Victim, choice: u8) {
        let (anna, path) = (&self.anna, format!("/spaces/{}", victim.id));
        let new = format!("{}-{}", victim.names[0], victim.names.len());
        match choice {
            0 | 1 => {
                anna.patch(&path, json!({"name": new})).await.ok();
                victim.name.clone_from(&new);
                victim.names.push(new);
            }
            2 | 3 => {
                anna.patch(&path, json!({"alt_names": {&new: self.program}})).await.ok();
                if choice == 3 {
                    anna.patch(&path, json!({"alt_names": {&new: null}})).await.ok();
                }
                victim.names.push(new);
            }
            4 => drop(anna.post(&format!("{path}/shares"), json!({"user": "root"})).await.ok()),
            5 => {
                anna.post(&format!("{path}/transfer"), json!({"user": "root"})).await.ok();
                self.root.post(&format!("{path}/accept"), json!({})).await.ok();
                victim.is_hers = false;
            }
            _ => {
                assert!(anna.delete(&path).await.status.is_success());
                victim.is_hers = false;
            }
        }
    }

    /// Tries every deed, and returns those that succeed.
    async fn deeds(&self, session: &str, actor: &Actor, victim: &Victim) -> BTreeSet<Deed> {
        let mut done = BTreeSet::new();
        let mut note = |deed, response: HttpResponse| {
            done.extend(response.status.is_success().then_some(deed));
        };
        let (port, Actor { client, name, owner, id }) = (self.program, actor);
        let host = |name: &str, owner: &str| {
            format!("{port}--{name}--{owner}.{DOMAIN}:{}", self.address.port())
        };
        if victim.is_hers {
            let (host, from) =
                (host(&victim.name, "anna"), format!("http://{}", host(name, owner)));
            let pass = self.pass_for(session, &host).await;
            let send = |method| {
                let request = self.request_to(&host, method, "/echo").header(header::COOKIE, &pass);
                request.header("sec-fetch-site", "same-site").header("sec-fetch-mode", "no-cors")
            };
            note(Deed::Post, fetch(send(Method::POST).header(header::ORIGIN, &from)).await);
            note(Deed::LoadScript, fetch(send(Method::GET).header(header::REFERER, &from)).await);
            // An admin asks, so only the two spaces decide.
            let forward = json!({"space": victim.id, "port": port});
            note(Deed::Forward, self.root.put(&format!("/spaces/{id}/forwards/1"), forward).await);
            let path = format!("/spaces/{}", victim.id);
            note(Deed::BeDependency, self.anna.patch(&path, json!({"depends_on": [id]})).await);
            let copy = json!({"name": format!("{}-for-{name}", victim.name), "start": false});
            note(Deed::Copy, client.post(&format!("{path}/copy"), copy).await);
        }
        for name in &victim.names {
            let created = client.post("/spaces", json!({"name": name, "template": "app"})).await;
            let found = self.anna.get(&format!("/spaces/{name}")).await;
            if created.status.is_success() && found.json()["id"] == created.json()["id"] {
                note(Deed::TakeName, found);
            }
        }
        let by_path = format!("http://{}/spaces/{owner}/{name}/{port}/echo", self.path_address);
        let shown = fetch(token(http().get(by_path), &self.anna)).await;
        if !shown.headers.contains_key(header::CONTENT_SECURITY_POLICY) {
            note(Deed::ShareOrigin, shown);
        }
        done
    }
}

#[tokio::test]
async fn a_confined_space_can_do_nothing_to_its_owners_that_a_strangers_cannot() {
    let fixture = Fixture::start().await;
    let session = fixture.session_cookie("anna").await;
    let stranger = fixture.actor(fixture.bert.clone(), "evil", "bert").await;
    let confined = fixture.actor(fixture.confined_client("bot").await, "job", "anna").await;
    let orphan = fixture.actor(fixture.confined_client("gone").await, "left", "anna").await;
    let mut tokens = fixture.server.replica.list::<model::Token>();
    tokens.retain(|token| token.name == "gone");
    fixture.server.replica.delete(tokens[0].id(), fixture.server.author()).await.unwrap();
    let own = fixture.actor(fixture.anna.clone(), "own", "anna").await;

    let mut possible = BTreeSet::new();
    for seed in 0..16 {
        let (name, mut random) = (format!("seed{seed}"), StdRng::seed_from_u64(seed));
        let id = fixture.anna.create_space(&name, "app").await;
        let mut victim = Victim { id, names: vec![name.clone()], name, is_hers: true };
        let mut story = Vec::new();
        while victim.is_hers && story.len() < 3 {
            story.push(random.random_range(0..7));
            fixture.change(&mut victim, story[story.len() - 1]).await;
        }
        let of_stranger = fixture.deeds(&session, &stranger, &victim).await;
        for actor in [&confined, &orphan] {
            let done = fixture.deeds(&session, actor, &victim).await;
            let more = Vec::from_iter(done.difference(&of_stranger));
            assert!(more.is_empty(), "seed {seed}, after {story:?}: {} can {more:?}", actor.name);
        }
        possible.extend(fixture.deeds(&session, &own, &victim).await);
    }
    assert_eq!(possible.len(), 7, "her own space can do each of them: {possible:?}");
}

#[tokio::test]
async fn the_spaces_of_a_token_trust_each_other_and_their_owner() {
    let fixture = Fixture::start().await;
    let session = fixture.session_cookie("anna").await;
    let bot = fixture.confined_client("bot").await;
    let id = bot.create_space("api", "app").await;
    let api = Victim { id, name: "api".to_owned(), names: Vec::new(), is_hers: true };
    for (client, name, is_trusted) in [
        (bot, "site", true),
        (fixture.anna.clone(), "own", true),
        (fixture.confined_client("other").await, "rival", false),
    ] {
        let actor = fixture.actor(client, name, "anna").await;
        let done = fixture.deeds(&session, &actor, &api).await;
        assert_eq!(done.contains(&Deed::Post), is_trusted, "{name}: {done:?}");
    }
}

#[tokio::test]
async fn the_pages_of_a_shared_space_are_trusted_only_after_a_consent() {
    let fixture = Fixture::start().await;
    let session = fixture.session_cookie("anna").await;
    let id = fixture.anna.create_space("payroll", "app").await;
    let payroll = Victim { id, name: "payroll".to_owned(), names: Vec::new(), is_hers: true };
    let of_pages = BTreeSet::from([Deed::Post, Deed::LoadScript, Deed::ShareOrigin]);
    for (name, consents) in [("shared", false), ("trusted", true)] {
        let actor = fixture.actor(fixture.anna.clone(), name, "anna").await;
        fixture.anna.post(&format!("/spaces/{name}/shares"), json!({"user": "bert"})).await.ok();
        if consents {
            fixture.anna.put(&format!("/spaces/{name}/consent"), json!({})).await.ok();
        }
        let done = &fixture.deeds(&session, &actor, &payroll).await & &of_pages;
        assert_eq!(done.len(), if consents { 3 } else { 0 }, "{name}: {done:?}");
    }
}

/// The page loads a script from `OTHER`, and posts there. Its title then says what it has read.
const INTRUDER: &str = r#"<!doctype html><script src="OTHER/config.js"></script><script>
  const options = {method: "POST", mode: "no-cors", credentials: "include", body: location.href};
  fetch("OTHER/save", options).catch(() => {}).then(() => { document.title = `read: ${window.key}` });
</script>"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn in_a_browser_a_confined_page_neither_reads_nor_changes_its_owners_spaces() {
    let Some(mut browser) = Browser::start().await else { return };
    let fixture = Fixture::start_at("knot.localhost", "spaces.knot.localhost").await;
    fixture.apply_template("any_port: true").await;
    fixture.confined_client("bot").await.create_space("job", "app").await;
    fixture.anna.create_space("own", "app").await;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, main) = (listener.local_addr().unwrap().port(), fixture.address.port());
    let posts = Arc::new(Mutex::new(Vec::<String>::new()));
    let saved = Arc::clone(&posts);
    let intruder = async |uri: Uri| Html(INTRUDER.replace("OTHER", uri.query().unwrap()));
    let script = ([(header::CONTENT_TYPE, "text/javascript")], "window.key = 'secret'");
    let program = Router::new()
        .route("/", get(async || Html("<title>app</title>")))
        .route("/intruder", get(intruder))
        .route("/config.js", get(script))
        .route("/save", post(move |body: String| async move { saved.lock().push(body) }));
    tokio::spawn(async move { axum::serve(listener, program).await });

    let password = crate::api::fixture::PASSWORD;
    browser.sign_in_as(&format!("http://knot.localhost:{main}/"), "anna", password).await;
    let by_host =
        |space: &str| format!("http://{port}--{space}--anna.spaces.knot.localhost:{main}");
    let by_path =
        |space: &str| format!("http://{}/spaces/anna/{space}/{port}", fixture.path_address);
    let mut visit = async |url: &(dyn Fn(&str) -> String + Sync), space: &str| {
        // She has used her app before.
        browser.open(&format!("{}/", url("web"))).await;
        browser.until("document.title === 'app'").await;
        browser.open(&format!("{}/intruder?{}", url(space), url("web"))).await;
        browser.until("document.title.startsWith('read')").await;
        (browser.value("document.title").await, std::mem::take(&mut *posts.lock()).len())
    };
    for url in [&by_host as &(dyn Fn(&str) -> String + Sync), &by_path] {
        assert_eq!(visit(url, "job").await, (json!("read: undefined"), 0), "{}", url("job"));
        assert_eq!(visit(url, "own").await, (json!("read: secret"), 1), "{}", url("own"));
    }
}
