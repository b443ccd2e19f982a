//! Initial inputs for the files of a repository.

use crate::devcontainer::SEPARATOR;

/// Returns one input for each list of files.
fn inputs(all: &[&[&str]]) -> Vec<Vec<u8>> {
    all.iter().map(|files| files.join(&char::from(SEPARATOR).to_string()).into_bytes()).collect()
}

pub(super) fn configurations() -> Vec<Vec<u8>> {
    inputs(&[
        &[
            r#"{"image": "a.example:1/b:2", /* c */ "extensions": ["a.b"], "settings": {"a": "${env:S}"}, "remoteUser": "u",}"#,
        ],
        &[
            r#"{"build": {"dockerfile": "../D", "context": "..", "target": "a", "args": {"A": 1}}}"#,
            "FROM b AS a",
        ],
        &[
            r#"{"dockerComposeFile": [], "service": "a", "runServices": ["b"]}"#,
            "services: {a: {image: i}}",
        ],
        &[
            r#"{"workspaceMount": "type=bind,source=${localWorkspaceFolder}/..,target=/w", "workspaceFolder": "/w/a"}"#,
        ],
        &[
            r#"{"mounts": ["src=a-${devcontainerId},dst=/a,ro", {"type": "bind", "source": "./a", "target": "/taken"}]}"#,
        ],
        &[
            r#"{"runArgs": ["-e", "A=${localEnv:S:a}", "--env-file=a", "-v/a:/b", "--shm-size", "1g", "--add-host=a:::1"]}"#,
            "A=b\nS",
        ],
        &[
            r#"{"initializeCommand": {"a": ["b"]}, "postCreateCommand": "a", "remoteEnv": {"A": "${containerEnv:PATH}"}}"#,
        ],
        &[
            r#"{"forwardPorts": [80, "db:1"], "portsAttributes": {"1-90": {"label": "a"}}, "hostRequirements": {"cpus": 2}}"#,
        ],
        &[
            r#"{"features": {"git": "1", "maven": {}, "https://a.example/b": {}}, "overrideFeatureInstallOrder": ["git"]}"#,
            "{}",
        ],
    ])
}

pub(super) fn compose_files() -> Vec<Vec<u8>> {
    let (long, many) = ("d".repeat(1_000), ["/v"; 2_000].join(","));
    inputs(&[
        &[
            &format!("include: [{{path: b.yml, project_directory: {long}}}]"),
            &format!("services: {{app: {{image: i, volumes: [{many}], env_file: [{long}]}}}}"),
        ],
        &[
            "x-a: &a {image: 'i:${A:-${B:+1}}'}\nservices:\n  app:\n    <<: *a\n    volumes: ['../..:/w', 'v:/v:ro']\n  db: *a",
        ],
        &[
            "services: {app: {build: {context: .., args: [A]}, env_file: .env}}",
            "",
            "export A=\"a\\n$S\"\nB='b' # c\nS",
        ],
        &[
            "services: {app: {image: i, ports: ['1:80'], command: a \"$S\"}}",
            "services: {app: {ports: !reset [], entrypoint: [b]}}",
        ],
        &[
            "include: [b.yml]\nservices: {app: {extends: {file: b.yml, service: db}}}",
            "services: {db: {image: i, restart: always}}",
        ],
        &[
            "services:\n  app: {image: i, depends_on: {db: {condition: service_healthy}}}\n  db: {image: i, healthcheck: {test: [CMD, a]}}",
        ],
        &[
            "services: {app: {image: i, secrets: [a], networks: {default: {aliases: [b]}}, environment: [A=$S]}}\nsecrets: {a: {file: a}}",
        ],
    ])
}

pub(super) fn dockerfiles() -> Vec<Vec<u8>> {
    inputs(&[
        &[
            "ARG A B=\"${A:-c}:1\"\nFROM --platform=$BUILDPLATFORM $B AS one\nFROM one\nCOPY --from=0 --chown=1 a b",
        ],
        &["# escape=`\nFROM i\nENV A=a B='b c'\nADD [\"$A/*\", \"/\"]\nRUN a `\n # b\n c"],
        &[
            "FROM i AS a\nONBUILD RUN a\nRUN --mount=type=cache <<E\nb\nE\nFROM scratch\nCOPY --from=j ../a /",
        ],
    ])
}

pub(super) fn metadata() -> Vec<Vec<u8>> {
    inputs(&[
        &[
            r#"[{"id": "a", "entrypoint": "/a", "capAdd": ["A"]}, {"remoteUser": "u", "onCreateCommand": "a"}]"#,
            "{}",
            "{}",
        ],
        &[
            r#"{"mounts": ["source=a,target=/a"]}"#,
            r#"{"dependsOn": {"r.example/f/c": {"a": [1]}}, "containerEnv": {"PATH": "/a:${PATH}"}, "privileged": true}"#,
            r#"{"installsAfter": ["r.example/f/d"], "legacyIds": ["d"], "options": {"version": {"default": 1}}}"#,
        ],
        &[
            "",
            "{}",
            "{}",
            &format!(
                r#"{{"features": {{"r.example/f/b:1": {{"integrity": "sha256:{:064}"}}}}}}"#,
                0
            ),
        ],
    ])
}
