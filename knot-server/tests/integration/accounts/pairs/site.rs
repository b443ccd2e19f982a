//! A server with an SSH gateway, ports, an identity provider and a running space.

use std::{path::Path, process::Command};

use knot_server_operations::control::{self, Reply, Request};
use knot_test_support::{cluster::TestCluster, ports::port, wait::eventually};
use reqwest::{Method, RequestBuilder, header};
use serde_json::{Value, json};

use super::{Step, person::Person};
use crate::{
    accounts::openid::provider::Provider,
    api::fixture::{Client, fetch, http},
    recovery::{
        cluster::Backups as _,
        rewind::{moment, rewind_alpha},
    },
    ssh::client::have_ssh,
};

const DOMAIN: &str = "spaces.test";

pub(super) struct Site {
    pub(super) cluster: TestCluster,
    pub(super) provider: Provider,
    /// An admin with a second factor.
    pub(super) admin: Client,
    pub(super) visitor: Client,
    /// The path of the admin's space `dev` in the API.
    pub(super) space: String,
    ssh_port: u16,
}

impl Site {
    /// Returns `None` if OpenSSH or the provider is not installed.
    pub(super) fn start() -> Option<Self> {
        have_ssh().then_some(())?;
        let (ssh_port, mut url) = (port(), String::new());
        let cluster = TestCluster::start_custom(1, |_, server| {
            // Passkeys need a host name.
            url = format!("http://localhost:{}", server.http.port());
            server.set("KNOT_HTTP_URL", &url);
            server.set("KNOT_SSH_LISTEN", format!("127.0.0.1:{ssh_port}"));
            server.set("KNOT_PORTS_DOMAIN", DOMAIN);
        });
        let provider = Provider::start_for([url])?;
        cluster.apply(0, "name: shell\ngroups: all\nplatform: local\nports: {app: 1/http}\n");
        let space = format!("/spaces/{}", cluster.create_running_space("dev", 0));
        let visitor = Client { token: None, http: http(), ..Client::admin(&cluster, 0) };
        let admin = visitor.clone();
        let mut site = Self { cluster, provider, admin, visitor, space, ssh_port };
        site.admin.token = Some(site.cluster.block_on(site.operator_access("admin")).1);
        site.wait_for_gateway();
        Some(site)
    }

    fn wait_for_gateway(&self) {
        let connect = || std::net::TcpStream::connect(("127.0.0.1", self.ssh_port)).ok();
        eventually("the SSH gateway", connect);
    }

    /// Returns the path of a sign-in link, and an API token, as the operator gets them.
    pub(super) async fn operator_access(&self, user: &str) -> (String, String) {
        let request = Request::SignIn(user.to_owned());
        match control::request(&self.cluster.servers[0].data, &request).await.unwrap() {
            Reply::SignIn { path, token } => (path, token),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn play(&mut self, person: &Person, steps: &[Step]) {
        let mut time = moment();
        for step in steps {
            match *step {
                Step::Admin(request) => self.send(&self.admin, person.fill(request), true),
                Step::Refused(request) => self.send(&self.admin, person.fill(request), false),
                Step::Own(request) => self.send(&person.browser, person.fill(request), true),
                Step::Scim(request) => self.send_scim(person, request),
                Step::Repair => {
                    for user in person.fill("<user>") {
                        self.cluster.servers[0].succeed(&["admin", &user]);
                    }
                }
                Step::Mark => time = moment(),
                Step::GoBack => drop(rewind_alpha(&self.cluster, time)),
                Step::Restore => self.restore(),
            }
        }
    }

    fn send(&self, client: &Client, requests: Vec<String>, succeeds: bool) {
        for request in requests {
            let (method, path, body) = parse(&request);
            let response = self.cluster.block_on(fetch(client.request(method, path).json(&body)));
            assert_eq!(response.status.is_success(), succeeds, "{request}: {}", response.text);
        }
    }

    fn send_scim(&self, person: &Person, request: &str) {
        for request in person.fill(request) {
            let (method, path, operation) = parse(&request);
            let response = self.cluster.block_on(async {
                match method {
                    Method::PATCH => person.directory.patch(path, json!([operation])).await,
                    method => person.directory.send(method, path, None).await,
                }
            });
            assert!(response.status.is_success(), "{request}: {}", response.text);
        }
    }

    fn restore(&mut self) {
        self.cluster.begin_backups();
        self.cluster.knot(0, "backup now dev");
        self.cluster.wait_for_cut(0);
        self.cluster.lose_all();
        self.cluster.restore_server(0, &["--all-lost", "--all-spaces"]);
        eventually("the space", || self.cluster.user(0).try_knot("space exec dev -- true").ok());
        self.wait_for_gateway();
    }

    /// Returns a request to the space's port, on which nothing listens.
    pub(super) fn port(&self, path: &str, cookies: &str) -> RequestBuilder {
        let host = format!("1--dev--admin.{DOMAIN}:{}", self.cluster.http(0).port());
        self.page(path, cookies).header(header::HOST, host)
    }

    pub(super) fn page(&self, path: &str, cookies: &str) -> RequestBuilder {
        let Client { http, base, .. } = &self.visitor;
        http.get(format!("{base}{path}")).header(header::COOKIE, cookies)
    }

    /// Returns `ssh`, which runs `true` in the space with this key.
    pub(super) fn ssh(&self, key: &Path) -> Command {
        let mut ssh = Command::new("ssh");
        ssh.args(["-F", "/dev/null", "-p", &self.ssh_port.to_string(), "-i"]).arg(key);
        ssh.args(["-oBatchMode=yes", "-oIdentitiesOnly=yes", "-oIdentityAgent=none"]);
        ssh.args(["-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null"]);
        ssh.args(["-oKexAlgorithms=curve25519-sha256", "admin+dev@127.0.0.1", "true"]);
        ssh
    }
}

fn parse(request: &str) -> (Method, &str, Value) {
    let mut parts = request.splitn(3, ' ');
    let (method, path) = (parts.next().unwrap().parse().unwrap(), parts.next().unwrap());
    (method, path, parts.next().map_or(Value::Null, |body| serde_json::from_str(body).unwrap()))
}
