//! The project's second week, in Chromium: its owner works with services, loses the home, and renames the database.

use knot_test_support::wait::eventually;
use serde_json::{Value, json};

use super::{publish, read, run, start};
use crate::{
    e2e::browser::Browser,
    repositories::scene::{APP, COMPOSE, Scene},
};

const ORDERS: &str = "localhost:8000/api/orders";
const ROWS: &str = "rope:first sail:first";
const LOG: &str = "[data-log]";
const TERMINAL: &str = ".xterm-rows";

#[test]
#[ignore = "run it with `.ci/release second_week`"]
fn rows_outlast_a_lost_home_and_return_after_their_service_is_renamed() {
    let Some(mut scene) = start() else { return };
    publish(&scene);
    commit_branches(&scene);
    let password = scene.site.cluster.servers[0].succeed(&["admin", "anna"]).trim().to_owned();
    let credentials = json!({"user": "anna", "password": password, "token_name": "laptop"});
    let signed_in = scene.site.cluster.post(0, "/sign-in", credentials).ok();
    signed_in["token"].as_str().unwrap().clone_into(&mut scene.token);
    let space = scene.create();
    run(&scene, &format!("space start {space}"));
    // All requests go to the server that is not the home.
    scene.through = 1;
    scene.wait_until_saved(&space);

    let Some(browser) = scene.site.cluster.block_on(Browser::start()) else { return };
    let url = format!("http://{}/spaces/{space}", scene.site.cluster.http(1));
    let mut page = Page { browser, url };
    scene.site.cluster.block_on(page.sign_in(&password));

    restart_the_worker_with_new_code(&scene, &space, &mut page);
    scene.site.cluster.block_on(async {
        page.dump_the_database().await;
        page.switch_the_branch().await;
    });

    scene.knot(&format!("backup now {space}"));
    let before = scene.space(&space);
    scene.site_mut().lose_disk(0);
    scene.site.cluster.block_on(page.press("#continue", "continue"));
    let continued = wait_for_next_start(&scene, &space, &before);
    assert_eq!(continued["home"], "beta");
    assert!(has_service(&continued, "db") && !has_service(&continued, "postgres"), "{continued}");
    wait_for_orders(&scene, &space, ROWS);

    scene.site.cluster.block_on(page.press("#rebuild button", "rebuild"));
    let rebuilt = wait_for_next_start(&scene, &space, &continued);
    assert!(has_service(&rebuilt, "postgres") && !has_service(&rebuilt, "db"), "{rebuilt}");
    wait_for_orders(&scene, &space, "");

    scene.site.cluster.block_on(page.restore_as_suggested());
    wait_for_next_start(&scene, &space, &rebuilt);
    wait_for_orders(&scene, &space, ROWS);
    scene.site.cluster.block_on(async move {
        page.overview().await;
        page.screenshot("rows-back").await;
    });
}

/// Leaves the rows of `db` to its image's `VOLUME`, and commits the branch `rename`, which calls the service `postgres`.
fn commit_branches(scene: &Scene) {
    let original = read(&format!("shop/{COMPOSE}"));
    let main = original.replace("\"rows:/var/lib/postgresql/data\", ", "");
    assert_ne!(main, original);
    scene.forge.commit(APP, &[(COMPOSE, &main)]);
    let variables = ".devcontainer/shop.env";
    let host = read(&format!("shop/{variables}")).replace("=db\n", "=postgres\n");
    let renamed = main.replace(" db:", " postgres:");
    scene.forge.commit_to(APP, "refs/heads/rename", &[(COMPOSE, &renamed), (variables, &host)]);
}

fn restart_the_worker_with_new_code(scene: &Scene, space: &str, page: &mut Page) {
    let cluster = &scene.site.cluster;
    let order =
        |item: &str| scene.shell(space, &format!("wget -qO- --post-data item={item} {ORDERS}"));
    wait_for_orders(scene, space, "");
    order("rope");
    cluster.block_on(async {
        page.open_log_of_worker().await;
        page.shows(LOG, "packed order 1").await;
        page.open_terminal().await;
        let edit = "sed -i 's/packed order/shipped order/' shop/worker.py && mark=$((20 + 22))";
        page.browser.type_line(&format!("{edit}; echo edited $mark")).await;
        page.shows(TERMINAL, "edited 42").await;
        page.press("#restart-service-worker button", "services").await;
    });
    scene.wait_until(space, "the new worker", |shown| {
        let is_new = |one: &Value| one["name"] == "worker" && one["restarts"] == 1;
        services(shown).iter().any(|one| is_new(one) && one["state"] == "running")
    });

    // The open page follows the log.
    cluster.block_on(page.open_log_of_worker());
    order("sail");
    cluster.block_on(async {
        page.shows(LOG, "shipped order 2").await;
        page.screenshot("log").await;
        page.open_terminal().await;
        page.browser.type_line("echo the same shell has $mark").await;
        page.shows(TERMINAL, "the same shell has 42").await;
    });
    wait_for_orders(scene, space, ROWS);
}

/// Waits until a start after that of `before` is set up. Returns the space.
fn wait_for_next_start(scene: &Scene, space: &str, before: &Value) -> Value {
    let is_next = |shown: &Value| shown["generation"] != before["generation"];
    eventually("the next start", || is_next(&scene.space(space)).then_some(()));
    run(scene, &format!("space start {space} --wait=setup"));
    scene.wait_until_running(space)
}

fn wait_for_orders(scene: &Scene, space: &str, expected: &str) {
    eventually(&format!("the orders `{expected}`"), || {
        let found = scene.try_shell(space, &format!("wget -qO- {ORDERS}"));
        println!("orders: {found:?}");
        found.ok().filter(|orders| orders == expected)
    });
}

fn services(space: &Value) -> &[Value] {
    space["setup"]["service_states"].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn has_service(space: &Value, name: &str) -> bool {
    services(space).iter().any(|one| one["name"] == name)
}

/// The pages of the space.
struct Page {
    browser: Browser,
    /// The address of the overview.
    url: String,
}

impl Page {
    async fn sign_in(&mut self, password: &str) {
        self.browser.set_width(1440).await;
        self.browser.sign_in_as(&self.url, "anna", password).await;
    }

    async fn dump_the_database(&mut self) {
        self.overview().await;
        self.browser.click("#service-db a[href$='/terminal']").await;
        self.connected().await;
        self.browser.type_line(r"pg_dump -h /tmp | grep first | tr '\t' ,").await;
        self.shows(TERMINAL, "1,rope,first").await;
        self.shows(TERMINAL, "2,sail,first").await;
        self.screenshot("pg-dump").await;
    }

    async fn switch_the_branch(&mut self) {
        self.open_terminal().await;
        let switch = "git fetch -q origin rename:rename && git switch -q rename";
        self.browser.type_line(&format!("{switch}; echo on $(git branch --show-current)")).await;
        self.shows(TERMINAL, "on rename").await;
        self.overview().await;
        self.shows("#rebuild", "Rebuild available").await;
    }

    /// Reads what the page says about the old rows, and accepts its suggestion. It knows no volume's name.
    async fn restore_as_suggested(&mut self) {
        self.overview().await;
        self.shows("#unused-volumes", "the former files of service db").await;
        let banner = "[...document.querySelectorAll('#unused-volumes .banner')]\
            .find((one) => one.innerText.includes('the former files of service db'))";
        self.screenshot("unused-volume").await;
        let id = self.browser.value(&format!("{banner}.id")).await;
        let id = id.as_str().unwrap().trim_start_matches("unused-");
        self.browser.click(&format!("#unused-{id} a")).await;
        let button = format!("#backup-{id} [data-ask=ask-take-back] button");
        self.browser.loaded(&button).await;
        self.screenshot("set-aside").await;
        self.browser.click(&button).await;
        self.browser.click("#ask-take-back[open] [value=go]").await;
    }

    async fn overview(&mut self) {
        self.browser.open(&self.url).await;
        self.browser.loaded("#space").await;
    }

    /// Presses a button of the overview as soon as it appears, and leaves a screenshot from before.
    async fn press(&mut self, selector: &str, screenshot: &str) {
        self.overview().await;
        self.browser.loaded(selector).await;
        self.screenshot(screenshot).await;
        self.browser.click(selector).await;
    }

    async fn open_log_of_worker(&mut self) {
        self.overview().await;
        self.browser.click("#service-worker a[href$='/logs']").await;
        self.browser.loaded(LOG).await;
    }

    /// Opens the terminal of the space, which is the same one each time.
    async fn open_terminal(&mut self) {
        self.browser.open(&format!("{}/terminal?renderer=dom", self.url)).await;
        self.connected().await;
    }

    async fn connected(&mut self) {
        self.browser.until("document.documentElement.dataset.state === 'connected'").await;
    }

    async fn shows(&mut self, selector: &str, text: &str) {
        let element = format!("document.querySelector({selector:?})");
        self.browser.until(&format!("{element}?.innerText.includes({text:?})")).await;
    }

    async fn screenshot(&mut self, name: &str) {
        self.browser.screenshot(&format!("second-week-{name}.png")).await;
    }
}
