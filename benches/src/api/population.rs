//! A cluster with many users and stopped spaces, which are created through the API.

use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::{Client, Method, Response, header::SET_COOKIE};
use serde_json::{Value, json};

use super::wrk::{Request, UNIQUE};
use crate::{BenchResult, dev::Cluster, usage};

/// The number of users or spaces that are created at a time.
const CREATORS: usize = 8;
const SERVERS: usize = 3;
/// The servers count as idle if they use less than a tenth of a core for this long.
const IDLE_TIME: Duration = Duration::from_millis(1_500);
/// How often to check that.
const MAX_IDLE_CHECKS: usize = 400;

#[derive(Clone, Copy)]
pub(super) enum Credential {
    Token,
    /// A browser's session.
    Cookie,
}

struct Owner {
    token: String,
    cookie: String,
}

pub(super) struct Population {
    pub(super) cluster: Cluster,
    /// The home of the next spaces. By default, the server chooses one.
    pub(super) home: Option<String>,
    http: Client,
    /// The admin, then the other users who own spaces.
    owners: Vec<Owner>,
    spaces: usize,
    /// The number of spaces that the owners get in turn. The admin gets the others.
    shared_out: usize,
}

impl Population {
    /// Starts three servers, with the template `plain`.
    pub(super) async fn start() -> BenchResult<Self> {
        Self::of(Cluster::start()?).await
    }

    /// Takes over a new cluster, and adds the template `plain`.
    pub(super) async fn of(cluster: Cluster) -> BenchResult<Self> {
        cluster.apply("plain", "platform: manual\n")?;
        let admin = json!({"user": "admin", "password": cluster.password});
        let token = cluster.token.clone();
        let mut population = Self {
            cluster,
            home: None,
            http: Client::new(),
            owners: Vec::new(),
            spaces: 0,
            shared_out: usize::MAX,
        };
        let sign_in = Request::new(Method::POST, "/api/v1/sign-in", admin.to_string());
        let cookie = session(&population.send(&sign_in).await?)?;
        population.owners.push(Owner { token, cookie });
        Ok(population)
    }

    /// Returns the address of the first server, which gets all requests.
    pub(super) fn url(&self) -> &str {
        self.cluster.field(0, "http")
    }

    /// Returns the CPU time of all servers.
    pub(super) fn cpu_time(&self) -> BenchResult<Duration> {
        (0..SERVERS).map(|n| usage::cpu_time_of(&self.cluster.pid(n))).sum()
    }

    /// Returns the memory of the first server.
    pub(super) fn memory(&self) -> BenchResult<usage::Memory> {
        usage::Memory::of(&self.cluster.pid(0))
    }

    /// Waits until the servers have done the work that follows a load, so that it does not slow down the
    /// next measurement.
    pub(super) async fn settle(&self) -> BenchResult<()> {
        for _ in 0..MAX_IDLE_CHECKS {
            let before = self.cpu_time()?;
            tokio::time::sleep(IDLE_TIME).await;
            if self.cpu_time()? - before < IDLE_TIME / 10 {
                // A query indexes the new activity, which each server would do a few seconds later.
                for server in 0..SERVERS {
                    self.cluster.get(server, "/activity?limit=1").await?;
                }
                return Ok(());
            }
        }
        Err("the servers stay busy without any load".into())
    }

    /// Creates a user, and returns the link with which the user chooses a password.
    async fn invite(&self, name: &str) -> BenchResult<String> {
        let request =
            self.request(Method::POST, "/api/v1/users", &json!({"name": name}).to_string());
        let link: Value = self.send(&request).await?.error_for_status()?.json().await?;
        Ok(link.get("url").and_then(Value::as_str).ok_or("no link")?.to_owned())
    }

    /// Adds users who get spaces, each with a token and a session.
    pub(super) async fn add_owners(&mut self, count: usize) -> BenchResult<()> {
        for _ in 0..count {
            let link = self.invite(&format!("owner-{}", self.owners.len())).await?;
            let (_, code) = link.split_once("code=").ok_or("no code in the link")?;
            let chosen = json!({"code": code, "password": self.cluster.password});
            let accept =
                Request::new(Method::POST, "/api/v1/invitations/accept", chosen.to_string());
            let cookie = session(&self.send(&accept).await?)?;
            let wanted = json!({"name": "bench", "scopes": ["all"]}).to_string();
            let create =
                as_browser(Request::new(Method::POST, "/api/v1/me/tokens", wanted), &cookie);
            let created: Value = self.send(&create).await?.error_for_status()?.json().await?;
            let token = created.get("secret").and_then(Value::as_str).ok_or("no token")?.to_owned();
            self.owners.push(Owner { token, cookie });
        }
        Ok(())
    }

    /// Creates spaces until there are this many. Returns how long that took.
    pub(super) async fn grow_to(&mut self, spaces: usize) -> BenchResult<Duration> {
        let began = Instant::now();
        let request = |n| {
            let space =
                json!({"name": format!("space-{n}"), "template": "plain", "server": self.home})
                    .to_string();
            self.by_owner(n, Credential::Token, Request::new(Method::POST, "/api/v1/spaces", space))
        };
        let created = stream::iter(self.spaces..spaces).map(|n| self.carry_out(request(n)));
        created.buffer_unordered(CREATORS).try_collect::<()>().await?;
        self.spaces = spaces;
        Ok(began.elapsed())
    }

    /// Gives all spaces that are created from now on to the admin.
    pub(super) fn leave_the_rest_to_the_admin(&mut self) {
        self.shared_out = self.spaces;
    }

    /// Returns a request of the admin.
    pub(super) fn request(&self, method: Method, path: &str, body: &str) -> Request {
        self.by_owner(0, Credential::Token, Request::new(method, path, body.to_owned()))
    }

    /// Returns a request for each space that reads it.
    pub(super) fn reads(&self, credential: Credential) -> Vec<Request> {
        self.for_each_space(credential, &Method::GET, "")
    }

    /// Returns a request for each space that changes its note.
    pub(super) fn edits(&self, credential: Credential) -> Vec<Request> {
        self.for_each_space(credential, &Method::PATCH, &json!({"note": UNIQUE}).to_string())
    }

    fn for_each_space(&self, credential: Credential, method: &Method, body: &str) -> Vec<Request> {
        let request =
            |n| Request::new(method.clone(), &format!("/api/v1/spaces/space-{n}"), body.to_owned());
        (0..self.spaces).map(|n| self.by_owner(n, credential, request(n))).collect()
    }

    /// Adds a credential of the owner of the n-th space to a request.
    pub(super) fn by_owner(&self, n: usize, credential: Credential, request: Request) -> Request {
        let owner = if n < self.shared_out { n % self.owners.len().max(1) } else { 0 };
        match (self.owners.get(owner), credential) {
            (Some(owner), Credential::Token) => request.with_token(&owner.token),
            (Some(owner), Credential::Cookie) => as_browser(request, &owner.cookie),
            (None, _) => request,
        }
    }

    /// Sends a request that must succeed, and reads its response.
    pub(super) async fn carry_out(&self, request: Request) -> BenchResult<()> {
        self.send(&request).await?.error_for_status()?.bytes().await?;
        Ok(())
    }

    pub(super) async fn send(&self, request: &Request) -> BenchResult<Response> {
        self.send_to(0, request).await
    }

    /// Sends a request to the n-th server.
    pub(super) async fn send_to(&self, n: usize, request: &Request) -> BenchResult<Response> {
        let Request { method, path, headers, body } = request;
        let url = format!("{}{path}", self.cluster.field(n, "http"));
        let request = self.http.request(method.clone(), url);
        let request =
            headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
        Ok(request.body(body.replace(UNIQUE, &rand::random::<u64>().to_string())).send().await?)
    }
}

pub(super) fn as_browser(request: Request, cookie: &str) -> Request {
    request.with_header("cookie", cookie).with_header("sec-fetch-site", "same-origin")
}

/// Returns the cookies that a response sets, each as `NAME=VALUE`.
pub(super) fn cookies(response: &Response) -> impl Iterator<Item = &str> {
    let headers = response.headers().get_all(SET_COOKIE).iter();
    headers.filter_map(|value| value.to_str().ok()?.split(';').next())
}

/// Returns the session cookie that a response sets.
fn session(response: &Response) -> BenchResult<String> {
    let session = cookies(response).find(|cookie| cookie.contains("session"));
    Ok(session
        .ok_or_else(|| format!("no session in a response with {}", response.status()))?
        .to_owned())
}
