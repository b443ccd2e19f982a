//! Features from registries and from the repository.

mod reference;

use std::net::Ipv4Addr;

use knot_test_support::{forge::Forge, images::Layer};
use serde_json::json;

use super::scene::{CONFIG, DOCKERFILE, Scene, assert_has, omission};

const LOCK: &str = ".devcontainer/devcontainer-lock.json";

#[test]
#[ignore = "slow"]
fn features_are_installed_in_order_with_their_options_and_once_for_two_spaces() {
    let Some(scene) = Scene::shared() else { return };
    let log = |text: &str| format!("echo \"{text}\" >> /installed");
    let zlib = scene.registry.push_feature(
        "zlib",
        json!({"containerEnv": {"PATH": "/opt/zlib:${PATH}"}}),
        &format!("{}; {}", log("zlib as $(id -un)"), scene.forge.signal("installed")),
    );
    let metadata = json!({
        "dependsOn": {&zlib.id: {}},
        "options": {"version": {"type": "string", "default": "1"}, "with-docs": {"type": "boolean", "default": true}},
        "postCreateCommand": "echo feature >> ~/hooks",
    });
    let compiler = scene.registry.push_feature(
        "compiler",
        metadata,
        &log("compiler $VERSION $WITH_DOCS ${PATH%%:*}"),
    );
    let metadata = json!({"installsAfter": [compiler.id.strip_suffix(":1")]});
    let addon = scene.registry.push_feature(
        "addon",
        metadata,
        &log("addon for $_REMOTE_USER in $_REMOTE_USER_HOME"),
    );
    let metadata =
        json!({"id": "own", "version": "1.0.0", "installsAfter": [addon.id.strip_suffix(":1")]});
    // The host policy does not allow this name of the same registry.
    let forbidden = addon.id.replace("localhost", "127.0.0.1");
    let config = json!({
        "image": scene.image,
        "remoteUser": "dev",
        "features": {"./own": {}, &addon.id: {}, &compiler.id: {"version": "2 $(id)"}, &forbidden: {}},
        "postCreateCommand": "echo file >> ~/hooks",
    });
    let install = format!("#!/bin/sh\n{}\n", log("own with $(cat data)"));
    scene.commit(
        &config,
        &[
            (".devcontainer/own/devcontainer-feature.json", &metadata.to_string()),
            (".devcontainer/own/install.sh", &install),
            (".devcontainer/own/data", "its files"),
        ],
    );
    for _ in 0..2 {
        let space = scene.create_saved();
        assert_eq!(
            scene.shell(&space, "cat /installed ~/hooks"),
            "zlib as root\ncompiler 2 $(id) true /opt/zlib\naddon for dev in /home/dev\nown with its files\nfeature\nfile\n"
        );
        assert_has(scene.shell(&space, "echo $PATH"), &["/opt/zlib:"]);
        assert_has(&omission(&scene.space(&space), &forbidden)["why"], &["registry:127.0.0.1"]);
    }
    assert_eq!(scene.forge.requests("installed").len(), 1);
}

#[test]
#[ignore = "slow"]
fn sessions_keep_their_user_and_their_path_whatever_the_image_does_at_its_start() {
    let Some(scene) = Scene::shared() else { return };
    let profile = "mkdir /etc/profile.d; echo 'PATH=/usr/bin:$PATH' > /etc/profile.d/00-restore.sh; \
                   echo 'for file in /etc/profile.d/*.sh; do . $file; done' > /etc/profile";
    let start = "sed -i s/^dev:x:1500/dev:x:1000/ /etc/passwd; chown -R 1000 /home/dev; rm -rf /tmp/* /dev/shm/* /dev/shm/.[!.]*; \
                 exec sleep 1000";
    let settings = json!({"Cmd": ["sh", "-c", start], "Env": ["PATH=/usr/bin:/bin"]});
    let config = json!({
        "image": scene.registry.push_image("changing", &[Layer::Base], settings),
        "features": {scene.registry.push_feature("profile", json!({}), profile).id: {}},
        "overrideCommand": false,
        "remoteUser": "dev",
        "remoteEnv": {"PATH": "/venv:${containerEnv:PATH}"},
        "customizations": {"tool": {"on": true}},
        "postCreateCommand": "id -u > created",
    });
    scene.commit(&config, &[]);
    let space = scene.create_saved();
    let facts = "id -un; cat created; stat -c %u README $KNOT_SOCKET; grep -c tool $KNOT_CUSTOMIZATIONS; \
                 sh -lc 'echo ${PATH%%:*}'";
    assert_eq!(scene.shell(&space, facts), "dev\n1000\n1000\n1000\n1\n/venv\n");
}

#[test]
#[ignore = "slow"]
fn moved_tag() {
    let Some(scene) = Scene::shared() else { return };
    let publish = |version: &str| {
        scene.registry.push_feature(
            "tool",
            json!({"version": version}),
            &format!("echo {version} > /version"),
        )
    };
    let locked = publish("1.0.0");
    publish("1.1.0");
    let lock = |integrity: &str| {
        let resolved = format!("{}@{}", locked.id.strip_suffix(":1").unwrap(), locked.digest);
        json!({"features": {&locked.id: {"version": "1.0.0", "resolved": resolved, "integrity": integrity}}})
    };
    let config = json!({"image": scene.image, "features": {&locked.id: {}}});
    scene.commit(&config, &[(LOCK, &lock(&locked.digest).to_string())]);
    let space = scene.create_saved();
    assert_eq!(scene.shell(&space, "cat /version; git status --short"), "1.0.0\n");

    // The registry has nothing with this digest.
    scene.write(&space, LOCK, lock(&format!("sha256:{}", "0".repeat(64))));
    scene.rebuild(&space);
    assert_has(scene.wait_for_notice(&space), &["features/tool"]);
    assert_eq!(scene.shell(&space, &format!("cat /version; rm {LOCK}")), "1.0.0\n");

    scene.rebuild(&space);
    assert_eq!(scene.shell(&space, &format!("cat /version; test ! -e {LOCK}")), "1.1.0\n");
}

#[test]
#[ignore = "slow"]
fn inward_redirect() {
    let Some(scene) = Scene::shared() else { return };
    let [Some(registry), Some(inner)] = [(); 2].map(|()| Forge::start(Ipv4Addr::LOCALHOST.into()))
    else {
        return;
    };
    let host = format!("localhost:{}", registry.address.port());
    scene.site.cluster.allow(0, &format!("registry:{host}"));
    let target = inner.url("signal/inner");
    registry.answer("/redirect/", 307, ("location", target.clone()));
    registry.answer(
        "/realm/",
        401,
        ("www-authenticate", format!("Bearer realm=\"{target}\",service=\"s\"")),
    );
    let config = |name: &str| json!({"image": scene.image, "features": {format!("{host}/{name}/tool:1"): {}}});
    scene.commit(
        &config("redirect"),
        &[(DOCKERFILE, &format!("FROM {}\nADD {target} /file\n", scene.image))],
    );
    let space = scene.create();
    assert_has(scene.wait_for_notice(&space), &["redirect/tool"]);

    scene.write(&space, CONFIG, config("realm"));
    scene.rebuild(&space);
    assert_has(scene.wait_for_notice(&space), &["realm/tool"]);

    // The engine would send this request from the host's network. The builder reaches only its own loopback.
    scene.write(&space, CONFIG, json!({"build": {"dockerfile": "Dockerfile"}}));
    scene.rebuild(&space);
    assert_has(scene.wait_for_notice(&space), &["cannot download", "refused"]);

    assert!(["/redirect/", "/realm/"].iter().all(|path| !registry.requests(path).is_empty()));
    assert!(inner.requests("").is_empty(), "{:?}", inner.requests(""));
}
