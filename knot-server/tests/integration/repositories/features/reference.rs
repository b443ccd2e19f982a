//! Generated Features see the same files and variables as under `devcontainer up`. `KNOT_FEATURES_SEED` varies them.

use std::{
    env,
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
};

use knot_test_support::{
    commands::{on, succeed},
    debian::try_docker,
    engine::{have_privileges, have_programs},
    images::{Layer, Registry},
    namespaces::Namespace,
    tools::tool,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};

use crate::repositories::scene::{APP, CONFIG, Scene};

const PROBE: &str = include_str!("probe.sh");
/// Prints what the Features have seen, and the variables that they have left.
const REPORT: &str = r#"cat /seen; printf '%s\n' "$ONE" "$TWO" "$THREE""#;
const OPTIONS: [&str; 7] =
    ["version", "with-docs", "2nd.try", "camelCase", "a b", "__low", "größe"];
/// None has a character that a shell expands in double quotes: knot differs there on purpose.
const VALUES: [&str; 7] = ["", "1.2", " two  words ", "it's", "*; a=b #c", "ü€", "two\nlines"];
const VARIABLES: [&str; 8] = [
    "${ONE}/one",
    "$TWO:$THREE",
    "${NONE:-default}",
    "$IMAGE",
    r"a\\b\c",
    r"\$IMAGE",
    r#"it's "quoted""#,
    "",
];
const FILES: [&str; 5] = ["data", ".hidden", "lib/run", "lib/deep/run too", "run.sh"];
/// Links, and where they lead.
const LINKS: [(&str, &str); 4] =
    [("near", "install.sh"), ("here", "."), ("far", "/etc/passwd"), ("lib/dangling", "../none")];

struct Generator(StdRng);

impl Generator {
    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.0.random_range(0..all.len())].clone()
    }

    fn some<T: Clone>(&mut self, all: &[T]) -> Vec<T> {
        all.iter().filter(|_| self.0.random_bool(0.7)).cloned().collect()
    }

    fn options(&mut self) -> Vec<(&'static str, Value)> {
        let values =
            Vec::from_iter(VALUES.map(Value::from).into_iter().chain([json!(false), json!(3)]));
        self.some(&OPTIONS).into_iter().map(|name| (name, self.pick(&values))).collect()
    }

    /// Returns a `devcontainer-feature.json`. Its variables are not sorted, and use each other.
    fn metadata(&mut self, name: &str) -> String {
        let declared = self.options().into_iter();
        let options =
            Value::from_iter(declared.map(|(name, value)| (name, json!({"default": value}))));
        let variables = ["TWO", "ONE", "THREE"]
            .map(|variable| format!(r#""{variable}": {}"#, json!(self.pick(&VARIABLES))))
            .join(", ");
        format!(
            r#"{{"id": "{name}", "version": "1.0.0", "options": {options},
                "containerEnv": {{{variables}, "PATH": "/opt/{name}:${{PATH}}"}}}}"#
        )
    }

    fn write_feature(&mut self, directory: &Path, name: &str) {
        fs::create_dir_all(directory.join("lib/deep")).unwrap();
        let mut files = vec![
            ("install.sh", PROBE.to_owned()),
            ("devcontainer-feature.json", self.metadata(name)),
            // git keeps no empty directory.
            ("lib/deep/empty", String::new()),
        ];
        files.extend(
            self.some(&FILES).into_iter().map(|path| (path, format!("#!/bin/sh\necho {path}\n"))),
        );
        for (path, content) in files {
            fs::write(directory.join(path), content).unwrap();
            let mode = Permissions::from_mode(self.pick(&[0o600, 0o644, 0o755]));
            fs::set_permissions(directory.join(path), mode).unwrap();
        }
        for (link, target) in self.some(&LINKS) {
            symlink(target, directory.join(link)).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn generated_features_see_what_they_see_under_devcontainer_up() {
    let Some(reference) = tool("node_modules/@devcontainers/cli/devcontainer.js") else { return };
    if !have_privileges() || !have_programs(&["node", "ip", "nsenter"]) {
        return;
    }
    let Some(scene) = Scene::shared() else { return };
    // The reference has a network with nothing but this registry.
    let isolated = Namespace::create();
    let Some(registry) = Registry::start(&[Vec::new(), isolated.prefix()]) else { return };
    scene.site.labels.lock().push(registry.label());
    scene.site.cluster.allow(0, &format!("registry:{}", registry.host()));

    let seed = env::var("KNOT_FEATURES_SEED").map_or(1, |seed| seed.parse::<u64>().unwrap());
    let mut generator = Generator(StdRng::seed_from_u64(seed));
    let home = tempfile::tempdir().unwrap();
    let (home, folder) = (home.path(), home.path().join("app"));
    let metadata = serde_json::from_str(&generator.metadata("published")).unwrap();
    let mut ids = vec![registry.push_feature("published", metadata, PROBE).id];
    for name in ["first", "second"] {
        generator.write_feature(&folder.join(".devcontainer").join(name), name);
        ids.push(format!("./{name}"));
    }
    let features =
        Value::from_iter(ids.into_iter().map(|id| (id, Value::from_iter(generator.options()))));
    let settings =
        json!({"User": generator.pick(&["", "dev"]), "Env": ["PATH=/usr/bin:/bin", "IMAGE=a b"]});
    let image = registry.push_image("features", &[Layer::Base], settings);
    let mut config = json!({
        "image": image,
        "features": features,
        "containerEnv": {"ONLY_LATER": "1"},
        "updateRemoteUserUID": false,
        "userEnvProbe": "none",
    });
    for user in generator.some(&["containerUser", "remoteUser"]) {
        config[user] = json!(generator.pick(&["root", "dev", "1500"]));
    }
    fs::write(folder.join(CONFIG), config.to_string()).unwrap();
    scene.forge.commit(APP, &[("README", "hello\n")]);
    let tree = format!("--work-tree={}", folder.display());
    scene.forge.git(APP, &[&tree, "add", "--all"]);
    scene
        .forge
        .git(APP, &[&tree, "-c", "user.name=a", "-c", "user.email=a@b.invalid", "commit", "-ma"]);
    let space = scene.create();

    // With this file, the reference does not ask its makers for news about Features.
    let cache = home.join("devcontainercli-root");
    fs::create_dir(&cache).unwrap();
    let news = json!({"disallowedFeatures": [], "featureAdvisories": []});
    fs::write(cache.join("control-manifest.json"), news.to_string()).unwrap();
    scene.docker(&["pull", &image]);
    let mut up = on(&isolated.prefix(), "node");
    up.arg(reference).args(["up", "--buildkit", "never", "--workspace-folder"]).arg(&folder);
    up.env("HOME", home).env("TMPDIR", home).env("DOCKER_BUILDKIT", "0");
    let result: Value = serde_json::from_slice(&succeed(&mut up, &[])).unwrap();
    let container = result["containerId"].as_str().unwrap();
    let theirs = scene.docker(&["exec", container, "sh", "-c", REPORT]);
    scene.docker(&["rm", "--force", container]);
    // This image of the reference lacks the registry's label.
    try_docker(None, &["rmi", "dev_container_feature_content_temp"]).ok();

    scene.wait_until_running(&space);
    let ours = scene.shell(&space, REPORT);
    assert_eq!(theirs.matches("--- files\n").count(), 3, "{theirs}");
    assert!(
        ours.trim() == theirs,
        "seed {seed}: {config}\n# knot\n{ours}\n# the reference\n{theirs}"
    );
}
