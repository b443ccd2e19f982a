//! The path of a new user: from an invitation and a link in a README to work that survives a lost disk.

use knot_test_support::{images::Layer, wait::eventually};
use serde_json::json;

use super::{
    checkouts::push,
    scene::{APP, COMPOSE, DEVCONTAINER, DOCKERFILE, HAS_TOOL, INSTALL_TOOL, Scene, TOKEN},
    services::with_compose,
    site::Site,
};
use crate::{api::fixture::PASSWORD, e2e::browser::Browser};

const PSQL: &str = "psql -h db -U postgres -qAtc";

/// Publishes a private repository with a Dockerfile, two Features, a `postCreateCommand` and PostgreSQL.
fn publish(scene: &Scene) {
    let settings = json!({"User": "postgres", "Cmd": ["run-postgres"]});
    let postgres = scene.registry.push_image("postgres", &[Layer::Base, Layer::Postgres], settings);
    let tool = scene.registry.push_feature("tool", json!({}), INSTALL_TOOL);
    let editor =
        scene.registry.push_feature("editor", json!({"containerEnv": {"EDITOR": "vi"}}), "");
    let config = with_compose(json!({
        "features": {tool.id: {}, editor.id: {}},
        "remoteUser": "dev",
        "postCreateCommand": format!("{PSQL} 'create table if not exists notes (note text)'"),
    }));
    let compose = format!(
        "services:
  app:
    build: .
    command: sleep infinity
    volumes: ['..:/workspaces/app:cached']
    network_mode: service:db
  db:
    image: {postgres}
    command: run-postgres -h 0.0.0.0 -c hba_file=/etc/pg_hba.conf
    volumes: ['data:/var/lib/postgresql/data', './pg_hba.conf:/etc/pg_hba.conf:ro']
    healthcheck: {{test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s}}
volumes:
  data:
"
    );
    let dockerfile = format!("FROM {postgres}\nUSER root\nRUN touch /built\n");
    // As under Compose, `db` is not loopback.
    let access = (".devcontainer/pg_hba.conf", "host all all all trust\n");
    scene.commit(&config, &[(COMPOSE, &compose), (DOCKERFILE, &dockerfile), access]);
    scene.forge.protect("team", TOKEN);
}

/// Follows the link, accepts the invitation, enters the token, and uses the terminal.
async fn follow_link(browser: &mut Browser, invitation: &str, link: &str) {
    browser.open(link).await;
    browser.loaded("#sign-in").await;
    browser.open(invitation).await;
    browser.loaded("#repeated").await;
    browser.fill("#password", PASSWORD).await;
    browser.fill("#repeated", PASSWORD).await;
    browser.press_enter().await;

    browser.loaded("#token").await;
    browser.fill("#token", TOKEN).await;
    browser.value("document.querySelector('#server').selectedIndex = 1").await;
    browser.click("form[data-form=create] .primary").await;
    browser.until("location.pathname.endsWith('/terminal')").await;
    let terminal = browser.value("location.origin + location.pathname + '?renderer=dom'").await;
    browser.until("document.documentElement.dataset.state === 'connected'").await;
    browser.open(terminal.as_str().unwrap()).await;
    browser.until("document.documentElement.dataset.state === 'connected'").await;
    browser.type_line("echo work > uncommitted; echo $(id -un) in $PWD").await;
    browser
        .until("document.querySelector('.xterm-rows').innerText.includes('dev in /workspaces/app')")
        .await;
}

#[test]
#[ignore = "slow"]
fn an_invited_user_follows_a_link_pushes_and_continues_after_the_home_is_lost() {
    let Some(mut scene) = Scene::new(Site::machines(2, "docker"), DEVCONTAINER) else { return };
    publish(&scene);
    let cluster = &scene.site.cluster;
    let Some(mut browser) = cluster.block_on(Browser::start()) else { return };
    let invitation = cluster.post(0, "/users", json!({"name": "anna", "roles": ["user"]})).ok();
    let (_, path) =
        invitation["url"].as_str().unwrap().split_once("://").unwrap().1.split_once('/').unwrap();
    let base = format!("http://{}", cluster.http(0));
    let link = format!("{base}/spaces/new?repo={}", scene.forge.url(APP));
    cluster.block_on(follow_link(&mut browser, &format!("{base}/{path}"), &link));
    cluster.block_on(async { drop(browser) });

    let space = cluster.get(0, "/spaces").ok()["spaces"][0]["id"].as_str().unwrap().to_owned();
    let credentials = json!({"user": "anna", "password": PASSWORD, "token_name": "laptop"});
    scene.token =
        cluster.post(0, "/sign-in", credentials).ok()["token"].as_str().unwrap().to_owned();
    scene.adopt(&space);
    assert_eq!(scene.wait_until_saved(&space)["home"], "alpha");
    push(&scene, &space, "first");
    assert_eq!(scene.forge.git(APP, &["log", "-1", "--format=%an"]), "anna");
    scene.shell(&space, &format!("{PSQL} \"insert into notes values ('kept')\""));
    scene.through = 1;
    scene.wait_until_saved(&space);
    scene.knot(&format!("backup now {space}"));

    scene.site_mut().lose_disk(0);
    eventually("the loss", || (scene.space(&space)["home_reachable"] == false).then_some(()));
    scene.knot(&format!("space recover {space}"));
    assert_eq!(scene.wait_until_saved(&space)["home"], "beta");
    let facts =
        format!("{HAS_TOOL}; cat /built uncommitted; echo $EDITOR; {PSQL} 'select * from notes'");
    assert_eq!(scene.shell(&space, &facts), "work\nvi\nkept\n");
    push(&scene, &space, "second");
}
