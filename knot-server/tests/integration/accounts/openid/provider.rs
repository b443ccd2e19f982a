//! Runs npm's certified `oidc-provider`, and signs users in there as a browser would.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
};

use knot_test_support::{commands::Process, tools::tool, wait::bounded};
use reqwest::{Url, header};
use serde_json::json;

use crate::api::fixture::{Client, Cluster, HttpResponse, Server, fetch, http};

const SCRIPT: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/accounts/openid/provider.mjs");

/// A running provider. It is stopped on drop.
pub(crate) struct Provider {
    pub(crate) issuer: String,
    _process: Process,
}

impl Provider {
    /// Starts a provider that knows these servers. Returns `None` if it is not installed.
    pub(crate) fn start(servers: &[&Server]) -> Option<Self> {
        Self::start_for(servers.iter().map(|server| server.url("")))
    }

    /// Like [`Provider::start`], for servers with these URLs.
    pub(crate) fn start_for(servers: impl IntoIterator<Item = String>) -> Option<Self> {
        let mut process = Command::new("node")
            .arg(SCRIPT)
            .arg(tool("node_modules/oidc-provider/lib/index.js")?)
            .args(servers.into_iter().map(|url| url + "/sign-in/callback"))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines().map(Result::unwrap);
        let issuer = bounded(process.id(), || lines.find(|line| line.starts_with("http")));
        Some(Self {
            issuer: issuer.expect("the provider did not start"),
            _process: Process(process),
        })
    }

    /// Starts two servers with a provider called `acme`, whose sign-ins create accounts.
    pub(crate) async fn with_cluster() -> Option<(Self, Cluster, Client)> {
        let cluster = Cluster::start().await;
        let provider = Self::start(&cluster.servers())?;
        let request = json!({
            "name": "acme", "issuer": provider.issuer, "client_id": "knot",
            "client_secret": "s3cret", "new_users": true,
        });
        let root = cluster.a.root().await;
        root.post("/providers", request).await.ok();
        cluster.sync().await;
        Some((provider, cluster, root))
    }

    /// Begins a sign-in at a server, and submits `form` on the provider's page.
    pub(crate) async fn visit(&self, server: &Server, form: &str) -> Callback {
        self.visit_as("acme", &server.anonymous(), form).await
    }

    /// Like [`Provider::visit`], if the visitor's server knows the provider by this name.
    pub(crate) async fn visit_as(&self, name: &str, visitor: &Client, form: &str) -> Callback {
        let begun = get(&format!("{}/sign-in/with/{name}", visitor.base), "").await;
        let page = get(self.target(&begun).as_str(), "").await;
        let submitted = get(&format!("{}?{form}", self.target(&page)), &page.cookies()).await;
        let confirmed = get(self.target(&submitted).as_str(), &page.cookies()).await;
        Callback {
            query: self.target(&confirmed).query().unwrap().to_owned(),
            cookies: begun.cookies(),
        }
    }

    /// Signs a user in through one server. Returns the browser, or the page with the error.
    pub(crate) async fn sign_in(&self, server: &Server, form: &str) -> Result<Client, String> {
        self.visit(server, form).await.open(server).await
    }

    fn target(&self, redirect: &HttpResponse) -> Url {
        assert!(redirect.status.is_redirection(), "{}: {}", redirect.status, redirect.text);
        let location = redirect.headers[header::LOCATION].to_str().unwrap();
        Url::parse(&self.issuer).unwrap().join(location).unwrap()
    }
}

/// A browser on its way back from the provider.
pub(crate) struct Callback {
    pub(crate) query: String,
    pub(crate) cookies: String,
}

impl Callback {
    /// Arrives at a server. Returns the browser, or the page with the error.
    pub(crate) async fn open(&self, server: &Server) -> Result<Client, String> {
        self.open_as(&server.anonymous()).await
    }

    /// Like [`Callback::open`], at the visitor's server.
    pub(crate) async fn open_as(&self, visitor: &Client) -> Result<Client, String> {
        let url = format!("{}/sign-in/callback?{}", visitor.base, self.query);
        let response = get(&url, &self.cookies).await;
        match response.status.is_redirection() {
            true => Ok(Client { cookies: response.cookies(), ..visitor.clone() }),
            false => Err(response.text),
        }
    }
}

async fn get(url: &str, cookies: &str) -> HttpResponse {
    fetch(http().get(url).header(header::COOKIE, cookies)).await
}
