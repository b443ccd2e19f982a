//! The book's recipes on machines that drop packets by default: behind a proxy, behind each load balancer, and alone.
//!
//! All commands that are not the book's are in `recipe/steps.md`.

use std::{fs, os::unix::fs::symlink, path::Path};

use knot_test_support::{
    budget, commands::describe, engine::have_programs, namespaces::Switch, tools::tool,
};

use super::gitea::{Gitea, Tls};
use crate::install::{PAGE, Reader, SERVERS, add_first_user, browser_at, enter_network};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/company/recipe");
const ONE_SERVER: &str = include_str!("../../../../docs/src/one-server.md");
const FIREWALL: &str = include_str!("../../../../docs/src/firewall.md");

#[tokio::test]
#[ignore = "part of .ci/release"]
async fn behind_squid_a_private_repository_becomes_a_space_and_each_fault_is_named() {
    const LAST_FLAG: &str = "--ports-domain spaces.example.org";
    let Some(mut site) = Site::start(&["dnsmasq", "nginx", "squid"]) else { return };
    site.follow("The company's network");
    let home = site.reader.machines["laptop"].home();
    let tls = Tls { certificate: home.join("sites.pem"), key: home.join("sites.key") };
    let listen = "203.0.113.1:3443".parse().unwrap();
    let Some(gitea) = Gitea::start("git.example.com", listen, Some(&tls)) else { return };
    gitea.create_repository("app", &Path::new(FILES).join("app"));
    fs::write(home.join("token"), &gitea.token).unwrap();

    let flags = PAGE.lines().find(|line| line.starts_with("    --outbound-proxy")).unwrap();
    site.reader.variation = Some((LAST_FLAG, format!("{LAST_FLAG} {}", flags.trim())));
    for name in SERVERS {
        site.reader.machines.get_mut(name).unwrap().engine = "dockerd";
    }
    site.install();
    let Some(mut browser) = browser_at(0).await else { return };
    browser.open(site.reader.link()).await;
    add_first_user(&mut site.reader, &mut browser).await;
    drop(browser);

    site.follow("The admin");
    site.follow("A private repository");
    site.reader.follow(PAGE, "What is left to do");
    for fault in ["The firewall", "The isolation", "The CA", "The addresses"] {
        site.follow(fault);
    }
    let password = fs::read_to_string(home.join("proxy-password")).unwrap();
    assert!(!site.reader.printed.contains(password.trim()));
}

#[test]
#[ignore = "part of .ci/release"]
fn each_balancer_serves_ports_and_the_editor() {
    const TLS: &str = "--http-certificate /etc/knot/cert.pem --http-key /etc/knot/key.pem";
    let Some(mut site) = Site::start(&["caddy", "haproxy", "nginx"]) else { return };
    site.open_port("A load balancer");
    site.reader.variation = Some((TLS, code_in_row(PAGE, "terminates TLS").to_owned()));
    site.install();
    for section in ["The first balancer", "The admin", "A port and the editor", "Each balancer"] {
        site.follow(section);
    }
}

#[test]
#[ignore = "part of .ci/release"]
fn one_server_serves_ports_and_the_editor() {
    let Some(mut site) = Site::start(&["caddy"]) else { return };
    site.open_port("[One server]");
    let commands = ONE_SERVER.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0;
    site.reader.run(("knot1", commands, "Its address is https://knot.example.org"));
    for section in ["Caddy on the server", "The admin", "A port and the editor"] {
        site.follow(section);
    }
}

/// Returns the code that ends a row of a page's table.
fn code_in_row<'a>(page: &'a str, text: &str) -> &'a str {
    let mut rows = page.lines().filter(|line| line.starts_with('|') && line.contains(text));
    rows.find_map(|row| row.rsplit('`').nth(1)).expect(text)
}

/// The machines of `install.md`, with links to [`FILES`], the editor and the laptop's home directory.
struct Site {
    reader: Reader,
    _switch: Switch,
}

impl Site {
    /// Starts the machines, unless one of these programs is missing.
    fn start(programs: &[&str]) -> Option<Self> {
        let editor = tool("code-server.tar.gz").filter(|_| have_programs(programs))?;
        budget::take_all();
        let switch = enter_network()?;
        let reader = Reader::start(&switch);
        for machine in reader.machines.values() {
            let home = machine.home();
            symlink(FILES, home.join("recipe")).unwrap();
            symlink(&editor, home.join("code-server.tar.gz")).unwrap();
            symlink(reader.machines["laptop"].home(), home.join("laptop")).unwrap();
        }
        Some(Self { reader, _switch: switch })
    }

    /// Adds the rule that `firewall.md` has for a recipe.
    fn open_port(&mut self, recipe: &str) {
        let command = format!("nft add rule inet firewall input {}", code_in_row(FIREWALL, recipe));
        for name in SERVERS {
            self.reader.run((name, command.as_str(), ""));
        }
    }

    fn install(&mut self) {
        self.reader.follow(PAGE, "First server");
        self.reader.follow(PAGE, "More servers");
    }

    fn follow(&mut self, heading: &str) {
        self.reader.follow(&fs::read_to_string(format!("{FILES}/steps.md")).unwrap(), heading);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (name, machine) in &self.reader.machines {
                println!("--- {name}\n{}", describe(&machine.run("recipe/report.sh")));
            }
        }
    }
}
