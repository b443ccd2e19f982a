//! Tests of `knot-server import`, `changes` and `revert`, on data directories and on a running
//! server.

#![allow(
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "allowed in tests, but clippy does not recognise helper functions as such"
)]

use std::{
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use knot_core::{
    id::{Author, Id, ServerId},
    model::{self, Server, Template},
    net::{KeyPair, identity::Identity},
    replica::{Replica, Service},
    store::sqlite::SqliteStore,
};
use rustix::process::{Pid, Signal, kill_process};
use uuid::Uuid;

const ANNA: Author = Author::User(Uuid::from_u128(7));
/// How long to wait for a server to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

fn run(arguments: &[&str], data: &Path) -> Output {
    let mut command = Command::new(crate::SERVER);
    command.args(arguments).arg("--data").arg(data).stdin(Stdio::null()).output().unwrap()
}

fn succeed(arguments: &[&str], data: &Path) -> String {
    let output = run(arguments, data);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn fail(arguments: &[&str], data: &Path) -> String {
    let output = run(arguments, data);
    assert!(!output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Creates a cluster with its first server.
fn create_cluster(data: &Path) {
    let (any, nobody) = ("127.0.0.1:0", "127.0.0.1:9");
    let flags = ["init", "--http", any, "--quic", any, "--quic-advertise", nobody];
    succeed(&flags, data);
}

/// Creates a second server of the cluster, with all documents of the first.
async fn create_member(first: &Path, second: &Path) {
    std::fs::create_dir(second).unwrap();
    let key = Arc::new(KeyPair::generate().unwrap());
    let server = ServerId(Uuid::now_v7());
    Identity { server, key, ..Identity::load(first).unwrap() }.save(second).unwrap();
    let (service, replica) = open(second);
    let first_store = SqliteStore::open(&first.join("knot.db")).unwrap();
    replica.import(Box::new(first_store)).await.unwrap();
    service.stop().await;
}

pub(crate) fn open(data: &Path) -> (Service, Replica) {
    let store = SqliteStore::open(&data.join("knot.db")).unwrap();
    let server = Identity::load(data).unwrap().server;
    Service::start(server, model::schema(), Box::new(store)).unwrap()
}

async fn create(replica: &Replica, name: &'static str) -> Id<Template> {
    let create = replica.create::<Template, _>(ANNA, move |template| {
        template.set(Template::name, name.to_owned());
        Ok(())
    });
    create.await.unwrap().id
}

async fn describe(replica: &Replica, id: Id<Template>, author: Author, text: &'static str) {
    let edit =
        replica.edit(id, author, move |template: &mut knot_core::schema::Edit<'_, Template>| {
            template.set(Template::description, text.to_owned());
            Ok(())
        });
    edit.await.unwrap();
}

/// A running server. It is killed on drop.
struct RunningServer(Child);

impl RunningServer {
    fn start(data: &Path) -> Self {
        let mut command = Command::new(crate::SERVER);
        command.arg("run").arg("--data").arg(data).stdin(Stdio::null()).stderr(Stdio::null());
        let server = Self(command.spawn().unwrap());
        let started = Instant::now();
        while !run(&["token"], data).status.success() {
            assert!(started.elapsed() < START_TIMEOUT, "the server did not start");
        }
        server
    }

    fn stop(mut self) {
        let pid = Pid::from_raw(self.0.id().try_into().unwrap()).unwrap();
        kill_process(pid, Signal::INT).unwrap();
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[tokio::test]
async fn an_import_merges_a_data_directory_and_keeps_deletions() {
    let directory = tempfile::tempdir().unwrap();
    let [one, two, other] = ["one", "two", "other"].map(|name| directory.path().join(name));
    create_cluster(&one);
    let (service, replica) = open(&one);
    let [kept, doomed] = [create(&replica, "kept").await, create(&replica, "doomed").await];
    service.stop().await;
    create_member(&one, &two).await;
    let (service, replica) = open(&one);
    replica.delete(doomed, ANNA).await.unwrap();
    service.stop().await;
    let (service, replica) = open(&two);
    describe(&replica, kept, ANNA, "edited on two").await;
    describe(&replica, doomed, ANNA, "edited after the deletion").await;
    let new = create(&replica, "new").await;
    service.stop().await;

    // If no server is running, the command imports into the database itself.
    let from = two.to_str().unwrap();
    let output = succeed(&["import", from], &one);
    assert!(output.contains("new changes into 2 of them"), "{output}");
    let (service, replica) = open(&one);
    assert_eq!(replica.get(kept).unwrap().description, "edited on two");
    assert_eq!(replica.get(new).unwrap().name, "new");
    assert!(replica.get(doomed).is_none() && replica.tombstone(doomed).is_some());
    service.stop().await;

    // A running server does the import.
    let (service, replica) = open(&two);
    describe(&replica, new, ANNA, "edited later").await;
    let server = RunningServer::start(&one);
    let message = fail(&["import", from], &one);
    assert!(message.contains("in use by another process"), "{message}");
    service.stop().await;
    let output = succeed(&["import", from], &one);
    assert!(output.contains("new changes into 1 of them"), "{output}");
    assert!(output.contains("0 new deletions"), "{output}");
    server.stop();
    let (service, replica) = open(&one);
    assert_eq!(replica.get(new).unwrap().description, "edited later");
    service.stop().await;

    // Directories that cannot be imported.
    create_cluster(&other);
    let message = fail(&["import", other.to_str().unwrap()], &one);
    assert!(message.contains("belongs to another cluster"), "{message}");
    let own = one.join("..").join("one");
    let message = fail(&["import", own.to_str().unwrap()], &one);
    assert!(message.contains("own data directory"), "{message}");
    let message = fail(&["import", directory.path().to_str().unwrap()], &one);
    assert!(message.contains("has no file `identity`"), "{message}");
    assert!(!directory.path().join("knot.db").exists());
    // A removed server accepts no writes.
    std::fs::write(one.join("removed.json"), "\"removed\"").unwrap();
    let message = fail(&["import", from], &one);
    assert!(message.contains("was removed from its cluster"), "{message}");
}

#[tokio::test]
async fn changes_of_a_compromised_server_are_listed_and_reverted() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("one");
    create_cluster(&data);
    let compromised = ServerId(Uuid::now_v7());
    let author = Author::Server(compromised);
    let key = KeyPair::generate().unwrap().public();
    let (service, replica) = open(&data);
    let put = replica.put(Id::<Server>::from_uuid(compromised.0), ANNA, move |server| {
        server.set(Server::name, "lost".to_owned());
        server.set(Server::key, Some(key));
        Ok(())
    });
    put.await.unwrap();
    let [target, deleted] = [create(&replica, "target").await, create(&replica, "dead").await];
    describe(&replica, target, ANNA, "as it should be").await;
    describe(&replica, target, author, "as it should not be").await;
    describe(&replica, target, ANNA, "on top of it").await;
    replica.delete(deleted, author).await.unwrap();
    service.stop().await;

    let server = RunningServer::start(&data);
    let output = succeed(&["remove", "lost", "--compromised"], &data);
    let listed: Vec<_> = output.lines().filter(|line| line.contains(" template/")).collect();
    assert_eq!(listed.len(), 2, "{output}");
    assert!(listed[0].contains(&format!("template/{deleted} `dead`  deleted")), "{output}");
    assert!(listed[1].contains(&format!("template/{target} `target`")), "{output}");
    assert!(listed[1].ends_with("  description"), "{output}");
    let hash = listed[1].split_whitespace().nth(3).unwrap();
    assert_eq!(hash.len(), 16, "{output}");
    // The name of a removed server still works.
    let again = succeed(&["changes", "lost"], &data);
    assert!(listed.iter().all(|line| again.contains(line)), "{again}");

    let doc = format!("template/{target}");
    let message = fail(&["revert", &doc, "--before", "0123456789"], &data);
    assert!(message.contains("does not hold a change 0123456789"), "{message}");
    let message = fail(&["revert", &doc, "--before", &hash[..7]], &data);
    assert!(message.contains("8 or more hex digits"), "{message}");
    let message = fail(&["revert", "template", "--before", hash], &data);
    assert!(message.contains("expected a document id, KIND/UUID"), "{message}");
    let output = succeed(&["revert", &doc, "--before", &hash[..8]], &data);
    assert!(output.contains("Restored fields: description\n"), "{output}");
    assert!(output.contains("1 later or concurrent change\n"), "{output}");
    server.stop();

    let (service, replica) = open(&data);
    assert_eq!(replica.get(target).unwrap().description, "as it should be");
    service.stop().await;
    let output = succeed(&["revert", &doc, "--before", hash], &data);
    assert!(output.contains("already"), "{output}");
    let message = fail(&["changes", "nobody"], &data);
    assert!(message.contains("no server has or had the name `nobody`"), "{message}");
}
