//! A valid request for each route. Each request uses its own spaces, users and other objects, so
//! none changes the result of another.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use knot_core::{
    agent::{Answer, Open, TerminalInfo},
    generation::Generation,
    id::Id,
    model::{self, Space, Volume},
    schema::Edit,
    wire::{self, MAX_AGENT_FRAME},
};
use knot_facts::home_queries::HomeReply;
use knot_records::VolumeStatus;
use reqwest::{Method, RequestBuilder, header};
use serde_json::{Value, json};
use tokio::io::DuplexStream;
use uuid::Uuid;

use super::Route;
use crate::{
    accounts::{
        command::{VERIFIER, approval},
        second_factor::Phone,
    },
    api::{
        fixture::{Client, Cluster, PASSWORD, Server},
        space_backups::Stored,
    },
};

/// Creates requests, and the objects that they refer to, for a server of its own. The objects
/// belong to the user `anna`, or to no user.
pub(super) struct Requests {
    pub(super) server: Server,
    pub(super) root: Client,
    anna: Client,
    /// A confined token of `anna`.
    pub(super) bot: Client,
    /// Whether the spaces are those of that token.
    pub(super) bot_creates: Cell<bool>,
    backup: Stored,
    /// The number of objects so far, for new names.
    objects: AtomicU32,
    /// Another server, to which spaces can move.
    _beta: Server,
}

impl Requests {
    pub(super) async fn start() -> Self {
        let mut cluster = Cluster::start().await;
        cluster.partition().await;
        let Cluster { a: server, b: beta, .. } = cluster;
        // Nothing waits for beta, but spaces can still move there.
        server.peers.set_reachable(beta.replica.me(), true);
        let agents = server.agents.clone();
        tokio::spawn(async move {
            loop {
                tokio::spawn(accept(agents.next_session_unbounded().await.1));
            }
        });
        let (root, anna) = (server.root().await, server.create_user("anna").await);
        root.apply("name: open\nplatform: docker\nimage: busybox\nany_port: true\noutgoing: any\n")
            .await
            .ok();
        root.post("/groups", json!({"name": "lab"})).await.ok();
        let backup = Stored::create(&server).await;
        root.apply(
            "name: kept\nplatform: docker\nimage: x\nvolumes: {data: /data}\noutgoing: any\n",
        )
        .await
        .ok();
        root.apply("name: git\nplatform: docker\nimage: x\nrepositories: '*'\noutgoing: any\n")
            .await
            .ok();
        let token = json!({"name": "bot", "confined": {"templates": ["open", "kept", "git"]}});
        let token = anna.post("/me/tokens", token).await.ok()["secret"].as_str().map(str::to_owned);
        let (bot, bot_creates) = (Client { token, ..anna.clone() }, Cell::new(false));
        Self {
            server,
            root,
            anna,
            bot,
            bot_creates,
            backup,
            objects: AtomicU32::new(0),
            _beta: beta,
        }
    }

    /// Returns a request of a client for a route.
    pub(super) async fn create(&self, route: &Route, client: &Client) -> RequestBuilder {
        self.server.agents.set_reply(home_reply(route), "");
        let mut path = route.path.clone();
        let mut objects = BTreeMap::new();
        for part in route.path.split('/') {
            let Some(name) = part.strip_prefix('{').and_then(|name| name.strip_suffix('}')) else {
                continue;
            };
            let object = self.object(route, name, &objects, client).await;
            path = path.replace(part, &object.replace('/', "%2F"));
            objects.insert(name, object);
        }
        if route.path.ends_with("/{backup}/file") {
            path += "?path=home/page.html";
        }
        if route.method == Method::GET && route.path.ends_with("/recover") {
            path += "?force=true";
        }
        if let Some(deleted) = path
            .strip_suffix("/undelete")
            .or(path.strip_suffix("/erase"))
            .or(path.strip_suffix("/discard").filter(|_| path.starts_with("/spaces/")))
        {
            self.root.delete(deleted).await.ok();
        }
        let object = |name: &str| objects.get(name).cloned().unwrap_or_default();
        let body = self.body(route, object, client).await;
        let request = client.request(route.method.clone(), &path);
        match (&route.method, body) {
            (&Method::GET | &Method::DELETE, _) => request,
            (_, Value::String(file)) => {
                request.header(header::CONTENT_TYPE, "application/yaml").body(file)
            }
            (_, body) => request.json(&body),
        }
    }

    /// Creates the object that a placeholder in a path stands for, and returns its name or id.
    async fn object(
        &self,
        route: &Route,
        placeholder: &str,
        earlier: &BTreeMap<&str, String>,
        client: &Client,
    ) -> String {
        let field = |created: Value, field: &str| created[field].as_str().unwrap().to_owned();
        let name = self.new_name();
        // Whose key, session or token it is.
        let owner = match earlier.get("user") {
            Some(user) => self.server.sign_in(user).await,
            None => client.clone(),
        };
        match placeholder {
            "access" => {
                self.root.put("/host-policy/sudo", json!(null)).await.ok();
                return "sudo".to_owned();
            }
            "node" => {}
            "invitation" => {
                self.root.post("/servers/tokens", json!({"name": name})).await.ok();
            }
            "host" => return "git.example".to_owned(),
            "port" => return "80".to_owned(),
            "service" => return "db".to_owned(),
            "terminal" => return Uuid::new_v4().to_string(),
            "backup" if route.method == Method::DELETE => {
                self.add_other_copy(&earlier["space"]).await;
                let space = self.root.get(&format!("/spaces/{}", earlier["space"])).await.ok();
                return field(space["other_copies"][0].clone(), "id");
            }
            "backup" => return self.backup.give_to(&self.server, &earlier["space"]).await,
            "space" if route.path.ends_with("/backups") => {
                return self.creator().create_space(&name, "kept").await;
            }
            "space" if route.path.ends_with("/rebuild") => {
                let space = json!({"name": name, "repository": {"url": "https://git.example/app"}});
                return field(self.creator().post("/spaces", space).await.ok(), "id");
            }
            "space" => return self.space().await,
            "volume" => return self.volume().await,
            "server" => {
                let (named, author) = (name.clone(), self.server.author());
                let write = move |edit: &mut Edit<'_, model::Server>| {
                    edit.set(model::Server::name, named);
                    Ok(())
                };
                // Without a key, it is an invitation.
                self.server.replica.create(author, write).await.unwrap();
            }
            "user" => {
                self.server.create_user(&name).await;
                if let Some(provider) = earlier.get("provider") {
                    let link = format!("/providers/{provider}/users/{name}");
                    self.root.put(&link, json!({"external_id": name})).await.ok();
                }
            }
            "channel" => {
                self.root.put("/channels/chat", channel()).await.ok();
                return "chat".to_owned();
            }
            "group" => {
                self.root.post("/groups", json!({"name": name})).await.ok();
            }
            "provider" => {
                self.root.post("/providers", json!({"name": name})).await.ok();
            }
            "label" => {
                let tokens = format!("/providers/{}/tokens", earlier["provider"]);
                self.root.post(&tokens, json!({"label": name})).await.ok();
            }
            "role" => {
                let role = json!({"permissions": ["own-spaces"]});
                self.root.put(&format!("/roles/{name}"), role).await.ok();
            }
            "template" => {
                let file = format!(
                    "name: {name}\nplatform: docker\nimage: x\ngroups: [lab]\noutgoing: [git.example]\n"
                );
                self.root.apply(&file).await.ok();
            }
            "secret" if earlier.contains_key("template") => {
                let secrets = format!("/templates/{}/secrets", earlier["template"]);
                self.root.post(&secrets, json!({"name": name, "kind": "ssh-key"})).await.ok();
            }
            "variable" => {
                self.root.put(&format!("/variables/{name}"), json!({"value": "x"})).await.ok();
            }
            "fingerprint" if route.path.starts_with("/authorities") => {
                let added = self.root.post("/authorities", json!({"key": new_key()})).await;
                return field(added.ok(), "fingerprint");
            }
            // These callers have nothing of their own.
            _ if owner.token.is_none() || owner.token == self.bot.token => {}
            "secret" => {
                owner.post("/me/secrets", json!({"name": name, "kind": "ssh-key"})).await.ok();
            }
            "key" | "fingerprint" => {
                let added = owner.post("/me/keys", json!({"key": new_key()})).await.ok();
                return field(added, "fingerprint");
            }
            "id" if route.path.contains("/tokens/") => {
                let token = json!({"name": "ci", "scopes": ["account"]});
                return field(owner.post("/me/tokens", token).await.ok(), "id");
            }
            "id" if route.path.contains("/passkeys/") => {
                let (user, id) = (field(owner.get("/me").await.ok(), "id"), name.clone());
                let add = move |edit: &mut Edit<'_, model::User>| {
                    let passkey =
                        model::Passkey { label: "phone".to_owned(), ..Default::default() };
                    edit.put(model::User::passkeys, &id, passkey);
                    Ok(())
                };
                self.server
                    .replica
                    .edit(user.parse().unwrap(), self.server.author(), add)
                    .await
                    .unwrap();
            }
            "id" if route.path.contains("/sessions/") => {
                let user = field(owner.get("/me").await.ok(), "name");
                self.server.sign_in_browser(&user).await;
                let credentials = owner.get("/me/credentials").await.ok();
                return field(credentials["sessions"][0].clone(), "id");
            }
            _ => panic!("no object for {{{placeholder}}} of {}: create one here", route.name()),
        }
        name
    }

    /// Returns the body of a request, and prepares the objects in its path for it.
    async fn body(&self, route: &Route, object: impl Fn(&str) -> String, client: &Client) -> Value {
        let name = self.new_name();
        let space = format!("/spaces/{}", object("space"));
        match &*route.name() {
            "POST /authorities" | "POST /me/keys" => json!({"key": new_key()}),
            "POST /groups" | "POST /providers" | "POST /servers/tokens" | "POST /users" => {
                json!({"name": name})
            }
            "POST /me/secrets" | "POST /templates/{template}/secrets" => {
                json!({"name": name, "kind": "ssh-key"})
            }
            "POST /editor" => {
                json!({"url": "http://127.0.0.1:9/a.tar.gz", "sha256": "0".repeat(64)})
            }
            "POST /banner" => json!({"message": name}),
            "PUT /channels/{channel}" => channel(),
            "POST /invitations/accept" => {
                let link = self.root.post("/users", json!({"name": name})).await.ok();
                let (_, code) = link["url"].as_str().unwrap().split_once("code=").unwrap();
                json!({"code": code, "password": PASSWORD})
            }
            "POST /providers/{provider}/tokens" => json!({"label": name}),
            "PUT /providers/{provider}/users/{user}" => json!({"external_id": name}),
            "POST /providers/{provider}/users" => json!({"external_id": name, "name": name}),
            "POST /me/passkeys" | "POST /sign-in/passkey" => json!({"label": name, "answer": {}}),
            "POST /me/command-codes" => approval(),
            "POST /sign-in/command" => {
                let approved = self.anna.post("/me/command-codes", approval()).await.ok();
                json!({"code": approved["code"], "verifier": VERIFIER})
            }
            "POST /sign-in/code" => json!({"code": "000000"}),
            "POST /me/password" => json!({"current": PASSWORD, "new": "another horse"}),
            "PUT /me/second-factor" => Phone::new().request(),
            "POST /me/second-factor/remove" | "POST /me/second-factor/recovery-codes" => {
                let set_up = client.put("/me/second-factor", Phone::new().request()).await.json();
                json!({"code": set_up["recovery_codes"][0].as_str().unwrap_or("none")})
            }
            "POST /me/tokens" => json!({"name": "ci", "scopes": ["account"]}),
            "POST /sign-in" => json!({"user": "anna", "password": PASSWORD}),
            "PUT /roles/{role}" => json!({"permissions": ["own-spaces"]}),
            "PUT /roles/{role}/second-factor" => json!({"required": false}),
            "PUT /variables/{variable}" => json!({"value": "x"}),
            "PUT /keepers" => json!({"enabled": false}),
            "PUT /write-policy" => json!({"copies": 1}),

            "PUT /templates" | "POST /templates" => {
                format!("name: {name}\nplatform: docker\nimage: x\n").into()
            }
            "PATCH /templates/{template}" | "POST /template-checks" => {
                json!({"file": format!("name: {name}\nplatform: docker\nimage: x\ngroups: all\noutgoing: any\n")})
            }
            "POST /templates/{template}/resolve" | "POST /spaces/{space}/resolve" => {
                json!({"field": "description", "value": ""})
            }
            "PUT /templates/{template}/retired" => json!({"retired": true}),
            "POST /templates/{template}/revert" => {
                let revisions = format!("/templates/{}/revisions", object("template"));
                let revisions = self.root.get(&revisions).await.ok()["revisions"].clone();
                json!({"revision": revisions[0]["id"]})
            }

            "POST /spaces" => json!({"name": name, "template": "open"}),
            "POST /servers/{server}/recover" => json!({"force": true}),
            "POST /spaces/{space}/copy" => json!({"name": name}),
            "POST /spaces/{space}/extend" => json!({"seconds": 60}),
            "POST /spaces/{space}/move" => json!({"server": "beta"}),
            "POST /spaces/{space}/recover" => json!({"server": "beta", "force": true}),
            "PUT /spaces/{space}/parameters" => json!({"parameters": {}}),
            "PUT /spaces/{space}/ports/{port}" => json!({"access": "public"}),
            "PUT /spaces/{space}/forwards/{port}" => {
                json!({"space": self.space().await, "port": 80})
            }
            "PATCH /spaces/{space}/terminals/{terminal}" => json!({"name": "x"}),
            "POST /spaces/{space}/shares"
            | "POST /spaces/{space}/unshare"
            | "POST /spaces/{space}/transfer" => json!({"user": "root"}),
            // Neither the space of a confined token can be offered, nor one to its own owner.
            "DELETE /spaces/{space}/transfer/{user}"
            | "POST /spaces/{space}/accept"
            | "POST /spaces/{space}/decline"
                if client.token == self.bot.token =>
            {
                json!({})
            }
            "DELETE /spaces/{space}/transfer/{user}" => {
                let offer = json!({"user": object("user")});
                self.anna.post(&format!("{space}/transfer"), offer).await.ok();
                Value::Null
            }
            "POST /spaces/{space}/accept" | "POST /spaces/{space}/decline" => {
                let me = client.get("/me").await.json()["id"].clone();
                let offer = json!({"user": me.as_str().unwrap_or("root")});
                self.anna.post(&format!("{space}/transfer"), offer).await.ok();
                json!({})
            }

            "POST /volumes" => json!({"name": name, "server": "alpha", "platform": "docker"}),
            "POST /volumes/{volume}/attach" => {
                json!({"space": self.space().await, "path": "/cache"})
            }
            "POST /volumes/{volume}/detach" => {
                let attach = json!({"space": self.space().await, "path": "/cache"});
                let volume = format!("/volumes/{}", object("volume"));
                self.anna.post(&format!("{volume}/attach"), attach).await.ok();
                json!({})
            }
            _ => json!({}),
        }
    }

    fn new_name(&self) -> String {
        format!("x{}", self.objects.fetch_add(1, Relaxed))
    }

    fn creator(&self) -> &Client {
        if self.bot_creates.get() { &self.bot } else { &self.anna }
    }

    /// Creates a space of `anna`, and returns its id.
    async fn space(&self) -> String {
        let space =
            json!({"name": self.new_name(), "template": "open", "server": "alpha", "ttl": 3_600});
        self.creator().post("/spaces", space).await.ok()["id"].as_str().unwrap().to_owned()
    }

    /// Lets a space have a second copy, which has left a home directory on this server.
    async fn add_other_copy(&self, space: &str) {
        let (generation, driver) = (Generation { term: 1, n: 1 }, "local".to_owned());
        let status = knot_records::SpaceStatus { generation, driver, ..Default::default() };
        self.server.publish_status(space, status).await;
        let edit = self.server.replica.edit(
            space.parse().unwrap(),
            self.server.author(),
            |edit: &mut Edit<'_, Space>| {
                edit.put(Space::copies, &Id::from_uuid(edit.placement.server.0), edit.placement);
                edit.put(Space::copies, &Id::default(), edit.volumes_reset_at);
                Ok(())
            },
        );
        edit.await.unwrap();
    }

    /// Creates a volume of `anna`, and returns its id.
    async fn volume(&self) -> String {
        let volume = json!({"name": self.new_name(), "server": "alpha", "platform": "docker"});
        let created = self.anna.post("/volumes", volume).await.ok();
        let volume: Id<Volume> = created["id"].as_str().unwrap().parse().unwrap();
        let status =
            VolumeStatus { engine_id: Some(volume.to_string()), ..VolumeStatus::default() };
        self.server.replica.publish_record(volume, &status).await.unwrap();
        volume.to_string()
    }
}

/// Returns what the home of a space replies to the query that a route leads to.
fn home_reply(route: &Route) -> HomeReply {
    match route.path.rsplit('/').next() {
        Some("usage") => HomeReply::Usage(None, Vec::new()),
        Some("generations") => HomeReply::Starts(Vec::new()),
        _ => HomeReply::Text(Generation { term: 1, n: 1 }),
    }
}

/// Plays the agent in one session: accepts whatever the server asks for.
async fn accept(mut session: DuplexStream) {
    let open = wire::read_frame::<_, Open>(&mut session, MAX_AGENT_FRAME).await;
    let attached = knot_lasting::Reply::Attached(Uuid::nil());
    match open {
        Ok(_) => wire::write_frame(&mut session, &Answer::Ready, MAX_AGENT_FRAME).await.ok(),
        Err(_) => wire::write_frame(&mut session, &attached, MAX_AGENT_FRAME).await.ok(),
    };
    if let Ok(Some(Open::Terminals)) = open {
        let none = Vec::<TerminalInfo>::new();
        wire::write_frame(&mut session, &none, MAX_AGENT_FRAME).await.ok();
    }
    // The session lasts until the server ends it.
    tokio::io::copy(&mut session, &mut tokio::io::sink()).await.ok();
}

fn channel() -> Value {
    json!({"target": {"kind": "webhook", "url": "http://127.0.0.1:9/"}})
}

/// Returns an SSH key that no user has.
fn new_key() -> String {
    let mut key = b"\0\0\0\x0bssh-ed25519\0\0\0\x20".to_vec();
    key.extend([Uuid::new_v4(), Uuid::new_v4()].map(Uuid::into_bytes).concat());
    format!("ssh-ed25519 {} laptop", BASE64_STANDARD.encode(key))
}
