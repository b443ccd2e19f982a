//! A firewall that lets servers reach each other, but keeps containers from their home.

use knot_test_support::{commands::on, engine::have_programs, wait::eventually};
use serde_json::{Value, json};

use super::{Engine, Pair, succeed};

#[test]
#[ignore = "part of .ci/release"]
fn doctor_and_a_copy_name_the_silence_until_it_is_mended() {
    if !have_programs(&["iptables"]) {
        return;
    }
    let Some(pair) = Pair::start(Engine::Docker, 0) else { return };
    pair.create("carried/image.sh", 0, "");
    let (cluster, machine) = (&pair.cluster, pair._switch.prefix(0));
    let firewall = |action: &str| {
        let rule = [action, "INPUT", "-p", "udp", "!", "-s", "10.0.0.0/24", "-j", "DROP"];
        succeed(on(&machine, "iptables").args(rule));
    };
    let doctor = |line: &[&str]| cluster.servers[1].try_command(line).unwrap_or_else(|text| text);
    assert!(
        doctor(&["doctor"]).contains("Not tried without --trial: alpha (docker), beta (docker)")
    );

    pair.knot("space stop SPACE");
    firewall("-I");
    let report = cluster.servers[1].try_command(&["doctor", "--trial"]).unwrap_err();
    assert!(report.contains("of alpha cannot reach their home at 10.0.0.1:7300"), "{report}");
    assert!(!report.contains("of beta cannot reach"), "{report}");
    pair.knot("space copy SPACE copy --no-start --no-wait");
    eventually("the copy to name the silence", || {
        cluster.space(0, "copy")["setback"].as_str()?.contains("over UDP").then_some(())
    });

    firewall("-D");
    let report = doctor(&["doctor"]);
    assert!(!report.contains("cannot reach their home"), "{report}");
    eventually("the copy to end", || {
        let copy = cluster.space(0, "copy");
        (copy["copying"].is_null() && copy["setback"].is_null()).then_some(())
    });
    let report: Value = serde_json::from_str(&doctor(&["doctor", "--trial", "--json"])).unwrap();
    assert_eq!(
        report["trials"][0],
        json!({"server": "alpha", "platform": "docker", "state": "tried"})
    );
}
