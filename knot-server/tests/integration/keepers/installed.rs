//! After `docs/src/install.md` and nothing else, a user's work outlives two of three machines.

use std::fs;

use knot_core::clock::Timestamp;
use knot_test_support::{
    budget, commands::describe, engine::have_programs, namespaces::Switch, wait::eventually,
};
use serde_json::{Value, json};

use crate::{
    e2e::browser::Browser,
    install::{PAGE, PASSWORD, Reader, SERVERS, accept_invitation, browser_at, enter_network},
};

const URL: &str = "https://knot.example.org";
const IMAGES: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/keepers/installed/images.sh");
const TEMPLATE: &str = "
name: tools
platform: docker
image: localhost:5000/tools:1
persist: all
volumes: {work: /work}
services:
  db:
    image: localhost:5000/postgres:1
    volumes: {data: /var/lib/postgresql/data}
    health: pg_isready -h 127.0.0.1
";
const PSQL: &str = "psql -h db -U postgres -qAtc";

#[tokio::test]
#[ignore = "slow"]
async fn one_click_brings_back_edits_a_package_and_rows_twice() {
    if !have_programs(&["dpkg-deb", "git", "ssh", "/usr/lib/postgresql"]) {
        return;
    }
    budget::take_servers(SERVERS.len());
    let Some(switch) = enter_network() else { return };
    let Some(mut browser) = browser_at(0).await else { return };
    let mut team = Team::install(switch);
    let invitation: Value =
        serde_json::from_str(&team.run("knot1", "knot user create anna --json")).unwrap();
    accept_invitation(&mut browser, invitation["url"].as_str().unwrap()).await;
    drop(browser);
    team.sign_in("laptop", "anna", PASSWORD);
    team.run("laptop", "knot space create api --template tools --server knot1 --start");
    team.wait_for_database();
    team.shell(&format!(
        "dpkg -i /hello.deb; {PSQL} 'create table notes (note text)'
         git init -q; touch notes; git add notes; git -c user.name=anna -c user.email=anna@knot.invalid commit -qm Begin"
    ));

    let second = team.write("first");
    let third = 3 - second;
    // Chromium gets only one address for a name: that of the server that remains.
    let mut browser = browser_at(third).await.unwrap();
    let page = format!("{URL}/spaces/{}", team.space(third)["id"].as_str().unwrap());
    browser.sign_in_as(&page, "anna", PASSWORD).await;
    browser.loaded("#space[data-observed=running]").await;
    team.lose(0);
    click(&mut browser, second).await;
    team.assert_has(second, "first\n");

    assert_eq!(team.write("second"), third);
    browser.loaded("#space[data-observed=running]").await;
    team.lose(second);
    click(&mut browser, third).await;
    team.assert_has(third, "first\nsecond\n");
}

/// Waits until the open page offers to continue on a server, and accepts.
async fn click(browser: &mut Browser, server: usize) {
    let label = format!("Continue on {} with the files of", SERVERS[server]);
    browser
        .until(&format!("document.querySelector('#continue')?.innerText.includes({label:?})"))
        .await;
    browser.click("#continue").await;
    browser.until("!document.querySelector('#continue')").await;
}

/// The machines of the page. `knot` is signed in as the admin on `knot1`, and as anna on the laptop.
struct Team {
    reader: Reader,
    /// An API token of the user who has signed in last.
    token: String,
    switch: Switch,
}

impl Team {
    /// Follows the page with an engine on each server, and adds a template whose images only `knot1` has.
    fn install(switch: Switch) -> Self {
        let mut reader = Reader::start(&switch);
        for name in SERVERS {
            reader.machines.get_mut(name).unwrap().engine = "dockerd";
        }
        reader.follow(PAGE, "First server");
        reader.follow(PAGE, "More servers");
        let rest = reader.printed.split_once("password `").unwrap().1;
        let password = rest.split_once('`').unwrap().0.to_owned();
        let mut team = Self { reader, token: String::new(), switch };
        team.sign_in("knot1", "admin", &password);
        team.run("knot1", &shlex::try_quote(IMAGES).unwrap());
        team.run("knot1", &format!("echo '{TEMPLATE}' | knot template apply -"));
        team
    }

    fn sign_in(&mut self, machine: &str, user: &str, password: &str) {
        let body = json!({"user": user, "password": password, "token_name": "test"});
        let response =
            self.request(0, &format!("sign-in -H content-type:application/json -d '{body}'"));
        self.token = response["token"].as_str().expect(user).to_owned();
        self.run(machine, r#"ln -s "$SERVER" /usr/local/bin/knot"#);
        self.run(
            machine,
            &format!("echo '{password}' | knot login {URL} --user {user} --password-stdin"),
        );
    }

    /// Runs a line that must succeed, and returns its stdout.
    #[track_caller]
    fn run(&self, machine: &str, line: &str) -> String {
        let output = self.reader.machines[machine].run(line);
        println!("{} {machine}$ {line}\n{}", Timestamp::now(), describe(&output));
        assert!(output.status.success(), "{line}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a script in the space as anna.
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let file = self.reader.machines["laptop"].home().join("script");
        fs::write(file, format!("cd /work; {script}")).unwrap();
        self.run("laptop", r#"knot space exec api -- sh -exc "$(cat script)""#)
    }

    /// Services start after the space.
    fn wait_for_database(&self) {
        let ask = format!("knot space exec api -- {PSQL} 'select 1'");
        let laptop = &self.reader.machines["laptop"];
        eventually("PostgreSQL", || laptop.run(&ask).status.success().then_some(()));
    }

    /// Returns the response of one server to a route with options of `curl`; null if there is none.
    fn request(&self, n: usize, route: &str) -> Value {
        let output = self.reader.machines["laptop"].run(&format!(
            "curl -s -m 20 --cacert /etc/knot/cert.pem --resolve knot.example.org:443:10.0.0.{} \
             -H 'authorization: Bearer {}' {URL}/api/v1/{route}",
            n + 1,
            self.token
        ));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    fn space(&self, n: usize) -> Value {
        self.request(n, "spaces/api?files=true")
    }

    fn servers(&self) -> impl Iterator<Item = usize> {
        (0..SERVERS.len()).filter(|n| self.reader.machines.contains_key(SERVERS[*n]))
    }

    /// Adds a word to a file and to a table, and waits until all servers show a sound copy of both. Returns the keeper.
    fn write(&self, word: &str) -> usize {
        self.shell(&format!(
            "echo {word} >> notes; {PSQL} \"insert into notes values ('{word}')\""
        ));
        let written = Timestamp::now().to_string();
        let mut keeper = Value::Null;
        for n in self.servers() {
            keeper = eventually("a copy of the work and of the images", || {
                let files = self.space(n)["files"].take();
                let is_sound =
                    files["time"].as_str()? > written.as_str() && files["reason"].is_null();
                is_sound.then(|| files["keeper"].clone())
            });
        }
        SERVERS.iter().position(|name| keeper == *name).unwrap()
    }

    /// Removes a machine with its engine and its disk. The others get no notice.
    fn lose(&mut self, n: usize) {
        self.switch.set_connected(n, false);
        self.run(SERVERS[n], r#"tail -n 40 "$ROOT/server.log""#);
        self.reader.machines.remove(SERVERS[n]);
        // Its address now refuses connections, so that clients try the next DNS record at once.
        self.switch.set_connected(n, true);
    }

    /// Waits until the space runs on a server. It must have the package, and these lines as edits and as rows.
    #[track_caller]
    fn assert_has(&self, home: usize, lines: &str) {
        for n in self.servers() {
            eventually("the space to run on its keeper", || {
                let space = self.space(n);
                assert_ne!(space["observed"], "failed", "{space}");
                (space["home"] == SERVERS[home] && space["observed"] == "running").then_some(())
            });
        }
        assert_eq!(self.shell("git status --short; cat notes"), format!(" M notes\n{lines}"));
        assert_eq!(self.shell("dpkg -l | grep -q hello; hello"), "hello\n");
        self.wait_for_database();
        assert_eq!(self.shell(&format!("{PSQL} 'select note from notes order by note'")), lines);
    }
}

impl Drop for Team {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let of_user = "knot space show api; knot backup ls api; knot space logs api --provision";
        let of_server =
            r#"knot-server doctor; docker images; docker ps -a; tail "$ROOT/dockerd.log""#;
        for (name, machine) in &self.reader.machines {
            let line = if *name == "laptop" { of_user } else { of_server };
            println!("--- {name}$ {line}\n{}", describe(&machine.run(&format!("set +e; {line}"))));
        }
    }
}
