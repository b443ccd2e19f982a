//! A cluster in a network of its own, with what operators and users see of it. The first server suffers the faults,
//! and the last one observes them.

use std::{
    io::Read as _,
    process::{Child, Command, Stdio},
    time::Duration,
};

use knot_test_support::{
    cluster::TestCluster,
    commands::{describe, output_within, stdout},
    daemon::Daemon,
    files::path,
    namespaces::Switch,
};
use reqwest::Method;
use serde_json::{Value, json};
use uuid::Uuid;

use super::pager::Pager;

const VERBS: &str = include_str!("verbs.sh");
/// How long `doctor` may take. It must answer whatever hangs.
const DOCTOR_TIMEOUT: Duration = Duration::from_secs(30);
/// After this many seconds, a script repairs its fault unasked. A test that waits for a frozen disk cannot be killed.
const MAX_HOLD_SECONDS: u32 = 600;

pub(super) struct Site {
    pub(super) cluster: TestCluster,
    pub(super) pager: Pager,
    /// The engine of the first server.
    pub(super) engine: Option<Daemon>,
    variables: Vec<(&'static str, String)>,
}

impl Site {
    pub(super) fn new(switch: &Switch, cluster: TestCluster) -> Self {
        let pager = Pager::start(&cluster);
        // A machine is the option of `nsenter` that selects it.
        let machine = |n| switch.prefix(n).pop().unwrap();
        let variables = vec![
            ("ALPHA", machine(0)),
            ("BETA", machine(1)),
            ("GAMMA", machine(2)),
            ("SWITCH", "--net=/proc/self/ns/net".to_owned()),
            ("DATA", path(&cluster.servers[0].data).to_owned()),
            ("DIRECTORY", path(cluster.directory.path()).to_owned()),
            ("PAGER_URL", pager.url.clone()),
        ];
        Self { cluster, pager, engine: None, variables }
    }

    /// Sets a variable for all later scripts.
    pub(super) fn set(&mut self, variable: &'static str, value: impl ToString) {
        self.variables.push((variable, value.to_string()));
    }

    pub(super) fn observer(&self) -> usize {
        self.cluster.servers.len() - 1
    }

    /// Runs `knot` through the observer. It must succeed.
    #[track_caller]
    pub(super) fn knot(&self, line: &str) -> String {
        self.cluster.knot(self.observer(), line)
    }

    /// Runs a script with the verbs of `verbs.sh`. It must succeed.
    #[track_caller]
    pub(super) fn run(&self, script: &str) {
        stdout(&mut self.shell(script));
    }

    /// Runs the script `cause`. The script `repair` follows once the result is dropped, or this process dies.
    pub(super) fn hold(&self, cause: &str, repair: &str) -> Held {
        let mut shell = self.shell(&format!(
            "repair() {{ {repair}\n}}
             trap '' HUP INT TERM
             trap 'repair >&2' EXIT
             {{ {cause}\n}} >&2 </dev/null
             echo
             read -rt {MAX_HOLD_SECONDS} _ || true"
        ));
        let mut held = Held(shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        held.0.stdout.take().unwrap().read_exact(&mut [0]).expect(cause);
        held
    }

    fn shell(&self, script: &str) -> Command {
        let (mut shell, knot) = (Command::new("bash"), self.cluster.client(self.observer()));
        shell.arg("-c").arg(format!("{VERBS}\n{script}")).stdin(Stdio::null());
        shell.envs(self.variables.clone()).env("PID", self.cluster.servers[0].pid().to_string());
        shell.env("KNOT", knot.get_program());
        shell.envs(knot.get_envs().filter_map(|(name, value)| Some((name, value?))));
        shell
    }

    /// Returns the findings of `doctor` on the observer, which starts no trial.
    pub(super) fn findings(&self) -> Result<Vec<Value>, String> {
        let observer = &self.cluster.servers[self.observer()];
        let mut doctor = observer.command(&["doctor", "--no-trial", "--json"]);
        let output = output_within(DOCTOR_TIMEOUT, &mut doctor);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let findings = report["findings"].as_array().cloned();
        findings.ok_or_else(|| format!("doctor has no report: {}", describe(&output)))
    }

    /// Sends a write to each server, and waits for none.
    pub(super) fn begin_writes(&self) {
        for n in 0..self.cluster.servers.len() {
            let request = self.cluster.request(n, Method::POST, "/groups");
            let request = request.json(&json!({"name": new_name()}));
            self.cluster.runtime.spawn(async move { request.send().await.ok() });
        }
    }

    /// Starts a local space with this home.
    pub(super) fn start_space(&self, name: &str, home: usize) {
        let id = self.cluster.create_running_space(name, home);
        self.cluster.wait_for(self.observer(), &id, "observed", "running");
    }

    /// Writes through each server, and then restarts and enters the space `dev`.
    pub(super) fn work(&self) {
        for n in 0..self.cluster.servers.len() {
            self.cluster.write(n, &new_name());
        }
        self.knot("space restart dev");
        assert_eq!(self.knot("space exec dev -- echo in"), "in\n");
    }
}

fn new_name() -> String {
    format!("group-{}", Uuid::new_v4().as_fields().0)
}

/// A fault that a script has caused. It is repaired on drop.
pub(super) struct Held(Child);

impl Held {
    pub(super) fn repair(mut self) {
        // Waiting closes the script's input.
        assert!(self.0.wait().unwrap().success(), "the script of the repair has failed");
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.0.wait().ok();
    }
}
