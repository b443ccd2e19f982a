//! What holds for every input: it stays in the checkout and below the ceiling, and no secret is stored.

use proptest::prelude::*;
use serde_json::json;

use crate::fixture::Repository;
use crate::invariants::{SECRET, check_base, check_plan};

/// Texts from parts that have a meaning in paths, mounts and variables.
fn text() -> impl Strategy<Value = String> {
    let parts = vec![
        "/",
        "/",
        "/a",
        "..",
        ".",
        "a",
        "app",
        "\\",
        ":",
        ",",
        "=",
        "~",
        "\n",
        "/workspaces",
        "/.knot",
        "/proc",
        "/taken",
        "KNOT_",
        "é",
        "${localWorkspaceFolder}",
        "${localEnv:S}",
        "${containerEnv:E}",
        "${S}",
        "${S:-",
        "}",
        "$",
    ];
    prop::collection::vec(prop::sample::select(parts), 1..5).prop_map(|parts| parts.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn nothing_escapes(texts in prop::collection::vec(text(), 12), kind in 0..3) {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = &texts[..] else { panic!() };
        let mut config = json!({
            "workspaceFolder": a, "remoteUser": b, "containerEnv": {"E": "${localEnv:S}", c: d}, "remoteEnv": {d: c},
            "mounts": [format!("type=bind,source={e},target={f}"), {"type": "volume", "source": g, "target": h}],
            "runArgs": ["-v", format!("{i}:{j}"), "--env-file", k, l], "postCreateCommand": l, "features": {format!("./{k}"): {}},
            "customizations": {"vscode": {"extensions": [l]}}, "portsAttributes": {"1": {"label": l}},
        });
        config["workspaceMount"] = format!("type=bind,source={j},target={i}").into();
        match kind {
            0 => config["build"] = json!({"dockerfile": "Dockerfile", "context": k, "args": {"A": l}}),
            1 => (config["dockerComposeFile"], config["service"]) = ("compose.yml".into(), "app".into()),
            _ => {}
        }
        let bind = |source: &str, target: &str| json!({"type": "bind", "source": source, "target": target});
        let service = |x: &str, y: &str| json!({
            "image": "i", "volumes": [bind(x, y), bind("..", x), bind("../..", y), format!("data:/a{x}")], "environment": {x: y, "F": "$S"}, "env_file": y, "command": [x],
        });
        let mut repository = Repository::new(config.to_string())
            .with(".devcontainer/Dockerfile", format!("FROM debian\nCOPY {} /", json!(g)))
            .with(".devcontainer/compose.yml", json!({"services": {"app": service(h, f), "db": service(a, i)}, "volumes": {"data": null}}).to_string())
            .secret("S", SECRET);
        repository.ceiling.taken.insert("/taken".into());
        if let Ok(project) = repository.project() {
            project.base.iter().chain(project.services.values()).for_each(check_base);
            prop_assert!(!repository.label().unwrap().contains(SECRET));
            check_plan(&repository.plan(), &repository.ceiling);
        }
    }
}

#[test]
fn a_large_configuration_loses_its_customizations_first() {
    let config = json!({"remoteUser": "dev", "customizations": {"a": "b".repeat(300_000)}});
    let plan = Repository::new(config.to_string()).plan();
    assert_eq!(
        [&plan.remote_user, &plan.customizations, &plan.omissions[0].what],
        ["dev", "{}", "customizations"]
    );
}

#[test]
fn every_list_has_a_bound() {
    let mounts: Vec<_> = (0..200).map(|n| format!("source=v{n},target=/v{n}")).collect();
    let repository = Repository::new(
        json!({"mounts": mounts, "forwardPorts": (1..200).collect::<Vec<_>>()}).to_string(),
    );
    let plan = repository.plan();
    assert_eq!([plan.volumes.len(), plan.ports.len(), plan.omissions.len()], [16, 32, 100]);
}
