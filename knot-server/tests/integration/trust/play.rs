//! Plays one history through the API of a site, and compares what everybody sees with the model.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use knot_core::{id::Id, model::Space};
use knot_test_support::wait::eventually;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::{
    deeds::{
        Deed, Groups, Kind, Marker, Sights, Step, Subject, Trouble, Verb, Via, Visitors, Way, Who,
    },
    generate::Generator,
    past::Mood,
    things::Things,
};
use crate::api::fixture::{Client, HttpResponse, fetch};

/// The port on which each running space serves its marker.
pub(super) const PORT: u16 = 8000;
/// The expression for the secret parameter.
pub(super) const PARAMETER: &str = "${{ .param.key }}";

/// The ids that knot has given to the things of a history.
#[derive(Default)]
pub(super) struct Ids {
    /// Each undelete adds one to those of its space.
    pub(super) spaces: Vec<Vec<Id<Space>>>,
    /// The requested backups by their numbers, each with its space.
    pub(super) backups: BTreeMap<usize, (usize, String)>,
    /// The ids of the sets.
    pub(super) sets: Vec<String>,
}

/// A cluster with the admin and the users, who are as [`equip`] leaves them.
pub(super) trait Site {
    const STEPS: usize;
    const HAS_PEER: bool;
    /// Whether it can [empty](Self::empty) a volume.
    const HAS_SETS: bool;
    /// How long it may take until somebody sees what is due.
    const PATIENCE: Duration;

    fn runtime(&self) -> &Runtime;
    /// Returns its own lines of the template.
    fn template(&self) -> String;
    /// The clients of the home, in the order of [`Who::ALL`].
    fn clients(&mut self) -> &mut Vec<Client>;
    fn address(&self, via: Via) -> String;
    fn cause(&mut self, trouble: Trouble);
    /// Waits until the home has acted, and has replaced the run of an `ended` space. Returns a name for the run of each space.
    fn settle(&mut self, ids: &Ids, ended: Option<usize>) -> Vec<Option<String>>;
    /// Creates or deletes a file in a running space.
    fn set_file(&mut self, space: Id<Space>, marker: Marker, exists: bool);
    /// Backs a running space up, and returns the id of the backup.
    fn back_up(&mut self, space: Id<Space>) -> String;
    /// Empties the volume of a running space, and returns the id of the set with its files.
    fn empty(&mut self, space: Id<Space>) -> String;
    /// Tries each way to the markers of a space.
    fn look(&self, who: Who, via: Via, space: usize, ids: &Ids) -> Sights;
    /// Removes what the next history could meet.
    fn clear(&mut self, ids: &Ids);
}

/// Gives each user a secret variable and an SSH key, and creates the group `team`.
pub(super) async fn equip(clients: &[Client]) {
    let admin = &clients[Who::Admin as usize];
    admin.post("/groups", json!({"name": "team"})).await.ok();
    for member in Who::TEAM {
        admin.put(&format!("/groups/team/members/{}", member.name()), json!({})).await.ok();
    }
    for (user, client) in clients.iter().enumerate().take(Who::USERS.len()) {
        let [value, key] = [Kind::Variable, Kind::Key].map(|kind| Marker(kind, user).to_string());
        let variable =
            json!({"name": "SECRET", "kind": "variable", "value": value, "scope": ["*"]});
        client.post("/me/secrets", variable).await.ok();
        client.post("/me/secrets", ssh_key(key)).await.ok();
    }
}

fn ssh_key(name: String) -> Value {
    json!({"name": name, "kind": "ssh-key", "scope": ["*"]})
}

pub(super) struct History<'a, S> {
    site: &'a mut S,
    seed: u64,
    things: Things,
    ids: Ids,
    pub(super) story: Vec<String>,
    /// What somebody had to see.
    pub(super) demanded: BTreeSet<(Way, Kind)>,
}

impl<'a, S: Site> History<'a, S> {
    pub(super) fn new(site: &'a mut S, seed: u64) -> Self {
        let (story, demanded) = Default::default();
        Self { site, seed, things: Things::new(), ids: Ids::default(), story, demanded }
    }

    pub(super) fn play(&mut self) {
        self.prepare();
        let mut generator = Generator::new(self.seed, S::HAS_PEER, S::HAS_SETS);
        for _ in 0..S::STEPS {
            self.take(generator.next(&self.things));
        }
        if self.things.past.partition.is_some() {
            self.take(Step::Trouble(Trouble::Heal));
        }
        for user in Who::USERS {
            if !self.things.model(Via::Home, Mood::Must).is_active(user) {
                let path = format!("/users/{}/enable", user.name());
                self.send(Who::Admin, Via::Home, Method::POST, &path, &json!({})).ok();
            }
        }
        self.site.clear(&self.ids);
    }

    /// Creates the template with its deploy key, and the confined token.
    fn prepare(&mut self) {
        let name = self.template();
        self.apply(Who::Admin, Via::Home, Groups::All).ok();
        let key = ssh_key(Marker(Kind::DeployKey, 0).to_string());
        self.send(Who::Admin, Via::Home, Method::POST, &format!("/templates/{name}/secrets"), &key)
            .ok();
        let wanted = json!({"name": name, "confined": {"templates": [name]}});
        let token = self.send(Who::Anna, Via::Home, Method::POST, "/me/tokens", &wanted).ok();
        self.site.clients()[Who::Token as usize].token =
            token["secret"].as_str().map(str::to_owned);
        self.site.settle(&self.ids, None);
    }

    fn take(&mut self, step: Step) {
        let number = self.story.len() + 1;
        match step {
            Step::Deed(deed) => {
                let Deed { who, via, subject, verb } = deed;
                self.story.push(format!("{number}. {who:?}, via {via:?}: {verb:?} {subject:?}"));
                let runs = self.site.settle(&self.ids, None);
                self.attempt(deed);
                self.judge(via);
                // The peer may still reach what the home has started.
                if self.things.past.partition.is_some()
                    && via == Via::Home
                    && runs != self.site.settle(&self.ids, None)
                {
                    self.judge(Via::Peer);
                }
            }
            Step::Trouble(trouble) => {
                self.story.push(format!("{number}. {trouble:?}"));
                self.site.cause(trouble);
                match trouble {
                    Trouble::Partition => self.things.past.partition = Some(number),
                    Trouble::Restart(via) => self.judge(via),
                    Trouble::Heal => {
                        self.things.past.partition = None;
                        self.judge(Via::Home);
                        self.judge(Via::Peer);
                    }
                }
            }
        }
    }

    fn attempt(&mut self, deed: Deed) {
        match (deed.subject, deed.verb) {
            (Subject::Space(space), Verb::BackUp) => return self.back_up(deed, space),
            (Subject::Space(space), Verb::Empty) => return self.empty(deed, space),
            _ => {}
        }
        let [may, must] = [Mood::May, Mood::Must].map(|mood| self.things.allows(deed, mood));
        let response = eventually("the home to remove a deleted space", || {
            Some(self.request(deed)).filter(|response| response.json()["code"] != "still_deleting")
        });
        if !response.status.is_success() {
            let last = self.story.last_mut().unwrap();
            *last = format!("{last}, refused: {}", response.json()["detail"]);
            return assert!(!must, "the last step must succeed");
        }
        assert!(may, "the last step must be refused");
        self.things.record(deed);
        let Subject::Space(space) = deed.subject else { return };
        let id = || response.json()["id"].as_str().unwrap().parse().unwrap();
        match deed.verb {
            Verb::Create | Verb::Copy(_) | Verb::RestoreAs(_) => {
                self.ids.spaces.push(vec![id()]);
                self.site.settle(&self.ids, None);
                self.site.set_file(id(), Marker(Kind::File, space), true);
            }
            Verb::Undelete => self.ids.spaces[space].push(id()),
            Verb::Restart | Verb::Restore(_) => drop(self.site.settle(&self.ids, Some(space))),
            _ => {}
        }
    }

    fn back_up(&mut self, deed: Deed, space: usize) {
        let (id, number) = (self.id(deed.via, space), self.things.backups.len());
        self.site.set_file(id, Marker(Kind::Backup, number), true);
        self.ids.backups.insert(number, (space, self.site.back_up(id)));
        self.site.set_file(id, Marker(Kind::Backup, number), false);
        self.things.record(deed);
    }

    fn empty(&mut self, deed: Deed, space: usize) {
        let id = self.id(deed.via, space);
        self.site.set_file(id, Marker(Kind::Set, self.ids.sets.len()), true);
        self.ids.sets.push(self.site.empty(id));
        self.site.set_file(id, Marker(Kind::File, space), true);
        self.things.record(deed);
    }

    /// Fails if somebody sees too much through a server, or too little.
    fn judge(&mut self, via: Via) {
        let deadline = Instant::now() + S::PATIENCE;
        let mut runs = self.site.settle(&self.ids, None);
        loop {
            for (space, run) in runs.iter().enumerate() {
                self.things.observe(space, run.as_ref());
            }
            let (leaks, lacks) = self.compare(via);
            let before = std::mem::replace(&mut runs, self.site.settle(&self.ids, None));
            if before == runs {
                assert!(leaks.is_empty(), "via {via:?}, these see too much: {leaks:#?}");
                if lacks.is_empty() {
                    return;
                }
            }
            assert!(Instant::now() < deadline, "via {via:?}, these see too little: {lacks:#?}");
        }
    }

    fn compare(&mut self, via: Via) -> (Vec<String>, Vec<String>) {
        let [may, must] = [Mood::May, Mood::Must].map(|mood| self.things.model(via, mood));
        let (mut leaks, mut lacks) = (Vec::new(), Vec::new());
        for (space, who) in
            (0..self.ids.spaces.len()).flat_map(|one| Who::ALL.map(|who| (one, who)))
        {
            let seen = self.site.look(who, via, space, &self.ids);
            let (allowed, due) = (may.sights(who, space), must.sights(who, space));
            let tell = |(way, marker): &(Way, Marker)| {
                format!("{who:?}: {marker}, by {way:?} of space {space}")
            };
            let is_allowed = |marker: Marker| allowed.iter().any(|one| one.1 == marker);
            leaks.extend(seen.iter().filter(|one| !is_allowed(one.1)).map(tell));
            lacks.extend(due.iter().filter(|one| !seen.contains(one)).map(tell));
            self.demanded.extend(due.iter().map(|(way, marker)| (*way, marker.0)));
        }
        (leaks, lacks)
    }

    fn template(&self) -> String {
        format!("t{}", self.seed)
    }

    /// Returns the last id of a space that a server knows.
    fn id(&self, via: Via, space: usize) -> Id<Space> {
        self.ids.spaces[space][self.things.past.known_to(via).life(Subject::Space(space))]
    }

    fn client(&mut self, who: Who, via: Via) -> Client {
        Client { base: self.site.address(via), ..self.site.clients()[who as usize].clone() }
    }

    fn send(
        &mut self,
        who: Who,
        via: Via,
        method: Method,
        path: &str,
        body: &Value,
    ) -> HttpResponse {
        let has_body = method != Method::DELETE;
        let request = self.client(who, via).request(method, path);
        let request = if has_body { request.json(body) } else { request };
        self.site.runtime().block_on(fetch(request))
    }

    fn apply(&mut self, who: Who, via: Via, groups: Groups) -> HttpResponse {
        let groups = match groups {
            Groups::Unsaid => "",
            Groups::Team => "groups: [team]\n",
            Groups::All => "groups: all\n",
        };
        let (name, lines, step) = (self.template(), self.site.template(), self.story.len());
        let file = format!(
            "name: {name}\ndescription: step {step}\nplatform: docker\n{lines}{groups}outgoing: any\n\
             any_port: true\npersist: volumes\nvolumes: {{data: /data}}\nbackup: {{interval: 1d}}\n\
             parameters: {{key: {{type: secret}}}}\n"
        );
        let client = self.client(who, via);
        self.site.runtime().block_on(client.apply(&file))
    }

    fn request(&mut self, Deed { who, via, subject, verb }: Deed) -> HttpResponse {
        let path = |space| format!("/spaces/{}", self.id(via, space));
        let backup = |number| {
            let (space, id) = &self.ids.backups[&number];
            format!("{}/backups/{id}/restore", path(*space))
        };
        let (own, name) = match subject {
            Subject::Space(space) if space < self.ids.spaces.len() => (path(space), String::new()),
            Subject::Space(space) => (String::new(), format!("s{}-{space}", self.seed)),
            Subject::User(user) => (format!("/users/{}", user.name()), String::new()),
            Subject::Template => Default::default(),
        };
        let post = |action: &str| (Method::POST, format!("{own}/{action}"), json!({}));
        let for_user =
            |action, user: Who| (Method::POST, post(action).1, json!({"user": user.name()}));
        let port =
            |access: &str| (Method::PUT, format!("{own}/ports/{PORT}"), json!({"access": access}));
        let (method, path, body) = match verb {
            Verb::Create => {
                let key = Marker(Kind::Parameter, self.ids.spaces.len()).to_string();
                let template = self.template();
                let body = json!({"name": name, "template": template, "start": true, "parameters": {"key": key}});
                (Method::POST, "/spaces".to_owned(), body)
            }
            Verb::Copy(from) => {
                (Method::POST, path(from) + "/copy", json!({"name": name, "start": true}))
            }
            Verb::RestoreAs(number) => (Method::POST, backup(number), json!({"name": name})),
            Verb::Restore(number) => (Method::POST, backup(number), json!({})),
            Verb::TakeBack(set) => post(&format!("backups/{}/restore", self.ids.sets[set])),
            Verb::Share(user) => for_user("shares", user),
            Verb::Unshare(user) => for_user("unshare", user),
            Verb::Give(user) | Verb::Offer(user) => for_user("transfer", user),
            Verb::Retract(user) => {
                (Method::DELETE, format!("{own}/transfer/{}", user.name()), json!({}))
            }
            Verb::Accept => post("accept"),
            Verb::Consent => (Method::PUT, format!("{own}/consent"), json!({})),
            Verb::Withdraw => (Method::DELETE, format!("{own}/consent"), json!({})),
            Verb::SharePort(Visitors::Public) => port("public"),
            Verb::SharePort(Visitors::SignedIn) => port("signed-in"),
            Verb::SharePort(Visitors::Named(user)) => {
                (Method::PUT, format!("{own}/ports/{PORT}/users/{}", user.name()), json!({}))
            }
            Verb::UnsharePort => (Method::DELETE, format!("{own}/ports/{PORT}"), json!({})),
            Verb::BackUp => post("backups"),
            Verb::Restart => post("restart"),
            Verb::Stop => post("stop"),
            Verb::Delete => (Method::DELETE, own.clone(), json!({})),
            Verb::Undelete => post("undelete"),
            Verb::Disable => post("disable"),
            Verb::Enable => post("enable"),
            Verb::Empty => panic!("the site empties a volume without a request"),
            Verb::Apply(groups) => return self.apply(who, via, groups),
        };
        let response = self.send(who, via, method, &path, &body);
        match verb {
            Verb::Give(to) if response.status.is_success() => {
                self.things.record(Deed { who, via, subject, verb: Verb::Offer(to) });
                self.send(to, via, Method::POST, &format!("{own}/accept"), &json!({}))
            }
            _ => response,
        }
    }
}
