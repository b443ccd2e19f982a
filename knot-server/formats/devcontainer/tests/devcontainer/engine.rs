//! Docker inside a space.

use std::collections::BTreeSet;

use knot_devcontainer::{Install, Plan, Recipe};
use serde_json::{Value, json};

use crate::fixture::{Repository, omitted};

const SOCKET: &str = "type=bind,source=/var/run/docker.sock,target=/run/host.sock";

/// Returns a repository whose registries have the Features for an engine and for a client.
fn repository(config: &Value) -> Repository {
    let storage = json!({"type": "volume", "source": "images", "target": "/var/lib/docker"});
    let engine = json!({"privileged": true, "entrypoint": "/engine", "mounts": [storage]});
    let client =
        json!({"entrypoint": "/client", "mounts": [SOCKET], "securityOpt": ["label=disable"]});
    let mut repository = Repository::new(config.to_string());
    for collection in ["ghcr.io/devcontainers/features", "mirror.example/all"] {
        repository = repository
            .with(&format!("{collection}/docker-in-docker"), engine.to_string())
            .with(&format!("{collection}/docker-from-docker"), client.to_string())
            .with(&format!("{collection}/docker-outside-of-docker"), client.to_string());
    }
    repository.with(
        "mirror.example/all/tool",
        r#"{"dependsOn": {"mirror.example/all/docker-outside-of-docker": {}}}"#,
    )
}

/// Takes the steps of a home under a template with `allow_docker`.
fn with_docker(repository: &Repository) -> (Vec<Install>, Recipe, Plan) {
    let (project, image) = (repository.project().unwrap(), &repository.image);
    let mut features = repository.features(&project).unwrap();
    if let Some(resolver) = features.with_own_engine(&project, image) {
        features = repository.resolve(resolver).unwrap();
    }
    let recipe = Recipe::new(&project, image, &features);
    let plan =
        recipe.plan_with_docker(&repository.place, &repository.variables, &repository.ceiling);
    (features.installs(&project, image).steps, recipe, plan)
}

#[test]
fn a_space_without_docker_says_so_and_starts_no_engine() {
    for config in [json!({"mounts": [SOCKET]}), json!({"features": {"docker-in-docker": {}}})] {
        let plan = repository(&config).plan();
        assert!(plan.entrypoints.is_empty());
        let [omission] = plan.omissions.try_into().unwrap();
        assert!(omission.why.starts_with("Docker is not available here: an admin"), "{omission:?}");
    }
}

#[test]
fn only_a_repository_that_asks_gets_the_rights_of_an_engine() {
    let debugger = json!({"capAdd": ["SYS_PTRACE"], "securityOpt": ["seccomp=unconfined"]});
    let (_, recipe, plan) = with_docker(&repository(&debugger));
    assert_eq!((recipe.asks_for_docker(), plan.omissions.len()), (false, 2));

    let mut engine = debugger;
    engine["features"] = json!({"docker-in-docker": {}});
    let (steps, recipe, plan) = with_docker(&repository(&engine));
    assert_eq!((recipe.asks_for_docker(), steps.len(), plan.omissions), (true, 1, vec![]));
    assert!(plan.volumes.iter().all(|volume| volume.is_cache));

    let (_, recipe, plan) = with_docker(&repository(&json!({"privileged": true})));
    assert!(recipe.asks_for_docker() && plan.omissions[0].why.contains("no devices"));
}

#[test]
fn each_request_for_the_socket_of_the_host_gets_an_engine_of_its_own() {
    let (official, mirrored) = (
        "ghcr.io/devcontainers/features/docker-in-docker:4",
        "mirror.example/all/docker-in-docker:4",
    );
    let client = json!({"mirror.example/all/docker-outside-of-docker:1": {"version": "27"}});
    for (config, label, engine, option) in [
        (json!({"mounts": [SOCKET]}), None, official, Some("MOBY=false")),
        (json!({}), Some(json!({"mounts": [SOCKET]})), official, Some("MOBY=false")),
        (json!({"features": client}), None, mirrored, Some("VERSION=27")),
        (json!({"features": {"mirror.example/all/tool": {}}}), None, mirrored, None),
        (
            json!({"features": {"docker-in-docker": {}, "docker-from-docker": {}}}),
            None,
            "docker-in-docker",
            None,
        ),
    ] {
        let mut repository = repository(&config);
        repository.image.metadata = label.map(|label| label.to_string());
        let (steps, recipe, plan) = with_docker(&repository);
        assert_eq!(
            (&*steps[0].id, &plan.entrypoints[..]),
            (engine, &["/engine".to_owned()][..]),
            "{config}"
        );
        assert!(recipe.asks_for_docker() && steps[0].obstacle().is_some(), "{config}");
        if let Some((name, value)) = option.and_then(|option| option.split_once('=')) {
            assert_eq!(steps[0].environment[name], value);
        }
        assert_eq!(plan.omissions.len(), 1, "{:?}", omitted(&plan));
        assert!(plan.omissions[0].why.contains("an engine of its own instead"), "{config}");
        let is_mounted = config["features"].is_null();
        assert_eq!(
            recipe.engine_sockets(),
            BTreeSet::from_iter(is_mounted.then(|| "/run/host.sock".to_owned()))
        );
    }
}

#[test]
fn a_space_that_was_built_without_an_engine_gets_no_rights_before_a_rebuild() {
    let repository = repository(&json!({"mounts": [SOCKET]}));
    let recipe: Recipe = serde_json::from_str(&repository.label().unwrap()).unwrap();
    let plan =
        recipe.plan_with_docker(&repository.place, &repository.variables, &repository.ceiling);
    assert!(!recipe.asks_for_docker() && recipe.engine_sockets().is_empty());
    assert!(plan.omissions[0].why.contains("a rebuild installs one"));
}
