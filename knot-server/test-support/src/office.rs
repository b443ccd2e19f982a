//! A team's installation: three servers on machines of their own, behind HAProxy with round robin.

mod desk;

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use reqwest::Method;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

pub use self::desk::{Desk, ROLES, Tool};
use crate::{
    balancer::{Balancer, Product},
    leftovers::kill_all_below,
    logs::print_if_failed,
    namespaces::Switch,
    wait::eventually,
};

/// The names of the servers.
pub const SERVERS: [&str; 3] = ["alpha", "beta", "gamma"];
/// Every way to divide three servers: machines with the same number are on the same side.
pub const PARTITIONS: [(&str, [u8; 3]); 4] =
    [("1|23", [0, 1, 1]), ("2|13", [1, 0, 1]), ("3|12", [1, 1, 0]), ("1|2|3", [0, 1, 2])];

/// The servers and the balancer. They are killed on drop, with their spaces.
pub struct Office {
    servers: Vec<Child>,
    balancer: Option<Balancer>,
    directory: PathBuf,
    knot: PathBuf,
    runtime: Runtime,
    http: reqwest::Client,
    admin: String,
    pub switch: Switch,
}

/// A complete response.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub headers: reqwest::header::HeaderMap,
    pub text: String,
}

impl Answer {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    #[track_caller]
    pub fn ok(self) -> Value {
        assert!((200..300).contains(&self.status), "{}: {}", self.status, self.text);
        self.json()
    }
}

impl Office {
    /// Starts the cluster in `directory`, and moves this thread into its network. Returns `None` without
    /// root or HAProxy.
    pub fn open(directory: &Path, server: &Path, knot: &Path) -> Option<Self> {
        let switch = Switch::enter()?;
        let http = reqwest::Client::builder().tls_certs_only([]);
        let mut office = Self {
            servers: Vec::new(),
            balancer: None,
            directory: directory.to_owned(),
            knot: knot.to_owned(),
            runtime: Runtime::new().unwrap(),
            http: http.timeout(crate::wait::TIMEOUT).build().unwrap(),
            admin: String::new(),
            switch,
        };
        (0..3).for_each(|n| office.start_server(server, n));
        let password = output(office.command(server, 0).args(["admin", "admin"])).unwrap();
        let credentials = json!({"user": "admin", "password": password, "token_name": "office"});
        office.admin = eventually("a sign-in", || {
            let request = office.http.post(format!("{}/api/v1/sign-in", Self::url(0)));
            Some(office.send(request.json(&credentials))?.json()["token"].as_str()?.to_owned())
        });
        office.partition([0; 3]);
        office.balancer =
            Some(Balancer::start(Product::HaProxy, directory, [0, 1, 2].map(http_of))?);
        office.apply("name: plain\nplatform: manual\n");
        Some(office)
    }

    /// Returns the URL of a server.
    pub fn url(n: usize) -> String {
        format!("http://{}", http_of(n))
    }

    /// Returns the data directory of a server.
    pub fn data(&self, n: usize) -> PathBuf {
        self.directory.join(SERVERS[n])
    }

    /// Begins a request of the admin to one server's API.
    pub fn request(&self, n: usize, method: Method, path: &str) -> reqwest::RequestBuilder {
        self.http.request(method, format!("{}/api/v1{path}", Self::url(n))).bearer_auth(&self.admin)
    }

    /// Returns the response to a request, if there is one.
    pub fn send(&self, request: reqwest::RequestBuilder) -> Option<Answer> {
        self.runtime.block_on(async {
            let response = request.send().await.ok()?;
            let (status, headers) = (response.status().as_u16(), response.headers().clone());
            Some(Answer { status, headers, text: response.text().await.ok()? })
        })
    }

    /// Returns what a server shows to the admin, or null.
    pub fn get(&self, n: usize, path: &str) -> Value {
        self.send(self.request(n, Method::GET, path))
            .map(|answer| answer.json())
            .unwrap_or_default()
    }

    /// Applies a template file, and waits until all servers have it.
    pub fn apply(&self, file: &str) {
        let request = self.request(0, Method::PUT, "/templates").body(file.to_owned());
        let applied = self.send(request.header("content-type", "application/yaml")).unwrap().ok();
        self.wait_for_all(&format!("/templates/{}", applied["template"]["id"].as_str().unwrap()));
    }

    /// Waits until all servers have the resource at this path.
    pub fn wait_for_all(&self, path: &str) {
        eventually(path, || (0..3).all(|n| self.get(n, path)["id"].is_string()).then_some(()));
    }

    /// Divides or heals the network, and waits until each server reaches exactly its own side.
    pub fn partition(&self, sides: [u8; 3]) {
        self.switch.partition(sides);
        let has_noticed = |n: usize| {
            let servers = self.get(n, "/servers");
            let live = servers["servers"].as_array().into_iter().flatten();
            let live = live.filter(|one| one["state"] == "live" && one["platforms"][0].is_string());
            live.count() == sides.iter().filter(|side| **side == sides[n]).count()
        };
        eventually("the servers to notice", || (0..3).all(has_noticed).then_some(()));
    }

    fn start_server(&mut self, program: &Path, n: usize) {
        let (http, host, name) = (http_of(n), http_of(n).ip(), SERVERS[n]);
        let settings = format!(
            "name = '{name}'\n\
             [http]\nlisten = '{http}'\nallow_plain = true\ntrusted_proxies = ['10.0.0.254']\n\
             [quic]\nlisten = '{host}:7300'\n\
             [docker]\nenabled = false\n[podman]\nenabled = false\n[spaces]\nstop_grace_seconds = 1\n"
        );
        fs::create_dir(self.data(n)).unwrap();
        fs::write(self.data(n).join("knot.toml"), settings).unwrap();
        if n == 0 {
            output(self.command(program, n).arg("init").env("KNOT_NO_KEEPERS", "true")).unwrap();
        } else {
            let token =
                eventually("a token", || output(self.command(program, 0).arg("token")).ok());
            output(self.command(program, n).args(["join", "10.0.0.1:7300", &token])).unwrap();
        }
        let log = File::create(self.data(n).with_extension("log")).unwrap();
        self.servers.push(self.command(program, n).arg("run").stderr(log).spawn().unwrap());
    }

    fn command(&self, program: &Path, n: usize) -> Command {
        let prefix = self.switch.prefix(n);
        let mut command = Command::new(&prefix[0]);
        command.args(&prefix[1..]).arg(program).stdin(Stdio::null());
        command.env_remove("KNOT_CONFIG").env("KNOT_DATA", self.data(n));
        command
    }
}

impl Drop for Office {
    fn drop(&mut self) {
        for (name, server) in SERVERS.iter().zip(&mut self.servers) {
            print_if_failed(name, &self.directory.join(format!("{name}.log")));
            server.kill().ok();
            server.wait().ok();
        }
        kill_all_below(&self.directory);
    }
}

fn http_of(n: usize) -> SocketAddr {
    format!("10.0.0.{}:3000", n + 1).parse().unwrap()
}

/// Runs a command. Returns its stdout, or its stderr if it fails.
fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
