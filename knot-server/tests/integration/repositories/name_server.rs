//! Programs that ask a name server find the services of a Compose file, on each engine and network. nginx judges.

use std::fs;

use knot_test_support::{
    daemon::Daemon,
    files::path,
    images::{Layer, private},
    registry::PASSWORD,
    wait::eventually,
};
use serde_json::json;
use tempfile::NamedTempFile;

use super::{
    scene::{APP, COMPOSE, DEVCONTAINER, Scene},
    services::with_compose,
    site::Site,
};

const PROJECT: &str = "
services:
  app: {image: IMAGE, command: sh -c 'echo app > /tmp/name; exec httpd -fp 8000 -h /tmp'}
  test_db:
    image: IMAGE
    command: sh -c 'echo db > /tmp/name; exec httpd -fp 8001 -h /tmp'
    networks: {default: {aliases: [db.internal]}}
  proxy: {image: IMAGE, user: dev, command: sh /proxy.sh, volumes: ['../proxy.sh:/proxy.sh:ro']}
";
/// A service that needs the port of name servers.
const ON_PORT_53: &str = "  dns:
    image: IMAGE
    command: sh -c 'echo dns > /tmp/name; exec httpd -fp 53 -h /tmp'
    expose: [53/udp]
";
/// Passes `/HOST:PORT` on. One port asks Docker's address, and the other all servers that it has found at its start.
const PROXY: &str = r#"cd /tmp
server() { echo "server { listen $1; resolver $2; location ~ ^/(.*) { proxy_pass http://\$1/name; } }"; }
{
    echo 'daemon off; pid /tmp/pid; events {} http { access_log off;'
    for kind in client_body proxy fastcgi uwsgi scgi; do echo "${kind}_temp_path /tmp;"; done
    server 8080 127.0.0.11
    server 8081 "$(sed -n 's/^nameserver//p' /etc/resolv.conf)"
    echo '}'
} >nginx.conf
exec nginx -e stderr -c /tmp/nginx.conf
"#;
const ASK: &str = "for port in 8080 8081; do
  for to in app:8000 test_db:8001 DB.internal:8001; do wget -Y off -qO- proxy:$port/$to; done
done
nslookup -type=a test_db. | grep -c '^Name:'";

fn push_image(scene: &Scene) -> String {
    scene.registry.push_image("nginx", &[Layer::Base, Layer::Nginx], json!({}))
}

fn registry_of(image: &str) -> &str {
    image.split_once('/').unwrap().0
}

/// Plays on a template with these lines.
fn play(scene: &Scene, image: &str, lines: &str) {
    scene.apply(&format!("{DEVCONTAINER}{lines}")).unwrap();
    let has_addresses = !lines.contains("outgoing");
    let compose = [PROJECT, if has_addresses { ON_PORT_53 } else { "" }].concat();
    let files = [(COMPOSE, &*compose.replace("IMAGE", image)), ("proxy.sh", PROXY)];
    scene.commit(&with_compose(json!({})), &files);
    let space = scene.create_saved();
    let ask = |script: &str| {
        let answer = || scene.try_shell(&space, script).inspect_err(|why| println!("{why}")).ok();
        eventually("the proxy", answer)
    };
    for restarted in ["test_db", "proxy"] {
        assert_eq!(ask(ASK), "app\ndb\ndb\napp\ndb\ndb\n1\n");
        scene.knot(&format!("space restart {space} --service {restarted}"));
    }
    assert_eq!(ask("wget -Y off -qO- proxy:8081/app:8000"), "app\n");
    if has_addresses {
        assert_eq!(ask("wget -Y off -qO- proxy:8081/dns:53"), "dns\n");
    }
}

#[test]
#[ignore = "slow"]
fn in_systems_behind_a_gate_and_on_the_default_network() {
    // `outgoing` cannot name a registry on `localhost`.
    let hosts = NamedTempFile::new().unwrap();
    fs::write(&hosts, "127.0.0.1 localhost registry.test\n").unwrap();
    let site = Site::machines_with(1, "docker", |mut prefix| {
        let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        let enter =
            ["unshare", "--mount", "--propagation=slave", "sh", "-c", script, path(hosts.path())];
        prefix.extend(enter.map(str::to_owned));
        Daemon::start(prefix)
    });
    let Some(scene) = Scene::new(site, "") else { return };
    let image = push_image(&scene).replace("localhost", "registry.test");
    let (url, registry) = (scene.forge.url(APP), registry_of(&image));
    scene.site.cluster.allow(0, &format!("registry:{registry}"));
    scene.site.cluster.allow(0, "network:bridge");
    let forge = url.split('/').nth(2).unwrap();
    play(&scene, &image, &format!("persist: all\noutgoing: ['{forge}', '{registry}']\n"));
    play(&scene, &image, "persist: all\nnetwork: bridge\n");
}

#[test]
#[ignore = "slow"]
fn on_podman() {
    let Some(scene) = Scene::new(Site::podman(), "") else { return };
    let image = private(&push_image(&scene));
    scene.add_secret("registry", registry_of(&image), PASSWORD, &scene.forge.url(APP));
    play(&scene, &image, "");
}
