//! Follows `docs/src/install.md` word by word, on three servers and a laptop in network namespaces.

mod machine;

use std::{collections::BTreeMap, fs, process::Command};

use knot_test_support::{
    commands::describe,
    engine::have,
    namespaces::Switch,
    wait::{bounded, eventually},
};

use self::machine::Machine;
use crate::e2e::browser::Browser;

pub(crate) const PAGE: &str = include_str!("../../../docs/src/install.md");
const NETWORK: &str = include_str!("../../../docs/src/network.md");
pub(crate) const SERVERS: [&str; 3] = ["knot1", "knot2", "knot3"];
/// The password of the invited user.
pub(crate) const PASSWORD: &str = "correct horse";

/// A command of a page: its machine, its text, and a part of its output.
type Step<'a> = (&'a str, &'a str, &'a str);

/// Returns the commands in a section of a page.
fn steps<'a>(page: &'a str, heading: &str) -> Vec<Step<'a>> {
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    let mut steps: Vec<Step<'a>> = Vec::new();
    for block in section.split("```console\n").skip(1) {
        for line in block.lines().take_while(|line| *line != "```") {
            match line.split_once("$ ") {
                Some((machine, command)) => steps.push((machine, command, "")),
                None => steps.last_mut().unwrap().2 = line.trim_matches('…'),
            }
        }
    }
    steps
}

pub(crate) struct Reader {
    pub(crate) machines: BTreeMap<&'static str, Machine>,
    /// All that the commands have printed to stdout.
    pub(crate) printed: String,
    /// Flags of the page, and those that replace them.
    pub(crate) variation: Option<(&'static str, String)>,
}

impl Reader {
    /// Starts the servers' machines and a laptop, and gives each the certificate. The servers drop packets by default.
    pub(crate) fn start(switch: &Switch) -> Self {
        let servers = SERVERS.into_iter().enumerate();
        let machines =
            servers.map(|(n, name)| (name, switch.prefix(n))).chain([("laptop", Vec::new())]);
        let machines = machines.map(|(name, prefix)| (name, Machine::start(name, prefix)));
        let mut reader =
            Self { machines: machines.collect(), printed: String::new(), variation: None };

        reader.follow(NETWORK, "Getting a certificate");
        let laptop = reader.machines["laptop"].home();
        for machine in reader.machines.values() {
            let copy = format!("mkdir -p /etc/knot && cp {}/*.pem /etc/knot", laptop.display());
            assert!(machine.run(&copy).status.success());
        }
        for name in SERVERS {
            reader.run((name, r#"nft -f "$EXAMPLES/firewall.nft""#, ""));
        }
        reader
    }

    /// Returns the link from `init` that signs in the admin.
    pub(crate) fn link(&self) -> &str {
        self.printed.lines().find(|line| line.contains("/sign-in/link?")).unwrap()
    }

    pub(crate) fn run(&mut self, (machine, command, shown): Step<'_>) {
        let command = match &self.variation {
            Some((flags, others)) => command.replace(*flags, others),
            None => command.to_owned(),
        };
        // The page has a placeholder for the token. The rest must be what the server has printed.
        let command = match command.split_once("TOKEN") {
            Some((start, end)) => {
                // A variation does not give the order of flags.
                let has_end = |line: &str| match self.variation {
                    Some(_) => end.split(' ').all(|word| line.contains(word)),
                    None => line.ends_with(end),
                };
                let mut lines = self.printed.lines();
                let line = lines.find(|line| line.starts_with(start) && has_end(line));
                line.unwrap_or_else(|| panic!("`token` did not print: {command}")).to_owned()
            }
            None => command,
        };
        let output = self.machines[machine].run(&command);
        println!("{machine}$ {command}\n{}", describe(&output));
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && text.contains(shown), "expected: {shown}");
        self.printed += &text;
    }

    pub(crate) fn follow(&mut self, page: &str, heading: &str) {
        steps(page, heading).into_iter().for_each(|step| self.run(step));
    }
}

/// Creates the network of the machines, unless a program is missing.
pub(crate) fn enter_network() -> Option<Switch> {
    let is_ready =
        machine::PROGRAMS.iter().all(|program| have(program, machine::is_installed(program)));
    is_ready.then(Switch::enter)?
}

/// Starts a browser for which the team's address is that of one server.
pub(crate) async fn browser_at(n: usize) -> Option<Browser> {
    let names = format!("--host-resolver-rules=MAP knot.example.org 10.0.0.{}", n + 1);
    Browser::start_with(&[&names, "--ignore-certificate-errors"]).await
}

pub(crate) async fn accept_invitation(browser: &mut Browser, invitation: &str) {
    browser.open(invitation).await;
    browser.loaded("#password").await;
    for field in ["#password", "#repeated"] {
        browser.fill(field, PASSWORD).await;
    }
    choose(browser, "Set password and sign in").await;
    browser.loaded("#starters").await;
}

/// Follows the section "First user", in a browser that has opened [`Reader::link`].
pub(crate) async fn add_first_user(reader: &mut Reader, browser: &mut Browser) {
    let laptop = reader.machines["laptop"].home();
    choose(browser, "Users").await;
    choose(browser, "Invite user").await;
    browser.fill("#invite [name=name]", "anna").await;
    choose(browser, "Create link").await;
    let invitation = text(browser, "#reveal[open] code").await;
    browser.clear_cookies().await;
    accept_invitation(browser, &invitation).await;
    assert!(browser.value("document.querySelector('#checklist')").await.is_null());
    choose(browser, "Start debian").await;
    browser.loaded("[data-state=connected]").await;

    let [install, login, exec] = steps(PAGE, "First user").try_into().unwrap();
    browser.open("https://knot.example.org/account").await;
    assert_eq!(text(browser, "#install-command").await, install.1);
    assert_eq!(text(browser, "#login-command").await, login.1);
    reader.run(install);
    let command = reader.machines["laptop"].spawn(login.1);
    let opened = eventually("the browser to open", || fs::read_to_string(laptop.join("url")).ok());
    browser.clear_cookies().await;
    browser.sign_in_as(opened.trim(), "anna", PASSWORD).await;
    choose(browser, "Sign in command").await;
    browser.until("document.body.innerText.includes('is signed in')").await;
    let output = bounded(command.id(), || command.wait_with_output().unwrap());
    assert!(describe(&output).contains(login.2), "{}", describe(&output));
    reader.run(exec);
}

/// Clicks the link or button with a label that the page names.
async fn choose(browser: &mut Browser, label: &str) {
    assert!(PAGE.contains(&format!("*{label}*")), "{label}");
    let controls = "[...document.querySelectorAll('a, button')]";
    let control = format!("{controls}.find((one) => one.innerText.trim().startsWith({label:?}))");
    browser.until(&format!("document.readyState === 'complete' && {control}")).await;
    browser.value(&format!("{control}.click()")).await;
}

async fn text(browser: &mut Browser, selector: &str) -> String {
    let text = format!("document.querySelector({selector:?})?.textContent");
    browser.until(&text).await;
    browser.value(&text).await.as_str().unwrap().to_owned()
}

#[test]
fn the_first_machine_needs_five_commands_and_each_further_one_two() {
    let all = [steps(PAGE, "First server"), steps(PAGE, "More servers")].concat();
    let count = |name| all.iter().filter(|(machine, ..)| *machine == name).count();
    assert_eq!(["knot1", "knot2", "knot3"].map(count), [5, 2, 2]);
    assert!(all.iter().all(|(_, command, _)| !command.contains(" | ")), "no output needs editing");
}

#[test]
fn the_recipe_keeps_an_installed_docker() {
    let mut all = [steps(PAGE, "First server"), steps(PAGE, "More servers")].concat();
    all.retain(|(_, command, _)| command.contains("apt-get"));
    assert_eq!(all.len(), 3);
    for (_, command, _) in all {
        for (machine, more) in [("", " docker.io"), ("docker() { :; };", "")] {
            let script =
                format!("PATH=/nonexistent; sudo() {{ echo \"$@\"; }}; {machine} {command}");
            let output = Command::new("sh").args(["-fc", &script]).output().unwrap();
            assert_eq!(
                String::from_utf8_lossy(&output.stdout),
                format!("apt-get install --yes --no-remove ./knot_*.deb{more}\n")
            );
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn three_empty_machines_become_a_cluster_with_a_user_in_a_space() {
    let Some(switch) = enter_network() else { return };
    let Some(mut browser) = browser_at(0).await else { return };
    let mut reader = Reader::start(&switch);
    reader.follow(PAGE, "First server");
    browser.open(reader.link()).await;
    let list = text(&mut browser, "#checklist[open]").await;
    let left: Vec<_> = reader.printed.lines().filter_map(|line| line.strip_prefix("- ")).collect();
    assert_eq!(
        left,
        [
            "Allow repositories",
            "Add the editor",
            "Add a second and a third server",
            "Set up backups",
            "Set up alarms"
        ]
    );
    assert!(left.iter().all(|step| list.contains(step)), "{list}");
    browser.screenshot("install.checklist.png").await;
    reader.follow(PAGE, "More servers");

    add_first_user(&mut reader, &mut browser).await;
    reader.run(("laptop", "knot space exec debian -- cat /proc/mounts", " /root "));
    reader.run(("laptop", "knot ssh-config", "HostName knot.example.org"));

    // Unlike on the page, only knot1 has an engine. So no keeper can hold the image of a space.
    let doctor = || describe(&reader.machines["knot3"].run("knot-server doctor"));
    let lacks_image = || doctor().contains("the keeper lacks an image");
    eventually("doctor to miss the image", || lacks_image().then_some(()));
    assert!(reader.machines["laptop"].run("knot space delete debian").status.success());
    eventually("doctor to forget the space", || (!lacks_image()).then_some(()));

    reader.printed.clear();
    reader.follow(PAGE, "What is left to do");
    assert_eq!(
        reader.printed.matches("\n- ").count(),
        4,
        "backups, alarms, repositories and the editor are left"
    );
    for (server, lacks) in [("knot1", false), ("knot2", true), ("knot3", true)] {
        let warning = format!("{server} has no docker engine");
        assert_eq!(reader.printed.contains(&warning), lacks, "{}", reader.printed);
    }
}

#[test]
fn init_gives_the_data_to_the_user_of_the_unit() {
    let Some(switch) = Switch::enter() else { return };
    let machine = Machine::start("knot1", switch.prefix(0));
    let output = machine.run(
        "apt-get install ./knot_*.deb && mkdir -p /etc/systemd/system/knot.service.d
         printf '[Service]\\nUser=nobody\\n' >/etc/systemd/system/knot.service.d/user.conf
         install -d -o nobody /var/lib/knot
         knot-server init && test -z \"$(find /var/lib/knot ! -user nobody)\"",
    );
    let text = describe(&output);
    assert!(
        output.status.success() && text.contains("`sudo systemctl enable --now knot`"),
        "{text}"
    );
}
