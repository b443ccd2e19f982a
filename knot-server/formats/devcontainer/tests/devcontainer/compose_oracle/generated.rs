//! Projects that a seed puts together from the spellings of each setting.

use std::env;

use proptest::{
    prelude::*,
    sample::{Index, select, subsequence},
    strategy::ValueTree as _,
    test_runner::TestRunner,
};
use serde_json::json;

use super::{
    Compose, project,
    samples::{DOCKERFILE, MISTAKES},
};

/// The services. Each may depend on those after it.
const NAMES: [&str; 4] = ["app", "web", "db", "job"];

/// Settings with their values. `@` is the name of the service, and `%` that of the next one.
const SETTINGS: [(&str, &[&str]); 17] = [
    ("user", &["dev", "'1000:1000'", "${SET}", "${NONE:-other}", "$UNSET_USER", "!reset"]),
    ("working_dir", &["/a", "/${SET}/b", "!override /c"]),
    ("restart", &["no", "always", "unless-stopped", "on-failure", "on-failure:3", "${NONE-no}"]),
    ("deploy", &["{restart_policy: {condition: on-failure, max_attempts: 2}}", "{replicas: 1}"]),
    ("entrypoint", &["[]", "''", "[a, '$SET b']", "a 'b c'", "null", "!reset"]),
    ("env_file", &["a.env", "[b.env, a.env]", "[{path: no.env, required: false}]", "!reset []"]),
    ("ports", &["[80]", "['8080:81', '127.0.0.1::82/tcp']", "['${NONE:-1}:83']", "!override [84]"]),
    ("expose", &["[90]", "['91', 92]", "!reset []"]),
    ("hostname", &["@-host", "@.${SET}"]),
    ("extra_hosts", &["['@-a:10.0.0.1']", "{@-b: 10.0.0.2}", "['@-c=::1']"]),
    ("networks", &["[back]", "{default: {aliases: [@-alias]}}", "{back: }"]),
    ("init", &["true", "'false'", "on", "${NONE:-true}"]),
    ("secrets", &["[key]", "[{source: key, target: other}]"]),
    ("build", &[".", "{context: sub, args: {TAG: 1.10}}", "{args: [TAG]}", "{args: [TAG=$SET]}"]),
    (
        "volumes",
        &[
            "['./a:/a', 'data:/b']",
            "['./b:/a:ro', /c]",
            "[{type: bind, source: sub/$SET, target: /b, read_only: true}]",
            "['/host:/c', '${PWD}/d:/d:cached']",
            "!override ['../app/e:/e']",
        ],
    ),
    (
        "healthcheck",
        &[
            "{test: a $SET $$b}",
            "{test: [CMD, a, '${SECRET}']}",
            "{test: [CMD-SHELL, a || b], timeout: 5s}",
            "{test: [NONE]}",
            "{disable: true}",
            "{retries: 3}",
        ],
    ),
    (
        "depends_on",
        &[
            "[%]",
            "{%: {condition: service_healthy}}",
            "{%: {condition: service_completed_successfully, required: false}}",
            "!reset []",
        ],
    ),
];

const TEXT: [&str; 20] = [
    "a",
    " ",
    "é",
    "=",
    ":",
    "#",
    "}",
    "'",
    "\"",
    "\\",
    "$$",
    "$ ",
    "$SET-",
    "${SET}",
    "${SECRET}",
    "${EMPTY:-b c}",
    "${EMPTY-d}",
    "${NONE:-${SET:+e}}",
    "${SET:?f}",
    "${NONE+$NONE}",
];
const WORDS: [&str; 14] = [
    "a",
    " ",
    " ",
    "\n",
    "'b  c'",
    "\"d 'e' \\\"\"",
    "''",
    "\\ ",
    "\\n",
    "#",
    "$SET ",
    "${SECRET}",
    "$$(f g)",
    " && ",
];
const SCALARS: [&str; 10] = ["1", "1.50", "007", "1e6", "-0x10", "true", "no", "null", "''", "1_0"];

fn text(parts: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::collection::vec(select(parts), 0..6).prop_map(|parts| parts.concat())
}

fn environment() -> impl Strategy<Value = String> {
    let names = || select(&["A", "B", "C", "SET", "SECRET"]);
    let value = prop_oneof![
        text(&TEXT).prop_map(|text| json!(text).to_string()),
        select(&SCALARS).prop_map(str::to_owned)
    ];
    let entry =
        |(name, value): (&str, Option<_>)| value.map_or(name.into(), |it| format!("{name}={it}"));
    prop_oneof![
        prop::collection::btree_map(names(), value, 0..4).prop_map(|all| {
            let entries: Vec<_> = all.iter().map(|(name, it)| format!("{name}: {it}")).collect();
            format!("{{{}}}", entries.join(", "))
        }),
        prop::collection::btree_map(names(), prop::option::of(text(&TEXT)), 0..4)
            .prop_map(move |all| json!(Vec::from_iter(all.into_iter().map(entry))).to_string()),
    ]
}

/// Generates the lines of one definition of a service.
fn definition() -> impl Strategy<Value = Vec<String>> {
    let settings = (subsequence(SETTINGS.to_vec(), 0..10), any::<[Index; 10]>());
    let command = prop::option::of(text(&WORDS));
    (settings, environment(), command).prop_map(|((settings, choices), environment, command)| {
        let chosen = settings.iter().zip(choices);
        let mut lines: Vec<_> = chosen
            .map(|((key, values), choice)| format!("{key}: {}", choice.get(values)))
            .collect();
        lines.push(format!("environment: {environment}"));
        lines.extend(command.map(|command| format!("command: {}", json!(command))));
        lines
    })
}

/// Returns a file with a definition of each service, and with `common` in each.
fn file(definitions: &[Vec<String>], common: &str) -> String {
    let mut text = "services:\n".to_owned();
    for (index, (name, lines)) in NAMES.iter().zip(definitions).enumerate() {
        text += &format!("  {name}:\n    {}\n", common.replace('@', name));
        let next = NAMES.get(index + 1);
        for line in lines.iter().filter(|line| next.is_some() || !line.contains('%')) {
            text += &format!("    {}\n", line.replace('@', name).replace('%', next.unwrap_or(&"")));
        }
    }
    text
}

fn env_file() -> impl Strategy<Value = String> {
    let line = (select(&["A", "B", "D", "export E"]), select(&["", "'", "\""]), text(&TEXT));
    let line = line.prop_map(|(name, quote, text)| {
        let text = text.replace(['\'', '"'], "").replace('\\', "\\n");
        format!("{name}={quote}{text}{quote}\n")
    });
    prop::collection::vec(line, 0..5).prop_map(|lines| lines.concat())
}

#[test]
fn generated_projects_are_read_as_compose_reads_them() {
    let Some(compose) = Compose::find() else { return };
    let count = env::var("KNOT_COMPOSE_SEEDS").map_or(30, |count| count.parse().unwrap());
    let definitions = || prop::collection::vec(definition(), NAMES.len());
    let mistake = prop::option::weighted(0.1, select(&MISTAKES));
    let projects = ([(); 3].map(|()| definitions()), [env_file(), env_file()], 0..3_usize, mistake);
    let (mut runner, mut accepted) = (TestRunner::deterministic(), 0);
    for _ in 0..count {
        let ([base, first, later], [a, b], layers, mistake) =
            projects.new_tree(&mut runner).unwrap().current();
        let extends = "image: debian\n    extends: {file: base.yml, service: @}";
        let mut first = file(&first, if layers == 2 { extends } else { "image: ${SET}" });
        first.extend(mistake.map(|mistake| format!("  wrong:\n    image: a\n    {mistake}\n")));
        first += "volumes: {data: }\nnetworks: {back: }\nsecrets: {key: {file: key}}\n";
        let (base, later) = (file(&base, "x-a: b"), file(&later, "labels: [a=$UNSET_LABEL]"));
        let mut files = vec![
            ("compose.yml", &*first),
            (".env", "SET=set\nEMPTY=\nTAG=tag\n"),
            ("a.env", &a),
            ("b.env", &b),
            ("Dockerfile", DOCKERFILE),
            ("sub/Dockerfile", DOCKERFILE),
        ];
        files.extend([("later.yml", &*later), ("base.yml", &base)].into_iter().take(layers));
        accepted += usize::from(compose.compare(&project(&files).secret("SECRET", "s e$c")));
    }
    assert!(accepted > count * 2 / 3, "Compose accepts only {accepted} of {count}");
}
