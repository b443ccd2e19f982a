//! Runs the commands in a section of `docs/src/runbook.md`, and checks the output that it shows.

use std::process::Command;

use knot_test_support::{cluster::TestCluster, files::path, wait::eventually};
use rustix::process::Signal;

const RUNBOOK: &str = include_str!("../../../../docs/src/runbook.md");

/// Returns the commands in a section of a page, each after its machine and before its output.
pub(crate) fn commands(
    page: &'static str,
    heading: &str,
) -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
    let mut lines = section.split("```").nth(1).unwrap().lines().skip(1).peekable();
    std::iter::from_fn(move || {
        let (name, command) = lines.next()?.split_once("$ ").unwrap();
        let shown = lines.next_if(|line| !line.contains("$ ")).unwrap_or_default();
        Some((name, command, shown.trim_matches('…')))
    })
}

pub(super) fn follow(cluster: &mut TestCluster, heading: &str) {
    for (name, command, shown) in commands(RUNBOOK, heading) {
        println!("{name}$ {command}");
        let n = cluster.servers.iter().position(|server| server.name == name).unwrap();
        run(cluster, n, command, shown);
    }
}

/// The test takes the part of systemd. Commands that only read are repeated until they show the text.
fn run(cluster: &mut TestCluster, n: usize, command: &str, shown: &str) {
    let server = &mut cluster.servers[n];
    match command.split(' ').collect::<Vec<_>>()[..] {
        ["systemctl", verb, "knot"] => {
            if verb == "restart" {
                server.signal(Signal::TERM);
            }
            assert!(!server.is_up() || server.wait_for_end().success());
            cluster.run(n);
        }
        ["knot-server", "doctor"] => drop(cluster.wait_for_doctor(n, shown)),
        ["knot-server", ref arguments @ ..] => {
            let output = server.succeed(arguments);
            assert!(output.contains(shown), "{output}");
        }
        _ => eventually(shown, || {
            let command = command.replace("/var/lib/knot", path(&server.data));
            let output = Command::new("sh").args(["-c", &command]).output().unwrap();
            String::from_utf8_lossy(&output.stdout).contains(shown).then_some(())
        }),
    }
}
