//! Users who are not admins, each with an SSH key.

use std::{path::Path, sync::Arc};

use knot_core::{
    id::{Author, ServerId},
    model::{self, User},
    net::{KeyPair, identity::Identity},
    replica::Service,
    store::sqlite::SqliteStore,
};
use knot_test_support::{commands::succeeded, files::path, programs::knot_server};
use reqwest::StatusCode;
use serde_json::json;
use tokio::runtime::Runtime;
use uuid::Uuid;

use crate::{
    api::fixture::{self, PASSWORD, http},
    ssh::client::Client,
};

/// A user who signs in with an SSH key, and manages it in a browser.
pub(crate) struct SshUser {
    runtime: Runtime,
    browser: fixture::Client,
    /// The path of the key in the API.
    key: String,
}

impl SshUser {
    /// Invites a user, who then chooses a password and adds the key `NAME.pub` of the client's
    /// directory.
    pub(crate) fn create(client: &Client, name: &str) -> Self {
        // The spaces share the network of this machine. So only users may enter them who may also
        // decide what spaces can do to it.
        let role = ["role", "set", "host", "--permission", "own-spaces", "--permission"];
        client.cluster.json(1, &[&role[..], &["host-policy"]].concat());
        let link = client.cluster.json(1, &["user", "create", name, "--role", "host"]);
        let line = std::fs::read_to_string(client.directory.join(format!("{name}.pub"))).unwrap();
        let runtime = Runtime::new().unwrap();
        let (browser, key) = runtime.block_on(async {
            let base = client.cluster.url(1).to_owned();
            let visitor =
                fixture::Client { base, http: http(), token: None, cookies: String::new() };
            let accepted = visitor.choose_password(&link, PASSWORD, "once").await;
            assert!(accepted.status.is_success(), "{}", accepted.text);
            let browser = fixture::Client { cookies: accepted.cookies(), ..visitor };
            let key = browser.post("/me/keys", json!({"key": line.trim()})).await.ok();
            let fingerprint = key["fingerprint"].as_str().unwrap().replace('/', "%2F");
            (browser, format!("/me/keys/{fingerprint}"))
        });
        Self { runtime, browser, key }
    }

    pub(crate) fn remove_key(&self) {
        let removed = self.runtime.block_on(self.browser.delete(&self.key));
        assert_eq!(removed.status, StatusCode::NO_CONTENT, "{}", removed.text);
    }
}

/// Creates another user of this name, as a server in another partition would: in another data
/// directory of the cluster, which the first server then imports.
pub(crate) fn import_namesake(client: &Client, name: &'static str) {
    let data = client.directory.join("namesake");
    std::fs::create_dir(&data).unwrap();
    Runtime::new().unwrap().block_on(create_namesake(client, &data, name));
    let first = client.cluster.data(1);
    succeeded(knot_server(&["import", path(&data), "--data", path(&first)]));
}

async fn create_namesake(client: &Client, data: &Path, name: &'static str) {
    let (server, key) = (ServerId(Uuid::now_v7()), Arc::new(KeyPair::generate().unwrap()));
    let first = Identity::load(&client.cluster.data(1)).unwrap();
    Identity { server, key, ..first }.save(data).unwrap();
    let store = SqliteStore::open(&data.join("knot.db")).unwrap();
    let (service, replica) = Service::start(server, model::schema(), Box::new(store)).unwrap();
    let created = replica.create::<User, _>(Author::Server(server), move |user| {
        user.set(User::name, name.to_owned());
        Ok(())
    });
    created.await.unwrap();
    service.stop().await;
}
