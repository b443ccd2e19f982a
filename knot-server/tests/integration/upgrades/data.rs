//! Today's server opens the data directories that `.ci/release-data` let each release write.

mod keepers;
mod recipes;
mod systems;

use std::{
    collections::BTreeMap, fs, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Command,
    thread,
};

use knot_core::{
    id::{ChangeHash, DocId, ServerId},
    model::{self, User},
    replica::Service,
    store::{Store as _, sqlite::SqliteStore},
};
use knot_test_support::{
    budget,
    cluster::Server,
    commands::Words,
    daemon::Daemon,
    engine::{have, have_programs},
    leftovers::Leftovers,
    namespaces::Switch,
    wait::eventually,
};
use rusqlite::Connection;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::{
    has_keepers, has_recipes, has_repositories, has_systems, import_busybox, output, releases,
    unpack,
};
use crate::availability::Damage as _;

/// The release whose data needs a migration.
const FIRST: &str = "0fe145f";
/// The directory in which the data was written. The cluster looks for its backups there.
const ORIGIN: &str = "/tmp/knot-release";
/// A command that opens the database as a start does, and writes no document.
const OPEN: [&str; 2] = ["changes", "alpha"];

/// The unpacked data of a release.
struct Site {
    servers: [Server; 3],
    _leftovers: Leftovers,
    directory: TempDir,
}

impl Site {
    fn unpack(commit: &str) -> Self {
        Self::from_archive(commit, "cluster")
    }

    fn from_archive(commit: &str, archive: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        // Local spaces run as users of their own.
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o711)).unwrap();
        let servers = ["alpha", "beta", "gamma"].map(|name| Server::new(directory.path(), name));
        unpack(commit, archive, directory.path());
        Self { servers, _leftovers: Leftovers::below(directory.path()), directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Lets the servers see this copy at [`ORIGIN`] too. Needs root.
    fn mount_at_origin(&mut self) {
        fs::create_dir_all(ORIGIN).unwrap();
        let script = format!("mount --bind \"$0\" {ORIGIN} && exec \"$@\"");
        let prefix =
            ["unshare", "--mount", "sh", "-c", &script, self.directory.path().to_str().unwrap()];
        for server in &mut self.servers {
            server.run_after(prefix);
        }
    }

    fn start(&mut self, n: usize) {
        self.servers[n].run();
        let ready = format!("{}/readyz", url(n));
        eventually(&ready, || {
            output(Command::new("curl").env_clear().args(["--fail", &ready])).ok()
        });
    }

    /// Runs `knot` with the API token and the causality token that the release has stored for anna.
    fn try_knot(&self, n: usize, arguments: impl Words) -> Result<String, String> {
        let mut knot = Command::new(crate::knot());
        knot.env_clear().env("HOME", self.path("home/anna"));
        output(knot.args(["--no-failover", "--url", &url(n)]).args(arguments.words()))
    }

    #[track_caller]
    fn knot(&self, n: usize, line: &str) -> String {
        self.try_knot(n, line).unwrap()
    }

    #[track_caller]
    fn json(&self, n: usize, line: &str) -> Value {
        serde_json::from_str(&self.knot(n, &format!("--json {line}"))).unwrap()
    }

    fn signs_in(&self, n: usize, user: &str, password: &str) -> bool {
        let password = fs::read_to_string(self.path("home").join(password)).unwrap();
        let body = json!({"user": user, "password": password.trim()}).to_string();
        let mut curl = Command::new("curl");
        curl.env_clear().args(["--fail", "-H", "content-type: application/json", "-d", &body]);
        output(curl.arg(format!("{}/api/v1/sign-in", url(n)))).is_ok()
    }

    /// Waits until a space runs, and returns the output of a script there.
    #[track_caller]
    fn shell(&self, n: usize, space: &str, script: &str) -> String {
        let exec = |script| self.try_knot(n, &["space", "exec", space, "--", "sh", "-ec", script]);
        eventually("the space to run", || exec("true").ok());
        exec(script).unwrap()
    }

    /// Checks the files and secrets of a space.
    #[track_caller]
    fn check_space(&self, n: usize, space: &str) {
        let script = "cat data/file file && echo more >>data/other && echo $SECRET, $TOKEN";
        assert_eq!(
            self.shell(n, space, script),
            format!("volume of {space}\nhome of {space}\nsealed variable, sealed parameter\n")
        );
    }

    /// Checks the checkout of the space `app`, and each secret that it gets. Its git host is gone.
    #[track_caller]
    fn check_repository(&self, n: usize) {
        let script =
            "cat README notes; git log --format=%s; git config user.name; echo $OWN, $DEPLOY
            echo url=$(git remote get-url origin) | git credential fill | grep password";
        assert_eq!(
            self.shell(n, "app", script),
            "committed\nuncommitted\nAdd a README\nAnna\nsealed secret, sealed deploy key\n\
             password=sealed-token\n"
        );
        let key = fs::read_to_string(self.path("home/anna/signing.pub")).unwrap();
        let offered = self.shell(n, "app", "ssh-add -L");
        assert!(key.contains(offered.split(' ').nth(1).unwrap()), "{offered} is not {key}");
        assert_eq!(
            named(&self.json(n, "secret ls")["secrets"], "registry.example")["user"],
            "anna"
        );
    }
}

fn url(n: usize) -> String {
    format!("http://127.0.0.1:300{}", n + 1)
}

/// Returns the element of a list that has a name.
#[track_caller]
fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    let found = list.as_array().unwrap().iter().find(|element| element["name"] == name);
    found.unwrap_or_else(|| panic!("{name} is not in {list}"))
}

#[test]
#[ignore = "slow, often"]
fn each_release_opens_with_everything_in_it() {
    budget::take_servers(3 * releases().len());
    thread::scope(|scope| {
        for commit in releases() {
            let thread = thread::Builder::new().name(commit.clone());
            thread.spawn_scoped(scope, move || open(&commit)).unwrap();
        }
    });
}

fn open(commit: &str) {
    // The servers keep their configuration files, and so their ports.
    let Some(_network) = Switch::enter().filter(|_| have_programs(&["curl"])) else { return };
    let mut site = Site::unpack(commit);
    site.mount_at_origin();
    // Alone, alpha must already accept the causality token that its release gave to anna.
    site.start(0);
    assert_eq!(site.json(0, "template show dev")["description"], "third");
    site.start(1);
    site.start(2);
    for n in 0..3 {
        eventually("the edits of both sides", || {
            let file = site.try_knot(n, &["template", "show", "dev", "--yaml"]).ok()?;
            (file.contains("description: third") && file.contains("idle_timeout: 3h")).then_some(())
        });
        check_documents(&site, n);
    }
    assert!(
        site.signs_in(2, "ben", "ben.password") && !site.signs_in(2, "ben", "ben.old-password")
    );

    site.check_space(2, "work");
    // It is shared, so it needs a consent for its secret parameter.
    site.knot(0, "space consent idle");
    site.knot(0, "space start idle");
    site.check_space(0, "idle");
    if has_repositories(commit) {
        site.check_repository(1);
    }
    // The token's next command would add to the journal.
    if has_keepers(commit) {
        keepers::check_journal(&site);
    }
    if has_systems(commit) {
        systems::check_editor(&site);
        systems::check_confined_token(&site);
        systems::check_erased_user(&site);
    }
    if has_recipes(commit) {
        recipes::check_set_aside(&site);
        recipes::check_newer_work(&site);
        recipes::check_undeleted(&site);
        recipes::check_review(&site);
    }
    let mut ssh = Command::new("ssh");
    ssh.current_dir(site.path("home/anna")).args(["-F", "/dev/null", "-i", "key", "-p", "2221"]);
    ssh.args(["-o", "UserKnownHostsFile=known_hosts", "-o", "BatchMode=yes"]);
    assert_eq!(output(ssh.args(["work@127.0.0.1", "cat file"])).unwrap(), "home of work\n");

    let history = site.json(0, "template history dev");
    let first = history["revisions"].as_array().unwrap().last().unwrap()["id"].as_str().unwrap();
    site.knot(0, &format!("template revert dev {first}"));
    let (file, dev) = (site.knot(0, "template show dev --yaml"), site.json(0, "template show dev"));
    assert!(file.contains("idle_timeout: 1h") && dev["everybody"] == true, "{file}");

    eventually("all servers to hold the same", || {
        site.servers.iter_mut().for_each(Server::stop);
        let [first, second, third] = site.servers.each_ref().map(heads);
        if first == second && second == third {
            return Some(());
        }
        (0..3).for_each(|n| site.start(n));
        None
    });
    drop(site);
    if commit != FIRST {
        restore(commit);
    }
}

fn check_documents(site: &Site, n: usize) {
    let is_merged = || {
        let (groups, spaces) = (site.json(n, "group ls"), site.knot(n, "space ls"));
        let region = site.json(n, "variable ls");
        (named(&groups["groups"], "guests")["members"] == json!([])
            && !spaces.contains("gone")
            && named(&region["variables"], "region")["value"] == "south")
            .then_some(groups)
    };
    let groups = eventually("the removals and the variable", is_merged);
    assert_eq!(named(&groups["groups"], "team")["members"], json!(["anna"]));
    assert_eq!(site.json(n, "user show anna")["roles"], json!(["admin"]));

    let file = site.knot(n, "template show dev --yaml");
    for line in ["agent_links: 3", "min: 1", "max: 8"] {
        assert!(file.contains(line), "{line} is not in {file}");
    }
    assert_eq!(site.json(n, "template show dev")["everybody"], true);
    assert_eq!(site.json(n, "template history dev")["revisions"].as_array().unwrap().len(), 4);
    let restricted = site.json(n, "template show box");
    assert_eq!(
        (&restricted["groups"], &restricted["everybody"]),
        (&json!(["team"]), &json!(false))
    );
    assert!(site.knot(n, "template show box --yaml").contains("ssh: false"));
    assert!(site.knot(n, "host-policy ls").contains("mount:/srv/data:ro"));

    let idle = site.json(n, "space show idle");
    let expected = json!({
        "owner": "anna", "home": "beta", "observed": "stopped", "generation": "1.1",
        "note": "note 260", "shares": ["ben"],
    });
    for (field, value) in expected.as_object().unwrap() {
        assert_eq!(&idle[field], value, "{field} in {idle}");
    }
    assert!(site.knot(n, "port list idle").contains("signed-in"));
}

/// Returns the heads of each live document of a stopped server.
fn heads(server: &Server) -> BTreeMap<DocId, Vec<ChangeHash>> {
    let contents = SqliteStore::open(&server.data.join("knot.db")).unwrap().open().unwrap();
    contents.documents.into_iter().map(|document| (document.doc, document.heads)).collect()
}

/// Restores a server and the files of its spaces from the backup, with the kit, on a new engine.
fn restore(commit: &str) {
    let has_engine = has_repositories(commit) && have_programs(&["dockerd", "/bin/busybox"]);
    let engine = has_engine.then(|| Daemon::start(Vec::new()));
    let mut site = Site::unpack(commit);
    site.mount_at_origin();
    if let Some(engine) = &engine {
        import_busybox(Some(&engine.host()), "localhost/knot-release:1");
        site.servers[0].set("KNOT_DOCKER_HOST", engine.host());
    }
    fs::remove_dir_all(&site.servers[0].data).unwrap();
    let kit = site.path("kit.toml");
    site.servers[0].succeed(&["restore", kit.to_str().unwrap(), "--server", "alpha", "--all-lost"]);
    site.start(0);
    assert_eq!(site.json(0, "template show dev")["description"], "third");
    site.check_space(0, "work");
    if has_engine {
        site.check_repository(0);
        eventually("the engine", || site.try_knot(0, &["space", "start", "shop"]).ok());
        // The release has written the first line.
        let starts = site.shell(0, "shop", "busybox wget -qO- db:5432/starts");
        assert_eq!(starts, "sealed variable\n".repeat(2));
    }
    if let Some(engine) = engine.as_ref().filter(|_| has_systems(commit)) {
        systems::check_restored(&site, engine);
    }
    if let Some(engine) = engine.as_ref().filter(|_| has_keepers(commit)) {
        keepers::check_addresses(&site, engine);
    }
    if has_engine && has_recipes(commit) {
        recipes::check_system(&site);
        recipes::check_volumes(&site);
    }
}

/// Returns the changes, tombstones and records of a database.
fn contents(server: &Server) -> String {
    let query = "SELECT group_concat(hex(bytes) ORDER BY bytes) FROM (
        SELECT bytes FROM changes UNION ALL SELECT bytes FROM chunks UNION ALL SELECT bytes FROM tail
        UNION ALL SELECT body FROM tombstones UNION ALL SELECT body FROM records)";
    server.database().query_row(query, [], |row| row.get(0)).unwrap()
}

#[test]
#[ignore = "slow, often"]
fn a_killed_migration_loses_nothing() {
    if !have("strace", Command::new("strace").arg("-V").output().is_ok()) {
        return;
    }
    let undisturbed = Site::unpack(FIRST);
    undisturbed.servers[0].succeed(&OPEN);
    let expected = &contents(&undisturbed.servers[0]);
    // Each migration mostly waits for the disk.
    const THREADS: usize = 4;
    let kills: usize = thread::scope(|scope| {
        let kill_from = |first| {
            let kills =
                |call| (first..).step_by(THREADS).take_while(|n| kill(call, *n, expected)).count();
            kills("fsync") + kills("fdatasync")
        };
        let threads: Vec<_> = (1..=THREADS).map(|n| scope.spawn(move || kill_from(n))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert!(kills >= 8, "{kills}");
}

/// Kills a migration at the `n`th use of a system call, and checks the next attempt. Returns whether it was
/// killed.
fn kill(call: &str, n: usize, expected: &str) -> bool {
    let mut site = Site::unpack(FIRST);
    let server = &mut site.servers[0];
    let (trace, inject) = (format!("trace={call}"), format!("inject={call}:signal=KILL:when={n}"));
    let strace = ["strace", "-f", "-o", "/dev/null", "-e", &trace, "-e", &inject];
    server.run_after(strace);
    if server.try_command(&OPEN).is_ok() {
        return false;
    }
    server.program.drain(..strace.len());
    server.succeed(&OPEN);
    assert!(contents(server) == expected, "after kill {n}");
    let copy = Connection::open(server.data.join("knot.db.format-2")).unwrap();
    let graves: u32 = copy.query_row("SELECT count(*) FROM graves", [], |row| row.get(0)).unwrap();
    assert_eq!(graves, 2, "after kill {n}");
    true
}

/// Otherwise, servers that migrate with different versions would not converge.
#[test]
fn the_result_of_the_migration_never_changes() {
    let site = Site::unpack(FIRST);
    let server = &site.servers[0];
    server.succeed(&OPEN);
    let mut store = SqliteStore::open(&server.data.join("knot.db")).unwrap();
    let records = store.open().unwrap().records.into_iter().filter_map(|record| record.value);
    drop(store);
    let mut hash = Sha256::new();
    heads(server).values().flatten().for_each(|head| hash.update(head.0));
    records.for_each(|value| hash.update(value));
    assert_eq!(
        ChangeHash(hash.finalize().into()).to_string(),
        "3dbaa84af9d5df48aae336cb96828b1cf445cf4b7b9f13a0b45f93d12f87f9ed"
    );
}

#[test]
fn a_removed_server_stays_removed_and_keeps_its_archive() {
    let site = Site::unpack(FIRST);
    let server = &site.servers[0];
    fs::write(server.data.join("expelled.json"), "\"removed\"").unwrap();
    fs::create_dir_all(server.data.join("aside/space-1")).unwrap();
    let refusal =
        server.try_command(&["import", site.servers[2].data.to_str().unwrap()]).unwrap_err();
    assert!(refusal.contains("was removed"), "{refusal}");
    assert!(server.data.join("archive/space-1").exists());
}

#[tokio::test]
async fn a_program_that_embeds_the_core_gets_its_data() {
    let site = Site::unpack(FIRST);
    let mut store = Box::new(SqliteStore::open(&site.servers[1].data.join("knot.db")).unwrap());
    // A replica would purge them, because their retention is over.
    let deleted = store.open().unwrap().deleted_documents;
    let mut kinds: Vec<_> = deleted.iter().map(|one| one.document.doc.kind.to_string()).collect();
    kinds.sort();
    assert_eq!(kinds, ["group", "space"]);
    let (service, replica) =
        Service::start(ServerId(uuid::Uuid::nil()), model::schema(), store).unwrap();
    let users = replica.list::<User>();
    assert_eq!(users.len(), 3);
    assert!(users.iter().all(|user| user.password().is_some() && user.roles.contains("admin")));
    service.stop().await;
}
