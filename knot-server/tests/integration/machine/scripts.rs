//! The scripts and the command of a template.

use knot_test_support::{
    commands::{describe, output},
    terminal_user::TerminalUser,
};

use super::fixture::{Kind, Site, until_exists};

#[test]
#[ignore = "slow"]
fn the_owner_enters_a_space_whose_script_has_failed() {
    for kind in Kind::all() {
        let Some(mut site) = Site::start(kind) else { continue };
        let work = if kind == Kind::LOCAL { "~/work" } else { "/work" };
        site.create(
            "dev",
            &format!(
                "volumes: {{work: /work}}\nstart_on_connect: true\ncommand: touch command-ran\n\
                 startup_script: |\n  #!/bin/bash\n  set -euo pipefail\n  echo cloning\n  \
                 [[ -e {work}/repaired ]] || {{ echo 'fatal: it exists' >&2; exit 128; }}\n"
            ),
        );
        // A program that waits for the start learns of the failure.
        for mut program in
            [site.ssh(&[], "dev"), site.admin.command(&["space", "exec", "dev", "--"])]
        {
            let failed = output(program.args(["echo", "ran"]));
            let text = describe(&failed);
            assert!(!failed.status.success() && failed.stdout.is_empty(), "{text}");
            assert!(
                text.contains("status 128: fatal: it exists") && text.contains("it still runs"),
                "{text}"
            );
            site.admin.knot(&["space", "stop", "dev"]);
        }
        assert!(!site.admin.output(&["space", "start", "dev"]).status.success());
        let space = site.cluster.space(0, "dev");
        assert!(space["observed"] == "failed" && space["enterable"] == true, "{space}");

        for mut program in
            [site.ssh(&[], "dev"), site.admin.command(&["space", "exec", "dev", "--"])]
        {
            let entered = output(program.args(["test", "!", "-e", "command-ran"]));
            let notice = String::from_utf8_lossy(&entered.stderr);
            assert!(entered.status.success(), "{notice}");
            assert!(
                notice.starts_with("knot: the startup script failed (exited with status 128)"),
                "{notice}"
            );
            assert!(
                notice.contains("  cloning\n") && notice.contains("  fatal: it exists\n"),
                "{notice}"
            );
        }
        for mut client in [site.ssh(&[], "dev"), site.admin.command(&["space", "terminal", "dev"])]
        {
            TerminalUser::at(&mut client).sees("  fatal: it exists\r\n");
        }
        let file = site.directory().join("repaired");
        std::fs::write(&file, "").unwrap();
        let target = format!("dev:{}/", work.trim_start_matches("~/"));
        site.admin.knot(&["cp", file.to_str().unwrap(), &target]);
        assert_eq!(site.cluster.space(0, "dev")["generation"], space["generation"]);

        site.admin.knot(&["space", "start", "dev"]);
        let entered = output(site.ssh(&[], "dev").arg(until_exists("command-ran")));
        assert!(entered.status.success() && entered.stderr.is_empty(), "{}", describe(&entered));
    }
}

#[test]
#[ignore = "slow"]
fn the_owner_enters_a_space_whose_script_still_runs() {
    let Some(mut site) = Site::start(Kind::LOCAL) else { return };
    site.create("dev", &format!("startup_script: echo building; {}", until_exists("go")));
    site.cluster.start_space(0, "dev").ok();
    site.wait_for_log("dev", "building");
    TerminalUser::at(&mut site.admin.command(&["space", "terminal", "dev"])).sees("  building\r\n");
    let entered = output(site.ssh(&[], "dev").arg("touch go"));
    let notice = "knot: the startup script still runs; its last output:\n  building\n";
    assert!(describe(&entered).contains(notice), "{}", describe(&entered));
    site.cluster.wait_for(0, "dev", "observed", "running");

    site.create("slow", "startup_timeout: 1s\nstartup_script: sleep 1000");
    let failed = describe(&site.admin.output(&["space", "start", "slow"]));
    assert!(failed.contains("timed out after 1 s"), "{failed}");
    assert_eq!(site.shell("slow", "echo in"), "in\n");
}

#[test]
#[ignore = "slow"]
fn what_a_script_leaves_running_writes_to_the_log() {
    let Some(mut site) = Site::start(Kind::LOCAL) else { return };
    let script = format!("({}; echo tick && echo tock >&2 && touch written) &", until_exists("go"));
    site.run(
        "dev",
        &format!("startup_script: '{script}'\ncommand: sh -c 'echo begun > /dev/stderr'"),
    );
    site.shell("dev", &format!("touch go; {}", until_exists("written")));
    for line in ["tick\n", "tock\n", "begun\n"] {
        site.wait_for_log("dev", line);
    }

    site.run("perl", "startup_script: |\n  #!/usr/bin/env perl\n  print 6 * 7, qq( from $^X\\n);");
    site.wait_for_log("perl", "42 from ");
}

#[test]
#[ignore = "slow"]
fn a_command_that_does_not_run_is_shown() {
    let Some(mut site) = Site::start(Kind::LOCAL) else { return };
    site.create("missing", "command: no-such-program --serve");
    let started = site.admin.output(&["space", "start", "missing"]);
    assert_eq!(started.status.code(), Some(1), "{}", describe(&started));
    let started = String::from_utf8_lossy(&started.stdout);
    assert!(
        started.contains("the command could not start: `no-such-program` was not found"),
        "{started}"
    );
    site.run("broken", "command: sh -c 'echo no port >&2; exit 3'");
    site.cluster.wait_for(
        0,
        "broken",
        "cause",
        "the command failed: exited with status 3: no port",
    );
}
