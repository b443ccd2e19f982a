//! Containers next to a space: from its template, and from Compose files.

use knot_test_support::{
    images::private, registry::PASSWORD, terminal_user::TerminalUser, wait::eventually,
};
use reqwest::Method;
use serde_json::{Value, json};

use super::{
    checkouts::push,
    scene::{
        APP, COMPOSE, DEVCONTAINER, DOCKERFILE, HAS_TOOL, INSTALL_TOOL, Scene, assert_has,
        omission, problems,
    },
    site::Site,
};
use crate::recovery::volumes::fixture::set_aside;

/// Adds the service `app` of [`COMPOSE`] to a configuration.
pub(super) fn with_compose(mut config: Value) -> Value {
    config["dockerComposeFile"] = json!("compose.yaml");
    config["service"] = json!("app");
    config["workspaceFolder"] = json!("/workspaces/app");
    config
}

/// Returns a Compose file. `app` has this line for its image, and `db` serves the checkout over HTTP.
pub(super) fn compose(app: &str, db_image: &str) -> String {
    format!(
        "services:
  app:
    {app}
    command: sleep infinity
    volumes: ['..:/workspaces/app']
  db:
    image: {db_image}
    command: httpd -f -p 5432 -h /srv
    volumes: ['..:/srv']
    healthcheck: {{test: 'wget -qO- 127.0.0.1:5432/README', interval: 1s}}
    ports: ['5432:5432']
"
    )
}

/// Returns the table of a space's services, with single spaces between its cells.
fn states(scene: &Scene, space: &str) -> String {
    let list = scene.knot(&format!("space services {space}"));
    Vec::from_iter(list.split_whitespace()).join(" ")
}

#[test]
#[ignore = "slow"]
fn two_databases() {
    let Some(scene) = Scene::shared() else { return };
    // This fails unless the service is healthy first.
    let config = with_compose(json!({"onCreateCommand": "wget -qO- db:5432/README"}));
    scene.commit(&config, &[(COMPOSE, &compose(&format!("image: {}", scene.image), &scene.image))]);
    let spaces = [scene.create(), scene.create()];
    for space in &spaces {
        let shown = scene.wait_until_saved(space);
        omission(&shown, "5432");
        let steps = shown["setup"]["steps"].as_array().unwrap();
        assert!(steps.iter().all(|step| step["running"] == false), "a step still runs: {shown}");
        scene.write(space, "owner", space);
    }
    for space in &spaces {
        assert_eq!(scene.shell(space, "wget -qO- db:5432/owner").trim(), space);
    }
}

#[test]
#[ignore = "slow"]
fn the_services_of_a_template_start_in_order_keep_their_volumes_and_stop_with_the_space() {
    let Some(scene) = Scene::new(Site::shared(), "") else { return };
    let image = &scene.image;
    let template = format!(
        "startup_script: wget -qO /tmp/seen cache:6379/starts
services:
  db:
    image: {image}
    command: [sh, -c, 'echo $WORD $(id -un) >> ~/starts; exec httpd -f -p 5432 -h ~']
    environment: {{WORD: '${{{{ .space.name }}}}'}}
    user: dev
    volumes: {{data: /home/dev}}
    health: wget -qO- 127.0.0.1:5432/starts
  cache:
    image: {image}
    command: [sh, -c, 'echo warm; wget -qO /tmp/starts 127.0.0.1:5432/starts && exec httpd -f -p 6379 -h /tmp']
    depends_on: [db]
    health: wget -qO- 127.0.0.1:6379/starts
"
    );
    scene.apply(&template).unwrap();
    scene.forge.commit(APP, &[("README", "hello\n")]);
    scene.add_token();
    let space = scene.create();
    let shown = scene.wait_until_running(&space);
    let start = format!("{} dev\n", shown["name"].as_str().unwrap());
    assert_eq!(scene.shell(&space, "cat /tmp/seen"), start);
    assert_eq!(scene.shell(&space, "pwd; id -un"), "/workspaces/app\ndev\n");
    push(&scene, &space, "first");
    let in_db = |command: &str| scene.knot(&format!("exec {space} --service db -- {command}"));
    assert_has(in_db("env"), &[&format!("WORD={}\n", shown["name"].as_str().unwrap())]);
    assert_eq!(in_db("id -un"), "dev\n");

    scene.knot(&format!("space stop {space}"));
    eventually("the containers to go", || scene.all("container").is_empty().then_some(()));
    scene.knot(&format!("space start {space}"));
    assert_eq!(scene.shell(&space, "wget -qO- db:5432/starts"), start.repeat(2));
    assert_eq!(scene.knot(&format!("logs {space} --service cache --previous")), "warm\n");

    let label = format!("label=knot.service.space={}", shown["id"].as_str().unwrap());
    let cache = scene.docker(&[
        "ps",
        "--quiet",
        "--filter",
        &label,
        "--filter",
        "label=knot.service=cache",
    ]);
    scene.docker(&["kill", cache.trim()]);
    assert_has(scene.wait_for_notice(&space), &["service cache exited with status 137", "restart"]);
    assert_eq!(scene.knot(&format!("logs {space} --service cache")), "warm\n");
    let mut follower =
        TerminalUser::at(&mut scene.command(&["logs", space.as_str(), "--service", "cache", "-f"]));
    follower.sees("warm\r\n");

    // Only the services start again, and the one that has failed gets its name back.
    scene.shell(&space, "touch /tmp/mark");
    in_db("touch /tmp/own");
    let restarted = scene.knot(&format!("space restart {space} --service db"));
    assert!(!restarted.contains("are gone"), "{restarted}");
    assert_eq!(in_db("ls /tmp/own"), "/tmp/own\n");
    scene.knot(&format!("space restart {space} --service cache"));
    assert_eq!(follower.sees("warm\r\n"), "warm\r\n");
    assert_eq!(scene.shell(&space, "rm /tmp/mark; wget -qO- cache:6379/starts"), start.repeat(3));
    assert_has(states(&scene, &space), &["cache running", "db running"]);
    let shown = scene.knot(&format!("space show {space}"));
    assert!(shown.contains("cache (running), db (running)"), "{shown}");
    let shown = scene.knot(&format!("--json space show {space}"));
    let shown: Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(shown["service_volumes"], json!(["db-data"]));
    let emptied = scene.knot(&format!("space restart {space} --service db --empty-volumes"));
    assert_eq!(scene.space(&space)["generation"], shown["generation"]);
    assert_has(emptied, &["knot backup restore", "restarts the whole space", "are gone in db"]);
    assert_eq!(scene.shell(&space, "wget -qO- db:5432/starts"), start);
}

#[test]
#[ignore = "slow"]
fn root_sees_the_new_files_of_an_emptied_volume() {
    let Some(scene) = Scene::shared() else { return };
    let (space, volume) = empty_under_root(&scene);

    // The backup lacks the volume that the next emptying sets aside, so the restore archives that.
    scene.knot(&format!("backup now {space}"));
    scene.shell(&space, &format!("echo later > /.volumes/{volume}/seed"));
    scene.knot(&format!("space restart {space} --service db --empty-volumes"));
    scene.knot(&format!("backup restore {space}"));
    scene.wait_until_running(&space);
    take_back(&scene, &space, &format!("{volume}-old-3"), &volume);
    assert_eq!(scene.shell(&space, &format!("cat /.volumes/{volume}/seed")), "later\n");
}

#[test]
#[ignore = "slow"]
fn podman_fills_an_emptied_volume_again() {
    let Some(scene) = Scene::new(Site::podman(), DEVCONTAINER) else { return };
    let registry = scene.image.split_once('/').unwrap().0;
    scene.add_secret("registry", registry, PASSWORD, &scene.forge.url(APP));
    empty_under_root(&scene);
}

#[test]
#[ignore = "slow"]
fn the_home_completes_an_emptying_after_its_crash() {
    let Some(mut scene) = Scene::new(Site::docker(1), DEVCONTAINER) else { return };
    let (space, volume) = space_with_rows(&scene);
    scene.shell(&space, &format!("echo old > /.volumes/{volume}/row"));
    let restart = ["space", "restart", space.as_str(), "--service", "db", "--empty-volumes"];
    let mut request = scene.command(&restart).spawn().unwrap();
    eventually("the unused volume", || {
        let volumes = scene.site.cluster.get(0, "/volumes").ok();
        volumes.to_string().contains("-old-1").then_some(())
    });
    scene.site_mut().cluster.kill(0);
    request.kill().ok();
    request.wait().unwrap();
    scene.site_mut().cluster.run(0);
    scene.wait_until_running(&space);
    assert_has(scene.knot(&format!("space show {space}")), &["volumes that no service uses"]);
    let read = format!(
        "cd /.volumes; ls -d {volume}-old-*; cat {volume}-old-1/row; cd {volume}; ls; \
         echo new > row; wget -qO- db:5432/row"
    );
    let files = eventually("the agent", || scene.try_shell(&space, &read).ok());
    assert_eq!(files, format!("{volume}-old-1\nold\nseed\nstarts\nnew\n"));
}

/// Returns a space that runs as root, and the name of a volume that the image of its service `db` fills.
fn space_with_rows(scene: &Scene) -> (String, String) {
    let file = "services:
  app: {image: IMAGE, command: sleep 9999, volumes: ['..:/workspaces/app']}
  db:
    build: .
    user: dev
    volumes: ['rows:/rows']
    command: [sh, -c, 'echo start >> /rows/starts; exec httpd -f -p 5432 -h /rows']
    healthcheck: {test: 'wget -qO- 127.0.0.1:5432/starts', interval: 1s}
volumes: {rows: {}}
";
    let image = format!(
        "FROM {}\nRUN mkdir /rows && echo 1 > /rows/seed && chown dev /rows\n",
        scene.image
    );
    let files = [(COMPOSE, &*file.replace("IMAGE", &scene.image)), (DOCKERFILE, &*image)];
    scene.commit(&with_compose(json!({"remoteUser": "root"})), &files);
    let space = scene.create_saved();
    let volume = scene.shell(&space, "ls /.volumes | grep rows");
    (space, volume.trim().to_owned())
}

/// Gives the volume `to` the newest files that were set aside under the name `old`.
pub(super) fn take_back(scene: &Scene, space: &str, old: &str, to: &str) {
    let found = eventually("the set", || {
        let list = scene.site.cluster.get(0, &format!("/spaces/{space}/backups")).ok();
        set_aside(&list).into_iter().find(|one| one["name"] == old)
    });
    let id = found["set"]["id"].as_str().unwrap();
    scene.knot(&format!("backup restore {space} --backup {id} --volume {old}={to}"));
}

/// Empties a volume that the image fills, twice, and gets the first files back. Returns the space and the volume.
fn empty_under_root(scene: &Scene) -> (String, String) {
    let (space, volume) = space_with_rows(scene);
    let in_volume = |script: &str| scene.shell(&space, &format!("cd /.volumes/{volume}; {script}"));
    for (round, number) in [("first", 1), ("second", 2)] {
        in_volume(&format!(
            "mkdir {round}; head -c 20000000 /dev/urandom > {round}/a; echo 2 > seed"
        ));
        let said = scene.knot(&format!("space restart {space} --service db --empty-volumes"));
        assert_has(said, &["The whole space has restarted", &format!(" {volume}-old-{number}=")]);
        assert_eq!(in_volume("ls; cat seed starts"), "seed\nstarts\n1\nstart\n");
        assert_eq!(in_volume("echo new > row; wget -qO- db:5432/row"), "new\n");
    }

    take_back(scene, &space, &format!("{volume}-old-1"), &volume);
    scene.wait_until_running(&space);
    assert_eq!(in_volume("ls; cat seed; wc -c < first/a"), "first\nseed\nstarts\n2\n20000000\n");
    (space, volume)
}

#[test]
#[ignore = "slow"]
fn a_service_restarts_in_its_container_with_current_addresses_and_binds() {
    let Some(scene) = Scene::shared() else { return };
    let file = "services:
  app: {image: IMAGE, command: sleep 9999, volumes: ['..:/workspaces/app']}
  web:
    image: IMAGE
    user: dev
    volumes: ['../public:/srv']
    command: [sh, -c, 'grep -w late /etc/hosts >> /tmp/starts; echo began; exec httpd -f -p 8080 -h /srv']
  late: {image: IMAGE, depends_on: [web], command: httpd -f -p 7000}
  guest:
    image: IMAGE
    network_mode: service:web
    command: [sh, -c, 'echo run >> /tmp/runs; exec httpd -f -p 7001 -h /tmp']
";
    let file = file.replace("IMAGE", &scene.image);
    scene.commit(&with_compose(json!({})), &[(COMPOSE, &file), ("public/page", "old\n")]);
    let space = scene.create_saved();
    let serves = |address: &str, expected: &str| {
        let read = format!("wget -qO- {address} || true");
        eventually(address, || (scene.shell(&space, &read) == expected).then_some(()));
    };
    serves("web:8080/page", "old\n");
    scene.shell(&space, "rm -r public; mkdir public; echo new > public/page");

    scene.knot(&format!("space restart {space} --service web"));
    serves("web:8080/page", "new\n");
    serves("web:7001/runs", "run\nrun\n");
    let starts = scene.knot(&format!("exec {space} --service web -- cat /tmp/starts"));
    assert_eq!(
        starts,
        format!("255.255.255.255\tlate\n{}", scene.shell(&space, "grep -w late /etc/hosts"))
    );
    assert_eq!(scene.knot(&format!("logs {space} --service web")), "began\nbegan\n");
}

#[test]
#[ignore = "slow"]
fn a_missing_program_fails_the_start_and_the_restart_of_its_service() {
    let Some(scene) = Scene::shared() else { return };
    let file = "services:
  app: {image: IMAGE, command: sleep 9999, volumes: ['..:/workspaces/app']}
  typo: {image: IMAGE, command: htpd -f}
";
    scene.commit(&with_compose(json!({})), &[(COMPOSE, &file.replace("IMAGE", &scene.image))]);
    let space = scene.create();
    let cause = "cannot run `htpd`";
    let shown = scene.wait_until(&space, "the space to run", |_| true);
    assert_has(problems(&shown), &["service typo", cause]);
    let restart = ["space", "restart", space.as_str(), "--service", "typo"];
    let output = scene.command(&restart).output().unwrap();
    assert!(!output.status.success(), "{output:?}");
    assert_has(String::from_utf8_lossy(&output.stderr), &[cause]);
}

#[test]
#[ignore = "slow"]
fn a_restart_of_a_service_shows_current_states() {
    let Some(scene) = Scene::new(Site::shared(), "") else { return };
    let service = format!("{{image: {}, command: [httpd, -f, -p, PORT]}}", scene.image);
    let [db, cache] = ["'5432'", "'6379'"].map(|port| service.replace("PORT", port));
    scene.apply(&format!("services: {{db: {db}, cache: {cache}}}\n")).unwrap();
    scene.forge.commit(APP, &[("README", "hello\n")]);
    let space = scene.create();
    let id = scene.wait_until_running(&space)["id"].as_str().unwrap().to_owned();

    let (of_space, cache) = (format!("label=knot.service.space={id}"), "label=knot.service=cache");
    let cache = scene.docker(&["ps", "--quiet", "--filter", &of_space, "--filter", cache]);
    scene.docker(&["kill", cache.trim()]);
    scene.knot(&format!("space restart {space} --service db"));
    assert_has(states(&scene, &space), &["cache failed", "db running"]);
}

#[test]
#[ignore = "slow"]
fn a_restarted_service_has_todays_secrets_and_the_applied_settings() {
    let Some(scene) = Scene::shared() else { return };
    let apply = |revision: &str| {
        let image = &scene.image;
        let cache = format!(
            "image: {image}, command: [httpd, -f, -p, '6379'], environment: {{WORD: {revision}}}"
        );
        scene.apply(&format!("{DEVCONTAINER}services: {{cache: {{{cache}}}}}\n")).unwrap();
    };
    apply("applied");
    let file = "services:
  app: {image: IMAGE, command: sleep 9999, volumes: ['..:/workspaces/app']}
  db:
    image: IMAGE
    environment: {WORD: '${WORD:-none}'}
    command: [sh, -c, 'echo word=$$WORD.; exec httpd -f -p 5432']
  strict: {image: IMAGE, command: [sh, -c, 'exec httpd -f -p 7000', '${WORD:?is needed}']}
";
    scene.commit(&with_compose(json!({})), &[(COMPOSE, &file.replace("IMAGE", &scene.image))]);
    let scope = scene.forge.url("team");
    let secret = scene.add_secret("variable", "WORD", "first-secret", &scope);
    let space = scene.create_saved();
    let generation = scene.space(&space)["generation"].clone();
    let restart = |service: &str| format!("space restart {space} --service {service}");
    let read = |service: &str| format!("exec {space} --service {service} -- env");
    let restarts_with = |service: &str, word: &str| {
        scene.knot(&restart(service));
        assert_has(scene.knot(&read(service)), &[&format!("WORD={word}\n")]);
    };
    let route = format!("/me/secrets/{}", secret["id"].as_str().unwrap());
    let send = |method: Method, body: Option<Value>| {
        scene.site.cluster.try_request(scene.through, method, &route, body).unwrap().ok();
    };

    // A reader from before the change must not see the new value.
    let mut follower =
        TerminalUser::at(&mut scene.command(&["logs", space.as_str(), "--service", "db", "-f"]));
    follower.sees("word=***.");
    send(Method::PATCH, Some(json!({"value": "second-secret"})));
    assert_has(scene.knot(&restart("db")), &["files outside volumes are gone in db"]);
    assert_has(scene.knot(&read("db")), &["WORD=second-secret\n"]);
    follower.sees("word=***.");

    apply("newer");
    scene.write(&space, COMPOSE, "services: [");
    restarts_with("cache", "applied");
    restarts_with("db", "second-secret");

    let other = scene.with_token(&scene.site.cluster.token_of_admin(scene.through, &scene.name));
    scene.knot(&format!("space share {space} {}", scene.name));
    restarts_with("db", "none");
    assert_has(scene.try_knot(&restart("strict")).unwrap_err(), &["service strict cannot start"]);
    scene.knot(&read("strict"));
    scene.knot(&format!("space consent {space}"));
    restarts_with("db", "second-secret");

    send(Method::DELETE, None);
    assert_eq!(scene.knot(&format!("logs {space} --service db")), "word=***.\n");
    restarts_with("db", "none");

    scene.add_secret("variable", "WORD", "third-secret", &scope);
    restarts_with("db", "third-secret");
    assert_eq!(scene.space(&space)["generation"], generation);
    scene.knot(&format!("space give {space} {}", scene.name));
    other.knot(&format!("space accept {space}"));
    let environment = eventually("the service", || other.try_knot(&read("db")).ok());
    assert_has(environment, &["WORD=none\n"]);
}

#[test]
#[ignore = "slow"]
fn a_service_has_the_checks_of_a_template_and_a_missing_program_fails_at_once() {
    let Some(scene) = Scene::new(Site::shared(), "") else { return };
    let image = &scene.image;
    // Each service starts only if the one before it already listens.
    let service = |before: &str, port: u16, health: &str| {
        format!(
            "image: {image}, user: dev, health: '{health}', command: [sh, -c, '{before} && sleep 1 && \
             echo {port} > /tmp/port && exec httpd -f -p {port} -h /tmp']"
        )
    };
    let template = format!(
        "startup_script: wget -qO /tmp/seen c:7003/port
services:
  a: {{{}}}
  b: {{{}, depends_on: {{a: {{condition: service_healthy}}}}}}
  c: {{{}, depends_on: b}}
  d: {{{}}}
",
        service("true", 7001, "tcp:7001"),
        service("wget -qO- a:7001/port", 7002, "http://localhost:7002/port"),
        service("wget -qO- b:7002/port", 7003, "exec:wget -qO- c:7003/port"),
        service("true", 7004, "pg_isready -q"),
    );
    scene.apply(&template).unwrap();
    scene.forge.commit(APP, &[("README", "hello\n")]);
    scene.add_token();
    let space = scene.create();
    let problems = problems(&scene.wait_until(&space, "the space to run", |_| true));
    assert_has(&problems, &["service d lacks the program", "pg_isready: not found"]);
    assert_eq!(problems.lines().count(), 1, "{problems}");
    assert_eq!(scene.shell(&space, "cat /tmp/seen"), "7003\n");
    assert_has(scene.knot(&format!("space logs {space} --provision")), &["-c pg_isready -q"]);
}

#[test]
#[ignore = "slow"]
fn podman_runs_a_dockerfile_a_feature_and_a_service_from_a_private_registry() {
    let Some(scene) = Scene::new(Site::podman(), DEVCONTAINER) else { return };
    scene.add_secret(
        "registry",
        scene.image.split_once('/').unwrap().0,
        PASSWORD,
        &scene.forge.url(APP),
    );
    let feature = private(&scene.registry.push_feature("tool", json!({}), INSTALL_TOOL).id);
    let config = with_compose(json!({
        "features": {feature: {}},
        "remoteUser": "dev",
        "postCreateCommand": "wget -qO- db:5432/README >> /tmp/created",
    }));
    scene.commit(
        &config,
        &[
            (COMPOSE, &compose("build: .", &scene.image)),
            (DOCKERFILE, &format!("FROM {}\nCOPY data /\nRUN echo built >> /data; ls /sys/class/net > /interfaces\n", scene.image)),
            (".devcontainer/data", "copied\n"),
        ],
    );
    scene.add_token();
    let space = scene.create_saved();
    scene.knot(&format!("space restart {space}"));
    scene.wait_for_step(&space, "services");
    let facts = format!("{HAS_TOOL}; id -un; cat /data /tmp/created; wget -qO- db:5432/README");
    assert_eq!(scene.shell(&space, &facts), "dev\ncopied\nbuilt\nhello\nhello\n");
    assert_eq!(scene.shell(&space, "cat /interfaces"), scene.shell(&space, "ls /sys/class/net"));
    push(&scene, &space, "first");
    scene.knot(&format!("space delete {space}"));
}

#[test]
#[ignore = "slow"]
fn a_service_gets_its_memory_and_the_space_names_an_exceeded_limit() {
    let Some(scene) = Scene::shared() else { return };
    scene.apply(&format!("{DEVCONTAINER}\nmemory: 512m\n")).unwrap();
    // Without a request, each service would get 128 MiB.
    let file = "services:
  app:
    image: IMAGE
    command: sleep 9999
    depends_on:
      large: {condition: service_completed_successfully}
      small: {condition: service_completed_successfully}
  large: {image: IMAGE, mem_limit: 256m, shm_size: 200m, command: dd if=/dev/zero of=/dev/shm/a bs=1M count=150}
  small: {image: IMAGE, mem_limit: 32m, command: dd if=/dev/zero of=/dev/null bs=150M count=1}
";
    scene.commit(&with_compose(json!({})), &[(COMPOSE, &file.replace("IMAGE", &scene.image))]);
    let space = scene.create();
    let problems = problems(&scene.wait_until(&space, "the space to run", |_| true));
    assert_has(&problems, &["service small", "exceeded its 32 MiB of memory", "`mem_limit`"]);
    assert!(!problems.contains("service large"), "{problems}");
}
