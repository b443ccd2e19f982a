//! Follows the end of `docs/src/tour.md` on the servers of `dev`.

use std::fs;

use knot_test_support::{commands::describe, dev::DevCluster, wait::eventually};

use crate::availability::runbook::commands;

const TOUR: &str = include_str!("../../../../docs/src/tour.md");

#[test]
#[ignore = "slow"]
fn the_tour_deletes_a_server_and_continues_with_the_files() {
    let mut cluster = DevCluster::start_with_keepers(3);
    let template = TOUR.split_once("<<'END'\n").unwrap().1.split_once("END\n").unwrap().0;
    cluster.apply(1, template);
    knot(&cluster, "knot space create try --template tools --server knot-1 --start", "");
    for (_, line, shown) in commands(TOUR, "Lose a disk") {
        match line {
            "kill -9 %1" => {
                // Unlike a reader, the test can be faster than replication.
                cluster.wait_on_each("the backup", "/spaces/try/backups", |list| {
                    list["backups"]
                        .as_array()
                        .unwrap()
                        .iter()
                        .any(|one| one["reason"] == "requested")
                });
                cluster.kill(1);
            }
            "rm -rf .knot/knot-1" => fs::remove_dir_all(cluster.data(1)).unwrap(),
            _ => knot(&cluster, line, shown),
        }
    }
    assert!(!cluster.data(1).exists());
}

/// Runs a line, whose output must be as `shown`, except for numbers. It repeats `show` until then.
fn knot(cluster: &DevCluster, line: &str, shown: &str) {
    let letters = |text: &str| text.replace(|one: char| !one.is_alphabetic(), "");
    let (words, mut last) = (shlex::split(line).unwrap(), String::new());
    eventually(line, || {
        let output = cluster.client(1).args(&words[1..]).output().unwrap();
        let text = describe(&output);
        if std::mem::replace(&mut last, letters(&text)) != last {
            println!("$ {line}\n{text}");
        }
        let is_as_shown = output.status.success() && last.contains(&letters(shown));
        assert!(is_as_shown || line.contains("space show"), "expected: {shown}");
        is_as_shown.then_some(())
    });
}
