//! What a `devcontainer.json` with an image makes of a space, and where secrets must not end up.

use std::{fs, process::Command};

use knot_test_support::{commands::stdout, images::Layer, wait::eventually};
use serde_json::{Value, json};

use super::{
    checkouts::push,
    scene::{APP, CONFIG, DEVCONTAINER, HAS_TOOL, INSTALL_TOOL, Scene, TOKEN, assert_has},
    site::Site,
};
use crate::machine::fixture::{ssh, ssh_agent, write_client};

/// Returns a command that appends a word and its user to `/tmp/order`.
fn note(word: &str) -> String {
    format!("echo {word} $(id -un) >> /tmp/order")
}

#[test]
fn a_configuration_sets_the_user_the_variables_the_commands_and_the_ports() {
    let Some(scene) = Scene::new(Site::shared(), &format!("{DEVCONTAINER}any_port: true\n")) else {
        return;
    };
    let metadata = json!([{"remoteUser": "dev", "onCreateCommand": note("label"), "containerEnv": {"A": "label", "B": "label"}}]);
    let settings = json!({"Env": ["PATH=/opt/bin:/usr/local/bin:/usr/bin:/bin"], "Labels": {"devcontainer.metadata": metadata.to_string()}});
    let config = json!({
        "image": scene.registry.push_image("labelled", &[Layer::Base], settings),
        "workspaceFolder": "/workspaces/app/src",
        "containerEnv": {"B": "file", "FOLDER": "${containerWorkspaceFolder}"},
        "remoteEnv": {"PATH": "${containerEnv:PATH}:/extra", "KEY": "${localEnv:CONFIGURED_KEY}"},
        "mounts": ["source=history,target=/history,type=volume"],
        "initializeCommand": "echo initialised > initialised",
        "onCreateCommand": note("onCreate"),
        "updateContentCommand": ["sh", "-c", note("updateContent")],
        "postCreateCommand": {"one": note("postCreate"), "two": "echo it has run in $PWD"},
        "postStartCommand": format!("{}; httpd -p 127.0.0.1:8080", note("postStart")),
        "postAttachCommand": note("postAttach"),
        "forwardPorts": [8080],
        "portsAttributes": {"8080": {"label": "Shop"}},
        "extensions": ["old.name"],
        "secrets": {"CONFIGURED_KEY": {}, "MISSING_KEY": {}},
    });
    let text = format!("// A comment\n{},}}", config.to_string().strip_suffix('}').unwrap());
    scene.forge.commit(APP, &[(CONFIG, &text), ("src/index.html", "the shop\n")]);
    scene.add_secret("variable", "CONFIGURED_KEY", "granted", &scene.forge.url(APP));
    let space = scene.create_saved();

    let facts = "id; pwd; echo $HOME $A $B $FOLDER $KEY $KNOT_EXTENSIONS; cat ../initialised; touch new ~/new /history/new";
    assert_eq!(
        scene.shell(&space, facts),
        "uid=1500(dev) gid=1500(dev) groups=1500(dev),1600(tools)\n/workspaces/app/src\n\
         /home/dev label file /workspaces/app/src granted old.name\ninitialised\n"
    );
    let path = scene.shell(&space, "printf %s $PATH");
    assert!(path.contains("/opt/bin:") && path.contains(":/extra"), "{path}");
    let page = eventually("the port", || scene.try_shell(&space, "wget -qO- 127.0.0.1:8080").ok());
    assert_eq!(page, "the shop\n");
    assert_has(scene.terminal(&space, "echo $(id -un) in $PWD"), &["dev in /workspaces/app/src"]);
    let order = eventually("postAttachCommand", || {
        Some(scene.shell(&space, "cat /tmp/order")).filter(|order| order.contains("postAttach"))
    });
    assert_eq!(
        order,
        "label dev\nonCreate dev\nupdateContent dev\npostCreate dev\npostStart dev\npostAttach dev\n"
    );

    let repository = &scene.space(&space)["repository"];
    assert_eq!([&repository["user"], &repository["folder"]], ["dev", "/workspaces/app/src"]);
    assert_eq!(repository["missing_secrets"], json!(["MISSING_KEY"]));
    assert_has(&repository["ports"], &["8080", "Shop"]);
    assert_has(scene.knot(&format!("port list {space}")), &["8080"]);
    let log = "[postCreateCommand] it has run in /workspaces/app/src";
    eventually("the log", || {
        scene.knot(&format!("space logs {space}")).contains(log).then_some(())
    });
    check_ssh(&scene, &space);

    scene.knot(&format!("space restart {space}"));
    scene.shell(&space, "test -O new; test -O ~/new; test -O /history/new");
}

/// Checks that SFTP and a forwarded agent belong to `dev`.
fn check_ssh(scene: &Scene, space: &str) {
    let directory = &scene.site.path(&format!("{}-ssh", scene.name));
    fs::create_dir(directory).unwrap();
    let servers = scene.site.cluster.get(0, "/servers").ok();
    let port = servers["servers"][0]["ssh"].as_str().unwrap().rsplit(':').next().unwrap();
    let key = write_client(directory, &format!("Host alpha\n  Port {port}\n"));
    scene.knot(&format!("key add {}", key.display()));
    let target = format!("{}@alpha", scene.space(space)["name"].as_str().unwrap());

    fs::write(directory.join("batch"), "put batch uploaded\n-put batch /etc/uploaded\n").unwrap();
    stdout(
        Command::new("sftp")
            .args(["-F", "ssh_config", "-b", "batch", &target])
            .current_dir(directory),
    );
    assert_eq!(scene.shell(space, "stat -c %U ~/uploaded; test ! -e /etc/uploaded"), "dev\n");

    let _agent = ssh_agent(directory);
    scene.forge.authorise(&fs::read_to_string(key).unwrap());
    let mut forwarding = ssh(directory, &["-A"], &target);
    forwarding.env("SSH_AUTH_SOCK", directory.join("agent"));
    let output =
        stdout(forwarding.arg(format!("id -un; git ls-remote {}", scene.forge.ssh_url(APP))));
    assert_has(output, &["dev\n", "refs/heads/main"]);
}

#[test]
#[ignore = "slow"]
fn created_once() {
    let Some(scene) = Scene::shared() else { return };
    let config = json!({
        "image": scene.image,
        "postCreateCommand": format!("{INSTALL_TOOL} && {}", scene.forge.signal("created")),
        "postStartCommand": format!("{}; exec sleep infinity", scene.forge.signal("started")),
    });
    scene.commit(&config, &[]);
    let space = scene.create_saved();
    for starts in 1..=2 {
        scene.forge.wait_for("started", starts);
        scene.knot(&format!("space restart {space}"));
        scene.shell(&space, HAS_TOOL);
    }
    scene.forge.wait_for("started", 3);
    assert_eq!(["created", "started"].map(|name| scene.forge.requests(name).len()), [1, 3]);
}

#[test]
#[ignore = "slow"]
fn a_failed_creation_command_skips_the_later_ones_and_is_repeated_at_the_next_start() {
    let Some(scene) = Scene::shared() else { return };
    let config = json!({"image": scene.image, "onCreateCommand": "cat mended", "postCreateCommand": INSTALL_TOOL});
    scene.commit(&config, &[]);
    let space = scene.create();
    assert_has(scene.wait_for_notice(&space), &["onCreateCommand"]);
    scene.try_shell(&space, HAS_TOOL).unwrap_err();
    scene.terminal(&space, "touch mended");
    scene.knot(&format!("space restart {space}"));
    scene.wait_until_saved(&space);
    scene.shell(&space, HAS_TOOL);
}

#[test]
#[ignore = "slow"]
fn a_script_can_wait_for_a_late_command_and_learns_of_its_failure() {
    let Some(scene) = Scene::shared() else { return };
    let config = json!({
        "image": scene.image,
        "postCreateCommand": "until [ -s code ]; do sleep 0.1; done; exit $(cat code)",
        "postStartCommand": "exec sleep infinity",
    });
    scene.commit(&config, &[]);
    let space = scene.create();
    assert_has(scene.knot(&format!("space start {space}")), &["Still running", "--wait=setup"]);
    scene.shell(&space, "echo 7 >code");
    let failed = scene.try_knot(&format!("space restart {space} --wait=setup")).unwrap_err();
    assert_has(failed, &["its set-up has failed: postCreateCommand"]);
    scene.shell(&space, "echo 0 >code");
    scene.knot(&format!("space restart {space} --wait=setup"));
}

#[test]
#[ignore = "slow"]
fn no_secret_is_in_a_volume_a_saved_image_or_a_backup() {
    const VARIABLE: &str = "variable-7be1a90c53d8";
    /// A value that is written on purpose. It shows that each search works.
    const VISIBLE: &str = "visible-c04d2e6f18a3";
    let Some(scene) = Scene::shared() else { return };
    let config = json!({
        "image": scene.image,
        "remoteUser": "dev",
        "containerEnv": {"COPY": "${localEnv:STORED_KEY}"},
        "postCreateCommand": format!("git fetch && echo {VISIBLE} | tee ~/visible visible /tmp/visible"),
    });
    scene.commit(&config, &[]);
    scene.add_token();
    scene.add_secret("variable", "STORED_KEY", VARIABLE, &scene.forge.url(APP));
    let space = scene.create_saved();
    push(&scene, &space, "first");
    assert_eq!(scene.shell(&space, "echo $STORED_KEY $COPY"), format!("{VARIABLE} {VARIABLE}\n"));

    let search = |source: String| {
        let script =
            format!("{source} | grep -aoF -e {TOKEN} -e {VARIABLE} -e {VISIBLE} | sort -u");
        assert_eq!(stdout(Command::new("sh").args(["-c", &script])).trim(), VISIBLE, "{source}");
    };
    let search_volumes = || {
        let mounts =
            scene.docker(&["inspect", "--format={{json .Mounts}}", &scene.container(&space)]);
        let mounts: Vec<Value> = serde_json::from_str(&mounts).unwrap();
        let writable = mounts.iter().filter(|mount| mount["RW"] == true);
        let directories: Vec<_> = writable.map(|mount| mount["Source"].to_string()).collect();
        assert_eq!(directories.len(), 2, "{mounts:?}");
        directories.iter().for_each(|directory| search(format!("tar -c -C {directory} .")));
        directories
    };
    let original = search_volumes();
    search(format!("docker save {}", scene.own_images().join(" ")));

    // Backups are encrypted, so search what one of them restores.
    scene.knot(&format!("backup now {space}"));
    scene.knot(&format!("backup restore {space}"));
    assert!(search_volumes().iter().all(|restored| !original.contains(restored)));
}
