//! Valid and invalid templates.

use knot_core::model::{PullPolicy, TimeRange};

use super::*;

fn valid() -> Template {
    Template {
        name: "a".to_owned(),
        platform: "docker".to_owned(),
        image: "debian:bookworm".to_owned(),
        ..Template::default()
    }
}

fn text(name: &str) -> String {
    name.to_owned()
}

#[test]
fn a_valid_template_has_no_violations() {
    let full = Template {
        environment: [(text("A"), text("${{ .var.a }} b"))].into(),
        volumes: [(text("data"), text("/data/${{ .space.name }}"))].into(),
        mounts: [(text("/srv"), text("/srv/data:ro"))].into(),
        capabilities: [text("NET_ADMIN")].into(),
        zones: [text("!eu")].into(),
        schedule: [(text("mon"), TimeRange { from: 0, to: 60 })].into(),
        memory: Some(6 << 20),
        ..valid()
    };
    assert_eq!(violations(&full), []);
    let local = Template { platform: text("local"), image: String::new(), ..valid() };
    assert_eq!(violations(&local), []);
    let job =
        Template { platform: text("nomad"), image: String::new(), job: text("job {}"), ..valid() };
    assert_eq!(violations(&job), []);
}

#[test]
fn each_violation_names_its_field() {
    let parameter = |part: &str, value: &str| Template {
        parameters: [(text("size/type"), text("number")), (format!("size/{part}"), text(value))]
            .into(),
        ..valid()
    };
    for (template, field) in [
        (Template { name: text("A"), ..valid() }, "name"),
        (Template { platform: text("cloud"), ..valid() }, "platform"),
        (Template { image: String::new(), ..valid() }, "image"),
        (Template { image: text("a b"), ..valid() }, "image"),
        (Template { platform: text("local"), ..valid() }, "image"),
        (
            Template { platform: text("local"), image: String::new(), allow_sudo: true, ..valid() },
            "allow_sudo",
        ),
        (Template { registry_user: text("u"), ..valid() }, "registry_user"),
        (Template { job: text("x"), ..valid() }, "job"),
        (Template { memory: Some(1), ..valid() }, "memory"),
        (Template { millicpus: Some(1), ..valid() }, "millicpus"),
        (Template { max_processes: Some(1), ..valid() }, "max_processes"),
        (Template { network: text("host"), any_port: true, ..valid() }, "any_port"),
        (Template { command: vec![text("${{ x")], ..valid() }, "command"),
        (Template { environment: [(text("A-B"), text(""))].into(), ..valid() }, "environment/A-B"),
        (Template { volumes: [(text("a"), text("rel"))].into(), ..valid() }, "volumes/a"),
        (Template { mounts: [(text("/a"), text("rel"))].into(), ..valid() }, "mounts//a"),
        (
            Template { disabled_features: [text("flying")].into(), ..valid() },
            "disabled_features/flying",
        ),
        (Template { idle_timeout: Some(0), ..valid() }, "idle_timeout"),
        (Template { startup_timeout: Some(0), ..valid() }, "startup_timeout"),
        (Template { shm_size: Some(512), ..valid() }, "shm_size"),
        (Template { platform: text("nomad"), entrypoint: true, ..valid() }, "entrypoint"),
        (Template { platform: text("nomad"), pull: Some(PullPolicy::Never), ..valid() }, "pull"),
        (
            Template {
                platform: text("nomad"),
                job: text("x"),
                shm_size: Some(1 << 30),
                ..valid()
            },
            "shm_size",
        ),
        (Template { agent_links: Some(0), ..valid() }, "agent_links"),
        (Template { agent_links: Some(9), ..valid() }, "agent_links"),
        (Template { health: text("http://"), ..valid() }, "health"),
        (Template { health_interval: Some(3_601), ..valid() }, "health_interval"),
        (Template { health_timeout: Some(301), ..valid() }, "health_timeout"),
        (Template { health_failures: Some(101), ..valid() }, "health_failures"),
        (parameter("default", "x"), "parameters/size/default"),
        (parameter("choices", "x\n"), "parameters/size/choices"),
        (parameter("colour", "x"), "parameters/size/colour"),
    ] {
        let violations = violations(&template);
        assert_eq!(
            violations.iter().map(|violation| violation.field.as_str()).collect::<Vec<_>>(),
            [field]
        );
    }
}

#[test]
fn health_checks_must_be_ones_that_the_agent_supports() {
    let of = |check: &str| violations(&Template { health: text(check), ..valid() });
    for check in ["tcp:80", "http://localhost:80/", "https://localhost/x", "exec:true"] {
        assert_eq!(of(check), [], "{check}");
    }
    for check in ["tcp:", "tcp:0", "http://", "exec: ", "ftp://x", "http://a b", "http://far/"] {
        let [violation] = of(check).try_into().unwrap();
        assert!(
            violation.message.contains(check) && violation.message.contains("tcp:PORT"),
            "{violation}"
        );
    }
}

#[test]
fn backup_settings_are_checked() {
    let template = Template {
        backup_interval: Some(0),
        backup_keep: [(text("days"), 101), (text("last"), 100), (text("years"), 1)].into(),
        backup_after: text("echo ${{ .space.name }}"),
        ..valid()
    };
    let fields: Vec<_> = violations(&template).into_iter().map(|one| one.field).collect();
    assert_eq!(
        fields,
        ["backup_interval", "backup_keep/days", "backup_keep/years", "backup_after"]
    );
}

#[test]
fn scripts_are_limited_to_the_length_that_the_agent_accepts() {
    let longest = text(&"x".repeat(32 << 10));
    let fits =
        Template { startup_script: longest.clone(), shutdown_script: longest.clone(), ..valid() };
    assert_eq!(violations(&fits), []);
    let longer = longest + "x";
    let startup = Template { startup_script: longer.clone(), ..valid() };
    let shutdown = Template { shutdown_script: longer, ..valid() };
    for (template, field) in [(startup, "startup_script"), (shutdown, "shutdown_script")] {
        let [violation] = violations(&template).try_into().unwrap();
        assert_eq!(violation.field, field);
        assert!(violation.message.contains("more than 32768 bytes"), "{violation}");
    }
}

#[test]
fn two_valid_edits_can_merge_into_an_invalid_template() {
    let merged =
        Template { volumes: [(text("a"), text("/x")), (text("b"), text("/x"))].into(), ..valid() };
    assert_eq!(violations(&merged).len(), 1);
}

#[test]
fn zones_can_be_included_or_excluded() {
    let of = |zones: &[&str]| Template {
        zones: zones.iter().map(|zone| text(zone)).collect(),
        ..valid()
    };
    for (zones, zone, allowed) in [
        (&[][..], "eu", true),
        (&["eu"], "eu", true),
        (&["eu"], "us", false),
        (&["!eu"], "eu", false),
        (&["!eu"], "us", true),
        (&["eu", "!us"], "asia", false),
    ] {
        assert_eq!(of(zones).allows_zone(zone), allowed, "{zones:?} {zone}");
    }
}
