//! Tests of pages whose server fails: when they move to another one, and what goes along.

use reqwest::{Method, StatusCode, header};
use rustix::process::Signal;
use serde_json::json;

use super::hosts::{CONNECTED, Hosts};
use crate::{
    api::fixture::{Client, fetch},
    availability::full_disk::SmallDisk,
};

const PREPARED: &str = "document.documentElement.dataset.failover === 'ready'";
const TAKES_KEYS: &str = "document.documentElement.dataset.keys !== 'ignored'";
const MOVE_ON: &str = "import(new URL('failover.js', document.querySelector('script').src)) \
    .then(({ moveOn }) => moveOn())";

#[test]
#[ignore = "slow"]
fn a_terminal_moves_on_with_its_shells_layout_and_keystrokes() {
    let mut hosts = Hosts::start(3);
    let Some(mut browser) = hosts.browser() else { return };
    let page = format!("{}/spaces/{}/terminal", hosts.url(0), hosts.space());
    hosts.cluster.block_on(async {
        browser.open(&page).await;
        browser.until(&format!("{CONNECTED} && {PREPARED}")).await;
        browser.press_alt("KeyT").await;
        browser.press_alt("KeyD").await;
        browser.run_in_pane("n=41; echo bef''ore").await;
        browser.pane_shows("before").await;
        // The page must not leave before the test has typed.
        browser.call("Network.enable", json!({})).await;
        browser.call("Network.setBlockedURLs", json!({"urls": ["*/failover"]})).await;
    });
    hosts.cluster.kill(0);
    hosts.cluster.block_on(async {
        browser.until("document.documentElement.dataset.state === 'lost'").await;
        browser.run_in_pane("n=$((n + 1))").await;
        // Without any server in reach, as when the user's network is down, the page stays.
        assert_eq!(browser.value(MOVE_ON).await, false);
        browser.pane_shows("before").await;

        browser.call("Network.setBlockedURLs", json!({"urls": []})).await;
        browser.until("location.hostname !== 'alpha.localhost'").await;
        browser.has_layout(2, 2, 3).await;
        browser.until(TAKES_KEYS).await;
        browser.run_in_pane("echo sum:$n").await;
        browser.pane_shows("sum:42").await;
    });
}

#[test]
#[ignore = "slow"]
fn a_page_moves_on_twice_with_its_session_and_drafts() {
    let mut hosts = Hosts::start(3);
    let Some(mut browser) = hosts.browser() else { return };
    let path = format!("/spaces/{}/settings", hosts.space());
    let large = r#"'<ü "&\n'.repeat(20_000)"#;
    hosts.cluster.block_on(async {
        browser.open(&format!("{}{path}", hosts.url(0))).await;
        browser.until(PREPARED).await;
        browser.fill("#note", "half a sent").await;
        browser.value(&format!("localStorage.other = localStorage['knot.large'] = {large}")).await;
    });
    for _ in 0..2 {
        let origin = hosts.cluster.block_on(browser.value("location.origin"));
        hosts.cluster.kill((0..3).find(|n| origin == hosts.url(*n)).unwrap());
        hosts.cluster.block_on(async {
            browser.until(&format!("location.origin !== {origin} && {PREPARED}")).await;
            assert_eq!(browser.value("location.pathname + location.search").await, path);
            browser.until("document.querySelector('#note').value === 'half a sent'").await;
            let carried = format!("localStorage['knot.large'] === {large} && !localStorage.other");
            assert_eq!(browser.value(&carried).await, true);
        });
    }
}

#[test]
#[ignore = "slow"]
fn pages_leave_a_frozen_server_but_wait_if_no_other_one_answers() {
    let hosts = Hosts::start(3);
    let Some(mut browser) = hosts.browser() else { return };
    let (space, cluster) = (hosts.space(), &hosts.cluster);
    let signal = |n: usize, signal| cluster.servers[n].signal(signal);
    cluster.block_on(async {
        browser.until(PREPARED).await;
        (0..3).for_each(|n| signal(n, Signal::STOP));
        assert_eq!(browser.value(MOVE_ON).await, false);
        assert_eq!(browser.value("location.hostname").await, "alpha.localhost");

        signal(1, Signal::CONT);
        browser
            .until("location.hostname === 'beta.localhost' && document.querySelector('#spaces')")
            .await;
        signal(2, Signal::CONT);
    });
    cluster.wait_for(1, &space, "observed", "running");
    cluster.block_on(async {
        browser.open(&format!("{}/spaces/{space}/terminal", hosts.url(1))).await;
        browser.until(&format!("{CONNECTED} && {PREPARED}")).await;
        browser.run_in_pane("n=41; echo bef''ore").await;
        browser.pane_shows("before").await;
        signal(1, Signal::STOP);
        browser.run_in_pane("echo sum:$((n + 1))").await;
        browser.until("location.hostname === 'gamma.localhost'").await;
        browser.pane_shows("sum:42").await;
    });
}

#[test]
#[ignore = "slow"]
fn a_page_leaves_while_the_user_types_and_runs_no_command_with_a_gap() {
    let hosts = Hosts::start(2);
    let Some(mut browser) = hosts.browser() else { return };
    let page = format!("{}/spaces/{}/terminal", hosts.url(0), hosts.space());
    let typist = "typist = setInterval(() => dispatchEvent(new KeyboardEvent('keydown')), 50)";
    hosts.cluster.block_on(async {
        browser.call("Page.enable", json!({})).await;
        browser.call("Page.addScriptToEvaluateOnNewDocument", json!({"source": typist})).await;
        browser.open(&page).await;
        browser.until(&format!("{CONNECTED} && {PREPARED}")).await;
        browser.run_in_pane("n=41; echo bef''ore").await;
        browser.pane_shows("before").await;
        hosts.cluster.servers[0].signal(Signal::STOP);
        browser.until(&format!("location.hostname === 'beta.localhost' && {CONNECTED}")).await;
        browser.until("document.querySelector('#said').innerText.includes('may be missing')").await;
        browser.screenshot("typing.png").await;
        browser.run_in_pane("n=0").await;

        browser.value("clearInterval(typist)").await;
        browser.until(TAKES_KEYS).await;
        browser.run_in_pane("echo sum:$((n + 1))").await;
        browser.pane_shows("sum:42").await;
    });
}

#[test]
#[ignore = "slow"]
fn a_page_leaves_a_server_that_cannot_save_its_change() {
    let Some(disk) = SmallDisk::mount() else { return };
    let hosts = Hosts::start_custom(2, |n, server| disk.give_to_first(n, server));
    let Some(mut browser) = hosts.browser() else { return };
    let space = hosts.space();
    hosts.cluster.block_on(async {
        browser.open(&format!("{}/spaces/{space}/settings", hosts.url(0))).await;
        browser.until(PREPARED).await;
        browser.fill("#note", "saved elsewhere").await;
        disk.fill();
        browser.click("#settings .actions button").await;
        browser.until(&format!("location.hostname === 'beta.localhost' && {PREPARED}")).await;
        browser.until("document.querySelector('#said').innerText.includes('was not saved')").await;
        browser.screenshot("not-saved.png").await;
        browser.click("#settings .actions button").await;
    });
    hosts.cluster.wait_for(1, &space, "note", "saved elsewhere");
}

#[test]
#[ignore = "slow"]
fn a_ticket_works_only_from_a_members_page_and_ends_with_its_session() {
    let hosts = Hosts::start(2);
    let [alpha, beta] = [0, 1].map(|n| Client { token: None, ..Client::admin(&hosts.cluster, n) });
    let own = hosts.url(0);
    let host = own.strip_prefix("http://").unwrap();
    hosts.cluster.block_on(async {
        let credentials = json!({"user": "maya", "password": hosts.password});
        let headers = alpha.post("/sign-in", credentials).await.headers;
        let cookies = headers.get_all(header::SET_COOKIE).iter();
        let mut cookies = cookies.filter_map(|cookie| cookie.to_str().ok()?.split(';').next());
        let session = cookies.find(|cookie| cookie.starts_with("knot_session=")).unwrap();
        let get = |path: &str, host: &str, cookie: &str| {
            let request = alpha.http.get(format!("{}{path}", alpha.base));
            request.header(header::HOST, host).header(header::COOKIE, cookie)
        };

        // Only signed-in users at a server's own address learn of other servers.
        for (path, host, cookie, count) in
            [("/", host, session, 2), ("/", "balancer", session, 0), ("/sign-in", host, "", 0)]
        {
            let page = fetch(get(path, host, cookie)).await;
            let policy = page.headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
            assert_eq!(policy.matches(&format!("{}/failover;", hosts.url(1))).count(), count);
        }
        assert_eq!(fetch(get("/failover/ticket", "balancer", session)).await.text, "null");
        let of_space = get("/failover/ticket", host, session).header("sec-fetch-site", "same-site");
        assert_eq!(fetch(of_space).await.status, StatusCode::FORBIDDEN);

        let plan = fetch(get("/failover/ticket", host, session)).await.ok();
        let ticket = plan["ticket"].as_str().unwrap();
        let arrive = async |origin: &str, ticket: &str, drafts: usize| {
            let drafts = "draft".repeat(drafts);
            let form = format!("ticket={ticket}\r\nnext=//evil.example\r\nstorage={drafts}\r\n");
            let request = beta.http.post(format!("{}/failover", beta.base)).body(form);
            let page = fetch(request.header(header::ORIGIN, origin)).await;
            assert!(!page.text.contains("evil.example"), "{}", page.text);
            (page.headers.contains_key(header::SET_COOKIE), page.text.contains("data-storage"))
        };
        assert_eq!(arrive(&own, ticket, 3_300).await, (true, true));
        assert_eq!(arrive(&own, "forged", 3_300).await, (false, false));
        for origin in ["null", "http://alpha.localhost:1", &own.replace("//", "//80--dev--maya.")] {
            assert_eq!(arrive(origin, ticket, 1).await, (false, false), "{origin}");
        }
        fetch(beta.request(Method::POST, "/sign-out").header(header::COOKIE, session)).await;
        assert_eq!(arrive(&own, ticket, 1).await, (false, true));
    });
}
