//! Secrets that a repository's commands print, or that its submodules could use.

use serde_json::json;

use super::scene::{APP, Scene, assert_has};

#[test]
#[ignore = "slow"]
fn no_log_or_cause_shows_a_secret() {
    const VALUE: &str = "canary-0123456789abcdef";
    let Some(scene) = Scene::shared() else { return };
    scene.add_secret("variable", "MASKED_TOKEN", VALUE, &scene.forge.url(APP));
    let config = json!({
        "image": scene.image,
        "initializeCommand": "echo initialised ${localEnv:MASKED_TOKEN}",
        "postCreateCommand": "set -ex; npm config set token $MASKED_TOKEN",
    });
    scene.commit(&config, &[]);
    let space = scene.create();
    assert_has(scene.wait_for_notice(&space), &["npm config set token ***"]);
    assert_eq!(scene.shell(&space, "echo $MASKED_TOKEN").trim(), VALUE);
    scene.knot(&format!("space stop {space}"));
    scene.knot("secret delete MASKED_TOKEN");
    let commands = ["show", "logs", "logs --provision"];
    let shown = commands.map(|command| scene.knot(&format!("space {command} {space}"))).concat();
    assert!(shown.contains("initialised ***") && !shown.contains(VALUE), "{shown}");
    assert!(!scene.site.cluster.servers[0].log().contains(VALUE));
}

#[test]
#[ignore = "slow"]
fn the_submodules_of_a_pull_request_get_no_key() {
    let Some(scene) = Scene::shared() else { return };
    let key = scene.add_secret("ssh-key", &scene.name, "", &scene.forge.ssh_url(APP));
    scene.forge.authorise(key["public_key"].as_str().unwrap());
    scene.forge.commit(APP, &[("README", "hello\n")]);
    let commit = scene.forge.commit("team/payroll", &[("salaries", "secret")]);
    let link = format!("Subproject commit {commit}");
    let list = "[submodule \"payroll\"]\npath = payroll\nurl = ../payroll\n";
    scene.forge.commit_to(APP, "refs/pull/7/head", &[(".gitmodules", list), ("payroll", &link)]);
    let url = scene.forge.ssh_url(APP);
    let space = scene.create_with(&format!("--repo {url} --ref refs/pull/7/head"));
    scene.wait_until(&space, "the clone", |shown| !shown["repository"]["commit"].is_null());
    scene.shell(&space, "test -e .gitmodules; test ! -e payroll/salaries");
}
