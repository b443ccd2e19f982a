//! Runs the table of cases against `sshd` and against spaces, through each way in.

use std::{
    ffi::OsStr,
    io::Write as _,
    os::unix::ffi::OsStrExt as _,
    process::{Command, ExitStatus, Stdio},
    thread,
};

use knot_test_support::{
    commands::stdout, debian::PATH, terminal_user::TerminalUser, wait::bounded,
};
use reqwest::Method;

use super::{
    cases::{Case, Client, EVERYWHERE, ON_PIPES, ON_TERMINALS, Way},
    fixture::{Kind, Site},
    reference::Sshd,
};
use crate::{lasting::laptop::Laptop, ssh::client::Piped};

/// The shell functions that cases can use.
const FUNCTIONS: &str = "await() { until [ -e $1 ]; do sleep 0.05; done; }; \
                         gone() { local id=$(cat $1); while kill -0 $id 2>/dev/null; do sleep 0.05; done; }; ";

/// Without this variable, a space waits an hour for a client that has vanished.
const NO_RECONNECT: (&str, &str) = ("KNOT_RECONNECT_TIMEOUT", "0");

/// The system under test.
enum Machine<'a> {
    Sshd(&'a Sshd, &'a str),
    /// The space `dev`, and a laptop that has signed in.
    Space(&'a Site, &'a Laptop),
}

impl Machine<'_> {
    fn ssh(&self, options: &[&str]) -> Command {
        match self {
            Self::Sshd(sshd, user) => sshd.ssh(options, user),
            Self::Space(site, _) => site.ssh(options, "dev"),
        }
    }

    /// Returns the client for a way. Without a terminal, the command line is still missing.
    fn client(&self, way: Way, title: &str) -> Command {
        match (way, self) {
            (Way::LastingSsh | Way::LastingSshTerminal, Self::Space(_, laptop)) => {
                laptop.ssh(&["-oLogLevel=QUIET"], "dev")
            }
            (Way::Exec, Self::Space(site, _)) => {
                site.admin.command(&["space", "exec", "dev", "--", "bash", "-c"])
            }
            (Way::ExecTerminal, Self::Space(site, _)) => site.admin.command(&[
                "space",
                "exec",
                "-t",
                "dev",
                "--",
                "bash",
                "-c",
                "exec -l bash",
            ]),
            (Way::Terminal, Self::Space(site, _)) => {
                site.admin.command(&["space", "terminal", "dev", "--name", title])
            }
            _ => self.ssh(&[]),
        }
    }

    /// Runs all cases through one way, and returns those with another result.
    fn differences(&self, way: Way) -> Vec<String> {
        let has_terminal = !matches!(way, Way::Ssh | Way::LastingSsh | Way::Exec);
        let is_ssh = !matches!(way, Way::Exec | Way::ExecTerminal | Way::Terminal);
        let cases = EVERYWHERE.iter().chain(if has_terminal { ON_TERMINALS } else { ON_PIPES });
        let cases = cases.filter(|case| is_ssh || !case.needs_ssh).enumerate();
        let differences = cases.filter_map(|(n, case)| {
            let name = format!("{way:?}-{n}");
            let mut result = match has_terminal {
                true => self.on_terminal(way, &name, case),
                false => self.on_pipes(way, &name, case),
            };
            if !case.afterwards.is_empty() {
                let line = format!("{FUNCTIONS}cd {name}; {}", case.afterwards);
                result.extend(
                    stdout(self.ssh(&[]).arg(line)).lines().map(|line| format!("then {line}\n")),
                );
            }
            let expected = match self {
                Self::Sshd(..) => case.with_sshd,
                Self::Space(..) => case.without_ssh.filter(|_| !is_ssh),
            };
            let (expected, script) = (expected.unwrap_or(case.result), case.script.escape_ascii());
            (result != expected).then(|| {
                format!("{way:?}: {script}\n  expected {expected:?}\n  got      {result:?}")
            })
        });
        differences.collect()
    }

    fn on_pipes(&self, way: Way, name: &str, case: &Case) -> String {
        let line =
            [format!("{FUNCTIONS}mkdir {name}; cd {name}; ").as_bytes(), case.script].concat();
        let mut client = self.client(way, name);
        client.arg(OsStr::from_bytes(&line));
        if let Client::Vanishes = case.client {
            client.env(NO_RECONNECT.0, NO_RECONNECT.1);
            assert_eq!(Piped::start(&mut client).line(), "ready");
            return String::new();
        }
        client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut client = client.spawn().unwrap();
        let mut input = client.stdin.take();
        let output = thread::scope(|scope| {
            if let Client::Sends(bytes) = case.client {
                let mut input = input.take().unwrap();
                // The command may end before it has read everything.
                scope.spawn(move || input.write_all(bytes).ok());
            }
            bounded(client.id(), || client.wait_with_output()).unwrap()
        });
        let errors = String::from_utf8_lossy(&output.stderr);
        let errors: String = errors.lines().map(|line| ["2> ", line, "\n"].concat()).collect();
        format!("{}{errors}{}", String::from_utf8_lossy(&output.stdout), status(output.status))
    }

    fn on_terminal(&self, way: Way, name: &str, case: &Case) -> String {
        let script = str::from_utf8(case.script).unwrap();
        let script = format!(
            "{FUNCTIONS}cd {name}; trap 'set -- $?; echo END; exit $1' EXIT; echo BEGIN\n{script}\n"
        );
        let mut store = self.ssh(&[]);
        let mut store = store
            .arg(format!("mkdir {name}; cat > {name}/script"))
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        store.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
        assert!(store.wait().unwrap().success());

        let mut client = self.client(way, name);
        if let Client::Vanishes = case.client {
            client.env(NO_RECONNECT.0, NO_RECONNECT.1);
        }
        let mut user = TerminalUser::at(&mut client);
        user.sees("\x1b[?2004h");
        user.types(&format!(". {name}/script; exit 2>/dev/null\r"));
        let mut screen = String::new();
        match case.client {
            Client::Vanishes => {
                user.sees("ready");
                drop(user);
                self.hang_up_terminal(name);
                return String::new();
            }
            Client::Types(keys) => {
                screen += &user.sees("ready");
                user.types(keys);
            }
            Client::Waits | Client::Sends(_) => {}
        }
        screen += &user.sees("END\r\n");
        let exit = bounded(user.child.id(), || user.child.wait()).unwrap();
        let shown = screen.split_once("BEGIN\r\n").unwrap().1.split_once("END\r\n").unwrap().0;
        shown.replace("\r\n", "\n").replace("logout\n", "") + &status(exit)
    }

    /// Ends the terminal of this name, if there is one. knot's own outlive their clients.
    fn hang_up_terminal(&self, name: &str) {
        let Self::Space(site, _) = self else { return };
        let listed = site.cluster.get(0, "/spaces/dev/terminals").ok();
        for terminal in
            listed["terminals"].as_array().unwrap().iter().filter(|one| one["name"] == name)
        {
            let path = format!("/spaces/dev/terminals/{}", terminal["id"].as_str().unwrap());
            site.cluster.try_request(0, Method::DELETE, &path, None).unwrap().ok();
        }
    }

    #[track_caller]
    fn check(&self, what: &str, ways: &[Way]) {
        let differences: Vec<_> = thread::scope(|scope| {
            let runs: Vec<_> =
                ways.iter().map(|way| scope.spawn(|| self.differences(*way))).collect();
            runs.into_iter().flat_map(|run| run.join().unwrap()).collect()
        });
        assert!(differences.is_empty(), "{what}:\n{}", differences.join("\n"));
    }
}

fn status(status: ExitStatus) -> String {
    match status.code() {
        Some(0) => String::new(),
        Some(code) => format!("status {code}\n"),
        None => format!("{status}\n"),
    }
}

#[test]
#[ignore = "slow"]
fn sshd_gives_the_results_of_the_table() {
    let Some(sshd) = Sshd::start() else { return };
    let has_root = Kind::all().iter().any(|kind| kind.user == "root");
    for user in ["ada"].into_iter().chain(has_root.then_some("root")) {
        Machine::Sshd(&sshd, user).check(user, &[Way::Ssh, Way::SshTerminal]);
    }
}

fn check_space(kind: Kind) {
    let Some(mut site) = Site::start(kind) else { return };
    let path = format!("environment: {{PATH: '{PATH}', LANG: ''}}");
    site.run("dev", if kind == Kind::LOCAL { &path } else { "" });
    let cluster = &site.cluster;
    let laptop = Laptop::set_up(cluster.path("laptop"), cluster.http(0), &cluster.token());
    let ways = [
        Way::Ssh,
        Way::LastingSsh,
        Way::Exec,
        Way::SshTerminal,
        Way::LastingSshTerminal,
        Way::ExecTerminal,
        Way::Terminal,
    ];
    Machine::Space(&site, &laptop).check(&format!("{kind:?}"), &ways);
}

#[test]
#[ignore = "slow"]
fn spaces_give_the_results_of_the_table() {
    Kind::all().into_iter().for_each(check_space);
}

/// On Nomad, a user whom the image does not list has no home directory.
#[test]
#[ignore = "slow"]
fn spaces_on_nomad_give_the_results_of_the_table() {
    for kind in Kind::all().into_iter().filter(|kind| kind.platform == "docker") {
        if kind.user != "4711" {
            check_space(Kind { platform: "nomad", ..kind });
        }
    }
}

#[test]
#[ignore = "slow"]
fn each_login_reads_etc_environment() {
    let (Some(sshd), Some(mut site)) = (Sshd::start(), Site::start(Kind::DOCKER)) else { return };
    site.run("dev", "environment: {OF_TEMPLATE: kept}");
    let write = "cat > /etc/environment <<'END'
# V0=comment
V1=first
  export V2=\"a b\"
V3='$V1'#comment
V4
V5=a\\
b
V1=last
OF_TEMPLATE=replaced
PATH=/bin
END";
    stdout(sshd.ssh(&[], "root").arg(write));
    site.docker(&["exec", "--user=0", &site.containers("dev")[0], "sh", "-c", write]);
    let (show, expected) = ("env | grep ^V[0-9] | sort", "V1=last\nV2=a b\nV3=$V1\nV5=ab\n");
    assert_eq!(stdout(sshd.ssh(&[], "ada").arg(show)), expected);
    assert_eq!(site.shell("dev", show), expected);
    assert_eq!(site.shell("dev", "echo $OF_TEMPLATE; tool"), "kept\nthe tool runs\n");
}
