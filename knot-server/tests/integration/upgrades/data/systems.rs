//! The data that releases have since 31251c1: kept systems, a copy, an editor, a confined token and an erased user.

use std::{fs, process::Command};

use knot_test_support::{daemon::Daemon, wait::eventually};
use serde_json::Value;

use super::{Site, output, url};

/// Checks the changed system of `kept` and of its copy, which a new engine gets from their backups.
pub(super) fn check_restored(site: &Site, engine: &Daemon) {
    let load = ["--host", &engine.host(), "load", "--input"];
    output(Command::new("docker").args(load).arg(site.path("plain-image.tar"))).unwrap();
    for space in ["kept", "twin"] {
        site.knot(0, &format!("space start {space}"));
        let script = "cd /etc; cat same changed /data/file link; stat -c %a added
            test ! -e removed; test ! -e /.previous";
        assert_eq!(site.shell(0, space, script), format!("image\nkept\nkept\n{space}\n640\n"));
    }
}

pub(super) fn check_editor(site: &Site) {
    for n in 0..3 {
        let release = eventually("the editor's archive", || {
            Some(site.json(n, "editor ls")["releases"][0].take())
                .filter(|one| one["is_here"] == true)
        });
        assert_eq!(release["version"], "4.0.0");
    }
}

pub(super) fn check_confined_token(site: &Site) {
    let token = fs::read_to_string(site.path("home/bot.token")).unwrap();
    let bot = |line: &str| {
        let mut knot = Command::new(crate::knot());
        knot.env_clear().env("HOME", site.path("home/bot")).env("KNOT_TOKEN", token.trim());
        output(knot.env("KNOT_URL", url(1)).args(line.split(' ')))
    };
    let list: Value = serde_json::from_str(&bot("--json space ls").unwrap()).unwrap();
    let names: Vec<_> = list["spaces"].as_array().unwrap().iter().map(|one| &one["name"]).collect();
    assert_eq!(names, ["task"]);
    // The release did not store whether an admin has allowed all hosts.
    assert!(format!("{:?}", bot("space start task").unwrap_err()).contains("outgoing: any"));
    fs::write(site.path("home/sandbox.yaml"), "name: sandbox\nplatform: local\noutgoing: any\n")
        .unwrap();
    site.knot(1, &format!("template apply {}", site.path("home/sandbox.yaml").display()));
    bot("space start task").unwrap();
    assert_eq!(bot("space exec task -- cat file").unwrap(), "confined\n");
    for refused in ["user ls", "space show work", "space create second --template sandbox"] {
        bot(refused).unwrap_err();
    }
}

/// The third server still had the user, because it was down during the erasure.
pub(super) fn check_erased_user(site: &Site) {
    for n in 0..3 {
        eventually("the erasure", || {
            let lists = site.knot(n, "user ls") + &site.knot(n, "undelete");
            (!lists.contains("erased-user")).then_some(())
        });
        assert!(!site.signs_in(n, "erased-user", "erased-user.password"));
    }
}
