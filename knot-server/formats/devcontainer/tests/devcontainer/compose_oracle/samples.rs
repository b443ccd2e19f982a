//! Projects that show one topic each.

use super::{Compose, project};

pub(super) const DOCKERFILE: &str = "ARG TAG=default\nFROM debian:$TAG";

/// Numbers, quotes, anchors, and indentation that is laxer than YAML's specification.
const SYNTAX: &str = r#"
version: "3.9"
name: shop
x-one: &one {user: first, restart: always}
x-two: &two {user: second, working_dir: /two}
services:
  app:
    <<: [*one, *two]
    image: debian
    tty: yes
    command: [
      "a", 'b''c',
    d:e
    ]
    environment:
      {A: 1.10, B: 010, C: 0x1F, D: 1e3, E: 1_000, F: yes, G: True, H: 09, I: 0o17, J: +1, K: .5, L: 1.,
       M: 0b11, N: 12345678901234567890123, O: 1:30, P: -0, Q: 1000000.0, R: 0.00001, S: 1e999, T: _1,
       U: !!str 1.10, V: ~, W: "1.10", X: 1.2.3, Y: -inf, Z: $COMPOSE_PROJECT_NAME $PWD}
  db:
    image: postgres
    x-note: {any: thing}
    entrypoint: "one
    two"
    command: >
      sh -c "a &&
      b" #c 'd\n' e\ f\t "g\"h" "" $$(i "j") `k l`
    environment:
      - "A=tab\there \u00e9"
      - 'B=a: b'
      - C= c # comment
      - |
        D=two
        lines
  cut: {image: debian, command: a 2>b && c, entrypoint: ""}
volumes:
  old: {external: {name: older}}
"#;

const VARIABLES: &str = r#"
services:
  app:
    image: debian:${TAG:-12}
    user: ${UNSET_USER}
    env_file: [one.env, two.env, one.env, {path: no.env, required: false}, {path: raw.env, format: raw}]
    command: echo $UNSET_WORD "${SET}" $$SET
    environment:
      FORMS: ${SET:-a} ${EMPTY:-b} ${EMPTY-c} ${NONE-d} ${SET:+e} ${EMPTY:+f} ${EMPTY+g} ${NONE+$OTHER} ${EMPTY?h}
      NESTED: '${NONE:-${UNSET_INNER}} ${NONE:-{"a":{"b":1}}} ${SET:-{a}} ${NONE:-$${a}} $1 $ $-'
      FROM_DOTENV: $URL
      SECRET: $TOKEN
      TOKEN:
      HIDDEN:
      OWN: own
    volumes: ["${HOME}/.ssh:/ssh", "${UNSET_DIRECTORY}/data:/files"]
    labels: {a: $UNSET_LABEL}
  db:
    build: {context: ., args: [TAG, OTHER=$UNSET_ARGUMENT]}
    healthcheck: {test: check $UNSET_CHECK, interval: 1m30s}
    environment: [$SET=1, A=1, A=2, "B=${UNSET_VALUE}"]
"#;

const ENV_FILE: &str = r#"
# comment
export PLAIN=a b#c # comment
SPACED = 1
COLON: 2
SINGLE='$SET \n\'
x'
DOUBLE="$SET\t\a\q\"\$SET $$SET" # comment
LATER=$PLAIN $OWN $UNSET_FILE
SET=other
PROJECT_WINS=$SET
HIDDEN=1
a.b-c[0]=3
EMPTY
"#;

const FIRST: &str = "
include: [more/compose.yml]
services:
  app:
    extends: {file: more/base.yml, service: base}
    environment: {A: 1, B: 1, C: 1, D: 1}
    volumes: ['.:/src', 'one:/cache', './a:/a']
    command: [one]
    user: first
    ports: [1]
    expose: [2]
    secrets: [key]
    depends_on: {db: {condition: service_healthy}, job: {condition: service_healthy}}
  job:
    build: {context: more, args: {TAG: a}}
    healthcheck: {test: [CMD, a], retries: 3}
    restart: on-failure:2
    links: ['db:alias']
    depends_on: {tools: {condition: service_started, required: false}}
  tools: {profiles: [debug]}
  gone: {image: debian}
volumes: {one: , two: }
secrets: {key: {file: ./key}}
";

const LATER: &str = "
services:
  app:
    environment: {B: 2, C: , D: !reset null}
    volumes: ['two:/cache', {type: bind, source: ./b, target: /a}]
    command:
    user:
    ports: !override ['127.0.0.1:30-31:3-4', '5/udp', {target: 6}]
    expose: !reset []
    extra_hosts: {a: 10.0.0.1}
    depends_on: {job: {condition: service_completed_successfully}, db: {restart: true}}
  job:
    build: {args: [TAG]}
    healthcheck: {test: [CMD, b]}
    deploy: {restart_policy: {condition: any}}
  gone: !reset
";

/// Settings of a service for which Compose refuses the project.
pub(super) const MISTAKES: [&str; 48] = [
    "image: twice",
    "enviroment: {A: b}",
    "user:\u{a0}a",
    "user: 1000",
    "user:",
    "user: \"\\.\"",
    "<<: 5",
    "restart: false",
    "privileged: maybe",
    "command: [sleep, 1]",
    "command: a 'b",
    "command: a (b)",
    "environment: A=1",
    "environment: [A: 1]",
    "environment: {A: [1]}",
    "environment: {1: a}",
    "environment: {A: '${'}",
    "environment: {A: '${1}'}",
    "environment: {A: '${B:=c}'}",
    "ports: 80",
    "ports: [http]",
    "ports: ['70000:80']",
    "ports: ['1:4-5']",
    "ports: ['host:1:4']",
    "ports: [{published: 80}]",
    "volumes: ./a:/a",
    "volumes: ['./a:']",
    "volumes: ['./a:/b:ro:z']",
    "volumes: ['undeclared:/a']",
    "volumes: [{source: ./a, target: /a}]",
    "volumes: [{type: bind, target: /a}]",
    "networks: [undeclared]",
    "secrets: [undeclared]",
    "depends_on: [absent]",
    "depends_on: {app: {}}",
    "depends_on: {app: {condition: healthy}}",
    "links: [absent]",
    "extends: absent",
    "healthcheck: {test: [curl, a]}",
    "healthcheck: {test: a, interval: 5}",
    "healthcheck: {test: a, timeout: soon}",
    "mem_limit: much",
    "extra_hosts: [a]",
    "security_opt: [a, a]",
    "build: {dockerfile: a, dockerfile_inline: b}",
    "profiles: debug",
    "network_mode: host\n    networks: [default]",
    "container_name: one\n    scale: 2",
];

#[test]
fn samples_are_read_as_compose_reads_them() {
    let Some(compose) = Compose::find() else { return };
    let syntax = project(&[("compose.yml", SYNTAX)]);
    let variables = project(&[
        ("compose.yml", VARIABLES),
        (".env", "SET=set\nEMPTY=\nTAG=13\nTOKEN=file\nURL=db://$SET:${UNSET_PASSWORD}@db\n"),
        ("one.env", ENV_FILE),
        ("two.env", "SPACED=later\nBOTH=$PLAIN\n"),
        ("raw.env", "RAW=\"$SET\" # text\n"),
        ("Dockerfile", DOCKERFILE),
    ]);
    let merged = project(&[
        ("compose.yml", FIRST),
        ("later.yml", LATER),
        ("more/base.yml", "services: {base: {image: debian, volumes: ['./c:/c'], entrypoint: a}}"),
        ("more/compose.yml", "services: {db: {image: postgres, volumes: ['./d:/d:ro']}}"),
        ("more/Dockerfile", DOCKERFILE),
    ]);
    for repository in [syntax, variables.secret("TOKEN", "secret"), merged] {
        assert!(compose.compare(&repository), "{}", compose.config(&repository).1);
    }
}

#[test]
fn what_compose_refuses_is_listed_or_refused() {
    let Some(compose) = Compose::find() else { return };
    let start = "services:\n  app: {image: debian}\n";
    let of_services = MISTAKES.map(|mistake| format!("  db:\n    image: a\n    {mistake}"));
    let others = [
        "  app: {image: other}",
        "  db:",
        "  db: {user: a}",
        "  a b: {image: a}",
        "  a: {image: a, depends_on: [b]}\n  b: {image: b, links: [a]}",
        "  a: {image: a, container_name: one}\n  b: {image: b, container_name: one}",
        "db: {image: a}",
        "version: 3",
        "volumes:",
        "volumes: [a]",
        "volumes: {a: {external: true, driver: b}}",
        "secrets: {a: {}}",
    ];
    for rest in of_services.iter().map(String::as_str).chain(others) {
        assert!(
            !compose.compare(&project(&[("compose.yml", &format!("{start}{rest}\n"))])),
            "{rest}"
        );
    }
}

/// Compose needs the files that a fresh clone lacks. knot starts the space, in which users can add them.
#[test]
fn what_a_clone_lacks_is_listed_and_not_refused() {
    let Some(compose) = Compose::find() else { return };
    for (setting, cause) in [
        ("env_file: absent.env", "absent.env"),
        ("environment: {A: '${NEEDED:?}'}", "NEEDED"),
        ("volumes: ['${SOURCE}:/a']", "SOURCE"),
        ("ports: ['${PORT}']", "PORT"),
    ] {
        let file = format!("services: {{app: {{image: debian, {setting}}}}}");
        let repository = project(&[("compose.yml", &file)]);
        assert_eq!(compose.config(&repository).0, None);
        assert!(repository.plan().omissions.iter().any(|it| it.why.contains(cause)), "{setting}");
    }
}
