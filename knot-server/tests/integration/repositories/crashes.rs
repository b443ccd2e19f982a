//! Starts that are interrupted, and homes that are lost.

use std::collections::BTreeSet;

use knot_test_support::{debian::try_docker, wait::eventually};
use serde_json::json;

use super::{
    scene::{APP, CONFIG, DEVCONTAINER, DOCKERFILE, HAS_TOOL, INSTALL_TOOL, Scene, assert_has},
    site::Site,
};

#[test]
#[ignore = "slow"]
fn killed_mid_clone() {
    let Some(mut scene) = Scene::new(Site::docker(1), DEVCONTAINER) else { return };
    scene.commit(&json!({"image": scene.image}), &[]);
    let hold = scene.forge.hold("git-upload-pack");
    let space = scene.create();
    scene.forge.wait_for("git-upload-pack", 1);
    scene.site_mut().cluster.kill(0);
    scene.site_mut().cluster.run(0);
    drop(hold);

    scene.wait_until_saved(&space);
    let files =
        scene.shell(&space, "git fsck --no-progress; git status --short; ls -A; echo $IMAGE");
    assert_eq!(files, ".devcontainer\n.git\nREADME\nrepository\n");
    let only = [scene.container(&space)];
    eventually("the builders to go", || (scene.site.all("container") == only).then_some(()));
}

#[test]
#[ignore = "slow"]
fn stop_mid_build() {
    let Some(scene) = Scene::new(Site::docker(1), DEVCONTAINER) else { return };
    // This command never ends, so neither does a stop that waits for it.
    let (_hold, stall) = (scene.forge.hold("stalled"), scene.forge.signal("stalled"));
    let feature = scene.registry.push_feature("slow", json!({}), &stall);
    scene.commit(
        &json!({"build": {"dockerfile": "Dockerfile"}}),
        &[
            (DOCKERFILE, &format!("FROM {}\nRUN {stall}\n", scene.image)),
            (
                ".devcontainer/feature/devcontainer.json",
                &json!({"image": scene.image, "features": {&feature.id: {}}}).to_string(),
            ),
        ],
    );
    let mut stalled = 0;
    for config in [CONFIG, ".devcontainer/feature"] {
        let space =
            scene.create_with(&format!("--repo {} --config {config}", scene.forge.url(APP)));
        for verb in ["stop", "delete"] {
            stalled += 1;
            scene.forge.wait_for("stalled", stalled);
            scene.knot(&format!("space {verb} {space}"));
            eventually("the containers to go", || scene.all("container").is_empty().then_some(()));
            // The template's image and the repository's base.
            let images = BTreeSet::from_iter(scene.all("image"));
            assert_eq!((images.len(), scene.own_images()), (2, Vec::new()));
            if verb == "stop" {
                scene.knot(&format!("space start {space} --no-wait"));
            }
        }
    }
    eventually("the volumes to go", || {
        let is_agent = |volume: &String| volume.starts_with("knot-agent-");
        scene.site.all("volume").iter().all(is_agent).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn killed_before_save() {
    let Some(mut scene) = Scene::new(Site::docker(1), DEVCONTAINER) else { return };
    let [begun, done] = ["begun", "done"].map(|name| scene.forge.signal(name));
    let command = format!("echo run >> runs; {INSTALL_TOOL}; {begun}; {done}");
    scene.commit(&json!({"image": scene.image, "postCreateCommand": command}), &[]);
    let hold = scene.forge.hold("begun");
    let [survivor, victim] = [(); 2].map(|()| scene.create());
    scene.forge.wait_for("begun", 2);
    scene.wait_until_running(&survivor);
    scene.wait_until_running(&victim);
    scene.site_mut().cluster.kill(0);
    drop(hold);
    scene.forge.wait_for("done", 2);
    // One container dies with its home, as in a power cut.
    scene.docker(&["kill", &scene.container(&victim)]);
    scene.site_mut().cluster.run(0);
    eventually("the second start", || {
        scene
            .try_knot(&format!("space start {victim}"))
            .and_then(|_| scene.try_shell(&victim, "true"))
            .ok()
    });

    for (space, runs) in [(&survivor, "run\n"), (&victim, "run\nrun\n")] {
        scene.wait_until_saved(space);
        scene.knot(&format!("space restart {space}"));
        assert_eq!(scene.shell(space, &format!("{HAS_TOOL}; cat runs")), runs);
    }
}

#[test]
#[ignore = "slow"]
fn recovered_without_image() {
    let Some(mut scene) = Scene::new(Site::docker(2), DEVCONTAINER) else { return };
    let config = json!({
        "build": {"dockerfile": "Dockerfile"},
        "mounts": ["source=history,target=/history,type=volume"],
        "postCreateCommand": INSTALL_TOOL,
    });
    let (from, input) = (format!("FROM {}\n", scene.image), ".devcontainer/input");
    scene
        .commit(&config, &[(DOCKERFILE, &format!("{from}COPY input /built\n")), (input, "work\n")]);
    let space = scene.create_saved();
    // The new home must build the applied recipe, not this one.
    scene.write(&space, CONFIG, json!({"image": scene.template_image}));
    scene.write(&space, DOCKERFILE, from);
    scene.shell(&space, "echo work | tee uncommitted ~/note /history/log");
    scene.through = 1;
    scene.wait_until_saved(&space);
    scene.knot(&format!("backup now {space}"));
    let backups = scene.site.cluster.get(1, &format!("/spaces/{space}/backups")).ok();
    let backup = backups["backups"][0]["id"].as_str().unwrap();

    scene.site_mut().cluster.kill(0);
    scene.docker(&["rm", "--force", &scene.container(&space)]);
    scene.own_images().iter().for_each(|image| drop(scene.docker(&["rmi", image])));
    for volume in scene.site.all("volume").iter().filter(|name| !name.starts_with("knot-agent-")) {
        scene.docker(&["volume", "rm", volume]);
    }
    scene.knot(&format!("space recover {space} --to beta --snapshot {backup} --force"));
    assert_eq!(scene.wait_until_saved(&space)["home"], "beta");
    let files = format!("{HAS_TOOL}; cat /built uncommitted ~/note /history/log");
    assert_eq!(scene.shell(&space, &files), "work\n".repeat(4));

    // The recipe has only a digest of the context.
    scene.write(&space, input, "other");
    scene.knot(&format!("space stop {space}"));
    eventually("the images to go", || {
        for image in scene.own_images() {
            try_docker(None, &["rmi", &image]).ok();
        }
        scene.own_images().is_empty().then_some(())
    });
    scene.despite_problems(&format!("space start {space}"));
    let remedy = format!("only `knot space rebuild {}-0` can help", scene.name);
    assert_has(scene.wait_for_notice(&space), &["the context of", "has changed", &remedy]);
    assert_eq!(scene.shell(&space, "echo $IMAGE"), "template\n");
}
