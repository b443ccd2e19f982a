//! Rebuilds, and the starts that must not need one.

use knot_test_support::wait::eventually;
use serde_json::{Value, json};

use super::{
    scene::{
        APP, COMPOSE, CONFIG, DEVCONTAINER, DOCKERFILE, HAS_TOOL, INSTALL_TOOL, Scene, assert_has,
    },
    services::{compose, with_compose},
    site::Site,
};

/// Leaves work of each kind in a checkout.
const WORK: &str = "echo local > committed; git add committed; git commit -qm local
    echo stashed >> README; git stash -q
    echo staged > staged; git add staged
    echo edited >> README; echo new > untracked; echo ignored > .gitignore; echo kept > ignored; echo home > ~/note";
/// Prints the files of a checkout, and what git knows of it.
const STATE: &str = r"find . -name .git -prune -o -type f -print | sort | while read file; do
        stat -c '%n %a %U %Y' $file; md5sum $file
    done
    git status --short; git for-each-ref; git stash list; cat ~/note";

#[test]
#[ignore = "slow"]
fn clone_keeps_work() {
    let Some(mut scene) = Scene::new(Site::machines(2, "docker"), DEVCONTAINER) else { return };
    let mounts = ["type=bind,source=${localWorkspaceFolder}/logs,target=/srv/logs"];
    scene.commit(&json!({"image": scene.image, "remoteUser": "dev", "mounts": mounts}), &[]);
    let space = scene.create_saved();
    scene.shell(&space, "echo line > /srv/logs/a");
    scene.shell(&space, WORK);
    let before = scene.shell(&space, STATE);
    assert_has(&before, &["./ignored", "A  staged", "refs/stash"]);
    scene.forge.commit(APP, &[("README", "newer\n")]);
    let requests = scene.forge.requests("").len();

    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.shell(&space, STATE), before);
    scene.rebuild(&space);
    assert_eq!(scene.shell(&space, STATE), before);
    scene.knot(&format!("space move {space} --to beta"));
    scene.through = 1;
    assert_eq!(
        scene.wait_until(&space, "the move", |shown| shown["home"] == "beta")["cause"],
        Value::Null
    );
    assert_eq!(scene.shell(&space, "cat /srv/logs/a logs/a"), "line\nline\n");
    assert_eq!(scene.shell(&space, STATE), before);
    assert_eq!(scene.forge.requests("").len(), requests);
}

#[test]
#[ignore = "slow"]
fn broken_rebuild() {
    let Some(scene) = Scene::shared() else { return };
    scene.forge.commit(APP, &[(CONFIG, "{\n  \"image\": ?\n}")]);
    let space = scene.create();
    assert_has(scene.wait_for_notice(&space), &[CONFIG, "2"]);
    assert_has(scene.terminal(&space, "echo $IMAGE in $PWD"), &["template in /workspaces/app"]);

    let mut config = json!({"image": scene.image, "postCreateCommand": INSTALL_TOOL});
    scene.write(&space, CONFIG, &config);
    scene.rebuild(&space);
    let shown = scene.wait_until_saved(&space);
    assert_eq!(
        (&shown["cause"], &shown["repository"]["rebuild_available"]),
        (&Value::Null, &json!(false))
    );

    // From now on, the space falls back to its saved image.
    let failing =
        scene.registry.push_feature("failing", json!({}), "echo no such compiler; exit 3");
    config["features"] = json!({&failing.id: {}});
    scene.write(&space, DOCKERFILE, format!("FROM {}\nRUN exit 4", scene.image));
    for (text, cause) in [
        ("{".to_owned(), CONFIG),
        (config.to_string(), "failing"),
        (json!({"build": {"dockerfile": "Dockerfile"}}).to_string(), "exit 4"),
    ] {
        scene.write(&space, CONFIG, text);
        scene.wait_until(&space, "the change", |shown| {
            shown["repository"]["rebuild_available"] == true
        });
        scene.rebuild(&space);
        assert_has(scene.wait_for_notice(&space), &[cause]);
        let line = format!("{HAS_TOOL} && echo $IMAGE in $PWD");
        assert_has(scene.terminal(&space, &line), &["repository in /workspaces/app"]);
    }
    assert_has(
        scene.knot(&format!("space logs {space} --provision --previous")),
        &["no such compiler"],
    );
}

#[test]
#[ignore = "slow"]
fn two_rebuilds() {
    let Some(mut scene) = Scene::new(Site::docker(3), DEVCONTAINER) else { return };
    scene.commit(
        &json!({"image": scene.image, "onCreateCommand": scene.forge.signal("created")}),
        &[],
    );
    let space = scene.create_saved();
    scene.through = 2;
    scene.wait_until_saved(&space);
    scene.site.cluster.isolate(2);
    scene.site.cluster.post(2, &format!("/spaces/{space}/rebuild"), Value::Null).ok();
    let note = Some(json!({"note": "after the request"}));
    scene
        .site
        .cluster
        .try_request(2, reqwest::Method::PATCH, &format!("/spaces/{space}"), note)
        .unwrap()
        .ok();
    scene.through = 0;
    scene.rebuild(&space);
    scene.wait_until_saved(&space);

    scene.site.cluster.heal();
    eventually("the home to get both requests", || {
        (scene.space(&space)["note"] != "").then_some(())
    });
    // A second rebuild would come before this restart, or with it.
    scene.knot(&format!("space restart {space}"));
    assert_eq!(scene.wait_until_running(&space)["generation"], "1.3");
    assert_eq!(scene.forge.requests("created").len(), 2);
}

#[test]
#[ignore = "slow"]
fn forge_down() {
    let Some(mut scene) = Scene::shared() else { return };
    let feature = scene.registry.push_feature("tool", json!({}), INSTALL_TOOL);
    let config = with_compose(json!({"features": {&feature.id: {}}}));
    scene.commit(&config, &[(COMPOSE, &compose(&format!("image: {}", scene.image), &scene.image))]);
    let space = scene.create_saved();
    scene.forge.stop();
    scene.registry.stop();
    scene.knot(&format!("space restart {space}"));
    scene.wait_for_step(&space, "services");
    assert_eq!(scene.shell(&space, &format!("{HAS_TOOL}; wget -qO- db:5432/README")), "hello\n");
}
