//! The addresses and ports of services.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use knot_test_support::{images::Layer, ports::port, wait::eventually};
use serde_json::json;

use super::{
    scene::{APP, COMPOSE, DEVCONTAINER, Scene},
    services::with_compose,
    site::Site,
};
use crate::ssh::client::Piped;

/// Each service serves its name. Most have an image with the ports 3000 and 5432.
const PROJECT: &str = "
x-base: &base
  image: EXPOSING
  command: sh -c 'echo $$NAME > /tmp/name; exec httpd -fp $$DB_PORT -h /tmp'
services:
  app: {image: PLAIN, command: httpd -fp 3000 -h /workspaces/app, volumes: ['..:/workspaces/app']}
  cache: {<<: *base, environment: [NAME=cache, DB_PORT=6380], network_mode: 'service:app'}
  db: {<<: *base, environment: [NAME=db, DB_PORT=5432]}
  inner: {image: PLAIN, command: \"sh -c 'echo inner > /tmp/name; exec httpd -fp 127.0.0.1:7000 -h /tmp'\"}
  pool: {<<: *base, environment: [NAME=pool, DB_PORT=6432], network_mode: 'service:db'}
  test-db: {<<: *base, environment: [NAME=test-db, DB_PORT=5432], restart: unless-stopped}
";
const ASK: &str =
    "for at in db:5432 test-db:5432 db:6432 127.0.0.1:6380; do wget -qO- $at/name; done
    wget -qO- app:3000/README; ! wget -qO- 127.0.0.1:5432/name 2>/dev/null";

/// Returns the last line of a page, through `knot port-forward`.
fn forwarded(scene: &Scene, space: &str, number: u16, path: &str) -> String {
    let local = port();
    let pair = format!("{local}:{number}");
    let mut forward = Piped::start(&mut scene.command(&["port-forward", space, pair.as_str()]));
    assert!(forward.line().starts_with("Forwarding"));
    let mut stream = TcpStream::connect(format!("127.0.0.1:{local}")).unwrap();
    stream.write_all(format!("GET /{path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.lines().last().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn each_name_and_each_forwarded_port_reaches_its_own_service() {
    let Some(scene) = Scene::new(Site::shared(), &format!("any_port: true\n{DEVCONTAINER}")) else {
        return;
    };
    let settings = json!({"ExposedPorts": {"3000/tcp": {}, "5432/tcp": {}}});
    let image = scene.registry.push_image("exposing", &[Layer::Base], settings);
    let compose = PROJECT.replace("EXPOSING", &image).replace("PLAIN", &scene.image);
    let config = with_compose(json!({"forwardPorts": [3000, "test-db:5432"]}));
    scene.commit(&config, &[(COMPOSE, &compose)]);
    let space = scene.create_saved();
    let answers = eventually("all services", || scene.try_shell(&space, ASK).ok());
    assert_eq!(answers, "db\ntest-db\npool\ncache\nhello\n");
    // Nothing declares these ports.
    eventually("the ports of the services", || {
        let list = scene.knot(&format!("port list {space}"));
        (list.contains("6432") && list.contains("7000")).then_some(())
    });
    eventually("the services at shared addresses to have their ports", || {
        let list = scene.knot(&format!("space services {space}"));
        let has = |name: &str, port: &str| {
            list.lines().any(|row| row.starts_with(name) && row.contains(port))
        };
        (has("cache ", "6380") && has("pool ", "6432")).then_some(())
    });
    for (number, path, answer) in [
        (5432, "name", "test-db"),
        (6432, "name", "pool"),
        (7000, "name", "inner"),
        (3000, "README", "hello"),
    ] {
        assert_eq!(forwarded(&scene, &space, number, path), answer);
    }
}

#[test]
#[ignore = "slow"]
fn a_space_without_commands_runs_only_after_the_checks_of_its_services() {
    let Some(scene) = Scene::new(Site::shared(), "") else { return };
    // The check passes at its third run, and only a start that waits runs it at all.
    let template = format!(
        "services:
  db:
    image: {}
    command: [httpd, -fp, '9000', -h, /tmp]
    health: echo try >> /tmp/tries; test $(wc -l < /tmp/tries) = 3
",
        scene.image
    );
    scene.apply(&template).unwrap();
    scene.forge.commit(APP, &[("README", "hello\n")]);
    scene.add_token();
    let space = scene.create();
    scene.wait_until_running(&space);
    assert_eq!(scene.shell(&space, "wget -qO- 127.0.0.1:9000/tries"), "try\n".repeat(3));
}
