//! The work around a repository's image: before its build, and in the volumes that hide a part of it.

use knot_test_support::images::Layer;
use serde_json::json;

use super::{
    scene::{APP, COMPOSE, DEVCONTAINER, DOCKERFILE, Scene, assert_has, omission},
    services::with_compose,
};

#[test]
#[ignore = "slow"]
fn the_home_directory_gets_the_files_of_each_new_image() {
    let Some(scene) = Scene::shared() else { return };
    scene.apply(&format!("{DEVCONTAINER}volumes: {{home: /root}}\n")).unwrap();
    let dockerfile = |version: &str| {
        let write = format!("for name in .local/tool .profile; do echo {version} > $name; done");
        format!("FROM {}\nRUN cd /root && mkdir .local && {write}\n", scene.image)
    };
    let config = json!({"build": {"dockerfile": "Dockerfile"}, "postCreateCommand": "cat ~/.local/tool >> seen"});
    scene.commit(&config, &[(DOCKERFILE, &(dockerfile("v0") + "RUN false"))]);
    let space = scene.create();
    assert_has(scene.wait_for_notice(&space), &["template's image"]);
    for version in ["v1", "v2"] {
        scene.write(&space, DOCKERFILE, dockerfile(version));
        scene.rebuild(&space);
        scene.wait_until_saved(&space);
        scene.shell(&space, "echo mine >> ~/.profile");
    }
    assert_eq!(
        scene.shell(&space, "cat seen ~/.profile ~/.profile.from-image"),
        "v1\nv2\nv1\nmine\nmine\nv2\n"
    );
    assert_has(omission(&scene.space(&space), "/root/.profile"), &[".from-image"]);
}

#[test]
#[ignore = "slow"]
fn a_folder_of_a_monorepo_opens_and_is_initialised_at_each_start() {
    let Some(scene) = Scene::shared() else { return };
    let mut config = json!({
        "image": scene.image,
        "remoteUser": "dev",
        "runArgs": ["--env-file", ".devcontainer/dev.env"],
        "containerEnv": {"NAME": "${localWorkspaceFolderBasename}"},
        "initializeCommand": "cp .devcontainer/example.env .devcontainer/dev.env; mktemp start-XXXXXX",
        "postCreateCommand": "cat requirements.txt",
    });
    let files = [
        ("services/api/.devcontainer/devcontainer.json", &*config.to_string()),
        ("services/api/.devcontainer/example.env", "WORD=given\n"),
        ("services/api/requirements.txt", ""),
    ];
    scene.forge.commit(APP, &files);
    let space =
        scene.create_with(&format!("--repo {} --config services/api", scene.forge.url(APP)));
    scene.wait_until_saved(&space);
    scene.knot(&format!("space restart {space}"));
    let facts = "pwd; echo $NAME $WORD; stat -c %U start-*";
    assert_eq!(scene.shell(&space, facts), "/workspaces/app/services/api\napi given\ndev\ndev\n");

    config["initializeCommand"] = json!("docker --version");
    scene.write(&space, ".devcontainer/devcontainer.json", config);
    scene.rebuild(&space);
    assert_has(
        omission(&scene.wait_until_saved(&space), "initializeCommand"),
        &["docker: not found"],
    );
    assert_eq!(scene.shell(&space, "echo $IMAGE"), "repository\n");
}

#[test]
#[ignore = "slow"]
fn pull_never_uses_an_image_that_was_built_or_fetched_on_the_engine() {
    let Some(scene) = Scene::shared() else { return };
    // The registry has no such image.
    let name = format!("{}/{}:1", scene.image.split_once('/').unwrap().0, scene.name);
    let container = scene.docker(&["create", &scene.template_image, "true"]);
    scene.docker(&["commit", "--change=ENV IMAGE=local", container.trim(), &name]);
    scene.docker(&["rm", container.trim()]);
    scene.commit(&json!({"image": name}), &[]);
    assert_has(scene.wait_for_notice(&scene.create()), &["fetch the image"]);
    scene.apply(&format!("{DEVCONTAINER}pull: never\n")).unwrap();
    let space = scene.create();
    scene.wait_until_running(&space);
    assert_eq!(scene.shell(&space, "echo $IMAGE"), "local\n");

    scene.commit(&json!({"image": scene.image}), &[]);
    scene.docker(&["pull", &scene.image]);
    let space = scene.create();
    scene.wait_until_running(&space);
    assert_has(scene.knot(&format!("space logs {space} --provision")), &["using the engine's"]);
}

#[test]
#[ignore = "slow"]
fn only_the_policy_of_a_service_forbids_fetching_a_missing_image_or_a_digest() {
    let Some(scene) = Scene::shared() else { return };
    scene.docker(&["pull", &scene.template_image]);
    scene.apply(&format!("{DEVCONTAINER}pull: never\n")).unwrap();
    scene.commit(&json!({"image": scene.image}), &[]);
    assert_eq!(scene.shell(&scene.create_saved(), "echo $IMAGE"), "repository\n");

    let named = scene.docker(&["inspect", "--format={{index .RepoDigests 0}}", &scene.image]);
    let pinned = format!("{}@{}", scene.image, named.trim().split_once('@').unwrap().1);
    let foreign = scene.registry.push_image("foreign", &[Layer::Base], json!({}));
    let compose = json!({"services": {
        "app": {"image": pinned, "command": "sleep 9999"},
        "worker": {"image": foreign, "pull_policy": "never"},
    }});
    scene.commit(&with_compose(json!({})), &[(COMPOSE, &compose.to_string())]);
    let space = scene.create();
    assert_has(scene.wait_for_notice(&space), &["service worker", "`pull_policy: never`"]);
    assert_eq!(scene.shell(&space, "echo $IMAGE"), "repository\n");
    assert_eq!(scene.docker(&["images", "--quiet", &foreign]), "");
}

#[test]
#[ignore = "slow"]
fn services_run_the_projects_build_although_a_registry_has_its_name() {
    let Some(scene) = Scene::shared() else { return };
    let (base, name, url) = (&scene.image, &scene.template_image, scene.forge.url("signal/tool"));
    let compose = format!(
        "x-report: &report
  command: sh -c 'cat /made >> /shared/seen'
  volumes: ['shared:/shared']
volumes: {{shared: {{}}}}
services:
  app:
    build: {{context: ., additional_contexts: {{library: ../lib}}}}
    image: {name}
    command: sleep 9999
    volumes: ['..:/workspaces/app', 'shared:/shared']
    depends_on:
      worker: {{condition: service_completed_successfully}}
      child: {{condition: service_completed_successfully}}
  worker: {{<<: *report, image: '{name}', pull_policy: never}}
  child: {{<<: *report, build: {{dockerfile_inline: 'FROM {name}'}}}}
"
    );
    let dockerfile = format!(
        "FROM scratch AS tools\nADD --chmod=750 {url} /opt/\nFROM {base}\nCOPY --from=tools /opt /opt\n\
         COPY --from=library made /\nCOPY absent* /opt/\nCOPY compose.* /opt/\n"
    );
    scene.commit(
        &with_compose(json!({})),
        &[(COMPOSE, &compose), (DOCKERFILE, &dockerfile), ("lib/made", "own\n")],
    );
    let space = scene.create_saved();
    let facts = "cat /shared/seen; stat -c %a /opt/tool; test -f /opt/compose.yaml";
    assert_eq!(scene.shell(&space, facts), "own\nown\n750\n");
    assert_eq!(scene.forge.requests("signal/tool").len(), 1);

    scene.write(&space, DOCKERFILE, format!("FROM {base}\nADD --checksum=sha256:00 {url} /"));
    scene.rebuild(&space);
    assert_has(scene.wait_for_notice(&space), &["cannot download", "has the checksum"]);
}

#[test]
#[ignore = "slow"]
fn a_failed_build_keeps_the_notices_that_explain_it() {
    let Some(scene) = Scene::shared() else { return };
    let build = json!({"dockerfile": "Dockerfile", "args": {"NAME": "${localEnv:USER}"}});
    let dockerfile =
        format!("FROM {}\nARG NAME\nRUN --mount=type=secret,id=a test $NAME\n", scene.image);
    scene.commit(
        &json!({"build": build, "initializeCommand": "false"}),
        &[(DOCKERFILE, &dockerfile)],
    );
    let space = scene.create();
    assert_has(scene.wait_for_notice(&space), &["template's image"]);
    for what in ["localEnv:USER", "type=secret", "initializeCommand"] {
        omission(&scene.space(&space), what);
    }
}
