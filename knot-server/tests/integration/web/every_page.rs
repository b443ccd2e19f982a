//! Every page must pass axe-core in both colour schemes and two widths, work with the
//! keyboard, and keep to its content security policy. Each variant leaves a screenshot.
//!
//! With `KNOT_PAGES=all`, each width has both schemes.

use std::fs;

use knot_test_support::{dev::DevCluster, files::path, programs::knot_server, tools::tool};
use serde_json::json;

use crate::{
    api::{fixture::PASSWORD, service_logs::server_with_service},
    e2e::browser::{Browser, display::TOO_WIDE},
};

/// Collects exceptions, files that do not load, and violations of the policy.
const WATCH: &str = "globalThis.faults = [];
    addEventListener('error', (event) => faults.push(event.message ?? event.target.outerHTML), true);
    addEventListener('unhandledrejection', (event) => faults.push(String(event.reason)));
    addEventListener('securitypolicyviolation', (event) => faults.push(event.violatedDirective));";
const AXE: &str =
    "axe.run({ preload: false, resultTypes: ['violations'] }).then(({ violations }) =>
    violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`))";
const MAX_TAB_STOPS: usize = 90;

/// Returns the widths and colour schemes that this run tests.
fn variants() -> &'static [(u32, &'static str)] {
    match std::env::var("KNOT_PAGES").as_deref() {
        Ok("all") => &[(390, "light"), (390, "dark"), (1440, "dark"), (1440, "light")],
        _ => &[(390, "dark"), (1440, "light")],
    }
}

/// Returns a cluster with something to show on each page.
fn cluster() -> DevCluster {
    let cluster = DevCluster::start(3);
    for template in [
        "name: service\nicon: rust\ndescription: Rust with a build cache\nreadme: Run `cargo test`.\n\
         ports: {web: 8080/http, dns: 53/udp}\nvolumes: {work: /work}\nparameters: {branch: {default: main}}",
        "name: git\nrepositories: [git.example]",
        "name: slow\nicon: go\nstartup_script: echo cloning; exec tail -f /dev/null",
        "name: broken\nicon: python\nstartup_script: echo no such package; exit 3",
    ] {
        cluster.apply(1, &format!("{template}\nplatform: local\n"));
    }
    for command in [
        "space create starting --template slow --server knot-1 --start --wait=false",
        "space create failed --template broken --server knot-1 --start --wait=false",
        "space create stopped --template shell --server knot-3",
        "space create web --template service --server knot-1 --start",
        "space create old --template shell --server knot-1",
        "space delete old",
        "user create anna",
        "secret add work --kind ssh-key --scope git.example/team --scope template:service",
        "secret add deploy --kind ssh-key --scope * --template service",
        "space share web anna",
        "group create team",
        "variable set proxy proxy.example",
    ] {
        cluster.knot(1, command);
    }
    // Its row in the list has several badges.
    cluster.apply(1, "name: former-service\nplatform: local\ngroups: [team]\nretired: true\n");
    cluster
}

struct Inspector {
    browser: Browser,
    axe: String,
    findings: Vec<String>,
}

impl Inspector {
    async fn start() -> Option<Self> {
        let axe = fs::read_to_string(tool("node_modules/axe-core/axe.min.js")?).unwrap();
        let mut browser = Browser::start().await?;
        browser.call("Page.enable", json!({})).await;
        browser.call("Page.addScriptToEvaluateOnNewDocument", json!({"source": WATCH})).await;
        Some(Self { browser, axe, findings: Vec::new() })
    }

    /// Checks the pages with these paths, which white space separates.
    async fn visit(&mut self, cluster: &DevCluster, paths: &str) {
        for path in paths.split_whitespace() {
            self.browser.open(&format!("{}{path}", cluster.url(1))).await;
            self.browser.loaded("main").await;
            let status = "performance.getEntriesByType('navigation')[0].responseStatus";
            let expected = if path == "/nowhere" { 404 } else { 200 };
            assert_eq!(self.browser.value(status).await, expected, "{path}");
            self.check(&format!("page{:.32}", path.replace(['/', '?'], "-"))).await;
            if !self.tab_reaches_the_end().await {
                self.findings.push(format!("{path}: too many tab stops, or a trap"));
            }
        }
    }

    async fn check(&mut self, name: &str) {
        self.browser.value(&self.axe).await;
        for &(width, scheme) in variants() {
            self.browser.set_width(width).await;
            self.browser.set_colours(scheme).await;
            self.browser.screenshot(&format!("{name}.{width}.{scheme}.png")).await;
            let all =
                format!("{AXE}.then((all) => all.concat(faults, {TOO_WIDE} ? 'too wide' : []))");
            for finding in self.browser.value(&all).await.as_array().unwrap() {
                self.findings.push(format!("{name}, {width} px, {scheme}: {finding}"));
            }
        }
    }

    async fn tab_reaches_the_end(&mut self) -> bool {
        self.browser
            .value("globalThis.last = document.body.appendChild(document.createElement('button'))")
            .await;
        for _ in 0..MAX_TAB_STOPS {
            // The editor indents with Tab, except after Escape.
            self.browser.press_keys("Escape Tab").await;
            if self.browser.value("document.activeElement === last").await == true {
                return true;
            }
        }
        false
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn every_page_is_accessible_and_keeps_to_its_policy() {
    let Some(mut inspector) = Inspector::start().await else { return };
    let (mut cluster, store) = (cluster(), tempfile::tempdir().unwrap());
    let invited = cluster.knot(1, &["user", "create", "bert"]);
    let link = invited.split_whitespace().find_map(|word| word.strip_prefix(cluster.url(1)));
    inspector.visit(&cluster, &format!("/sign-in {}", link.unwrap())).await;
    inspector.browser.sign_in(&cluster, cluster.url(1)).await;

    // In a terminal, Tab belongs to the program.
    inspector.browser.open(&format!("{}/spaces/web/terminal", cluster.url(1))).await;
    inspector.browser.loaded("[data-state=connected]").await;
    inspector.check("terminal").await;

    let pages = "
        /spaces/starting /spaces/failed /spaces/new?template=service /spaces/web /spaces/web/logs
        /spaces/new?repo=git.example/team/app&ref=fix /spaces/web/activity /spaces/web/sharing /spaces/web/settings
        /templates /templates/new /templates/new?starter=rust /templates/service /templates/service/file
        /templates/service/spaces /templates/service/history /templates/service/secrets
        /deleted /volumes /variables /servers /servers/knot-2 /write-policy /host-policy /activity
        /users /users/anna /groups /groups/team /roles /providers
        /account /account/secrets /account/second-factor /manual /manual/spaces /nowhere";
    inspector.visit(&cluster, pages).await;
    let consent = format!("/sign-in/command?name=knot&challenge={}", "0".repeat(64));
    inspector.visit(&cluster, &consent).await;
    let (kit, data) = (cluster.directory.path().join("kit"), cluster.data(1));
    let setup = ["backup", "setup", path(store.path()), "--kit", path(&kit), "--data", path(&data)];
    assert!(knot_server(&setup).status.success());
    inspector.visit(&cluster, "/backups /spaces/web/backups /").await;

    inspector.browser.press_keys("^k").await;
    inspector.browser.loaded("[role=option]").await;
    inspector.check("palette").await;
    cluster.kill(3);
    inspector.browser.loaded("#notices [data-status=offline]").await;
    inspector.visit(&cluster, "/?server=knot-3 /servers/knot-3/recover /servers").await;
    inspector.browser.loaded("#last-backup").await;
    inspector
        .browser
        .until("document.querySelector('.zone:last-child').innerText.includes('Has failed')")
        .await;
    assert!(inspector.findings.is_empty(), "{}", inspector.findings.join("\n"));

    let inject = "document.head.append(Object.assign(document.createElement('script'), { text: 'ran = 1' }))";
    inspector.browser.value(inject).await;
    inspector.browser.until("faults.includes('script-src-elem') && !globalThis.ran").await;
}

/// The platform of the cluster above runs no services, so this test has a fake home.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_controls_of_a_service_are_accessible_and_work() {
    let Some(mut inspector) = Inspector::start().await else { return };
    let (server, _, id) = server_with_service().await;
    inspector.browser.sign_in_as(&server.url("/spaces/web"), "root", PASSWORD).await;
    inspector.browser.loaded("#service-db").await;
    inspector.check("services").await;

    inspector.browser.click("#empty-service-db button").await;
    let asks = "document.querySelector('#ask-empty-volumes[open]')?.innerText.includes('db-data')";
    inspector.browser.until(asks).await;
    inspector.check("services-empty").await;
    assert!(server.space(&id).service_restarts.is_empty());
    inspector.browser.click("#ask-empty-volumes [value=go]").await;
    let restarts = "document.querySelector('#service-db').innerText.includes('Restarting')";
    inspector.browser.until(restarts).await;
    assert!(server.space(&id).service_restarts["db"].empties_volumes);

    inspector.browser.open(&server.url("/spaces/web/services/db/logs")).await;
    let shows = "document.querySelector('[data-log]')?.innerText.includes('db: <b>ready</b>')";
    inspector.browser.until(shows).await;
    inspector.check("services-log").await;
    assert!(inspector.findings.is_empty(), "{}", inspector.findings.join("\n"));
}
