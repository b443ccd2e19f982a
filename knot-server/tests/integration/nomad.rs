//! Spaces on a real Nomad, as the manual's page describes them: settings, volumes, and nodes that are
//! silent, drained or dead.

mod nodes;

use knot_test_support::{
    cluster::TestCluster,
    nomad::{Nomad, patiently},
    ports::port,
};

use crate::recovery::volumes::fixture::Site;

/// Waits until the report of `doctor` has all of these texts.
#[track_caller]
fn wait_for_doctor(cluster: &TestCluster, texts: &[&str]) {
    let mut last = String::new();
    patiently(texts[0], || {
        let report = cluster.servers[0].doctor();
        if std::mem::replace(&mut last, report) != last {
            println!("{last}");
        }
        let words = last.split_whitespace().collect::<Vec<_>>().join(" ");
        texts.iter().all(|text| words.contains(text)).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn an_engine_that_is_configured_but_does_not_work_is_logged_and_shown() {
    let Some(nomad) = Nomad::shared() else { return };
    let without = |keys: &[&str]| -> String {
        let settings = nomad.settings();
        let lines = settings.lines().filter(|line| !keys.iter().any(|key| line.starts_with(key)));
        lines.flat_map(|line| [line, "\n"]).collect()
    };
    let docker = format!("[docker]\nhost = 'http://127.0.0.1:{}'\n", port());
    let cluster = TestCluster::start_custom(3, |_, server| {
        server.settings = match server.name.as_str() {
            "alpha" => without(&["cert_file", "key_file"]),
            "beta" => without(&["token_file"]),
            _ => without(&[]).replace("server.global.nomad", "other.test") + &docker,
        };
    });
    wait_for_doctor(
        &cluster,
        &[
            "The nomad engine of alpha does not work",
            "nomad.cert_file",
            "The nomad engine of beta does not work: nomad could not list jobs: Permission denied",
            "nomad.token_file",
            "The nomad engine of gamma does not work",
            "certificate not valid for name",
            "The docker engine of gamma does not work",
        ],
    );
    cluster.servers.iter().for_each(|server| server.wait_for_log("engine does not work"));
}

#[test]
#[ignore = "slow"]
fn an_ordinary_user_owns_the_volumes_and_gets_values_unchanged() {
    let Some(nomad) = Nomad::shared() else { return };
    let template = format!(
        r#"image: {}
network: host
volumes: {{home: /home/ada, cache: {{path: /home/ada/.cache/tool, kind: 'csi:disks'}}}}
environment: {{NODE: 'a ${{node.unique.name}} ${{NOMAD_DC}} "b"'}}
command: [sh, -c, 'echo "$0" > /tmp/word', '${{NOMAD_DC}}']"#,
        nomad.image("user")
    );
    let settings = format!("volume_retention_hours = 0\n{}", nomad.settings());
    let mut site = Site::start(1, &settings, "nomad", &template);
    let owners = site.shell("dev", "stat -c '%u:%g %a' . .cache .cache/tool; touch .cache/tool/a");
    assert_eq!(owners, "1500:1600 755\n".repeat(3));
    assert_eq!(site.shell("dev", r#"echo "$NODE""#), "a ${node.unique.name} ${NOMAD_DC} \"b\"\n");
    let word = "until test -s /tmp/word; do sleep 0.1; done; cat /tmp/word";
    assert_eq!(site.shell("dev", word), "${NOMAD_DC}\n");

    // The running space finds its only server at a new address.
    site.cluster.kill(0);
    let server = &mut site.cluster.servers[0];
    server.quic.set_port(port());
    server.set("KNOT_QUIC_ADVERTISE", server.quic);
    server.write_config();
    site.cluster.run(0);
    patiently("the agent", || site.try_knot("space exec dev -- test -e /tmp/word").ok());

    // A volume of its own joins those of the space, whichever node they are on.
    site.knot("volume create extra --server alpha --platform nomad");
    site.knot("volume attach extra dev /extra");
    site.knot("space restart dev");
    site.shell("dev", "touch /extra/a; test -e .cache/tool/a");

    // A restore archives the volumes, and the deletion of the space removes the archives too.
    site.knot("backup now dev");
    site.knot("backup restore dev");
    site.knot("space delete dev");
    patiently("the archives to go", || {
        let removed = site.cluster.servers[0].log().matches("remnant of a deleted").count();
        (removed >= 2 && !site.knot("volume ls --orphans").contains(" orphan ")).then_some(())
    });
    assert!(!site.cluster.servers[0].log().contains("desired state not found"));

    let file = format!("name: tiny\nplatform: nomad\nimage: {}\nmemory: 8m\n", nomad.image("root"));
    std::fs::write(site.path("tiny.yaml"), file).unwrap();
    assert!(site.refused("template apply tiny.yaml").contains("at least 10m"));
}
