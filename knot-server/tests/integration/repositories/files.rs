//! Files that must outlast a stop, a bind or a prune.

use knot_test_support::{debian::try_docker, images::Layer, wait::eventually};
use serde_json::json;

use super::{
    binds::mounts_parts,
    scene::{COMPOSE, DEVCONTAINER, Scene, assert_has},
    services::with_compose,
    site::Site,
};

/// Makes `docker inspect` print the volumes that a container can write to.
const MOUNTS: &str = "--format={{range .Mounts}}{{if .RW}}{{.Name}} {{end}}{{end}}";

#[test]
#[ignore = "slow"]
fn a_bind_overwrites_no_file() {
    let Some(scene) = Scene::shared() else { return };
    let bind = |name: &str, target: &str| {
        format!("type=bind,source=${{localWorkspaceFolder}}/.devcontainer/{name},target={target}")
    };
    let mounts = [bind("db.yml", "/workspaces/app/db.yml"), bind("bashrc", "/root/.bashrc")];
    let files = [
        (".devcontainer/db.yml", "bound\n"),
        (".devcontainer/bashrc", ""),
        ("db.yml", "tracked\n"),
    ];
    scene.commit(&json!({"image": scene.image, "mounts": mounts}), &files);
    let space = scene.create();
    if mounts_parts(&scene) {
        scene.wait_until_running(&space);
        // Backups read the second path.
        assert_eq!(scene.shell(&space, "cat db.yml /.volumes/checkout/db.yml"), "bound\ntracked\n");
        return;
    }
    assert_has(scene.wait_for_notice(&space), &["/workspaces/app/db.yml"]);
    assert_eq!(scene.shell(&space, "git status --short"), "");
    scene.shell(&space, "echo mine >> db.yml; echo alias >> /root/.bashrc");
    scene.despite_problems(&format!("space restart {space}"));
    assert_eq!(scene.shell(&space, "cat db.yml /root/.bashrc"), "tracked\nmine\nalias\n");
}

#[test]
#[ignore = "slow"]
fn two_databases_on_one_port_keep_their_files_and_their_names() {
    let Some(scene) = Scene::shared() else { return };
    let settings = json!({"Volumes": {"/var/lib/db": {}}, "ExposedPorts": {"5432/tcp": {}}});
    let image = scene.registry.push_image("db", &[Layer::Base], settings);
    let service = |name: &str, directory: &str, volumes: &str| {
        format!(
            "  {name}:
    image: {image}
    command: sh -c 'echo {name} >> {directory}/starts; exec busybox httpd -fp5432 -h {directory}'
    healthcheck: {{test: 'wget -qO- 127.0.0.1:5432/starts', interval: 1s}}
    volumes: [{volumes}]
"
        )
    };
    let compose = format!(
        "services:\n  app: {{image: '{}', volumes: ['../..:/workspaces']}}\n{}{}",
        scene.image,
        service("db", "/var/lib/db", ""),
        service("testdb", "/files", "'./files:/files'"),
    );
    scene.commit(&with_compose(json!({})), &[(COMPOSE, &compose)]);
    let space = scene.create_saved();
    scene.shell(&space, "echo work > ../worktree");
    scene.knot(&format!("space restart {space}"));
    let shown = scene.wait_for_step(&space, "services");
    let read = "cat ../worktree; wget -qO- db:5432/starts; wget -qO- testdb:5432/starts";
    assert_eq!(scene.shell(&space, read), "work\ndb\ndb\ntestdb\ntestdb\n");

    let of_space = format!("--filter=label=knot.service.space={}", shown["id"].as_str().unwrap());
    let db = scene.docker(&["ps", "--quiet", &of_space, "--filter=label=knot.service=db"]);
    scene.docker(&["kill", db.trim()]);
    scene.wait_for_notice(&space);
    scene.shell(&space, "httpd -p 5432 -h . >/dev/null 2>&1; wget -qO- localhost:5432/README");
    scene.try_shell(&space, "wget -qO- db:5432/README").unwrap_err();
}

#[test]
#[ignore = "slow"]
fn pruned_volumes_return_from_the_backup() {
    let Some(scene) = Scene::shared() else { return };
    let image =
        scene.registry.push_image("kept", &[Layer::Base], json!({"Volumes": {"/kept": {}}}));
    scene.commit(&json!({"image": image}), &[]);
    let space = scene.create_saved();
    scene.shell(&space, "echo work > uncommitted; echo row > /kept/table");
    let volumes = scene.docker(&["inspect", MOUNTS, &scene.container(&space)]);
    scene.knot(&format!("space stop {space}"));
    scene.knot(&format!("backup now {space}"));
    for volume in volumes.split_whitespace() {
        // The helper of the backup may still have it.
        let remove = || {
            try_docker(scene.site.engine().as_deref(), &["volume", "rm", "--force", volume]).ok()
        };
        eventually("the removal of a volume", remove);
    }
    scene.knot(&format!("space start {space}"));
    assert_eq!(scene.shell(&space, "cat uncommitted /kept/table"), "work\nrow\n");
    assert_has(scene.knot(&format!("space show {space}")), &["volume checkout had disappeared"]);
}

#[test]
#[ignore = "slow"]
fn a_recovery_on_the_same_engine_restores_volumes_that_are_gone() {
    let Some(mut scene) = Scene::new(Site::docker(2), DEVCONTAINER) else { return };
    scene.commit(&json!({"image": scene.image}), &[]);
    let space = scene.create_saved();
    scene.shell(&space, "echo work > uncommitted");
    scene.knot(&format!("backup now {space}"));
    scene.through = 1;
    eventually("beta to list the backup", || {
        scene.knot(&format!("backup ls {space}")).contains("requested").then_some(())
    });
    scene.site_mut().cluster.kill(0);
    let container = scene.container(&space);
    let volumes = scene.docker(&["inspect", MOUNTS, &container]);
    scene.docker(&["rm", "--force", &container]);
    for volume in volumes.split_whitespace() {
        scene.docker(&["volume", "rm", "--force", volume]);
    }
    scene.knot(&format!("space recover {space} --force"));
    assert_eq!(scene.shell(&space, "cat uncommitted"), "work\n");
}

#[test]
#[ignore = "slow"]
fn a_user_gets_in_to_open_closed_directories() {
    let Some(scene) = Scene::shared() else { return };
    scene.commit(&json!({}), &[]);
    let space = scene.create();
    scene.wait_until_running(&space);
    scene.shell(&space, "chmod 644 . ~");
    assert_has(scene.terminal(&space, "true"), &["Could not chdir to home directory"]);
    assert_eq!(scene.shell(&space, "pwd; chmod 755 ~ /workspaces/app"), "/\n");
    assert_eq!(scene.shell(&space, "cat README"), "hello\n");
}
