//! Tests for scripts over several lines, and for the checks of services.

use crate::template_file::{json, parse, write};

fn file(fields: &str) -> String {
    format!("name: a\nplatform: docker\nimage: x\n{fields}\n")
}

#[test]
fn joined_commands_are_refused_in_their_line() {
    for (fields, line) in [
        ("startup_script:\n  mkdir -p /app\n  touch /app/ready", 6),
        ("startup_script: >\n  mkdir -p /app\n  touch /app/ready", 6),
        ("startup_script: >-\n  a &&\n  b\n\n  c\n  d", 9),
        ("startup_script: >\n  # First;\n  a", 6),
        ("startup_script: a \\\n  --b", 5),
        ("shutdown_script: 'a\n  b'", 5),
        ("shutdown_script: \"a\n  b\"", 5),
        ("command:\n  cd /app\n  serve", 6),
        ("command:\n- sh\n- -c\n- a\n  b", 8),
        ("health:\n  check: exec:a\n    b", 6),
        ("backup:\n  before: >\n    a\n    b", 7),
        ("backup:\n  after: a\n    b", 6),
        ("services:\n  db:\n    image: x\n    health: a\n      b", 8),
        ("services:\n  db:\n    image: x\n    command: a\n      b", 8),
        ("x-script: &script\n  a\n  b\nstartup_script: *script", 6),
    ] {
        let Err(error) = parse(&file(fields)) else { panic!("{fields}") };
        let found = (error.location.map(|at| at.line), error.detail.contains("with `|`"));
        assert_eq!(found, (Some(line), true), "{fields}: {}", error.detail);
    }
}

#[test]
fn lines_that_are_kept_or_form_one_command_are_accepted() {
    for (script, value) in [
        ("|\n  a\n  b", "a\nb\n"),
        ("\n  a", "a"),
        (">\n  a\n\n  b", "a\nb\n"),
        (">\n  a\n    b\n  c\n# d\n", "a\n  b\nc\n"),
        (">-\n  a\n  --b &&\n  c\n  | d", "a --b && c | d"),
        ("\"a\\\n  b\"", "ab"),
    ] {
        let fields = format!("startup_script: {script}\ndescription: some\n  words");
        assert_eq!(parse(&file(&fields)).unwrap().template.startup_script, value, "{script}");
    }
}

#[test]
fn long_lines_are_exported_as_they_are_and_earlier_exports_still_apply() {
    let script = format!("apt-get install{}", " package".repeat(30));
    let template = parse(&file(&format!("startup_script: {script}"))).unwrap().template;
    assert!(write(&template, None).unwrap().contains(&script));
    let earlier = serde_saphyr::to_string(&json(&template, None)).unwrap();
    assert!(earlier.contains(">-\n"), "{earlier}");
    assert_eq!(parse(&earlier).unwrap().template.startup_script, script);
}

fn service(fields: &str) -> String {
    file(&format!("services: {{db: {{image: x}}, api: {{image: x, {fields}}}}}"))
}

#[test]
fn a_service_has_the_forms_of_compose_and_of_the_templates_check() {
    let read = |fields: &str| {
        parse(&service(fields)).unwrap().template.declared_services().remove("api").unwrap()
    };
    for (written, stored) in [
        ("'TCP:5432'", "tcp:5432"),
        ("{check: 'http://localhost/A'}", "http://localhost/A"),
        ("'Ready a:b'", "Ready a:b"),
        ("true", "true"),
        ("null", ""),
        ("[CMD, test, 1, -eq, 'a b']", "test 1 -eq 'a b'"),
        ("{test: [CMD-SHELL, 'a || b']}", "a || b"),
    ] {
        assert_eq!(read(&format!("health: {written}")).health, stored);
    }
    for written in ["db", "[db]", "{db: {condition: service_healthy}}", "{db: }"] {
        assert_eq!(read(&format!("depends_on: {written}")).depends_on, ["db"]);
    }
    for (fields, cause) in [
        ("health: [NONE]", "exec:true"),
        ("health: {check: a, interval: 1s}", "unknown field `interval`"),
        ("depends_on: {db: {condition: service_completed_successfully}}", "service_healthy"),
    ] {
        let detail = parse(&service(fields)).err().unwrap().detail;
        assert!(detail.starts_with("line 4,") && detail.contains(cause), "{fields}: {detail}");
    }
}

#[test]
fn a_misread_field_of_a_service_is_refused_only_in_a_new_file() {
    for (fields, cause) in [
        ("health: 'tcp://db:5432'", "expected tcp:PORT"),
        ("health: 'http://db/'", "http://localhost:PORT"),
        ("environment: {A: '${DB_PASSWORD}'}", "${{ .var.NAME }}"),
    ] {
        let parsed = parse(&service(fields)).unwrap();
        let detail = parsed.check(crate::rules::misread(&parsed.template)).unwrap_err().detail;
        assert!(detail.starts_with("line 4,") && detail.contains(cause), "{fields}: {detail}");
    }
}
