//! One real server on Docker. Users look with `knot`, and forward real SSH agents.

use std::{collections::BTreeMap, fs, path::PathBuf, process::Command, time::Duration};

use knot_core::{id::Id, model::Space};
use knot_test_support::{
    cluster::TestCluster,
    commands::{Process, output, stdout},
    engine::have_programs,
    user::User,
    wait::eventually,
};
use reqwest::{Method, header};
use serde_json::json;
use tokio::runtime::Runtime;

use super::{
    deeds::{Kind, Marker, Sights, Trouble, Via, Way, Who},
    play::{Ids, PARAMETER, PORT, Site, equip},
};
use crate::{
    api::fixture::{Client, fetch},
    machine::fixture::ssh_agent,
    repositories::{scene::Scene, site},
};

pub(super) struct Docker {
    scene: Scene,
    clients: Vec<Client>,
    /// The running spaces, by their numbers.
    runs: BTreeMap<usize, Run>,
    _agents: [Process; 3],
}

struct Run {
    name: String,
    /// The address of the container.
    address: String,
}

impl Docker {
    pub(super) fn start() -> Option<Self> {
        have_programs(&["ssh", "ssh-agent"]).then_some(())?;
        let scene = Scene::new(site::Site::docker(1), "")?;
        let (cluster, mut clients) = (&scene.site.cluster, Vec::new());
        let admin = Client::admin(cluster, 0);
        let agents = Who::USERS.map(|user| {
            let (name, home) = (user.name(), home(cluster, user));
            clients.push(Client { token: Some(cluster.token_of_admin(0, &name)), ..admin.clone() });
            cluster
                .block_on(admin.patch(&format!("/users/{name}"), json!({"roles": ["user"]})))
                .ok();
            fs::create_dir(&home).unwrap();
            let (mut keygen, comment) =
                (Command::new("ssh-keygen"), Marker(Kind::Agent, user as usize));
            keygen.args(["-t", "ed25519", "-N", "", "-C", &comment.to_string(), "-f"]);
            stdout(keygen.arg(home.join("key")));
            ssh_agent(&home)
        });
        let nobody = Client { token: None, ..admin.clone() };
        clients.extend([admin, nobody.clone(), nobody]);
        cluster.block_on(equip(&clients));
        Some(Self { scene, clients, runs: BTreeMap::new(), _agents: agents })
    }

    fn cluster(&self) -> &TestCluster {
        &self.scene.site.cluster
    }

    /// Returns the name of a space's run, or `None` if it is stopped or deleted. Waits until it is one of these.
    fn run_of(&self, id: Id<Space>, ended: Option<&String>) -> Option<String> {
        eventually("a space to start or to stop", || {
            let space = self.cluster().get(0, &format!("/spaces/{id}")).body;
            let name = format!("{id} {}", space["generation"]);
            match (space["desired"].as_str(), space["observed"].as_str()) {
                (Some("running"), Some("running")) if Some(&name) != ended => Some(Some(name)),
                (Some("stopped"), Some("stopped" | "created")) | (None, _) => Some(None),
                _ => None,
            }
        })
    }

    /// Returns all that somebody's commands print in a running space.
    fn enter(&self, who: Who, space: usize, id: &str) -> Option<String> {
        let mut user: User = self.scene.with_token(self.clients[who as usize].token.as_ref()?);
        user.home = home(self.cluster(), who);
        let others = self.runs.iter().filter(|(other, _)| **other != space);
        let addresses = Vec::from_iter(others.map(|(_, run)| run.address.as_str())).join(" ");
        let script = format!(
            "ls /data; env; ssh-add -l || true; for one in {addresses}; do timeout 1 wget -qO- http://$one:{PORT}/ & done; wait"
        );
        let mut printed = user.try_shell(id, &script).ok()?;
        if Who::USERS.contains(&who) {
            let mut ssh = user.command(&["ssh", id, "-A", "ssh-add -l"]);
            let listed = output(ssh.env("SSH_AUTH_SOCK", user.home.join("agent"))).stdout;
            printed += &String::from_utf8_lossy(&listed);
        }
        Some(printed)
    }
}

fn home(cluster: &TestCluster, who: Who) -> PathBuf {
    cluster.path(&who.name())
}

impl Site for Docker {
    const STEPS: usize = 12;
    const HAS_PEER: bool = false;
    const HAS_SETS: bool = false;
    const PATIENCE: Duration = Duration::from_secs(90);

    fn runtime(&self) -> &Runtime {
        &self.cluster().runtime
    }

    fn template(&self) -> String {
        format!("image: {}\nenvironment: {{KEY: '{PARAMETER}'}}\n", self.scene.image)
    }

    fn clients(&mut self) -> &mut Vec<Client> {
        &mut self.clients
    }

    fn address(&self, _: Via) -> String {
        format!("http://{}", self.cluster().http(0))
    }

    fn cause(&mut self, trouble: Trouble) {
        panic!("a history without a peer has no {trouble:?}");
    }

    fn settle(&mut self, ids: &Ids, ended: Option<usize>) -> Vec<Option<String>> {
        let mut names = Vec::new();
        for (number, all) in ids.spaces.iter().enumerate() {
            let (id, before) = (*all.last().unwrap(), self.runs.remove(&number));
            let ended = before.as_ref().filter(|_| ended == Some(number)).map(|run| &run.name);
            let marker = Marker(Kind::Port, number);
            let serve =
                format!("echo {marker} >/tmp/index.html; httpd -p {PORT} -h /tmp; hostname -i");
            let run = eventually("a space to serve its port", || {
                let Some(name) = self.run_of(id, ended) else { return Some(None) };
                let address = match before.as_ref().filter(|run| run.name == name) {
                    Some(run) => run.address.clone(),
                    None => self.scene.try_shell(&id.to_string(), &serve).ok()?.trim().to_owned(),
                };
                Some(Some(Run { name, address }))
            });
            names.push(run.as_ref().map(|run| run.name.clone()));
            self.runs.extend(run.map(|run| (number, run)));
        }
        names
    }

    fn set_file(&mut self, space: Id<Space>, marker: Marker, exists: bool) {
        let command = if exists { "touch" } else { "rm" };
        self.scene.shell(&space.to_string(), &format!("{command} /data/{marker}"));
    }

    fn back_up(&mut self, space: Id<Space>) -> String {
        let path = format!("/spaces/{space}/backups");
        self.cluster().post(0, &path, json!({})).ok();
        eventually("the backup", || {
            let list = self.cluster().get(0, &path).ok();
            let newest = list["backups"][0]["id"].as_str().map(str::to_owned);
            newest.filter(|_| list["requested"] == false)
        })
    }

    fn empty(&mut self, _: Id<Space>) -> String {
        panic!("this template has no service whose volumes could be emptied");
    }

    fn look(&self, who: Who, _: Via, space: usize, ids: &Ids) -> Sights {
        let (client, id) = (&self.clients[who as usize], *ids.spaces[space].last().unwrap());
        let mut texts = Vec::new();
        // A visit would start a stopped space.
        if self.runs.contains_key(&space) {
            texts.extend(self.enter(who, space, &id.to_string()).map(|text| (Way::Command, text)));
            let host = format!("{PORT}--{}.localhost", id.uuid().simple());
            let mut request = client.http.get(&client.base).header(header::HOST, host);
            if let Some(token) = &client.token {
                request = request.bearer_auth(token);
            }
            texts.push((Way::Port, self.cluster().block_on(fetch(request)).text));
        }
        for (_, backup) in ids.backups.values().filter(|(of, _)| *of == space) {
            let path = format!("/spaces/{id}/backups/{backup}/directory?path=volumes/data");
            texts.push((Way::Backup, self.cluster().block_on(client.get(&path)).text));
        }
        let found = |(way, text): &(Way, String)| {
            Vec::from_iter(Marker::all_in(text).map(|one| (*way, one)))
        };
        texts.iter().flat_map(found).collect()
    }

    fn clear(&mut self, ids: &Ids) {
        self.runs.clear();
        for id in ids.spaces.iter().filter_map(|all| all.last()) {
            self.cluster().try_request(0, Method::DELETE, &format!("/spaces/{id}"), None);
        }
    }
}
