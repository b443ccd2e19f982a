//! Writes that survive their server.

use std::fs;

use knot_test_support::{cluster::TestCluster, wait::eventually};

/// Runs a `knot` command that must succeed. Returns its stdout and its stderr.
#[track_caller]
pub(super) fn knot(cluster: &TestCluster, n: usize, line: &str) -> (String, String) {
    let output = cluster.client(n).arg("--no-failover").args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
#[ignore = "slow, often"]
fn a_write_with_copies_survives_the_loss_of_its_server() {
    let mut cluster = TestCluster::start();
    for name in ["kept", "deleted"] {
        knot(&cluster, 0, &format!("space create {name} --template shell --server beta"));
    }
    for line in ["space delete deleted --no-wait", "space edit kept --note saved"] {
        let (_, warning) = knot(&cluster, 0, &format!("--copies 3 {line}"));
        assert!(!warning.contains("on only"), "{warning}");
    }
    cluster.kill(0);
    fs::remove_dir_all(&cluster.servers[0].data).unwrap();
    for n in [1, 2] {
        assert_eq!(cluster.space(n, "kept")["note"], "saved");
        cluster.get(n, "/spaces/deleted").problem("not_found");
    }

    let (policy, _) = knot(&cluster, 1, "server write-policy 3");
    assert!(policy.contains("3 servers"), "{policy}");
    eventually("the policy to arrive", || {
        (knot(&cluster, 2, "server write-policy").0 == policy).then_some(())
    });
    let (_, warning) = knot(&cluster, 2, "space edit kept --note again");
    let expected =
        "knot: the change is saved, but on only 2 of 3 servers so far; see `knot server ls`\n";
    assert_eq!(warning, expected);
    assert_eq!(cluster.space(1, "kept")["note"], "again");
    assert_eq!(knot(&cluster, 2, "--copies 2 space edit kept --note enough").1, "");

    let output = cluster.servers[2].command(&["rotate-data-key"]).output().unwrap();
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && warning.contains("on only 2 of 3 servers"), "{output:?}");
}
