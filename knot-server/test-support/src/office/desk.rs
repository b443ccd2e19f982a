//! A user of an [`Office`], who reaches it only through the balancer, and never repeats a request.

use std::{collections::BTreeMap, fs, process::Command};

use reqwest::Method;
use serde_json::{Value, json};
use uuid::Uuid;

use super::Office;
use crate::{
    cluster::ApiResponse,
    commands::outcome,
    wait::{TIMEOUT, eventually},
};

/// The built-in roles.
pub const ROLES: [&str; 5] = ["user", "auditor", "template-author", "operator", "admin"];
const PASSWORD: &str = "a long walk by the river";
const CAUSALITY: &str = "knot-causality-token";

/// The client that a user works with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool {
    /// A program that echoes causality tokens, and prefers availability.
    Program,
    /// A program that echoes causality tokens, and accepts no older data.
    StrictProgram,
    /// The pages, with their cookies.
    Browser,
    /// The `knot` command.
    Command,
}

/// A signed-in user.
pub struct Desk<'a> {
    office: &'a Office,
    pub tool: Tool,
    pub name: String,
    /// The ids of the spaces whose creation a server has acknowledged.
    pub created: Vec<String>,
    /// The space that the user reads, and edits if the role allows it.
    space: String,
    may_write: bool,
    token: String,
    seen: String,
    cookies: BTreeMap<String, String>,
    steps: usize,
}

impl<'a> Desk<'a> {
    /// Invites a user with a space, signs the user in, and waits until all servers know all of that.
    pub fn new(office: &'a Office, tool: Tool, role: &str) -> Self {
        let name = format!("{role}-{tool:?}").to_lowercase();
        let post = |path: &str, body: Value| {
            office.cluster.send(office.request(0, Method::POST, path).json(&body)).unwrap().ok()
        };
        let link = post("/users", json!({"name": name, "roles": [role]}));
        let (_, code) = link["url"].as_str().unwrap().split_once("code=").unwrap();
        post("/invitations/accept", json!({"code": code, "password": PASSWORD}));
        let mut desk = Self {
            office,
            tool,
            may_write: role != "auditor",
            name,
            created: Vec::new(),
            space: String::new(),
            token: String::new(),
            seen: String::new(),
            cookies: BTreeMap::new(),
            steps: 0,
        };
        eventually("a sign-in", || desk.sign_in().ok());
        desk.space = match desk.may_write {
            true => desk.create().unwrap(),
            false => id_of(&post("/spaces", json!({"name": desk.name, "template": "plain"}))),
        };
        // Changes are sent in the order of their commits.
        office.wait_for_all(&format!("/spaces/{}", desk.space));
        desk
    }

    /// Sends the next request. Every fourth is a write, if the role allows any. Fails without an answer.
    pub fn step(&mut self) -> Result<(), String> {
        let (step, space) = (self.steps, self.space.clone());
        self.steps += 1;
        let (path, note) = (format!("/spaces/{space}"), format!("step {step}"));
        let edits = self.may_write && step % 4 == 3;
        let (text, expected) = match (self.tool, step % 2) {
            _ if edits && step % 8 == 7 => return self.create().map(drop),
            (Tool::Command, _) if edits => {
                return self.knot(&["space", "edit", &space, "--note", &note]).map(drop);
            }
            _ if edits => (self.api(Method::PATCH, &path, &json!({"note": note}))?.text, note),
            (Tool::Command, 0) => (self.knot(&["space", "ls", "--json"])?, space),
            (Tool::Command, _) => (self.knot(&["space", "show", &space, "--json"])?, space),
            (Tool::Browser, 0) => {
                (self.send(Method::GET, &format!("/?q={}", self.name), &Value::Null)?.text, space)
            }
            (Tool::Browser, _) => (self.send(Method::GET, &path, &Value::Null)?.text, space),
            (_, 0) => (self.api(Method::GET, "/spaces", &Value::Null)?.text, space),
            _ => (self.api(Method::GET, &path, &Value::Null)?.text, space),
        };
        assert!(text.contains(&expected), "{} got a wrong answer: {text}", self.name);
        Ok(())
    }

    fn sign_in(&mut self) -> Result<(), String> {
        let mut credentials = json!({"user": self.name, "password": PASSWORD});
        if self.tool == Tool::Command {
            let password = self.office.cluster.path(&format!("{}.password", self.name));
            fs::write(&password, PASSWORD).unwrap();
            let login = ["login", &self.balancer(), "--user", &self.name, "--password-stdin"];
            let input = fs::File::open(password).unwrap();
            return outcome(self.command().args(login).stdin(input).output().unwrap()).map(drop);
        }
        if self.tool != Tool::Browser {
            credentials["token_name"] = json!("program");
        }
        let signed_in = self.api(Method::POST, "/sign-in", &credentials)?.body;
        signed_in["token"].as_str().unwrap_or_default().clone_into(&mut self.token);
        Ok(())
    }

    /// Creates a space with an idempotency key, and returns its id.
    fn create(&mut self) -> Result<String, String> {
        let name = format!("space-{}", self.steps);
        let created = match self.tool {
            Tool::Command => self.knot(&["space", "create", &name, "-t", "plain", "--json"])?,
            _ => {
                self.api(Method::POST, "/spaces", &json!({"name": name, "template": "plain"}))?.text
            }
        };
        let id = id_of(&serde_json::from_str(&created).unwrap());
        self.created.push(id.clone());
        Ok(id)
    }

    fn api(&mut self, method: Method, path: &str, body: &Value) -> Result<ApiResponse, String> {
        self.send(method, &format!("/api/v1{path}"), body)
    }

    fn send(&mut self, method: Method, path: &str, body: &Value) -> Result<ApiResponse, String> {
        let mut request = self
            .office
            .cluster
            .http_client
            .request(method, self.balancer() + path)
            .timeout(TIMEOUT);
        if !body.is_null() {
            request = request.json(body).header("idempotency-key", Uuid::new_v4().to_string());
        }
        let cookies = self.cookies.values().cloned().collect::<Vec<_>>().join("; ");
        let is_page = !path.starts_with("/api");
        let prefers = self.tool != Tool::StrictProgram && !is_page;
        let headers = match self.tool {
            Tool::Browser => [("cookie", cookies), ("sec-fetch-site", "same-origin".to_owned())],
            _ => [
                ("authorization", format!("Bearer {}", self.token)),
                (CAUSALITY, self.seen.clone()),
            ],
        };
        let headers =
            headers.into_iter().chain(prefers.then(|| ("prefer", "knot-available".to_owned())));
        for (name, value) in headers.filter(|(_, value)| !["", "Bearer "].contains(&value.as_str()))
        {
            request = request.header(name, value);
        }
        let answer = self.office.cluster.send(request).ok_or("no response")?;
        if let Some(seen) = answer.headers.get(CAUSALITY) {
            seen.to_str().unwrap().clone_into(&mut self.seen);
        }
        for cookie in answer.headers.get_all("set-cookie") {
            let pair = cookie.to_str().unwrap().split(';').next().unwrap();
            self.cookies.insert(pair.split('=').next().unwrap().to_owned(), pair.to_owned());
        }
        match answer.status.as_u16() {
            200..300 => Ok(answer),
            status => Err(format!("{path}: {status}: {}", answer.text)),
        }
    }

    fn knot(&self, arguments: &[&str]) -> Result<String, String> {
        outcome(self.command().args(arguments).output().unwrap())
    }

    /// Returns a `knot` command that knows only the balancer.
    fn command(&self) -> Command {
        let mut command = Command::new(&self.office.knot);
        command.env_clear().env("HOME", self.office.cluster.path(&self.name));
        command.env("KNOT_NO_FAILOVER", "true");
        command
    }

    fn balancer(&self) -> String {
        format!("http://{}", self.office.balancer.address)
    }
}

fn id_of(space: &Value) -> String {
    space["id"].as_str().unwrap_or_else(|| panic!("no id in {space}")).to_owned()
}
