//! Tests of how a terminal page ends: it shows the reason, and offers what to do next.

use knot_test_support::{dev::DevCluster, files::path, programs::knot_server};
use serde_json::json;

use super::{
    LoadBalancer, http_port,
    window::{CONNECTED, ENDED, TerminalPage, shows},
};
use crate::e2e::browser::Browser;

const REASON: &str = "document.documentElement.dataset.why";
const BUTTON: &str = "document.querySelector('#again').textContent";
const STATUS: &str = "document.querySelector('#status').textContent";

/// Signs in on the current page.
async fn sign_in_again(browser: &mut Browser, cluster: &DevCluster) {
    browser.until("document.querySelector('input[type=password]')").await;
    browser.until("document.readyState === 'complete'").await;
    browser.fill("input[name=user]", "admin").await;
    browser.fill("input[name=password]", cluster.password()).await;
    browser.click("form button[type=submit]").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_signed_out_user_can_sign_in_again_and_continue() {
    let Some(TerminalPage { mut browser, cluster, .. }) = TerminalPage::on_one_server().await
    else {
        return;
    };
    browser.type_line("stty -echo; PS1=; clear; echo bef''ore; read x; echo got:$x").await;
    browser.until(&shows("before")).await;
    let terminal = browser.value("location.search").await;

    // Signs out as another tab of the browser would.
    let sign_out = "fetch('/api/v1/sign-out', {method: 'POST', headers: {'content-type': 'application/json'}}) \
        .then((response) => response.status)";
    assert_eq!(browser.value(sign_out).await, 204);
    browser.until(ENDED).await;
    assert_eq!(browser.value(REASON).await, "signed_out");
    assert_eq!(browser.value(STATUS).await, "you were signed out");
    browser.until(&shows("Entertosigninagain")).await;
    assert_eq!(browser.value(BUTTON).await, "Sign in again");
    browser.click("#again").await;
    sign_in_again(&mut browser, &cluster).await;
    browser.until(CONNECTED).await;
    assert_eq!(
        browser.value("location.search").await,
        terminal,
        "the page opened another terminal"
    );
    browser.type_line("after").await;
    browser.until(&shows("got:after")).await;

    // A new password ends all sessions. The user then signs in from another tab.
    let reset = knot_server(&["admin", "admin", "--data", path(&cluster.data(1))]);
    let password = String::from_utf8(reset.stdout).unwrap();
    browser.until(ENDED).await;
    assert_eq!(browser.value(REASON).await, "signed_out");
    let credentials = json!({"user": "admin", "password": password.trim()});
    let sign_in = format!(
        "fetch('/api/v1/sign-in', {{method: 'POST', body: JSON.stringify({credentials}), \
         headers: {{'content-type': 'application/json'}}}}).then((response) => response.ok)"
    );
    assert_eq!(browser.value(&sign_in).await, true);
    browser.value("document.dispatchEvent(new Event('visibilitychange'))").await;
    browser.until(CONNECTED).await;
    assert_eq!(
        browser.value("location.search").await,
        terminal,
        "the page opened another terminal"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_page_distinguishes_an_exit_a_stopped_space_and_a_stopping_server() {
    let Some(browser) = Browser::start().await else { return };
    let cluster = DevCluster::start(2);
    let load_balancer = LoadBalancer::start(http_port(&cluster, 2)).await;
    let url = format!("http://{}", load_balancer.address);
    let TerminalPage { mut browser, cluster, .. } =
        TerminalPage::open(browser, cluster, &url).await;

    // If its server stops, the page says so and reconnects through another one.
    let record_statuses = "globalThis.statuses = []; new MutationObserver(() => statuses.push(document.querySelector('#status').textContent)) \
        .observe(document.querySelector('#status'), {childList: true, characterData: true, subtree: true})";
    browser.value(record_statuses).await;
    load_balancer.set_target(http_port(&cluster, 1));
    cluster.signal(2, rustix::process::Signal::TERM);
    browser.until("statuses.includes('its server is stopping, reconnecting')").await;
    browser.until(CONNECTED).await;
    browser.type_line("exit 3").await;
    browser.until(ENDED).await;
    assert_eq!(browser.value(REASON).await, "ended");
    assert_eq!(browser.value(STATUS).await, "ended with status 3");

    browser.click("#again").await;
    browser.until(CONNECTED).await;
    cluster.knot(1, &["space", "stop", "dev"]);
    browser.until(ENDED).await;
    assert_eq!(browser.value(REASON).await, "space_stopped");
    assert_eq!(browser.value(STATUS).await, "the space has stopped");
    browser.until(&shows("Entertostartthespace")).await;
    assert_eq!(browser.value(BUTTON).await, "Start space");
    // The page does not start the space again until the user asks for it.
    assert_eq!(cluster.json(1, &["space", "show", "dev"])["desired"], "stopped");
    browser.press_enter().await;
    browser.until(CONNECTED).await;
    browser.type_line("echo star''ted").await;
    browser.until(&shows("started")).await;
}
