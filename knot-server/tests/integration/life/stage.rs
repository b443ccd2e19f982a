//! The state of a story: the cluster, its clients, and the model.

use std::collections::BTreeSet;

use futures_util::{SinkExt as _, StreamExt as _};
use knot_server_operations::control::{Reply, Request};
use reqwest::Method;
use serde_json::{Value, json};
use tokio_tungstenite::{
    connect_async,
    tungstenite::{self, Message, client::IntoClientRequest as _},
};

use super::{
    cluster::{Cluster, Ports, SERVERS, until},
    engine::Engine,
    files::Files,
    rights::{self, Rights, Role, USERS, User},
    story::{Action, Step},
};
use crate::api::fixture::{Client, HttpResponse, Socket, fetch, http, within};

/// The states of the template `box`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Template {
    Plain,
    WithoutBackups,
    WithoutVolume,
    NeedsParameter,
    /// Needs the host policy, and a platform that no server has.
    OnPodman,
    /// Limits the outgoing traffic of containers.
    WithGate,
}

impl Template {
    pub(super) const ALL: [Self; 6] = [
        Self::Plain,
        Self::WithoutBackups,
        Self::WithoutVolume,
        Self::NeedsParameter,
        Self::OnPodman,
        Self::WithGate,
    ];

    /// Its script prints the secret variables into the log. With an image, the home directory is in the system.
    pub(super) fn file(self, image: Option<&String>) -> Value {
        let mut file = json!({
            "name": "box", "platform": "local", "groups": ["team"], "volumes": {"data": "/data"},
            "backup": {"interval": "1d"}, "environment": {"SHARED": "${{ .var.shared }}"},
            "startup_script": "echo $SHARED $OWN $TEAM", "outgoing": "any",
        });
        if let Some(image) = image {
            (file["platform"], file["image"]) = (json!("docker"), json!(image));
            (file["persist"], file["volumes"]) = (json!("all"), json!({"data": "/root/data"}));
            file["repositories"] = json!(["git.example"]);
        }
        match self {
            Self::WithGate if image.is_some() => file["outgoing"] = json!("none"),
            Self::Plain | Self::WithGate => {}
            Self::WithoutBackups => file["backup"] = json!({"enabled": false}),
            Self::WithoutVolume => file["volumes"] = json!({}),
            Self::NeedsParameter => file["parameters"] = json!({"team": {"required": true}}),
            Self::OnPodman => {
                (file["platform"], file["image"]) = (json!("podman"), json!("busybox"));
                file["mounts"] = json!({"/srv": "/srv"});
            }
        }
        file
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Life {
    Live,
    Deleted,
    /// It continues under another id, or was a copy that has failed.
    Ended,
}

/// A space of the story.
pub(super) struct Space {
    pub(super) id: String,
    pub(super) life: Life,
    pub(super) files: Files,
    /// How the admin has last seen it.
    pub(super) seen: Value,
    /// A generation that a request has ended.
    pub(super) ended: Value,
    /// Whether it has said that its volume had disappeared.
    pub(super) has_told: bool,
    /// The secret variables that its last generation may have, and those that the next one may.
    pub(super) variables: (BTreeSet<String>, BTreeSet<String>),
}

impl Space {
    pub(super) fn home(&self) -> usize {
        SERVERS.iter().position(|name| self.seen["home"] == *name).unwrap()
    }
}

/// A server that is stopped or cut off.
pub(super) struct Away {
    pub(super) server: usize,
    pub(super) is_running: bool,
    /// The rights when it left, and as it knows them now.
    pub(super) base: Rights,
    pub(super) rights: Rights,
    /// The causality tokens of its steps.
    pub(super) news: Vec<String>,
}

pub(super) struct Stage {
    pub(super) cluster: Cluster,
    /// Whether backups go to a store, and not to keepers.
    pub(super) has_store: bool,
    /// The rights as the servers know them that are not away.
    pub(super) rights: Rights,
    pub(super) away: Option<Away>,
    pub(super) spaces: Vec<Space>,
    pub(super) template: Template,
    /// The template's image, and the other one; empty for local spaces.
    pub(super) images: Vec<String>,
    /// The number of steps so far. It makes marks and names unique.
    pub(super) count: usize,
    /// The steps that the servers accepted, in sentences.
    pub(super) told: Vec<String>,
    pub(super) admin: String,
    /// Each user's API tokens, oldest first.
    pub(super) tokens: [Vec<String>; 3],
    /// The confined tokens. Each has created at most one space.
    pub(super) bots: Vec<String>,
    /// Their ids.
    pub(super) bot_ids: Vec<String>,
    /// For each server, the causality tokens of the steps that it may not know yet.
    pub(super) news: [Vec<String>; 3],
    http: reqwest::Client,
}

impl Stage {
    /// Starts a cluster with the template and three developers, who have secrets. cleo is not in the group.
    pub(super) async fn new(ports: Ports, engine: Option<&Engine>, has_store: bool) -> Self {
        let (rights, away, spaces, count, told, admin, tokens, news) = Default::default();
        let cluster = match has_store {
            true => Cluster::start(ports, engine.is_some()).await,
            false => Cluster::without_store(ports, engine.is_some()).await,
        };
        let (template, http) = (Template::Plain, http());
        let mut stage = Self {
            cluster,
            has_store,
            rights,
            away,
            spaces,
            template,
            images: engine.iter().flat_map(|engine| engine.images.clone()).collect(),
            count,
            told,
            admin,
            tokens,
            bots: Vec::new(),
            bot_ids: Vec::new(),
            news,
            http,
        };
        stage.admin = stage.new_token("admin").await;
        // Without isolation, local spaces need the permission `host-policy`.
        let developer = json!({"permissions": ["own-spaces", "host-policy"]});
        let helper =
            json!({"permissions": ["own-spaces", "host-policy", "see-spaces", "enter-spaces"]});
        let mut requests = vec![
            (Method::PUT, "/roles/developer", developer),
            (Method::PUT, "/roles/helper", helper),
            (Method::POST, "/groups", json!({"name": "team"})),
        ];
        if has_store {
            // A drill needs the server's own program.
            requests.push((Method::PATCH, "/backups/schedule", json!({"drill_interval": 0})));
        }
        for (user, name) in USERS.into_iter().enumerate() {
            requests.push((Method::POST, "/users", json!({"name": name, "roles": ["developer"]})));
            stage.rights.set_role(user, Role::Developer);
        }
        for (method, path, body) in requests {
            stage.change(&stage.admin.clone(), 0, method, path, &body).await.ok();
        }
        stage.renew_tokens().await;
        let mut steps = vec![Step::of(Action::SetVariable), Step::of(Action::ChangeTemplate)];
        steps.extend((0..3).map(|user| Step { user, ..Step::of(Action::Join) }));
        for n in 0..2 {
            steps.push(Step { other: n, ..Step::of(Action::AddDeployKey) });
            steps.extend((0..3).map(|user| Step { user, other: n, ..Step::of(Action::AddSecret) }));
        }
        steps.push(Step { user: 2, ..Step::of(Action::Leave) });
        for step in steps {
            assert!(Box::pin(stage.take(step)).await.unwrap(), "{:?}", stage.told.last());
        }
        stage.told.clear();
        stage.settle().await.unwrap();
        stage
    }

    /// Returns the servers that are not away.
    pub(super) fn together(&self) -> Vec<usize> {
        (0..SERVERS.len()).filter(|server| !self.is_away(*server)).collect()
    }

    pub(super) fn is_away(&self, server: usize) -> bool {
        self.away.as_ref().is_some_and(|away| away.server == server)
    }

    pub(super) fn known_to(&self, server: usize) -> &Rights {
        self.away
            .as_ref()
            .filter(|away| away.server == server)
            .map_or(&self.rights, |away| &away.rights)
    }

    pub(super) fn known_to_mut(&mut self, server: usize) -> &mut Rights {
        let away = self.away.as_mut().filter(|away| away.server == server);
        away.map_or(&mut self.rights, |away| &mut away.rights)
    }

    pub(super) fn spaces_that_are(&self, life: Life) -> Vec<rights::Space> {
        (0..self.spaces.len()).filter(|space| self.spaces[*space].life == life).collect()
    }

    async fn new_token(&self, name: &str) -> String {
        let server = &self.cluster.servers[self.together()[0]];
        match server.control(Request::SignIn(name.to_owned())).await {
            Ok(Reply::SignIn { token, .. }) => token,
            other => panic!("{other:?}"),
        }
    }

    /// Gives a new API token to each user whose last one has ended. Returns whether there was one.
    pub(super) async fn renew_tokens(&mut self) -> bool {
        let mut users = Vec::from_iter(0..USERS.len());
        users.retain(|user| self.tokens[*user].len() <= self.rights.credentials(*user));
        for user in &users {
            let token = self.new_token(USERS[*user]).await;
            self.tokens[*user].push(token);
        }
        !users.is_empty()
    }

    /// Returns the API token of a user that a server knows as valid.
    pub(super) fn token(&self, user: User, server: usize) -> Option<&String> {
        self.tokens[user].get(self.known_to(server).credentials(user))
    }

    pub(super) fn client(&self, token: &str, server: usize) -> Client {
        let base = format!("http://{}", self.cluster.servers[server].config.http_listen);
        Client {
            base,
            http: self.http.clone(),
            token: Some(token.to_owned()),
            cookies: String::new(),
        }
    }

    /// Returns the response to a request of the admin.
    pub(super) async fn look(&self, server: usize, path: &str) -> Result<Value, String> {
        let response = self.client(&self.admin, server).get(path).await;
        let failed = || format!("GET {path} through {}: {}", SERVERS[server], response.text);
        response.status.is_success().then(|| response.json()).ok_or_else(failed)
    }

    /// Sends a request that the other servers must learn of.
    pub(super) async fn change(
        &mut self,
        token: &str,
        server: usize,
        method: Method,
        path: &str,
        body: &Value,
    ) -> HttpResponse {
        let format = if path == "/templates" { "application/yaml" } else { "application/json" };
        let request = self.client(token, server).request(method, path);
        let response = fetch(request.header("content-type", format).json(body)).await;
        if response.status.is_success() {
            let (token, is_away) = (response.causality(), self.is_away(server));
            match &mut self.away {
                Some(away) if is_away => away.news.push(token),
                _ => self.news.iter_mut().for_each(|news| news.push(token.clone())),
            }
        }
        response
    }

    /// Waits until a server knows the steps of its side.
    pub(super) async fn inform(&self, server: usize, news: &[String]) -> Result<(), String> {
        for token in news {
            let knows = until(async || {
                let request = self.client(&self.admin, server).request(Method::GET, "/me");
                let response = fetch(request.header("knot-causality-token", token)).await;
                let knows =
                    response.status.is_success() && !response.headers.contains_key("knot-behind");
                knows
                    .then_some(())
                    .ok_or_else(|| format!("{} stays behind: {}", SERVERS[server], response.text))
            });
            knows.await?;
        }
        Ok(())
    }

    /// Opens the WebSocket for a command, or returns the status of the refusal.
    pub(super) async fn enter(
        &self,
        token: &str,
        server: usize,
        space: rights::Space,
    ) -> Result<Socket, u16> {
        let (address, id) =
            (self.cluster.servers[server].config.http_listen, &self.spaces[space].id);
        let mut request =
            format!("ws://{address}/api/v1/spaces/{id}/exec").into_client_request().unwrap();
        request.headers_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        match within(connect_async(request)).await {
            Ok((socket, _)) => Ok(socket),
            Err(tungstenite::Error::Http(response)) => Err(response.status().as_u16()),
            Err(error) => panic!("{error}"),
        }
    }

    /// Runs a script in a space. Returns its output, or why it has not succeeded.
    pub(super) async fn shell(
        &self,
        token: &str,
        server: usize,
        space: rights::Space,
        script: &str,
    ) -> Result<String, String> {
        let mut socket =
            self.enter(token, server, space).await.map_err(|status| format!("status {status}"))?;
        let open = json!({"command": ["sh", "-c", script]}).to_string();
        socket.send(Message::text(open)).await.map_err(|error| error.to_string())?;
        let mut output = String::new();
        loop {
            match within(socket.next()).await {
                Some(Ok(Message::Binary(bytes))) => output += &String::from_utf8_lossy(&bytes[1..]),
                Some(Ok(Message::Ping(_))) => {}
                Some(Ok(Message::Text(end))) if end.contains(r#""code":0"#) => return Ok(output),
                end => return Err(format!("{end:?} after {output:?}")),
            }
        }
    }
}
